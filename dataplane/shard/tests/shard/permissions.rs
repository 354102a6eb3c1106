//! Permissions: each history with both peers on one shard, on two, and on two nodes.

use super::places::{PLACES, Place, REALMS, everywhere, named};
use super::{connect, frames, messages};
use base::ids::{Match, RealmId, RouteKind, SnapshotVersion, route_id};
use base::uri::matches;
use model::history::History;
use model::metrics::Counter;
use model::security::{
    Access, Coverage, Grant, Permission, PermissionSet, Policy, RealmSecurity, Resource, Roles,
};
use model::snapshot::Delta;
use rig::{Rig, realm};
use serde_json::{Value, json};
use shard::feed::{FeedDown, RealmPolicy};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const NOT_AUTHORIZED: &str = "wamp.error.not_authorized";
const EVERYTHING: &[Permission] =
    &[Permission::Call, Permission::Publish, Permission::Register, Permission::Subscribe];

/// Two clients, in the order of their places.
struct World {
    rig: Rig,
    place: Place,
    realm: String,
    links: Vec<usize>,
    /// The last request of each client.
    requests: Vec<u64>,
}

fn grant(permissions: &[Permission], policy: Match, uri: &str) -> Grant {
    Grant {
        roles: Roles::Named(vec!["anonymous".into()]),
        permissions: PermissionSet::of(permissions.iter().copied()),
        resources: vec![Resource { policy, uri: uri.into() }],
        denies: false,
    }
}

fn denial(permissions: &[Permission], policy: Match, uri: &str) -> Grant {
    Grant { denies: true, ..grant(permissions, policy, uri) }
}

fn policy_of(grants: &[Grant]) -> Policy {
    Policy::new(Arc::new(RealmSecurity { grants: grants.to_vec(), ..RealmSecurity::default() }))
}

/// The permissions of the clients in these tests.
fn access_of(grants: &[Grant]) -> Access {
    policy_of(grants).access("", &BTreeSet::from(["anonymous".to_owned()]))
}

impl World {
    fn new(place: &Place, realm: &str) -> Self {
        let mut rig = place.rig(|config| config.resume.window = Duration::from_secs(60));
        rig.set_clocks(Duration::from_millis(1_795_268_400_000));
        let mut world = Self { rig, place: *place, realm: realm.to_owned(), links: vec![], requests: vec![] };
        world.join(false, &[]);
        world.join(true, &[]);
        world
    }

    /// A new client with these details in HELLO. Returns its index and its WELCOME.
    fn join(&mut self, is_second: bool, more: &[(&str, Value)]) -> (usize, Value) {
        let shard = if is_second { self.place.second } else { self.place.first };
        let features = [
            "call_canceling",
            "progressive_call_results",
            "progressive_call_invocations",
            "registration_revocation",
            "subscription_revocation",
        ];
        let features: Value = features.iter().map(|name| ((*name).to_owned(), Value::from(true))).collect();
        let roles = ["caller", "callee", "publisher", "subscriber"];
        let roles: Value =
            roles.iter().map(|role| ((*role).to_owned(), json!({"features": features}))).collect();
        let mut details = json!({"roles": roles});
        more.iter().for_each(|(key, value)| details[*key] = value.clone());
        let link = connect(&mut self.rig, shard, &[&json!([1, self.realm, details]).to_string()]);
        self.rig.run();
        self.links.push(link);
        self.requests.push(0);
        let client = self.links.len() - 1;
        let heard = self.hears(client);
        (client, heard[0].clone())
    }

    /// Puts permissions in force everywhere; `None`: everything is allowed.
    fn permit(&mut self, grants: Option<&[Grant]>) {
        self.feed(grants);
        self.pass_turns();
    }

    fn feed(&mut self, grants: Option<&[Grant]>) {
        let realm = RealmId::of(&self.realm);
        let policy = RealmPolicy { policy: grants.map(policy_of), ..RealmPolicy::none(realm) };
        self.rig.feed(&FeedDown::Policy(Arc::new(policy)));
    }

    /// Lets the shards go on with what they do slice by slice.
    fn pass_turns(&mut self) {
        for _ in 0..20 {
            self.rig.run();
            self.rig.pass(Duration::ZERO);
        }
        self.rig.run();
    }

    /// Sends a message whose second element is its request id. Returns the id.
    fn sends(&mut self, client: usize, mut message: Value) -> u64 {
        self.requests[client] += 1;
        message[1] = self.requests[client].into();
        self.says(client, &message);
        self.requests[client]
    }

    fn says(&mut self, client: usize, message: &Value) {
        self.rig.receive(self.links[client], &frames(&[&message.to_string()]));
        self.rig.run();
    }

    /// The messages of a client since it was last asked, without meta events.
    fn hears(&mut self, client: usize) -> Vec<Value> {
        let heard = messages(&mut self.rig, self.links[client]);
        let heard = heard.iter().map(|text| serde_json::from_str::<Value>(text).expect("JSON"));
        let is_meta = |message: &Value| {
            message[0] == 36 && message[3]["topic"].as_str().is_some_and(|topic| topic.starts_with("wamp."))
        };
        heard.filter(|message| !is_meta(message)).collect()
    }

    /// The answer to a request: the only message of the client since.
    fn asks(&mut self, client: usize, message: Value) -> Value {
        self.hears(client);
        self.sends(client, message.clone());
        let mut heard = self.hears(client);
        assert_eq!(heard.len(), 1, "{message} is answered once: {heard:?}");
        heard.remove(0)
    }

    fn subscribes(&mut self, client: usize, policy: Match, topic: &str) -> Option<u64> {
        let answer = self.asks(client, json!([32, 0, {"match": policy.name()}, topic]));
        if answer[0] == 33 {
            return answer[2].as_u64();
        }
        assert_forbidden(&answer, 32, "subscribe to", topic);
        None
    }

    fn registers(&mut self, client: usize, options: Value, procedure: &str) -> Option<u64> {
        let answer = self.asks(client, json!([64, 0, options, procedure]));
        if answer[0] == 65 {
            return answer[2].as_u64();
        }
        assert_forbidden(&answer, 64, "register", procedure);
        None
    }

    fn end(mut self) {
        self.rig.check_empty();
    }
}

/// An ERROR that names the action and the URI.
fn assert_forbidden(answer: &Value, code: u64, action: &str, uri: &str) {
    assert_eq!(
        (&answer[0], &answer[1], &answer[4]),
        (&8.into(), &code.into(), &NOT_AUTHORIZED.into()),
        "{answer}"
    );
    let text = answer[5][0].as_str().expect("a text");
    assert!(text.contains(action) && text.contains(uri), "{text}");
}

#[test]
fn who_may_nothing_gets_the_same_answer_whatever_exists() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        assert!(world.registers(1, json!({}), "com.p").is_some());
        assert!(world.registers(1, json!({"invoke": "roundrobin"}), "com.s").is_some());
        let own = grant(&[Permission::Register], Match::Prefix, "com.");
        world.permit(Some(&[own]));
        for procedure in
            ["com.p", "com.s", "com.q", "wamp.session.count", "wamp.no.such", "signalbox.user.add"]
        {
            for options in [json!({}), json!({"receive_progress": true})] {
                let answer = world.asks(0, json!([48, 0, options, procedure]));
                assert_forbidden(&answer, 48, "call", procedure);
            }
        }
        // The rest of a call in parts is not answered again.
        let call = world.sends(0, json!([48, 0, {"progress": true}, "com.p"]));
        world.says(0, &json!([48, call, {"progress": true}, "com.p"]));
        world.says(0, &json!([48, call, {}, "com.p"]));
        assert_eq!(world.hears(0).len(), 1);
        assert_eq!(world.hears(1), Vec::<Value>::new(), "the callee hears of none");

        let answer = world.asks(0, json!([16, 0, {"acknowledge": true}, "com.t", ["x"]]));
        assert_forbidden(&answer, 16, "publish to", "com.t");
        let shard = place.first;
        let before = world.rig.counter(shard, Counter::ForbiddenPublishes);
        world.sends(0, json!([16, 0, {}, "com.t", ["x"]]));
        assert_eq!(world.hears(0), Vec::<Value>::new());
        assert_eq!(world.rig.counter(shard, Counter::ForbiddenPublishes), before + 1);
        assert_eq!(world.subscribes(0, Match::Exact, "com.t"), None);
        assert_eq!(world.registers(0, json!({}), "org.p"), None);
        world.end();
    });
}

#[test]
fn a_session_may_ask_about_itself_and_control_needs_a_grant_of_its_own() {
    let (_, welcome) = {
        let mut world = World::new(&PLACES[0], "realm1");
        let joined = world.join(false, &[]);
        let me = joined.1[1].clone();
        let everything = grant(EVERYTHING, Match::Prefix, "");
        world.permit(Some(&[]));
        assert_eq!(world.asks(2, json!([48, 0, {}, "wamp.session.get", [me]]))[0], 50);
        let other = json!([48, 0, {}, "wamp.session.get", [1]]);
        assert_forbidden(&world.asks(2, other), 48, "call", "wamp.session.get");
        world.permit(Some(std::slice::from_ref(&everything)));
        assert_eq!(world.asks(2, json!([48, 0, {}, "wamp.session.count"]))[0], 50);
        let kill = json!([48, 0, {}, "wamp.session.kill_all"]);
        assert_forbidden(&world.asks(2, kill.clone()), 48, "call", "wamp.session.kill_all");
        let named = grant(&[Permission::Call], Match::Exact, "wamp.session.kill_all");
        world.permit(Some(&[everything, named]));
        assert_eq!(world.asks(2, kill)[0], 50);
        world.end();
        joined
    };
    assert_eq!(welcome[0], 2);
}

#[test]
fn who_may_not_disclose_itself_is_told() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        assert!(world.registers(1, json!({}), "com.p").is_some());
        let plain = grant(EVERYTHING, Match::Prefix, "com.");
        world.permit(Some(std::slice::from_ref(&plain)));
        let call = json!([48, 0, {"disclose_me": true}, "com.p"]);
        let publish = json!([16, 0, {"disclose_me": true, "acknowledge": true}, "com.t"]);
        for request in [&call, &publish] {
            let answer = world.asks(0, request.clone());
            assert_eq!(answer[4], "wamp.error.option_disallowed.disclose_me", "{answer}");
        }
        let disclosure = [Permission::DiscloseCaller, Permission::DisclosePublisher];
        world.permit(Some(&[
            plain,
            grant(&disclosure, Match::Exact, "com.p"),
            grant(&disclosure, Match::Exact, "com.t"),
        ]));
        assert_eq!(world.asks(0, publish)[0], 17);
        world.sends(0, call);
        assert!(world.hears(1)[0][3]["caller"].is_u64());
        world.end();
    });
}

/// The registration is direct, by pattern, or shared, and the call comes from wherever the caller is.
#[test]
fn a_callee_whose_registration_is_revoked_is_told_and_gets_no_more_calls() {
    everywhere(|place, realm| {
        for options in [json!({}), json!({"match": "prefix"}), json!({"invoke": "roundrobin"})] {
            let mut world = World::new(place, realm);
            let registration = world.registers(1, options.clone(), "com.p").expect("a registration");
            let callers = grant(&[Permission::Call], Match::Prefix, "");
            world.permit(Some(&[callers.clone(), grant(&[Permission::Register], Match::Prefix, "com.p")]));
            world.sends(0, json!([48, 0, {}, "com.p", ["allowed"]]));
            let invocation = world.hears(1).remove(0);
            assert_eq!(invocation[0], 68, "{invocation}");
            world.says(1, &json!([70, invocation[1], {}]));
            assert_eq!(world.hears(0).remove(0)[0], 50);

            world.feed(Some(&[callers]));
            let answer = world.asks(0, json!([48, 0, {}, "com.p", ["forbidden"]]));
            assert_eq!(answer[0], 8, "{answer}");
            world.pass_turns();
            let told = world.hears(1);
            assert_eq!(told.len(), 1, "{options} {told:?}");
            assert_eq!(
                (&told[0][0], &told[0][2]["registration"]),
                (&67.into(), &registration.into()),
                "{told:?}"
            );
            assert_eq!(told[0][2]["reason"], NOT_AUTHORIZED);
            assert_eq!(world.registers(1, options.clone(), "com.p"), None);
            world.end();
        }
    });
}

#[test]
fn a_call_that_is_no_longer_allowed_gets_no_more_progressive_results() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let roles = grant(&[Permission::Register], Match::Prefix, "com.");
        let calls = grant(&[Permission::Call], Match::Prefix, "com.");
        world.permit(Some(&[roles.clone(), calls]));
        world.registers(1, json!({}), "com.p").expect("a registration");
        let call = world.sends(0, json!([48, 0, {"receive_progress": true}, "com.p"]));
        let invocation = world.hears(1).remove(0)[1].clone();
        world.says(1, &json!([70, invocation, {"progress": true}, ["allowed"]]));
        assert_eq!(world.hears(0), [json!([50, call, {"progress": true}, ["allowed"]])]);
        world.feed(Some(&[roles]));
        for _ in 0..2 {
            world.says(1, &json!([70, invocation, {"progress": true}, ["forbidden"]]));
        }
        let heard = world.hears(0);
        assert_eq!(heard.len(), 1, "{heard:?}");
        assert_forbidden(&heard[0], 48, "call", "com.p");
        world.end();
    });
}

/// A call that is dropped or ends the session is no proof that the caller may call.
#[test]
fn the_rest_of_an_ended_call_opens_no_way_to_a_forbidden_procedure() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let roles = grant(&[Permission::Register], Match::Prefix, "com.");
        let calls = grant(&[Permission::Call], Match::Prefix, "com.");
        world.permit(Some(&[roles.clone(), calls]));
        world.registers(1, json!({}), "com.p").expect("a registration");
        let call = world.sends(0, json!([48, 0, {"progress": true}, "com.p"]));
        let invocation = world.hears(1).remove(0)[1].clone();
        world.says(1, &json!([8, 68, invocation, {}, "com.error"]));
        assert_eq!(world.hears(0).remove(0)[4], "com.error");
        world.feed(Some(&[roles]));
        world.says(0, &json!([48, call, {"progress": true}, "com.p"]));
        assert_eq!(world.hears(0), Vec::<Value>::new());
        for _ in 0..2 {
            let answer = world.asks(0, json!([48, 0, {}, "com.p"]));
            assert_forbidden(&answer, 48, "call", "com.p");
        }
        assert_eq!(world.hears(1), Vec::<Value>::new());
        world.end();
    });
}

/// Clients with equal roles use the same URIs in turn, and lose them together.
#[test]
fn uris_used_in_turn_are_checked_again_after_each_change() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        world.subscribes(1, Match::Prefix, "com.").expect("a subscription");
        let all = grant(&[Permission::Publish, Permission::Subscribe], Match::Prefix, "com.");
        let some = denial(&[Permission::Publish], Match::Exact, "com.b");
        let (other, _) = world.join(false, &[]);
        for (grants, topics) in [
            (vec![all.clone()], &["com.a", "com.b"][..]),
            (vec![all.clone(), some], &["com.a"]),
            (vec![all.clone()], &["com.a", "com.b"]),
            (vec![all], &["com.a", "com.b"]),
        ] {
            world.feed(Some(&grants));
            for client in [0, other, 0, other] {
                for topic in ["com.a", "com.b"] {
                    world.sends(client, json!([16, 0, {}, topic, [topic]]));
                }
                let heard = world.hears(1);
                let heard: Vec<&str> = heard.iter().filter_map(|event| event[3]["topic"].as_str()).collect();
                assert_eq!(heard, topics);
            }
        }
        world.end();
    });
}

/// Events kept for a client that is away are checked when it comes back.
#[test]
fn a_client_that_comes_back_gets_no_event_that_was_forbidden_meanwhile() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let (away, welcome) = world.join(true, &[("resumable", true.into())]);
        let topics = ["com.a", "com.b.x", "com.b.y"];
        world.subscribes(away, Match::Exact, "com.a").expect("a subscription");
        let pattern = world.subscribes(away, Match::Prefix, "com.b").expect("a subscription");
        world.rig.close(world.links[away]);
        let publish = |world: &mut World| {
            topics.iter().for_each(|topic| _ = world.sends(0, json!([16, 0, {}, topic])));
        };
        publish(&mut world);
        let all = grant(&[Permission::Publish, Permission::Subscribe], Match::Prefix, "com.b");
        let publishes = grant(&[Permission::Publish], Match::Prefix, "com.");
        world.permit(Some(&[all, publishes, denial(&[Permission::Subscribe], Match::Exact, "com.b.x")]));
        publish(&mut world);
        let token = welcome[2]["resume_token"].clone();
        let resumption = [("resume_session", welcome[1].clone()), ("resume_token", token)];
        let (back, welcome) = {
            let shard = place.second;
            let mut details = json!({"roles": {"subscriber": {}}});
            resumption.iter().for_each(|(key, value)| details[*key] = value.clone());
            let link = connect(&mut world.rig, shard, &[&json!([1, realm, details]).to_string()]);
            world.rig.run();
            world.links.push(link);
            let heard = world.hears(world.links.len() - 1);
            (heard[1..].to_vec(), heard[0].clone())
        };
        assert_eq!(welcome[2]["resumed"], true, "{welcome}");
        let events: Vec<_> = back.iter().filter(|message| message[0] == 36).collect();
        assert_eq!(events.len(), 2, "{back:?}");
        assert!(events.iter().all(|event| event[1] == pattern && event[3]["topic"] == "com.b.y"), "{back:?}");
        assert_eq!(back.iter().filter(|message| message[0] == 35).count(), 1, "{back:?}");
        // Otherwise the session would wait for its client again.
        world.says(world.links.len() - 1, &json!([6, {}, "wamp.close.close_realm"]));
        world.end();
    });
}

#[test]
fn testaments_are_published_only_as_far_as_is_allowed() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        world.subscribes(1, Match::Prefix, "com.").expect("a subscription");
        let (mortal, _) = world.join(false, &[]);
        for topic in ["com.a", "com.b"] {
            let add = json!([48, 0, {}, "wamp.session.add_testament", [topic, [], {}]]);
            assert_eq!(world.asks(mortal, add)[0], 50);
        }
        let subscribers = grant(&[Permission::Subscribe], Match::Prefix, "com.");
        world.permit(Some(&[subscribers, grant(&[Permission::Publish], Match::Exact, "com.b")]));
        let add = json!([48, 0, {}, "wamp.session.add_testament", ["com.a", [], {}]]);
        assert_eq!(world.asks(mortal, add)[4], NOT_AUTHORIZED);
        world.rig.close(world.links[mortal]);
        world.rig.run();
        let heard = world.hears(1);
        assert_eq!(heard.len(), 1, "{heard:?}");
        assert_eq!(heard[0][3]["topic"], "com.b");
        world.end();
    });
}

/// A small generator, so that a failure names its seed and nothing else.
struct Dice(u64);

impl Dice {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % count
    }
}

const TOPICS: [&str; 6] = ["com.a", "com.b", "com.a.x", "com.b.x", "org.a", "org.b.x"];
const PATTERNS: [(Match, &str); 8] = [
    (Match::Exact, "com.a"),
    (Match::Exact, "com.b.x"),
    (Match::Exact, "org.a"),
    (Match::Prefix, "com."),
    (Match::Prefix, "com.a"),
    (Match::Prefix, ""),
    (Match::Wildcard, "com."),
    (Match::Wildcard, ".b.x"),
];

fn grants(seed: u64) -> Vec<Grant> {
    let mut dice = Dice(seed);
    let mut made: Vec<Grant> = (0..2 + dice.below(6))
        .map(|_| {
            let (policy, uri) = PATTERNS[dice.below(PATTERNS.len())];
            let permissions = [EVERYTHING[dice.below(4)], EVERYTHING[dice.below(4)]];
            Grant { denies: dice.below(4) == 0, ..grant(&permissions, policy, uri) }
        })
        .collect();
    if dice.below(2) == 0 {
        made.push(grant(&[Permission::Publish], Match::Prefix, ""));
    }
    made.push(grant(&[Permission::Call], Match::Exact, "wamp.subscription.get_events"));
    made
}

/// Events by subscription and topic.
fn events(heard: &[Value]) -> BTreeSet<(u64, String)> {
    let topic_of = |event: &Value| match event[3]["topic"].as_str() {
        Some(topic) => topic.to_owned(),
        None => event[4][0].as_str().expect("the payload names the topic").to_owned(),
    };
    let events = heard.iter().filter(|message| message[0] == 36);
    events.map(|event| (event[1].as_u64().expect("an id"), topic_of(event))).collect()
}

impl World {
    /// Keeps a history of each of these patterns. The snapshot had version 1.
    fn keep_histories(&mut self, patterns: &[(Match, &str)], version: u64) {
        let mut put = realm(&self.realm);
        put.histories = patterns.iter().map(|(policy, uri)| History::of(*policy, uri)).collect();
        History::check_all(&mut put.histories).expect("good histories");
        let (follows, version) = (SnapshotVersion(version - 1), SnapshotVersion(version));
        let delta = Delta { version, follows, realms_put: vec![put], realms_removed: vec![] };
        self.rig.feed(&FeedDown::Delta(delta.into()));
    }

    fn publish_all(&mut self, options: &Value) {
        for topic in TOPICS {
            self.sends(0, json!([16, 0, options, topic, [topic]]));
        }
    }

    fn id(&self, (policy, uri): (Match, &str)) -> u64 {
        route_id(RealmId::of(&self.realm), RouteKind::Topic, policy, uri)
    }

    /// The permitted events of all topics for a subscriber of all patterns.
    fn expected(&self, access: &Access, must_publish: bool) -> BTreeSet<(u64, String)> {
        let mut all = BTreeSet::new();
        for (policy, uri) in PATTERNS {
            if access.coverage(Permission::Subscribe, policy, uri) == Coverage::None {
                continue;
            }
            let gets = |topic: &&&str| {
                matches(uri, policy, topic)
                    && access.allows(Permission::Subscribe, topic)
                    && (!must_publish || access.allows(Permission::Publish, topic))
            };
            all.extend(TOPICS.iter().filter(gets).map(|topic| (self.id((policy, uri)), (*topic).to_owned())));
        }
        all
    }
}

/// Live, retained, from a history, and to subscriptions that were there before.
#[test]
fn whatever_the_way_nothing_denied_arrives_and_nothing_allowed_is_lost() {
    for (seed, place) in (0..24).zip(PLACES.iter().cycle()) {
        let realm = REALMS[seed as usize % 2];
        named(&(seed, realm, place), || {
            let grants = grants(seed);
            let access = access_of(&grants);
            let mut world = World::new(place, realm);
            world.keep_histories(&PATTERNS, 2);
            for (policy, uri) in PATTERNS {
                world.subscribes(1, policy, uri).expect("all is allowed");
            }
            world.publish_all(&json!({"retain": true}));
            let everything = access_of(&[grant(EVERYTHING, Match::Prefix, "")]);
            assert_eq!(events(&world.hears(1)), world.expected(&everything, true), "without permissions");

            // Before anything was checked again.
            world.feed(Some(&grants));
            world.publish_all(&json!({}));
            let heard = world.hears(1);
            let expected = world.expected(&access, true);
            assert_eq!(events(&heard), expected, "{grants:?}");
            world.pass_turns();
            world.publish_all(&json!({}));
            let later = world.hears(1);
            assert_eq!(events(&later), expected, "{grants:?}");
            let gone = heard.iter().chain(&later).filter(|message| message[0] == 35);
            let gone: BTreeSet<u64> =
                gone.filter_map(|message| message[2]["subscription"].as_u64()).collect();
            let is_none = |pattern: &&(Match, &str)| {
                access.coverage(Permission::Subscribe, pattern.0, pattern.1) == Coverage::None
            };
            let revoked: BTreeSet<u64> = PATTERNS.iter().filter(is_none).map(|it| world.id(*it)).collect();
            assert_eq!(gone, revoked, "who loses a subscription is told");

            let (late, _) = world.join(true, &[]);
            let mut retained = BTreeSet::new();
            let mut stored = BTreeSet::new();
            for (policy, uri) in PATTERNS {
                let options = json!({"match": policy.name(), "get_retained": true});
                world.sends(late, json!([32, 0, options, uri]));
                retained.extend(events(&world.hears(late)));
                let id = world.id((policy, uri));
                let answer = world.asks(late, json!([48, 0, {}, "wamp.subscription.get_events", [id]]));
                let found = answer[3].as_array().cloned().unwrap_or_default();
                stored.extend(
                    found.iter().map(|event| (id, event["args"][0].as_str().expect("a topic").to_owned())),
                );
            }
            // An earlier event is there even if its publisher could not publish it now.
            let expected = world.expected(&access, false);
            assert_eq!(retained, expected, "{grants:?}");
            assert_eq!(stored, expected, "{grants:?}");
            world.keep_histories(&[], 3);
            world.end();
        });
    }
}

/// The caller could not ask for the next page, since it knows no event of this one.
#[test]
fn a_page_of_forbidden_events_does_not_hide_what_follows() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let pattern = (Match::Prefix, "com.");
        world.keep_histories(&[pattern], 2);
        for topic in ["com.a", "com.b", "com.b", "com.b", "com.a", "com.b"] {
            world.sends(0, json!([16, 0, {}, topic, [topic]]));
            world.pass_turns();
        }
        let calls = grant(&[Permission::Call], Match::Prefix, "wamp.");
        let subscribes = grant(&[Permission::Subscribe], Match::Prefix, "");
        world.permit(Some(&[calls, subscribes, denial(&[Permission::Subscribe], Match::Exact, "com.b")]));
        for reverse in [false, true] {
            let mut kwargs = json!({"limit": 1, "reverse": reverse});
            let mut found = Vec::new();
            loop {
                let ask = json!([48, 0, {}, "wamp.subscription.get_events", [world.id(pattern)], kwargs]);
                let answer = world.asks(1, ask);
                let events = answer[3].as_array().expect("a RESULT").clone();
                let Some(last) = events.last() else { break };
                let next = if reverse { "before_publication" } else { "after_publication" };
                kwargs[next] = last["publication"].clone();
                found.extend(events.iter().map(|event| event["args"][0].clone()));
            }
            assert_eq!(found, ["com.a", "com.a"]);
        }
        world.keep_histories(&[], 3);
        world.end();
    });
}

#[test]
fn calls_and_registrations_are_answered_as_the_policy_says() {
    for (seed, place) in (100..124).zip(PLACES.iter().cycle()) {
        named(&(seed, place), || {
            let grants = grants(seed);
            let access = access_of(&grants);
            let mut world = World::new(place, REALMS[seed as usize % 2]);
            world.permit(Some(&grants));
            for (policy, uri) in PATTERNS {
                let is_whole = access.coverage(Permission::Register, policy, uri) == Coverage::Whole;
                let registration = world.registers(1, json!({"match": policy.name()}), uri);
                assert_eq!(registration.is_some(), is_whole, "{policy:?} {uri} {grants:?}");
                let Some(registration) = registration else { continue };
                for procedure in TOPICS.iter().filter(|topic| matches(uri, policy, topic)) {
                    let may_call = access.allows(Permission::Call, procedure);
                    world.sends(0, json!([48, 0, {}, procedure]));
                    let invoked = world.hears(1);
                    assert_eq!(invoked.len(), usize::from(may_call), "{procedure} {grants:?}");
                    if let Some(invocation) = invoked.first() {
                        world.says(1, &json!([70, invocation[1], {}]));
                    }
                    let answer = world.hears(0).remove(0);
                    assert_eq!(answer[0], if may_call { 50 } else { 8 }, "{answer}");
                }
                assert_eq!(world.asks(1, json!([66, 0, registration]))[0], 67);
            }
            world.end();
        });
    }
}
