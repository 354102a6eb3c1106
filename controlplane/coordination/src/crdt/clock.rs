//! The cluster's time, and the hybrid clock that stamps entries.
//!
//! Stamps are microseconds, where those of the store have a counter, because clients see them as versions
//! and need them below 2^53.

use crate::values::WallTime;
use std::time::{Duration, Instant};
use store::hlc::DRIFT_MS_MAX;

#[derive(Default)]
pub struct Clock {
    pub time: Option<WallTime>,
    stamp_last: u64,
}

impl Clock {
    pub fn ms(&self, now: Instant) -> u64 {
        self.us(now) / 1_000
    }

    pub fn instant(&self, wall_ms: u64) -> Option<Instant> {
        let WallTime { at, wall_us } = self.time?;
        at.checked_add(Duration::from_micros(wall_ms.saturating_mul(1_000).saturating_sub(wall_us)))
    }

    /// Ignores stamps from the future, so that a wrong clock affects only the keys that it wrote.
    pub fn observe(&mut self, now: Instant, stamp: u64) {
        let bound = self.us(now) + DRIFT_MS_MAX * 1_000;
        self.stamp_last = [self.stamp_last, stamp].into_iter().filter(|it| *it <= bound).max().unwrap_or(0);
    }

    /// The stamp of a write that replaces the one stamped `replaced`.
    pub fn tick(&mut self, now: Instant, replaced: u64) -> u64 {
        self.observe(now, replaced);
        self.stamp_last = self.us(now).max(self.stamp_last + 1);
        self.stamp_last.max(replaced.saturating_add(1))
    }

    fn us(&self, now: Instant) -> u64 {
        self.time.map_or(0, |time| time.us(now))
    }
}
