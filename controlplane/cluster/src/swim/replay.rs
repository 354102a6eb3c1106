//! Replay protection: which packets of a node were seen. Pure.
//!
//! A node numbers its packets from 1 in each epoch. Repeated packets, those older than the window and those
//! of earlier epochs are rejected.

use std::collections::BTreeSet;

/// The packets of one node.
#[derive(Clone, Debug)]
pub struct Window {
    epoch: u64,
    /// The numbers seen, of the last [`WINDOW`] up to the greatest.
    seen: BTreeSet<u64>,
}

impl Window {
    pub fn new(epoch: u64) -> Self {
        Self { epoch, seen: BTreeSet::new() }
    }

    /// True when the packet is new.
    pub fn take(&mut self, epoch: u64, number: u64) -> bool {
        if epoch > self.epoch {
            *self = Self::new(epoch);
        }
        let too_old = self.seen.last().map_or(number, |top| number.max(*top)).saturating_sub(WINDOW);
        if epoch < self.epoch || number <= too_old {
            return false;
        }
        while self.seen.first().is_some_and(|first| *first <= too_old) {
            self.seen.pop_first();
        }
        self.seen.insert(number)
    }
}

/// How far a packet may be behind. Numbers count the packets to all nodes, so a short delay skips many.
const WINDOW: u64 = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashSet;

    #[test]
    fn an_earlier_life_is_over() {
        let mut window = Window::new(5);
        assert!(window.take(5, 9) && window.take(6, 9) && !window.take(5, 10) && !window.take(6, 9));
        assert!(window.take(6, u64::MAX) && !window.take(6, u64::MAX) && !window.take(6, 10));
    }

    proptest! {
        #[test]
        fn a_packet_counts_once_unless_it_is_too_old(
            numbers in proptest::collection::vec(1u64..5_000, 0..400),
        ) {
            let mut window = Window::new(1);
            let (mut seen, mut top) = (HashSet::new(), 0u64);
            for number in numbers {
                let new = top.saturating_sub(number) < WINDOW && seen.insert(number);
                top = top.max(number);
                prop_assert_eq!(window.take(1, number), new);
            }
        }
    }
}
