//! A user's groups change while it is there.

use crate::feed::{FeedDown, RealmPolicy};
use crate::{Machine, Output, Shard, ShardConfig};
use auth::values::Step;
use base::ids::{BootEpoch, Match, RealmId, RouteKind, ShardId, SnapshotVersion, route_id};
use codec::transport::rawsocket::{Handshake, write};
use codec::wamp::Serializer;
use identity::{ConnId, Slot};
use identity::{Identity, UserLogin};
use model::config::{Config, Listener, Transport};
use model::security::{
    Grant, Group, Method, Permission, PermissionSet, Policy, RealmSecurity, Resource, Roles,
};
use model::snapshot::{Anonymous, Realm, Snapshot, Source, build};
use router::Router;
use router::jobs::Budget;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REALM: &str = "realm1";

/// A shard and the time of its last turn.
struct World {
    shard: Shard,
    now: Instant,
}

impl World {
    fn new() -> Self {
        let now = Instant::now();
        let listeners = vec![Listener::of(Transport::RawSocket)];
        let config = Config { listeners, ..Config::default() };
        let config = ShardConfig::new(&config, ShardId(0), 1, BootEpoch(1), [1; 32], 1);
        let source = Source {
            version: SnapshotVersion(1),
            epoch: BootEpoch(1),
            claims_folded: vec![0],
            realms: vec![Realm::new(REALM, Anonymous::Anybody)],
            ..Source::default()
        };
        let bytes = bytes::Bytes::from_owner(build(&source, 1));
        let snapshot = Snapshot::check(bytes).expect("a built snapshot is valid");
        let mut shard = Shard::new(config, now);
        shard.feed(now, FeedDown::Snapshot(Arc::new(snapshot)));
        Self { shard, now }
    }

    /// A client sends JSON messages. Returns all that the shard sends to anybody.
    fn says(&mut self, slot: u32, messages: &[&str]) -> String {
        let mut bytes = Vec::new();
        for message in messages {
            bytes.extend_from_slice(&(message.len() as u32).to_be_bytes());
            bytes.extend_from_slice(message.as_bytes());
        }
        self.receives(slot, &mut bytes)
    }

    fn receives(&mut self, slot: u32, bytes: &mut [u8]) -> String {
        self.now += Duration::from_nanos(1);
        self.shard.receive(self.now, ConnId { slot: Slot(slot), generation: 1 }, bytes);
        self.sent()
    }

    fn sent(&mut self) -> String {
        let mut all = String::new();
        while let Some(output) = self.shard.poll() {
            let Output::Send(conn) = output else { panic!("expected a send, got {output:?}") };
            let buf = self.shard.take_send(conn);
            buf.segments.iter().for_each(|part| all += &String::from_utf8_lossy(part.as_slice()));
            self.shard.sent(self.now, conn, buf, true);
        }
        all
    }

    fn connects(&mut self, slot: u32) {
        let conn = ConnId { slot: Slot(slot), generation: 1 };
        assert!(self.shard.accept(self.now, conn, 0, IpAddr::V4(Ipv4Addr::LOCALHOST).into()));
        let handshake = Handshake { serializer: Serializer::Json, message_bytes_max: 1 << 24 };
        self.receives(slot, &mut write(handshake));
    }

    fn joins(&mut self, slot: u32) {
        self.connects(slot);
        let roles = r#"{"publisher":{},"subscriber":{"features":{"subscription_revocation":true}}}"#;
        self.says(slot, &[&format!("[1,\"{REALM}\",{{\"roles\":{roles}}}]")]);
    }

    /// Makes the client in a slot a member of a group.
    fn belongs(&mut self, slot: u32, group: &str) {
        let user = UserLogin { groups: Arc::new([group.to_owned()]), ..UserLogin::default() };
        let user = Some(user.into());
        let identity = Identity { authid: "joe".into(), authrole: "user".into(), user, shown_authid: None };
        self.shard.sessions.session(Slot(slot)).identity = Rc::new(identity);
        self.shard.sessions.groups_changed(Slot(slot));
    }

    fn holds(&self, slot: u32, topic: &str) -> bool {
        let id = route_id(RealmId::of(REALM), RouteKind::Topic, Match::Exact, topic);
        self.shard.sessions.router.broker.is_subscribed(Slot(slot), id)
    }

    fn pass_turns(&mut self) -> String {
        while self.shard.deadline().is_some_and(|at| at <= self.now) {
            self.now += Duration::from_nanos(1);
            self.shard.timeout(self.now);
        }
        self.sent()
    }
}

/// Anonymous sessions may publish, and groups `a` and `b` subscribe to one topic each.
fn policy(needs_login: bool) -> FeedDown {
    let grant = |role: &str, permission, policy, uri: &str| Grant {
        roles: Roles::Named(vec![role.into()]),
        permissions: PermissionSet::of([permission]),
        resources: vec![Resource { policy, uri: uri.into() }],
        denies: false,
    };
    let group = |name: &str| Group { name: name.into(), ..Group::default() };
    let security = RealmSecurity {
        groups: vec![group("a"), group("b")],
        grants: vec![
            grant("anonymous", Permission::Publish, Match::Prefix, ""),
            grant("a", Permission::Subscribe, Match::Exact, "com.a"),
            grant("b", Permission::Subscribe, Match::Exact, "com.b"),
        ],
        ..RealmSecurity::default()
    };
    let policy = Some(Policy::new(Arc::new(security)));
    FeedDown::Policy(Arc::new(RealmPolicy { needs_login, policy, ..RealmPolicy::none(RealmId::of(REALM)) }))
}

#[test]
fn other_groups_hold_at_once_and_for_what_a_session_has() {
    let mut world = World::new();
    world.joins(0);
    world.joins(1);
    world.shard.feed(world.now, policy(false));
    world.belongs(0, "a");
    world.says(0, &[r#"[32,1,{},"com.a"]"#, r#"[32,2,{},"com.b"]"#]);
    assert!(world.holds(0, "com.a") && !world.holds(0, "com.b"));
    assert!(world.says(1, &[r#"[16,1,{},"com.a",["first"]]"#]).contains("first"));

    world.belongs(0, "b");
    assert_eq!(world.says(1, &[r#"[16,2,{},"com.a",["second"]]"#]), "");
    assert!(world.pass_turns().contains("wamp.error.not_authorized"));
    assert!(!world.holds(0, "com.a"));
    world.says(0, &[r#"[32,3,{},"com.b"]"#]);
    assert!(world.says(1, &[r#"[16,3,{},"com.b",["third"]]"#]).contains("third"));
}

#[test]
fn groups_that_change_while_a_topic_is_checked_count() {
    let mut world = World::new();
    world.shard.feed(world.now, policy(false));
    for slot in 0..2 {
        world.joins(slot);
        world.belongs(slot, "a");
        world.says(slot, &[r#"[32,1,{},"com.a"]"#]);
    }
    world.pass_turns();
    world.shard.feed(world.now, policy(false));
    // A turn that ends after the first subscriber, which is the last one in the list.
    let Router { cx, broker, .. } = &mut world.shard.sessions.router;
    cx.env.budget = Budget::new();
    cx.env.budget.spend(cx.env.budget.steps(1) - 100);
    broker.continue_rechecks(cx);
    assert!(broker.has_rechecks());
    world.belongs(1, "b");
    world.pass_turns();
    assert!(world.holds(0, "com.a") && !world.holds(1, "com.a"));
}

#[test]
fn a_login_that_waits_for_its_client_keeps_little() {
    let long = "x".repeat(60_000);
    let of_extra = |key: &str, text: &str| format!(r#""authextra":{{"{key}":"{text}"}}"#);
    let details = [
        (of_extra("nonce", "eA=="), true),
        (of_extra("nonce", &long), false),
        (of_extra("channel_binding", &long), false),
        (format!(r#""authrole":"{long}""#), false),
        (format!(r#""authid":"{long}""#), false),
    ];
    for (details, begins) in details {
        assert_eq!(asked_login(&details).is_some(), begins, "{}", &details[..20]);
    }
}

#[test]
fn a_method_that_is_offered_again_and_again_is_looked_for_once() {
    let details = format!(r#""authmethods":["ticket"{}]"#, r#","wampcra","ticket""#.repeat(15));
    let Some(Step::Hello(hello)) = asked_login(&details) else { panic!("a login begins") };
    assert_eq!(hello.methods, [Method::Ticket, Method::WampCra]);
}

/// The login request made when a client says HELLO with these details in a realm with users.
fn asked_login(details: &str) -> Option<Step> {
    let mut world = World::new();
    world.shard.feed(world.now, policy(true));
    world.connects(0);
    let hello = format!(r#"[1,"{REALM}",{{"roles":{{"caller":{{}}}},{details}}}]"#);
    let mut bytes = [&(hello.len() as u32).to_be_bytes(), hello.as_bytes()].concat();
    world.shard.receive(world.now, ConnId { slot: Slot(0), generation: 1 }, &mut bytes);
    world.shard.take_login().map(|request| request.step)
}
