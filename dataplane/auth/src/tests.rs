use super::values::Client;
use super::*;
use base::ids::Match;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use identity::ConnId;
use identity::Identity;
use model::config::Logins;
use model::security::credential::Secret;
use model::security::token::{self, Claims};
use model::security::{
    Grant, Group, Network, Permission, PermissionSet, Policy, Resource, Roles, Source, VerifyingKey,
};
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair};
use router::rights::RealmRights;
use std::sync::Arc;
use std::time::Duration;

const UNIX_MS: u64 = 1_800_000_000_000;
const REALM: &str = "com.example.a";
const PASSWORD: &str = "secret";
const PBKDF2: Kdf = Kdf::Pbkdf2 { iterations: 4_096 };
const ARGON2: Kdf = Kdf::Argon2id { iterations: 1, memory_kib: 64 };
const SHARD: ShardId = ShardId(1);
const CONN: ConnId = ConnId { slot: identity::Slot(3), generation: 4 };

const METHODS: [Method; 10] = [
    Method::Anonymous,
    Method::Trust,
    Method::Password,
    Method::Ticket,
    Method::WampCra,
    Method::WampScram,
    Method::Scram,
    Method::Cryptosign,
    Method::Tls,
    Method::Jwt,
];

struct Fixture {
    auth: Auth,
    now: Now,
}

impl Fixture {
    /// Two realms with the same users: `joe` has a password and a key, `off` is disabled, `argon` has a
    /// password of another kind.
    fn new() -> Self {
        let limits = Logins { address_failures_max: 1_000, user_failures_max: 1_000, ..Logins::default() };
        let auth = Auth::new(&limits, [1; 32], [2; 32], Instant::now());
        let mut fixture = Self { auth, now: Now { at: Instant::now(), unix_ms: UNIX_MS } };
        for realm in [REALM, "com.example.b"] {
            fixture.auth.change(SecurityChange::Realm(Box::new(security(realm))));
            let argon = Credential::new(PASSWORD, ARGON2, [7; 16], true).unwrap();
            let put = vec![
                User { password: Some(argon), ..User::default() }.named("argon"),
                User { is_disabled: true, ..joe() }.named("off"),
                joe(),
            ];
            fixture.put(realm, put);
        }
        fixture
    }

    fn put(&mut self, realm: &str, put: Vec<User>) -> Vec<UserChanges> {
        self.auth.change(SecurityChange::Users { realm: realm.into(), put, gone: vec![] })
    }

    /// Carries out a step, and the hashing that it takes.
    fn step(&mut self, step: Step) -> Outcome {
        let (shard, answer) = match self.auth.request(self.now, Request { shard: SHARD, conn: CONN, step }) {
            Reaction::Answer(shard, answer) => (shard, answer),
            Reaction::Hash(hashing) => {
                let is_right = hashing.is_right();
                self.auth.hashed(&hashing, is_right)
            }
        };
        assert_eq!((shard, answer.conn), (SHARD, CONN));
        answer.outcome
    }

    fn hello(&mut self, hello: Hello) -> Outcome {
        self.step(Step::Hello(Box::new(hello)))
    }

    /// Returns `CHALLENGE.Extra` and the state of the login.
    fn challenge(&mut self, hello: Hello) -> (OwnedValue, Box<Challenge>) {
        match self.hello(hello) {
            Outcome::Challenge { extra, challenge } => (extra, challenge),
            other => panic!("{other:?}"),
        }
    }

    fn answer(&mut self, challenge: Box<Challenge>, signature: &str) -> Outcome {
        let proof = Proof { signature: signature.to_owned(), ..Proof::default() };
        self.step(Step::Authenticate(challenge, proof))
    }

    /// The name of an unknown user whose password seems to be stored like that of `joe`.
    fn stranger(&mut self) -> String {
        let mut names = (0..).map(|number| format!("nobody{number}"));
        let is_like_joe = |name: &String| {
            self.challenge(hello(name, Method::WampScram)).0.get("kdf") == Some(&"pbkdf2".into())
        };
        names.find(is_like_joe).expect("every other one is")
    }

    /// Logs in as a client that knows this password.
    fn log_in(&mut self, hello: Hello, password: &str) -> Outcome {
        let (extra, challenge) = self.challenge(hello);
        let signature = sign(&extra, &challenge, password);
        self.answer(challenge, &signature)
    }
}

trait Named {
    fn named(self, name: &str) -> Self;
}

impl Named for User {
    fn named(self, name: &str) -> Self {
        Self { name: name.into(), ..self }
    }
}

fn pair() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[9; 32]).unwrap()
}

fn pubkey() -> [u8; 32] {
    pair().public_key().as_ref().try_into().unwrap()
}

fn joe() -> User {
    User {
        name: "joe".into(),
        groups: vec!["staff".into(), "night".into()],
        meta: r#"{"desk":7}"#.into(),
        password: Some(Credential::new(PASSWORD, PBKDF2, [5; 16], false).unwrap()),
        authorized_keys: vec![pubkey()],
        tickets_since_ms: UNIX_MS - 1_000,
        revoked_tickets: vec![UNIX_MS - 500],
        ..User::default()
    }
}

fn security(realm: &str) -> RealmSecurity {
    let key = |id: &str, issuer: &str| VerifyingKey {
        id: id.into(),
        issuer: issuer.into(),
        algorithm: "EdDSA".into(),
        jwk: model::security::jwks::public_key(&[9; 32], id).to_string(),
        ..VerifyingKey::default()
    };
    RealmSecurity {
        realm: realm.into(),
        allows_connections: true,
        methods: METHODS.to_vec(),
        groups: vec![Group { name: "staff".into(), ..Group::default() }],
        keys: vec![key("own", ""), key("other", "https://login.example.com")],
        ..RealmSecurity::default()
    }
}

fn hello(authid: &str, method: Method) -> Hello {
    Hello {
        realm: REALM.into(),
        session: 77,
        authid: Some(authid.into()),
        methods: vec![method],
        pubkey: Some(pubkey()),
        nonce: Some("egVDf3DMJh0=".into()),
        client: Client { ip: Some([10, 0, 0, 1].into()), ..Client::default() },
        ..Hello::default()
    }
}

/// The answer of a client to any challenge.
fn sign(extra: &OwnedValue, challenge: &Challenge, password: &str) -> String {
    let text = |key: &str| extra.get(key).and_then(OwnedValue::as_str).unwrap();
    let salted = |salt: &str| {
        let kdf = match extra.get("memory") {
            Some(OwnedValue::UInt(_)) => ARGON2,
            _ => PBKDF2,
        };
        Credential::client_key(password, kdf, salt).unwrap()
    };
    match &challenge.task {
        Task::Secret | Task::Dynamic(_) => password.to_owned(),
        Task::WampCra { text: signed } => {
            assert_eq!(text("challenge"), signed);
            let key = BASE64_STANDARD.encode(salted(text("salt")));
            let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
            BASE64_STANDARD.encode(hmac::sign(&key, signed.as_bytes()))
        }
        Task::Scram(exchange) => {
            let salt = String::from_utf8(BASE64_STANDARD.decode(text("salt")).unwrap()).unwrap();
            let key = salted(&salt);
            let is_text = text("kdf") == "argon2id-13";
            let as_text = base64::prelude::BASE64_STANDARD_NO_PAD.encode(key);
            let key = if is_text { as_text.as_bytes() } else { &key[..] };
            scram::tests::prove(key, exchange.message()).0
        }
        Task::Cryptosign { message } => {
            let key = if password == PASSWORD {
                pair()
            } else {
                Ed25519KeyPair::from_seed_unchecked(&[8; 32]).unwrap()
            };
            base::hex::encode(key.sign(message).as_ref())
        }
    }
}

fn admitted(outcome: Outcome) -> AdmittedUser {
    match outcome {
        Outcome::Welcome(admitted) => admitted.user.expect("a user"),
        other => panic!("{other:?}"),
    }
}

fn refusal(outcome: Outcome) -> Refusal {
    match outcome {
        Outcome::Refused(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}

const PROVED: [Method; 6] =
    [Method::Password, Method::Ticket, Method::WampCra, Method::WampScram, Method::Scram, Method::Cryptosign];

#[test]
fn every_method_admits_who_can_prove_it() {
    let mut fixture = Fixture::new();
    for method in PROVED {
        let user = admitted(fixture.log_in(hello("Joe", method), PASSWORD));
        assert_eq!((&*user.authid, &*user.authrole, user.method), ("joe", "staff", method));
        assert_eq!(*user.groups, ["staff".to_owned(), "night".to_owned()]);
        assert_eq!(refusal(fixture.log_in(hello("joe", method), "wrong")), Refusal::Failed, "{method:?}");
    }
    for method in [Method::Password, Method::WampScram, Method::Scram] {
        admitted(fixture.log_in(hello("argon", method), PASSWORD));
        assert_eq!(refusal(fixture.log_in(hello("argon", method), "wrong")), Refusal::Failed, "{method:?}");
    }
}

#[test]
fn unknown_and_disabled_users_look_like_wrong_passwords() {
    let mut fixture = Fixture::new();
    let stranger = fixture.stranger();
    for method in PROVED {
        let mut shown = Vec::new();
        for name in ["joe", "off", &stranger] {
            let (extra, challenge) = fixture.challenge(hello(name, method));
            let again = fixture.challenge(hello(name, method)).0;
            assert_eq!(extra.get("salt"), again.get("salt"), "the salt of a user does not change");
            let keys = extra.as_dict().unwrap().iter().map(|(key, _)| key.clone()).collect::<Vec<_>>();
            let of = |key: &str| extra.get(key).cloned();
            let length = of("salt").and_then(|salt| salt.as_str().map(str::len));
            shown.push((keys, length, of("kdf"), of("iterations"), of("memory")));
            let password = if name == "joe" { "wrong" } else { PASSWORD };
            let signature = sign(&extra, &challenge, password);
            // Only the log tells these two apart.
            let cause = if name == "off" { super::DISABLED } else { Refusal::Failed };
            assert_eq!(refusal(fixture.answer(challenge, &signature)), cause, "{name} {method:?}");
        }
        assert!(shown.iter().all(|other| *other == shown[0]), "{method:?}: {shown:?}");
    }
    let salts = ["nobody", "nobody2"].map(|name| fixture.challenge(hello(name, Method::WampCra)).0);
    assert_ne!(salts[0].get("salt"), salts[1].get("salt"));
}

#[test]
fn unknown_users_have_passwords_of_every_kind() {
    let mut fixture = Fixture::new();
    let mut kinds = std::collections::BTreeSet::new();
    for user in 0..40 {
        let name = format!("nobody{user}");
        kinds.insert(
            fixture
                .challenge(hello(&name, Method::WampScram))
                .0
                .get("kdf")
                .unwrap()
                .as_str()
                .unwrap()
                .to_owned(),
        );
        assert_eq!(refusal(fixture.log_in(hello(&name, Method::WampCra), PASSWORD)), Refusal::Failed);
    }
    assert_eq!(kinds.len(), 2, "{kinds:?}");
}

#[test]
fn passwords_of_unknown_users_are_hashed_too() {
    let mut fixture = Fixture::new();
    let stranger = fixture.stranger();
    for name in ["joe", "off", &stranger] {
        let (_, challenge) = fixture.challenge(hello(name, Method::Password));
        let proof = Proof { signature: "wrong".into(), ..Proof::default() };
        let request = Request { shard: SHARD, conn: CONN, step: Step::Authenticate(challenge, proof) };
        let Reaction::Hash(hashing) = fixture.auth.request(fixture.now, request) else { panic!("{name}") };
        assert!(
            matches!(&hashing.costly, Costly::Password(credential) if credential.kdf == PBKDF2),
            "{name}"
        );
        assert!(!format!("{hashing:?}").contains("wrong"));
    }
}

#[test]
fn an_answer_counts_for_its_own_challenge_only() {
    let mut fixture = Fixture::new();
    for method in [Method::WampCra, Method::WampScram, Method::Scram, Method::Cryptosign] {
        let (extra, challenge) = fixture.challenge(hello("joe", method));
        let signature = sign(&extra, &challenge, PASSWORD);
        let (_, other) = fixture.challenge(hello("joe", method));
        assert_eq!(refusal(fixture.answer(other, &signature)), Refusal::Failed, "{method:?}");
        let there = Hello { realm: "com.example.b".into(), ..hello("joe", method) };
        let (_, other) = fixture.challenge(there);
        assert_eq!(refusal(fixture.answer(other, &signature)), Refusal::Failed, "{method:?}");
        admitted(fixture.answer(challenge, &signature));
    }
}

#[test]
fn hostile_answers_are_refused() {
    let mut fixture = Fixture::new();
    let long = "A".repeat(60_000);
    for method in PROVED.into_iter().chain([Method::Jwt]) {
        for signature in ["", "\0", "A", "====", "\u{f6}\u{202e}", "eyJ.eyJ.", "a.b.c", &long] {
            let (_, challenge) = fixture.challenge(hello("joe", method));
            assert_eq!(refusal(fixture.answer(challenge, signature)), Refusal::Failed, "{method:?}");
        }
    }
    for nonce in [None, Some("no base64".to_owned()), Some("A".repeat(300))] {
        let hello = Hello { nonce, ..hello("joe", Method::WampScram) };
        assert_eq!(refusal(fixture.hello(hello)), Refusal::NoMethod);
    }
}

#[test]
fn the_clients_order_of_methods_counts() {
    let mut fixture = Fixture::new();
    let mut first = |name: &str, methods: &[Method]| {
        let hello = Hello { methods: methods.to_vec(), ..hello(name, Method::Password) };
        fixture.challenge(hello).1.method
    };
    assert_eq!(first("joe", &[Method::Cookie, Method::WampScram, Method::Password]), Method::WampScram);
    assert_eq!(first("joe", &[Method::Password, Method::WampScram]), Method::Password);
    assert_eq!(first("argon", &[Method::Cryptosign, Method::WampCra, Method::Scram]), Method::Scram);
}

#[test]
fn a_key_alone_names_its_user() {
    let mut fixture = Fixture::new();
    let user = admitted(fixture.log_in(Hello { authid: None, ..hello("", Method::Cryptosign) }, PASSWORD));
    assert!(["joe", "off"].contains(&&*user.authid));
}

#[test]
fn trust_takes_a_source() {
    let mut fixture = Fixture::new();
    assert_eq!(refusal(fixture.hello(hello("joe", Method::Trust))), Refusal::NoMethod);
    let network: Network = "10.0.0.0/8".parse().unwrap();
    let sources = vec![Source { users: Roles::All, network, method: Method::Trust }];
    fixture.auth.change(SecurityChange::Realm(Box::new(RealmSecurity { sources, ..security(REALM) })));
    assert_eq!(admitted(fixture.hello(hello("joe", Method::Trust))).authid, "joe");
    let silent = Hello { methods: vec![], ..hello("joe", Method::Trust) };
    assert_eq!(admitted(fixture.hello(silent)).method, Method::Trust);
    for name in ["off", "nobody"] {
        assert_eq!(refusal(fixture.hello(hello(name, Method::Trust))), Refusal::Failed);
    }
    let client = Client { ip: Some([192, 0, 2, 1].into()), ..Client::default() };
    let stranger = Hello { client, ..hello("joe", Method::Trust) };
    assert_eq!(refusal(fixture.hello(stranger)), Refusal::NoMethod);
}

#[test]
fn anonymous_takes_the_settings_and_the_methods_of_the_realm() {
    let mut fixture = Fixture::new();
    let nobody =
        Hello { authid: None, methods: vec![], admits_anonymous: true, ..hello("", Method::Anonymous) };
    let Outcome::Welcome(admitted) = fixture.hello(nobody.clone()) else { panic!("anonymous") };
    assert_eq!(admitted.user, None);
    let closed = Hello { admits_anonymous: false, ..nobody.clone() };
    assert_eq!(refusal(fixture.hello(closed)), Refusal::NoMethod);
    let methods = vec![Method::Password];
    fixture.auth.change(SecurityChange::Realm(Box::new(RealmSecurity { methods, ..security(REALM) })));
    assert_eq!(refusal(fixture.hello(nobody)), Refusal::NoMethod);
}

fn token(claims: Claims, id: &str) -> String {
    token::sign(&[9; 32], id, &claims)
}

fn ticket() -> Claims {
    Claims {
        subject: "joe".into(),
        audience: REALM.into(),
        issued_ms: UNIX_MS,
        expires_ms: UNIX_MS + 5_000,
        ..Claims::default()
    }
}

#[test]
fn signed_tickets_count_for_their_user_until_they_end_or_are_revoked() {
    let mut fixture = Fixture::new();
    let log_in = |fixture: &mut Fixture, name: &str, claims: Claims| {
        fixture.log_in(hello(name, Method::Ticket), &token(claims, "own"))
    };
    assert_eq!(admitted(log_in(&mut fixture, "joe", ticket())).expires_ms, Some(UNIX_MS + 5_000));
    for (name, claims) in [
        ("argon", ticket()),
        ("off", Claims { subject: "off".into(), ..ticket() }),
        ("nobody", Claims { subject: "nobody".into(), ..ticket() }),
        ("joe", Claims { audience: "com.example.b".into(), ..ticket() }),
        ("joe", Claims { expires_ms: UNIX_MS, ..ticket() }),
        ("joe", Claims { issued_ms: UNIX_MS - 1_001, ..ticket() }),
        ("joe", Claims { issued_ms: UNIX_MS - 500, ..ticket() }),
    ] {
        assert_eq!(refusal(log_in(&mut fixture, name, claims.clone())), Refusal::Failed, "{name} {claims:?}");
    }
    let other = Claims { issuer: "https://login.example.com".into(), ..ticket() };
    let outcome = fixture.log_in(hello("joe", Method::Ticket), &token(other, "other"));
    assert_eq!(admitted(outcome).provider, "token", "for clients without the method jwt");
}

#[test]
fn bearer_tokens_name_user_and_groups() {
    let mut fixture = Fixture::new();
    let claims = Claims {
        issuer: "https://login.example.com".into(),
        subject: "Guest".into(),
        groups: Some(vec!["staff".into()]),
        ..ticket()
    };
    let mut log_in = |authid: Option<&str>, claims: &Claims, id: &str| {
        let hello = Hello { authid: authid.map(Into::into), ..hello("", Method::Jwt) };
        fixture.log_in(hello, &token(claims.clone(), id))
    };
    let user = admitted(log_in(None, &claims, "other"));
    assert_eq!((&*user.authid, &*user.authrole, user.source), ("Guest", "staff", GroupSource::Token));
    assert_eq!(user.expires_ms, Some(UNIX_MS + 5_000));
    admitted(log_in(Some("guest"), &claims, "other"));
    assert_eq!(refusal(log_in(Some("joe"), &claims, "other")), Refusal::Failed);
    let named = |subject: &str| Claims { subject: subject.into(), groups: None, ..claims.clone() };
    let [stored, other] = ["joe", "Joe"].map(|subject| admitted(log_in(None, &named(subject), "other")));
    assert_eq!(
        [(&*stored.authid, stored.groups.len()), (&*other.authid, other.groups.len())],
        [("joe", 2), ("Joe", 0)]
    );
    assert_eq!(refusal(log_in(None, &named("OFF"), "other")), Refusal::Failed);
    assert_eq!(
        refusal(log_in(None, &Claims { subject: "off".into(), ..claims.clone() }, "other")),
        Refusal::Failed
    );
    assert_eq!(
        refusal(log_in(None, &Claims { subject: "a\nb".into(), ..claims.clone() }, "other")),
        Refusal::Failed
    );
    assert_eq!(refusal(log_in(None, &ticket(), "own")), Refusal::Failed, "a ticket is none");
    fixture.auth.renew(&Logins { fold_subjects: true, ..Logins::default() });
    let hello = Hello { authid: None, ..hello("", Method::Jwt) };
    assert_eq!(admitted(fixture.log_in(hello, &token(claims, "other"))).authid, "guest");
}

/// The source for `staff` counts, whatever HELLO said of the user.
#[test]
fn bearer_tokens_count_where_their_user_may_log_in() {
    let mut fixture = Fixture::new();
    let network: Network = "192.0.2.0/24".parse().unwrap();
    let users = Roles::Named(vec!["staff".into()]);
    let sources = vec![Source { users, network, method: Method::Jwt }];
    let narrow = RealmSecurity { sources, ..security(REALM) };
    fixture.auth.change(SecurityChange::Realm(Box::new(narrow.clone())));
    let claims = Claims { issuer: "https://login.example.com".into(), ..ticket() };
    let mut log_in = |authid: Option<&str>, ip: [u8; 4]| {
        let client = Client { ip: Some(ip.into()), ..Client::default() };
        let hello = Hello { authid: authid.map(Into::into), client, ..hello("", Method::Jwt) };
        fixture.log_in(hello, &token(claims.clone(), "other"))
    };
    for authid in [None, Some("joe")] {
        assert_eq!(
            refusal(log_in(authid, [10, 0, 0, 1])),
            Refusal::Disallowed(super::values::Ban::Sources(Method::Jwt)),
            "{authid:?}"
        );
        assert_eq!(admitted(log_in(authid, [192, 0, 2, 1])).authid, "joe");
    }
    let (_, challenge) = fixture.challenge(hello("guest", Method::Jwt));
    let closed = RealmSecurity { allows_connections: false, ..security(REALM) };
    fixture.auth.change(SecurityChange::Realm(Box::new(closed)));
    let guest = Claims { subject: "guest".into(), ..claims };
    assert_eq!(refusal(fixture.answer(challenge, &token(guest, "other"))), Refusal::Failed, "closed since");
}

#[test]
fn a_role_is_one_of_the_users_groups() {
    let mut fixture = Fixture::new();
    let with_role = |role: &str| Hello { authrole: Some(role.into()), ..hello("joe", Method::Password) };
    let user = admitted(fixture.log_in(with_role("night"), PASSWORD));
    assert_eq!((&*user.authrole, &*user.groups), ("night", &["night".to_owned()][..]));
    assert_eq!(refusal(fixture.log_in(with_role("admins"), PASSWORD)), Refusal::NoRole);
    assert_eq!(refusal(fixture.log_in(with_role("admins"), "wrong")), Refusal::Failed);
}

#[test]
fn a_role_does_not_free_from_what_other_groups_are_denied() {
    let grant = |role: &str, denies, uri: &str| Grant {
        roles: Roles::Named(vec![role.into()]),
        permissions: PermissionSet::of([Permission::Call]),
        resources: vec![Resource { policy: Match::Prefix, uri: uri.into() }],
        denies,
    };
    let groups = ["staff", "night"].map(|name| Group { name: name.into(), ..Group::default() });
    let grants =
        vec![grant("staff", false, "com."), grant("night", true, "com.safe"), grant("night", false, "net.")];
    let policy = RealmSecurity { groups: groups.to_vec(), grants, ..security(REALM) };
    let mut rights = RealmRights::default();
    rights.set(Some(Policy::new(Arc::new(policy))));
    let mut fixture = Fixture::new();
    for (role, may_call) in [(None, [true, false, true]), (Some("staff"), [true, false, false])] {
        let hello = Hello { authrole: role.map(Into::into), ..hello("joe", Method::Password) };
        let identity = Identity::of_user(admitted(fixture.log_in(hello, PASSWORD)));
        let of_role = rights.of(&identity, "").expect("a policy");
        let allowed = ["com.desk", "com.safe", "net.a"].map(|uri| of_role.allows(Permission::Call, uri));
        assert_eq!(allowed, may_call, "{role:?}");
    }
    let hello = Hello { authrole: Some("staff".into()), ..hello("joe", Method::Password) };
    let before = Identity::of_user(admitted(fixture.log_in(hello, PASSWORD)));
    let after = before.with_groups(&Arc::from(["staff".to_owned()]));
    assert!(
        rights.of(&after, "").expect("a policy").allows(Permission::Call, "com.safe"),
        "it has left night"
    );
}

#[test]
fn who_is_disabled_during_a_login_does_not_get_in() {
    let mut fixture = Fixture::new();
    for method in PROVED {
        fixture.put(REALM, vec![joe()]);
        let (extra, challenge) = fixture.challenge(hello("joe", method));
        let signature = sign(&extra, &challenge, PASSWORD);
        fixture.put(REALM, vec![User { is_disabled: true, ..joe() }]);
        assert_eq!(refusal(fixture.answer(challenge, &signature)), super::DISABLED);
    }
}

#[test]
fn a_password_that_is_replaced_while_it_is_hashed_does_not_count() {
    let mut fixture = Fixture::new();
    let (_, challenge) = fixture.challenge(hello("joe", Method::Password));
    let proof = Proof { signature: PASSWORD.into(), ..Proof::default() };
    let request = Request { shard: SHARD, conn: CONN, step: Step::Authenticate(challenge, proof) };
    let Reaction::Hash(hashing) = fixture.auth.request(fixture.now, request) else { panic!("it is hashed") };
    let password = Credential::new("another", PBKDF2, [6; 16], false).unwrap();
    fixture.put(REALM, vec![User { password: Some(password), ..joe() }]);
    assert_eq!(refusal(fixture.auth.hashed(&hashing, hashing.is_right()).1.outcome), Refusal::Failed);
}

#[test]
fn failed_logins_are_bounded_before_they_are_checked() {
    let mut fixture = Fixture::new();
    fixture.auth.renew(&Logins { address_failures_max: 1_000, user_failures_max: 2, ..Logins::default() });
    for name in ["joe", "nobody"] {
        let challenges: Vec<_> = (0..4).map(|_| fixture.challenge(hello(name, Method::Password)).1).collect();
        let answers = challenges
            .into_iter()
            .zip(["a", "b", "c", "d"])
            .map(|(it, guess)| refusal(fixture.answer(it, guess)));
        let answers: Vec<_> = answers.collect();
        assert_eq!(answers, [Refusal::Failed, Refusal::Failed, Refusal::Limited, Refusal::Limited]);
        assert_eq!(refusal(fixture.hello(hello(name, Method::Password))), Refusal::Limited);
    }
    fixture.now.at += Duration::from_secs(60);
    admitted(fixture.log_in(hello("joe", Method::Password), PASSWORD));
}

#[test]
fn right_passwords_at_once_reach_no_limit_and_are_hashed_once() {
    let mut fixture = Fixture::new();
    fixture.auth.renew(&Logins { address_failures_max: 2, user_failures_max: 2, ..Logins::default() });
    let wait = |fixture: &mut Fixture| {
        let (_, challenge) = fixture.challenge(hello("joe", Method::Password));
        let step = Step::Authenticate(challenge, Proof { signature: PASSWORD.into(), ..Proof::default() });
        match fixture.auth.request(fixture.now, Request { shard: SHARD, conn: CONN, step }) {
            Reaction::Hash(hashing) => hashing,
            other => panic!("{other:?}"),
        }
    };
    let (first, others) = (wait(&mut fixture), Vec::from_iter((0..10).map(|_| wait(&mut fixture))));
    admitted(fixture.auth.hashed(&first, first.is_right()).1.outcome);
    for hashing in others {
        let Reaction::Answer(_, answer) = fixture.auth.take_turn(fixture.now, hashing) else {
            panic!("hashed again")
        };
        admitted(answer.outcome);
    }
    fixture.put(REALM, vec![User { is_disabled: true, ..joe() }]);
    wait(&mut fixture);
}

#[test]
fn a_closed_realm_admits_nobody() {
    let mut fixture = Fixture::new();
    let closed = RealmSecurity { allows_connections: false, ..security(REALM) };
    fixture.auth.change(SecurityChange::Realm(Box::new(closed)));
    assert_eq!(refusal(fixture.hello(hello("joe", Method::Password))), Refusal::Closed);
}

#[test]
fn made_up_credentials_are_like_others() {
    for only_scram in [false, true] {
        let made_up = Credential::made_up(PBKDF2, only_scram, [3; 32]);
        assert_eq!(matches!(made_up.secret, Secret::Scram(_)), only_scram);
        assert_eq!(made_up.salt.len(), Credential::new("a", PBKDF2, [0; 16], false).unwrap().salt.len());
    }
}
