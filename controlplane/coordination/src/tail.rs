//! The latest applied commands, kept for the mirrors of nodes outside the core.

use std::collections::VecDeque;

#[derive(Default)]
pub struct Tail {
    entries: VecDeque<Applied>,
    bytes: usize,
}

/// Identifies a state: index and term of its latest command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub index: u64,
    pub term: u64,
}

pub struct Applied {
    before: Position,
    pub position: Position,
    pub command: Vec<u8>,
}

impl Tail {
    pub fn push(&mut self, before: Position, position: Position, command: &[u8]) {
        self.bytes += size_of::<Applied>() + command.len();
        self.entries.push_back(Applied { before, position, command: command.to_vec() });
        while self.bytes > BYTES_MAX {
            let oldest = self.entries.pop_front().expect("the bytes are those of entries");
            self.bytes -= size_of::<Applied>() + oldest.command.len();
        }
    }

    /// `None` if no kept command was applied to the state at `position`.
    pub fn after(&self, position: Position) -> Option<impl Iterator<Item = &Applied>> {
        let first = self.entries.binary_search_by_key(&position, |entry| entry.before).ok()?;
        Some(self.entries.range(first..))
    }
}

const BYTES_MAX: usize = 8 << 20;
