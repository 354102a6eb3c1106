//! The records of the log, format 1. Numbers are little-endian.
//!
//! ```text
//! head checksum u32 │ kind u8 │ replica u64 │ 2 × u64 │ length u32 │ data checksum u32 │ data
//! ```
//! The head's checksum also covers the segment's salt and the record's position. So after damage a search
//! finds the next record, and takes neither a payload nor a misplaced sector for one.

use crate::log::values::ReplicaId;

pub const HEAD_BYTES: usize = 37;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record {
    /// Ends the records of one flush, which began at `start`. Recovery must read from `replay_from` on.
    End {
        start: u64,
        replay_from: u64,
    },
    /// Replaces the entries from its index on.
    Entry {
        replica: ReplicaId,
        index: u64,
        term: u64,
    },
    /// The data is the commit index.
    Vote {
        replica: ReplicaId,
        term: u64,
        vote: u64,
    },
    /// Bytes of an entry or a snapshot in a new place.
    Piece {
        replica: ReplicaId,
        index: u64,
        offset: u32,
    },
    /// The whole index of a replica, so its earlier records need not be read. It is written twice.
    Table {
        replica: ReplicaId,
        is_copy: bool,
    },
    Removal {
        replica: ReplicaId,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct Head {
    pub record: Record,
    pub bytes: u32,
    pub checksum: u32,
}

/// A record with a valid head, or unreadable bytes.
#[derive(Clone, Copy, Debug)]
pub enum Found<'a> {
    Record { position: u64, head: Head, data: &'a [u8] },
    Gap,
}

impl Head {
    pub fn of(record: Record, data: &[u8]) -> Self {
        let bytes = u32::try_from(data.len()).expect("callers keep to DATA_BYTES_MAX");
        Self { record, bytes, checksum: crc32fast::hash(data) }
    }

    pub fn write(&self, salt: u32, position: u64) -> [u8; HEAD_BYTES] {
        let (kind, replica, first, second) = match self.record {
            Record::End { start, replay_from } => (1, ReplicaId(0), start, replay_from),
            Record::Entry { replica, index, term } => (2, replica, index, term),
            Record::Vote { replica, term, vote } => (3, replica, term, vote),
            Record::Piece { replica, index, offset } => (4, replica, index, offset.into()),
            Record::Table { replica, is_copy } => (5, replica, is_copy.into(), 0),
            Record::Removal { replica } => (6, replica, 0, 0),
        };
        let mut head = [0; HEAD_BYTES];
        head[4] = kind;
        head[5..29].copy_from_slice([replica.0, first, second].map(u64::to_le_bytes).as_flattened());
        head[29..].copy_from_slice([self.bytes, self.checksum].map(u32::to_le_bytes).as_flattened());
        let checksum = head_checksum(salt, position, &head);
        head[..4].copy_from_slice(&checksum.to_le_bytes());
        head
    }

    fn read(salt: u32, position: u64, head: &[u8; HEAD_BYTES]) -> Option<Self> {
        let long = |at: usize| u64::from_le_bytes(std::array::from_fn(|n| head[at + n]));
        let short = |at: usize| u32::from_le_bytes(std::array::from_fn(|n| head[at + n]));
        if !(1..=6).contains(&head[4]) || short(0) != head_checksum(salt, position, head) {
            return None;
        }
        let (replica, first, second) = (ReplicaId(long(5)), long(13), long(21));
        let record = match head[4] {
            1 => Record::End { start: first, replay_from: second },
            2 => Record::Entry { replica, index: first, term: second },
            3 => Record::Vote { replica, term: first, vote: second },
            4 => Record::Piece { replica, index: first, offset: second.try_into().ok()? },
            5 => Record::Table { replica, is_copy: first != 0 },
            _ => Record::Removal { replica },
        };
        Some(Self { record, bytes: short(29), checksum: short(33) })
    }

    pub fn matches(&self, data: &[u8]) -> bool {
        crc32fast::hash(data) == self.checksum
    }
}

fn head_checksum(salt: u32, position: u64, head: &[u8; HEAD_BYTES]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(salt);
    hasher.update(&position.to_le_bytes());
    hasher.update(&head[4..]);
    hasher.finalize()
}

/// The records in `bytes`, which begin at the position `start`.
pub fn scan(salt: u32, start: u64, bytes: &[u8]) -> impl Iterator<Item = Found<'_>> {
    let record_at = move |at: usize| {
        let (head, rest) = bytes[at..].split_first_chunk()?;
        let head = Head::read(salt, start + at as u64, head)?;
        Some((head, rest.get(..head.bytes as usize)?))
    };
    let mut at = 0;
    std::iter::from_fn(move || {
        let position = (at < bytes.len()).then_some(start + at as u64)?;
        let Some((head, data)) = record_at(at) else {
            at = (at + 1..bytes.len()).find(|at| record_at(*at).is_some()).unwrap_or(bytes.len());
            return Some(Found::Gap);
        };
        at += HEAD_BYTES + data.len();
        Some(Found::Record { position, head, data })
    })
}
