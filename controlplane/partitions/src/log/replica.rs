//! The in-memory index of one replica: hard state, entries, snapshot, and their positions in the log.

use crate::log::extents::{Extent, Extents};
use crate::log::values::{EntryId, HardState, Span};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The index under which the bytes of the snapshot are kept.
pub const SNAPSHOT_INDEX: u64 = u64::MAX;
/// A larger gap in the indexes discards the earlier entries.
const LOST_ENTRIES_MAX: u64 = 1 << 16;

/// This is also the stored form of a table, in MessagePack: new fields go to the end, with a default.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Replica {
    pub(super) hard: HardState,
    /// The entry before the first.
    base: EntryId,
    entries: VecDeque<Entry>,
    snapshot: Option<(EntryId, Span)>,
    pub(super) extents: Extents,
    pub(super) is_suspect: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Entry {
    term: u64,
    bytes: u32,
    checksum: u32,
}

impl Replica {
    pub fn hard_state(&self) -> HardState {
        self.hard
    }

    /// The entry before the first one that is kept whole.
    pub fn base(&self) -> EntryId {
        self.base
    }

    pub fn last(&self) -> EntryId {
        let index = self.base.index + self.entries.len() as u64;
        EntryId { index, term: self.entries.back().map_or(self.base.term, |entry| entry.term) }
    }

    pub fn term(&self, index: u64) -> Option<u64> {
        if index == self.base.index { Some(self.base.term) } else { self.at(index).map(|entry| entry.term) }
    }

    /// The span of a whole entry.
    pub fn entry(&self, index: u64) -> Option<Span> {
        self.at(index).map(|Entry { bytes, checksum, .. }| Span { index, offset: 0, bytes, checksum })
    }

    /// The last entry that the snapshot covers, and the span of its state.
    pub fn snapshot(&self) -> Option<(EntryId, Span)> {
        self.snapshot
    }

    /// Damage may have hidden a vote or entries of this replica. It must then take no further part in Raft
    /// under its member id, unless no other replica is left.
    pub fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    fn at(&self, index: u64) -> Option<Entry> {
        self.entries.get(usize::try_from(index.checked_sub(self.base.index + 1)?).ok()?).copied()
    }

    /// The first index that an entry may replace.
    pub(super) fn first_open(&self) -> u64 {
        self.snapshot.map_or(self.base, |(last, _)| last).index.max(self.base.index) + 1
    }

    /// Adds an entry in place of those from its index on. Entries that are missing before it read as damaged.
    pub(super) fn append(&mut self, term: u64, Span { index, bytes, checksum, .. }: Span, position: u64) {
        let last = self.last();
        if index <= self.base.index || index > last.index.saturating_add(LOST_ENTRIES_MAX) {
            self.truncate(self.base.index);
            (self.base, self.is_suspect) = (EntryId { index: index.saturating_sub(1), term }, true);
        }
        self.truncate(index.saturating_sub(1));
        while self.last().index + 1 < index {
            self.entries.push_back(Entry { term: last.term, bytes: 1, checksum: 0 });
            self.is_suspect = true;
        }
        self.entries.push_back(Entry { term, bytes, checksum });
        self.extents.place(Extent { address: (index, 0), bytes, position });
    }

    fn truncate(&mut self, last: u64) {
        while self.last().index > last && !self.entries.is_empty() {
            self.extents.remove_entry(self.last().index);
            self.entries.pop_back();
        }
    }

    /// Takes a snapshot whose state is at `position`, and forgets the bytes that it makes needless.
    pub(super) fn compact(&mut self, last: EntryId, (state, position): (Span, u64), keep: (u64, Vec<Span>)) {
        let (keep_from, live) = keep;
        if self.term(last.index) == Some(last.term) {
            let index = keep_from.saturating_sub(1).clamp(self.base.index, last.index);
            let base = EntryId { index, term: self.term(index).expect("it is between base and last") };
            self.entries.drain(..(index - self.base.index) as usize);
            self.base = base;
            self.extents.keep_live(index + 1, live);
        } else {
            (self.base, self.entries) = (last, VecDeque::new());
            self.extents.keep_live(SNAPSHOT_INDEX, live);
        }
        self.entries.shrink_to(2 * self.entries.len());
        self.extents.remove_entry(SNAPSHOT_INDEX);
        self.extents.place(Extent { address: (SNAPSHOT_INDEX, 0), bytes: state.bytes, position });
        self.snapshot = Some((last, state));
    }
}
