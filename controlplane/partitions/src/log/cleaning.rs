//! Returns disk space, and keeps the part of the log short that a start must read.
//!
//! A start reads from the oldest of the replicas' latest tables on, so old tables are written again. A
//! segment before them is deleted when no table refers to it. If less than half of it is live, that is copied
//! forward first. So the log takes at most about twice its live bytes, and a few segments.

use crate::log::extents::{Address, Extent};
use crate::log::record::{HEAD_BYTES, Head, Record};
use crate::log::{Disk, Log, LogError, ReplicaId};
use std::collections::{BTreeMap, BTreeSet};

/// The latest table of a replica.
#[derive(Debug)]
pub struct Table {
    /// The position of its batch.
    position: u64,
    /// Of both copies.
    bytes: u64,
    /// The bytes that it refers to, by the start of their segment.
    live: BTreeMap<u64, u64>,
}

/// Progress of emptying sparse segments.
#[derive(Debug)]
pub struct Cleaning {
    segments: BTreeSet<u64>,
    /// The replicas with bytes in them, and where to go on in the last one.
    replicas: Vec<ReplicaId>,
    next: Address,
}

/// Limits of one slice: extents checked, and bytes copied. The last extent may exceed the bytes.
const SLICE_EXTENTS_MAX: usize = 4_096;
const SLICE_BYTES_MAX: u64 = 1 << 20;
/// Tidying writes tables again only after this multiple of their size was appended, or can be freed.
const TABLE_SHARE: u64 = 4;

impl<D: Disk> Log<D> {
    pub(super) fn write_table(&mut self, id: ReplicaId) {
        let Some(replica) = self.replicas.get(&id) else { return };
        let data = rmp_serde::to_vec(replica).expect("it has only numbers and lists");
        let mut live = BTreeMap::new();
        for Extent { position, bytes, .. } in replica.extents.starting_at((0, 0)) {
            if let Some(segment) = self.journal.segment_of(position) {
                // A copy of the extent would need a head of its own.
                *live.entry(segment).or_default() += u64::from(bytes) + HEAD_BYTES as u64;
            }
        }
        for is_copy in [false, true] {
            self.journal.push(Head::of(Record::Table { replica: id, is_copy }, &data), &data);
        }
        let bytes = 2 * (HEAD_BYTES + data.len()) as u64;
        self.tables.insert(id, Table { position: self.journal.batch_start(), bytes, live });
        self.tables_end = self.end();
    }

    pub(super) fn replay_from(&self) -> u64 {
        self.tables.values().map(|table| table.position).min().unwrap_or(self.journal.batch_start())
    }

    /// Does one slice of tidying, if all tables are flushed. Returns whether it has left something to flush
    /// or to do.
    pub fn tidy(&mut self) -> Result<bool, LogError> {
        if self.flushed() < self.tables_end {
            return Ok(true);
        }
        let begun = self.end();
        let (mut sparse, mut dead_bytes) = (BTreeSet::new(), 0);
        for (start, (bytes, live)) in self.old_segments() {
            if live == 0 {
                self.journal.remove(start)?;
                return Ok(true);
            } else if 2 * live < bytes {
                sparse.insert(start);
                dead_bytes += bytes - live;
            }
        }
        let tables_bytes = TABLE_SHARE * self.tables.values().map(|table| table.bytes).sum::<u64>();
        let due = self.journal.batch_start().saturating_sub(tables_bytes.max(self.segment_bytes));
        let old = self.tables.iter().filter(|(_, table)| table.position < due);
        for (_, id) in old.map(|(id, table)| (table.position, *id)).collect::<BTreeSet<_>>() {
            if self.end() - begun < SLICE_BYTES_MAX {
                self.write_table(id);
            }
        }
        if self.cleaning.is_none() && !sparse.is_empty() && dead_bytes >= tables_bytes {
            let has_bytes = |table: &Table| table.live.keys().any(|start| sparse.contains(start));
            let replicas =
                self.tables.iter().filter(|(_, table)| has_bytes(table)).map(|(id, _)| *id).collect();
            self.cleaning = Some(Cleaning { segments: sparse, replicas, next: (0, 0) });
        }
        let Some(cleaning) = self.cleaning.take() else { return Ok(self.end() > begun) };
        self.cleaning = self.copy_slice(cleaning)?;
        Ok(true)
    }

    /// Size and live bytes of the segments that a start would not read, by their starts.
    fn old_segments(&self) -> BTreeMap<u64, (u64, u64)> {
        // Without a table, recovery begins at the last batch.
        let last = self.journal.segments().last().map_or(0, |(start, _)| start);
        let until = self.replay_from().min(last).min(self.flushed());
        let old = self.journal.segments().take_while(|(_, end)| *end <= until);
        let mut old: BTreeMap<_, _> = old.map(|(start, end)| (start, (end - start, 0))).collect();
        for (start, bytes) in self.tables.values().flat_map(|table| &table.live) {
            old.entry(*start).and_modify(|(_, live)| *live += bytes);
        }
        old
    }

    /// Copies extents as they are: whoever reads them finds any damage. Returns what is left to do.
    fn copy_slice(&mut self, mut cleaning: Cleaning) -> Result<Option<Cleaning>, LogError> {
        let Some(&id) = cleaning.replicas.last() else { return Ok(None) };
        let extents = self.replicas.get(&id).into_iter().flat_map(|it| it.extents.starting_at(cleaning.next));
        let (mut moving, mut bytes, mut next) = (Vec::new(), 0, None);
        for (checked, extent) in extents.enumerate() {
            if checked >= SLICE_EXTENTS_MAX || bytes >= SLICE_BYTES_MAX {
                next = Some(extent.address);
                break;
            }
            if self.journal.segment_of(extent.position).is_some_and(|it| cleaning.segments.contains(&it)) {
                bytes += u64::from(extent.bytes);
                moving.push(extent);
            }
        }
        let mut data = Vec::new();
        for extent in moving {
            data.resize(extent.bytes as usize, 0);
            if !self.journal.read(extent.position, &mut data)? {
                data.fill(0);
            }
            self.write_piece(id, extent.address, &data)?;
        }
        cleaning.next = next.unwrap_or_default();
        if next.is_none() {
            self.write_table(id);
            cleaning.replicas.pop();
        }
        Ok(Some(cleaning))
    }
}
