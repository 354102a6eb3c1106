//! The time of day for shards, which read no clock: one reading of the wall clock plus the time since.

pub(crate) use base::time::{iso_8601, rfc_3339};
use std::time::{Duration, Instant};

/// The time of day at an instant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    at: Instant,
    /// Time since 1970-01-01 UTC.
    unix: Duration,
}

impl Clock {
    /// Until the clock is set, `now` counts as 1970-01-01.
    pub const fn new(now: Instant) -> Self {
        Self { at: now, unix: Duration::ZERO }
    }

    pub const fn set(&mut self, now: Instant, unix: Duration) {
        *self = Self { at: now, unix };
    }

    /// Milliseconds since 1970-01-01 UTC.
    pub fn unix_ms(&self, now: Instant) -> u64 {
        (self.unix + now.saturating_duration_since(self.at)).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_advances_from_the_time_set() {
        let now = Instant::now();
        let mut clock = Clock::new(now);
        assert_eq!(clock.unix_ms(now + Duration::from_secs(2)), 2_000);
        clock.set(now, Duration::from_secs(100));
        assert_eq!(clock.unix_ms(now + Duration::from_millis(1)), 100_001);
    }
}
