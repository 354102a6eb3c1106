//! The queue of bytes to one connection.
//!
//! Frames are appended to a growing buffer; large events are shared between receivers instead of copied. The
//! queue does not record frame boundaries: to drop events it parses the frames again, which is possible
//! because they were all encoded here.

use crate::shard::conn::dropping::{
    Dropped, Form, drop_events, first_event, front, is_message, with_losses, without_events,
};
use crate::shard::core::pool::{POOL_BUFFER_BYTES_MAX, Pool, Segment, SendBuf};
use bytes::{Buf, Bytes};
use codec::transport::{Framing, batch, is_compressed, walk_own_frame, write_message};

/// A buffer of at least this length takes no further frames, so that queued bytes are not copied again and
/// again to make room. With one more burst, a buffer stays small enough for the pool.
const FULL_BYTES: usize = POOL_BUFFER_BYTES_MAX / 4;

/// Bytes queued for one connection.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    /// Shared frames and full buffers that precede `tail`.
    head: Vec<Segment>,
    tail: Vec<u8>,
    bytes: usize,
    /// Leading bytes that are not frames: the answer to a transport handshake.
    unframed: usize,
    /// The queue is known to contain no events, so it need not be searched for any.
    has_no_events: bool,
}

impl Outbound {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Appends complete frames written by `write`. Returns their length.
    #[inline]
    pub fn append(&mut self, pool: &mut Pool, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        if self.tail.is_empty() || self.tail.len() >= FULL_BYTES {
            self.begin_buffer(pool);
        }
        let before = self.tail.len();
        write(&mut self.tail);
        let len = self.tail.len() - before;
        self.bytes += len;
        len
    }

    /// Moves the tail behind the head, so that something else can follow it.
    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.head.push(Segment::Owned(std::mem::take(&mut self.tail)));
        }
    }

    /// Takes the memory for the head from the pool.
    fn begin_head(&mut self, pool: &mut Pool) {
        if self.head.capacity() == 0 {
            self.head = pool.send_buf().segments;
        }
    }

    fn begin_buffer(&mut self, pool: &mut Pool) {
        if !self.tail.is_empty() {
            self.begin_head(pool);
            self.close_tail();
        }
        if self.tail.capacity() == 0 {
            self.tail = pool.buffer();
        }
    }

    /// Appends the answer to a handshake, which precedes all frames.
    pub fn append_unframed(&mut self, pool: &mut Pool, bytes: &[u8]) -> usize {
        self.write_unframed(pool, |out| out.extend_from_slice(bytes))
    }

    /// As [`Outbound::append_unframed`], for bytes that `write` appends.
    pub fn write_unframed(&mut self, pool: &mut Pool, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        debug_assert_eq!(self.bytes, self.unframed, "the answer to a handshake comes first");
        let bytes = self.append(pool, write);
        self.unframed += bytes;
        bytes
    }

    /// Puts a complete frame before all others. Returns its length.
    pub fn put_first(&mut self, frame: Vec<u8>) -> usize {
        let bytes = frame.len();
        self.bytes += bytes;
        if self.unframed > 0 && self.head.is_empty() {
            self.close_tail();
        }
        // The answer to a handshake stays first.
        self.head.insert(usize::from(self.unframed > 0), Segment::Owned(frame));
        bytes
    }

    /// Records that an event was appended.
    #[inline]
    pub const fn note_event(&mut self) {
        self.has_no_events = false;
    }

    /// Appends complete frames of events that are shared with other receivers.
    pub fn append_shared(&mut self, pool: &mut Pool, frame: Bytes) {
        self.begin_head(pool);
        self.close_tail();
        self.bytes += frame.len();
        self.head.push(Segment::Shared(frame));
    }

    /// Appends the contents of another queue. Neither may contain the answer to a handshake.
    pub fn append_all(&mut self, mut other: Self) {
        self.close_tail();
        other.close_tail();
        self.head.append(&mut other.head);
        self.bytes += other.bytes;
        self.has_no_events &= other.has_no_events;
    }

    /// Keeps the first frames, at least `bytes_min` bytes, and returns the rest, if any.
    pub fn split(&mut self, bytes_min: usize) -> Option<Self> {
        let mut bytes = 0;
        let whole = self.head.iter().position(|segment| {
            bytes += segment.as_slice().len();
            bytes >= bytes_min
        })?;
        if bytes == self.bytes {
            return None;
        }
        let rest = Self {
            head: self.head.split_off(whole + 1),
            tail: std::mem::take(&mut self.tail),
            bytes: self.bytes - bytes,
            unframed: self.unframed.saturating_sub(bytes),
            has_no_events: self.has_no_events,
        };
        self.bytes = bytes;
        Some(rest)
    }

    /// Takes everything queued for the driver.
    pub fn take(&mut self, pool: &mut Pool) -> SendBuf {
        self.begin_head(pool);
        let mut buf = SendBuf { segments: std::mem::take(&mut self.head) };
        if !self.tail.is_empty() {
            buf.segments.push(Segment::Owned(std::mem::take(&mut self.tail)));
        }
        self.bytes = 0;
        self.unframed = 0;
        buf
    }

    /// As [`Outbound::take`], but replaces each run of frames by what `rewrite` appends for it; shared frames
    /// only if `with_shared` is set.
    pub fn take_rewritten(
        &mut self,
        pool: &mut Pool,
        with_shared: bool,
        mut rewrite: impl FnMut(&[u8], &mut Vec<u8>),
    ) -> SendBuf {
        let mut unframed = self.unframed;
        let mut buf = self.take(pool);
        for segment in &mut buf.segments {
            if matches!(segment, Segment::Shared(_)) && !with_shared {
                continue;
            }
            let mut rewritten = pool.buffer();
            let (before, frames) = segment.as_slice().split_at(std::mem::take(&mut unframed));
            rewritten.reserve(segment.as_slice().len());
            rewritten.extend_from_slice(before);
            rewrite(frames, &mut rewritten);
            if let Segment::Owned(bytes) = std::mem::replace(segment, Segment::Owned(rewritten)) {
                pool.put_back(bytes);
            }
        }
        buf
    }

    /// Converts the queue to [`Framing::RawSocket`] and drops frames of the transport itself (handshake,
    /// pings). `decompress` decompresses a message, if it can.
    pub fn reframe(
        &mut self,
        pool: &mut Pool,
        (framing, serializer): Form,
        mut decompress: impl FnMut(&[u8]) -> Option<Vec<u8>>,
    ) {
        if framing == Framing::RawSocket && self.unframed == 0 {
            return;
        }
        let mut unframed = self.unframed;
        let buf = self.take(pool);
        for segment in &buf.segments {
            let mut frames = &segment.as_slice()[std::mem::take(&mut unframed)..];
            while let Some((frame_bytes, payload_at)) = walk_own_frame(framing, frames) {
                let (frame, rest) = frames.split_at(frame_bytes);
                frames = rest;
                if !is_message(framing, frame) {
                    continue;
                }
                let decompressed =
                    if is_compressed(framing, frame) { decompress(&frame[payload_at..]) } else { None };
                let payload = decompressed.as_deref().unwrap_or(&frame[payload_at..]);
                if framing.is_batched() {
                    for message in batch::split(framing, serializer, payload).flatten() {
                        self.append(pool, |out| write_message(Framing::RawSocket, serializer, message, out));
                    }
                } else {
                    self.append(pool, |out| write_message(Framing::RawSocket, serializer, payload, out));
                }
            }
        }
        pool.recycle(buf);
    }

    /// Takes the first frames, at most `bytes_max` bytes in total but at least one frame.
    pub fn take_front(&mut self, pool: &mut Pool, framing: Framing, bytes_max: usize) -> Vec<u8> {
        let mut taken = pool.buffer();
        let mut take = |bytes: &[u8]| {
            let front = front(framing, bytes, bytes_max.saturating_sub(taken.len()), taken.is_empty());
            taken.extend_from_slice(&bytes[..front]);
            front
        };
        let cut = self.head.iter_mut().position(|segment| {
            let front = take(segment.as_slice());
            let is_cut = front < segment.as_slice().len();
            match segment {
                Segment::Owned(bytes) if is_cut => _ = bytes.drain(..front),
                Segment::Shared(bytes) if is_cut => bytes.advance(front),
                _ => {}
            }
            is_cut
        });
        self.head.drain(..cut.unwrap_or(self.head.len()));
        if cut.is_none() {
            self.tail.drain(..take(&self.tail));
        }
        self.bytes -= taken.len();
        if self.head.is_empty() {
            self.head = Vec::new();
        }
        taken
    }

    /// Empties the queue. Returns the number of bytes dropped.
    pub fn clear(&mut self, pool: &mut Pool) -> usize {
        self.head = Vec::new();
        pool.put_back(std::mem::take(&mut self.tail));
        self.unframed = 0;
        std::mem::take(&mut self.bytes)
    }

    /// Drops the oldest events until at most `bytes_max` bytes or no events are left. Replies and control
    /// frames keep their order.
    pub fn drop_oldest_events(&mut self, form: Form, bytes_max: usize) -> Dropped {
        let mut dropped = Dropped::default();
        if self.has_no_events {
            return dropped;
        }
        let mut excess = self.bytes.saturating_sub(bytes_max);
        let mut unframed = self.unframed;
        self.head.retain_mut(|segment| match segment {
            Segment::Shared(frames) => {
                while excess > 0 && !frames.is_empty() {
                    let bytes = walk_own_frame(form.0, frames).map_or(frames.len(), |(bytes, _)| bytes);
                    frames.advance(bytes);
                    excess = excess.saturating_sub(bytes);
                    // Shared events never report losses.
                    dropped.events += 1;
                }
                !frames.is_empty()
            }
            Segment::Owned(bytes) if excess > 0 => {
                let start = std::mem::take(&mut unframed);
                drop_events(bytes, start, form, &mut excess, &mut dropped);
                !bytes.is_empty()
            }
            _ => true,
        });
        if excess > 0 {
            drop_events(&mut self.tail, unframed, form, &mut excess, &mut dropped);
        }
        self.has_no_events = excess > 0;
        self.recount();
        dropped
    }

    /// Drops the events that `keep` refuses, see [`without_events`]. The queue has no handshake and is not
    /// batched.
    pub fn retain_events(&mut self, form: Form, mut keep: impl FnMut(u64, Option<&str>) -> bool) {
        self.close_tail();
        for segment in &mut self.head {
            if let Some(kept) = without_events(form, segment.as_slice(), &mut keep) {
                *segment = Segment::Owned(kept);
            }
        }
        self.head.retain(|segment| !segment.as_slice().is_empty());
        self.recount();
    }

    /// Adds losses to the report in the first queued event. False if there is none or it would be too long.
    pub fn handle_losses(&mut self, form: Form, message_max: usize, losses: u64) -> bool {
        let mut unframed = self.unframed;
        let tell = |buffer: &mut Vec<u8>, start: usize| {
            let event = first_event(form, &buffer[start..])?;
            let event = start + event.start..start + event.end;
            let telling = with_losses(form, message_max, &buffer[event.clone()], losses);
            let is_told = telling.is_some();
            telling.map(|telling| buffer.splice(event, telling));
            Some(is_told)
        };
        let mut told = None;
        for segment in &mut self.head {
            told = match segment {
                Segment::Owned(bytes) => tell(bytes, std::mem::take(&mut unframed)),
                // Compressed events are not searched.
                Segment::Shared(frame) if first_event(form, frame).is_none() => None,
                Segment::Shared(frame) => {
                    let mut own = frame.to_vec();
                    let told = tell(&mut own, 0);
                    if told == Some(true) {
                        *segment = Segment::Owned(own);
                    }
                    told
                }
            };
            if told.is_some() {
                break;
            }
        }
        let told = told.or_else(|| tell(&mut self.tail, unframed));
        self.recount();
        told.unwrap_or(false)
    }

    fn recount(&mut self) {
        self.bytes =
            self.head.iter().map(|segment| segment.as_slice().len()).sum::<usize>() + self.tail.len();
    }
}

#[cfg(test)]
mod tests;
