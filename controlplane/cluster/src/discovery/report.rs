//! Counts and logs the outcome of look-ups, and schedules the next one.

use crate::discovery::error::DiscoveryError;
use base::backoff::Backoff;
use base::log_limiter::LogLimiter;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tracing::warn;

/// Counters since the start.
#[derive(Default, Debug)]
pub struct DiscoveryCounts {
    pub lookups: AtomicU64,
    pub failures: AtomicU64,
    /// Of the last look-up that failed in no part.
    pub addresses: AtomicU64,
}

/// Counts look-ups and logs failures.
pub struct Report {
    counts: Arc<DiscoveryCounts>,
    log_limiter: LogLimiter<1>,
}

impl Report {
    pub fn new(counts: Arc<DiscoveryCounts>) -> Self {
        Self { counts, log_limiter: LogLimiter::new(1, LOG_PAUSE) }
    }

    pub fn found(&self, addresses: usize) {
        self.counts.lookups.fetch_add(1, Relaxed);
        self.counts.addresses.store(addresses as u64, Relaxed);
    }

    pub fn failed(&mut self, error: &DiscoveryError) {
        self.counts.lookups.fetch_add(1, Relaxed);
        self.counts.failures.fetch_add(1, Relaxed);
        if let Some(more) = self.log_limiter.admit(Instant::now(), 0) {
            warn!(%error, more, "cannot look up other nodes; trying again");
        }
    }
}

/// How long to wait before the next look.
#[derive(Default)]
pub struct Pause {
    failures: u32,
}

impl Pause {
    pub fn next(&mut self, failed: bool) -> Duration {
        self.failures = if failed { self.failures.saturating_add(1) } else { 0 };
        match self.failures {
            0 => AGAIN,
            failures => Backoff { first: RETRY_MIN, max: AGAIN }.pause(failures - 1),
        }
    }
}

/// Names may get other addresses.
const AGAIN: Duration = Duration::from_secs(30);
const RETRY_MIN: Duration = Duration::from_millis(500);
const LOG_PAUSE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_while_the_resolver_fails() {
        let mut pause = Pause::default();
        let failing: Vec<_> = (0..9).map(|_| pause.next(true).as_millis()).collect();
        assert_eq!(failing, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000, 30_000]);
        assert_eq!(pause.next(false), AGAIN);
        assert_eq!(pause.next(true), RETRY_MIN);
    }
}
