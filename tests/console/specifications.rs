//! API specifications as stored objects.

use codec::wamp::Serializer;
use serde_json::{Value, json};
use testkit::cluster::Cluster;
use testkit::endpoint::{Endpoint, column, run};
use testkit::{Client, Node, Setup, Wire, eventually, http};

/// Answers `GET /{base}{path}` with its id.
fn spec(id: &str, realm: &str, base: &str, paths: &[&str]) -> Value {
    let get = json!({
        "description": "Answers with the id of its specification. ".repeat(10),
        "action": { "type": "static" }, "response": { "on_result": { "body": id } },
    });
    let paths: Value = paths.iter().map(|path| (*path, json!({ "get": get }))).collect();
    json!({
        "id": id, "realm_uri": realm, "defaults": { "security": {} },
        "versions": { "1": { "base_path": format!("/{base}"), "paths": paths } },
    })
}

fn serves(node: &Node, path: &str) -> bool {
    http::get(node.address(Wire::web(Serializer::Json)), path).expect(path).status == 200
}

#[test]
fn a_large_specification_reaches_all_nodes_and_leaves_them() {
    let mut cluster = Cluster::with_room(3, 2, "");
    cluster.add();
    cluster.add();
    cluster.await_members();
    let paths: Vec<_> = (0..1_000).map(|n| format!("/p{n}")).collect();
    let large = spec("large", "realm1", "v1", &paths.iter().map(String::as_str).collect::<Vec<_>>());
    let (first, endpoint) = (&cluster.nodes[0], Endpoint::of(&cluster.nodes[0]));
    endpoint.done("PUT /realms/signalbox.admin/users/admin", json!({ "password": "long enough" }));
    let mut admin =
        Client::with_password(first.address(Wire::PLAIN), "signalbox.admin", "admin", "long enough").unwrap();
    let add = json!([48, 0, {}, "bondy.http_gateway.api.add", [large]]);
    let answer = admin.ask(add.clone());
    assert!(serves(first, "/v1/p999"), "the answer comes when it is in force: {answer}");
    assert_eq!(admin.ask_error(add), "signalbox.error.already_exists");
    endpoint.done("POST /api_specs", large.clone());
    cluster.add();
    for node in &cluster.nodes {
        eventually("each node serves it", || serves(node, "/v1/p999").then_some(()));
    }
    let last = Endpoint::of(&cluster.nodes[2]);
    assert!(last.get("/api_specs/large") == large);
    last.done("DELETE /api_specs/large", json!(null));
    for node in &cluster.nodes {
        eventually("no node serves it", || (!serves(node, "/v1/p999")).then_some(()));
    }
}

#[test]
fn specifications_survive_restarts_and_are_in_backups() {
    let (mut node, folder) = (Node::start(), tempfile::tempdir().unwrap());
    let [file, backup] = ["shop.json", "backup"].map(|name| folder.path().join(name).display().to_string());
    let shop = spec("shop", "realm1", "v1", &["/a"]);
    std::fs::write(&file, format!("\u{feff}{shop:#}")).unwrap();
    run(&node, &["api", "load", &file]).unwrap();
    node.kill_control();
    assert!(serves(&node, "/v1/a"), "without a control plane");
    node.start_control();
    assert!(serves(&node, "/v1/a"), "with the next control plane");
    run(&node, &["restart", "data"]).unwrap();
    node.wait_ready();
    assert!(serves(&node, "/v1/a"), "by the next data plane");
    assert_eq!(run(&node, &["api", "show", "shop"]), Ok(format!("{shop:#}\n")));
    run(&node, &["backup", "create", &backup]).unwrap();
    run(&node, &["api", "remove", "shop"]).unwrap();
    assert!(!serves(&node, "/v1/a"));
    node.terminate();
    node.wait();
    run(&node, &["backup", "restore", &backup]).unwrap();
    node.start_control();
    assert!(serves(&node, "/v1/a") && run(&node, &["api", "list"]).unwrap().contains("shop"));
}

#[test]
fn files_are_loaded_at_start_and_reload_and_only_they_change_theirs() {
    let folder = tempfile::tempdir().unwrap();
    let file = |id: &str| folder.path().join(format!("{id}.json"));
    let write =
        |id, realm, path| std::fs::write(file(id), spec(id, realm, "v1", &[path]).to_string()).unwrap();
    write("one", "realm1", "/a");
    write("two", "realm1", "/b");
    let node = Node::with(Setup::tables(&format!("[api]\nfiles = {:?}", [file("one"), file("two")])));
    let endpoint = Endpoint::of(&node);
    assert!(serves(&node, "/v1/a"));
    assert_eq!(column(&endpoint.get("/api_specs"), "origin"), ["config"; 2]);
    assert!(run(&node, &["api", "remove", "one"]).unwrap_err().contains("api.files"));
    assert_eq!(endpoint.ask("POST /api_specs", spec("one", "realm1", "v2", &["/a"])).0, 400);

    write("one", "realm1", "/b");
    for command in [&["reload"][..], &["config", "check"]] {
        let error = run(&node, command).unwrap_err();
        assert!(error.contains("two.json") && error.contains("/v1/b"), "{error}");
    }
    write("two", "nowhere", "/c");
    assert!(run(&node, &["reload"]).unwrap_err().contains("nowhere"));
    assert!(serves(&node, "/v1/a"), "a refused reload changes nothing");
    write("two", "realm1", "/c");
    run(&node, &["reload"]).unwrap();
    assert_eq!(["/v1/a", "/v1/b", "/v1/c"].map(|path| serves(&node, path)), [false, true, true]);
}

#[test]
fn mistakes_and_clashes_are_refused_with_their_place() {
    let node = Node::start();
    let endpoint = Endpoint::of(&node);
    endpoint.done("POST /api_specs", spec("first", "realm1", "v1", &["/a/:id"]));
    let misspelt = spec("b", "realm1", "v2", &["/a"]).to_string().replace("static", "statik");
    for (body, status, place) in [
        (json!("{\n\n  \"id\" 1"), 400, "line 3"),
        (misspelt.into(), 400, "action/type"),
        (spec("b", "nowhere", "v2", &["/a"]), 404, "nowhere"),
        (spec("b", "realm1", "v1", &["/a/:name"]), 409, "/v1/a/:id"),
    ] {
        let (found, error) = endpoint.ask("POST /api_specs", body);
        assert!(found == status && error["message"].as_str().unwrap().contains(place), "{found} {error}");
    }
    let loaded = std::thread::scope(|scope| {
        let load = |id| Endpoint::of(&node).ask("POST /api_specs", spec(id, "realm1", "v3", &["/a"])).0;
        ["c", "d", "e"].map(|id| scope.spawn(move || load(id))).map(|load| load.join().unwrap())
    });
    assert_eq!(loaded.iter().filter(|status| **status == 200).count(), 1, "of rivals at the same time");
    assert_eq!(endpoint.get("/api_specs/first/info")["clashes"], json!([]));
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    assert!(audit.contains(r#""id":"first""#) && !audit.contains("defaults"), "{audit}");
}

#[test]
fn the_administrator_of_a_realm_takes_nothing_from_others() {
    let node = Node::start();
    let operator = Endpoint::of(&node);
    operator.done("PUT /realms/own", json!({}));
    operator.done("POST /api_specs", spec("shop", "realm1", "shop", &["/users/:id", "/cart/items"]));
    let tenant = operator.with_token(json!({ "name": "tenant", "realm": "own" }));
    let mut by_host = spec("a", "own", "shop/cart", &["/items"]);
    by_host["host"] = "shop.example".into();
    for (body, status) in [
        (spec("a", "realm1", "own", &["/a"]), 403),
        (spec("shop", "own", "own", &["/a"]), 409),
        (spec("a", "own", "shop/users", &["/me"]), 403),
        (spec("a", "own", "%73hop/users", &["/me"]), 403),
        (spec("a", "own", "shop/cart", &["/[...]"]), 403),
        (spec("a", "own", "call", &["/com.example.add"]), 403),
        (by_host, 403),
        (spec("a", "own", "shopping", &["/users/:id"]), 200),
    ] {
        assert_eq!(tenant.ask("POST /api_specs", body.clone()).0, status, "{body}");
    }
    assert_eq!(column(&tenant.get("/api_specs"), "id"), ["a"]);
    assert_eq!(column(&operator.get("/api_specs?realm=realm1"), "id"), ["shop"]);
    for request in ["GET /api_specs/shop", "GET /api_specs/shop/info", "DELETE /api_specs/shop"] {
        assert_eq!(tenant.ask(request, json!(null)).0, 404, "{request}");
    }
    operator.done("DELETE /realms/own", json!(null));
    eventually("it goes with its realm", || {
        (column(&operator.get("/api_specs"), "id") == ["shop"]).then_some(())
    });
}

#[test]
fn viewers_read_specifications_by_wamp() {
    let node = Node::start();
    let operator = Endpoint::of(&node);
    operator.done("POST /api_specs", spec("shop", "realm1", "v1", &["/a"]));
    let user = json!({ "username": "vic", "password": "correct horse", "groups": ["viewers"] });
    operator.done("POST /realms/signalbox.admin/users", user);
    let mut viewer =
        Client::with_password(node.address(Wire::PLAIN), "signalbox.admin", "vic", "correct horse").unwrap();
    let call =
        |name: &str, args: &[&str]| json!([48, 0, {}, format!("signalbox.http_gateway.api.{name}"), args]);
    for reply in [viewer.ask(call("list", &[])), viewer.ask(call("get", &["shop"]))] {
        assert!(reply[0] == 50 && reply.to_string().contains("shop"), "{reply}");
    }
    assert_eq!(viewer.ask_error(call("delete", &["shop"])), "wamp.error.not_authorized");
}
