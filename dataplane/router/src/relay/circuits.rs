//! The circuits of a shard by slot. Few slots are circuits, so they are also listed.

use crate::env::slots::Slots;
use crate::relay::circuit::Circuit;
use identity::Slot;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Circuits {
    by_slot: Slots<Circuit>,
    slots: BTreeSet<Slot>,
}

impl Circuits {
    #[inline]
    pub fn get(&self, slot: Slot) -> Option<&Circuit> {
        self.by_slot.get(slot)
    }

    #[inline]
    pub fn get_mut(&mut self, slot: Slot) -> Option<&mut Circuit> {
        self.by_slot.get_mut(slot)
    }

    /// Adds a circuit. The driver reuses a slot only after `Output::Close`.
    pub fn insert(&mut self, slot: Slot, circuit: Circuit) {
        self.by_slot.insert(slot, circuit);
        self.slots.insert(slot);
    }

    pub fn remove(&mut self, slot: Slot) -> Option<Box<Circuit>> {
        self.slots.remove(&slot);
        self.by_slot.remove(slot)
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Slot, &Circuit)> {
        self.slots.iter().filter_map(|slot| Some((*slot, self.get(*slot)?)))
    }

    pub fn slots(&self) -> Vec<Slot> {
        self.slots.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay::circuit::Role;
    use identity::Origin;
    use std::time::Instant;

    #[test]
    fn circuits_are_found_after_removals() {
        let (mut circuits, now) = (Circuits::default(), Instant::now());
        let guest = (Role::Guest, Origin::Hidden);
        for slot in [7, 0, 3, 900] {
            circuits.insert(Slot(slot), Circuit::new(1, u64::from(slot), guest, now, now));
        }
        assert_eq!(circuits.remove(Slot(7)).map(|circuit| circuit.id), Some(7));
        assert!(
            circuits.remove(Slot(7)).is_none()
                && circuits.remove(Slot(5)).is_none()
                && circuits.get(Slot(1_000)).is_none()
        );
        circuits.insert(Slot(7), Circuit::new(2, 70, guest, now, now));
        assert_eq!(circuits.remove(Slot(900)).map(|circuit| circuit.id), Some(900));
        let mut slots = circuits.slots();
        slots.sort_unstable();
        assert_eq!(slots, [0, 3, 7].map(Slot));
        for (slot, id) in [(0, 0), (3, 3), (7, 70)] {
            assert_eq!(circuits.get(Slot(slot)).map(|circuit| circuit.id), Some(id));
            assert_eq!(circuits.get_mut(Slot(slot)).map(|circuit| circuit.id), Some(id));
        }
        assert!(
            circuits
                .iter()
                .all(|(slot, circuit)| circuits.get(slot).is_some_and(|found| found.id == circuit.id))
        );
        slots.into_iter().for_each(|slot| assert!(circuits.remove(slot).is_some()));
        assert!(circuits.is_empty());
    }
}
