//! The `crdt` store on nodes without a Raft group.

use crate::coordination::fixture::kill;
use serde_json::{Value, json};
use testkit::cluster::Cluster;
use testkit::{Client, Node, Wire, eventually};

#[test]
fn keys_are_written_listed_watched_and_expire_on_a_default_node() {
    let node = Node::start();
    let mut client = Client::join(&node, Wire::PLAIN);
    let watch = client.request(message("watch", json!({"prefix": "a/"})));
    assert_eq!(client.reply(watch)[3][0]["changes"], json!([]));
    let put = call(&node, "put", json!({"key": "a/1", "value": {"x": [null, "é"]}}));
    call(&node, "put", json!({"key": "a/2", "value": null, "durable": false}));
    call(&node, "put", json!({"key": "a/3", "value": 3, "namespace": "other"}));
    call(&node, "put", json!({"key": "b", "value": 4}));
    let got = call(&node, "get", json!({"key": "a/1"}));
    assert_eq!((&got["value"], &got["version"]), (&json!({"x": [null, "é"]}), &put["revision"]));
    assert_eq!(
        call(&node, "list", json!({"prefix": "a/", "limit": 1})),
        json!({"items": [got], "next": "a/1"})
    );
    let many = call(&node, "get_many", json!({"keys": ["a/2", "a/3"]}))["items"].take();
    assert_eq!([&many[0]["found"], &many[1]["found"]], [true, false]);
    call(&node, "delete", json!({"key": "a/1"}));
    call(&node, "refresh", json!({"key": "a/2", "ttl_ms": 300}));
    let mut changes = Vec::new();
    while changes.len() < 5 {
        let result = client.reply(watch);
        changes
            .extend(result[3][0]["changes"].as_array().unwrap().iter().map(|change| change["type"].clone()));
    }
    assert_eq!(changes, ["put", "put", "delete", "put", "expire"]);

    for (verb, kwargs) in [
        ("put", json!({"key": "b", "value": 1, "if_version": 0})),
        ("put", json!({"key": "b", "value": 1, "ttl": 5})),
        ("put", json!({"key": "b", "value": "x".repeat(70_000)})),
        ("delete", json!({"key": "b", "if_value": 4})),
        ("get", json!({"key": "b", "consistency": "linearizable"})),
        ("transact", json!({"steps": []})),
    ] {
        assert_eq!(client.ask_error(message(verb, kwargs)), "wamp.error.invalid_argument");
    }
    await_keys(&node, json!({"b": 4}));
}

#[test]
fn nodes_that_wrote_apart_and_were_killed_end_with_the_last_writes() {
    let mut cluster = Cluster::start(2, "");
    let [one, other] = &mut cluster.nodes[..] else { unreachable!() };
    for key in ["changed", "deleted", "restored"] {
        call(one, "put", json!({"key": key, "value": 0}));
    }
    await_keys(other, json!({"changed": 0, "deleted": 0, "restored": 0}));
    kill(other);
    call(one, "put", json!({"key": "changed", "value": 1}));
    call(one, "put", json!({"key": "deleted", "value": 1}));
    call(one, "delete", json!({"key": "restored"}));
    call(one, "put", json!({"key": "kept", "value": 1}));
    call(one, "put", json!({"key": "brief", "value": 1, "ttl_ms": 1_000}));
    kill(one);
    other.start_control();
    call(other, "put", json!({"key": "changed", "value": 2}));
    call(other, "delete", json!({"key": "deleted"}));
    call(other, "put", json!({"key": "restored", "value": 2}));
    one.start_control();
    for node in &cluster.nodes {
        await_keys(node, json!({"changed": 2, "kept": 1, "restored": 2}));
    }
}

fn await_keys(node: &Node, expected: Value) {
    eventually(&format!("the node has {expected}"), || {
        let page = call(node, "list", json!({}));
        let items = page["items"].as_array()?.iter();
        let keys: Value = items.map(|item| (item["key"].as_str().unwrap(), item["value"].clone())).collect();
        (keys == expected).then_some(())
    });
}

fn call(node: &Node, verb: &str, kwargs: Value) -> Value {
    let mut answer = Client::join(node, Wire::PLAIN).ask(message(verb, kwargs));
    assert_eq!(answer[0], 50, "{answer}");
    answer[3][0].take()
}

fn message(verb: &str, mut kwargs: Value) -> Value {
    kwargs["store"] = "crdt".into();
    json!([48, 0, {"receive_progress": verb == "watch"}, format!("signalbox.kv.{verb}"), [], kwargs])
}
