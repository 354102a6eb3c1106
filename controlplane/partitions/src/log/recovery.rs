//! Finds the end of the log after a start, and rebuilds the replicas from their tables and later records.
//!
//! Only the last batch can be torn, and it was never acknowledged, so it is cut off. A bad record anywhere
//! else is damage. Bad data costs only its own bytes. A bad head hides whose record it was, so every replica
//! becomes suspect.

use crate::log::disk::{Disk, Segment};
use crate::log::extents::Extent;
use crate::log::record::{Found, HEAD_BYTES, Head, Record, scan};
use crate::log::replica::Replica;
use crate::log::values::{HardState, ReplicaId, Span};
use std::collections::BTreeMap;
use std::io;

#[derive(Default)]
pub struct Recovered {
    /// Each with its end.
    pub segments: Vec<(Segment, u64)>,
    pub replicas: BTreeMap<ReplicaId, Replica>,
    /// The replica of the last record, if that was a sound table.
    after_table: Option<ReplicaId>,
}

pub fn recover(disk: &mut impl Disk) -> io::Result<Recovered> {
    let mut files = disk.list()?;
    files.sort_unstable();
    let replay_from = cut_torn_batch(disk, &mut files)?;
    let mut recovered = Recovered::default();
    let mut expected = replay_from;
    for (at, &(segment, bytes)) in files.iter().enumerate() {
        // A mark may lie beyond the start of the next segment.
        let next = files.get(at + 1).map_or(u64::MAX, |(next, _)| next.start);
        let end = segment.start.saturating_add(bytes).min(next);
        recovered.segments.push((segment, end));
        let from = replay_from.max(segment.start);
        if from < end {
            let mut bytes = vec![0; (end - from) as usize];
            disk.read(segment, from - segment.start, &mut bytes)?;
            let missing = (from != expected).then_some(Found::Gap);
            missing.into_iter().chain(scan(segment.salt, from, &bytes)).for_each(|it| recovered.take(it));
            expected = end;
        }
    }
    Ok(recovered)
}

/// Makes the log end with a durable batch. Returns the position from which it must be replayed.
fn cut_torn_batch(disk: &mut impl Disk, files: &mut Vec<(Segment, u64)>) -> io::Result<u64> {
    let mut next_start = None;
    while let Some((segment, length)) = files.pop() {
        let mut bytes = vec![0; length as usize];
        disk.read(segment, 0, &mut bytes)?;
        let (last, cut) = last_batch(segment, &bytes, next_start);
        if cut == segment.start {
            disk.remove(segment)?;
            next_start = Some(segment.start);
            continue;
        }
        bytes.resize((cut - segment.start) as usize, 0);
        if next_start.is_some() || length > bytes.len() as u64 || last.end < cut {
            // Later bytes show that a batch was flushed. They are cut off here, so a mark replaces them.
            let mark = Record::End { start: cut, replay_from: last.replay_from };
            bytes.extend(Head::of(mark, &[]).write(segment.salt, cut));
        }
        // The batch may be in the page cache only, even with its pages marked as clean.
        let (start, length) = (last.start - segment.start, bytes.len() as u64);
        disk.write(segment, start, &bytes[start as usize..])?;
        disk.truncate(segment, length)?;
        disk.flush(segment)?;
        files.push((segment, length));
        return Ok(last.replay_from);
    }
    Ok(0)
}

#[derive(Clone, Copy)]
struct Batch {
    start: u64,
    end: u64,
    replay_from: u64,
}

/// The last batch of a segment that is known not to be torn, and the position at which to cut the segment.
/// `next_start` is that of a later segment which was begun.
fn last_batch(segment: Segment, bytes: &[u8], next_start: Option<u64>) -> (Batch, u64) {
    let mut last = Batch { start: segment.start, end: segment.start, replay_from: 0 };
    // The outcome if nothing follows a batch that is not whole.
    let mut torn = None;
    // Where the run of sound records begins that the scan is in.
    let mut sound_from = None;
    for found in scan(segment.salt, segment.start, bytes) {
        torn = None;
        let Found::Record { position, head, data } = found else {
            sound_from = None;
            continue;
        };
        sound_from = sound_from.or(Some(position)).filter(|_| head.matches(data));
        if let Record::End { start, replay_from } = head.record
            && (segment.start..=position).contains(&start)
        {
            // If a torn batch has lost its first sector, the old mark is still there.
            let is_whole = last.end <= start && sound_from.is_some_and(|from| from <= start);
            torn = (!is_whole).then_some((last, start.max(last.end)));
            last = Batch { start, end: position + HEAD_BYTES as u64, replay_from };
        }
    }
    match next_start.filter(|next| *next <= segment.start + bytes.len() as u64) {
        Some(next) => (last, last.end.max(next)),
        None => torn.unwrap_or((last, last.end)),
    }
}

impl Recovered {
    fn take(&mut self, found: Found<'_>) {
        let after_table = self.after_table.take();
        let Found::Record { position, head, data } = found else {
            return self.replicas.values_mut().for_each(|replica| replica.is_suspect = true);
        };
        let (position, Head { bytes, checksum, .. }) = (position + HEAD_BYTES as u64, head);
        match head.record {
            Record::End { .. } => {}
            Record::Entry { replica, index, term } => {
                self.replica(replica).append(term, Span { index, offset: 0, bytes, checksum }, position)
            }
            Record::Vote { replica, term, vote } => {
                let hard = &mut self.replica(replica).hard;
                let commit = data.try_into().ok().filter(|_| head.matches(data)).map(u64::from_le_bytes);
                *hard = HardState { term, vote, commit: commit.unwrap_or(hard.commit) };
            }
            Record::Piece { replica, index, offset } => {
                self.replica(replica).extents.place(Extent { address: (index, offset), bytes, position })
            }
            Record::Table { replica, is_copy: true } if after_table == Some(replica) => {}
            Record::Table { replica, .. } => match head.matches(data).then(|| rmp_serde::from_slice(data)) {
                Some(Ok(table)) => {
                    self.replicas.insert(replica, table);
                    self.after_table = Some(replica);
                }
                _ => self.replica(replica).is_suspect = true,
            },
            Record::Removal { replica } => _ = self.replicas.remove(&replica),
        }
    }

    /// A replica is suspect until its table is read.
    fn replica(&mut self, id: ReplicaId) -> &mut Replica {
        self.replicas.entry(id).or_insert_with(|| {
            let mut replica = Replica::default();
            replica.is_suspect = true;
            replica
        })
    }
}
