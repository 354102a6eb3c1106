//! Doubly linked lists of indexes, which an index can leave in constant time.
//!
//! The links are in a slice of their own, one for each index. Disjoint lists may share it.

/// The neighbours of an entry in a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Link {
    before: u32,
    after: u32,
}

const END: u32 = u32::MAX;

#[inline]
fn index(place: u32) -> Option<u32> {
    (place != END).then_some(place)
}

impl Link {
    pub(crate) const NONE: Self = Self { before: END, after: END };

    #[inline]
    pub fn after(self) -> Option<u32> {
        index(self.after)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Chain {
    first: u32,
    last: u32,
}

impl Chain {
    pub const EMPTY: Self = Self { first: END, last: END };

    #[inline]
    pub fn first(&self) -> Option<u32> {
        index(self.first)
    }

    #[inline]
    pub fn last(&self) -> Option<u32> {
        index(self.last)
    }

    /// Appends an entry that is in no list.
    #[inline]
    pub fn push(&mut self, entries: &mut [Link], place: u32) {
        entries[place as usize] = Link { before: self.last, after: END };
        self.point(entries, Link { before: self.last, after: END }, (place, place));
    }

    #[inline]
    pub fn take(&mut self, entries: &mut [Link], place: u32) {
        let link = entries[place as usize];
        self.point(entries, link, (link.after, link.before));
    }

    /// Updates the list after an entry has moved to another index.
    pub fn moved(&mut self, entries: &mut [Link], to: u32) {
        let link = entries[to as usize];
        self.point(entries, link, (to, to));
    }

    /// Sets the references to an entry in its neighbours, or in the ends of the list.
    #[inline]
    fn point(&mut self, entries: &mut [Link], link: Link, (after, before): (u32, u32)) {
        match link.before {
            END => self.first = after,
            place => entries[place as usize].after = after,
        }
        match link.after {
            END => self.last = before,
            place => entries[place as usize].before = before,
        }
    }

    #[inline]
    pub fn iter(&self, entries: &[Link]) -> impl Iterator<Item = u32> {
        Self::iter_from(entries, self.first())
    }

    #[inline]
    pub fn iter_from(entries: &[Link], place: Option<u32>) -> impl Iterator<Item = u32> {
        std::iter::successors(place, |place| entries[*place as usize].after())
    }

    #[inline]
    pub fn iter_back(&self, entries: &[Link]) -> impl Iterator<Item = u32> {
        std::iter::successors(self.last(), |place| index(entries[*place as usize].before))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(chain: &Chain, entries: &[Link]) -> Vec<u32> {
        let there: Vec<u32> = chain.iter(entries).collect();
        let mut back: Vec<u32> = chain.iter_back(entries).collect();
        back.reverse();
        assert_eq!(there, back);
        there
    }

    #[test]
    fn entries_can_be_removed_and_moved() {
        let (mut chain, mut entries) = (Chain::EMPTY, [Link::NONE; 6]);
        for place in [3, 0, 4, 1] {
            chain.push(&mut entries, place);
        }
        chain.take(&mut entries, 0);
        assert_eq!(list(&chain, &entries), [3, 4, 1]);
        for (from, to) in [(1, 5), (3, 2), (4, 0)] {
            entries[to] = entries[from];
            chain.moved(&mut entries, to as u32);
        }
        assert_eq!(list(&chain, &entries), [2, 0, 5]);
        assert_eq!((chain.first(), chain.last(), entries[0].after()), (Some(2), Some(5), Some(5)));
        [2, 5, 0].into_iter().for_each(|place| chain.take(&mut entries, place));
        assert_eq!((chain.first(), chain.last()), (None, None));
        chain.push(&mut entries, 1);
        assert_eq!(list(&chain, &entries), [1]);
    }
}
