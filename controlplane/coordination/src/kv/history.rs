//! The latest changes of keys. They are replicated, so a watch can go on at any node and after a restart.

use crate::values::{Refusal, Space, TOO_OLD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::VecDeque;

#[derive(Default, Serialize, Deserialize)]
pub struct History {
    changes: VecDeque<Change>,
    bytes: usize,
    /// All changes after this revision are kept.
    floor: u64,
}

#[derive(Serialize, Deserialize)]
pub struct Change {
    pub revision: u64,
    #[serde(default)]
    pub stamp: u64,
    pub space: Space,
    pub key: String,
    pub kind: ChangeKind,
}

#[derive(Serialize, Deserialize)]
pub enum ChangeKind {
    Put(String),
    Delete,
    Expire,
}

impl History {
    pub fn starting_after(floor: u64) -> Self {
        Self { floor, ..Self::default() }
    }

    pub fn push(&mut self, change: Change) {
        self.bytes += change.bytes();
        self.changes.push_back(change);
        while self.bytes > BYTES_MAX {
            let Some(oldest) = self.changes.pop_front() else { break };
            self.bytes = self.bytes.saturating_sub(oldest.bytes());
            self.floor = oldest.revision;
        }
    }

    pub fn purge(&mut self, realm: &str, stamp: u64) {
        self.changes.retain(|change| change.space.realm != realm || change.stamp > stamp);
        self.bytes = self.changes.iter().map(Change::bytes).sum();
    }

    pub fn after(&self, revision: u64) -> Result<impl Iterator<Item = &Change>, Refusal> {
        if revision < self.floor {
            let text =
                format!("changes up to revision {} are no longer kept: read the keys again", self.floor);
            return Err(Refusal::new(TOO_OLD, text));
        }
        Ok(self.changes.range(self.changes.partition_point(|change| change.revision <= revision)..))
    }
}

impl Change {
    pub fn bytes(&self) -> usize {
        let value = if let ChangeKind::Put(value) = &self.kind { value.len() } else { 0 };
        CHANGE_BYTES + self.space.realm.len() + self.space.namespace.len() + self.key.len() + value
    }

    pub fn describe(&self) -> Value {
        let (kind, value) = match &self.kind {
            ChangeKind::Put(value) => ("put", value.parse::<Value>().ok()),
            ChangeKind::Delete => ("delete", None),
            ChangeKind::Expire => ("expire", None),
        };
        json!({ "type": kind, "key": self.key, "value": value, "revision": self.revision })
    }
}

/// Charged for each change beside its texts.
const CHANGE_BYTES: usize = 128;
const BYTES_MAX: usize = 4 << 20;
