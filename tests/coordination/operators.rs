//! Admin routes, commands, and the examples of docs/guides/coordination.md.

use crate::coordination::fixture::single;
use codec::wamp::Serializer;
use serde_json::json;
use std::process::Command;
use testkit::endpoint::{Endpoint, column, run};
use testkit::openapi::{self, installed};
use testkit::{Client, Node, Wire, eventually};

fn examples(node: &Node, language: &str) -> String {
    let blocks = include_str!("../../docs/guides/coordination.md").split("```");
    let code: String = blocks.filter_map(|block| block.strip_prefix(language)).collect();
    code.replace("127.0.0.1:18080", &node.address(Wire::web(Serializer::Json)).to_string())
}

#[test]
fn the_example_runs_with_autobahn() {
    let Some(python) = installed("venv/bin/python") else { return };
    let node = single();
    run(&node, &["kv", "put", "jobs/count", "41"]).unwrap();
    let script = examples(&node, "python");
    let output = Command::new("timeout").arg("60").arg(python).args(["-c", &script]).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() && text.contains("count: 42") && !text.contains("Traceback"), "{text}");
}

#[test]
fn the_examples_run_with_curl_and_a_shell() {
    let Some(_) = installed("/usr/bin/curl") else { return };
    let node = single();
    let script = format!("signalbox() {{ \"$BINARY\" \"$@\" -c \"$CONFIG\"; }}\n{}", examples(&node, "sh"));
    let mut shell = Command::new("sh");
    shell.env("BINARY", &node.setup.binary).env("CONFIG", node.config_path()).env("no_proxy", "*");
    openapi::run(shell.args(["-ec", &script]));
    assert_eq!(run(&node, &["kv", "get", "colour"]).unwrap(), "green\n");
}

#[test]
fn routes_of_keys_and_locks_answer_as_described() {
    let node = single();
    let endpoint = Endpoint::of(&node);
    let done = |request: &str, body| endpoint.done(&request.replace(' ', " /realms/realm1/"), body);
    done("PUT kv/a%2Fb", json!({ "value": "a secret", "ttl_ms": 600_000 }));
    done("POST kv/a%2Fb/refresh", json!({}));
    done("POST kv", json!({ "steps": [{ "op": "put", "key": "7", "value": 1 }] }));
    assert_eq!(column(&done("GET kv", json!(null))["items"], "key"), ["7", "a/b"]);
    assert_eq!(endpoint.ask("PUT /realms/realm1/kv/7", json!({ "value": 2, "if_version": 0 })).0, 409);
    assert_eq!(endpoint.ask("PUT /realms/none/kv/7", json!({ "value": 2 })).0, 404);
    done("DELETE kv/7", json!(null));
    assert_eq!(done("GET kv/7", json!(null))["found"], false);
    let token = done("POST locks/a", json!({ "ttl_ms": 600_000 }))["token"].take();
    assert_eq!(done("POST locks/a", json!({ "ttl_ms": 600_000 }))["acquired"], false);
    done("POST locks/a/refresh", json!({ "token": token }));
    assert_eq!(done("GET locks/a", json!(null))["owner"]["token"], token);
    assert_eq!(column(&done("GET locks", json!(null))["items"], "name"), ["a"]);
    for (line, expected) in [
        ("lock acquire a --ttl-ms 1000", "the lock is held"),
        ("lock release a", "--force"),
        ("lock release a --token 999999", "this token does not hold it"),
        ("lock release b --force", "nobody holds it"),
        ("kv get nope", "there is no such key"),
    ] {
        let text = run(&node, &line.split(' ').collect::<Vec<_>>()).unwrap_err();
        assert!(text.contains(expected) && !text.contains('{'), "{line}: {text}");
    }
    assert!(run(&node, &["lock", "list"]).unwrap().contains(&format!("\"token\":{token}")));
    assert_eq!(done(&format!("DELETE locks/a?token={token}"), json!(null))["released"], true);
    assert!(run(&node, &["kv", "list", "a"]).unwrap().contains("a secret"));
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    assert!(audit.contains("a/b") && !audit.contains("a secret") && !audit.contains("kv.list"), "{audit}");
}

#[test]
fn routes_of_names_groups_and_the_crdt_store_answer_as_described() {
    let node = single();
    let endpoint = Endpoint::of(&node);
    let done = |request: &str, body| endpoint.done(&request.replace(' ', " /realms/realm1/"), body);
    let command = |line: &str| run(&node, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let token = command("name register boss --scope strong --ttl-ms 600000");
    done("POST names/chief", json!({ "scope": "strong", "ttl_ms": 600_000 }));
    assert_eq!(column(&done("GET names", json!(null))["items"], "name"), ["boss", "chief"]);
    assert_eq!(done("GET names/chief", json!(null))["scope"], "strong");
    assert_eq!(done("DELETE names/chief/owner", json!(null))["released"], true);
    command(&format!("name unregister boss --token {}", token.trim()));
    let mut client = Client::join(&node, Wire::PLAIN);
    client.ask(json!([48, 0, {}, "signalbox.group.join", ["crew"]]));
    eventually("the group is listed", || command("session-group list").contains("crew").then_some(()));
    assert_eq!(column(&done("GET session_groups", json!(null))["items"], "group"), ["crew"]);
    assert_eq!(done("GET session_groups/crew", json!(null))["items"][0]["session"], client.session);
    client.ask(json!([48, 0, {}, "signalbox.name.register", ["cook"]]));
    assert_eq!(done("GET names/cook", json!(null))["scope"], "local");
    for line in ["session-group members crew", "name list", "name lookup cook"] {
        assert!(command(line).contains(&client.session.to_string()), "{line}");
    }
    done("PUT kv/a", json!({ "value": [1], "store": "crdt" }));
    assert_eq!(command("kv get a --store crdt"), "[1]\n");
    assert_eq!(column(&done("GET kv?store=crdt", json!(null))["items"], "key"), ["a"]);
    assert_eq!(done("DELETE kv/a?store=crdt", json!(null))["deleted"], true);
}
