//! The log as one sequence of bytes: the segments on disk, and behind them a buffer for the next flush.
//!
//! Invariants: a position never changes its meaning. The records of one flush, a *batch*, are in one segment.
//! Nothing follows a batch on disk until it is durable, so recovery can tell damage from a torn write.

use crate::log::disk::{Disk, Segment};
use crate::log::record::{Head, Record};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub struct Journal<D> {
    disk: D,
    /// Each segment with its end, by its start. The last one is written to.
    segments: BTreeMap<u64, (Segment, u64)>,
    segment_bytes: u64,
    salt: u32,
    /// All before this position is durable.
    flushed: u64,
    /// The batch at `flushed`, until a flush of it succeeds.
    sealed: Option<Flush>,
    /// The records behind it.
    buffer: Vec<u8>,
    /// An emptied buffer, kept for its memory.
    spare: Vec<u8>,
    /// Segment and `replay_from` of the last batch, until an empty batch follows it on disk.
    unmarked: Option<(Segment, u64)>,
}

/// One batch of records on its way to the disk.
#[derive(Clone, Debug)]
pub struct Flush {
    segment: Segment,
    offset: u64,
    bytes: Arc<Vec<u8>>,
    replay_from: u64,
}

impl Flush {
    pub fn bytes(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Blocks until the batch is durable. `disk` may be another handle of the log's disk.
    pub fn run(self, disk: &mut impl Disk) -> io::Result<()> {
        if self.offset == 0 {
            disk.create(self.segment)?;
        }
        disk.write(self.segment, self.offset, &self.bytes)?;
        disk.flush(self.segment)
    }
}

/// Capacity that a buffer keeps between flushes.
const BUFFER_BYTES_KEPT: usize = 2 << 20;

impl<D: Disk> Journal<D> {
    /// Continues these segments, each given with its end.
    pub fn new(disk: D, segments: &[(Segment, u64)], segment_bytes: u64, salt: u32) -> Self {
        Self {
            disk,
            segments: segments.iter().map(|&(segment, end)| (segment.start, (segment, end))).collect(),
            segment_bytes,
            salt,
            flushed: segments.last().map_or(0, |(_, end)| *end),
            sealed: None,
            buffer: Vec::new(),
            spare: Vec::new(),
            unmarked: None,
        }
    }

    /// The position of the batch that takes further records.
    pub fn batch_start(&self) -> u64 {
        self.flushed + self.sealed.as_ref().map_or(0, |sealed| sealed.bytes.len() as u64)
    }

    pub fn flushed(&self) -> u64 {
        self.flushed
    }

    pub fn end(&self) -> u64 {
        self.batch_start() + self.buffer.len() as u64
    }

    /// Start and end of each segment.
    pub fn segments(&self) -> impl Iterator<Item = (u64, u64)> {
        self.segments.iter().map(|(start, (_, end))| (*start, *end))
    }

    /// The start of the segment that has this position, unless it is gone.
    pub fn segment_of(&self, position: u64) -> Option<u64> {
        let (start, (_, end)) = self.segments.range(..=position).next_back()?;
        (position < *end).then_some(*start)
    }

    /// Buffers a record, and returns the position of its data.
    pub fn push(&mut self, head: Head, data: &[u8]) -> u64 {
        let start = self.batch_start();
        let is_full = |(last, _): (&u64, _)| start - last >= self.segment_bytes;
        if self.buffer.is_empty() && self.segments.last_key_value().is_none_or(is_full) {
            self.segments.insert(start, (Segment { start, salt: self.salt }, start));
        }
        let (segment, end) = self.segments.values_mut().next_back().expect("one has just been added");
        self.buffer.extend_from_slice(&head.write(segment.salt, *end));
        self.buffer.extend_from_slice(data);
        *end = start + self.buffer.len() as u64;
        *end - data.len() as u64
    }

    /// The next batch, or the last one again if its flush has not succeeded.
    pub fn seal(&mut self, replay_from: u64) -> Option<Flush> {
        if self.sealed.is_none() && !self.buffer.is_empty() {
            self.push(Head::of(Record::End { start: self.flushed, replay_from }, &[]), &[]);
            let segment = self.segments.values().next_back().expect("a record has been pushed").0;
            let bytes = Arc::new(std::mem::replace(&mut self.buffer, std::mem::take(&mut self.spare)));
            self.sealed = Some(Flush { segment, offset: self.flushed - segment.start, bytes, replay_from });
        }
        self.sealed.clone()
    }

    pub fn set_flushed(&mut self) {
        let Some(Flush { segment, bytes, replay_from, .. }) = self.sealed.take() else { return };
        self.flushed += bytes.len() as u64;
        self.unmarked = Some((segment, replay_from));
        self.spare =
            Arc::into_inner(bytes).filter(|it| it.capacity() <= BUFFER_BYTES_KEPT).unwrap_or_default();
        self.spare.clear();
    }

    pub fn disk(&mut self) -> &mut D {
        &mut self.disk
    }

    /// Writes an empty batch without flushing it. The next batch takes its place.
    pub fn mark(&mut self) -> io::Result<()> {
        // The bytes of a later batch serve as well.
        let Some((segment, replay_from)) = self.unmarked.filter(|_| self.sealed.is_none()) else {
            return Ok(());
        };
        let (start, end) = (self.flushed, Record::End { start: self.flushed, replay_from });
        self.disk.write(segment, start - segment.start, &Head::of(end, &[]).write(segment.salt, start))?;
        self.unmarked = None;
        Ok(())
    }

    /// Returns false if the bytes are gone: their segment is missing, too short or unreadable.
    pub fn read(&mut self, position: u64, into: &mut [u8]) -> io::Result<bool> {
        if let Some(at) = position.checked_sub(self.flushed) {
            let (at, sealed) = (at as usize, self.sealed.as_ref().map_or(&[][..], |it| &it.bytes));
            let rest =
                if at < sealed.len() { sealed.get(at..) } else { self.buffer.get(at - sealed.len()..) };
            let buffered = rest.and_then(|rest| rest.get(..into.len()));
            return Ok(buffered.map(|bytes| into.copy_from_slice(bytes)).is_some());
        }
        let Some(start) = self.segment_of(position) else { return Ok(false) };
        match self.disk.read(self.segments[&start].0, position - start, into) {
            Err(error) if is_loss(&error) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    pub fn remove(&mut self, start: u64) -> io::Result<()> {
        self.disk.remove(self.segments[&start].0)?;
        self.segments.remove(&start);
        Ok(())
    }
}

fn is_loss(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound)
        || error.raw_os_error() == Some(EIO)
}
