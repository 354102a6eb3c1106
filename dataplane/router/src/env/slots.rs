//! A sparse map from slots to values, and a pool of slots.

use identity::{ConnId, Slot};

/// An empty slot costs one pointer.
#[derive(Debug)]
pub struct Slots<T> {
    places: Vec<Option<Box<T>>>,
    len: usize,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { places: Vec::new(), len: 0 }
    }
}

impl<T> Slots<T> {
    pub const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn get(&self, slot: Slot) -> Option<&T> {
        self.places.get(slot.index())?.as_deref()
    }

    #[inline]
    pub fn get_mut(&mut self, slot: Slot) -> Option<&mut T> {
        self.places.get_mut(slot.index())?.as_deref_mut()
    }

    /// `None` also if the two slots are the same.
    pub(crate) fn get_both(&mut self, slots: [Slot; 2]) -> Option<[&mut T; 2]> {
        let [one, other] = self.places.get_disjoint_mut(slots.map(Slot::index)).ok()?;
        Some([one.as_mut()?, other.as_mut()?])
    }

    /// Adds a value to an empty slot.
    pub fn insert(&mut self, slot: Slot, held: T) {
        let slot = slot.index();
        if self.places.len() <= slot {
            self.places.resize_with(slot + 1, || None);
        }
        let before = self.places[slot].replace(Box::new(held));
        assert!(before.is_none(), "a slot is emptied before it is filled again");
        self.len += 1;
    }

    pub fn remove(&mut self, slot: Slot) -> Option<Box<T>> {
        let held = self.places.get_mut(slot.index())?.take();
        self.len -= usize::from(held.is_some());
        held
    }
}

/// Allocates the slots of connections without a socket.
#[derive(Debug, Default)]
pub struct SlotPool {
    /// The generation of the next connection in each slot used so far.
    generations: Vec<u32>,
    free: Vec<Slot>,
}

impl SlotPool {
    pub fn len(&self) -> usize {
        self.generations.len() - self.free.len()
    }

    /// Takes a free slot.
    pub fn take(&mut self, slots_max: u32) -> Option<ConnId> {
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None if self.generations.len() < slots_max as usize => {
                self.generations.push(0);
                Slot(self.generations.len() as u32 - 1)
            }
            None => return None,
        };
        Some(ConnId { slot, generation: self.generations[slot.index()] })
    }

    pub fn give_back(&mut self, slot: Slot) {
        let generation = &mut self.generations[slot.index()];
        *generation = generation.wrapping_add(1);
        self.free.push(slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_bounded_and_reused_with_another_generation() {
        let mut slots = SlotPool::default();
        let id = |slot, generation| Some(ConnId { slot: Slot(slot), generation });
        assert_eq!([slots.take(2), slots.take(2), slots.take(2)], [id(0, 0), id(1, 0), None]);
        slots.give_back(Slot(0));
        assert_eq!((slots.len(), slots.take(2)), (1, id(0, 1)));
    }
}
