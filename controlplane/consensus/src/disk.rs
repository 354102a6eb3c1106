//! The layout of the Raft group's table, and the batching of writes to it. Every record has a checksum.
//!
//! `0: header │ 1..: pieces of the snapshot │ ENTRIES + index: the entries after it`

use crate::engine::HardState;
use crate::ledger::Ledger;
use crate::roster::{MemberId, Roster};
use crate::values::{NUMBER_MAX, PIECE_BYTES, Stored, Write};
use crate::wire::{Blob, Entry, Pledge, RaftGroupId, decode, encode};
use base::binary::{sealed, unsealed};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::mem::take;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Disk {
    header: Header,
    is_dirty: bool,
    next: Batch,
    /// The write under way, and when it counts as hanging.
    flying: Option<(Batch, Instant)>,
    flushed: u64,
    retry_at: Option<Instant>,
    is_failing: bool,
}

/// Goes with every write.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Header {
    pub member: MemberId,
    pub raft_group: Option<RaftGroupId>,
    pub pledge: Option<Pledge>,
    pub hard: HardState,
    pub snapshot_index: u64,
    pub snapshot_bytes: usize,
    pub last_index: u64,
    writes: u64,
}

/// The whole replicated state at one index.
#[derive(Default, Serialize, Deserialize)]
pub struct Snapshot {
    pub index: u64,
    pub term: u64,
    pub roster: Roster,
    pub ledger: Ledger,
    pub state: Blob,
}

impl Snapshot {
    pub fn open(bytes: &[u8]) -> Option<Self> {
        let snapshot: Self = open(bytes)?;
        let is_in_range =
            [snapshot.index, snapshot.term].iter().all(|number| (1..NUMBER_MAX).contains(number));
        (is_in_range && snapshot.roster.is_valid()).then_some(snapshot)
    }
}

pub enum Found {
    Nothing,
    Log(Snapshot, Vec<Entry>),
    Damage,
}

#[derive(Default)]
struct Batch {
    remove: Vec<RangeInclusive<u64>>,
    put: Stored,
}

impl Batch {
    fn remove(&mut self, range: RangeInclusive<u64>) {
        self.put.retain(|key, _| !range.contains(key));
        self.remove.push(range);
    }
}

impl Disk {
    /// Reads the table. Without a header the node takes `new_member_id`.
    pub fn load(stored: &Stored, new_member_id: MemberId) -> (Self, Found) {
        let header = stored.get(&HEADER).and_then(|bytes| open::<Header>(bytes));
        let found = match &header {
            None if stored.is_empty() => Found::Nothing,
            None => Found::Damage,
            Some(header) if header.snapshot_index == 0 => Found::Nothing,
            Some(header) => read_log(stored, header).unwrap_or(Found::Damage),
        };
        let header = header.unwrap_or(Header { member: new_member_id, ..Header::default() });
        (Self { header, flushed: header.writes, ..Self::default() }, found)
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The header, for a change that must be written.
    pub fn change(&mut self) -> &mut Header {
        self.is_dirty = true;
        &mut self.header
    }

    /// Discards the member id and the log. The records stay until [`Self::clear`].
    pub fn reset_member(&mut self, member: MemberId) {
        self.header = Header {
            member,
            raft_group: self.header.raft_group,
            writes: self.header.writes,
            ..Header::default()
        };
    }

    /// Removes snapshot and entries.
    pub fn clear(&mut self) {
        self.next.remove(PIECES..=u64::MAX);
        self.change().last_index = 0;
    }

    /// True when term or vote changed. A new commit index alone waits for the next write.
    pub fn set_hard_state(&mut self, hard: HardState) -> bool {
        let is_new = (hard.term, hard.vote) != (self.header.hard.term, self.header.hard.vote);
        self.header.hard = hard;
        self.is_dirty |= is_new;
        is_new
    }

    /// Makes `entry` the last of the log.
    pub fn append(&mut self, entry: &Entry) {
        if entry.index <= self.header.last_index {
            self.next.remove(ENTRIES + entry.index..=u64::MAX);
        }
        self.next.put.insert(ENTRIES + entry.index, seal(entry));
        self.change().last_index = entry.index;
    }

    /// Replaces the snapshot and the entries that the new one covers.
    pub fn put_snapshot(&mut self, snapshot: &Snapshot) {
        let bytes = seal(snapshot);
        self.next.remove(PIECES..=ENTRIES + snapshot.index);
        self.next.put.extend((PIECES..).zip(bytes.chunks(PIECE_BYTES).map(<[u8]>::to_vec)));
        let header = self.change();
        header.snapshot_index = snapshot.index;
        header.snapshot_bytes = bytes.len();
        header.last_index = header.last_index.max(snapshot.index);
    }

    /// All changes so far are durable once [`Self::flushed`] reaches this number.
    pub fn barrier(&self) -> u64 {
        self.header.writes + u64::from(self.is_dirty)
    }

    pub fn flushed(&self) -> u64 {
        self.flushed
    }

    pub fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// The next write. It counts as hanging after `patience` and an allowance for its size.
    pub fn poll(&mut self, now: Instant, patience: Duration) -> Option<Write> {
        if !self.is_dirty || self.flying.is_some() || self.retry_at.is_some() {
            return None;
        }
        self.is_dirty = false;
        self.header.writes += 1;
        let mut batch = take(&mut self.next);
        batch.put.insert(HEADER, seal(&self.header));
        let bytes: usize = batch.put.values().map(Vec::len).sum();
        let put = batch.put.iter().map(|(key, value)| (*key, value.clone())).collect();
        let write = Write { number: self.header.writes, remove: batch.remove.clone(), put };
        self.flying = Some((batch, now + patience + Duration::from_millis(bytes as u64 / BYTES_PER_MS_MIN)));
        Some(write)
    }

    pub fn written(&mut self, now: Instant, number: u64, is_flushed: bool) {
        let Some((batch, _)) = self.flying.take_if(|_| number == self.header.writes) else { return };
        self.is_failing = !is_flushed;
        if is_flushed {
            self.flushed = number;
            return;
        }
        let later = std::mem::replace(&mut self.next, batch);
        later.remove.into_iter().for_each(|range| self.next.remove(range));
        self.next.put.extend(later.put);
        self.is_dirty = true;
        self.retry_at = Some(now + RETRY);
    }

    pub fn timeout(&mut self, now: Instant) {
        self.retry_at.take_if(|at| *at <= now);
        self.is_failing |= self.flying.as_ref().is_some_and(|(_, late_at)| *late_at <= now);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.retry_at.or(self.flying.as_ref().filter(|_| !self.is_failing).map(|(_, late_at)| *late_at))
    }
}

fn read_log(stored: &Stored, header: &Header) -> Option<Found> {
    let pieces: Vec<_> = stored.range(PIECES..ENTRIES).map(|(_, piece)| piece.as_slice()).collect();
    let snapshot = Snapshot::open(&pieces.concat()).filter(|found| found.index == header.snapshot_index)?;
    let entry = |index| open::<Entry>(stored.get(&(ENTRIES + index))?).filter(|entry| entry.index == index);
    let entries = (snapshot.index + 1..=header.last_index).map(entry).collect::<Option<_>>()?;
    Some(Found::Log(snapshot, entries))
}

pub fn seal(value: &impl Serialize) -> Vec<u8> {
    sealed([&MAGIC[..], &encode(value)].concat())
}

fn open<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode(unsealed(bytes, MAGIC).ok()?.0)
}

const MAGIC: [u8; 4] = *b"SBQ\x01";
const HEADER: u64 = 0;
const PIECES: u64 = 1;
const ENTRIES: u64 = 1 << 32;
const RETRY: Duration = Duration::from_millis(500);
const BYTES_PER_MS_MIN: u64 = 10_000;
