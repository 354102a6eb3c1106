//! Deletes the data of realms that are removed at run time.
//!
//! The core may have no leader then, so the node leaves a *note*: an entry outside all realms, stored
//! and replicated like any other. Each node that has the note proposes the purge, and then deletes the note.
//! A purge spares all that was written after the note's stamp.

use crate::context::{Context, Surroundings};
use crate::crdt::Crdt;
use crate::state::Command;
use crate::streams::Selection;
use crate::values::{Refusal, UNAVAILABLE};
use std::ops::Bound::{Included, Unbounded};
use std::time::Instant;
use store::entry::Entry;

impl Crdt {
    /// Keeps a new realm from seeing the data of a removed one of its name.
    pub(crate) fn require_purged(&self, around: &Surroundings, realm: &str) -> Result<(), Refusal> {
        if around.has_consensus && self.removals().any(|(removed, _)| removed == realm) {
            let text = "the consensus core has yet to delete the data of a removed realm of this name";
            return Err(Refusal::new(UNAVAILABLE, text));
        }
        Ok(())
    }

    pub(super) fn remove_realm(&mut self, cx: &Context, realm: &str) {
        if cx.has_consensus {
            let path = format!("{NOTES}{realm}");
            let stamp = self.clock.tick(cx.now, self.table.stamp(&path)).max(cx.state.ledger.stamp);
            self.commit(cx.now, path, Entry { stamp, end_ms: None, json: Some("null".into()) }, None);
        }
        let all = Selection { path: format!("{realm} "), is_prefix: true };
        let paths: Vec<_> = all.of(self.table.live()).map(|(path, _)| path.clone()).collect();
        for path in paths {
            let stamp = self.clock.tick(cx.now, self.table.stamp(&path));
            self.commit(cx.now, path, Entry { stamp, end_ms: None, json: None }, None);
        }
    }

    /// The tag of the proposal is the stamp of the note.
    pub(super) fn propose_removal(&mut self, cx: &mut Context) {
        self.retry_at.take_if(|at| *at <= cx.now);
        if !cx.has_leader || self.purging.is_some() || self.retry_at.is_some() {
            return;
        }
        let Some((realm, stamp)) = self.removals().next() else { return };
        cx.propose(stamp, Command::Purge { realm: realm.to_owned(), stamp });
        self.purging = Some(realm.to_owned());
    }

    /// The deletion takes the very next stamp, so the note of a later removal beats it.
    pub(super) fn forget_removal(&mut self, now: Instant, realm: &str, stamp: u64) {
        let path = format!("{NOTES}{realm}");
        if self.table.stamp(&path) == stamp {
            self.commit(now, path, Entry { stamp: stamp.saturating_add(1), end_ms: None, json: None }, None);
        }
    }

    fn removals(&self) -> impl Iterator<Item = (&str, u64)> {
        let entries = self.table.live().range::<str, _>((Included(NOTES), Unbounded));
        entries.map_while(|(path, note)| Some((path.strip_prefix(NOTES)?, note.stamp)))
    }
}

/// Begins the paths of notes. No realm has the empty name.
const NOTES: &str = " removed ";
