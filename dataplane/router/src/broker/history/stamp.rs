//! Timestamps that order publications alike on all nodes: a hybrid logical clock (Kulkarni et al. 2014,
//! "Logical Physical Clocks"). The shard that receives a PUBLISH stamps it; all copies keep that stamp.
//!
//! Invariant: the stamps of a shard ascend, and exceed those of the publications that it delivered before.

/// A stamp of another node is ignored if it is further ahead of this node's clock.
const AHEAD_MS_MAX: u64 = 60_000;
/// Bits of the counter below the milliseconds.
const COUNT_BITS: u32 = 16;
const MS_MAX: u64 = u64::MAX >> COUNT_BITS;

#[derive(Debug, Default)]
pub(crate) struct Stamps {
    last: u64,
}

impl Stamps {
    /// Returns a stamp greater than all before. `unix_ms` counts from 1970-01-01 UTC.
    pub fn next(&mut self, unix_ms: u64) -> u64 {
        self.last = first_of(unix_ms).max(self.last.saturating_add(1));
        self.last
    }

    /// Makes later stamps exceed that of a publication from elsewhere.
    pub fn follow(&mut self, stamp: u64, unix_ms: u64) {
        if stamp <= last_of(unix_ms.saturating_add(AHEAD_MS_MAX)) {
            self.last = self.last.max(stamp);
        }
    }
}

/// Milliseconds since 1970-01-01 UTC.
pub(crate) const fn ms_of(stamp: u64) -> u64 {
    stamp >> COUNT_BITS
}

/// The smallest stamp of a millisecond.
pub(crate) fn first_of(unix_ms: u64) -> u64 {
    unix_ms.min(MS_MAX) << COUNT_BITS
}

/// The greatest stamp of a millisecond.
pub(crate) fn last_of(unix_ms: u64) -> u64 {
    first_of(unix_ms) | ((1 << COUNT_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_ascend_even_if_the_clock_goes_back() {
        let mut stamps = Stamps::default();
        let (one, two) = (stamps.next(5), stamps.next(5));
        assert!(one < two && ms_of(one) == 5 && ms_of(two) == 5);
        let back = stamps.next(3);
        assert!(back > two && ms_of(stamps.next(9)) == 9);
    }

    #[test]
    fn stamps_follow_other_nodes_within_a_limit() {
        let mut stamps = Stamps::default();
        stamps.follow(first_of(2_000), 1_000);
        assert!(stamps.next(1_000) > first_of(2_000));
        stamps.follow(first_of(1_000 + AHEAD_MS_MAX + 1), 1_000);
        assert!(ms_of(stamps.next(1_000)) == 2_000);
        stamps.follow(u64::MAX, u64::MAX);
        assert_eq!(stamps.next(u64::MAX), u64::MAX);
    }
}
