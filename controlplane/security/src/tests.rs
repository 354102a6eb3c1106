//! Orders on a store in memory, with and without a data plane.

mod bans;
mod missing_rules;
mod patches;
mod realm_settings;

use super::*;
use model::config::RealmConfig;
use model::security::order::Asker;
use model::security::{Method, Permission, Policy, RealmSecurity, SecurityChange, User};
use model::uplink::{Decoder, LINK_PROTOCOL, ToData};
use serde_json::json;
use std::sync::Arc;
use store::db::memory::Memory;
use store::db::worker::Worker;
use store::db::{Settings, Sources};
use store::{document, realm};

/// One node: its store, its rules, and what its data plane was told.
struct Node {
    worker: Worker,
    security: Security,
    catalog: Catalog,
    now: Instant,
    tokens: u64,
    /// With patches applied.
    told: Vec<SecurityChange>,
    /// The size of each frame.
    told_bytes: Vec<usize>,
    decoder: Decoder,
    confirms: bool,
    /// Random numbers.
    drawn: u8,
}

const REALM: &str = "realm1";

impl Node {
    fn new() -> Self {
        let day = Duration::from_secs(86_400);
        let settings = Settings {
            secret: vec![],
            scrub_timer: day,
            scrub_ttl: day,
            grace: day,
            tombstones_max: usize::MAX,
        };
        let mut drawn = 1;
        let random = move || {
            drawn += 1;
            drawn
        };
        let sources = Sources { wall_ms: Box::new(|| 1_000_000), random: Box::new(random) };
        let disk = Memory::default();
        let (worker, _) = Worker::open(Box::new(disk.clone()), &settings, sources, Arc::default()).unwrap();
        let catalog = Catalog::new(&[RealmConfig::named(REALM)], 100).unwrap();
        let mut security = Security::default();
        let now = Instant::now();
        security.linked(now, LINK_PROTOCOL);
        let (told, decoder) = (vec![], Decoder::default());
        Self {
            worker,
            security,
            catalog,
            now,
            tokens: 0,
            told,
            told_bytes: vec![],
            decoder,
            confirms: true,
            drawn: 0,
        }
    }

    /// Does everything that is due. Returns the answers.
    fn run(&mut self) -> BTreeMap<OrderId, Reply> {
        let mut answers = BTreeMap::new();
        loop {
            let mut is_idle = true;
            while let Some(output) = self.security.poll(self.now, Some(0)) {
                is_idle = false;
                match output {
                    Output::Work { order, jobs } => {
                        self.drawn += 1;
                        let random = [self.drawn; 32];
                        let done = jobs.into_iter().map(|(name, job)| (name, job.run(random)));
                        let done: Vec<_> = done.collect();
                        self.security.worked((&self.catalog, 7_000), order, done);
                    }
                    Output::Answer { order, reply } => _ = answers.insert(order, reply),
                }
            }
            while let Some((order, Write { kind, key, bytes })) = self.security.take_write() {
                is_idle = false;
                self.tokens += 1;
                self.security.began(Token(self.tokens), order, kind, key.clone());
                let result = self.worker.put(kind, &key, bytes).map(|object| {
                    if kind == Kind::Realm {
                        self.catalog.take(&object).unwrap();
                        self.security.follow_realm(self.now, &object, 0);
                    } else {
                        self.security.follow(self.now, &object).unwrap();
                    }
                });
                let context = (&self.catalog, 7_000);
                assert!(self.security.stored(self.now, context, Token(self.tokens), &result, 0));
            }
            while let Some(frame) = self.security.frame(self.now) {
                is_idle = false;
                self.told_bytes.push(frame.encode().len());
                match self.decoder.down(frame).unwrap() {
                    None => {}
                    Some(ToData::Security(change)) => self.told.push(self.applied(change)),
                    Some(ToData::Frame(Down::Confirm { number })) if self.confirms => {
                        self.security.confirmed(self.now, number)
                    }
                    Some(ToData::Frame(Down::Confirm { .. })) => {}
                    other => panic!("{other:?}"),
                }
            }
            if is_idle {
                match self.security.frame_at() {
                    Some(at) => self.now = self.now.max(at),
                    None => return answers,
                }
            }
        }
    }

    fn applied(&self, change: SecurityChange) -> SecurityChange {
        let SecurityChange::Patch { realm, settings, rules } = change else { return change };
        let before = self.realm(&realm).expect("a patch follows its realm");
        let grants = model::security::rule::replaced(&before.grants, &rules);
        SecurityChange::Realm(Box::new(RealmSecurity {
            grants,
            ..settings.map_or_else(|| before.clone(), |it| *it)
        }))
    }

    fn order(&mut self, asker: Asker, procedure: &str, args: &Value) -> OrderId {
        let (kwargs, args) = match args {
            Value::Array(_) => ("{}".to_owned(), args.to_string()),
            both => (both["kwargs"].to_string(), both["args"].to_string()),
        };
        let order = Order { asker, procedure: procedure.to_owned(), args, kwargs };
        self.security.order((&self.catalog, 7_000), order)
    }

    fn ask_as(&mut self, asker: Asker, procedure: &str, args: Value) -> Result<Value, Refusal> {
        let id = self.order(asker, procedure, &args);
        match self.run().remove(&id).unwrap_or_else(|| panic!("{procedure} {args} is not answered")) {
            Reply::Done { result } => Ok(serde_json::from_str(&result).unwrap()),
            Reply::Failed { uri, text } => Err(Refusal { uri: uri.leak(), text }),
        }
    }

    /// As an administrator of all realms.
    fn ask(&mut self, procedure: &str, args: Value) -> Result<Value, Refusal> {
        self.ask_as(operator(), procedure, args)
    }

    fn done(&mut self, procedure: &str, args: Value) -> Value {
        self.ask(procedure, args.clone()).unwrap_or_else(|error| panic!("{procedure} {args}: {error:?}"))
    }

    /// The data plane's copy of a realm.
    fn realm(&self, name: &str) -> Option<&RealmSecurity> {
        let realms = self.told.iter().rev().find_map(|change| match change {
            SecurityChange::Realm(realm) if realm.realm == name => Some(Some(&**realm)),
            SecurityChange::RealmGone { realm } if realm == name => Some(None),
            _ => None,
        });
        realms.flatten()
    }

    fn user(&self, of: &str, name: &str) -> Option<&User> {
        let users = self.told.iter().rev().find_map(|change| match change {
            SecurityChange::Users { realm, put, gone } if realm == of => {
                let user = put.iter().find(|user| user.name == name).map(Some);
                user.or_else(|| gone.iter().any(|user| user == name).then_some(None))
            }
            _ => None,
        });
        users.flatten()
    }
}

fn operator() -> Asker {
    Asker { realm: "signalbox.admin".into(), is_operator: true, ..Asker::default() }
}

/// An administrator of one realm.
fn local() -> Asker {
    Asker { realm: REALM.into(), ..Asker::default() }
}

fn uri<T: std::fmt::Debug>(result: Result<T, Refusal>) -> &'static str {
    result.unwrap_err().uri.rsplit('.').next().unwrap()
}

#[test]
fn a_user_is_stored_sent_and_shown_without_its_password() {
    let mut node = Node::new();
    let data = json!({"username": "Alice", "password": "secret 1", "meta": {"a": 1}, "aliases": ["al@x.y"]});
    let shown = node.done("user.add", json!([REALM, data]));
    assert_eq!((&shown["username"], &shown["has_password"]), (&json!("alice"), &json!(true)));
    let user = node.user(REALM, "alice").unwrap();
    assert!(user.password.as_ref().unwrap().is("secret 1") && user.meta == r#"{"a":1}"#);
    assert!(!shown.to_string().contains(&user.password.as_ref().unwrap().salt));
    assert_eq!(node.done("user.get", json!([REALM, "AL@x.y"])), shown);
    assert_eq!(uri(node.ask("user.add", json!([REALM, data]))), "already_exists");
    assert_eq!(uri(node.ask("user.add", json!([REALM, {"username": "al@x.y"}]))), "already_exists");

    node.done("user.change_password", json!([REALM, "alice", "secret 2", "secret 1"]));
    let user = node.user(REALM, "alice").unwrap();
    assert!(user.password.as_ref().unwrap().is("secret 2") && user.tickets_since_ms > 7_000);
    let wrong = json!([REALM, "alice", "secret 3", "secret 1"]);
    assert_eq!(uri(node.ask("user.change_password", wrong)), "bad_signature");

    node.done("user.disable", json!([REALM, "alice"]));
    assert!(node.user(REALM, "alice").unwrap().is_disabled);
    assert_eq!(node.done("user.is_enabled", json!([REALM, "alice"])), json!(false));
    node.done("user.delete", json!([REALM, "alice"]));
    assert_eq!(node.user(REALM, "alice"), None);
    assert_eq!(node.realm(REALM), None, "nothing is left that belongs to the realm");
    assert_eq!(uri(node.ask("user.get", json!([REALM, "alice"]))), "not_found");
}

#[test]
fn a_new_password_stays_for_scram_only() {
    let mut node = Node::new();
    let data = json!({"username": "ann", "password": "secret 1", "password_opts": {"protocol": "scram"}});
    node.done("user.add", json!([REALM, data]));
    node.done("user.change_password", json!([REALM, "ann", "secret 2"]));
    node.done("user.update", json!([REALM, "ann", {"password": "secret 3"}]));
    assert!(node.user(REALM, "ann").unwrap().password.as_ref().unwrap().is_only_scram());
}

#[test]
fn an_answer_waits_until_the_data_plane_has_the_change_but_not_for_ever() {
    let mut node = Node::new();
    node.confirms = false;
    let id = node.order(operator(), "user.add", &json!([REALM, {"username": "ann"}]));
    assert_eq!(node.run(), BTreeMap::new());
    assert!(node.user(REALM, "ann").is_some());
    assert_eq!(node.security.deadline(), Some(node.now + CONFIRMED_MAX).min(node.security.deadline()));
    node.now = node.security.deadline().unwrap();
    assert!(matches!(node.run()[&id], Reply::Done { .. }));
    let id = node.order(operator(), "user.delete", &json!([REALM, "ann"]));
    assert_eq!(node.run(), BTreeMap::new());
    node.security.lost(node.now);
    assert!(node.run().contains_key(&id), "the next data plane will be told");
}

#[test]
fn the_complete_set_comes_first_and_is_complete() {
    let mut node = Node::new();
    assert!(!node.security.is_complete());
    node.run();
    assert_eq!(node.told, [SecurityChange::Begin, SecurityChange::End]);
    let users: Vec<_> = (0..150).map(|n| json!({ "username": format!("user{n}") })).collect();
    node.done("realm.create", json!([{"uri": "a.b", "users": users}]));
    node.security.linked(node.now, LINK_PROTOCOL);
    node.told.clear();
    assert!(!node.security.is_complete());
    node.run();
    assert!(node.security.is_complete());
    assert_eq!(
        (node.told.first(), node.told.last()),
        (Some(&SecurityChange::Begin), Some(&SecurityChange::End))
    );
    let users = node.told.iter().map(|change| match change {
        SecurityChange::Users { put, .. } => put.len(),
        _ => 0,
    });
    assert_eq!(users.sum::<usize>(), 150);
    assert!(matches!(node.told[1], SecurityChange::Realm(_)));
}

#[test]
fn two_orders_for_one_object_follow_each_other() {
    let mut node = Node::new();
    let add = json!([REALM, {"username": "ann"}]);
    let ids = [(); 3].map(|()| node.order(operator(), "user.add", &add));
    let answers = node.run();
    assert!(matches!(answers[&ids[0]], Reply::Done { .. }));
    for id in &ids[1..] {
        assert!(matches!(&answers[id], Reply::Failed { uri, .. } if uri.ends_with("already_exists")));
    }
}

#[test]
fn groups_are_nested_without_cycles_and_leave_no_members_behind() {
    let mut node = Node::new();
    node.done("group.add", json!([REALM, {"name": "staff"}]));
    node.done("group.add", json!([REALM, {"name": "ops", "groups": ["staff"]}]));
    assert_eq!(uri(node.ask("group.add_group", json!([REALM, "staff", "ops"]))), "invalid_value");
    assert_eq!(uri(node.ask("group.add_group", json!([REALM, "staff", "staff"]))), "invalid_value");
    assert_eq!(uri(node.ask("group.add_group", json!([REALM, "staff", "none"]))), "no_such_groups");
    assert_eq!(uri(node.ask("group.add", json!([REALM, {"name": "all"}]))), "invalid_value");
    node.done("user.add", json!([REALM, {"username": "ann", "groups": ["ops"]}]));
    assert_eq!(uri(node.ask("group.add", json!([REALM, {"name": "Ann"}]))), "already_exists");
    assert_eq!(uri(node.ask("user.add", json!([REALM, {"username": "OPS"}]))), "already_exists");
    node.done("grant.create", json!([REALM, {"permissions": ["wamp.call"], "roles": ["ops"], "uri": "a"}]));
    node.done("group.delete", json!([REALM, "ops"]));
    assert_eq!(node.user(REALM, "ann").unwrap().groups, Vec::<String>::new());
    assert_eq!(node.done("realm.grants", json!([REALM])), json!([]));
    assert_eq!(node.done("group.list", json!([REALM])).as_array().unwrap().len(), 1);
}

#[test]
fn grants_are_merged_and_revoked_one_by_one() {
    let mut node = Node::new();
    node.done("realm.security.enable", json!([REALM]));
    node.done("user.add", json!([REALM, {"username": "ann"}]));
    let grant = |permissions: Value, deny: bool| {
        let resources = json!([{"uri": "com.x.", "match": "prefix"}]);
        let (roles, realm) = (["Ann"], REALM);
        json!([realm, {"permissions": permissions, "roles": roles, "resources": resources, "deny": deny}])
    };
    let may = |node: &mut Node| node.done("rbac.authorize", json!([REALM, "ann", "wamp.call", "com.x.y"]));
    assert_eq!(may(&mut node), json!(false));
    node.done("grant.create", grant(json!(["wamp.call"]), false));
    node.done("grant.create", grant(json!(["wamp.publish"]), false));
    assert_eq!(may(&mut node), json!(true));
    let grants = &node.realm(REALM).unwrap().grants;
    assert_eq!((grants.len(), grants[0].permissions.iter().count()), (1, 2));
    node.done("grant.create", grant(json!(["wamp.call"]), true));
    assert_eq!(may(&mut node), json!(false));
    node.done("grant.revoke", grant(json!(["wamp.call"]), true));
    assert_eq!(may(&mut node), json!(true));
    node.done("grant.revoke", grant(json!(["wamp.call"]), false));
    assert_eq!(may(&mut node), json!(false));
    assert_eq!(uri(node.ask("grant.revoke", grant(json!(["wamp.call"]), false))), "not_found");
    assert_eq!(node.done("user.grants", json!([REALM, "ann"])).as_array().unwrap().len(), 1);
    let unknown = json!([REALM, {"permissions": ["wamp.call"], "roles": ["bob"], "uri": "any"}]);
    assert_eq!(uri(node.ask("grant.create", unknown)), "unknown_roles");
}

#[test]
fn grants_of_one_order_for_the_same_resource_add_up() {
    let mut node = Node::new();
    let grant = |permission: &str, deny: bool| {
        let resource = json!([{"uri": "com.x"}]);
        json!({"permissions": [permission], "roles": "all", "resources": resource, "deny": deny})
    };
    let mut grants = vec![grant("wamp.call", true), grant("wamp.publish", true)];
    grants.extend([grant("wamp.call", false), grant("wamp.publish", false), grant("wamp.subscribe", false)]);
    // The second time nothing is new.
    for _ in 0..2 {
        node.done("realm.update", json!([REALM, {"grants": grants}]));
        let stored = &node.realm(REALM).unwrap().grants;
        let count = |denies| {
            let found = stored.iter().filter(|grant| grant.denies == denies);
            found.map(|grant| grant.permissions.iter().count()).sum::<usize>()
        };
        assert_eq!((count(true), count(false)), (2, 3));
    }
}

#[test]
fn sources_are_found_by_user_and_address() {
    let mut node = Node::new();
    node.done("user.add", json!([REALM, {"username": "ann"}]));
    let source = |users: Value, cidr: &str, method: &str| {
        let source = json!({"usernames": users, "cidr": cidr, "authmethod": method});
        json!([REALM, source])
    };
    node.done("source.add", source(json!("all"), "0.0.0.0/0", "wampcra"));
    node.done("source.add", source(json!(["ann"]), "10.0.0.0/8", "trust"));
    assert_eq!(uri(node.ask("source.add", source(json!(["ann"]), "10.0.0.0/99", "trust"))), "invalid_value");
    assert_eq!(uri(node.ask("source.add", source(json!(["ann"]), "10.0.0.0/8", "x"))), "invalid_value");
    let found = node.done("source.match", json!([REALM, "ann", "10.1.2.3"]));
    assert_eq!((&found[0]["authmethod"], &found[1]["authmethod"]), (&json!("trust"), &json!("wampcra")));
    assert_eq!(node.realm(REALM).unwrap().sources.len(), 2);
    node.done("source.delete", json!([REALM, "ann", "10.0.0.0/8"]));
    assert_eq!(uri(node.ask("source.get", json!([REALM, "ann", "10.0.0.0/8"]))), "not_found");
    assert_eq!(node.done("source.list", json!([REALM])).as_array().unwrap().len(), 1);
}

#[test]
fn realms_inherit_from_their_prototype() {
    let mut node = Node::new();
    let grant = |role: &str, uri: &str| json!({"permissions": ["wamp.call"], "roles": [role], "uri": uri});
    node.done(
        "realm.create",
        json!([{
            "uri": "proto", "is_prototype": true, "authmethods": ["wampcra"],
            "groups": [{"name": "a", "groups": ["b"]}, {"name": "b"}],
            "grants": [grant("a", "one"), grant("b", "two"), grant("all", "three")],
        }]),
    );
    assert!(!node.realm("proto").unwrap().allows_connections);
    let shown = node
        .done("realm.create", json!([{"uri": "child", "prototype_uri": "proto", "groups": [{"name": "b"}]}]));
    assert_eq!((&shown["authmethods"], &shown["security_status"]), (&json!(["wampcra"]), &json!("enabled")));
    let child = node.realm("child").unwrap();
    assert!(child.allows_connections && child.is_enabled && child.methods == [Method::WampCra]);
    assert_eq!((child.groups.len(), child.grants.len()), (2, 2), "its own group has no grants yet");
    node.done("grant.create", json!(["proto", grant("all", "four")]));
    let uris: usize = node.realm("child").unwrap().grants.iter().map(|grant| grant.resources.len()).sum();
    assert_eq!(uris, 3, "a change of the prototype reaches the realm");
    assert_eq!(
        uri(node.ask("realm.create", json!([{"uri": "x", "prototype_uri": "child"}]))),
        "invalid_value"
    );
    assert_eq!(uri(node.ask("realm.delete", json!(["proto"]))), "invalid_value");
    node.done("user.add", json!(["child", {"username": "ann", "groups": ["a"]}]));
    assert_eq!(uri(node.ask("realm.delete", json!(["child"]))), "active_users");
    node.done("realm.delete", json!({"args": ["child"], "kwargs": {"force": true}}));
    assert!(node.realm("child").is_none() && node.catalog.get("child").is_none());
    assert_eq!(node.security.directory().get("child").map(|_| ()), None);
}

#[test]
fn users_of_an_sso_realm_keep_their_credentials_there() {
    let mut node = Node::new();
    node.done("realm.create", json!([{"uri": "sso", "is_sso_realm": true}]));
    node.done("realm.create", json!([{"uri": "app", "sso_realm_uri": "sso"}]));
    assert_eq!(node.realm("app").unwrap().users_of, "sso");
    let data = json!({"username": "ann", "password": "secret 1", "sso_realm_uri": "sso"});
    node.done("user.add", json!(["app", data]));
    assert!(node.user("app", "ann").unwrap().password.as_ref().unwrap().is("secret 1"));
    assert!(node.user("sso", "ann").is_some());
    node.done("user.change_password", json!(["sso", "ann", "secret 2"]));
    assert!(node.user("app", "ann").unwrap().password.as_ref().unwrap().is("secret 2"));
    // Whoever administers one realm does not get the accounts of the others.
    let app = Asker { realm: "app".into(), ..Asker::default() };
    let change = |args| ("user.change_password", args);
    let (procedure, args) = change(json!(["ann", "secret 3"]));
    assert_eq!(uri(node.ask_as(app.clone(), procedure, args)), "missing_required_value");
    let (procedure, args) = change(json!({"args": ["ann", "secret 3"], "kwargs": {"old": "secret 2"}}));
    node.ask_as(app.clone(), procedure, args).unwrap();
    assert!(node.user("app", "ann").unwrap().password.as_ref().unwrap().is("secret 3"));
    node.ask_as(app.clone(), "user.delete", json!(["ann"])).unwrap();
    assert_eq!(uri(node.ask_as(app, "user.add", json!([data]))), "already_exists");
    node.done("user.disable", json!(["sso", "ann"]));
    assert!(node.user("sso", "ann").unwrap().is_disabled);
}

#[test]
fn a_later_user_or_group_of_the_same_name_gets_nothing_in_linked_realms() {
    let mut node = Node::new();
    node.done("realm.create", json!([{"uri": "sso", "is_sso_realm": true, "users": [{"username": "ann"}]}]));
    node.done("realm.create", json!([{"uri": "proto", "is_prototype": true, "groups": [{"name": "ops"}]}]));
    for realm in ["one", "two"] {
        let linked = json!([{"uri": realm, "sso_realm_uri": "sso", "prototype_uri": "proto"}]);
        node.done("realm.create", linked);
        let grant = json!({"permissions": ["wamp.call"], "roles": ["ann", "ops"], "uri": "a"});
        node.done("grant.create", json!([realm, grant]));
    }
    node.done("user.add", json!(["one", {"username": "ann", "sso_realm_uri": "sso"}]));
    node.done("user.add", json!(["two", {"username": "bob", "groups": ["ops"]}]));
    node.done("user.delete", json!(["sso", "ann"]));
    node.done("group.delete", json!(["proto", "ops"]));
    node.done("user.add", json!(["sso", {"username": "ann"}]));
    node.done("group.add", json!(["proto", {"name": "ops"}]));
    for realm in ["one", "two"] {
        assert_eq!(node.done("realm.grants", json!([realm])), json!([]), "{realm}");
    }
    assert_eq!(node.done("user.list", json!(["one"])), json!([]));
    assert_eq!(node.done("user.get", json!(["two", "bob"]))["groups"], json!([]));
}

#[test]
fn administrators_of_one_realm_stay_in_it_and_viewers_change_nothing() {
    let mut node = Node::new();
    node.done("realm.create", json!([{"uri": "other"}]));
    node.ask_as(local(), "user.add", json!([{"username": "ann"}])).unwrap();
    assert_eq!(node.ask_as(local(), "user.list", json!([])).unwrap().as_array().unwrap().len(), 1);
    for (procedure, args) in [
        ("user.list", json!(["other"])),
        ("user.add", json!(["other", {"username": "bob"}])),
        ("realm.list", json!([])),
        ("realm.create", json!([{"uri": "x"}])),
        ("realm.update", json!([REALM, {"sso_realm_uri": "other"}])),
        ("realm.security.disable", json!([])),
    ] {
        assert_eq!(uri(node.ask_as(local(), procedure, args)), "not_authorized", "{procedure}");
    }
    let viewer = Asker { is_viewer: true, ..operator() };
    assert!(node.ask_as(viewer.clone(), "user.get", json!([REALM, "ann"])).is_ok());
    assert_eq!(uri(node.ask_as(viewer, "user.disable", json!([REALM, "ann"]))), "not_authorized");
}

#[test]
fn bad_orders_are_refused_with_a_reason() {
    let mut node = Node::new();
    for (procedure, args, expected) in [
        ("user.shave", json!([]), "no_such_procedure"),
        ("user.add", json!([]), "invalid_argument"),
        ("user.add", json!([1, {}]), "invalid_argument"),
        ("user.add", json!(["none", {"username": "ann"}]), "not_found"),
        ("user.add", json!([REALM, []]), "invalid_data"),
        ("user.add", json!([REALM, {}]), "missing_required_value"),
        ("user.add", json!([REALM, {"username": "ann", "shoe": 1}]), "invalid_data"),
        ("user.add", json!([REALM, {"username": "ann", "password": "short"}]), "property_range_limit"),
        ("user.add", json!([REALM, {"username": "ann", "authorized_keys": ["xy"]}]), "invalid_value"),
        ("user.add", json!([REALM, {"username": "ann", "groups": ["g"]}]), "no_such_groups"),
        ("user.list", json!({"args": [REALM], "kwargs": {"limit": 0}}), "invalid_argument"),
        ("realm.create", json!([{"uri": "wamp.x"}]), "invalid_value"),
        ("realm.create", json!([{"uri": REALM}]), "already_exists"),
        ("realm.delete", json!([REALM]), "invalid_value"),
        ("grant.create", json!([REALM, {"roles": "all", "uri": "a"}]), "missing_required_value"),
        (
            "grant.create",
            json!([REALM, {"roles": "all", "uri": "a b", "permissions": ["wamp.call"]}]),
            "invalid_value",
        ),
    ] {
        let refusal = node.ask(procedure, args.clone()).unwrap_err();
        assert!(
            refusal.uri.ends_with(expected) && !refusal.text.is_empty(),
            "{procedure} {args}: {refusal:?}"
        );
    }
    assert_eq!(node.security.directory().iter().count(), 0);
}

#[test]
fn lists_are_paged() {
    let mut node = Node::new();
    let users: Vec<_> = (0..30).map(|n| json!({ "username": format!("user{n:02}") })).collect();
    node.done("realm.update", json!([REALM, {"users": users}]));
    let (mut after, mut seen) = (String::new(), 0);
    loop {
        let page = node.done("user.list", json!({"args": [REALM], "kwargs": {"limit": 7, "after": after}}));
        let Some(last) = page.as_array().unwrap().last() else { break };
        seen += page.as_array().unwrap().len();
        last["username"].as_str().unwrap().clone_into(&mut after);
    }
    assert_eq!(seen, 30);
}

#[test]
fn what_is_stored_is_read_back() {
    let mut node = Node::new();
    node.done(
        "realm.create",
        json!([{"uri": "a", "security_enabled": false, "authmethods": ["ticket", "scram"]}]),
    );
    node.done("group.add", json!(["a", {"name": "g", "meta": {"x": [1]}}]));
    node.done(
        "user.add",
        json!(["a", {"username": "ann", "groups": ["g"], "authorized_keys": ["0f".repeat(32)]}]),
    );
    let shown = (node.done("realm.get", json!(["a"])), node.done("user.get", json!(["a", "ann"])));
    let (objects, _) = node.worker.page(&[0; 32]).unwrap();
    let mut again = Node { catalog: Catalog::new(&[], 9).unwrap(), ..Node::new() };
    for object in &objects {
        again.catalog.take(object).unwrap();
    }
    for object in objects.iter().filter(|object| object.kind != Kind::Realm) {
        again.security.follow(again.now, object).unwrap();
    }
    assert_eq!((again.done("realm.get", json!(["a"])), again.done("user.get", json!(["a", "ann"]))), shown);
    assert_eq!(shown.0["authmethods"], json!(["ticket", "scram"]));
    assert!(realm::decode("a", &realm::encode(&RealmConfig::named("a"))).is_ok());
}

#[test]
fn a_removal_that_was_cut_off_leaves_no_users_to_a_later_realm() {
    let mut node = Node::new();
    let create = |name: &str| json!([{"uri": name, "users": [{"username": "ann", "password": "secret 1"}]}]);
    ["old", "new"].iter().for_each(|name| _ = node.done("realm.create", create(name)));
    // The node ends when the realm is deleted and its users are not; and when its successor has users only.
    ["old", "new"].iter().for_each(|name| _ = node.worker.put(Kind::Realm, name, None).unwrap());
    let change = document::Patch::default().with("meta", *b"{}").encode();
    node.worker.put(Kind::User, "new ann", Some(change)).unwrap();
    let (objects, _) = node.worker.page(&[0; 32]).unwrap();
    let mut again = Node { worker: node.worker, ..Node::new() };
    again.security.end_removals(objects.iter());
    for object in objects.iter().filter(|object| object.kind != Kind::Realm) {
        again.security.follow(again.now, object).unwrap();
    }
    again.run();
    let left: Vec<_> = again.security.directory().iter().map(|(realm, _)| realm.as_str()).collect();
    assert_eq!(left, ["new"]);
    again.done("realm.create", json!([{"uri": "old"}]));
    assert_eq!(again.done("user.list", json!(["old"])), json!([]));
}

#[test]
fn tickets_count_until_they_are_revoked() {
    let mut node = Node::new();
    node.done("user.add", json!([REALM, {"username": "ann"}]));
    let since_ms = node.user(REALM, "ann").unwrap().tickets_since_ms;
    assert!(since_ms > 7_000, "those of an earlier user of this name are void");
    assert_eq!(node.done("realm.keys.list", json!([REALM])), json!({"keys": []}));
    let [ann, subject] = ["ann", "Ann"].map(|authid| Asker { authid: authid.into(), ..local() });
    node.ask_as(subject, "ticket.issue", json!([])).expect_err("an issuer's subject is another user");
    let ticket = node.ask_as(ann.clone(), "ticket.issue", json!([])).unwrap();
    let keys = &node.realm(REALM).unwrap().keys;
    assert!(keys.len() == 1 && !keys[0].jwk.contains("\"d\""), "the data plane has the public key");
    let is_valid = |node: &mut Node, ticket: &Value| {
        node.done("ticket.verify", json!([REALM, ticket["ticket"]]))["valid"] == json!(true)
    };
    assert!(is_valid(&mut node, &ticket));
    assert!(!is_valid(&mut node, &json!({"ticket": "a.b.c"})));
    node.done("ticket.revoke", json!([REALM, ticket["ticket"]]));
    assert!(!is_valid(&mut node, &ticket));
    assert_eq!(node.user(REALM, "ann").unwrap().revoked_tickets.len(), 1);

    node.done("ticket.revoke_all", json!([REALM, "ann"]));
    let next = node.done("ticket.issue", json!([REALM, "ann"]));
    assert!(is_valid(&mut node, &next), "it is issued after the others were revoked");
    node.done("user.change_password", json!([REALM, "ann", "secret 1"]));
    assert!(!is_valid(&mut node, &next));

    // Another key; tickets of the first count on until it is revoked.
    let last = node.done("ticket.issue", json!([REALM, "ann"]));
    node.done("realm.keys.rotate", json!([REALM]));
    assert!(is_valid(&mut node, &last) && node.realm(REALM).unwrap().keys.len() == 2);
    let keys = node.done("realm.keys.rotate", json!({"args": [REALM], "kwargs": {"revoke": true}}));
    assert!(!is_valid(&mut node, &last) && keys["keys"].as_array().unwrap().len() == 1);

    for (asker, args) in [(ann.clone(), json!([REALM, "bob"])), (local(), json!([REALM, "ann"]))] {
        node.ask("user.add", json!([REALM, {"username": "bob"}])).ok();
        assert_eq!(uri(node.ask_as(asker, "ticket.issue", args)), "not_authorized");
    }
    node.done("realm.security.enable", json!([REALM]));
    assert_eq!(uri(node.ask_as(ann.clone(), "ticket.issue", json!([]))), "not_authorized");
    let grant = json!({"permissions": ["bondy.issue"], "roles": "all", "uri": "bondy.ticket.scope.local"});
    node.done("grant.create", json!([REALM, grant]));
    assert!(node.ask_as(ann, "ticket.issue", json!([])).is_ok());
}

/// Other nodes get the parts one by one, and a cut may come between any two.
#[test]
fn a_realm_is_not_open_while_it_is_deleted() {
    let mut node = Node::new();
    let grant = |uri: &str, deny: bool| {
        let (roles, permissions) = (["staff"], ["wamp.call"]);
        json!({"roles": roles, "permissions": permissions, "uri": uri, "match": "prefix", "deny": deny})
    };
    let grants = json!([grant("com.", false), grant("com.a", true), grant("com.z", true)]);
    let users = json!([{"username": "ann", "groups": ["staff"]}]);
    let groups = json!([{"name": "staff"}]);
    let realm = json!({"uri": "com.doomed", "groups": groups, "users": users, "grants": grants});
    node.done("realm.create", json!([realm]));
    let writes = realms::remove(&node.security.directory, "com.doomed");
    assert_eq!(writes.len(), 6);
    for Write { kind, key, bytes } in writes {
        let object = node.worker.put(kind, &key, bytes).unwrap();
        node.security.follow(node.now, &object).unwrap();
        let Some(left) = node.security.directory.security("com.doomed") else { continue };
        assert!(left.is_enabled, "after {kind:?} {key}");
        let access = Policy::new(Arc::new(left)).access("ann", &["staff".to_owned()].into());
        for uri in ["com.a", "com.z"] {
            assert!(!access.allows(Permission::Call, uri), "{uri} after {kind:?} {key}");
        }
    }
    assert!(!node.security.directory.allows_connections("com.doomed"));
}
