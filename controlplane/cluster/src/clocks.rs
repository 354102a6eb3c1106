//! The median clock of the cluster. Pure.
//!
//! Stored objects are stamped with this time, so a node with a wrong clock can still exchange objects with
//! the others. Two nodes cannot tell which clock is right: they use the earlier one, as long as the
//! difference is shorter than the time for which deletions are kept.

use std::fmt;
use std::time::Duration;

/// How the clocks of the nodes differ.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Clocks {
    /// How far the cluster's time is ahead of this node's clock, milliseconds; none: unknown.
    pub cluster_ms: Option<i64>,
    /// Between the earliest and the latest clock.
    pub spread: Duration,
}

impl Clocks {
    /// `others`: how far the clocks of other nodes are ahead of this node's, milliseconds. `tie_max`: how far
    /// two halves of the cluster may differ.
    pub fn of(others: impl Iterator<Item = i64>, tie_max: Duration) -> Self {
        let mut all: Vec<i64> = others.chain([0]).collect();
        all.sort_unstable();
        let between = |from: i64, to: i64| Duration::from_millis(from.abs_diff(to));
        let (early, late) = (all[(all.len() - 1) / 2], all[all.len() / 2]);
        let known = all.len() > 1 && between(early, late) <= tie_max;
        let off = if between(0, early) > TOLERANCE { early } else { 0 };
        Self { cluster_ms: known.then_some(off), spread: between(all[0], all[all.len() - 1]) }
    }

    /// Whether an operator should check the clocks.
    pub fn differ(&self) -> bool {
        self.spread > TOLERANCE
    }
}

impl fmt::Display for Clocks {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.spread.as_secs();
        match self.cluster_ms {
            Some(ms) if ms != 0 => {
                let relation = if ms < 0 { "ahead of" } else { "behind" };
                write!(
                    out,
                    "this node's clock is {} s {relation} that of the cluster",
                    ms.unsigned_abs() / 1_000
                )
            }
            _ if self.differ() => write!(out, "the clocks of the nodes differ by {seconds} s"),
            None => out.write_str("no other node has told what its clock shows"),
            _ => out.write_str("the clocks of the nodes agree"),
        }
    }
}

/// Normal difference between clocks under NTP. Smaller than the tolerated lead of stamps.
pub const TOLERANCE: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn cluster_ms(others: &[i64]) -> Option<i64> {
        Clocks::of(others.iter().copied(), Duration::from_secs(12 * 3_600)).cluster_ms
    }

    #[test]
    fn most_clocks_are_right() {
        assert_eq!(cluster_ms(&[]), None);
        assert_eq!(cluster_ms(&[3, -700]), Some(0));
        assert_eq!(cluster_ms(&[-2 * HOUR, -2 * HOUR + 5]), Some(-2 * HOUR + 5), "ours is ahead");
        assert_eq!(cluster_ms(&[2 * HOUR, 2 * HOUR + 5]), Some(2 * HOUR), "ours is behind");
        assert_eq!(cluster_ms(&[1, 2 * HOUR]), Some(0));
        assert_eq!(cluster_ms(&[1, -500_000 * HOUR]), Some(0));
    }

    #[test]
    fn two_nodes_take_the_earlier_clock_unless_it_cannot_be() {
        assert_eq!((cluster_ms(&[-2 * HOUR]), cluster_ms(&[2 * HOUR])), (Some(-2 * HOUR), Some(0)));
        assert_eq!((cluster_ms(&[-500_000 * HOUR]), cluster_ms(&[500_000 * HOUR])), (None, None));
    }

    #[test]
    fn wrong_clocks_are_reported() {
        let show = |others: &[i64]| Clocks::of(others.iter().copied(), Duration::MAX).to_string();
        assert_eq!(show(&[]), "no other node has told what its clock shows");
        assert_eq!(show(&[1]), "the clocks of the nodes agree");
        assert_eq!(show(&[-2 * HOUR, -2 * HOUR]), "this node's clock is 7200 s ahead of that of the cluster");
        assert_eq!(show(&[2 * HOUR, 2 * HOUR]), "this node's clock is 7200 s behind that of the cluster");
        assert_eq!(show(&[0, 2 * HOUR]), "the clocks of the nodes differ by 7200 s");
    }
}
