//! The open calls of this node, and its live sessions that have ever called.

use crate::values::{BUSY, Holder, Refusal};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Callers {
    calls: BTreeMap<u64, Option<Holder>>,
    sessions: BTreeMap<Holder, BTreeSet<u64>>,
}

impl Callers {
    /// The call is open also after a refusal, until that is sent as its reply.
    pub fn open(&mut self, id: u64, holder: Option<Holder>) -> Result<(), Refusal> {
        if let Some(holder) = &holder {
            self.sessions.entry(holder.clone()).or_default().insert(id);
        }
        self.calls.insert(id, holder);
        if self.calls.len() > CALLS_MAX {
            return Err(Refusal::new(BUSY, format!("this node has {CALLS_MAX} open coordination calls")));
        }
        Ok(())
    }

    /// Returns whether the call was open.
    pub fn close(&mut self, id: u64) -> bool {
        let Some(holder) = self.calls.remove(&id) else { return false };
        if let Some(calls) = holder.and_then(|holder| self.sessions.get_mut(&holder)) {
            calls.remove(&id);
        }
        true
    }

    pub fn is_open(&self, id: u64) -> bool {
        self.calls.contains_key(&id)
    }

    pub fn is_live(&self, holder: &Holder) -> bool {
        self.sessions.contains_key(holder)
    }

    pub fn sessions(&self) -> impl Iterator<Item = &Holder> {
        self.sessions.keys()
    }

    /// Adds the `live` sessions, and returns the known ones that are not among them.
    pub fn reconcile(&mut self, live: BTreeSet<Holder>) -> Vec<Holder> {
        let ended = self.sessions.keys().filter(|holder| !live.contains(holder)).cloned().collect();
        for holder in live {
            self.sessions.entry(holder).or_default();
        }
        ended
    }

    /// Forgets a session and returns its open calls.
    pub fn end(&mut self, holder: &Holder) -> BTreeSet<u64> {
        self.sessions.remove(holder).unwrap_or_default()
    }
}

const CALLS_MAX: usize = 65_536;
