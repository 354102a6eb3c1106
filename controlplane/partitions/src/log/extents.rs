//! Where in the log the bytes of a replica's entries are. An entry begins as one extent. Once a snapshot
//! covers it, only the parts with live payloads remain.
//!
//! Invariant: extents are not empty and do not overlap.

use crate::log::values::Span;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The index of an entry, and an offset in it.
pub type Address = (u64, u32);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    pub address: Address,
    pub bytes: u32,
    pub position: u64,
}

/// Length and position, by address.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Extents(BTreeMap<Address, (u32, u64)>);

/// Live payloads with no more bytes than this between them share an extent, which costs about as much.
const HOLE_BYTES_MAX: u32 = 64;

impl Extent {
    fn end(&self) -> u32 {
        self.address.1 + self.bytes
    }

    /// Its part between two offsets of the entry.
    fn part(&self, from: u32, to: u32) -> Option<Self> {
        let (index, offset) = self.address;
        let (from, to) = (from.max(offset), to.min(self.end()));
        let position = self.position + u64::from(from - offset);
        (from < to).then(|| Self { address: (index, from), bytes: to - from, position })
    }
}

impl Extents {
    pub fn starting_at(&self, address: Address) -> impl Iterator<Item = Extent> {
        self.0.range(address..).map(|(&address, &(bytes, position))| Extent { address, bytes, position })
    }

    fn overlapping(&self, address @ (index, offset): Address, bytes: u32) -> impl Iterator<Item = Extent> {
        let first = self.0.range((index, 0)..=address).next_back().map_or(address, |(first, _)| *first);
        let end = (index, offset.saturating_add(bytes));
        self.starting_at(first).take_while(move |it| it.address < end).filter(move |it| it.end() > offset)
    }

    /// The stored parts of a span, in order.
    pub fn parts(&self, Span { index, offset, bytes, .. }: Span) -> impl Iterator<Item = Extent> {
        let part = move |extent: Extent| extent.part(offset, offset.saturating_add(bytes));
        self.overlapping((index, offset), bytes).filter_map(part)
    }

    /// Adds an extent in place of whatever it overlaps.
    pub fn place(&mut self, new: Extent) {
        for old in self.overlapping(new.address, new.bytes).collect::<Vec<_>>() {
            self.0.remove(&old.address);
            let rest = [old.part(0, new.address.1), old.part(new.end(), u32::MAX)];
            rest.into_iter().flatten().for_each(|rest| self.insert(rest));
        }
        self.insert(new);
    }

    fn insert(&mut self, Extent { address, bytes, position }: Extent) {
        if bytes > 0 {
            self.0.insert(address, (bytes, position));
        }
    }

    pub fn remove_entry(&mut self, index: u64) {
        while let Some((&address, _)) = self.0.range((index, 0)..=(index, u32::MAX)).next() {
            self.0.remove(&address);
        }
    }

    /// Drops all of the entries before `index` but the `live` spans.
    pub fn keep_live(&mut self, index: u64, mut live: Vec<Span>) {
        let later = self.0.split_off(&(index, 0));
        let earlier = Self(std::mem::replace(&mut self.0, later));
        live.sort_unstable();
        let mut kept: Vec<Extent> = Vec::new();
        for part in live.into_iter().flat_map(|span| earlier.parts(span)) {
            // Spans may overlap, and then their parts do too.
            let last = kept.last_mut().filter(|last| last.address.0 == part.address.0);
            let Some(part) = part.part(last.as_ref().map_or(0, |last| last.end()), u32::MAX) else {
                continue;
            };
            match last {
                Some(last)
                    if part.address.1 - last.end() <= HOLE_BYTES_MAX
                        && part.position == last.position + u64::from(part.address.1 - last.address.1) =>
                {
                    last.bytes = part.end() - last.address.1
                }
                _ => kept.push(part),
            }
        }
        kept.into_iter().for_each(|extent| self.insert(extent));
    }
}
