//! The rate limiter: a leaky bucket, stored as the time at which it is empty (GCRA).
//!
//! Costs and capacities are durations. At 10 requests a second each costs 100 ms, and a capacity of one
//! second allows a burst of 10. The whole state is one time, so it fits an atomic integer or a table cell.

use std::ops::Add;
use std::time::Instant;

/// `T` is an `Instant`, or an integer in the caller's unit of time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeakyBucket<T = Instant> {
    pub empty_at: T,
}

impl<T: Copy + Ord> LeakyBucket<T> {
    /// Adds `cost`, even if the bucket overflows.
    #[must_use]
    pub fn charge<D>(self, now: T, cost: D) -> Self
    where
        T: Add<D, Output = T>,
    {
        Self { empty_at: self.empty_at.max(now) + cost }
    }

    /// Adds `cost` if it fits into `capacity`.
    pub fn try_charge<D>(self, now: T, cost: D, capacity: D) -> Option<Self>
    where
        T: Add<D, Output = T>,
    {
        Some(self.charge(now, cost)).filter(|bucket| bucket.empty_at <= now + capacity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_overdraft_is_paid_off_first() {
        let bucket = LeakyBucket { empty_at: 0_u64 }.charge(100, 30);
        assert_eq!([120, 121].map(|now| bucket.try_charge(now, 1, 10).is_some()), [false, true]);
    }

    proptest! {
        #[test]
        fn it_agrees_with_a_level_that_drains(steps in prop::collection::vec((0..30_u64, 0..60_u64), 0..99)) {
            let (mut bucket, mut level, mut now) = (LeakyBucket { empty_at: 0 }, 0_u64, 0_u64);
            for (elapsed, cost) in steps {
                (now, level) = (now + elapsed, level.saturating_sub(elapsed));
                let charged = bucket.try_charge(now, cost, 50);
                prop_assert_eq!(charged.is_some(), level + cost <= 50);
                if let Some(charged) = charged {
                    (bucket, level) = (charged, level + cost);
                }
            }
        }
    }
}
