//! The inbox's time: milliseconds since 1970 that never go back, and how far they lead the wall clock.

use std::time::{Duration, Instant};

pub struct Clock {
    start: Instant,
    start_ms: u64,
    lead_ms: u64,
}

impl Clock {
    pub fn new(now: Instant, wall_ms: u64) -> Self {
        Self { start: now, start_ms: wall_ms, lead_ms: 0 }
    }

    pub fn now(&self) -> u64 {
        self.at(Instant::now())
    }

    /// Steps forward with the wall clock. Returns the lead, which grows when the wall clock is set back.
    pub fn follow(&mut self, now: Instant, wall_ms: u64) -> u64 {
        let own_ms = self.at(now);
        if (own_ms - self.lead_ms).abs_diff(wall_ms) > STEP_MS_MIN {
            *self = Self { lead_ms: own_ms.saturating_sub(wall_ms), ..Self::new(now, own_ms.max(wall_ms)) };
        }
        self.lead_ms
    }

    /// When to wake for a deadline. The wall clock may step past it, so long sleeps are cut short.
    pub fn wake_at(&self, deadline_ms: u64) -> Instant {
        let deadline_ms = deadline_ms.min(self.now() + SLEEP_MS_MAX);
        self.start + Duration::from_millis(deadline_ms.saturating_sub(self.start_ms))
    }

    fn at(&self, now: Instant) -> u64 {
        self.start_ms + now.saturating_duration_since(self.start).as_millis() as u64
    }
}

/// Smaller differences come from reading two clocks one after the other.
const STEP_MS_MIN: u64 = 250;
const SLEEP_MS_MAX: u64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_steps_forward_with_the_wall_clock_and_leads_one_that_was_set_back() {
        let start = Instant::now();
        let mut clock = Clock::new(start, 50_000);
        let mut follow = |seconds, wall_ms| {
            let now = start + Duration::from_secs(seconds);
            (clock.follow(now, wall_ms), clock.at(now))
        };
        assert_eq!(follow(1, 51_003), (0, 51_000));
        assert_eq!(follow(2, 12_000), (40_000, 52_000));
        assert_eq!(follow(3, 13_003), (40_000, 53_000));
        assert_eq!(follow(4, 44_000), (10_000, 54_000));
        assert_eq!(follow(5, 90_000), (0, 90_000));
    }
}
