//! Clean-up that must reach the log: proposed a batch at a time, and again until it is applied.
//! Items name things in the replicated state, whose bounds therefore hold here too.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub struct Backlog<T> {
    waiting: BTreeSet<T>,
    proposed: BTreeSet<T>,
    retry_at: Option<Instant>,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Self { waiting: BTreeSet::new(), proposed: BTreeSet::new(), retry_at: None }
    }
}

impl<T: Ord + Clone> Backlog<T> {
    pub fn add(&mut self, item: T) {
        self.waiting.insert(item);
    }

    pub fn remove(&mut self, item: &T) {
        self.waiting.remove(item);
    }

    pub fn contains(&self, item: &T) -> bool {
        self.waiting.contains(item) || self.proposed.contains(item)
    }

    /// The batch to propose now, if any. [`Self::done`] must follow.
    pub fn batch(&mut self, now: Instant) -> Option<BTreeSet<T>> {
        self.retry_at.take_if(|at| *at <= now);
        if self.waiting.is_empty() || !self.proposed.is_empty() || self.retry_at.is_some() {
            return None;
        }
        self.proposed = std::iter::from_fn(|| self.waiting.pop_first()).take(BATCH_ITEMS_MAX).collect();
        Some(self.proposed.clone())
    }

    pub fn done(&mut self, now: Instant, is_applied: bool) {
        let proposed = std::mem::take(&mut self.proposed);
        if !is_applied {
            self.waiting.extend(proposed);
            self.retry_at = Some(now + RETRY);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }
}

const BATCH_ITEMS_MAX: usize = 128;
pub const RETRY: Duration = Duration::from_millis(200);
