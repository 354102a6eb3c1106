//! Remembers which proposals were applied, so that a repeated one is not applied again.

use crate::values::REQUESTS_MAX;
use crate::wire::{Blob, Key, Proposal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Part of the replicated state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Ledger {
    /// Rises when origins are forgotten. Their proposals of earlier eras are never applied.
    era: u64,
    origins: BTreeMap<u64, Origin>,
}

/// One incarnation of a node.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Origin {
    first_era: u64,
    last_index: u64,
    floor: u64,
    applied: BTreeSet<u64>,
}

impl Ledger {
    pub fn era(&self) -> u64 {
        self.era
    }

    /// Records the proposal. False when it may have been applied before, or its origin gave up on it.
    pub fn admit(&mut self, index: u64, proposal: &Proposal) -> bool {
        let Key { life, number } = proposal.key;
        let origin = self.origins.entry(life).or_insert(Origin { first_era: self.era, ..Origin::default() });
        let is_new =
            proposal.era >= origin.first_era && number >= origin.floor && origin.applied.insert(number);
        origin.last_index = index;
        origin.floor = origin.floor.max(proposal.floor).max(number.saturating_sub(NUMBERS_MAX));
        while origin.applied.first().is_some_and(|first| *first < origin.floor) {
            origin.applied.pop_first();
        }
        if self.origins.len() > ORIGINS_MAX {
            self.forget_older_half();
        }
        is_new
    }

    fn forget_older_half(&mut self) {
        let mut indexes: Vec<_> = self.origins.values().map(|origin| origin.last_index).collect();
        let median = *indexes.select_nth_unstable(ORIGINS_MAX / 2).1;
        self.origins.retain(|_, origin| origin.last_index > median);
        self.era = self.era.saturating_add(1);
    }
}

/// The latest answers of this replica, for origins that ask again.
#[derive(Default)]
pub struct Answers {
    by_key: BTreeMap<Key, Blob>,
    order: VecDeque<Key>,
    bytes: usize,
}

impl Answers {
    pub fn get(&self, key: Key) -> Option<Blob> {
        self.by_key.get(&key).cloned()
    }

    pub fn keep(&mut self, key: Key, answer: Blob) {
        self.bytes += answer.0.len();
        self.bytes -= self.by_key.insert(key, answer).map_or(0, |old| old.0.len());
        self.order.push_back(key);
        while (self.order.len() > ANSWERS_MAX || self.bytes > ANSWERS_BYTES_MAX)
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.by_key.remove(&oldest).map_or(0, |old| old.0.len());
        }
    }
}

const ORIGINS_MAX: usize = 4_096;
const NUMBERS_MAX: u64 = 1 << 18;
const ANSWERS_MAX: usize = 2 * REQUESTS_MAX;
const ANSWERS_BYTES_MAX: usize = 8 << 20;
