//! Single sign-on tickets.

use crate::identity::{call, login, run};
use serde_json::json;
use testkit::Node;

/// `ann` of `sso` has a record in `one` and none in `two`; `own` has another `ann`.
fn start() -> Node {
    let node = Node::start();
    for realm in [
        json!({ "uri": "sso", "is_sso_realm": true, "users": [{ "username": "ann" }] }),
        json!({ "uri": "proto", "is_prototype": true, "sso_realm_uri": "sso" }),
        json!({ "uri": "one", "sso_realm_uri": "sso",
            "users": [{ "username": "ann", "sso_realm_uri": "sso" }] }),
        json!({ "uri": "two", "prototype_uri": "proto" }),
        json!({ "uri": "own", "sso_realm_uri": "sso", "users": [{ "username": "ann" }] }),
    ] {
        call(&node, "realm.create", json!([realm]));
    }
    node
}

fn opened(node: &Node, ticket: &str) -> Vec<&'static str> {
    let realms = ["sso", "one", "two", "own"].into_iter();
    realms.filter(|realm| login(node, realm, "ticket", ticket).is_some()).collect()
}

#[test]
fn a_ticket_counts_in_all_linked_realms_until_one_revokes_it() {
    let node = start();
    let issue = |realm| run(&node, &["ticket", "issue", "ann", "--sso", "--realm", realm]).unwrap();
    for (procedure, realm) in [("ticket.revoke_all", "one"), ("ticket.revoke", "two")] {
        let ticket = issue("one");
        assert_eq!(opened(&node, &ticket), ["sso", "one", "two"]);
        call(&node, procedure, json!([realm, if procedure == "ticket.revoke" { &ticket } else { "ann" }]));
        assert!(opened(&node, &ticket).is_empty(), "{procedure}");
    }
    assert_eq!(opened(&node, &issue("own")), ["own"]);
}

#[test]
fn a_user_gets_one_only_if_the_sso_realm_agrees() {
    let node = start();
    let grant = json!({ "roles": "all", "permissions": ["wamp.call", "signalbox.issue"],
        "uri": "signalbox.ticket.", "match": "prefix" });
    let local = run(&node, &["ticket", "issue", "ann", "--realm", "two"]).unwrap();
    let (mut ann, _) = login(&node, "two", "ticket", &local).unwrap();
    for (granting, expected) in [("two", &["two"][..]), ("sso", &["sso", "one", "two"])] {
        call(&node, "grant.create", json!([granting, grant]));
        let result = ann.ask(json!([48, 0, {}, "signalbox.ticket.issue"]));
        assert_eq!(opened(&node, result[3][0]["ticket"].as_str().unwrap()), expected);
    }
    assert_eq!(opened(&node, &local), ["two"]);
}
