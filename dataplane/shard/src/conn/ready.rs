//! Connections with output to send.

use identity::Slot;
use std::collections::VecDeque;

/// A queue of slots taken alternately from both ends: new entries are served soon however many wait, and old
/// ones are not starved by newer ones.
#[derive(Debug, Default)]
pub(crate) struct Ready {
    slots: VecDeque<Slot>,
    from_front: bool,
}

impl Ready {
    #[inline]
    pub fn push(&mut self, slot: Slot) {
        self.slots.push_back(slot);
    }

    #[inline]
    pub fn take(&mut self) -> Option<Slot> {
        self.from_front = !self.from_front;
        if self.from_front { self.slots.pop_front() } else { self.slots.pop_back() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_new_entries_are_served_alternately() {
        let mut ready = Ready::default();
        (0..6).for_each(|slot| ready.push(Slot(slot)));
        let taken: Vec<Slot> = std::iter::from_fn(|| ready.take()).collect();
        assert_eq!(taken, [0, 5, 1, 4, 2, 3].map(Slot));
    }
}
