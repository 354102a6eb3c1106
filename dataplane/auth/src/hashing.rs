//! Passwords that take milliseconds to check, and the memory of those that were right.
//!
//! Devices often share a user, and HTTP clients send their password on each connection. So a keyed digest of
//! each right password is kept, in memory only, and the same password is not hashed again.

use super::attempts::Attempt;
use super::principal::Principal;
use super::values::{Answer, Challenge, Client, Outcome, Password, TICKETS_SINCE, debug_by_name};
use super::{Auth, FAILED, LIMITED, Now, Reaction, admit, cra};
use base::ids::ShardId;
use identity::ConnId;
use model::security::Credential;
use model::security::credential::{Kdf, hmac_sha256};
use std::time::Instant;
use subtle::ConstantTimeEq;

/// Digests that are kept. A new one replaces the one in its place.
const VERIFIED_MAX: usize = 1 << 14;

/// A password to check.
pub struct Hashing {
    shard: ShardId,
    conn: ConnId,
    challenge: Box<Challenge>,
    attempt: Attempt,
    pub(super) costly: Costly,
    password: Password,
    /// Of a password and its credential.
    digest: Option<[u8; 32]>,
    purpose: Purpose,
    /// When its turn came.
    at: Instant,
}

/// How far a request gets without hashing.
#[allow(clippy::large_enum_variant, reason = "it is only returned, never kept")]
pub(super) enum Progress {
    Done(Outcome),
    Hash { challenge: Box<Challenge>, costly: Costly, password: Password, purpose: Purpose },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Session,
    /// See [`super::values::Step::Verify`].
    Verify,
}

pub(super) enum Costly {
    Password(Credential),
    /// The client has signed this text with a key that has yet to be derived from the principal's password.
    Salted(Principal, String),
}

/// The digests of right passwords.
pub(super) struct Verified {
    key: [u8; 32],
    digests: Vec<[u8; 32]>,
}

debug_by_name!(Hashing, Verified);

impl Auth {
    pub(super) fn react(&mut self, now: Now, shard: ShardId, conn: ConnId, progress: Progress) -> Reaction {
        let (challenge, costly, password, purpose) = match progress {
            Progress::Done(outcome) => return Reaction::Answer(shard, Answer { conn, outcome }),
            Progress::Hash { challenge, costly, password, purpose } => (challenge, costly, password, purpose),
        };
        let digest = match &costly {
            Costly::Password(credential) => Some(self.verified.digest(credential, &password)),
            Costly::Salted(..) => None,
        };
        let attempt = self.attempt(&challenge.hello);
        let attempt = digest.as_ref().map_or(attempt, |digest| attempt.with_secret(digest));
        let hashing =
            Hashing { shard, conn, challenge, attempt, costly, password, digest, purpose, at: now.at };
        self.take_turn(now, Box::new(hashing))
    }

    /// Answers without hashing if that is possible by now. Call it again when a password has waited.
    pub fn take_turn(&mut self, now: Now, mut hashing: Box<Hashing>) -> Reaction {
        hashing.at = now.at;
        let is_limited = self.attempts.is_limited(now.at, hashing.attempt);
        // A quick refusal would reveal that the password is right.
        let is_verified = !is_limited
            && hashing.digest.is_some_and(|it| self.verified.has(&it))
            && self.known_user(&hashing.challenge).is_ok();
        if !is_limited && !is_verified {
            return Reaction::Hash(hashing);
        }
        let (shard, answer) = self.hashed(&hashing, is_verified);
        Reaction::Answer(shard, answer)
    }

    /// Goes on after a password was checked.
    pub fn hashed(&mut self, hashing: &Hashing, is_right: bool) -> (ShardId, Answer) {
        if self.attempts.is_limited(hashing.at, hashing.attempt) {
            return hashing.answer(LIMITED);
        }
        let Challenge { hello, method, .. } = &*hashing.challenge;
        let outcome = match &hashing.costly {
            Costly::Password(credential) => {
                // The password may have been replaced since.
                let is_right = is_right && self.credential(&hashing.challenge) == *credential;
                if let Some(digest) = hashing.digest.filter(|_| is_right) {
                    self.verified.insert(digest);
                }
                match self.known_user(&hashing.challenge) {
                    Ok(_) if !is_right => FAILED,
                    Ok(user) if hashing.purpose == Purpose::Verify => {
                        let since = (TICKETS_SINCE.to_owned(), user.tickets_since_ms.into());
                        admit(hello, *method, user, vec![since])
                    }
                    Ok(user) => admit(hello, *method, user, Vec::new()),
                    Err(refusal) => Outcome::Refused(refusal),
                }
            }
            Costly::Salted(principal, _) => {
                self.admit_principal(hello, *method, is_right.then_some(principal), Vec::new())
            }
        };
        hashing.answer(self.settle(hashing.at, hello, hashing.attempt, outcome))
    }
}

impl Hashing {
    /// Takes long. Call it on a thread of low priority.
    pub fn is_right(&self) -> bool {
        let Password { text, unescaped } = &self.password;
        match &self.costly {
            Costly::Password(credential) => {
                credential.is(text) || unescaped.as_ref().is_some_and(|text| credential.is(text))
            }
            Costly::Salted(principal, signed) => {
                principal.derived_key().is_some_and(|key| cra::verify(&key, signed, text))
            }
        }
    }

    /// The memory that [`Hashing::is_right`] takes.
    pub const fn memory_kib(&self) -> u64 {
        match self.costly {
            Costly::Password(Credential { kdf: Kdf::Argon2id { memory_kib, .. }, .. }) => memory_kib as u64,
            _ => 0,
        }
    }

    pub fn client(&self) -> &Client {
        &self.challenge.hello.client
    }

    pub const fn answer(&self, outcome: Outcome) -> (ShardId, Answer) {
        (self.shard, Answer { conn: self.conn, outcome })
    }
}

impl Verified {
    /// `key`: random.
    pub fn new(key: [u8; 32]) -> Self {
        Self { key, digests: vec![[0; 32]; VERIFIED_MAX] }
    }

    fn digest(&self, credential: &Credential, password: &Password) -> [u8; 32] {
        let bytes = rmp_serde::to_vec(&(credential, &password.text, &password.unescaped));
        hmac_sha256(&self.key, &bytes.expect("lists, texts and numbers can be written"))
    }

    fn has(&self, digest: &[u8; 32]) -> bool {
        self.digests[place(digest)].ct_eq(digest).into()
    }

    fn insert(&mut self, digest: [u8; 32]) {
        self.digests[place(&digest)] = digest;
    }
}

fn place(digest: &[u8; 32]) -> usize {
    usize::from(u16::from_le_bytes([digest[30], digest[31]])) % VERIFIED_MAX
}
