//! The replicated keys. A transaction checks all its conditions and its size before it changes anything.

use crate::kv::history::{Change, ChangeKind, History};
use crate::ledger::{Ledger, Notice, Timed};
use crate::quota::Quota;
use crate::values::{CONFLICT, LockId, NOT_FOUND, Outcome, Refusal, Space};
use procedures::Procedure;
use procedures::table::KvTransact;
use procedures::types::Written;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value, json};
use std::collections::BTreeMap;

#[derive(Default, Serialize, Deserialize)]
pub struct KeyTable {
    spaces: BTreeMap<Space, BTreeMap<String, Entry>>,
    quota: Quota<REALM_BYTES_MAX, BYTES_MAX>,
    history: History,
}

#[derive(Serialize, Deserialize)]
pub struct Entry {
    /// JSON with sorted keys.
    pub value: String,
    /// The revision of the last put.
    pub version: u64,
    /// The [`Ledger::stamp`] of the last put.
    #[serde(default)]
    stamp: u64,
    pub ttl_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub struct Transaction {
    pub space: Space,
    /// A lock and the token that must be its current one.
    pub guard: Option<(LockId, u64)>,
    /// At most one step changes each key.
    pub steps: Vec<Step>,
}

#[derive(Serialize, Deserialize)]
pub struct Step {
    pub key: String,
    pub action: Action,
    /// An absent key has version 0.
    pub if_version: Option<u64>,
    pub if_value: Option<String>,
}

/// A `ttl_ms` of 0 removes the expiry.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Only tests the conditions.
    Check,
    /// Without `ttl_ms` a running expiry goes on.
    Put { value: String, ttl_ms: Option<u64> },
    /// Without `ttl_ms` the key's own time starts again.
    Refresh { ttl_ms: Option<u64> },
    /// Succeeds for an absent key too.
    Delete,
}

impl KeyTable {
    pub fn keys(&self, space: &Space) -> &BTreeMap<String, Entry> {
        static NONE: BTreeMap<String, Entry> = BTreeMap::new();
        self.spaces.get(space).unwrap_or(&NONE)
    }

    /// Watchers may have seen changes before `revision` that are lost, so none of them may go on.
    pub fn restart_history(&mut self, revision: u64) {
        self.history = History::starting_after(revision);
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn count(&self) -> usize {
        self.spaces.values().map(BTreeMap::len).sum()
    }

    pub fn bytes(&self) -> usize {
        self.quota.bytes()
    }

    pub fn bytes_of(&self, realm: &str) -> usize {
        self.quota.bytes_of(realm)
    }

    pub fn apply(&mut self, ledger: &mut Ledger, Transaction { space, steps, .. }: Transaction) -> Outcome {
        self.admit(&space, &steps)?;
        let mut deleted = None;
        for Step { key, action, .. } in steps {
            match action {
                Action::Check => {}
                Action::Put { value, ttl_ms } => {
                    self.put(ledger, &space, key.clone(), value);
                    if ttl_ms.is_some() {
                        self.refresh(ledger, &space, key, ttl_ms);
                    }
                }
                Action::Refresh { ttl_ms } => self.refresh(ledger, &space, key, ttl_ms),
                Action::Delete => {
                    let existed = self.remove(ledger, &space, key, ChangeKind::Delete);
                    deleted = deleted.max(Some(existed));
                }
            }
        }
        Ok(KvTransact::RETURNS.encode(Written { revision: ledger.index, deleted }))
    }

    pub fn expire(&mut self, ledger: &mut Ledger, space: &Space, key: String) {
        self.remove(ledger, space, key, ChangeKind::Expire);
    }

    /// Forgets a realm's keys and changes up to a stamp.
    pub fn purge(&mut self, ledger: &mut Ledger, realm: &str, stamp: u64) {
        let bytes_before = self.bytes();
        for (space, keys) in self.spaces.iter_mut().filter(|(space, _)| space.realm == realm) {
            keys.retain(|key, entry| {
                if entry.stamp <= stamp {
                    self.quota.subtract(realm, bytes(space, key, &entry.value));
                    ledger.stop(&Timed::Key(space.clone(), key.clone()));
                }
                entry.stamp > stamp
            });
        }
        self.spaces.retain(|_, keys| !keys.is_empty());
        self.history.purge(realm, stamp);
        if self.bytes() < bytes_before {
            ledger.notify(Notice::Purged(realm.to_owned()));
        }
    }

    fn admit(&self, space: &Space, steps: &[Step]) -> Result<(), Refusal> {
        let (mut added, mut freed) = (0, 0);
        for step in steps {
            let entry = self.keys(space).get(&step.key);
            step.check(entry)?;
            if let Action::Put { value, .. } = &step.action {
                added += bytes(space, &step.key, value);
            }
            if let (Action::Put { .. } | Action::Delete, Some(entry)) = (&step.action, entry) {
                freed += bytes(space, &step.key, &entry.value);
            }
        }
        if added > freed { self.quota.check(&space.realm, added - freed, "keys") } else { Ok(()) }
    }

    fn put(&mut self, ledger: &mut Ledger, space: &Space, key: String, value: String) {
        let keys = self.spaces.entry(space.clone()).or_default();
        let ttl_ms = keys.get(&key).and_then(|entry| entry.ttl_ms);
        self.quota.add(&space.realm, bytes(space, &key, &value));
        let entry = Entry { value: value.clone(), version: ledger.index, stamp: ledger.stamp, ttl_ms };
        if let Some(old) = keys.insert(key.clone(), entry) {
            self.quota.subtract(&space.realm, bytes(space, &key, &old.value));
        }
        self.record(ledger, ledger.stamp, space, key, ChangeKind::Put(value));
    }

    fn refresh(&mut self, ledger: &mut Ledger, space: &Space, key: String, ttl_ms: Option<u64>) {
        let Some(entry) = self.spaces.get_mut(space).and_then(|keys| keys.get_mut(&key)) else { return };
        entry.ttl_ms = ttl_ms.or(entry.ttl_ms).filter(|ttl_ms| *ttl_ms > 0);
        let timed = Timed::Key(space.clone(), key);
        match entry.ttl_ms {
            Some(ttl_ms) => ledger.start(timed, ttl_ms),
            None => ledger.stop(&timed),
        }
    }

    fn remove(&mut self, ledger: &mut Ledger, space: &Space, key: String, kind: ChangeKind) -> bool {
        let Some(entry) = self.spaces.get_mut(space).and_then(|keys| keys.remove(&key)) else { return false };
        if self.keys(space).is_empty() {
            self.spaces.remove(space);
        }
        self.quota.subtract(&space.realm, bytes(space, &key, &entry.value));
        ledger.stop(&Timed::Key(space.clone(), key.clone()));
        // The end of a key is purged with its put, even if it expires after the removal of the realm.
        self.record(ledger, entry.stamp, space, key, kind);
        true
    }

    fn record(&mut self, ledger: &mut Ledger, stamp: u64, space: &Space, key: String, kind: ChangeKind) {
        self.history.push(Change { revision: ledger.index, stamp, space: space.clone(), key, kind });
        ledger.notify(Notice::Keys);
    }
}

impl Step {
    fn check(&self, entry: Option<&Entry>) -> Result<(), Refusal> {
        let (key, version) = (&self.key, entry.map_or(0, |entry| entry.version));
        let is_met = self.if_version.is_none_or(|expected| expected == version)
            && self.if_value.as_ref().is_none_or(|value| entry.is_some_and(|entry| entry.has(value)));
        if !is_met {
            let text = format!("the key {key:?} does not meet the condition; its version is {version}");
            return Err(Refusal::new(CONFLICT, text).with(json!({ "key": key, "version": version })));
        }
        if matches!(self.action, Action::Refresh { .. }) && entry.is_none() {
            return Err(Refusal::new(NOT_FOUND, format!("there is no key {key:?}")));
        }
        Ok(())
    }
}

impl Entry {
    fn has(&self, value: &str) -> bool {
        self.value == value
            || matches!((self.value.parse(), value.parse()), (Ok(own), Ok(other)) if is_same(&own, &other))
    }
}

/// Compares numbers by their exact values: many languages cannot tell 1 from 1.0.
fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) if one.is_f64() != other.is_f64() => {
            whole(one) == whole(other)
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().all(|(key, one)| other.get(key).is_some_and(|other| is_same(one, other)))
        }
        _ => one == other,
    }
}

fn whole(number: &Number) -> Option<i128> {
    number
        .as_i128()
        .or_else(|| number.as_f64().filter(|float| float.fract() == 0.0).map(|float| float as i128))
}

fn bytes(space: &Space, key: &str, value: &str) -> usize {
    ENTRY_BYTES + space.realm.len() + space.namespace.len() + key.len() + value.len()
}

/// Charged for each key beside its texts.
const ENTRY_BYTES: usize = 96;
pub const REALM_BYTES_MAX: usize = 16 << 20;
const BYTES_MAX: usize = 48 << 20;
