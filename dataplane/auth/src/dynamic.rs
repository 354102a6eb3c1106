//! Logins that a procedure of the application decides.
//!
//! ```text
//! ticket, password:            HELLO ─▶ CHALLENGE ─▶ AUTHENTICATE ─▶ procedure ─▶ WELCOME
//! wampcra, SCRAM, cryptosign:  HELLO ─▶ procedure ─▶ CHALLENGE ─▶ AUTHENTICATE ─▶ WELCOME
//! tls, anonymous:              HELLO ─▶ procedure ─▶ WELCOME
//! ```
//! Invariants: it is never asked about a stored user, and cannot give a session the name of one. A client
//! that it refuses is still challenged where the method has a challenge. It can send a client only to a realm
//! that has the same authenticator.

use super::cryptosign;
use super::principal::Principal;
use super::scram::{Dialect, Exchange};
use super::values::{Admitted, Challenge, Decision, Hello, Outcome, Proof, Question, Refusal, Task};
use super::{Auth, FAILED, LIMITED, Now, cra, is_name, made_up, sources};
use base::hex;
use codec::wamp::{OwnedValue, Serializer};
use identity::{AdmittedUser, Evidence, GroupSource};
use model::security::credential::hmac_sha256;
use model::security::token::{TOKEN_BYTES_MAX, is_token};
use model::security::{AuthCallback, Method, RealmSecurity, certificate};
use ring::digest;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// How far such a login is.
#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// The client has yet to send its ticket or password.
    Secret,
    /// The procedure has yet to answer.
    Asked(CacheKey),
    /// The client has yet to prove that it is this principal. Without one, no proof is right.
    Proof(Option<Principal>, Task),
}

impl Stage {
    const fn cache_key(&self) -> Option<CacheKey> {
        if let Self::Asked(key) = self { Some(*key) } else { None }
    }
}

/// A keyed hash of the procedure and of all its arguments except the session id.
type CacheKey = [u8; 32];

/// Principals that came with `cache: true`.
#[derive(Default, Debug)]
pub(super) struct Principals {
    known: BTreeMap<CacheKey, (Principal, Instant)>,
    /// The oldest first.
    order: VecDeque<CacheKey>,
}

impl Principals {
    fn insert(&mut self, key: CacheKey, principal: Principal, until: Instant) {
        if self.known.insert(key, (principal, until)).is_none() {
            self.order.push_back(key);
        }
        if self.order.len() > PRINCIPALS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

impl Auth {
    /// Begins the login of a user that is not stored, if the authenticator takes this method.
    pub(super) fn begin_dynamic(
        &self,
        now: Now,
        hello: &Hello,
        method: Method,
        random: [u8; 32],
    ) -> Option<Outcome> {
        let (security, _) = self.authenticator(hello, method)?;
        let names = || hello.client.certificate.as_deref().map(certificate::names);
        let is_possible = match method {
            Method::Anonymous => hello.admits_anonymous,
            Method::Tls => names()?.iter().all(|name| self.directory.user(security, name).is_none()),
            Method::Cryptosign => hello.pubkey.is_some(),
            Method::WampScram | Method::Scram => hello.nonce.is_some(),
            _ => true,
        };
        is_possible.then(|| match method {
            Method::Ticket | Method::Password => {
                let challenge = pending(hello, method, Stage::Secret);
                Outcome::Challenge { extra: OwnedValue::Dict(Vec::new()), challenge }
            }
            _ => self.consult(now, hello, method, None, random),
        })
    }

    pub(super) fn authenticator(
        &self,
        hello: &Hello,
        method: Method,
    ) -> Option<(&RealmSecurity, &AuthCallback)> {
        self.authenticator_of(&hello.realm, method)
    }

    fn authenticator_of(&self, realm: &str, method: Method) -> Option<(&RealmSecurity, &AuthCallback)> {
        let (_, security) = self.directory.realm(realm)?;
        let authenticator = security.authenticator.as_ref().filter(|it| it.methods.contains(&method))?;
        let is_open = security.allows_connections && security.methods.contains(&method);
        is_open.then_some((security, &authenticator.callback))
    }

    /// Has the procedure called, unless its answer is cached.
    fn consult(
        &self,
        now: Now,
        hello: &Hello,
        method: Method,
        ticket: Option<&str>,
        random: [u8; 32],
    ) -> Outcome {
        let Some(((_, callback), mut details)) =
            self.authenticator(hello, method).zip(details(hello, method, ticket))
        else {
            return FAILED;
        };
        let about: [OwnedValue; 5] = [
            hello.realm.as_str().into(),
            callback.realm.as_str().into(),
            callback.procedure.as_str().into(),
            callback.generation.into(),
            details.clone().into(),
        ];
        let about = OwnedValue::list(about).to_bytes(Serializer::MsgPack);
        let key = hmac_sha256(&self.secret, &about);
        if let Some((principal, _)) = self.principals.known.get(&key).filter(|(_, until)| now.at < *until) {
            return self.follow(now, hello, method, Some(principal.clone()), random);
        }
        details.push(("session".to_owned(), hello.session.into()));
        let args = OwnedValue::list([
            hello.realm.as_str().into(),
            optional(hello.authid.as_deref()),
            details.into(),
        ]);
        let question =
            Box::new(Question { callback: callback.clone(), args: args.to_bytes(Serializer::MsgPack) });
        Outcome::Ask { question, challenge: pending(hello, method, Stage::Asked(key)) }
    }

    /// Goes on after the procedure was called. The attempt counts only now, so that many right logins at once
    /// reach no limit; of many guesses at once, those beyond it learn nothing.
    pub(super) fn decided(&mut self, now: Now, challenge: &Challenge, decision: Decision) -> Outcome {
        let Challenge { hello, method, task } = challenge;
        let principal = match decision {
            Decision::Answer(answer) => self.read_principal(now, hello, *method, answer),
            Decision::Error => None,
            Decision::Unavailable => return Outcome::Refused(Refusal::Undecided),
        };
        let key = match task {
            Task::Dynamic(stage) => stage.cache_key(),
            _ => None,
        };
        let attempt = self.attempt(hello);
        let attempt = key.as_ref().map_or(attempt, |key| attempt.with_secret(key));
        if self.attempts.is_limited(now.at, attempt) {
            return LIMITED;
        }
        if let Some(principal) = principal.as_ref().filter(|it| it.get("cache") == Some(&true.into()))
            && let Some((_, callback)) = self.authenticator(hello, *method)
            && let Some(key) = key
        {
            let until = now.at + Duration::from_millis(callback.cache_ms.into());
            self.principals.insert(key, principal.clone(), until);
        }
        let random = self.entropy.draw();
        self.settle(now.at, hello, attempt, self.follow(now, hello, *method, principal, random))
    }

    fn read_principal(
        &self,
        now: Now,
        hello: &Hello,
        method: Method,
        answer: OwnedValue,
    ) -> Option<Principal> {
        let cause = match Principal::read(answer) {
            Some(principal) if self.realm_of(hello, method, &principal).is_some() => return Some(principal),
            Some(_) if hello.may_move => {
                "the authenticator chose a realm that is closed or has another authenticator; give both \
                 realms the same `procedure`, `realm` and `authmethods`"
            }
            Some(_) => "the authenticator chose another realm, which it can do only for WAMP clients",
            None => "the authenticator named no `role`",
        };
        self.log_cause(now, hello, format_args!("{cause}"));
        None
    }

    /// The realm that a principal joins.
    fn realm_of(&self, hello: &Hello, method: Method, principal: &Principal) -> Option<&RealmSecurity> {
        let (asked, callback) = self.authenticator(hello, method)?;
        let Some(name) = principal.text("realm").filter(|name| *name != hello.realm) else {
            return Some(asked);
        };
        let (chosen, other) = self.authenticator_of(name, method).filter(|_| hello.may_move)?;
        ((&other.realm, &other.procedure) == (&callback.realm, &callback.procedure)).then_some(chosen)
    }

    /// Challenges the client to prove that it is the principal, where the method has a proof left.
    fn follow(
        &self,
        now: Now,
        hello: &Hello,
        method: Method,
        principal: Option<Principal>,
        random: [u8; 32],
    ) -> Outcome {
        let (extra, task) = match method {
            Method::WampCra => {
                let salting = principal.as_ref().and_then(Principal::salting);
                let (text, extra) = cra::challenge(hello, salting, random, now.unix_ms);
                (extra, Task::WampCra { text })
            }
            Method::WampScram | Method::Scram => {
                let (kdf, salt) = match principal.as_ref().and_then(Principal::scram) {
                    Some((credential, salt)) => (credential.kdf, salt),
                    None => {
                        let decoy = made_up(&self.secret, hello, Default::default(), method);
                        (decoy.kdf, decoy.salt.into_bytes())
                    }
                };
                match Exchange::begin(Dialect::of(method), hello, (kdf, &salt), random) {
                    Some((exchange, extra)) => (extra, Task::Scram(exchange)),
                    None => return Outcome::Refused(Refusal::NoMethod),
                }
            }
            Method::Cryptosign => {
                let (message, extra) = cryptosign::challenge(hello, random);
                (extra, Task::Cryptosign { message })
            }
            _ => return self.admit_principal(hello, method, principal.as_ref(), Vec::new()),
        };
        Outcome::Challenge { extra, challenge: pending(hello, method, Stage::Proof(principal, task)) }
    }

    /// Asks about a ticket or password, which may be a guess.
    pub(super) fn consult_about(&self, now: Now, hello: &Hello, method: Method, secret: &str) -> Outcome {
        if self.attempts.is_limited(now.at, self.attempt(hello)) {
            return LIMITED;
        }
        // No challenge follows, so nothing random is needed.
        self.consult(now, hello, method, Some(secret), [0; 32])
    }

    /// Checks a ticket that is either a valid token, or a matter for the authenticator.
    pub(super) fn by_dynamic_ticket(&self, now: Now, hello: &Hello, text: &str) -> Outcome {
        match is_token(text).then(|| self.by_token(now, hello, Method::Ticket, text)) {
            Some(welcome @ Outcome::Welcome(_)) => welcome,
            _ if text.len() > TOKEN_BYTES_MAX => FAILED,
            _ => self.consult_about(now, hello, Method::Ticket, text),
        }
    }

    /// Handles AUTHENTICATE.
    pub(super) fn prove_dynamic(
        &self,
        now: Now,
        challenge: &Challenge,
        stage: &Stage,
        proof: &Proof,
    ) -> Outcome {
        let (hello, method, signature) = (&challenge.hello, challenge.method, proof.signature.as_str());
        let (principal, task) = match stage {
            Stage::Secret if signature.len() <= TOKEN_BYTES_MAX => {
                return self.consult_about(now, hello, method, signature);
            }
            Stage::Proof(Some(principal), task) => (principal, task),
            _ => return FAILED,
        };
        let mut authextra = Vec::new();
        let is_right = match task {
            Task::WampCra { text } => {
                cra::verify(principal.text("secret").unwrap_or_default(), text, signature)
            }
            Task::Scram(exchange) => {
                authextra.extend(principal.scram().and_then(|(keys, _)| exchange.verify(&keys, proof)));
                !authextra.is_empty()
            }
            Task::Cryptosign { message } => {
                principal.key("pubkey").is_some_and(|key| cryptosign::verify(&key, message, signature))
            }
            Task::Secret | Task::Dynamic(_) => false,
        };
        self.admit_principal(hello, method, is_right.then_some(principal), authextra)
    }

    pub(super) fn admit_principal(
        &self,
        hello: &Hello,
        method: Method,
        principal: Option<&Principal>,
        mut authextra: Vec<(String, OwnedValue)>,
    ) -> Outcome {
        let Some(principal) = principal else { return FAILED };
        let Some(security) = self.realm_of(hello, method, principal) else { return FAILED };
        let claimed = hello.authid.as_deref().filter(|_| method != Method::Anonymous);
        let authid = principal
            .text("authid")
            .or(claimed)
            .map_or_else(|| format!("{:x}", hello.session), str::to_owned);
        let groups = [principal.role().to_owned()];
        let is_allowed = sources::allows(security, method, (&authid, &groups), hello.client.ip);
        if !is_allowed || !is_name(&authid) || self.directory.user(security, &authid).is_some() {
            return FAILED;
        }
        let extra = principal.get("extra").filter(|extra| extra.as_dict().is_some());
        authextra.extend_from_slice(extra.and_then(OwnedValue::as_dict).unwrap_or_default());
        let user = AdmittedUser {
            authid,
            authrole: principal.role().to_owned(),
            method,
            provider: "dynamic",
            groups: groups.into(),
            all_groups: [].into(),
            source: GroupSource::Token,
            expires_ms: None,
            extra: extra.map(|extra| extra.to_bytes(Serializer::MsgPack)).unwrap_or_default().into(),
            evidence: Evidence::Authenticator,
            is_stored: false,
        };
        let realm = (security.realm != hello.realm).then(|| security.realm.clone());
        Outcome::Welcome(Box::new(Admitted { user: Some(user), authextra, realm, ..Admitted::default() }))
    }
}

fn pending(hello: &Hello, method: Method, stage: Stage) -> Box<Challenge> {
    Box::new(Challenge { hello: hello.clone(), method, task: Task::Dynamic(Box::new(stage)) })
}

/// The third argument of the procedure, the same for all methods. `None` if `authextra` was too long.
fn details(hello: &Hello, method: Method, ticket: Option<&str>) -> Option<Vec<(String, OwnedValue)>> {
    let headers = hello.client.credentials.iter().flat_map(|sent| sent.headers());
    let certificate = hello.client.certificate.as_deref().map_or(OwnedValue::Null, describe);
    let mut transport = hello.client.transport.clone();
    transport.extend([
        ("http_headers_received".to_owned(), OwnedValue::dict(headers)),
        ("peer_certificate".to_owned(), certificate),
    ]);
    let details = [
        ("authid", optional(hello.authid.as_deref())),
        ("authrole", optional(hello.authrole.as_deref())),
        ("authmethod", method.name().into()),
        ("authextra", OwnedValue::decode(Serializer::MsgPack, hello.authextra.as_ref()?).ok()?),
        ("ticket", optional(ticket)),
        ("transport", transport.into()),
    ];
    Some(details.map(|(key, value)| (key.to_owned(), value)).into())
}

fn describe(certificate: &[u8]) -> OwnedValue {
    let fingerprint = |algorithm| {
        let pairs: Vec<_> =
            digest::digest(algorithm, certificate).as_ref().chunks(1).map(hex::encode).collect();
        OwnedValue::from(pairs.join(":").to_uppercase())
    };
    OwnedValue::dict([
        ("names", OwnedValue::list(certificate::names(certificate))),
        ("sha1", fingerprint(&digest::SHA1_FOR_LEGACY_USE_ONLY)),
        ("sha256", fingerprint(&digest::SHA256)),
    ])
}

fn optional(text: Option<&str>) -> OwnedValue {
    text.map_or(OwnedValue::Null, Into::into)
}

const PRINCIPALS_MAX: usize = 4_096;
