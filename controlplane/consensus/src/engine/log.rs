//! The log in memory, as `raft` reads it.

use raft::eraftpb::{Entry, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

pub struct Log {
    initial: RaftState,
    /// Index and term of the entry before the first.
    base: (u64, u64),
    entries: Vec<Entry>,
}

impl Log {
    pub fn new(initial: RaftState, base: (u64, u64), entries: Vec<Entry>) -> Self {
        Self { initial, base, entries }
    }

    pub fn reset(&mut self, base: (u64, u64)) {
        self.base = base;
        self.entries.clear();
    }

    pub fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            self.entries.truncate(self.count_to(first.index - 1));
            self.entries.extend_from_slice(entries);
        }
    }

    pub fn after(&self, index: u64) -> &[Entry] {
        &self.entries[self.count_to(index)..]
    }

    pub fn compact(&mut self, index: u64, keep: u64) {
        let covered = self.count_to(index);
        let kept = fitting(self.entries[..covered].iter().rev().take(keep as usize), TRAILING_BYTES_MAX);
        if let Some(last) = self.entries.drain(..covered - kept).next_back() {
            self.base = (last.index, last.term);
        }
    }

    fn count_to(&self, index: u64) -> usize {
        (index.saturating_sub(self.base.0) as usize).min(self.entries.len())
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        bytes_max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(StorageError::Compacted.into());
        }
        let wanted = self.after(low - 1).iter().take((high - low) as usize);
        let count = fitting(wanted.clone(), bytes_max.into().unwrap_or(u64::MAX));
        Ok(wanted.take(count.max(1)).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.base.0) {
            None => Err(StorageError::Compacted.into()),
            Some(0) => Ok(self.base.1),
            Some(_) => Ok(self.after(index - 1).first().ok_or(StorageError::Unavailable)?.term),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + self.entries.len() as u64)
    }

    /// Names the least index that helps the member. The leader sends its present state instead, in pieces.
    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = self.base;
        Ok(snapshot)
    }
}

fn fitting<'a>(entries: impl Iterator<Item = &'a Entry>, bytes_max: u64) -> usize {
    let sums = entries.scan(0, |bytes, entry| {
        *bytes += entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES;
        Some(*bytes)
    });
    sums.take_while(|bytes| *bytes <= bytes_max).count()
}

const ENTRY_OVERHEAD_BYTES: u64 = 32;
const TRAILING_BYTES_MAX: u64 = 16 << 20;
