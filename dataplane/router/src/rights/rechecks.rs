//! Which entries of a table are to be checked again after permissions have changed.

/// Cursor for one pass over a table; a restart extends the pass.
#[derive(Debug, Default)]
pub struct Rechecks {
    next: usize,
    /// Places of the table still to be looked at.
    left: usize,
    /// Entries to check before those.
    listed: Vec<u32>,
}

impl Rechecks {
    /// Checks all entries of a table with so many places.
    pub fn add_all(&mut self, places: usize) {
        self.left = places;
    }

    pub fn add(&mut self, index: u32) {
        self.listed.push(index);
    }

    #[inline]
    pub fn are_done(&self) -> bool {
        self.left == 0 && self.listed.is_empty()
    }

    /// The next place to look at. The table now has so many.
    pub fn next(&mut self, places: usize) -> Option<u32> {
        if let Some(index) = self.listed.pop() {
            return Some(index);
        }
        self.left = self.left.checked_sub(1)?;
        let at = if self.next < places { self.next } else { 0 };
        self.next = at + 1;
        Some(at as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_place_is_looked_at_after_the_last_change() {
        let mut rechecks = Rechecks::default();
        rechecks.add_all(5);
        assert_eq!([rechecks.next(5), rechecks.next(5)], [Some(0), Some(1)]);
        rechecks.add_all(5);
        rechecks.add(7);
        assert_eq!(rechecks.next(5), Some(7));
        let all: BTreeSet<_> = std::iter::from_fn(|| rechecks.next(5)).collect();
        assert_eq!(all, (0..5).collect());
        assert!(rechecks.are_done());
    }
}
