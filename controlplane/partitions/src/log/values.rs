//! The values that go into a log and come out of it.

use serde::{Deserialize, Serialize};
use std::io;

/// Names one replica of one partition on this node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReplicaId(pub u64);

/// The state that Raft must keep beside the entries.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct HardState {
    pub term: u64,
    pub vote: u64,
    pub commit: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct EntryId {
    pub index: u64,
    pub term: u64,
}

/// A range of an entry's bytes, which a state machine keeps in place of a payload. It is the same on all
/// replicas, so any of them can serve it to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct Span {
    pub index: u64,
    pub offset: u32,
    pub bytes: u32,
    pub checksum: u32,
}

impl Span {
    /// The span of `payload`, which begins at `offset` in the entry with this index.
    pub fn of(index: u64, offset: u32, payload: &[u8]) -> Self {
        let bytes = u32::try_from(payload.len()).expect("it is part of an entry");
        Self { index, offset, bytes, checksum: crc32fast::hash(payload) }
    }

    pub fn matches(&self, payload: &[u8]) -> bool {
        payload.len() == self.bytes as usize && crc32fast::hash(payload) == self.checksum
    }
}

/// A state machine's state after an entry.
#[derive(Debug)]
pub struct Snapshot<'a> {
    pub last: EntryId,
    pub state: &'a [u8],
    /// The payloads that the state refers to, in any order.
    pub live: Vec<Span>,
    /// The entries from this index on stay whole, for replicas that lag. Those after `last` always do.
    pub keep_from: u64,
}

/// A call that fails leaves the replica's contents unchanged.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("this node has no replica {}", .0.0)]
    NoReplica(ReplicaId),
    #[error("entry {index} does not continue a log that is open from {first} to {next}")]
    OutOfPlace { index: u64, first: u64, next: u64 },
    #[error("{bytes} bytes are more than the {DATA_BYTES_MAX} of a record")]
    TooLong { bytes: usize },
    /// The bytes are missing or fail their checksum. Another replica may have them.
    #[error("{} bytes of entry {} are damaged", .0.bytes, .0.index)]
    Damaged(Span),
    #[error("cannot read the log")]
    Disk(#[from] io::Error),
}

/// Limit on an entry and on a snapshot.
pub const DATA_BYTES_MAX: usize = 1 << 30;
