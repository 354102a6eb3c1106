//! Bounds the size of a replicated table, overall and by realm. The bounds are constants, because all
//! replicas must refuse the same commands.

use crate::values::{FULL, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Default, Serialize, Deserialize)]
pub struct Quota<const REALM_BYTES_MAX: usize, const BYTES_MAX: usize> {
    bytes: usize,
    realms: BTreeMap<String, usize>,
}

impl<const REALM_BYTES_MAX: usize, const BYTES_MAX: usize> Quota<REALM_BYTES_MAX, BYTES_MAX> {
    pub fn check(&self, realm: &str, more_bytes: usize, subject: &str) -> Result<(), Refusal> {
        let (scope, bytes_max) = if self.bytes_of(realm) + more_bytes > REALM_BYTES_MAX {
            ("this realm", REALM_BYTES_MAX)
        } else if self.bytes + more_bytes > BYTES_MAX {
            ("all realms", BYTES_MAX)
        } else {
            return Ok(());
        };
        Err(Refusal::new(FULL, format!("the {subject} of {scope} would exceed {} MiB", bytes_max >> 20)))
    }

    pub fn add(&mut self, realm: &str, bytes: usize) {
        self.bytes += bytes;
        *self.realms.entry(realm.to_owned()).or_default() += bytes;
    }

    pub fn subtract(&mut self, realm: &str, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        match self.realms.get_mut(realm) {
            Some(used) if *used > bytes => *used -= bytes,
            _ => _ = self.realms.remove(realm),
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn bytes_of(&self, realm: &str) -> usize {
        self.realms.get(realm).copied().unwrap_or(0)
    }
}
