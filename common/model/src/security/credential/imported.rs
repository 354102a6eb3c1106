//! Password hashes that other brokers have made, in their text form.
//!
//! ```text
//! $6$SALT$HASH                                   mosquitto: SHA-512 of password and salt
//! $7$ITERATIONS$SALT$HASH                        mosquitto: PBKDF2 with HMAC-SHA-512
//! $argon2id$v=19$m=KIB,t=PASSES,p=LANES$SALT$HASH
//! $wampcra$ITERATIONS$SALT$KEY                   a salted WAMP-CRA secret; the salt is text
//! $scram$ITERATIONS$KIB$SALT$STORED$SERVER       SCRAM keys of Autobahn; with 0 KiB by PBKDF2, else Argon2id
//! ```
//! Salts, hashes and keys are in Base64, with or without padding.

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use ring::{digest, pbkdf2};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

#[derive(Clone, PartialEq, Eq)]
pub struct Imported {
    pub scheme: Scheme,
    pub salt: Vec<u8>,
    /// For SCRAM, the stored key.
    pub hash: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Sha512,
    Pbkdf2Sha512 { iterations: NonZeroU32 },
    Argon2id { iterations: u32, memory_kib: u32, lanes: u32 },
    WampCra { iterations: NonZeroU32 },
    Scram { iterations: NonZeroU32, memory_kib: u32, server: [u8; 32] },
}

/// Why a text is no hash that can be stored. It never quotes the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HashError {
    #[error("a password hash begins with $6$, $7$, $argon2id$v=19$, $wampcra$ or $scram$")]
    Scheme,
    #[error("the password hash is cut short or damaged")]
    Form,
    #[error(
        "a password hash may take 1 to {ITERATIONS_MAX} iterations of PBKDF2, or 1 to {PASSES_MAX} passes of \
         Argon2id over {MEMORY_KIB_MAX} KiB in {LANES_MAX} lanes"
    )]
    Cost,
}

impl Imported {
    /// # Errors
    /// The text has none of the forms above, or checking a password would take too long.
    pub fn parse(text: &str) -> Result<Self, HashError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(HashError::Form);
        }
        let parts: Vec<_> = text.split('$').collect();
        let (scheme, salt, hash) = match parts[..] {
            ["", "6", salt, hash] => (Scheme::Sha512, salt, hash),
            ["", "7", count, salt, hash] => {
                (Scheme::Pbkdf2Sha512 { iterations: iterations(count)? }, salt, hash)
            }
            ["", "argon2id", "v=19", costs, salt, hash] => (argon2_costs(costs)?, salt, hash),
            ["", "wampcra", count, salt, key] => {
                (Scheme::WampCra { iterations: iterations(count)? }, salt, key)
            }
            ["", "scram", count, memory, salt, stored, server] => {
                let server = bytes(server, 32..=32)?.try_into().map_err(|_| HashError::Form)?;
                let (iterations, memory_kib) = (iterations(count)?, number(memory)?);
                if memory_kib > MEMORY_KIB_MAX {
                    return Err(HashError::Cost);
                }
                (Scheme::Scram { iterations, memory_kib, server }, salt, stored)
            }
            ["", "6" | "7" | "wampcra" | "scram", ..] | ["", "argon2id", "v=19", ..] => {
                return Err(HashError::Form);
            }
            _ => return Err(HashError::Scheme),
        };
        let (salt_bytes_min, hash_bytes) = match scheme {
            Scheme::Sha512 | Scheme::Pbkdf2Sha512 { .. } => (1, 64..=64),
            Scheme::Argon2id { .. } => (8, 16..=128),
            Scheme::WampCra { .. } => (1, 8..=128),
            Scheme::Scram { .. } => (8, 32..=32),
        };
        let salt = bytes(salt, salt_bytes_min..=SALT_BYTES_MAX)?;
        if matches!(scheme, Scheme::WampCra { .. }) && str::from_utf8(&salt).is_err() {
            return Err(HashError::Form);
        }
        Ok(Self { scheme, salt, hash: bytes(hash, hash_bytes)? })
    }

    /// The hash of a password. None for SCRAM, whose usual parameters cost seconds: its clients do that work.
    pub(super) fn derive(&self, password: &str) -> Option<Vec<u8>> {
        let (password, salt, mut out) = (password.as_bytes(), &self.salt[..], vec![0; self.hash.len()]);
        let (iterations, memory_kib, lanes) = match self.scheme {
            Scheme::Sha512 => {
                return Some(digest::digest(&digest::SHA512, &[password, salt].concat()).as_ref().to_vec());
            }
            Scheme::Pbkdf2Sha512 { iterations } => {
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, iterations, salt, password, &mut out);
                return Some(out);
            }
            Scheme::WampCra { iterations } => {
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password, &mut out);
                return Some(out);
            }
            Scheme::Argon2id { iterations, memory_kib, lanes } => (iterations, memory_kib, lanes),
            Scheme::Scram { .. } => return None,
        };
        let params = Params::new(memory_kib, iterations, lanes, Some(out.len())).ok()?;
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        argon2.hash_password_into(password, salt, &mut out).ok().map(|()| out)
    }
}

fn argon2_costs(text: &str) -> Result<Scheme, HashError> {
    let mut parts = text.split(',');
    let mut next =
        |key: &str| number(parts.next().and_then(|it| it.strip_prefix(key)).ok_or(HashError::Form)?);
    let (memory_kib, iterations, lanes) = (next("m=")?, next("t=")?, next("p=")?);
    if parts.next().is_some() {
        return Err(HashError::Form);
    }
    let fits = (1..=PASSES_MAX).contains(&iterations)
        && (1..=LANES_MAX).contains(&lanes)
        && (8 * lanes..=MEMORY_KIB_MAX).contains(&memory_kib);
    if fits { Ok(Scheme::Argon2id { iterations, memory_kib, lanes }) } else { Err(HashError::Cost) }
}

fn iterations(text: &str) -> Result<NonZeroU32, HashError> {
    NonZeroU32::new(number(text)?).filter(|count| count.get() <= ITERATIONS_MAX).ok_or(HashError::Cost)
}

fn number(text: &str) -> Result<u32, HashError> {
    text.parse().map_err(|_| HashError::Form)
}

fn bytes(text: &str, lengths: RangeInclusive<usize>) -> Result<Vec<u8>, HashError> {
    let decoded = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok();
    decoded.filter(|bytes| lengths.contains(&bytes.len())).ok_or(HashError::Form)
}

const TEXT_BYTES_MAX: usize = 1_024;
const SALT_BYTES_MAX: usize = 256;
/// The bounds of the passwords that we hash ourselves.
const ITERATIONS_MAX: u32 = 1_000_000;
const PASSES_MAX: u32 = 16;
const MEMORY_KIB_MAX: u32 = 1 << 18;
const LANES_MAX: u32 = 16;
