//! Stored passwords: never the text, only keys derived from it.

mod imported;

pub use imported::{HashError, Imported, Scheme};

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

/// How a key is derived from a password.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Kdf {
    /// With HMAC-SHA-256.
    Pbkdf2 { iterations: u32 },
    /// Argon2id, version 1.3, one lane.
    Argon2id { iterations: u32, memory_kib: u32 },
}

/// A password as it is stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    pub kdf: Kdf,
    /// Text, because WAMP-CRA sends it as text.
    pub salt: String,
    pub secret: Secret,
    /// Only with [`Secret::Scram`]: the keys for clients that use the text of an Argon2id hash as the key, as
    /// Autobahn and Crossbar.io do.
    #[serde(default)]
    pub text_keys: Option<ScramKeys>,
    /// The text of an [`Imported`] hash, which then decides. A release that skips this field finds a secret
    /// that no password matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Secret {
    /// The derived key. It serves every method, but a stolen one is enough to log in with WAMP-CRA.
    Key {
        key: [u8; 32],
        /// The same of the password as SCRAM prepares it, where that is another text.
        prepared: Option<[u8; 32]>,
    },
    /// The keys that verify a client, for both `password` and SCRAM. Stolen keys are not enough to log in.
    Scram(ScramKeys),
}

/// The keys of RFC 5802.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramKeys {
    pub stored: [u8; 32],
    pub server: [u8; 32],
}

/// Why a password cannot be stored.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CredentialError {
    #[error("the password has characters that SCRAM does not allow")]
    Characters,
    #[error("{0}")]
    Kdf(&'static str),
}

impl Credential {
    /// `salt`: random. `only_scram`: see [`Secret::Scram`]. This is meant to take long.
    ///
    /// # Errors
    /// The password or the parameters are not allowed.
    pub fn new(password: &str, kdf: Kdf, salt: [u8; 16], only_scram: bool) -> Result<Self, CredentialError> {
        let salt = BASE64_STANDARD.encode(salt);
        let prepared = match stringprep::saslprep(password) {
            Ok(prepared) => prepared,
            Err(_) if only_scram => return Err(CredentialError::Characters),
            // The other methods take any text.
            Err(_) => password.into(),
        };
        let prepared_key = kdf.derive(&prepared, salt.as_bytes())?;
        let mut text_keys = None;
        let secret = if only_scram {
            text_keys = matches!(kdf, Kdf::Argon2id { .. }).then(|| ScramKeys::of_text(&prepared_key));
            Secret::Scram(ScramKeys::of(&prepared_key))
        } else if prepared == password {
            Secret::Key { key: prepared_key, prepared: None }
        } else {
            Secret::Key { key: kdf.derive(password, salt.as_bytes())?, prepared: Some(prepared_key) }
        };
        Ok(Self { kdf, salt, secret, text_keys, imported: None })
    }

    /// Keeps the hash of another broker. [`Credential::kdf`] is the one of ours that costs about as much.
    ///
    /// # Errors
    /// The text is no [`Imported`] hash.
    pub fn import(text: &str) -> Result<Self, HashError> {
        let Imported { scheme, hash, .. } = Imported::parse(text)?;
        let kdf = match scheme {
            Scheme::Sha512 => Kdf::Pbkdf2 { iterations: ITERATIONS_MIN },
            Scheme::Pbkdf2Sha512 { iterations } | Scheme::WampCra { iterations } => {
                Kdf::Pbkdf2 { iterations: iterations.get().max(ITERATIONS_MIN) }
            }
            Scheme::Scram { iterations, memory_kib: 0, .. } => Kdf::Pbkdf2 { iterations: iterations.get() },
            Scheme::Scram { iterations, memory_kib, .. } => {
                Kdf::Argon2id { iterations: iterations.get(), memory_kib }
            }
            Scheme::Argon2id { iterations, memory_kib, .. } => Kdf::Argon2id { iterations, memory_kib },
        };
        let only_scram = !matches!(scheme, Scheme::WampCra { .. });
        let mut credential = Self::made_up(kdf, only_scram, hmac_sha256(text.as_bytes(), b"imported"));
        if let (Scheme::Scram { server, .. }, Ok(stored)) = (scheme, hash.try_into()) {
            credential.secret = Secret::Scram(ScramKeys { stored, server });
        }
        Ok(Self { imported: Some(text.to_owned()), ..credential })
    }

    fn imported(&self) -> Option<Imported> {
        Imported::parse(self.imported.as_deref()?).ok()
    }

    /// A fake credential that no password matches, so that neither the challenge nor the timing reveals that
    /// a user does not exist. `seed` must be secret and stable for each name.
    pub fn made_up(kdf: Kdf, only_scram: bool, seed: [u8; 32]) -> Self {
        let derive = |context: &str| hmac_sha256(&seed, context.as_bytes());
        let keys = ScramKeys { stored: derive("stored"), server: derive("server") };
        let secret = match only_scram {
            true => Secret::Scram(keys),
            false => Secret::Key { key: derive("key"), prepared: None },
        };
        let salt = BASE64_STANDARD.encode(&derive("salt")[..16]);
        Self { kdf, salt, secret, text_keys: None, imported: None }
    }

    /// The key that a client derives from the password and the server's salt.
    ///
    /// # Errors
    /// As [`Credential::new`].
    pub fn client_key(password: &str, kdf: Kdf, salt: impl AsRef<[u8]>) -> Result<[u8; 32], CredentialError> {
        kdf.derive(password, salt.as_ref())
    }

    /// See [`Secret::Scram`].
    pub const fn is_only_scram(&self) -> bool {
        matches!(self.secret, Secret::Scram(_))
    }

    /// Whether this is the password. Takes as long as [`Credential::new`], right or wrong.
    pub fn is(&self, password: &str) -> bool {
        let is_equal = |one: &[u8], other: &[u8]| bool::from(one.ct_eq(other));
        if let Some(imported) = self.imported() {
            let given = imported.derive(password);
            // A cheaper check than that of a made-up user would reveal that this one exists.
            if given.is_none() || self.kdf == (Kdf::Pbkdf2 { iterations: ITERATIONS_MIN }) {
                std::hint::black_box(self.kdf.derive(password, self.salt.as_bytes()).ok());
            }
            return given.is_some_and(|given| is_equal(&given, &imported.hash));
        }
        match &self.secret {
            Secret::Key { key, .. } => {
                self.kdf.derive(password, self.salt.as_bytes()).is_ok_and(|given| is_equal(&given, key))
            }
            Secret::Scram(keys) => {
                let prepared = stringprep::saslprep(password).unwrap_or_else(|_| password.into());
                let given = self.kdf.derive(&prepared, self.salt.as_bytes());
                given.is_ok_and(|given| is_equal(&ScramKeys::of(&given).stored, &keys.stored))
            }
        }
    }

    /// The key with which a client signs a WAMP-CRA challenge, if this password can be used for that.
    pub fn cra_key(&self) -> Option<String> {
        if let Some(Imported { scheme, hash, .. }) = self.imported() {
            return matches!(scheme, Scheme::WampCra { .. }).then(|| BASE64_STANDARD.encode(hash));
        }
        match (&self.secret, self.kdf) {
            (Secret::Key { key, .. }, Kdf::Pbkdf2 { .. }) => Some(BASE64_STANDARD.encode(key)),
            _ => None,
        }
    }

    /// The salt, iterations and length with which a client derives [`Credential::cra_key`], if there is one.
    pub fn cra_salting(&self) -> Option<(String, NonZeroU32, usize)> {
        match (self.imported(), &self.secret, self.kdf) {
            (Some(Imported { scheme: Scheme::WampCra { iterations }, salt, hash }), ..) => {
                Some((String::from_utf8(salt).ok()?, iterations, hash.len()))
            }
            (None, Secret::Key { key, .. }, Kdf::Pbkdf2 { iterations }) => {
                Some((self.salt.clone(), NonZeroU32::new(iterations)?, key.len()))
            }
            _ => None,
        }
    }

    pub fn scram_salt(&self) -> Vec<u8> {
        match self.imported() {
            Some(Imported { scheme: Scheme::Scram { .. }, salt, .. }) => salt,
            _ => self.salt.clone().into_bytes(),
        }
    }

    pub fn scram_keys(&self) -> ScramKeys {
        match &self.secret {
            Secret::Key { key, prepared } => ScramKeys::of(prepared.as_ref().unwrap_or(key)),
            Secret::Scram(keys) => *keys,
        }
    }

    /// As [`Credential::scram_keys`], for clients that speak SCRAM as Autobahn does: they do not prepare the
    /// password, and take the text of an Argon2id hash for the key.
    pub fn autobahn_scram_keys(&self) -> ScramKeys {
        match (&self.secret, self.kdf) {
            (Secret::Key { key, .. }, Kdf::Pbkdf2 { .. }) => ScramKeys::of(key),
            (Secret::Key { key, .. }, Kdf::Argon2id { .. }) => ScramKeys::of_text(key),
            (Secret::Scram(keys), _) => self.text_keys.unwrap_or(*keys),
        }
    }
}

/// The form in which SCRAM signs names. `None` if it does not allow one of the characters.
pub fn prepared_name(name: &str) -> Option<String> {
    stringprep::saslprep(name).ok().map(Into::into)
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential").field("kdf", &self.kdf).finish_non_exhaustive()
    }
}

impl Kdf {
    /// Checks the bounds of the hashing cost: a stored password must not be cheap to guess, and none may keep
    /// a thread busy for seconds.
    ///
    /// # Errors
    /// The parameters are not allowed.
    pub fn check(self) -> Result<(), CredentialError> {
        let (is_allowed, text) = match self {
            Self::Pbkdf2 { iterations } => {
                let is_allowed = (ITERATIONS_MIN..=1_000_000).contains(&iterations);
                (is_allowed, "PBKDF2 takes 4,096 to 1,000,000 iterations")
            }
            Self::Argon2id { iterations, memory_kib } => (
                (1..=16).contains(&iterations) && (8..=1 << 18).contains(&memory_kib),
                "Argon2id takes 1 to 16 iterations and 8 KiB to 256 MiB",
            ),
        };
        if is_allowed { Ok(()) } else { Err(CredentialError::Kdf(text)) }
    }

    fn derive(self, password: &str, salt: &[u8]) -> Result<[u8; 32], CredentialError> {
        self.check()?;
        let mut key = [0; 32];
        match self {
            Self::Pbkdf2 { iterations } => {
                let iterations = NonZeroU32::new(iterations).expect("checked above");
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password.as_bytes(), &mut key);
            }
            Self::Argon2id { iterations, memory_kib } => {
                let params = Params::new(memory_kib, iterations, 1, Some(32));
                let params = params.map_err(|_| CredentialError::Kdf("Argon2id refused the parameters"))?;
                Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
                    .hash_password_into(password.as_bytes(), salt, &mut key)
                    .map_err(|_| CredentialError::Kdf("Argon2id refused the password"))?;
            }
        }
        Ok(key)
    }
}

impl ScramKeys {
    fn of_text(salted: &[u8; 32]) -> Self {
        Self::of(BASE64_STANDARD_NO_PAD.encode(salted).as_bytes())
    }

    /// From the salted password.
    fn of(salted: &[u8]) -> Self {
        let stored = digest::digest(&digest::SHA256, &hmac_sha256(salted, b"Client Key"));
        let stored = stored.as_ref().try_into().expect("SHA-256 gives 32 bytes");
        Self { stored, server: hmac_sha256(salted, b"Server Key") }
    }
}

pub fn hmac_sha256(key: &[u8], message: &[u8]) -> [u8; 32] {
    let signed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    signed.as_ref().try_into().expect("SHA-256 gives 32 bytes")
}

/// Of PBKDF2.
const ITERATIONS_MIN: u32 = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    const PBKDF2: Kdf = Kdf::Pbkdf2 { iterations: 4_096 };
    const ARGON2: Kdf = Kdf::Argon2id { iterations: 1, memory_kib: 64 };

    #[test]
    fn only_the_password_itself_is_right() {
        for kdf in [PBKDF2, ARGON2] {
            for only_scram in [false, true] {
                let stored = Credential::new("secret ª", kdf, [1; 16], only_scram).unwrap();
                assert!(stored.is("secret ª"));
                assert!(!stored.is("secret") && !stored.is(""));
                assert_eq!(stored.cra_key().is_some(), !only_scram && kdf == PBKDF2);
                assert!(!format!("{stored:?}").contains(&stored.salt));
            }
        }
    }

    /// By mosquitto_passwd 2.0, the reference implementation of Argon2, and Python's hashlib.
    const HASHES: [(&str, &str); 4] = [
        (
            "$6$crPXQvFD15wXHqGH$NoYpY+g55y/D6Zmkwb7NfRarr0fBEfFd/cVmj/Vjs5wOJ72w5WpoBh77vHkY2LkN5Gm+8j8zasik\
             7bijgYPdKQ==",
            "password 6",
        ),
        (
            "$7$101$emE8d4vcLfrxlGkx$fOHpmVEQz/oZGLJvt5OQln6LyBSqgzTE2xNc94xgiOpzQ3iqt5OQIMe3lFHr6lfw1Qjiw2gU\
             9GiGEH6xiqcoDw==",
            "pässword 7",
        ),
        (
            "$argon2id$v=19$m=64,t=1,p=2$MDEyMzQ1Njc4OWFiY2RlZg$ygx24VC5UMmzlD1YNsvYxlCFdvvOJzQQGxGa3nl1lZlsO\
             2CL2diiG7vx5Q4y4qf/UDI0vCn+0vrXgMJdFod8xA",
            "password a",
        ),
        ("$wampcra$100$c2FsdDEyMw$EX1Y3Q9BMM2oGLxsGqDgFQ==", "secret"),
    ];

    #[test]
    fn imported_hashes_match_their_passwords_and_none_in_an_older_release() {
        for (hash, password) in HASHES {
            let stored = Credential::import(hash).unwrap();
            assert!(stored.is(password) && !stored.is("other") && !stored.is(hash), "{hash}");
            assert_eq!(stored.cra_salting().is_some(), hash.starts_with("$wampcra$"));
            for bytes in [rmp_serde::to_vec(&stored), rmp_serde::to_vec_named(&stored)] {
                assert_eq!(rmp_serde::from_slice::<Credential>(&bytes.unwrap()).unwrap(), stored);
            }
            assert!(!Credential { imported: None, ..stored }.is(password));
        }
    }

    #[test]
    fn damaged_and_endless_hashes_are_refused() {
        let [six, seven, argon2, _] = HASHES.map(|(hash, _)| hash);
        for (text, error) in [
            ("plain".to_owned(), HashError::Scheme),
            (six[..40].to_owned(), HashError::Form),
            (seven.replace("$101$", "$0$"), HashError::Cost),
            (seven.replace("$101$", "$4000000000$"), HashError::Cost),
            (argon2.replace("m=64", "m=4000000"), HashError::Cost),
            (argon2.replace("p=2", "p=4000000000"), HashError::Cost),
        ] {
            assert_eq!(Credential::import(&text), Err(error), "{text}");
        }
    }

    #[test]
    fn all_forms_give_the_same_scram_keys() {
        let keys =
            |only_scram| Credential::new("pässword ª", PBKDF2, [2; 16], only_scram).unwrap().scram_keys();
        assert!(keys(false) == keys(true));
        for kdf in [PBKDF2, ARGON2] {
            let keys = |only_scram| {
                Credential::new("secret", kdf, [2; 16], only_scram).unwrap().autobahn_scram_keys()
            };
            assert!(keys(false) == keys(true), "{kdf:?}");
        }
    }

    #[test]
    fn the_keys_are_those_of_rfc_7677() {
        // Its example: user "user", password "pencil".
        let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let keys = ScramKeys::of(&PBKDF2.derive("pencil", &salt).unwrap());
        let message = "n=user,r=rOprNGfwEbeRWgbNEkqO,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                       s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,\
                       r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &keys.server), message.as_bytes());
        assert_eq!(BASE64_STANDARD.encode(signature), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn cheap_and_endless_parameters_are_refused() {
        for kdf in [
            Kdf::Pbkdf2 { iterations: 1 },
            Kdf::Pbkdf2 { iterations: u32::MAX },
            Kdf::Argon2id { iterations: 0, memory_kib: 64 },
            Kdf::Argon2id { iterations: 1, memory_kib: u32::MAX },
        ] {
            assert!(Credential::new("a", kdf, [0; 16], false).is_err(), "{kdf:?}");
        }
    }
}
