//! The claimants of each procedure, over all owners. Pure.
//!
//! The table holds only candidates. Each query checks which are valid (the owner is alive and the entry still
//! exists) and which wins, so a stale candidate does no harm.

use crate::routes::claims::message::RouteKey;
use crate::routes::claims::table::SlotId;
use smallvec::SmallVec;
use std::collections::HashMap;

/// An owner by its index, and its entry.
pub(super) type Claimant = (u16, SlotId);

#[derive(Debug, Default)]
pub(super) struct Contest {
    /// Nearly all procedures have one claimant.
    claimants: HashMap<RouteKey, SmallVec<[Claimant; 1]>>,
}

impl Contest {
    pub fn of(&self, key: &RouteKey) -> &[Claimant] {
        self.claimants.get(key).map_or(&[], SmallVec::as_slice)
    }

    /// True when it was not there.
    pub fn join(&mut self, key: &RouteKey, claimant: Claimant) -> bool {
        let claimants = self.claimants.entry(key.clone()).or_default();
        let is_new = !claimants.contains(&claimant);
        claimants.extend(is_new.then_some(claimant));
        is_new
    }

    /// True when it was there.
    pub fn leave(&mut self, key: &RouteKey, claimant: Claimant) -> bool {
        let Some(claimants) = self.claimants.get_mut(key) else { return false };
        let Some(at) = claimants.iter().position(|other| *other == claimant) else { return false };
        claimants.swap_remove(at);
        if claimants.is_empty() {
            self.claimants.remove(key);
        }
        true
    }
}
