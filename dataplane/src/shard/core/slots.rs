//! A sparse map from slots to values.

/// An empty slot costs one pointer.
#[derive(Debug)]
pub(crate) struct Slots<T> {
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
    pub fn get(&self, slot: u32) -> Option<&T> {
        self.places.get(slot as usize)?.as_deref()
    }

    #[inline]
    pub fn get_mut(&mut self, slot: u32) -> Option<&mut T> {
        self.places.get_mut(slot as usize)?.as_deref_mut()
    }

    /// `None` also if the two slots are the same.
    pub fn get_both(&mut self, slots: [u32; 2]) -> Option<[&mut T; 2]> {
        let [one, other] = self.places.get_disjoint_mut(slots.map(|slot| slot as usize)).ok()?;
        Some([one.as_mut()?, other.as_mut()?])
    }

    /// Adds a value to an empty slot.
    pub fn insert(&mut self, slot: u32, held: T) {
        let slot = slot as usize;
        if self.places.len() <= slot {
            self.places.resize_with(slot + 1, || None);
        }
        let before = self.places[slot].replace(Box::new(held));
        assert!(before.is_none(), "a slot is emptied before it is filled again");
        self.len += 1;
    }

    pub fn remove(&mut self, slot: u32) -> Option<Box<T>> {
        let held = self.places.get_mut(slot as usize)?.take();
        self.len -= usize::from(held.is_some());
        held
    }
}
