//! Calls and publications through the HTTP gateway, and the status of each refusal.

use super::logins::{asks, hears, hello, joe, log_in_at, put};
use super::{HELLO, connect, frames};
use base::ids::Match;
use codec::wamp::{OwnedValue, Serializer};
use model::metrics::Gauge;
use model::security::{
    AuthCallback, Authorizer, Grant, Method, Permission, PermissionSet, RealmLimits, RealmSecurity, Resource,
    Roles, SecurityChange,
};
use rig::Rig;
use serde_json::{Value, json};
use std::time::Duration;

const JOE: &str = "Authorization: Basic am9lOnNlY3JldA==\r\n";

fn rig() -> Rig {
    Rig::new(2, |config| (config.hosted_max, config.gateway.realm) = (4, "realm1".into()))
}

fn settle(rig: &mut Rig) {
    for _ in 0..3 {
        rig.pass(Duration::ZERO);
        rig.run();
    }
}

fn post(rig: &mut Rig, at: usize, path: &str, headers: &str, body: &[u8]) {
    let head = format!("POST {path} HTTP/1.1\r\nHost: a\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
    rig.receive(at, &[head.as_bytes(), body].concat());
    settle(rig);
}

fn response(rig: &mut Rig, at: usize) -> (u16, Value) {
    settle(rig);
    let text = String::from_utf8(std::mem::take(&mut rig.links[at].got)).expect("JSON");
    let (head, body) = text.split_once("\r\n\r\n").expect("a response");
    (head[9..12].parse().expect("a status"), serde_json::from_str(body).expect("one JSON body"))
}

/// Status and error code of a request on a new connection.
fn outcome(rig: &mut Rig, path: &str, headers: &str, body: &str) -> (u16, String) {
    let at = rig.connect(0, 1).expect("there is room");
    post(rig, at, path, headers, body.as_bytes());
    let (status, body) = response(rig, at);
    rig.close(at);
    settle(rig);
    (status, body["code"].as_str().unwrap_or_default().to_owned())
}

fn callee(rig: &mut Rig, shard: usize, realm: &str) -> usize {
    let at = connect(rig, shard, &[&HELLO.replace("realm1", realm), r#"[64,1,{},"a.p"]"#]);
    settle(rig);
    rig.links[at].got.clear();
    at
}

/// `joe` may do everything under `a.`.
fn security() -> RealmSecurity {
    let grant = Grant {
        roles: Roles::Named(vec!["joe".into()]),
        permissions: PermissionSet::of(Permission::ALL),
        resources: vec![Resource { policy: Match::Prefix, uri: "a.".into() }],
        denies: false,
    };
    RealmSecurity {
        realm: "realm1".into(),
        is_enabled: true,
        allows_connections: true,
        methods: vec![Method::Password],
        grants: vec![grant],
        ..RealmSecurity::default()
    }
}

fn secure(rig: &mut Rig, security: RealmSecurity) {
    rig.secure(&SecurityChange::Realm(Box::new(security)));
    rig.secure(&put(joe()));
    settle(rig);
}

#[test]
fn results_and_errors_of_callees_come_back() {
    for (shard, realm) in [(0, "realm1"), (1, "strict")] {
        let mut rig = rig();
        let (callee, at) = (callee(&mut rig, shard, realm), rig.connect(0, 1).expect("there is room"));
        let path = format!("/call/a.p?realm={realm}");
        let packed = OwnedValue::list([7_u64]).to_bytes(Serializer::MsgPack);
        let msgpack = "Content-Type: application/msgpack\r\nAccept: application/json\r\n";
        for (headers, body, payload) in [
            ("", &b"[1]"[..], json!([[1]])),
            ("", br#"{"a":1}"#, json!([[], {"a": 1}])),
            ("", b"null", json!([])),
            (msgpack, &packed, json!([[7]])),
        ] {
            post(&mut rig, at, &path, headers, body);
            let [call] = hears(&mut rig, callee).try_into().expect("one call");
            assert_eq!(json!(call.as_array().expect("a message")[4..]), payload);
            asks(&mut rig, callee, &json!([70, call[1], {}, [2], {"b": 3}]));
            assert_eq!(response(&mut rig, at), (200, json!({"args": [2], "kwargs": {"b": 3}})));
        }
        post(&mut rig, at, &path, "Idempotency-Key: k\r\n", b"");
        let call = hears(&mut rig, callee).remove(0);
        assert_eq!(call[3], json!({"_idempotency_key": "k"}));
        asks(&mut rig, callee, &json!([8, 68, call[1], {}, "a.broken", ["why"]]));
        let error = json!({"code": "a.broken", "message": "why", "args": ["why"], "kwargs": {}});
        assert_eq!(response(&mut rig, at), (500, error));
        rig.check_empty();
    }
}

#[test]
fn each_refusal_has_its_status() {
    let mut rig = rig();
    let check = |rig: &mut Rig, path, headers, body, status, code: &str| {
        assert_eq!(outcome(rig, path, headers, body), (status, code.to_owned()), "{path} {body}");
    };
    check(&mut rig, "/publish/a.t", "", "[1]", 200, "");
    check(&mut rig, "/call/a.p", "", "", 501, "wamp.error.no_such_procedure");
    check(&mut rig, "/publish/a..t", "", "", 400, "wamp.error.invalid_uri");
    check(&mut rig, "/call/a.p?realm=none", "", "", 502, "wamp.error.no_such_realm");
    check(&mut rig, "/call/a.p?realm=a..b", "", "", 400, "wamp.error.invalid_uri");
    let deep = "[".repeat(999) + &"]".repeat(999);
    for body in ["[1", "7", r#"[1],{"a":1}"#, "[1]]", &deep] {
        check(&mut rig, "/call/a.p", "", body, 400, "invalid_body");
    }
    secure(&mut rig, security());
    check(&mut rig, "/publish/a.t", JOE, "", 200, "");
    check(&mut rig, "/publish/b.t", JOE, "", 403, "wamp.error.not_authorized");
    check(&mut rig, "/call/b.p", JOE, "", 403, "wamp.error.not_authorized");
    let wrong = "Authorization: Basic am9lOng=\r\n";
    check(&mut rig, "/call/a.p", wrong, "", 401, "wamp.error.authentication_failed");

    let limits = RealmLimits { message_rate_max: 1, sessions_max: 2, ..RealmLimits::default() };
    secure(&mut rig, RealmSecurity { limits, ..security() });
    let (first, _) = log_in_at(&mut rig, 1, &hello("password", json!({})), "secret");
    (1..4).for_each(|id| drop(asks(&mut rig, first, &json!([16, id, {}, "a.t"]))));
    check(&mut rig, "/publish/a.t", JOE, "", 429, "wamp.error.unavailable");
    check(&mut rig, "/call/a.p", JOE, "", 429, "wamp.error.unavailable");
    rig.pass(Duration::from_secs(2));
    log_in_at(&mut rig, 1, &hello("password", json!({})), "secret");
    check(&mut rig, "/publish/a.t", JOE, "", 429, "wamp.error.unavailable");
    rig.check_empty();
}

#[test]
fn a_request_waits_for_the_authorizer() {
    let mut rig = rig();
    secure(&mut rig, security());
    let (backend, _) = log_in_at(&mut rig, 1, &hello("password", json!({})), "secret");
    asks(&mut rig, backend, &json!([64, 1, {}, "a.permit"]));
    let (procedure, realm) = ("a.permit".into(), "realm1".into());
    let callback = AuthCallback { procedure, realm, timeout_ms: 2_000, cache_ms: 0, generation: 0 };
    let authorizer = Some(Authorizer { callback, roles: vec!["staff".into()] });
    secure(&mut rig, RealmSecurity { authorizer, ..security() });
    let at = rig.connect(0, 1).expect("there is room");
    for (allow, status) in [(true, 200), (false, 403)] {
        post(&mut rig, at, "/publish/b.t", JOE, b"[1]");
        let [question] = hears(&mut rig, backend).try_into().expect("one question");
        assert_eq!((&question[4][1], &question[4][3]), (&json!("b.t"), &json!({"acknowledge": true})));
        assert!(rig.links[at].got.is_empty());
        asks(&mut rig, backend, &json!([70, question[1], {}, [allow]]));
        assert_eq!(response(&mut rig, at).0, status);
    }
    rig.check_empty();
}

#[test]
fn a_killed_session_fails_its_request() {
    let mut rig = rig();
    let (callee, at) = (callee(&mut rig, 0, "realm1"), rig.connect(0, 1).expect("there is room"));
    for (reason, status) in [("a.reason", 503), ("wamp.error.not_authorized", 403)] {
        post(&mut rig, at, "/call/a.p", "", b"");
        asks(&mut rig, callee, &json!([48, 2, {}, "wamp.session.kill_all", [], {"reason": reason}]));
        let error = json!({"code": reason, "message": "the session has ended"});
        assert_eq!(response(&mut rig, at), (status, error));
    }
    rig.check_empty();
}

#[test]
fn results_for_a_slow_client_count_as_queued_and_pause_their_callee() {
    let mut rig = Rig::new(1, |config| {
        (config.hosted_max, config.gateway.realm) = (4, "realm1".into());
        (config.slow_receiver.queue_max, config.slow_receiver.reply_reserve) = (100_000, 100_000);
    });
    let (callee, at) = (callee(&mut rig, 0, "realm1"), rig.connect(0, 1).expect("there is room"));
    post(&mut rig, at, "/call/a.p", "Accept: text/event-stream\r\n", b"");
    let call = hears(&mut rig, callee).remove(0);
    rig.links[at].stuck = true;
    let result = json!([70, call[1], {"progress": true}, ["x".repeat(10_000)]]).to_string();
    for _ in 0..100 {
        rig.receive(callee, &frames(&[&result]));
        rig.run();
    }
    assert!(rig.links[callee].paused);
    assert!((200_000..400_000).contains(&rig.gauge(0, Gauge::QueuedBytes)));
    rig.links[at].stuck = false;
    settle(&mut rig);
    assert_eq!(String::from_utf8_lossy(&rig.links[at].got).matches("event: progress").count(), 100);
    rig.check_empty();
}
