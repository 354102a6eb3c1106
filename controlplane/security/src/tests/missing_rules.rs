//! A secured realm is closed wherever its settings are missing.

use super::*;
use model::snapshot::Anonymous;
use store::dvvset::Actor;
use store::value;

fn stored(node: &mut Node, kind: Kind, key: &str) -> Object {
    let (objects, _) = node.worker.page(&[0; 32]).unwrap();
    objects.into_iter().find(|object| object.kind == kind && object.key == key).unwrap()
}

fn is_closed(node: &mut Node) -> bool {
    node.run();
    node.realm("app").is_some_and(|realm| realm.is_enabled && !realm.allows_connections)
}

#[test]
fn a_realm_that_arrives_before_its_rules_waits_for_them() {
    let (mut first, mut other) = (Node::new(), Node::new());
    first.done("realm.create", json!([{"uri": "proto", "is_prototype": true}]));
    first.done("realm.create", json!([{"uri": "app", "prototype_uri": "proto"}]));
    other.run();
    other.security.follow_realm(other.now, &stored(&mut first, Kind::Realm, "app"), 0);
    assert!(!other.security.is_complete(), "the data plane must not get the realm yet");
    for key in ["app", "proto"] {
        assert!(is_closed(&mut other) && other.security.is_complete());
        other.security.follow(other.now, &stored(&mut first, Kind::Security, key)).unwrap();
    }
    assert!(!is_closed(&mut other));

    first.done("realm.delete", json!(["app"]));
    other.security.follow_realm(other.now, &stored(&mut first, Kind::Realm, "app"), 1);
    other.security.follow(other.now, &stored(&mut first, Kind::Security, "app")).unwrap();
    assert!(is_closed(&mut other), "the data plane still has the realm");
    other.security.poll(other.now, Some(1));
    other.run();
    assert_eq!(other.realm("app"), None);
}

#[test]
fn a_realm_that_outlives_its_deletion_is_closed_until_it_is_secured_again() {
    let mut node = Node::new();
    let config = RealmConfig::named("app");
    node.catalog.take(&node.worker.put(Kind::Realm, "app", Some(realm::encode(&config))).unwrap()).unwrap();
    node.done("realm.security.enable", json!(["app"]));
    // The other side of a cut changes it.
    let mut theirs = stored(&mut node, Kind::Realm, "app");
    let hlc = theirs.last().next(0);
    let before = realm::Settings::decode(&theirs.resolved().unwrap().bytes.unwrap(), hlc).ok();
    let wanted = realm::encode(&RealmConfig { anonymous: Anonymous::Anybody, ..config });
    let changed = value::Value { hlc, bytes: Some(realm::stamped(&wanted, before, hlc)) };
    theirs.put(Actor { node: [9; 16], epoch: 1 }, 0, changed).unwrap();
    node.done("realm.delete", json!(["app"]));
    assert!(node.worker.put(Kind::Realm, "app", Some(realm::SECURE.to_vec())).is_err());

    let merged = node.worker.merge_one(theirs).unwrap().unwrap();
    node.catalog.take(&merged).unwrap();
    node.security.follow_realm(node.now, &merged, 0);
    assert!(is_closed(&mut node));
    node.done("realm.update", json!(["app", {"limits": {"sessions_max": 1}}]));
    assert!(is_closed(&mut node));
    node.done("realm.security.enable", json!(["app"]));
    assert!(!is_closed(&mut node));
}
