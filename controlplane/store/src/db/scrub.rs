//! Scrubbing: compares the records with the hash tree, a slice at a time.

use crate::db::settings::Settings;
use crate::db::sums;
use crate::db::worker::Worker;
use crate::replica::hashtree::BUCKETS;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tracing::{error, warn};

/// When the next slice is due: so many buckets every `timer` that all are done once in `ttl`.
#[derive(Debug)]
pub struct Scrub {
    next: u16,
    timer: Duration,
    each: usize,
    /// Buckets of the current turn that are left.
    owed: usize,
    due: Instant,
}

impl Scrub {
    pub fn new(settings: &Settings, now: Instant) -> Self {
        let turns = settings.scrub_ttl.as_secs_f64() / settings.scrub_timer.as_secs_f64();
        let each = (BUCKETS as f64 / turns).ceil().clamp(1.0, BUCKETS as f64) as usize;
        Self { next: 0, timer: settings.scrub_timer, each, owed: 0, due: now + settings.scrub_timer }
    }

    /// When [`Scrub::run`] is to be called.
    pub fn due(&self) -> Instant {
        self.due
    }

    /// Scrubs the next slice. Requests are served between slices.
    pub fn run(&mut self, worker: &mut Worker, now: Instant) {
        if self.owed == 0 {
            self.owed = self.each;
        }
        let slice = self.owed.min(SLICE_BUCKETS).min(BUCKETS - usize::from(self.next));
        let last = self.next + (slice - 1) as u16;
        worker.scrub(self.next, last);
        self.next = last.wrapping_add(1);
        self.owed -= slice;
        self.due = if self.owed > 0 { now } else { now + self.timer };
    }
}

impl Worker {
    /// Computes the sums of some buckets from their records. A difference is damage: it is reported,
    /// and the sums follow the records, so that the bucket differs from those of other nodes and an exchange
    /// brings what is missing.
    fn scrub(&mut self, first: u16, last: u16) {
        if self.poisoned {
            return;
        }
        let fresh = match sums::recompute(&*self.engine, &self.key, (first, last), |at, object| {
            self.counts(at, object)
        }) {
            Ok(fresh) => fresh,
            Err(cause) => return error!(first, %cause, "a part of the store cannot be scrubbed"),
        };
        let fresh = |bucket: u16| fresh.get(&bucket).copied().unwrap_or_default();
        let differ = |bucket: &u16| fresh(*bucket) != self.tree.bucket(*bucket);
        let buckets: Vec<_> = (first..=last).filter(differ).collect();
        self.stats.scrubbed.fetch_add(u64::from(last - first) + 1, Relaxed);
        if buckets.is_empty() {
            return;
        }
        error!(first, buckets = buckets.len(), "the hash tree disagrees with the records: some are damaged");
        self.stats.sum_differences.fetch_add(buckets.len() as u64, Relaxed);
        let digests = buckets.into_iter().map(|bucket| (bucket, fresh(bucket))).collect();
        if let Err(error) = self.commit_all(vec![], digests) {
            warn!(first, %error, "cannot store the sums of a scrubbed part");
        }
    }
}

/// Most buckets of one slice.
const SLICE_BUCKETS: usize = 64;

const _: () = assert!(BUCKETS.is_multiple_of(SLICE_BUCKETS));
