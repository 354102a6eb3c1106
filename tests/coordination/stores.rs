//! Values and conditions of the store `raft`, and the data of removed realms.

use crate::coordination::fixture::{kill, single, three};
use serde_json::{Value, json};
use testkit::endpoint::{Endpoint, column, run};
use testkit::{Client, Node, Wire, eventually};

#[test]
fn numbers_are_kept_and_compared_exactly() {
    let node = single();
    for float in [0.945_270_695_553_922_3, 7.801_176_951_498_712e-10_f64] {
        ask(&node, "kv.put", json!({"key": "a", "value": float}));
        assert_eq!(ask(&node, "kv.get", json!({"key": "a"}))[3][0]["value"], float);
        assert!(matches(&node, json!(float), json!(float)));
        assert!(!matches(&node, json!(float), json!(float.next_up())));
    }
    assert!(matches(&node, json!(1.0), json!(1)));
    assert!(matches(&node, json!({"a": [-1]}), json!({"a": [-1.0]})));
    assert!(!matches(&node, json!(1.5), json!(1)));
    assert!(!matches(&node, json!((1_u64 << 53) + 1), json!(2_f64.powi(53))));
}

#[test]
fn null_conditions_and_numbers_out_of_range_are_refused_with_the_cause() {
    let node = single();
    for (procedure, kwargs, cause) in [
        ("kv.put", json!({"key": "a", "value": 1, "if_version": null}), "if_version is null"),
        ("kv.delete", json!({"key": "a", "lock": null}), "lock is null"),
        ("kv.delete", json!({"key": "a", "lock": null, "store": "crdt"}), "lock"),
        ("kv.transact", json!({"steps": [{"op": "check", "key": "a", "if_version": null}]}), "is null"),
        ("kv.list", json!({"limit": -1}), "from 1 to 1000"),
    ] {
        let answer = ask(&node, procedure, kwargs);
        assert!(answer[4] == "wamp.error.invalid_argument" && answer.to_string().contains(cause), "{answer}");
    }
    let body = json!({"value": 1, "if_version": null});
    assert_eq!(Endpoint::of(&node).ask("PUT /realms/realm1/kv/a", body).0, 400);
    assert!(run(&node, &["lock", "acquire", "a", "--ttl-ms", "0"]).unwrap_err().contains("at least 1"));
}

#[test]
fn a_recreated_realm_inherits_nothing() {
    let node = single();
    fill(&node, "realm1", "other");
    realm(&node, "add");
    fill(&node, "shop", "old");
    realm(&node, "remove");
    realm(&node, "add");
    fill(&node, "shop", "new");
    assert_holds(&node, "shop", "new");
    assert_holds(&node, "realm1", "other");
    let mut client = Client::join_realm(&node, Wire::PLAIN, "shop");
    let options = json!({"receive_progress": true});
    let watch = client.request(json!([48, 0, options, "signalbox.kv.watch", [], {"after_revision": 0}]));
    client.reply(watch);
    assert_eq!(column(&client.reply(watch)[3][0]["changes"], "key"), ["new"]);
}

#[test]
fn a_removal_without_a_leader_outlives_its_node_and_spares_later_data() {
    let mut cluster = three();
    let (remover, others) = cluster.nodes.split_first_mut().unwrap();
    realm(remover, "add");
    others.iter().for_each(|node| _ = done(node, "GET /realms/shop/kv", Value::Null));
    fill(remover, "shop", "old");
    others.iter_mut().for_each(kill);
    realm(remover, "remove");
    realm(remover, "add");
    assert_eq!(Endpoint::of(remover).ask("GET /realms/shop/kv/old?consistency=local", Value::Null).0, 503);
    done(remover, "PUT /realms/shop/kv/flushed", json!({"value": 1, "store": "crdt"}));
    kill(remover);
    others.iter_mut().for_each(|node| node.start_control());
    fill(&others[0], "shop", "new");
    remover.start_control();
    cluster.nodes.iter().for_each(|node| assert_holds(node, "shop", "new"));
}

fn realm(node: &Node, verb: &str) {
    run(node, &["realm", verb, "shop"]).unwrap();
}

/// Makes a key, a lock and a name.
fn fill(node: &Node, realm: &str, name: &str) {
    done(node, &format!("PUT /realms/{realm}/kv/{name}"), json!({"value": 1}));
    done(node, &format!("POST /realms/{realm}/locks/{name}"), json!({"ttl_ms": 600_000}));
    let options = json!({"scope": "consistent", "ttl_ms": 600_000});
    done(node, &format!("POST /realms/{realm}/names/{name}"), options);
}

fn assert_holds(node: &Node, realm: &str, name: &str) {
    for (kind, field) in [("kv", "key"), ("locks", "name"), ("names", "name")] {
        let list = done(node, &format!("GET /realms/{realm}/{kind}"), Value::Null);
        assert_eq!(column(&list["items"], field), [name], "{kind}");
    }
}

fn done(node: &Node, request: &str, body: Value) -> Value {
    eventually(request, || {
        let (status, answer) = Endpoint::of(node).ask(request, body.clone());
        (status == 200).then_some(answer)
    })
}

fn matches(node: &Node, stored: Value, expected: Value) -> bool {
    assert_eq!(ask(node, "kv.put", json!({"key": "a", "value": stored}))[0], 50);
    ask(node, "kv.delete", json!({"key": "a", "if_value": expected}))[0] == 50
}

fn ask(node: &Node, procedure: &str, kwargs: Value) -> Value {
    Client::join(node, Wire::PLAIN).ask(json!([48, 0, {}, format!("signalbox.{procedure}"), [], kwargs]))
}
