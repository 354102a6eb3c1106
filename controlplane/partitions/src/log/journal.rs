//! The log as one sequence of bytes: the segments on disk, and behind them a buffer for the next flush.
//!
//! Invariants: a position never changes its meaning. The records of one flush, a *batch*, are in one segment.
//! Nothing follows a batch on disk until it is durable, so recovery can tell damage from a torn write.

use crate::log::disk::{Disk, Segment};
use crate::log::record::{Head, Record};
use std::collections::BTreeMap;
use std::io;

#[derive(Debug)]
pub struct Journal<D> {
    disk: D,
    /// Each segment with its end, by its start. The last one is written to.
    segments: BTreeMap<u64, (Segment, u64)>,
    /// The last segment has no file yet.
    is_file_due: bool,
    segment_bytes: u64,
    salt: u32,
    /// The position of `buffer`; all before it is durable.
    flushed: u64,
    buffer: Vec<u8>,
    /// Length of the batch at the start of `buffer` whose flush has failed, or 0.
    failed_bytes: usize,
    /// Segment and `replay_from` of the last batch, until an empty batch follows it on disk.
    unmarked: Option<(Segment, u64)>,
}

/// Capacity that the buffer keeps between flushes.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

impl<D: Disk> Journal<D> {
    /// Continues these segments, each given with its end.
    pub fn new(disk: D, segments: &[(Segment, u64)], segment_bytes: u64, salt: u32) -> Self {
        Self {
            disk,
            segments: segments.iter().map(|&(segment, end)| (segment.start, (segment, end))).collect(),
            is_file_due: false,
            segment_bytes,
            salt,
            flushed: segments.last().map_or(0, |(_, end)| *end),
            buffer: Vec::new(),
            failed_bytes: 0,
            unmarked: None,
        }
    }

    /// The position of the batch that takes further records.
    pub fn batch_start(&self) -> u64 {
        self.flushed + self.failed_bytes as u64
    }

    pub fn unflushed_bytes(&self) -> usize {
        self.buffer.len()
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
        let start = self.flushed;
        let is_full = |(last, _): (&u64, _)| start - last >= self.segment_bytes;
        if self.buffer.is_empty() && self.segments.last_key_value().is_none_or(is_full) {
            self.segments.insert(start, (Segment { start, salt: self.salt }, start));
            self.is_file_due = true;
        }
        let (segment, end) = self.segments.values_mut().next_back().expect("one has just been added");
        self.buffer.extend_from_slice(&head.write(segment.salt, *end));
        self.buffer.extend_from_slice(data);
        *end = self.flushed + self.buffer.len() as u64;
        *end - data.len() as u64
    }

    /// Makes all records durable. After a failure they stay buffered, and the next call writes them again.
    pub fn flush(&mut self, replay_from: u64) -> io::Result<()> {
        while !self.buffer.is_empty() {
            if self.failed_bytes == 0 {
                self.push(Head::of(Record::End { start: self.flushed, replay_from }, &[]), &[]);
                self.failed_bytes = self.buffer.len();
            }
            let segment = self.segments.values().next_back().expect("a record has been pushed").0;
            if self.is_file_due {
                self.disk.create(segment)?;
                self.is_file_due = false;
            }
            self.disk.write(segment, self.flushed - segment.start, &self.buffer[..self.failed_bytes])?;
            self.disk.flush(segment)?;
            self.flushed += self.failed_bytes as u64;
            self.buffer.drain(..std::mem::take(&mut self.failed_bytes));
            self.unmarked = Some((segment, replay_from));
        }
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        Ok(())
    }

    /// Writes an empty batch without flushing it. The next batch takes its place.
    pub fn mark(&mut self) -> io::Result<()> {
        // The bytes of a failed batch serve as well.
        let Some((segment, replay_from)) = self.unmarked.filter(|_| self.failed_bytes == 0) else {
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
            let buffered = self.buffer.get(at as usize..).and_then(|rest| rest.get(..into.len()));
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
