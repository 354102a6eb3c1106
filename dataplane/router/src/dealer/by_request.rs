//! A map from request ids, which mostly count up and end in about the same order.
//!
//! Such an id needs no hash: its low bits are its place. One that finds its place taken goes to a hash map,
//! so a client gains nothing by choosing its ids.

use crate::env::IdMap;

#[derive(Debug)]
pub(super) struct ByRequest<V> {
    /// As many as a power of two, or none.
    places: Box<[Option<(u64, V)>]>,
    others: Option<Box<IdMap<V>>>,
    len: usize,
}

impl<V> Default for ByRequest<V> {
    fn default() -> Self {
        Self { places: Box::default(), others: None, len: 0 }
    }
}

impl<V> ByRequest<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline(always)]
    fn place(&self, id: u64) -> usize {
        id as usize & self.places.len().wrapping_sub(1)
    }

    #[inline(always)]
    pub fn get(&self, id: &u64) -> Option<&V> {
        match self.places.get(self.place(*id)) {
            Some(Some((held, value))) if held == id => Some(value),
            _ => self.others.as_ref()?.get(id),
        }
    }

    #[inline(always)]
    pub fn get_mut(&mut self, id: &u64) -> Option<&mut V> {
        match self.places.get_mut(self.place(*id)) {
            Some(Some((held, value))) if held == id => Some(value),
            _ => self.others.as_mut()?.get_mut(id),
        }
    }

    /// The id must be new.
    #[inline(always)]
    pub fn insert(&mut self, id: u64, value: V) {
        if self.len >= self.places.len() {
            self.grow();
        }
        self.len += 1;
        match &mut self.places[self.place(id)] {
            place @ None => *place = Some((id, value)),
            Some(_) => self.insert_other(id, value),
        }
    }

    #[cold]
    fn insert_other(&mut self, id: u64, value: V) {
        self.others.get_or_insert_default().insert(id, value);
    }

    #[cold]
    fn grow(&mut self) {
        let places = (0..(2 * self.places.len()).max(PLACES_MIN)).map(|_| None).collect();
        // Ids with different low bits still differ with one bit more.
        for (id, value) in std::mem::replace(&mut self.places, places).into_iter().flatten() {
            self.places[self.place(id)] = Some((id, value));
        }
    }

    #[inline(always)]
    pub fn remove(&mut self, id: &u64) -> Option<V> {
        let value = match self.places.get_mut(self.place(*id))?.take_if(|(held, _)| held == id) {
            Some((_, value)) => value,
            None => self.others.as_mut()?.remove(id)?,
        };
        self.len -= 1;
        Some(value)
    }

    /// In ascending order.
    pub fn ids(&self) -> Vec<u64> {
        let others = self.others.iter().flat_map(|others| others.keys());
        let mut ids: Vec<u64> =
            self.places.iter().flatten().map(|(id, _)| id).chain(others).copied().collect();
        ids.sort_unstable();
        ids
    }

    pub fn drain(&mut self) -> impl Iterator<Item = (u64, V)> + use<V> {
        let Self { places, others, .. } = std::mem::take(self);
        places.into_iter().flatten().chain(others.into_iter().flat_map(|others| *others))
    }
}

const PLACES_MIN: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn it_agrees_with_a_plain_map_whatever_the_ids_are() {
        for step in [1, 3, 64, 1 << 40] {
            let (mut map, mut model) = (ByRequest::default(), BTreeMap::new());
            let mut rng = fastrand::Rng::with_seed(step);
            for round in 0..20_000 {
                let id = (round / 50 + rng.u64(..100)) * step;
                assert_eq!((map.get(&id), map.len()), (model.get(&id), model.len()));
                match rng.u8(..4) {
                    0 | 1 => assert_eq!(map.remove(&id), model.remove(&id)),
                    _ if model.insert(id, round).is_none() => map.insert(id, round),
                    _ => *map.get_mut(&id).unwrap() = round,
                }
            }
            assert!(map.places.len() <= 1_024);
            assert_eq!(map.drain().collect::<BTreeMap<_, _>>(), model);
        }
    }
}
