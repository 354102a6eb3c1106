//! Authenticates clients. Sans-IO; the data plane runs it on its own thread.
//!
//! ```text
//! control plane ─ realms, users ─▶ directory
//! shard ─ HELLO ────────▶ method ─▶ CHALLENGE with the state of the login ─▶ shard keeps both
//! shard ─ AUTHENTICATE ─▶ attempts ─▶ proof ─▶ WELCOME or refusal
//!                                       └─▶ costly hashing on other threads
//! ```
//! Invariants: a pending login takes no memory here. Unknown and disabled users get the same challenges, at
//! the same cost, and the same refusal as others with a wrong password. No secret is logged.

mod attempts;
mod bans;
mod certificates;
mod cra;
pub mod cryptosign;
mod directory;
mod dynamic;
mod expiring;
pub mod fair;
mod hashing;
mod principal;
mod record;
mod requests;
pub mod sasl;
mod scram;
mod sources;
pub mod standing;
#[cfg(test)]
mod tests;
mod tokens;
pub mod values;

pub use hashing::Hashing;

use attempts::{Attempt, Attempts};
use base::ids::ShardId;
use base::log_limiter::LogLimiter;
use codec::wamp::{OwnedValue, Serializer};
use directory::{Directory, Usual};
use dynamic::{Principals, Stage};
use hashing::Progress::{self, Done};
use hashing::{Costly, Purpose, Verified};
use identity::{AdmittedUser, Evidence, GroupSource, Identity, NAME_BYTES_MAX, role_of};
use model::config::Logins;
use model::noise::Entropy;
use model::security::ban::Bans;
use model::security::credential::{Kdf, hmac_sha256};
use model::security::object::folded;
use model::security::token::is_token;
use model::security::{Credential, Method, RealmSecurity, SecurityChange, User};
use principal::Salting;
use scram::{Dialect, Exchange};
use std::cell::RefCell;
use std::time::Instant;
use values::{
    Admitted, Answer, Challenge, Client, Hello, Outcome, Password, Proof, Refusal, Request, Step, Task,
    UserChanges,
};

/// How passwords are stored where no user has one yet.
const USUAL_KDF: Kdf = Kdf::Pbkdf2 { iterations: 10_000 };
/// Longest password that is hashed, in bytes.
const PASSWORD_BYTES_MAX: usize = 1_024;
/// A client without a list of methods offers those that ask nothing of it.
const WITHOUT_CHALLENGE: [Method; 3] = [Method::Tls, Method::Trust, Method::Anonymous];

#[derive(Debug)]
pub struct Auth {
    directory: Directory,
    bans: Bans,
    settings: Logins,
    attempts: Attempts,
    verified: Verified,
    principals: Principals,
    log_limiter: RefCell<LogLimiter<1>>,
    entropy: Entropy,
    /// The secret from which fake credentials are derived.
    secret: [u8; 32],
}

/// The two clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    pub at: Instant,
    /// Milliseconds since 1970-01-01 UTC.
    pub unix_ms: u64,
}

/// The outcome of a request.
#[derive(Debug)]
pub enum Reaction {
    Answer(ShardId, Answer),
    /// Call [`Auth::hashed`] with the result of [`Hashing::is_right`].
    Hash(Box<Hashing>),
}

impl Auth {
    /// `secret`: the same for all nodes of a cluster, and after a restart. `seed`: random.
    pub fn new(limits: &Logins, secret: [u8; 32], seed: [u8; 32], now: Instant) -> Self {
        let mut entropy = Entropy::new(seed);
        Self {
            directory: Directory::default(),
            bans: Bans::default(),
            settings: limits.clone(),
            verified: Verified::new(entropy.draw()),
            attempts: Attempts::new(limits, now),
            principals: Principals::default(),
            log_limiter: RefCell::default(),
            entropy,
            secret,
        }
    }

    pub fn renew(&mut self, limits: &Logins) {
        self.settings.clone_from(limits);
        self.attempts.renew(limits);
    }

    /// Returns the changes that apply to live sessions.
    pub fn change(&mut self, change: SecurityChange) -> Vec<UserChanges> {
        let mut changes = self.directory.apply(change);
        changes.iter_mut().for_each(|changes| changes.spares_old_secrets = !self.settings.recheck_secrets);
        changes
    }

    pub fn request(&mut self, now: Now, request: Request) -> Reaction {
        let Request { shard, conn, step } = request;
        let progress = match step {
            _ if self.is_banned(now, &step) => Done(Outcome::Refused(Refusal::Banned)),
            Step::Hello(hello) => Done(self.hello(now, *hello)),
            Step::Decided(challenge, decision) => Done(self.decided(now, &challenge, decision)),
            Step::Renew(hello, proof) => Done(self.renew_login(now, &hello, &proof.signature)),
            Step::Request(hello, presented) => self.by_request(now, *hello, presented),
            Step::Connect(hello, password) => self.by_secret(now, *hello, password),
            Step::Verify(hello, password) => self.by_password(now, *hello, password, Purpose::Verify),
            Step::Authenticate(challenge, proof) => match self.costly(&challenge, &proof) {
                Some(costly) => {
                    let password = Password { text: proof.signature, unescaped: None };
                    Progress::Hash { challenge, costly, password, purpose: Purpose::Session }
                }
                None => Done(self.check_proof(now, &challenge, &proof)),
            },
        };
        self.react(now, shard, conn, progress)
    }

    /// Checks an answer that takes no costly hashing, within the limits on failed logins.
    fn check_proof(&mut self, now: Now, challenge: &Challenge, proof: &Proof) -> Outcome {
        let Challenge { hello, method, task } = challenge;
        if !proves_password(*method) {
            let outcome = match (task, method) {
                (Task::Dynamic(_), Method::Ticket) => self.by_dynamic_ticket(now, hello, &proof.signature),
                _ => self.authenticate(now, challenge, proof),
            };
            return self.settle_token(now, hello, outcome);
        }
        let attempt = self.attempt(hello);
        if self.attempts.is_limited(now.at, attempt) {
            return LIMITED;
        }
        self.settle(now.at, hello, attempt, self.authenticate(now, challenge, proof))
    }

    /// Tells the operator the cause of a refusal, which the client must not learn.
    fn log_cause(&self, now: Now, hello: &Hello, cause: std::fmt::Arguments<'_>) {
        if self.log_limiter.borrow_mut().admit(now.at, 0).is_some() {
            tracing::info!(realm = hello.realm, "{cause}");
        }
    }

    fn attempt(&self, hello: &Hello) -> Attempt {
        let authid = hello.authid.as_ref().map(|authid| folded(authid));
        self.attempts.attempt(hello.client.ip, &hello.realm, authid.as_deref())
    }

    /// Counts the outcome of a secret that can be guessed.
    fn settle(&mut self, now: Instant, hello: &Hello, attempt: Attempt, outcome: Outcome) -> Outcome {
        // An authenticator may admit a client under another name than it gave.
        let is_claimed = |user: &AdmittedUser| {
            user.is_stored || user.method != Method::Anonymous && hello.authid.as_ref() == Some(&user.authid)
        };
        match &outcome {
            Outcome::Welcome(admitted) if admitted.user.as_ref().is_some_and(is_claimed) => {
                self.attempts.succeed(now, attempt);
            }
            _ if outcome.has_failed() => self.attempts.fail(now, attempt),
            _ => {}
        }
        outcome
    }

    /// Counts the outcome of a token, key or certificate. A valid one is never limited.
    fn settle_token(&mut self, now: Now, hello: &Hello, outcome: Outcome) -> Outcome {
        let is_limited = outcome.has_failed() && !self.attempts.fail_token(now.at, self.attempt(hello));
        if is_limited { LIMITED } else { outcome }
    }

    /// Chooses the first method of the client that its realm, its address and its credentials allow.
    fn hello(&mut self, now: Now, mut hello: Hello) -> Outcome {
        let is_limited = self.attempts.is_limited(now.at, self.attempt(&hello));
        let random = self.entropy.draw();
        let Some((_, security)) = self.directory.realm(&hello.realm) else {
            // The realm is about to go, or to lose its users.
            return Outcome::Refused(Refusal::Busy);
        };
        if !security.allows_connections {
            return Outcome::Refused(Refusal::Closed);
        }
        if hello.methods.is_empty() {
            let may_be = |method: &Method| WITHOUT_CHALLENGE.contains(method);
            hello.methods =
                sources::preferred(security, hello.client.ip).into_iter().filter(may_be).collect();
        }
        if hello.authid.is_none() && hello.methods.contains(&Method::Cryptosign) {
            let user = hello.pubkey.and_then(|key| self.directory.user_with_key(security, &key));
            hello.authid = user.map(|user| user.name);
        }
        let user = hello.authid.as_ref().and_then(|authid| self.directory.user(security, authid));
        let login_start =
            LoginStart { directory: &self.directory, security, secret: &self.secret, now, random };
        let methods = hello.methods.iter().copied();
        // An unknown user looks like a user who has only a password.
        let usual = self.directory.usual(security);
        let has_key = made_up(&self.secret, &hello, usual, Method::WampScram).cra_key().is_some();
        let is_rare = |method: &Method| match method {
            Method::Cryptosign | Method::Trust => true,
            Method::WampCra => !has_key,
            _ => false,
        };
        let others = methods.clone().filter(|method| !is_rare(method)).chain(methods.clone().filter(is_rare));
        // A cookie that has expired must not keep its client from the next method.
        let mut has_bad_header = false;
        let mut by_header = |method| {
            let outcome = self.by_header(now, &hello, method)?;
            let has_failed = outcome.has_failed();
            has_bad_header |= has_failed;
            (!has_failed).then_some(outcome)
        };
        // An anonymous client must not get around the authenticator by naming a stored user.
        let dynamic = |method| {
            let is_asked = user.is_none() || method == Method::Anonymous;
            let outcome = is_asked.then(|| self.begin_dynamic(now, &hello, method, random)).flatten()?;
            Some(if is_limited && method != Method::Ticket { LIMITED } else { outcome })
        };
        let by_certificate =
            |method| (method == Method::Tls).then(|| self.by_certificate(now, &hello, security)).flatten();
        let outcome = methods
            .filter_map(|method| {
                by_header(method)
                    .or_else(|| dynamic(method))
                    .or_else(|| by_certificate(method))
                    .or_else(|| login_start.begin(&hello, method, user.as_ref(), true))
            })
            .chain(others.filter_map(|method| login_start.begin(&hello, method, None, false)))
            .next();
        let refusal = if has_bad_header { Refusal::Failed } else { Refusal::NoMethod };
        match outcome.unwrap_or(Outcome::Refused(refusal)) {
            Outcome::Challenge { challenge, .. } if is_limited && proves_password(challenge.method) => {
                LIMITED
            }
            outcome => self.settle_token(now, &hello, outcome),
        }
    }

    /// The enabled user that HELLO names, if the method is still allowed.
    fn known_user(&self, Challenge { hello, method, .. }: &Challenge) -> Result<User, Refusal> {
        let (_, security) = self.directory.realm(&hello.realm).ok_or(Refusal::Failed)?;
        let user = hello.authid.as_ref().and_then(|authid| self.directory.user(security, authid));
        let user = user.filter(|_| security.allows_connections).ok_or(Refusal::Failed)?;
        if user.is_disabled {
            return Err(DISABLED);
        }
        let is_allowed = sources::allows(security, *method, (&user.name, &user.groups), hello.client.ip);
        if is_allowed { Ok(user) } else { Err(sources::refusal(security, *method)) }
    }

    fn credential(&self, Challenge { hello, method, .. }: &Challenge) -> Credential {
        let realm = self.directory.realm(&hello.realm).map(|(_, security)| security);
        let authid = hello.authid.as_deref().unwrap_or_default();
        let user = realm.and_then(|security| self.directory.user(security, authid));
        let usual = realm.map(|security| self.directory.usual(security)).unwrap_or_default();
        user.and_then(|user| user.password).unwrap_or_else(|| made_up(&self.secret, hello, usual, *method))
    }

    /// The hashing needed to verify a proof, if any.
    fn costly(&self, challenge: &Challenge, proof: &Proof) -> Option<Costly> {
        if proof.signature.len() > PASSWORD_BYTES_MAX {
            return None;
        }
        if let Task::Dynamic(stage) = &challenge.task {
            let Stage::Proof(Some(principal), Task::WampCra { text }) = &**stage else { return None };
            // Authenticators give either the derived key or the password as `secret`.
            let is_key = cra::verify(principal.text("secret")?, text, &proof.signature);
            return principal
                .salting()
                .filter(|_| !is_key)
                .map(|_| Costly::Salted(principal.clone(), text.clone()));
        }
        let is_password = match challenge.method {
            Method::Password => true,
            Method::Ticket => !is_token(&proof.signature) && !requests::is_api_key(&proof.signature),
            _ => false,
        };
        is_password.then(|| Costly::Password(self.credential(challenge)))
    }

    /// Checks an answer that takes no costly hashing.
    fn authenticate(&self, now: Now, challenge: &Challenge, proof: &Proof) -> Outcome {
        let Challenge { hello, method, task } = challenge;
        let user = self.known_user(challenge);
        let mut authextra = Vec::new();
        let is_right = match (task, method) {
            (Task::Secret, Method::Ticket) if requests::is_api_key(&proof.signature) => {
                return self.by_key_as_ticket(now, hello, &proof.signature);
            }
            (Task::Secret, Method::Jwt | Method::Ticket) => {
                return self.by_token(now, hello, *method, &proof.signature);
            }
            (Task::Secret, _) => false,
            (Task::Dynamic(stage), _) => return self.prove_dynamic(now, challenge, stage, proof),
            (Task::WampCra { text }, _) => {
                let key = self.credential(challenge).cra_key().unwrap_or_default();
                cra::verify(&key, text, &proof.signature)
            }
            (Task::Scram(exchange), _) => {
                let signature = exchange.verify(&self.credential(challenge), proof);
                authextra.extend(signature);
                !authextra.is_empty()
            }
            (Task::Cryptosign { message }, _) => hello.pubkey.is_some_and(|pubkey| {
                let is_own = user.as_ref().is_ok_and(|user| user.authorized_keys.contains(&pubkey));
                cryptosign::verify(&pubkey, message, &proof.signature) && is_own
            }),
        };
        match user {
            Ok(user) if is_right => admit(hello, *method, user, authextra),
            Err(DISABLED) => Outcome::Refused(DISABLED),
            _ => FAILED,
        }
    }
}

/// The inputs for starting a login.
struct LoginStart<'a> {
    directory: &'a Directory,
    security: &'a RealmSecurity,
    secret: &'a [u8; 32],
    now: Now,
    random: [u8; 32],
}

impl LoginStart<'_> {
    /// Begins a login with this method, if possible. A user who is unknown or lacks the needed credentials is
    /// still challenged (`is_known` is false).
    fn begin(&self, hello: &Hello, method: Method, user: Option<&User>, is_known: bool) -> Option<Outcome> {
        let authid = hello.authid.as_deref().unwrap_or_default();
        let (name, groups) = match user {
            Some(user) => (user.name.as_str(), &user.groups[..]),
            None => (authid, &[][..]),
        };
        let ip = hello.client.ip;
        if method == Method::Anonymous {
            let anonymous = ("anonymous", &["anonymous".to_owned()][..]);
            let is_allowed = hello.admits_anonymous && sources::allows(self.security, method, anonymous, ip);
            let options = &self.security.wamp;
            let is_free = |name: &&str| is_name(name) && self.directory.user(self.security, name).is_none();
            let authid = hello.authid.as_deref().filter(|_| options.anonymous_authid).filter(is_free);
            let role = Some(options.anonymous_role.as_str()).filter(|role| !role.is_empty());
            let anonymous = Identity::named_anonymous(hello.session, authid, role);
            let admitted = || Admitted { anonymous, ..Admitted::default() };
            return is_allowed.then(|| Outcome::Welcome(Box::new(admitted())));
        }
        let allows = |method| sources::allows(self.security, method, (name, groups), ip);
        let takes_token = matches!(method, Method::Ticket | Method::Jwt)
            && self.security.keys.iter().any(|key| method == Method::Jwt || !key.issuer.is_empty())
            && allows(Method::Jwt);
        if !takes_token && !allows(method) {
            return None;
        }
        let password = || match user {
            Some(user) => user.password.clone(),
            None => (!is_known && !authid.is_empty())
                .then(|| made_up(self.secret, hello, self.directory.usual(self.security), method)),
        };
        let none = || OwnedValue::dict::<String, OwnedValue>([]);
        let (extra, task) = match method {
            Method::Trust => {
                return match user {
                    Some(user) if !user.is_disabled => Some(admit(hello, method, user.clone(), Vec::new())),
                    _ => (!is_known).then_some(FAILED),
                };
            }
            Method::Password => password().map(|_| (none(), Task::Secret))?,
            Method::Ticket => {
                let has_tickets = self.security.keys.iter().any(|key| key.issuer.is_empty());
                let is_possible = takes_token || user.is_some() && has_tickets || password().is_some();
                is_possible.then(|| (none(), Task::Secret))?
            }
            Method::Jwt => takes_token.then(|| (none(), Task::Secret))?,
            Method::WampCra => self.cra(hello, &password()?)?,
            Method::WampScram | Method::Scram => {
                let (kdf, salt) = password().map(|it| (it.kdf, it.scram_salt()))?;
                let (exchange, extra) =
                    Exchange::begin(Dialect::of(method), hello, (kdf, &salt), self.random)?;
                (extra, Task::Scram(exchange))
            }
            Method::Cryptosign => {
                let pubkey = hello.pubkey?;
                if user.map_or(is_known, |user| !user.authorized_keys.contains(&pubkey)) {
                    return None;
                }
                let (message, extra) = cryptosign::challenge(hello, self.random);
                (extra, Task::Cryptosign { message })
            }
            Method::Anonymous | Method::Tls | Method::Cookie => return None,
        };
        let (exporter, presence) = (hello.client.exporter, hello.client.presence.clone());
        let client = Client { ip, exporter, presence, ..Client::default() };
        let hello = Hello { methods: Vec::new(), authextra: None, client, ..hello.clone() };
        let challenge = Box::new(Challenge { hello, method, task });
        Some(Outcome::Challenge { extra, challenge })
    }

    fn cra(&self, hello: &Hello, credential: &Credential) -> Option<(OwnedValue, Task)> {
        let (salt, iterations, keylen) = credential.cra_salting()?;
        let salting = Salting { salt: &salt, iterations, keylen };
        let (text, extra) = cra::challenge(hello, Some(salting), self.random, self.now.unix_ms);
        Some((extra, Task::WampCra { text }))
    }
}

/// `WELCOME.Details.authprovider` of users whom this cluster knows.
const PROVIDER: &str = "static";

const DISABLED: Refusal = Refusal::Disallowed(values::Ban::Disabled);
const FAILED: Outcome = Outcome::Refused(Refusal::Failed);
const LIMITED: Outcome = Outcome::Refused(Refusal::Limited);

/// Whether each answer to a challenge of this method may be a guess.
const fn proves_password(method: Method) -> bool {
    matches!(method, Method::Password | Method::WampCra | Method::WampScram | Method::Scram)
}

/// Whether this can be an authid.
fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
}

/// A credential for a user that does not exist. Where users differ in how their passwords are stored, so do
/// these.
fn made_up(secret: &[u8; 32], hello: &Hello, usual: Usual, method: Method) -> Credential {
    let authid = hello.authid.as_deref().unwrap_or_default().to_lowercase();
    let name = format!("{} {authid}", hello.realm);
    let seed = hmac_sha256(secret, name.as_bytes());
    let (kdf, only_scram) = match usual {
        [Some(kdf), _] if method == Method::WampCra => (kdf, false),
        [Some(_), Some(kdf)] if seed[0] % 2 == 1 => (kdf, true),
        [Some(kdf), _] => (kdf, false),
        [None, Some(kdf)] if method != Method::WampCra => (kdf, true),
        [None, _] => (USUAL_KDF, false),
    };
    Credential::made_up(kdf, only_scram, seed)
}

/// Admits an authenticated user.
fn admit(hello: &Hello, method: Method, user: User, mut authextra: Vec<(String, OwnedValue)>) -> Outcome {
    let evidence = Evidence::of_user(hello.pubkey, method, &user);
    let User { name: authid, mut groups, meta, .. } = user;
    let (mut source, mut all_groups) = (GroupSource::Record, Vec::new());
    if let Some(role) = &hello.authrole {
        if !groups.contains(role) {
            return Outcome::Refused(Refusal::NoRole);
        }
        all_groups = std::mem::replace(&mut groups, vec![role.clone()]);
        source = GroupSource::Chosen;
    }
    if let Ok(meta @ OwnedValue::Dict(_)) = OwnedValue::decode(Serializer::Json, meta.as_bytes()) {
        authextra.push(("meta".to_owned(), meta));
    }
    let authrole = role_of(&groups).to_owned();
    let (groups, all_groups) = (groups.into(), all_groups.into());
    let user = AdmittedUser {
        authid,
        authrole,
        method,
        provider: PROVIDER,
        groups,
        all_groups,
        source,
        expires_ms: None,
        extra: [].into(),
        evidence,
        is_stored: true,
    };
    Outcome::Welcome(Box::new(Admitted { user: Some(user), authextra, ..Admitted::default() }))
}
