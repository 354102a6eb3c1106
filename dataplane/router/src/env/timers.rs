//! A timer wheel with a resolution of 100 ms and one entry per connection.
//!
//! When an entry fires, the check of its connection returns the next deadline. So handling a message never
//! touches the wheel.

use std::time::Duration;

/// Time since the shard started, in [`TICK`]s.
pub type Tick = u32;

pub const TICK: Duration = Duration::from_millis(100);
const BUCKETS: usize = 512;

/// Converts a duration to ticks, at least one.
pub fn ticks(duration: Duration) -> Tick {
    (duration.as_millis().div_ceil(TICK.as_millis())).clamp(1, u128::from(Tick::MAX / 4)) as Tick
}

#[derive(Debug)]
pub struct Timers<T> {
    buckets: Vec<Vec<T>>,
    /// All entries before this tick have fired.
    next: Tick,
    /// No entry fires before this tick; `Tick::MAX` if there are none.
    earliest: Tick,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { buckets: (0..BUCKETS).map(|_| Vec::new()).collect(), next: 0, earliest: Tick::MAX }
    }
}

impl<T: Copy> Timers<T> {
    /// Adds an entry that fires at `tick`, or earlier if the wheel does not reach that far. Returns when.
    #[inline]
    pub fn add(&mut self, tick: Tick, entry: T) -> Tick {
        let tick = tick.clamp(self.next, self.next + BUCKETS as Tick - 1);
        self.buckets[tick as usize % BUCKETS].push(entry);
        self.earliest = self.earliest.min(tick);
        tick
    }

    /// When [`Timers::advance`] must be called next.
    #[inline]
    pub fn deadline(&self) -> Option<Tick> {
        (self.earliest < Tick::MAX).then_some(self.earliest)
    }

    /// Moves all entries due at `now` to `due`.
    pub fn advance(&mut self, now: Tick, due: &mut Vec<T>) {
        if self.earliest > now {
            self.next = self.next.max(now);
            return;
        }
        let last = now.min(self.next + BUCKETS as Tick - 1);
        for tick in self.next..=last {
            let bucket = &mut self.buckets[tick as usize % BUCKETS];
            due.append(bucket);
            if bucket.capacity() > 1024 {
                bucket.shrink_to(1024);
            }
        }
        self.next = now + 1;
        self.earliest = (self.next..self.next + BUCKETS as Tick)
            .find(|tick| !self.buckets[*tick as usize % BUCKETS].is_empty())
            .unwrap_or(Tick::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_fire_when_due_and_never_early() {
        let mut timers = Timers::default();
        timers.add(5, "five");
        timers.add(300, "three hundred");
        timers.add(5_000, "clamped");
        assert_eq!(timers.deadline(), Some(5));
        let mut due = Vec::new();
        timers.advance(4, &mut due);
        assert!(due.is_empty());
        timers.advance(5, &mut due);
        assert_eq!(due, ["five"]);
        timers.advance(400, &mut due);
        assert_eq!(due, ["five", "three hundred"]);
        timers.advance(511, &mut due);
        assert_eq!(due.len(), 3, "an entry beyond the wheel comes up at its end, to be added again");
        assert_eq!(timers.deadline(), None);
    }

    #[test]
    fn a_long_pause_loses_nothing() {
        let mut timers = Timers::default();
        for tick in 1..400 {
            timers.add(tick, tick);
        }
        let mut due = Vec::new();
        timers.advance(100_000, &mut due);
        assert_eq!(due.len(), 399);
        timers.add(1, 0);
        timers.advance(100_001, &mut due);
        assert_eq!(due.len(), 400);
    }
}
