//! Deciding procedures and limits.

use super::*;

#[test]
fn dynamic_auth_settings_are_inherited_cleared_and_removed() {
    let mut node = Node::new();
    let login = json!({"procedure": "com.login"});
    node.done("realm.create", json!([{"uri": "proto", "is_prototype": true, "authenticator": login}]));
    let may = json!({"procedure": "com.may", "realm": "auth", "roles": "all", "cache_ms": 0});
    let shown = node.done("realm.update", json!([REALM, {"prototype_uri": "proto", "authorizer": may}]));
    let expected = json!({"procedure": "com.login", "realm": REALM, "authmethods": ["ticket"],
        "timeout_ms": 5_000, "cache_ms": 60_000});
    assert_eq!((&shown["authenticator"], &shown["authorizer"]["roles"]), (&expected, &json!(["all"])));
    let generations = |node: &Node| {
        let realm = node.realm(REALM).unwrap().clone();
        (realm.authenticator.unwrap().callback.generation, realm.authorizer.unwrap().callback.generation)
    };
    for cleared in [REALM, REALM, "proto"] {
        let before = generations(&node);
        node.done("realm.decisions.clear", json!([cleared]));
        assert!(generations(&node).0 > before.0 && generations(&node).1 > before.1);
    }
    node.done("realm.update", json!([REALM, {"authorizer": null}]));
    assert_eq!(node.realm(REALM).unwrap().authorizer, None);

    node.done("realm.create", json!([{"uri": "signalbox.admin", "prototype_uri": "proto"}]));
    assert_eq!(node.realm("signalbox.admin").unwrap().authenticator, None);
    assert!(node.ask("realm.update", json!(["signalbox.admin", {"authenticator": login}])).is_err());
}

#[test]
fn bad_dynamic_auth_settings_and_limits_are_refused() {
    let mut node = Node::new();
    let procedures = ["wamp.session.get", "signalbox.ping", "bondy.ping", "a b", ""];
    let procedures = procedures.map(|procedure| json!({"authenticator": {"procedure": procedure}}));
    for bad in procedures.into_iter().chain([
        json!({"authenticator": {"procedure": "a", "authmethods": ["trust"]}}),
        json!({"authenticator": {"procedure": "a", "timeout_ms": 0}}),
        json!({"authenticator": {"procedure": "a", "realm": "signalbox.admin"}}),
        json!({"authorizer": {"procedure": "a"}}),
        json!({"limits": {"sessions_max": 1u64 << 32}}),
        json!({"limits": {"sessions": 1}}),
    ]) {
        assert!(node.ask("realm.update", json!([REALM, bad])).is_err(), "{bad}");
    }
}

#[test]
fn limits_alone_switch_security_neither_on_nor_off() {
    let mut node = Node::new();
    let limits = json!({"sessions_max": 9, "user_sessions_max": 8});
    node.done("realm.create", json!([{"uri": "proto", "is_prototype": true, "limits": limits}]));
    for (change, expected) in [
        (json!({"limits": {"sessions_max": 5}}), (false, 5, 0)),
        (json!({"limits": {"user_sessions_max": 2}}), (false, 5, 2)),
        (json!({"authorizer": null}), (false, 5, 2)),
        (json!({"prototype_uri": "proto"}), (true, 5, 2)),
        (json!({"limits": {"sessions_max": null, "user_sessions_max": 0}}), (true, 9, 0)),
        (json!({"limits": null}), (true, 9, 8)),
    ] {
        node.done("realm.update", json!([REALM, change]));
        let RealmSecurity { is_enabled, limits, .. } = node.realm(REALM).unwrap();
        assert_eq!((*is_enabled, limits.sessions_max, limits.user_sessions_max), expected, "{change}");
    }
}
