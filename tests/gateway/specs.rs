//! Specifications with the tools around them: `api check`, OpenAPI validators, a generated client, a browser.

use apispec::Spec;
use codec::wamp::Serializer;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::Command;
use testkit::{Client, Node, Wire, http, openapi};

const SHOP: &str = include_str!("../../docs/reference/shop.json");

fn serving(spec: &str) -> (Node, SocketAddr) {
    let node = Node::start();
    let answer =
        http::request_as(node.admin().unwrap(), &node.operator_token(), "POST", "/api_specs", spec).unwrap();
    assert!(answer.status < 300, "{answer:?}");
    let address = node.address(Wire::web(Serializer::Json));
    (node, address)
}

#[test]
fn check_accepts_the_examples_and_names_mistakes() {
    let folder = tempfile::tempdir().unwrap();
    let check = |second: &str| {
        std::fs::write(folder.path().join("shop.json"), SHOP).unwrap();
        std::fs::write(folder.path().join("second.json"), second).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_signalbox"));
        let output =
            command.args(["api", "check", "shop.json", "second.json"]).current_dir(&folder).output().unwrap();
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    };
    let manual = include_str!("../../docs/reference/api-specs.md");
    let example = manual.split("```").find_map(|block| block.strip_prefix("json")).unwrap();
    assert_eq!(check(example), None);
    for (spec, expected) in [
        (example.replace("integer", "whole"), "/get/action/args/0: in {{request.bindings.id |> whole}}"),
        (example.replace("/v1", "/shop"), "/shop/orders/:id is already served"),
    ] {
        let error = check(&spec).unwrap();
        assert!(error.contains("second.json") && error.contains(expected), "{error}");
    }
}

#[test]
fn two_validators_accept_the_document() {
    let mut spec: Value = SHOP.parse().unwrap();
    let forward = json!({"action": {"type": "forward", "host": "up.test"}});
    spec["versions"]["0.9"] = json!({"base_path": "/old/:tenant", "is_deprecated": true, "paths": {
        "/": {"get": {}, "head": {}, "options": {}, "delete": {}},
        "/a-b": {"security": {"type": "basic"}, "get": {}},
        "/a/b": {"security": {"type": "jwt"}, "get": {}},
        "/c/:x/[:y]": {"security": {"type": "api_key"}, "put": forward},
        "/c/:z": {"security": {"type": "api_key", "header_name": "key"}, "put": forward},
        "/d/:_/:_/[...]": {"security": {"type": "oidc", "provider": "corp"}, "patch": forward},
    }});
    openapi::validate(Spec::parse(spec.to_string().as_bytes()).unwrap().openapi());
}

#[test]
fn a_generated_client_reaches_procedures() {
    if openapi::installed("venv/bin/openapi-python-client").is_none() {
        return;
    }
    let (node, address) = serving(SHOP);
    let mut callee = Client::join(&node, Wire::PLAIN);
    callee.register("shop.order.place");
    callee.register("shop.order.get");
    let document = http::get(address, "/shop/openapi.json").unwrap().body;
    let client = std::thread::spawn(move || {
        openapi::with_generated_client(
            &document,
            include_str!("specs_client.py"),
            &[&format!("http://{address}")],
        );
    });
    while !client.is_finished() {
        let until = std::time::Instant::now() + std::time::Duration::from_millis(100);
        let Some(call) = callee.wait_for(until, |message| message[0] == 68) else { continue };
        callee.send(&match call[4][0].as_u64() {
            Some(_) => json!([8, 68, call[1], {}, "shop.error.no_such_order"]),
            None => json!([70, call[1], {}, [{"id": 7, "order": call[5]}]]),
        });
    }
    client.join().unwrap();
}

#[test]
fn a_browser_tries_the_api_and_texts_stay_text() {
    let Some(playwright) = openapi::installed("js/node_modules/playwright-core") else { return };
    let Some(chromium) = openapi::installed("/usr/bin/chromium") else { return };
    let markup = "</script><!--<img src=x onerror=alert(1)>";
    let (_node, address) = serving(&SHOP.replace("Shop", markup).replace("Greet a customer", markup));
    let url = format!("http://{address}/shop/v1/docs");
    openapi::run(
        Command::new("node")
            .args(["-e", include_str!("specs_page.js")])
            .args([playwright, chromium])
            .args([&url, markup]),
    );
}
