//! The answer of an authenticator, in the form that Crossbar.io gave it.

use super::cryptosign::unhex;
use super::is_name;
use super::values::debug_by_name;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use codec::wamp::OwnedValue;
use model::security::credential::{Credential, Kdf, ScramKeys, Secret};
use ring::pbkdf2;
use std::num::NonZeroU32;
use std::sync::Arc;

/// A user returned by a dynamic authenticator: a dictionary with at least its `role`.
#[derive(Clone)]
pub(super) struct Principal(Arc<OwnedValue>);

debug_by_name!(Principal);

/// How a client of WAMP-CRA derives its key from the password.
pub(super) struct Salting<'a> {
    pub salt: &'a str,
    pub iterations: NonZeroU32,
    pub keylen: usize,
}

impl Principal {
    /// `None` unless the answer is a clear yes. Text stands for the role.
    pub fn read(answer: OwnedValue) -> Option<Self> {
        let principal = Self(Arc::new(match answer {
            role @ OwnedValue::Str(_) => OwnedValue::dict([("role", role)]),
            other => other,
        }));
        let is_clear = is_name(principal.role())
            && principal.get("authid").is_none_or(|authid| authid.as_str().is_some_and(is_name))
            && principal.get("realm").is_none_or(|realm| realm.as_str().is_some());
        is_clear.then_some(principal)
    }

    pub fn get(&self, key: &str) -> Option<&OwnedValue> {
        self.0.get(key).filter(|value| !value.is_null())
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    fn number(&self, key: &str) -> Option<u32> {
        self.get(key)?.as_whole()?.try_into().ok()
    }

    pub fn key(&self, key: &str) -> Option<[u8; 32]> {
        unhex(self.text(key)?)?.try_into().ok()
    }

    pub fn role(&self) -> &str {
        self.text("role").unwrap_or_default()
    }

    pub fn salting(&self) -> Option<Salting<'_>> {
        let iterations = NonZeroU32::new(self.number("iterations").filter(|it| *it <= ITERATIONS_MAX)?)?;
        let keylen = self.number("keylen").filter(|it| KEY_BYTES.contains(it))? as usize;
        Some(Salting { salt: self.text("salt")?, iterations, keylen })
    }

    /// The key for WAMP-CRA if `secret` is the password itself. Takes long.
    pub fn derived_key(&self) -> Option<String> {
        let Salting { salt, iterations, keylen } = self.salting()?;
        let (password, mut key) = (self.text("secret").filter(|it| !it.is_empty())?, vec![0; keylen]);
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            salt.as_bytes(),
            password.as_bytes(),
            &mut key,
        );
        Some(BASE64_STANDARD.encode(key))
    }

    /// The keys for SCRAM, and their salt.
    pub fn scram(&self) -> Option<(Credential, Vec<u8>)> {
        let iterations = self.number("iterations")?;
        let kdf = match self.text("kdf")? {
            "pbkdf2" => Kdf::Pbkdf2 { iterations },
            "argon2id-13" | "argon2id13" => Kdf::Argon2id { iterations, memory_kib: self.number("memory")? },
            _ => return None,
        };
        let secret =
            Secret::Scram(ScramKeys { stored: self.key("stored-key")?, server: self.key("server-key")? });
        let credential = Credential { kdf, salt: String::new(), secret, text_keys: None, imported: None };
        Some((credential, unhex(self.text("salt")?)?))
    }
}

const ITERATIONS_MAX: u32 = 1_000_000;
const KEY_BYTES: std::ops::RangeInclusive<u32> = 8..=64;
