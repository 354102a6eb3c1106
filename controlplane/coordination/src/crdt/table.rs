//! This node's copy of the `crdt` store, by path: `"{realm} {namespace} {key}"`.
//!
//! Invariants: a path is live or dead, never both; `ends` lists the live ones with a time to live, `purges`
//! all dead ones; watches hear of every change of the live ones.

use crate::quota::Quota;
use crate::streams::Streams;
use crate::values::Refusal;
use base::deadlines::Deadlines;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use store::entry::Entry;

#[derive(Default)]
pub struct Table {
    live: BTreeMap<String, Entry>,
    /// Deleted and expired entries, without their values.
    dead: BTreeMap<String, Entry>,
    ends: Deadlines<String, u64>,
    purges: Deadlines<String, u64>,
    quota: Quota<REALM_BYTES_MAX, BYTES_MAX>,
    pub watches: Streams,
}

impl Table {
    pub fn live(&self) -> &BTreeMap<String, Entry> {
        &self.live
    }

    pub fn paths(&self) -> Vec<String> {
        self.live.keys().chain(self.dead.keys()).cloned().collect()
    }

    /// 0 for an unknown path.
    pub fn stamp(&self, path: &str) -> u64 {
        self.live.get(path).or_else(|| self.dead.get(path)).map_or(0, |entry| entry.stamp)
    }

    pub fn bytes_of(&self, realm: &str) -> usize {
        self.quota.bytes_of(realm)
    }

    /// A write that needs no more room is always allowed.
    pub fn check_room(&self, path: &str, entry: &Entry) -> Result<(), Refusal> {
        match size(path, entry).saturating_sub(self.live.get(path).map_or(0, |old| size(path, old))) {
            0 => Ok(()),
            more => self.quota.check(realm_of(path), more, "crdt keys"),
        }
    }

    /// Replaces an entry; none forgets it.
    pub fn set(&mut self, path: &str, entry: Option<Entry>, wall_ms: u64) {
        let old = self.remove(path);
        match entry {
            Some(entry) if entry.json.is_some() && entry.end_ms.is_none_or(|end| end > wall_ms) => {
                if old.as_ref() != Some(&entry) {
                    self.watches.note(path, || change("put", path, &entry));
                }
                self.quota.add(realm_of(path), size(path, &entry));
                if let Some(end) = entry.end_ms {
                    self.ends.insert(end, path.to_owned());
                }
                self.live.insert(path.to_owned(), entry);
            }
            entry => {
                let dead = entry.map(|entry| Entry { json: None, ..entry });
                if let Some(old) = old {
                    let last = dead.clone().unwrap_or(Entry { json: None, ..old });
                    let kind = if last.end_ms.is_some() { "expire" } else { "delete" };
                    self.watches.note(path, || change(kind, path, &last));
                }
                if let Some(dead) = dead {
                    self.purges.insert(purge_ms(&dead), path.to_owned());
                    self.dead.insert(path.to_owned(), dead);
                }
            }
        }
    }

    pub fn expire(&mut self, wall_ms: u64) {
        while let Some(path) = self.ends.peek_due(wall_ms).cloned() {
            self.set(&path, self.live.get(&path).cloned(), wall_ms);
        }
    }

    pub fn next_end_ms(&self) -> Option<u64> {
        self.ends.earliest()
    }

    /// A node of a later `rank` waits longer, so that usually only one purges an entry.
    pub fn next_purge_ms(&self, rank: usize) -> Option<u64> {
        let due_ms = self.purges.earliest()?;
        let is_full = self.dead.len() > DEAD_MAX + rank * DEAD_PER_RANK;
        Some(if is_full { 0 } else { due_ms.saturating_add(rank as u64 * EXPIRED_KEPT_MS) })
    }

    /// Forgets the dead entry that is due first.
    pub fn purge(&mut self) -> Option<(String, Entry)> {
        self.dead.remove_entry(&self.purges.pop_due(u64::MAX)?.0)
    }

    /// Returns the entry if it was live.
    fn remove(&mut self, path: &str) -> Option<Entry> {
        if let Some((path, dead)) = self.dead.remove_entry(path) {
            self.purges.remove(purge_ms(&dead), path);
        }
        let (path, old) = self.live.remove_entry(path)?;
        self.quota.subtract(realm_of(&path), size(&path, &old));
        if let Some(end) = old.end_ms {
            self.ends.remove(end, path);
        }
        Some(old)
    }
}

pub fn value_of(entry: &Entry) -> Option<Value> {
    serde_json::from_str(entry.json.as_deref()?).ok()
}

fn change(kind: &str, path: &str, entry: &Entry) -> Value {
    let key = path.splitn(3, ' ').last();
    json!({ "type": kind, "key": key, "value": value_of(entry), "revision": entry.stamp })
}

fn realm_of(path: &str) -> &str {
    path.split(' ').next().unwrap_or_default()
}

fn size(path: &str, entry: &Entry) -> usize {
    entry.json.as_ref().map_or(0, |json| ENTRY_BYTES + path.len() + json.len())
}

fn purge_ms(dead: &Entry) -> u64 {
    dead.end_ms.map_or(dead.stamp / 1_000 + DELETED_KEPT_MS, |end| end.saturating_add(EXPIRED_KEPT_MS))
}

pub const REALM_BYTES_MAX: usize = 64 << 20;
const BYTES_MAX: usize = 256 << 20;
/// Counted for each key besides its path and value.
const ENTRY_BYTES: usize = 128;
/// For this long a deletion also beats earlier writes that it has not seen.
const DELETED_KEPT_MS: u64 = 24 * 3_600 * 1_000;
/// Short, because the value stays on disk until it is purged.
const EXPIRED_KEPT_MS: u64 = 10_000;
/// Dead entries beyond which the oldest are purged early.
const DEAD_MAX: usize = 100_000;
const DEAD_PER_RANK: usize = 1_024;
