//! Users log in, and their sessions follow what becomes of them.

use super::{connect, frames, messages};
use base::ids::Match;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use model::metrics::Counter;
use model::security::credential::{Credential, Kdf};
use model::security::token::{self, Claims};
use model::security::{
    Grant, Method, Permission, PermissionSet, RealmSecurity, Resource, Roles, SecurityChange, User,
    VerifyingKey,
};
use rig::Rig;
use rig::node::LOGINS_MS;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::time::Duration;

const REALM: &str = "realm1";

pub fn joe() -> User {
    let kdf = Kdf::Pbkdf2 { iterations: 4_096 };
    User {
        name: "joe".into(),
        groups: vec!["staff".into()],
        password: Some(Credential::new("secret", kdf, [1; 16], false).unwrap()),
        ..User::default()
    }
}

pub fn put(user: User) -> SecurityChange {
    SecurityChange::Users { realm: REALM.into(), put: vec![user], gone: vec![] }
}

fn pair() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[9; 32]).unwrap()
}

fn ticket(user: &str, lasts_ms: u64) -> String {
    let claims = Claims {
        subject: user.into(),
        audience: REALM.into(),
        issued_ms: LOGINS_MS,
        expires_ms: LOGINS_MS + lasts_ms,
        ..Claims::default()
    };
    token::sign(&[9; 32], "k", &claims)
}

fn rig() -> Rig {
    let mut rig = Rig::new(2, |config| config.resume.window = Duration::from_secs(60));
    let x = BASE64_URL_SAFE_NO_PAD.encode(pair().public_key());
    let key = VerifyingKey {
        id: "k".into(),
        algorithm: "EdDSA".into(),
        jwk: json!({ "kty": "OKP", "crv": "Ed25519", "x": x }).to_string(),
        ..VerifyingKey::default()
    };
    rig.secure(&SecurityChange::Realm(Box::new(RealmSecurity {
        realm: REALM.into(),
        allows_connections: true,
        methods: vec![Method::Password, Method::Ticket, Method::WampCra, Method::Cookie],
        keys: vec![key],
        ..RealmSecurity::default()
    })));
    rig.secure(&put(joe()));
    rig
}

pub fn hello(method: &str, more: Value) -> String {
    let mut details = json!({"roles": {"caller": {}}, "authid": "joe", "authmethods": [method]});
    more.as_object().unwrap().iter().for_each(|(key, value)| details[key] = value.clone());
    json!([1, REALM, details]).to_string()
}

pub fn hears(rig: &mut Rig, at: usize) -> Vec<Value> {
    messages(rig, at).iter().map(|text| serde_json::from_str(text).expect("JSON")).collect()
}

/// The connection, and the answer to AUTHENTICATE.
pub fn log_in(rig: &mut Rig, hello: &str, signature: &str) -> (usize, Value) {
    log_in_at(rig, 0, hello, signature)
}

pub fn log_in_at(rig: &mut Rig, shard: usize, hello: &str, signature: &str) -> (usize, Value) {
    let at = connect(rig, shard, &[hello]);
    rig.run();
    assert_eq!(hears(rig, at)[0][0], 4, "CHALLENGE");
    rig.receive(at, &frames(&[&json!([5, signature, {}]).to_string()]));
    rig.run();
    (at, hears(rig, at).remove(0))
}

pub fn asks(rig: &mut Rig, at: usize, message: &Value) -> Vec<Value> {
    rig.receive(at, &frames(&[&message.to_string()]));
    rig.run();
    hears(rig, at)
}

#[test]
fn a_user_logs_in_and_a_stranger_does_not() {
    let mut rig = rig();
    let (at, welcome) = log_in(&mut rig, &hello("password", json!({})), "secret");
    assert_eq!(welcome[0], 2, "{welcome}");
    let details = &welcome[2];
    assert_eq!(
        [&details["authid"], &details["authrole"], &details["authmethod"], &details["authprovider"]],
        ["joe", "staff", "password", "static"]
    );
    let (other, refused) = log_in(&mut rig, &hello("password", json!({})), "wrong");
    assert_eq!((&refused[0], &refused[2]), (&json!(3), &json!("wamp.error.authentication_failed")));
    rig.close_lingering(other);
    let anonymous = connect(&mut rig, 1, &[super::HELLO]);
    rig.run();
    assert_eq!(hears(&mut rig, anonymous)[0][2], "wamp.error.no_matching_auth_method");
    rig.close_lingering(anonymous);
    rig.close(at);
    assert_eq!(rig.counter(0, Counter::LoginsAccepted), 1);
    assert_eq!(rig.counter(0, Counter::LoginsFailed), 1);
}

#[test]
fn what_comes_out_of_turn_ends_a_login() {
    let mut rig = rig();
    for message in [hello("password", json!({})), json!([48, 1, {}, "com.example.p"]).to_string()] {
        let at = connect(&mut rig, 0, &[&hello("password", json!({}))]);
        rig.run();
        assert_eq!(hears(&mut rig, at)[0][0], 4);
        rig.receive(at, &frames(&[&message]));
        rig.run();
        assert_eq!(hears(&mut rig, at)[0][2], "wamp.error.protocol_violation");
        rig.close_lingering(at);
    }
    // Two answers at once, and one without a challenge.
    let answer = json!([5, "secret", {}]).to_string();
    let at = connect(&mut rig, 0, &[&hello("password", json!({}))]);
    rig.run();
    hears(&mut rig, at);
    rig.receive(at, &frames(&[&answer, &answer]));
    rig.run();
    assert_eq!(hears(&mut rig, at)[0][2], "wamp.error.protocol_violation");
    rig.close_lingering(at);
    let at = connect(&mut rig, 0, &[&answer]);
    rig.run();
    assert_eq!(hears(&mut rig, at)[0][2], "wamp.error.protocol_violation");
    rig.close_lingering(at);
}

#[test]
fn sessions_end_with_their_user_also_while_their_client_is_away() {
    let mut rig = rig();
    let resumable = hello("password", json!({"resumable": true}));
    let (here, welcome) = log_in(&mut rig, &resumable, "secret");
    let (away, lost) = log_in(&mut rig, &resumable, "secret");
    assert!(welcome[2]["resumable"] == true && lost[2]["resumable"] == true, "{welcome}");
    rig.close(away);
    rig.secure(&put(User { is_disabled: true, ..joe() }));
    let goodbye = &hears(&mut rig, here)[0];
    assert_eq!((&goodbye[0], &goodbye[2]), (&json!(6), &json!("wamp.close.killed")));
    assert!(goodbye[1]["message"].as_str().unwrap().contains("disabled"), "{goodbye}");
    assert_eq!(rig.counter(0, Counter::KilledUser), 2);
    rig.secure(&put(joe()));
    let again = json!({"resume_session": lost[1], "resume_token": lost[2]["resume_token"]});
    let (back, welcome) = log_in(&mut rig, &hello("password", again), "secret");
    assert_eq!((&welcome[0], &welcome[2]["resumed"]), (&json!(2), &json!(false)));
    rig.close(back);
    rig.close(here);
}

#[test]
fn a_session_is_resumed_by_its_own_user_only() {
    let mut rig = rig();
    rig.secure(&put(User { name: "anna".into(), ..joe() }));
    let (first, welcome) = log_in(&mut rig, &hello("password", json!({"resumable": true})), "secret");
    rig.close(first);
    let again = json!({"resume_session": welcome[1], "resume_token": welcome[2]["resume_token"]});
    let mut other = again.clone();
    other["authid"] = "anna".into();
    let (anna, refused) = log_in(&mut rig, &hello("password", other), "secret");
    assert_eq!((&refused[2]["authid"], &refused[2]["resumed"]), (&json!("anna"), &json!(false)));
    let (joe, resumed) = log_in(&mut rig, &hello("password", again), "secret");
    assert_eq!((&resumed[1], &resumed[2]["resumed"]), (&welcome[1], &json!(true)));
    let goodbye = json!([6, {}, "wamp.close.normal"]);
    asks(&mut rig, joe, &goodbye);
    rig.close(joe);
    rig.close(anna);
}

#[test]
fn a_live_session_gets_the_new_groups_of_its_user() {
    let mut rig = rig();
    let (at, welcome) = log_in(&mut rig, &hello("password", json!({})), "secret");
    rig.secure(&put(User { groups: vec!["night".into(), "staff".into()], ..joe() }));
    let answer = asks(&mut rig, at, &json!([48, 1, {}, "wamp.session.get", [welcome[1]]]));
    assert_eq!(answer[0][3][0]["authrole"], "night", "{answer:?}");
    rig.close(at);
}

#[test]
fn a_session_ends_with_its_ticket() {
    let mut rig = rig();
    let (at, welcome) = log_in(&mut rig, &hello("ticket", json!({})), &ticket("joe", 9_000));
    assert_eq!(welcome[0], 2, "{welcome}");
    rig.pass(Duration::from_secs(5));
    rig.run();
    assert!(hears(&mut rig, at).is_empty());
    rig.pass(Duration::from_secs(6));
    rig.run();
    let goodbye = &hears(&mut rig, at)[0];
    assert!(goodbye[1]["message"].as_str().unwrap().contains("expired"), "{goodbye}");
    rig.close(at);
}

#[test]
fn a_session_goes_on_with_a_later_ticket_of_its_own_user() {
    let mut rig = rig();
    rig.secure(&put(User { name: "anna".into(), ..joe() }));
    let (at, _) = log_in(&mut rig, &hello("ticket", json!({})), &ticket("joe", 5_000));
    let renew = |ticket: String| json!([48, 1, {}, "wamp.session.renew_token", [ticket]]);
    for wrong in [ticket("anna", 20_000), ticket("joe", 0), "secret".to_owned()] {
        assert_eq!(asks(&mut rig, at, &renew(wrong))[0][4], "wamp.error.authentication_failed");
    }
    assert_eq!(asks(&mut rig, at, &renew(ticket("joe", 20_000)))[0][0], 50);
    for codes in [vec![], vec![6]] {
        rig.pass(Duration::from_secs(12));
        rig.run();
        assert_eq!(hears(&mut rig, at).iter().map(|message| message[0].clone()).collect::<Vec<_>>(), codes);
    }
    rig.close(at);
    rig.check_empty();
}

#[test]
fn a_ticket_in_a_header_needs_no_challenge_unless_a_foreign_page_sent_it() {
    let mut rig = rig();
    let (valid, expired) = (ticket("joe", 9_000), ticket("joe", 0));
    let cookie = format!("Cookie: a=b; signalbox_ticket_realm1={valid}");
    for (headers, methods, expected) in [
        (cookie.clone(), json!(["cookie"]), r#""authmethod":"cookie""#),
        (format!("{cookie}\r\nOrigin: https://a.example"), json!(["cookie"]), r#""authmethod":"cookie""#),
        (format!("{cookie}\r\nOrigin: https://b.example"), json!(["cookie"]), "no_matching_auth_method"),
        (cookie.replace("realm1", "realm2"), json!(["cookie"]), "no_matching_auth_method"),
        (cookie.replace(&valid, &expired), json!(["cookie"]), "authentication_failed"),
        (cookie.replace(&valid, &expired), json!(["cookie", "password"]), r#"[4,"password""#),
        (format!("Authorization: Bearer {valid}"), json!(["ticket"]), r#""authmethod":"ticket""#),
    ] {
        let at = rig.connect(0, 1).expect("there is room");
        let upgrade = format!(
            "GET /ws HTTP/1.1\r\nHost: a.example\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
             Sec-WebSocket-Protocol: wamp.2.json\r\n{headers}\r\n\r\n"
        );
        let hello = hello("", json!({ "authmethods": methods }));
        let frame = [0x81, 0x80 | hello.len() as u8, 0, 0, 0, 0];
        rig.receive(at, &[upgrade.as_bytes(), &frame, hello.as_bytes()].concat());
        rig.run();
        let got = String::from_utf8_lossy(&rig.links[at].got);
        assert!(got.contains(expected), "{headers}: {got}");
    }
    rig.close_all();
    rig.check_empty();
}

#[test]
fn a_revoked_cookie_ends_its_session_and_the_testaments_with_it() {
    let mut rig = rig();
    let roles = json!({"roles": {"caller": {}, "subscriber": {}}});
    let (watcher, _) = log_in(&mut rig, &hello("password", roles), "secret");
    asks(&mut rig, watcher, &json!([32, 1, {}, "gone"]));
    let (at, _) = log_in(&mut rig, &hello("ticket", json!({})), &ticket("joe", 9_000));
    assert_eq!(asks(&mut rig, at, &json!([48, 1, {}, "wamp.session.add_testament", ["gone"]]))[0][0], 50);
    rig.secure(&put(User { revoked_tickets: vec![LOGINS_MS + 1], ..joe() }));
    assert!(hears(&mut rig, at).is_empty());
    rig.secure(&put(User { revoked_tickets: vec![LOGINS_MS], ..joe() }));
    assert_eq!(hears(&mut rig, at)[0][2], "wamp.close.killed");
    assert!(hears(&mut rig, watcher).is_empty());
    rig.close_all();
}

#[test]
fn sessions_end_when_their_realm_would_refuse_them() {
    let mut rig = Rig::new(2, |_| {});
    let stranger = connect(&mut rig, 1, &[super::HELLO]);
    rig.run();
    hears(&mut rig, stranger);
    let rules = |methods: &[Method]| {
        let (realm, methods) = (REALM.into(), methods.to_vec());
        SecurityChange::Realm(Box::new(RealmSecurity {
            realm,
            allows_connections: true,
            methods,
            ..RealmSecurity::default()
        }))
    };
    rig.secure(&rules(&[Method::Anonymous, Method::Password]));
    rig.secure(&put(joe()));
    let (user, _) = log_in(&mut rig, &hello("password", json!({})), "secret");
    assert!(hears(&mut rig, stranger).is_empty());
    rig.secure(&rules(&[Method::Password]));
    assert_eq!(hears(&mut rig, stranger)[0][2], "wamp.close.killed");
    assert!(hears(&mut rig, user).is_empty());
    rig.secure(&rules(&[Method::WampCra]));
    assert_eq!(hears(&mut rig, user)[0][2], "wamp.close.killed");
    rig.close_all();
}

#[test]
fn a_session_that_changes_its_own_password_stays_for_the_answer() {
    let (mut rig, procedure) = (rig(), "signalbox.user.change_password");
    let grant = Grant {
        roles: Roles::All,
        permissions: PermissionSet::of([Permission::Call]),
        resources: vec![Resource { policy: Match::Exact, uri: procedure.into() }],
        denies: false,
    };
    rig.secure(&SecurityChange::Realm(Box::new(RealmSecurity {
        realm: REALM.into(),
        is_enabled: true,
        allows_connections: true,
        methods: vec![Method::Password],
        grants: vec![grant],
        ..RealmSecurity::default()
    })));
    let (at, _) = log_in(&mut rig, &hello("password", json!({})), "secret");
    assert!(asks(&mut rig, at, &json!([48, 1, {}, procedure, ["joe", "another", "secret"]])).is_empty());
    rig.secure(&put(User { password: None, ..joe() }));
    assert!(hears(&mut rig, at).is_empty());
    rig.pass(Duration::from_secs(6));
    rig.run();
    assert_eq!(hears(&mut rig, at).last().unwrap()[2], "wamp.close.killed");
    rig.close_all();
}

#[test]
fn only_a_trusted_proxy_names_the_client_of_a_websocket() {
    for (proxies, peer) in [("127.0.0.1/32", "127.0.0.7"), ("10.0.0.0/8", "127.0.0.1")] {
        let mut rig = Rig::new(1, |config| config.listeners[1].trusted_proxies = vec![proxies.to_owned()]);
        let at = rig.connect(0, 1).expect("there is room");
        let upgrade = "GET /ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
             Sec-WebSocket-Protocol: wamp.2.json\r\nX-Forwarded-For: 127.0.0.7\r\n\r\n";
        let mut says = |head: &str, message: Value| {
            let text = message.to_string();
            rig.receive(
                at,
                &[head.as_bytes(), &[0x81, 0x80 | text.len() as u8, 0, 0, 0, 0], text.as_bytes()].concat(),
            );
            rig.run();
            String::from_utf8_lossy(&std::mem::take(&mut rig.links[at].got)).into_owned()
        };
        let welcome = says(upgrade, json!([1, REALM, {"roles": {"caller": {}}}]));
        let session: u64 = welcome.split_once("[2,").unwrap().1.split(',').next().unwrap().parse().unwrap();
        let details = says("", json!([48, 1, {}, "wamp.session.get", [session]]));
        assert!(details.contains(&format!(r#""peer":"{peer}""#)), "{details}");
        rig.close_all();
        rig.check_empty();
    }
}
