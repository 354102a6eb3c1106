//! Limits by address, user and realm hold for the node, whichever shards the clients are on.

use super::logins::{asks, hears, hello, joe, log_in_at, put};
use super::{RAWSOCKET, frames, join};
use model::metrics::Counter;
use model::security::{Method, RealmLimits, RealmSecurity, SecurityChange, User};
use rig::Rig;
use serde_json::{Value, json};
use std::time::Duration;

const ROLES: &str = r#"{"caller":{},"callee":{},"publisher":{},"subscriber":{}}"#;

fn limit(rig: &mut Rig, limits: RealmLimits) {
    rig.secure(&SecurityChange::Realm(Box::new(RealmSecurity {
        realm: "realm1".into(),
        allows_connections: true,
        methods: vec![Method::Password],
        limits,
        ..RealmSecurity::default()
    })));
    rig.pass(Duration::ZERO);
}

fn rig(limits: RealmLimits) -> Rig {
    let mut rig = Rig::new(2, |config| config.resume.window = Duration::from_secs(60));
    limit(&mut rig, limits);
    rig.secure(&put(joe()));
    rig.secure(&put(User { name: "ann".into(), ..joe() }));
    rig
}

fn log_in(rig: &mut Rig, shard: usize, user: &str) -> (usize, Value) {
    log_in_at(rig, shard, &hello("password", json!({ "authid": user })), "secret")
}

/// How many of the publications with these ids are accepted.
fn accepted(rig: &mut Rig, at: usize, ids: std::ops::Range<u64>) -> usize {
    let is_accepted = |id: &u64| {
        let answer = asks(rig, at, &json!([16, id, {"acknowledge": true}, "a.b"])).remove(0);
        assert!(answer[0] == 17 || answer[4] == "wamp.error.unavailable", "{answer}");
        answer[0] == 17
    };
    ids.filter(is_accepted).count()
}

#[test]
fn an_address_has_so_many_connections_and_pending_logins() {
    let mut rig = Rig::new(2, |config| {
        (config.limits.address_connections_max, config.limits.address_logins_max) = (3, 1);
    });
    let silent = rig.connect(0, RAWSOCKET).expect("the first");
    assert_eq!(rig.connect(1, RAWSOCKET), None);
    rig.close(silent);
    let sessions = [0, 1, 0].map(|shard| join(&mut rig, shard, "realm1", ROLES).0);
    assert_eq!(rig.connect(1, RAWSOCKET), None);
    assert_eq!(rig.counter(1, Counter::LimitedAddressLogins), 1);
    assert_eq!(rig.counter(1, Counter::LimitedAddressConnections), 1);
    rig.close(sessions[0]);
    join(&mut rig, 1, "realm1", ROLES);
    rig.close_all();
    rig.check_empty();
}

#[test]
fn behind_a_proxy_the_address_of_the_client_counts() {
    let mut rig = Rig::new(1, |config| {
        config.limits.address_connections_max = 1;
        config.listeners[RAWSOCKET].proxy_protocol = true;
    });
    for (client, is_refused) in [("2001:db8::1", false), ("2001:db8:1::1", false), ("2001:db8::2", true)] {
        let at = rig.connect(0, RAWSOCKET).expect("the proxy has no limit");
        rig.receive(at, format!("PROXY TCP6 {client} ::1 1 2\r\n").as_bytes());
        rig.run();
        assert_eq!(rig.links[at].shut, is_refused, "{client}");
    }
    rig.close_all();
    rig.check_empty();
}

#[test]
fn only_listed_proxies_may_connect() {
    for (network, is_admitted) in [("127.0.0.0/8", true), ("127.0.0.2", false)] {
        let mut rig = Rig::new(1, |config| {
            config.listeners[RAWSOCKET].proxy_protocol = true;
            config.listeners[RAWSOCKET].proxy_from = vec![network.to_owned()];
        });
        assert_eq!(rig.connect(0, RAWSOCKET).is_some(), is_admitted);
    }
}

#[test]
fn sessions_count_for_their_user_and_realm_also_if_they_are_older_than_the_limit() {
    let mut rig = rig(RealmLimits::default());
    let (first, _) = log_in(&mut rig, 0, "joe");
    limit(&mut rig, RealmLimits { sessions_max: 3, user_sessions_max: 2, ..RealmLimits::default() });
    let codes = ["JOE", "joe", "ann", "ann"].map(|user| log_in(&mut rig, 1, user).1[0].clone());
    assert_eq!(codes, [2, 3, 2, 3]);
    assert_eq!(rig.counter(1, Counter::LimitedUserSessions), 1);
    assert_eq!(rig.counter(1, Counter::LimitedRealmSessions), 1);
    rig.close(first);
    assert_eq!(log_in(&mut rig, 1, "joe").1[0], 2);
    rig.close_all();
    rig.check_empty();
}

#[test]
fn a_user_at_its_limit_can_resume_a_session() {
    let mut rig = rig(RealmLimits { user_sessions_max: 1, ..RealmLimits::default() });
    let (first, welcome) = log_in_at(&mut rig, 0, &hello("password", json!({"resumable": true})), "secret");
    rig.close(first);
    let again = json!({"resume_session": welcome[1], "resume_token": welcome[2]["resume_token"]});
    assert_eq!(log_in_at(&mut rig, 1, &hello("password", again), "secret").1[2]["resumed"], true);
}

#[test]
fn requests_count_for_their_user_and_realm_and_refused_ones_for_neither() {
    let mut rig = rig(RealmLimits { message_rate_max: 16, user_message_rate_max: 10, ..Default::default() });
    let [one, two, ann] = [(0, "joe"), (1, "joe"), (1, "ann")].map(|(at, user)| log_in(&mut rig, at, user).0);
    assert_eq!([one, two, ann].map(|at| accepted(&mut rig, at, 1..9)), [8, 2, 6]);
    assert_eq!(rig.counter(1, Counter::LimitedUserMessages), 6);
    assert_eq!(rig.counter(1, Counter::LimitedRealmMessages), 2);
    rig.pass(Duration::from_millis(500));
    assert_eq!(accepted(&mut rig, ann, 9..29), 8);
    limit(&mut rig, RealmLimits::default());
    assert_eq!(accepted(&mut rig, ann, 29..49), 20);
}

#[test]
fn an_address_at_its_limit_may_answer_and_keeps_its_strict_session() {
    let mut rig = Rig::new(1, |config| config.limits.address_message_rate_max = 2);
    let (at, _) = join(&mut rig, 0, "strict", ROLES);
    let requests = [r#"[64,1,{},"a.p"]"#, r#"[48,2,{},"a.p"]"#, r#"[48,3,{},"a.p"]"#, r#"[16,4,{},"a.t"]"#];
    rig.receive(at, &frames(&requests));
    rig.receive(at, &frames(&[r#"[32,5,{},"a.t"]"#, "[70,1,{}]"]));
    rig.run();
    let codes: Vec<_> = hears(&mut rig, at).iter().map(|message| message[0].clone()).collect();
    assert_eq!(codes, [65, 68, 8, 8, 50]);
    assert_eq!(rig.counter(0, Counter::LimitedAddressMessages), 3);
}
