//! The updates that the data plane gets when a part of a realm changes.

use super::*;

fn grant(role: &str, uri: &str) -> Value {
    json!({ "roles": [role], "permissions": ["wamp.call"], "uri": uri })
}

#[test]
fn a_small_change_is_a_small_message_unless_the_data_plane_is_older() {
    for (protocol, is_small) in [(9, true), (8, false)] {
        let mut node = Node::new();
        node.security.linked(node.now, protocol);
        let grants: Vec<_> = (0..300).map(|at| grant("all", &format!("device.{at}"))).collect();
        node.done("realm.update", json!([REALM, { "grants": grants, "users": [{ "username": "ann" }] }]));
        for (procedure, argument) in [
            ("grant.create", grant("ann", "one.more")),
            ("grant.revoke", grant("all", "device.7")),
            ("group.add", json!({ "name": "staff" })),
            ("source.add", json!({ "usernames": ["ann"], "cidr": "10.0.0.0/8", "authmethod": "trust" })),
            ("realm.update", json!({ "limits": { "sessions_max": 7 } })),
            ("user.delete", json!("ann")),
        ] {
            node.told_bytes.clear();
            node.done(procedure, json!([REALM, argument]));
            assert_eq!(node.told_bytes.iter().sum::<usize>() < 1_000, is_small, "{procedure}");
            assert_eq!(node.realm(REALM), node.security.directory().security(REALM).as_ref(), "{procedure}");
        }
    }
}

#[test]
fn patches_follow_what_a_realm_inherits() {
    let mut node = Node::new();
    node.done(
        "realm.create",
        json!([{ "uri": "proto", "is_prototype": true, "groups": [{ "name": "staff" }] }]),
    );
    node.done("realm.create", json!([{ "uri": "app", "prototype_uri": "proto" }]));
    for (procedure, realm, argument) in [
        ("grant.create", "proto", grant("staff", "a")),
        ("grant.create", "app", grant("staff", "a")),
        ("grant.revoke", "app", grant("staff", "a")),
        ("group.add", "app", json!({ "name": "staff" })),
        ("grant.create", "proto", grant("staff", "b")),
        (
            "grant.create",
            "proto",
            json!({ "roles": ["staff"], "permissions": ["wamp.call"], "uri": "b", "deny": true }),
        ),
        ("group.delete", "app", json!("staff")),
        ("realm.update", "proto", json!({ "authmethods": ["ticket"] })),
        ("realm.update", "app", json!({ "prototype_uri": null })),
    ] {
        node.done(procedure, json!([realm, argument]));
        assert_eq!(
            node.realm("app"),
            node.security.directory().security("app").as_ref(),
            "{procedure} {realm}"
        );
    }
}
