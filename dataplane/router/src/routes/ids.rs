//! An index of subscriptions or registrations by id, for queries and paged lists.

use std::collections::BTreeSet;
use std::ops::Bound;

/// Pairs of id and index. Several local callees may share a registration, and two URIs may have the same id.
#[derive(Debug, Default)]
pub struct RouteIds(BTreeSet<(u64, u32)>);

impl RouteIds {
    pub fn insert(&mut self, id: u64, index: u32) {
        self.0.insert((id, index));
    }

    pub fn remove(&mut self, id: u64, index: u32) {
        self.0.remove(&(id, index));
    }

    pub fn of(&self, id: u64) -> impl Iterator<Item = u32> {
        self.0.range((id, 0)..=(id, u32::MAX)).map(|(_, index)| *index)
    }

    /// All pairs after `after`, ascending.
    pub fn after(&self, after: (u64, u32)) -> impl Iterator<Item = (u64, u32)> {
        self.0.range((Bound::Excluded(after), Bound::Unbounded)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_id_may_have_several_indexes() {
        let mut ids = RouteIds::default();
        for (id, index) in [(5, 1), (5, 0), (7, 2)] {
            ids.insert(id, index);
        }
        assert_eq!(ids.of(5).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(ids.after((5, 0)).collect::<Vec<_>>(), [(5, 1), (7, 2)]);
        ids.remove(5, 1);
        assert_eq!(ids.of(5).collect::<Vec<_>>(), [0]);
    }
}
