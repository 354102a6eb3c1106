//! The queue of frames to one client.
//!
//! The queue does not record frame boundaries: to drop events it parses the frames again, which is possible
//! because they were all encoded here.

use crate::conn::dropping::{
    Dropped, Form, drop_events, first_event, front, is_message, with_losses, without_events,
};
use bytes::{Buf, Bytes};
use codec::transport::{Framing, batch, is_compressed, walk_own_frame, write_message};
use router::env::pool::{Pool, Segment, SendBuf};
use router::env::queue::SendQueue;

/// Bytes queued for one connection.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    queue: SendQueue,
    /// Leading bytes that are not frames: the answer to a transport handshake.
    unframed: usize,
    /// The queue is known to contain no events, so it need not be searched for any.
    has_no_events: bool,
}

impl Outbound {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.queue.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Appends complete frames written by `write`. Returns their length.
    #[inline]
    pub fn append(&mut self, pool: &mut Pool, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        self.queue.append(pool, write)
    }

    /// Appends the answer to a handshake, which precedes all frames.
    pub fn append_unframed(&mut self, pool: &mut Pool, bytes: &[u8]) -> usize {
        self.write_unframed(pool, |out| out.extend_from_slice(bytes))
    }

    /// As [`Outbound::append_unframed`], for bytes that `write` appends.
    pub fn write_unframed(&mut self, pool: &mut Pool, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        debug_assert_eq!(self.queue.bytes, self.unframed, "the answer to a handshake comes first");
        let bytes = self.append(pool, write);
        self.unframed += bytes;
        bytes
    }

    /// Puts a complete frame before all others. Returns its length.
    pub fn put_first(&mut self, frame: Vec<u8>) -> usize {
        let bytes = frame.len();
        self.queue.bytes += bytes;
        if self.unframed > 0 && self.queue.head.is_empty() {
            self.queue.close_tail();
        }
        // The answer to a handshake stays first.
        self.queue.head.insert(usize::from(self.unframed > 0), Segment::Owned(frame));
        bytes
    }

    /// Records that an event was appended.
    #[inline]
    pub const fn note_event(&mut self) {
        self.has_no_events = false;
    }

    /// Appends complete frames of events that are shared with other receivers.
    pub fn append_shared(&mut self, pool: &mut Pool, frame: Bytes) {
        self.queue.append_shared(pool, frame);
    }

    /// Shares or copies a segment that others get too. Returns its length.
    #[inline]
    pub fn append_segment(&mut self, pool: &mut Pool, segment: &Segment) -> usize {
        match segment {
            Segment::Owned(bytes) => self.append(pool, |out| out.extend_from_slice(bytes)),
            Segment::Shared(bytes) => {
                self.append_shared(pool, bytes.clone());
                bytes.len()
            }
        }
    }

    /// Appends the contents of another queue. Neither may contain the answer to a handshake.
    pub fn append_all(&mut self, other: Self) {
        self.queue.append_all(other.queue);
        self.has_no_events &= other.has_no_events;
    }

    /// The frames that [`Outbound::split`] would keep, in pieces of whole frames.
    pub fn frames(&self, bytes_min: usize) -> impl Iterator<Item = &[u8]> {
        let pieces = self.queue.head.iter().map(Segment::as_slice).chain([&self.queue.tail[..]]);
        pieces.scan(0, move |bytes: &mut usize, piece| {
            let start = std::mem::replace(bytes, *bytes + piece.len());
            (start < bytes_min).then(|| piece.get(self.unframed.saturating_sub(start)..).unwrap_or_default())
        })
    }

    /// Keeps the first frames, at least `bytes_min` bytes, and returns the rest, if any.
    pub fn split(&mut self, bytes_min: usize) -> Option<Self> {
        let mut bytes = 0;
        let whole = self.queue.head.iter().position(|segment| {
            bytes += segment.as_slice().len();
            bytes >= bytes_min
        })?;
        if bytes == self.queue.bytes {
            return None;
        }
        let rest = Self {
            queue: SendQueue {
                head: self.queue.head.split_off(whole + 1),
                tail: std::mem::take(&mut self.queue.tail),
                bytes: self.queue.bytes - bytes,
            },
            unframed: self.unframed.saturating_sub(bytes),
            has_no_events: self.has_no_events,
        };
        self.queue.bytes = bytes;
        Some(rest)
    }

    /// Takes everything queued for the driver.
    pub fn take(&mut self, pool: &mut Pool) -> SendBuf {
        self.unframed = 0;
        self.queue.take(pool)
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
        let cut = self.queue.head.iter_mut().position(|segment| {
            let front = take(segment.as_slice());
            let is_cut = front < segment.as_slice().len();
            match segment {
                Segment::Owned(bytes) if is_cut => _ = bytes.drain(..front),
                Segment::Shared(bytes) if is_cut => bytes.advance(front),
                _ => {}
            }
            is_cut
        });
        self.queue.head.drain(..cut.unwrap_or(self.queue.head.len()));
        if cut.is_none() {
            self.queue.tail.drain(..take(&self.queue.tail));
        }
        self.queue.bytes -= taken.len();
        if self.queue.head.is_empty() {
            self.queue.head = Vec::new();
        }
        taken
    }

    /// Empties the queue. Returns the number of bytes dropped.
    pub fn clear(&mut self, pool: &mut Pool) -> usize {
        self.unframed = 0;
        self.queue.clear(pool)
    }

    /// Drops the oldest events until at most `bytes_max` bytes or no events are left. Replies and control
    /// frames keep their order.
    pub fn drop_oldest_events(&mut self, form: Form, bytes_max: usize) -> Dropped {
        let mut dropped = Dropped::default();
        if self.has_no_events {
            return dropped;
        }
        let mut excess = self.queue.bytes.saturating_sub(bytes_max);
        let mut unframed = self.unframed;
        self.queue.head.retain_mut(|segment| match segment {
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
            drop_events(&mut self.queue.tail, unframed, form, &mut excess, &mut dropped);
        }
        self.has_no_events = excess > 0;
        self.recount();
        dropped
    }

    /// Drops the events that `keep` refuses, see [`without_events`]. The queue has no handshake and is not
    /// batched.
    pub fn retain_events(&mut self, form: Form, mut keep: impl FnMut(u64, Option<&str>) -> bool) {
        self.queue.close_tail();
        for segment in &mut self.queue.head {
            if let Some(kept) = without_events(form, segment.as_slice(), &mut keep) {
                *segment = Segment::Owned(kept);
            }
        }
        self.queue.head.retain(|segment| !segment.as_slice().is_empty());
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
        for segment in &mut self.queue.head {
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
        let told = told.or_else(|| tell(&mut self.queue.tail, unframed));
        self.recount();
        told.unwrap_or(false)
    }

    fn recount(&mut self) {
        self.queue.bytes = self.queue.head.iter().map(|segment| segment.as_slice().len()).sum::<usize>()
            + self.queue.tail.len();
    }
}

#[cfg(test)]
mod tests;
