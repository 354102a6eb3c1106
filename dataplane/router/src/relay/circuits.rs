//! The circuits of a shard by slot, with quick look-up and iteration.
//!
//! Invariant: `places` has for each slot the index of its circuit in `list`, or [`NOWHERE`].

use crate::relay::circuit::Circuit;
use identity::Slot;

#[derive(Debug, Default)]
pub(crate) struct Circuits {
    /// Indexed by slots of all connections of the shard, few of which are circuits.
    places: Vec<u32>,
    list: Vec<(Slot, Box<Circuit>)>,
}

const NOWHERE: u32 = u32::MAX;

impl Circuits {
    #[inline]
    fn place(&self, slot: Slot) -> usize {
        self.places.get(slot.index()).map_or(NOWHERE, |place| *place) as usize
    }

    #[inline]
    pub fn get(&self, slot: Slot) -> Option<&Circuit> {
        self.list.get(self.place(slot)).map(|(_, circuit)| &**circuit)
    }

    #[inline]
    pub fn get_mut(&mut self, slot: Slot) -> Option<&mut Circuit> {
        let place = self.place(slot);
        self.list.get_mut(place).map(|(_, circuit)| &mut **circuit)
    }

    /// Adds a circuit. The slot must have none.
    pub fn insert(&mut self, slot: Slot, circuit: Circuit) {
        assert!(self.get(slot).is_none(), "the driver reuses a slot only after Output::Close");
        if self.places.len() <= slot.index() {
            self.places.resize(slot.index() + 1, NOWHERE);
        }
        self.places[slot.index()] = self.list.len() as u32;
        self.list.push((slot, Box::new(circuit)));
    }

    pub fn remove(&mut self, slot: Slot) -> Option<Box<Circuit>> {
        let place = self.place(slot);
        if place >= self.list.len() {
            return None;
        }
        let (_, circuit) = self.list.swap_remove(place);
        self.places[slot.index()] = NOWHERE;
        if let Some((moved, _)) = self.list.get(place) {
            self.places[moved.index()] = place as u32;
        }
        Some(circuit)
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// In no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, &Circuit)> {
        self.list.iter().map(|(slot, circuit)| (*slot, &**circuit))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Circuit> {
        self.list.iter_mut().map(|(_, circuit)| &mut **circuit)
    }

    pub fn slots(&self) -> Vec<Slot> {
        self.list.iter().map(|(slot, _)| *slot).collect()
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
