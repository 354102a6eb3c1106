//! The Raft logs of all replicas on a node, in one sequence of segment files. One flush serves them all.
//!
//! A payload is written once, as part of an entry. The state machine keeps its [`Span`], and names the live
//! spans in each [`Snapshot`]. Memory holds only where these are.
//!
//! ```text
//! append ─▶ buffer ─ flush ─▶ segments ─ compact ─▶ live spans ─ tidy ─▶ free space
//! ```
//! Invariants: a flush is atomic. Nothing is read without its checksum. A segment is deleted only when no
//! durable table refers to it and recovery begins behind it.

mod cleaning;
mod disk;
mod extents;
mod journal;
mod record;
mod recovery;
mod replica;
#[cfg(feature = "testing")]
pub mod testing;
mod values;

pub use disk::{Disk, Folder, Segment};
pub use journal::Flush;
pub use replica::Replica;
pub use values::{DATA_BYTES_MAX, EntryId, HardState, LogError, ReplicaId, Snapshot, Span};

use cleaning::{Cleaning, Table};
use extents::Extent;
use journal::Journal;
use record::{Head, Record};
use replica::SNAPSHOT_INDEX;
use std::collections::BTreeMap;
use std::io;

/// The usual size at which a segment is followed by the next.
pub const SEGMENT_BYTES: u64 = 32 << 20;

/// Changes take effect at once, and are durable after [`Log::flush`].
#[derive(Debug)]
pub struct Log<D> {
    journal: Journal<D>,
    replicas: BTreeMap<ReplicaId, Replica>,
    /// The latest table of each replica.
    tables: BTreeMap<ReplicaId, Table>,
    /// The end of the last record that has replaced or removed a table.
    tables_end: u64,
    cleaning: Option<Cleaning>,
    segment_bytes: u64,
}

impl<D: Disk> Log<D> {
    /// Opens the log, which may be empty. Clients must not be able to guess `salt`.
    pub fn open(mut disk: D, segment_bytes: u64, salt: u32) -> io::Result<Self> {
        let recovered = recovery::recover(&mut disk)?;
        let journal = Journal::new(disk, &recovered.segments, segment_bytes, salt);
        let (replicas, tables) = (recovered.replicas, BTreeMap::new());
        let mut log = Self { journal, replicas, tables, tables_end: 0, cleaning: None, segment_bytes };
        // These go with the first flush, so a node with a full disk can still start and read.
        log.replicas.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| log.write_table(id));
        Ok(log)
    }

    pub fn replicas(&self) -> impl Iterator<Item = (ReplicaId, &Replica)> {
        self.replicas.iter().map(|(id, replica)| (*id, replica))
    }

    pub fn replica(&self, id: ReplicaId) -> Option<&Replica> {
        self.replicas.get(&id)
    }

    /// Adds an empty replica, in place of any with this id.
    pub fn create(&mut self, id: ReplicaId) {
        self.replicas.insert(id, Replica::default());
        self.write_table(id);
    }

    pub fn remove(&mut self, id: ReplicaId) {
        self.tables.remove(&id);
        if self.replicas.remove(&id).is_some() {
            self.journal.push(Head::of(Record::Removal { replica: id }, &[]), &[]);
            self.tables_end = self.journal.end();
        }
    }

    /// Ends a replica's being [suspect](Replica::is_suspect).
    pub fn trust(&mut self, id: ReplicaId) {
        self.replicas.get_mut(&id).into_iter().for_each(|replica| replica.is_suspect = false);
        self.write_table(id);
    }

    pub fn set_hard_state(&mut self, id: ReplicaId, hard: HardState) -> Result<(), LogError> {
        self.replicas.get_mut(&id).ok_or(LogError::NoReplica(id))?.hard = hard;
        let commit = hard.commit.to_le_bytes();
        let record = Record::Vote { replica: id, term: hard.term, vote: hard.vote };
        self.journal.push(Head::of(record, &commit), &commit);
        Ok(())
    }

    /// Adds an entry in place of those from its index on.
    pub fn append(&mut self, id: ReplicaId, entry: EntryId, data: &[u8]) -> Result<(), LogError> {
        let replica = self.replicas.get_mut(&id).ok_or(LogError::NoReplica(id))?;
        let (EntryId { index, term }, first, next) = (entry, replica.first_open(), replica.last().index + 1);
        if !(first..=next).contains(&index) {
            return Err(LogError::OutOfPlace { index, first, next });
        }
        let head = Head::of(Record::Entry { replica: id, index, term }, bounded(data)?);
        let span = Span { index, offset: 0, bytes: head.bytes, checksum: head.checksum };
        replica.append(term, span, self.journal.push(head, data));
        Ok(())
    }

    /// Stores a snapshot. Unless the log has its last entry, it replaces all entries; its live spans must
    /// then have been [put](Log::put) before.
    pub fn compact(&mut self, id: ReplicaId, snapshot: Snapshot<'_>) -> Result<(), LogError> {
        let replica = self.replicas.get_mut(&id).ok_or(LogError::NoReplica(id))?;
        let Snapshot { last, state, live, keep_from } = snapshot;
        let (first, next) = (replica.first_open() - 1, SNAPSHOT_INDEX - 1);
        if !(first..next).contains(&last.index) {
            return Err(LogError::OutOfPlace { index: last.index, first, next });
        }
        let head = Head::of(Record::Piece { replica: id, index: SNAPSHOT_INDEX, offset: 0 }, bounded(state)?);
        let span = Span { index: SNAPSHOT_INDEX, offset: 0, bytes: head.bytes, checksum: head.checksum };
        replica.compact(last, (span, self.journal.push(head, state)), (keep_from, live));
        self.write_table(id);
        Ok(())
    }

    /// Stores the bytes of a span that another replica has sent: to repair damage, or ahead of a snapshot.
    pub fn put(&mut self, id: ReplicaId, span: Span, data: &[u8]) -> Result<(), LogError> {
        if !span.matches(bounded(data)?) || span.offset as usize > DATA_BYTES_MAX {
            return Err(LogError::Damaged(span));
        }
        self.write_piece(id, (span.index, span.offset), data)
    }

    fn write_piece(&mut self, id: ReplicaId, address: (u64, u32), data: &[u8]) -> Result<(), LogError> {
        let replica = self.replicas.get_mut(&id).ok_or(LogError::NoReplica(id))?;
        let head = Head::of(Record::Piece { replica: id, index: address.0, offset: address.1 }, data);
        replica.extents.place(Extent { address, bytes: head.bytes, position: self.journal.push(head, data) });
        Ok(())
    }

    /// Reads a payload, an entry or the snapshot's state, in place of the contents of `into`. Damaged bytes
    /// are left there too.
    pub fn read(&mut self, id: ReplicaId, span: Span, into: &mut Vec<u8>) -> Result<(), LogError> {
        into.clear();
        for part in self.replicas.get(&id).ok_or(LogError::NoReplica(id))?.extents.parts(span) {
            let at = into.len();
            into.resize(at + part.bytes as usize, 0);
            if !self.journal.read(part.position, &mut into[at..])? {
                return Err(LogError::Damaged(span));
            }
        }
        if span.matches(into) { Ok(()) } else { Err(LogError::Damaged(span)) }
    }

    /// The caller must bound this, by taking no more work while flushes fail.
    pub fn unflushed_bytes(&self) -> usize {
        (self.end() - self.flushed()) as usize
    }

    /// The changes so far are durable once [`Log::flushed`] has reached this position.
    pub fn end(&self) -> u64 {
        self.journal.end()
    }

    pub fn flushed(&self) -> u64 {
        self.journal.flushed()
    }

    /// Freeing space takes some: the caller must refuse new payloads while a few segments still fit.
    pub fn disk_bytes(&self) -> u64 {
        self.journal.segments().map(|(start, end)| end - start).sum()
    }

    /// Makes all changes durable, with one write and one flush. After a failure it may be called again.
    pub fn flush(&mut self) -> io::Result<()> {
        while let Some(flush) = self.begin_flush() {
            flush.run(self.journal.disk())?;
            self.end_flush();
        }
        Ok(())
    }

    /// The work of [`Log::flush`], for another thread. The log can be used meanwhile, but only one flush may
    /// run at a time. After a failure, the same work is returned again.
    pub fn begin_flush(&mut self) -> Option<Flush> {
        self.journal.seal(self.replay_from())
    }

    /// The last flush has succeeded.
    pub fn end_flush(&mut self) {
        self.journal.set_flushed();
    }

    /// Notes on disk that the last flush has ended. Until then, or the next flush, damage to its records
    /// looks like a torn write. Call it when the log falls idle, and before it is closed.
    pub fn mark(&mut self) -> io::Result<()> {
        self.journal.mark()
    }
}

fn bounded(data: &[u8]) -> Result<&[u8], LogError> {
    if data.len() <= DATA_BYTES_MAX { Ok(data) } else { Err(LogError::TooLong { bytes: data.len() }) }
}
