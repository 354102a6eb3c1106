//! Passwords on their way from an order to a stored [`Credential`].
//!
//! Deriving keys takes long, so an order that has a password is planned twice: first to learn what is to be
//! derived, then again with the outcome.

use crate::data::Data;
use crate::refusal::Refusal;
use model::security::credential::Kdf;
use model::security::{Credential, User};
use procedures::types::{self, KdfName, KdfParameters, PasswordProtocol};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

/// How passwords of a realm are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PasswordOptions {
    /// For SCRAM only: whoever steals it cannot log in.
    pub only_scram: bool,
    pub kdf: Kdf,
}

/// Long work on a password, to be done on another thread.
#[derive(Clone, PartialEq, Eq)]
pub enum Job {
    Derive { password: String, options: PasswordOptions, renewal: Option<Box<Renewal>> },
    Check { password: String, credential: Box<Credential> },
    Random,
}

/// A stored user's credential, for comparing when its password is given again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Renewal {
    /// Kept if the password and its options are the same.
    credential: Option<Credential>,
    /// Follows from the stored user, so nodes that load the same password store the same.
    salt: blake3::Hash,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Outcome {
    Derived(Result<Credential, String>),
    /// Whether the password was right, and of which credential.
    Checked(bool, Box<Credential>),
    Random([u8; 32]),
}

/// The work that an order needs, by a name of its own.
#[derive(Clone, Default, Debug)]
pub struct Secrets {
    done: BTreeMap<String, Outcome>,
    wanted: BTreeMap<String, Job>,
    renewals: BTreeMap<String, Box<Renewal>>,
}

impl Default for PasswordOptions {
    fn default() -> Self {
        Self { only_scram: false, kdf: Kdf::Pbkdf2 { iterations: ITERATIONS } }
    }
}

impl PasswordOptions {
    /// `{"protocol": "cra"|"scram", "params": {"kdf", "iterations", "memory"}}`; what is missing is that of
    /// `self`.
    pub fn with(self, value: Value) -> Result<Self, Refusal> {
        let mut data = Data::new("password_opts", value)?;
        let protocol = data.text("protocol", WORD_BYTES_MAX)?;
        let only_scram = match protocol.as_deref() {
            None | Some("") => self.only_scram,
            Some("cra") => false,
            Some("scram") => true,
            Some(_) => return Err(Refusal::invalid_value("protocol is \"cra\" or \"scram\"")),
        };
        let params = data.take("params").unwrap_or_else(|| json!({}));
        data.end()?;
        let mut params = Data::new("params", params)?;
        // Each password gets a random salt.
        params.take("salt");
        let (kdf, count) = (params.text("kdf", WORD_BYTES_MAX)?, params.number("iterations")?);
        let memory = params.number("memory")?;
        params.end()?;
        let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let (name, before) = match self.kdf {
            Kdf::Pbkdf2 { iterations } => (PBKDF2, (iterations, ARGON2_MEMORY_KIB)),
            Kdf::Argon2id { iterations, memory_kib } => (ARGON2, (iterations, memory_kib)),
        };
        let kdf = kdf.filter(|kdf| !kdf.is_empty()).unwrap_or_else(|| name.to_owned());
        let count = |default| count.map_or(if kdf == name { before.0 } else { default }, narrow);
        let kdf = match kdf.as_str() {
            PBKDF2 => Kdf::Pbkdf2 { iterations: count(ITERATIONS) },
            ARGON2 if !only_scram => {
                return Err(Refusal::invalid_value("argon2id13 goes with protocol \"scram\""));
            }
            ARGON2 => Kdf::Argon2id {
                iterations: count(ARGON2_ITERATIONS),
                memory_kib: memory.map_or(before.1, narrow),
            },
            _ => return Err(Refusal::invalid_value("kdf is \"pbkdf2\" or \"argon2id13\"")),
        };
        kdf.check().map_err(|error| Refusal::property_range_limit(error.to_string()))?;
        Ok(Self { only_scram, kdf })
    }

    /// These options for a user's next password, unless they would store it less safely than the last one.
    pub fn after(self, last: Option<&Credential>) -> Self {
        let is_safer =
            |last: &&Credential| last.is_only_scram() && last.imported.is_none() && !self.only_scram;
        last.filter(is_safer).map_or(self, Self::of)
    }

    pub fn of(credential: &Credential) -> Self {
        Self { only_scram: credential.is_only_scram(), kdf: credential.kdf }
    }

    pub fn show(self) -> types::PasswordOptions {
        let (kdf, iterations, memory) = match self.kdf {
            Kdf::Pbkdf2 { iterations } => (KdfName::Pbkdf2, iterations, None),
            Kdf::Argon2id { iterations, memory_kib } => (KdfName::Argon2id13, iterations, Some(memory_kib)),
        };
        let protocol = if self.only_scram { PasswordProtocol::Scram } else { PasswordProtocol::Cra };
        types::PasswordOptions { protocol, params: KdfParameters { kdf, iterations, memory } }
    }
}

impl Secrets {
    /// Makes [`Secrets::derive`] keep this user's credential if it fits.
    pub fn renew(&mut self, realm: &str, user: User) {
        let before = user
            .password
            .as_ref()
            .map_or_else(|| user.tickets_since_ms.to_string(), |stored| stored.salt.clone());
        let salt = blake3::hash(format!("{realm} {before} {}", user.name).as_bytes());
        self.renewals.insert(user.name, Box::new(Renewal { credential: user.password, salt }));
    }

    /// The credential for a password; none: it is yet to be derived. `name`: of the user, in this order.
    pub fn derive(
        &mut self,
        name: &str,
        password: String,
        options: PasswordOptions,
    ) -> Result<Option<Credential>, Refusal> {
        if let Some(Outcome::Derived(credential)) = self.done.get(name) {
            return credential.clone().map(Some).map_err(Refusal::invalid_value);
        }
        if password.len() > PASSWORD_BYTES_MAX {
            let text = format!("a password has at most {PASSWORD_BYTES_MAX} bytes");
            return Err(Refusal::property_range_limit(text));
        }
        let renewal = self.renewals.remove(name);
        self.wanted.insert(name.to_owned(), Job::Derive { password, options, renewal });
        Ok(None)
    }

    /// Whether this is the user's password; none: that is yet to be found out.
    pub fn check(&mut self, name: &str, password: String, credential: &Credential) -> Option<bool> {
        let name = format!("{name} old");
        match self.done.get(&name) {
            Some(Outcome::Checked(is_right, checked)) if **checked == *credential => Some(*is_right),
            _ => {
                let credential = Box::new(credential.clone());
                self.wanted.insert(name, Job::Check { password, credential });
                None
            }
        }
    }

    /// Random bytes for this purpose; none: they are yet to be drawn.
    pub fn random(&mut self, purpose: &str) -> Option<[u8; 32]> {
        let name = format!(" {purpose}");
        if let Some(Outcome::Random(bytes)) = self.done.get(&name) {
            return Some(*bytes);
        }
        self.wanted.insert(name, Job::Random);
        None
    }

    /// Whether the order will be planned again.
    pub fn is_waiting(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// The jobs to run before the order can be planned again.
    pub fn take_wanted(&mut self) -> BTreeMap<String, Job> {
        std::mem::take(&mut self.wanted)
    }

    pub fn add(&mut self, outcomes: impl IntoIterator<Item = (String, Outcome)>) {
        self.done.extend(outcomes);
    }
}

impl Job {
    /// Takes long. `random`: used once, and secret.
    pub fn run(self, random: [u8; 32]) -> Outcome {
        match self {
            Self::Derive { password, options, renewal } => {
                let random = renewal.as_ref().map_or(random, |renewal| renewal.salt.into());
                let fits =
                    |stored: &Credential| PasswordOptions::of(stored) == options && stored.is(&password);
                if let Some(stored) = renewal.and_then(|renewal| renewal.credential).filter(fits) {
                    return Outcome::Derived(Ok(stored));
                }
                let salt = *random.first_chunk().expect("16 are fewer than 32");
                let credential = Credential::new(&password, options.kdf, salt, options.only_scram);
                Outcome::Derived(credential.map_err(|error| error.to_string()))
            }
            Self::Check { password, credential } => Outcome::Checked(credential.is(&password), credential),
            Self::Random => Outcome::Random(random),
        }
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Job")
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Outcome")
    }
}

pub const PBKDF2: &str = "pbkdf2";
pub const ARGON2: &str = "argon2id13";
/// Defaults of new passwords.
const ITERATIONS: u32 = 10_000;
const ARGON2_ITERATIONS: u32 = 3;
const ARGON2_MEMORY_KIB: u32 = 4_096;
pub const PASSWORD_BYTES_MAX: usize = 254;
const WORD_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_read_back_and_have_bounds() {
        let with = |value| PasswordOptions::default().with(value);
        assert_eq!(with(json!({})), Ok(PasswordOptions::default()));
        let scram = with(json!({"protocol": "scram", "params": {"kdf": "argon2id13"}})).unwrap();
        assert!(scram.only_scram && matches!(scram.kdf, Kdf::Argon2id { .. }));
        assert_eq!(with(json!(scram.show())), Ok(scram));
        assert_eq!(scram.with(json!({})), Ok(scram));
        for bad in [
            json!({"protocol": "md5"}),
            json!({"params": {"kdf": "argon2id13"}}),
            json!({"params": {"iterations": 1}}),
            json!({"params": {"iterations": -1}}),
            json!({"params": {"iterations": 1u64 << 40}}),
            json!({"shoe": 1}),
        ] {
            assert!(with(bad.clone()).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_password_is_derived_once_and_never_shown() {
        let mut secrets = Secrets::default();
        let password = || "hunter22".to_owned();
        assert_eq!(secrets.derive("a", password(), PasswordOptions::default()), Ok(None));
        assert!(!format!("{secrets:?}").contains("hunter22"));
        let wanted = secrets.take_wanted();
        secrets.add(wanted.into_iter().map(|(name, job)| (name, job.run([1; 32]))));
        let credential = secrets.derive("a", password(), PasswordOptions::default()).unwrap().unwrap();
        assert_eq!(secrets.check("a", password(), &credential), None);
        let wanted = secrets.take_wanted();
        secrets.add(wanted.into_iter().map(|(name, job)| (name, job.run([1; 32]))));
        assert_eq!(secrets.check("a", password(), &credential), Some(true));
        assert!(secrets.derive("b", "x".repeat(255), PasswordOptions::default()).is_err());
    }
}
