//! Measurements of the store, readable from any thread.

use crate::value::Rule;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

#[derive(Debug, Default)]
pub struct Stats {
    pub commits: AtomicU64,
    pub operations: AtomicU64,
    pub refused: AtomicU64,
    pub corrupt: AtomicU64,
    /// Buckets of the hash tree that disagreed with their records, and buckets proven.
    pub sum_differences: AtomicU64,
    pub scrubbed: AtomicU64,
    /// Over all records, and how many there are: see
    /// [`HashTree::digest`](crate::replica::hashtree::HashTree::digest).
    pub digest: AtomicU64,
    pub records: AtomicU64,
    /// Of the actor that writes now.
    pub epoch: AtomicU64,
    /// Objects of other nodes with stamps from the future.
    pub future: AtomicU64,
    /// Dots that were given out twice.
    pub clashes: AtomicU64,
    /// Conflicts, by [`Rule`].
    pub conflicts: [AtomicU64; Rule::ALL.len()],
    /// Objects whose values compete.
    pub siblings: AtomicU64,
    /// Deletions that are remembered, and those forgotten.
    pub tombstones: AtomicU64,
    pub purged: AtomicU64,
    /// Deletions of the kind that has the most, and their bound.
    pub tombstones_fullest: AtomicU64,
    pub tombstones_max: AtomicU64,
    /// Times this node was stale and began anew.
    pub resets: AtomicU64,
    pub poisoned: AtomicBool,
    pub map_bytes: AtomicU64,
    pub used_bytes: AtomicU64,
    pub commit_us_sum: AtomicU64,
    /// Commits that took at most [`COMMIT_MS`] milliseconds, each bound by itself.
    pub commit_buckets: [AtomicU64; COMMIT_MS.len()],
}

impl Stats {
    pub fn committed(&self, took: Duration) {
        self.commits.fetch_add(1, Relaxed);
        self.commit_us_sum.fetch_add(took.as_micros() as u64, Relaxed);
        if let Some(bucket) = COMMIT_MS.iter().position(|ms| took <= Duration::from_millis(*ms)) {
            self.commit_buckets[bucket].fetch_add(1, Relaxed);
        }
    }
}

/// Bounds of the buckets of commit times, milliseconds.
pub const COMMIT_MS: [u64; 10] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000];
