//! Tables of a lane's open calls, one at each end, without hashing.
//!
//! The calling end chooses the ids: the low bits are an index in its table, the others distinguish successive
//! calls at that index. The called end stores the call at the same index. Frames arrive in order, so if that
//! is occupied, the calling end must have canceled the earlier call.

use crate::mesh::Caller;
use crate::values::Route;
use std::vec::IntoIter;

/// Number of id bits that hold the index.
const PLACE_BITS: u32 = 18;
/// Limit on the open calls of a lane.
pub(crate) const CALLS_MAX: usize = 1 << PLACE_BITS;

const fn place_of(id: u64) -> usize {
    (id & (CALLS_MAX as u64 - 1)) as usize
}

/// Open calls at the calling end.
#[derive(Debug, Default)]
pub(super) struct Callers {
    places: Vec<Waiting>,
    free: Vec<u32>,
}

#[derive(Debug)]
struct Waiting {
    /// Id of the current or last call at this index.
    id: u64,
    caller: Option<Caller>,
}

impl Callers {
    pub fn len(&self) -> usize {
        self.places.len() - self.free.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the id of a new call, or `None` if there are [`CALLS_MAX`].
    #[inline]
    pub fn insert(&mut self, caller: Caller) -> Option<u64> {
        if let Some(place) = self.free.pop() {
            let waiting = &mut self.places[place as usize];
            waiting.id = waiting.id.wrapping_add(1 << PLACE_BITS);
            waiting.caller = Some(caller);
            return Some(waiting.id);
        }
        let place = self.places.len();
        if place >= CALLS_MAX {
            return None;
        }
        self.places.push(Waiting { id: place as u64, caller: Some(caller) });
        Some(place as u64)
    }

    #[inline]
    pub fn get(&self, id: u64) -> Option<Caller> {
        self.places.get(place_of(id)).filter(|waiting| waiting.id == id)?.caller
    }

    #[inline]
    pub fn remove(&mut self, id: u64) -> Option<Caller> {
        let place = place_of(id);
        let caller = self.places.get_mut(place).filter(|waiting| waiting.id == id)?.caller.take()?;
        self.free.push(place as u32);
        Some(caller)
    }

    /// Whether there is or was such a call.
    pub(crate) fn has_issued(&self, id: u64) -> bool {
        self.places.get(place_of(id)).is_some_and(|waiting| id <= waiting.id)
    }

    /// Removes all calls. Their ids are not used again.
    pub fn drain(&mut self) -> Vec<Caller> {
        let mut callers = Vec::with_capacity(self.len());
        for (place, waiting) in self.places.iter_mut().enumerate() {
            if let Some(caller) = waiting.caller.take() {
                callers.push(caller);
                self.free.push(place as u32);
            }
        }
        callers
    }
}

/// Open calls at the called end, with their routes.
#[derive(Debug, Default)]
pub(super) struct Routes {
    places: Vec<Option<(u64, Route)>>,
    len: usize,
}

impl Routes {
    pub fn len(&self) -> usize {
        self.len
    }

    /// Adds a call that has no route yet. Returns the one that was at its index: the other end has canceled
    /// it, or it has the same id, which was used twice, and stays.
    #[inline]
    pub fn insert(&mut self, id: u64) -> Option<(u64, Route)> {
        let place = place_of(id);
        if self.places.len() <= place {
            self.places.resize(place + 1, None);
        }
        let before = self.places[place];
        if before.is_none_or(|(open, _)| open != id) {
            self.places[place] = Some((id, Route::Nowhere));
        }
        self.len += usize::from(before.is_none());
        before
    }

    #[inline]
    pub fn get_mut(&mut self, id: u64) -> Option<&mut Route> {
        let (open, route) = self.places.get_mut(place_of(id))?.as_mut()?;
        (*open == id).then_some(route)
    }

    /// Returns false if the call is not open.
    #[inline]
    pub fn remove(&mut self, id: u64) -> bool {
        let open = self.places.get_mut(place_of(id)).and_then(|place| place.take_if(|(open, _)| *open == id));
        self.len -= usize::from(open.is_some());
        open.is_some()
    }

    /// All open calls; unused indexes are `None`.
    pub(crate) fn into_open(self) -> IntoIter<Option<(u64, Route)>> {
        self.places.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::Owner;
    use base::ids::ShardId;
    use identity::Slot;

    fn caller(request: u64) -> Caller {
        Caller { owner: Owner { shard: ShardId(0), slot: Slot(1), session: 2 }, request }
    }

    #[test]
    fn answers_never_match_a_later_call() {
        let mut callers = Callers::default();
        let [first, second] = [1, 2].map(|request| callers.insert(caller(request)).expect("room"));
        assert_eq!(callers.remove(first), Some(caller(1)));
        let third = callers.insert(caller(3)).expect("room");
        assert_eq!(place_of(third), place_of(first));
        assert_eq!((callers.get(first), callers.remove(first)), (None, None));
        assert_eq!((callers.get(second), callers.get(third)), (Some(caller(2)), Some(caller(3))));
        assert!([first, second, third].into_iter().all(|id| callers.has_issued(id)));
        let strange = [third + (1 << PLACE_BITS), second + 1, u64::MAX];
        assert!(strange.into_iter().all(|id| !callers.has_issued(id) && callers.get(id).is_none()));
        assert_eq!(callers.drain(), [caller(3), caller(2)]);
        assert!(callers.is_empty());
        let again = callers.insert(caller(4)).expect("room");
        assert!(![first, second, third].contains(&again));
    }

    #[test]
    fn open_calls_of_a_lane_are_limited() {
        let mut callers = Callers::default();
        let mut routes = Routes::default();
        for request in 0..CALLS_MAX as u64 {
            let id = callers.insert(caller(request)).expect("room");
            assert_eq!(routes.insert(id), None);
        }
        assert_eq!(callers.insert(caller(0)), None);
        assert_eq!((callers.len(), routes.len()), (CALLS_MAX, CALLS_MAX));
        assert_eq!(routes.insert(u64::MAX), Some((CALLS_MAX as u64 - 1, Route::Nowhere)));
        assert_eq!(routes.places.len(), CALLS_MAX, "the table does not grow");
    }

    #[test]
    fn a_new_call_replaces_a_canceled_one() {
        let mut routes = Routes::default();
        let (old, new) = (5, 5 + (1 << PLACE_BITS));
        assert_eq!(routes.insert(old), None);
        *routes.get_mut(old).expect("open") = Route::Asked(7);
        assert_eq!(routes.get_mut(new), None);
        assert_eq!(routes.insert(new), Some((old, Route::Asked(7))));
        assert!(!routes.remove(old) && routes.get_mut(old).is_none());
        *routes.get_mut(new).expect("open") = Route::Asked(9);
        assert_eq!(routes.insert(new), Some((new, Route::Asked(9))));
        assert_eq!(routes.get_mut(new), Some(&mut Route::Asked(9)));
        assert_eq!(routes.len(), 1);
        assert!(routes.remove(new) && !routes.remove(new));
        assert_eq!((routes.len(), routes.into_open().flatten().count()), (0, 0));
    }
}
