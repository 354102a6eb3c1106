//! Procedures decide over logins and permissions, from the client's shard, another one or another node.

use super::logins::{asks, hears, hello, joe, log_in_at, put};
use super::{connect, frames};
use base::ids::Match;
use model::metrics::Counter;
use model::security::{
    AuthCallback, Authenticator, Authorizer, Grant, Method, Permission, PermissionSet, RealmSecurity,
    Resource, Roles, SecurityChange,
};
use rig::Rig;
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
const FORBIDDEN: &str = "wamp.error.not_authorized";

/// `joe` is stored, may do everything and serves both procedures. Guests have `open.` and never `a.secret`.
fn security(generation: u64) -> RealmSecurity {
    let callback = |procedure: &str| AuthCallback {
        procedure: procedure.into(),
        realm: "realm1".into(),
        timeout_ms: TIMEOUT.as_millis() as u32,
        cache_ms: 3_000,
        generation,
    };
    let grant = |roles, uri: &str, denies| Grant {
        roles,
        permissions: PermissionSet::of(Permission::ALL),
        resources: vec![Resource { policy: Match::Prefix, uri: uri.into() }],
        denies,
    };
    let named = |name: &str| Roles::Named(vec![name.into()]);
    RealmSecurity {
        realm: "realm1".into(),
        is_enabled: true,
        allows_connections: true,
        methods: vec![Method::Password, Method::Ticket, Method::Anonymous, Method::WampCra],
        grants: vec![
            grant(named("joe"), "", false),
            grant(Roles::All, "open.", false),
            grant(named("ann"), "a.secret", true),
        ],
        authenticator: Some(Authenticator {
            callback: callback("auth.login"),
            methods: Authenticator::METHODS.into(),
        }),
        authorizer: Some(Authorizer { callback: callback("auth.permit"), roles: vec!["guest".into()] }),
        ..RealmSecurity::default()
    }
}

struct Realm {
    rig: Rig,
    backend: usize,
}

/// Runs a test with the procedures in each place. Clients are on shard 0.
fn everywhere(test: impl Fn(&mut Realm)) {
    for (shard, options) in [(0, json!({})), (1, json!({"invoke": "roundrobin"})), (2, json!({}))] {
        let mut realm = Realm::new(shard);
        for procedure in ["auth.login", "auth.permit"] {
            assert_eq!(realm.send(realm.backend, json!([64, 1, options, procedure]))[0][0], 65);
        }
        test(&mut realm);
        realm.rig.close_all();
        realm.pass(Duration::ZERO);
        realm.rig.check_empty();
    }
}

impl Realm {
    fn new(shard: usize) -> Self {
        let mut rig = Rig::cluster(&[2, 1], |_| {});
        rig.secure(&SecurityChange::Realm(Box::new(security(0))));
        rig.secure(&put(joe()));
        let (backend, _) = log_in_at(&mut rig, shard, &hello("password", json!({})), "secret");
        Self { rig, backend }
    }

    fn secure(&mut self, security: RealmSecurity) {
        self.rig.secure(&SecurityChange::Realm(Box::new(security)));
        self.pass(Duration::ZERO);
    }

    fn pass(&mut self, time: Duration) {
        for time in [time, Duration::ZERO, Duration::ZERO] {
            self.rig.pass(time);
            self.rig.run();
        }
    }

    fn hears(&mut self, at: usize) -> Vec<Value> {
        self.pass(Duration::ZERO);
        hears(&mut self.rig, at)
    }

    fn send(&mut self, at: usize, message: Value) -> Vec<Value> {
        [asks(&mut self.rig, at, &message), self.hears(at)].concat()
    }

    /// Answers the one open question and returns its arguments.
    fn decide(&mut self, answer: Value) -> Value {
        let [mut invocation] = self.hears(self.backend).try_into().expect("one question");
        let answer = match answer.get("error") {
            Some(uri) => json!([8, 68, invocation[1], {}, uri]),
            None => json!([70, invocation[1], {}, [answer]]),
        };
        self.rig.receive(self.backend, &frames(&[&answer.to_string()]));
        self.pass(Duration::ZERO);
        invocation[4].take()
    }

    /// Connects `ann` and sends her ticket.
    fn knock(&mut self, ticket: &str) -> usize {
        let at =
            connect(&mut self.rig, 0, &[&hello("ticket", json!({"authid": "ann", "authextra": {"a": 1}}))]);
        assert_eq!(self.hears(at)[0][0], 4);
        self.rig.receive(at, &frames(&[&json!([5, ticket, {}]).to_string()]));
        at
    }

    fn guest(&mut self) -> usize {
        let at = self.knock("t");
        self.decide(json!({"role": "guest", "extra": {"team": 7}}));
        assert_eq!(self.hears(at)[0][0], 2);
        at
    }

    /// The reply to a request about which the authoriser says this.
    fn request(&mut self, at: usize, request: Value, verdict: Value) -> Value {
        assert!(self.send(at, request).is_empty());
        self.decide(verdict);
        self.hears(at).remove(0)
    }

    fn gets_event(&mut self, at: usize, topic: &str) -> bool {
        self.send(self.backend, json!([16, 1, {}, topic]));
        self.hears(at).iter().any(|message| message[0] == 36)
    }
}

fn publish(topic: &str) -> Value {
    json!([16, 1, {"acknowledge": true}, topic])
}

#[test]
fn the_authenticator_names_the_user() {
    everywhere(|realm| {
        let at = realm.knock("t");
        let args = realm.decide(json!({"authid": "Ann B", "role": "guest", "extra": {"team": 7}}));
        assert_eq!(
            [&args[0], &args[1], &args[2]["ticket"], &args[2]["transport"]["peer"]],
            ["realm1", "ann", "t", "127.0.0.1"]
        );
        let welcome = realm.hears(at).remove(0);
        assert_eq!(
            ["authid", "authrole", "authprovider"].map(|key| &welcome[2][key]),
            ["Ann B", "guest", "dynamic"]
        );
        assert_eq!([&args[2]["authextra"]["a"], &welcome[2]["authextra"]["team"]], [1, 7]);
        assert_eq!(args[2]["session"], welcome[1]);
        let shown = realm.send(realm.backend, json!([48, 1, {}, "wamp.session.get", [welcome[1]]]));
        assert_eq!(shown[0][3][0]["authextra"], json!({"team": 7}));
    });
}

#[test]
fn anything_but_a_clear_yes_refuses_a_login() {
    everywhere(|realm| {
        let answers = json!([null, true, "", {}, ["guest"], {"role": 1}, {"error": "com.example.no"},
            {"role": "guest", "realm": "strict"}, {"role": "guest", "authid": "JOE"}]);
        for answer in answers.as_array().unwrap() {
            let at = realm.knock("t");
            realm.decide(answer.clone());
            assert_eq!(realm.hears(at)[0][2], "wamp.error.authentication_failed", "{answer}");
        }
        let at = connect(&mut realm.rig, 0, &[&hello("anonymous", json!({}))]);
        realm.decide(json!(null));
        assert_eq!(realm.hears(at)[0][0], 3, "the name of a stored user opens no way around");
        let at = connect(&mut realm.rig, 0, &[&hello("wampcra", json!({"authid": "ann"}))]);
        realm.decide(json!({"error": "com.example.no_such_user"}));
        assert_eq!(realm.hears(at)[0][0], 4, "unknown users are challenged too");
        assert_eq!(realm.send(at, json!([5, "", {}]))[0][0], 3);
    });
}

#[test]
fn a_login_waits_for_a_late_authenticator_and_is_told_to_return_if_none_answers() {
    let mut realm = Realm::new(1);
    let first = realm.knock("t");
    realm.pass(Duration::ZERO);
    realm.pass(TIMEOUT);
    assert!(realm.hears(first).is_empty() && realm.rig.links[first].shut, "closed without ABORT");
    assert_eq!(realm.rig.counter(0, Counter::DecisionsMissing), 1);
    let second = realm.knock("t");
    realm.pass(Duration::ZERO);
    realm.send(realm.backend, json!([64, 1, {}, "auth.login"]));
    realm.pass(TIMEOUT / 2);
    realm.decide(json!("guest"));
    assert_eq!(realm.hears(second)[0][0], 2);
}

#[test]
fn a_cached_login_holds_for_its_own_ticket_until_the_cache_is_cleared() {
    everywhere(|realm| {
        realm.knock("t");
        realm.decide(json!({"role": "guest", "cache": true}));
        let again = realm.knock("t");
        assert_eq!(realm.hears(again)[0][0], 2);
        realm.knock("other");
        assert_eq!(realm.decide(json!(null))[2]["ticket"], "other");
        realm.secure(security(1));
        let waiting = realm.knock("t");
        assert!(realm.hears(waiting).is_empty());
    });
}

#[test]
fn the_authoriser_decides_what_no_grant_or_denial_does() {
    everywhere(|realm| {
        let ann = realm.guest();
        assert_eq!(realm.send(ann, publish("open.t"))[0][0], 17);
        assert_eq!(realm.send(ann, publish("a.secret"))[0][4], FORBIDDEN);
        for procedure in ["auth.login", "wamp.session.kill_all", "signalbox.user.add"] {
            assert_eq!(realm.send(ann, json!([48, 1, {}, procedure]))[0][4], FORBIDDEN);
        }
        assert_eq!(realm.send(ann, json!([64, 1, {"match": "prefix"}, "auth"]))[0][4], FORBIDDEN);
        assert_eq!(realm.request(ann, publish("a.t"), json!(true))[0], 17);
        assert_eq!(realm.request(ann, publish("a.t"), json!({"allow": false}))[4], FORBIDDEN);
        for unclear in [json!(null), json!(1), json!("true"), json!({"allow": 1}), json!({"error": "a.b"})] {
            assert_eq!(realm.request(ann, publish("a.t"), unclear)[4], "wamp.error.authorization_failed");
        }
        realm.send(ann, publish("a.t"));
        realm.pass(TIMEOUT);
        realm.decide(json!(true));
        assert_eq!(realm.hears(ann)[0][4], "wamp.error.authorization_failed");
    });
}

#[test]
fn a_held_request_may_have_options_deeper_than_those_of_a_call() {
    everywhere(|realm| {
        let (guest, deep) = (realm.guest(), (0..105).fold(json!(1), |inner, _| json!([inner])));
        for (code, answer) in [(32, 33), (64, 65)] {
            let request = json!([code, code, {"x": deep}, "a.b"]);
            assert_eq!(realm.request(guest, request, json!(true))[0], answer);
        }
    });
}

#[test]
fn a_cached_verdict_holds_for_equal_requests_until_it_expires() {
    everywhere(|realm| {
        let ann = realm.guest();
        realm.request(ann, json!([32, 1, {}, "a.t"]), json!({"allow": true, "cache": true}));
        assert_eq!(realm.send(ann, json!([32, 1, {}, "a.t"]))[0][0], 33);
        realm.send(ann, json!([32, 1, {"match": "prefix"}, "a.t"]));
        let args = realm.decide(json!(false));
        assert_eq!(
            [&args[0]["authid"], &args[1], &args[2], &args[3]["match"]],
            ["ann", "a.t", "subscribe", "prefix"]
        );
        assert_eq!(args[0]["authextra"]["team"], 7);
        realm.hears(ann);
        realm.pass(Duration::from_secs(3));
        assert_eq!(realm.request(ann, json!([32, 1, {}, "a.t"]), json!(false))[4], FORBIDDEN);
    });
}

#[test]
fn a_cached_verdict_holds_whatever_the_trace_context() {
    everywhere(|realm| {
        let ann = realm.guest();
        let publish = |trace: u32| {
            let parent = format!("00-{trace:032x}-00f067aa0ba902b7-01");
            json!([16, 1, {"acknowledge": true, "_traceparent": parent, "_tracestate": "a=b"}, "a.t"])
        };
        realm.send(ann, publish(1));
        assert_eq!(realm.decide(json!({"allow": true, "cache": true}))[3], json!({"acknowledge": true}));
        realm.hears(ann);
        assert_eq!(realm.send(ann, publish(2))[0][0], 17);
    });
}

#[test]
fn requests_keep_their_order_and_a_client_that_is_far_ahead_waits() {
    everywhere(|realm| {
        let (ann, reader) = (realm.guest(), realm.guest());
        realm.request(reader, json!([32, 1, {"match": "wildcard"}, ".t"]), json!(true));
        for number in 0..2_000 {
            let topic = ["a.t", "open.t"][number % 2];
            realm.rig.receive(ann, &frames(&[&json!([16, 1, {}, topic, [number]]).to_string()]));
        }
        assert!(realm.rig.links[ann].paused);
        realm.decide(json!({"allow": true, "cache": true, "disclose": true}));
        let events: Vec<_> = (0..20).flat_map(|_| realm.hears(reader)).collect();
        assert!(events.iter().map(|event| event[4][0].as_u64().unwrap()).eq(0..2_000));
        assert!(events[0][3]["publisher_authid"] == "ann" && events[1][3]["publisher"].is_null());
    });
}

#[test]
fn what_was_approved_outlives_new_grants_but_not_a_denial_or_a_new_verdict() {
    everywhere(|realm| {
        let ann = realm.guest();
        realm.request(ann, json!([32, 1, {"match": "prefix"}, "a."]), json!(true));
        realm.request(ann, json!([64, 1, {}, "a.p"]), json!(true));
        realm.secure(security(0));
        assert!(realm.gets_event(ann, "a.t") && !realm.gets_event(ann, "a.secret"));
        realm.secure(security(1));
        assert_eq!(realm.decide(json!(true))[2], "subscribe");
        assert_eq!(realm.decide(json!(false))[2], "register");
        assert!(realm.gets_event(ann, "a.t"));
        assert_eq!(
            realm.send(realm.backend, json!([48, 1, {}, "a.p"]))[0][4],
            "wamp.error.no_such_procedure"
        );
        realm.send(ann, publish("a.t"));
        realm.secure(RealmSecurity { authorizer: None, ..security(1) });
        assert_eq!(realm.hears(ann)[0][4], FORBIDDEN);
        assert!(!realm.gets_event(ann, "a.t"));
    });
}

#[test]
fn an_error_in_a_review_revokes_only_what_it_is_about() {
    everywhere(|realm| {
        let ann = realm.guest();
        for topic in ["a.one", "a.two"] {
            realm.request(ann, json!([32, 1, {}, topic]), json!(true));
        }
        realm.secure(security(1));
        let asked = [json!({"error": "a.b"}), json!(true)].map(|verdict| realm.decide(verdict));
        assert_eq!(asked.map(|args| realm.gets_event(ann, args[1].as_str().unwrap())), [false, true]);
    });
}

#[test]
fn a_testament_is_decided_like_its_publication() {
    everywhere(|realm| {
        let ann = realm.guest();
        realm.send(realm.backend, json!([32, 1, {"match": "prefix"}, "a."]));
        let testament = |topic| json!([48, 1, {}, "wamp.session.add_testament", [topic, [], {}]]);
        assert_eq!(realm.request(ann, testament("a.no"), json!(false))[4], FORBIDDEN);
        assert_eq!(realm.request(ann, testament("a.yes"), json!({"allow": true, "disclose": true}))[0], 50);
        realm.rig.close(ann);
        let [event] = realm.hears(realm.backend).try_into().expect("one event");
        assert_eq!([&event[3]["topic"], &event[3]["publisher_authid"]], ["a.yes", "ann"]);
    });
}
