//! Reusable buffers for output.

use bytes::{Bytes, BytesMut};
use codec::transport::Spares;
use std::collections::VecDeque;

/// Bytes to send on one connection, in order. The driver owns them while the kernel reads them and returns
/// them to the shard afterwards.
#[derive(Debug, Default)]
pub struct SendBuf {
    /// Not empty when taken from a shard.
    pub segments: Vec<Segment>,
}

impl SendBuf {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.segments.iter().map(|segment| segment.as_slice().len()).sum()
    }
}

/// A piece of a [`SendBuf`].
#[derive(Debug)]
pub enum Segment {
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl Segment {
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// Buffers kept for reuse.
#[derive(Debug, Default)]
pub struct Pool {
    pub buffers: Vec<Vec<u8>>,
    /// The capacity of `buffers` together.
    buffer_bytes: usize,
    pub spares: Spares,
    sends: Vec<SendBuf>,
    /// Memory of shared frames, the oldest first, by the power of two that is its size. So a slow receiver
    /// holds at most twice what it is charged with.
    shared: [VecDeque<BytesMut>; POOL_BUFFER_BYTES_MAX.ilog2() as usize + 1],
}

/// Maximum number of buffers kept.
const POOL_BUFFERS_MAX: usize = 256;
/// Maximum capacity of all buffers kept.
const POOL_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum capacity of a buffer that is kept.
pub(crate) const POOL_BUFFER_BYTES_MAX: usize = 128 * 1024;
/// Bytes of shared frames of each size that are kept.
const SHARED_BYTES_MAX: usize = 512 * 1024;

impl Pool {
    #[inline]
    pub fn buffer(&mut self) -> Vec<u8> {
        let buffer = self.buffers.pop().unwrap_or_default();
        self.buffer_bytes -= buffer.capacity();
        buffer
    }

    #[inline]
    pub fn send_buf(&mut self) -> SendBuf {
        self.sends.pop().unwrap_or_default()
    }

    #[inline]
    pub fn put_back(&mut self, mut buffer: Vec<u8>) {
        let room = POOL_BUFFER_BYTES_MAX.min(POOL_BYTES_MAX - self.buffer_bytes);
        if buffer.capacity() <= room && self.buffers.len() < POOL_BUFFERS_MAX {
            self.buffer_bytes += buffer.capacity();
            buffer.clear();
            self.buffers.push(buffer);
        }
    }

    #[inline]
    pub fn put_segment_back(&mut self, segment: Segment) {
        if let Segment::Owned(bytes) = segment {
            self.put_back(bytes);
        }
    }

    /// Turns frames into bytes that several receivers can hold.
    pub fn share(&mut self, mut frames: Vec<u8>) -> Bytes {
        if frames.len() > POOL_BUFFER_BYTES_MAX {
            frames.shrink_to_fit();
            return frames.into();
        }
        let shared = self.share_copy([&frames, &[]]);
        self.put_back(frames);
        shared
    }

    /// Copies two parts into bytes that several receivers can hold, in memory that earlier ones have let go.
    pub fn share_copy(&mut self, parts: [&[u8]; 2]) -> Bytes {
        let size = (parts[0].len() + parts[1].len()).next_power_of_two();
        let Some(kept) = self.shared.get_mut(size.ilog2() as usize) else { return parts.concat().into() };
        let is_free = kept.front_mut().is_some_and(|oldest| oldest.try_reclaim(size));
        let is_full = kept.len() >= POOL_BUFFERS_MAX.min(SHARED_BYTES_MAX / size);
        let oldest = if is_free || is_full { kept.pop_front() } else { None };
        let mut memory = oldest.filter(|_| is_free).unwrap_or_else(|| BytesMut::with_capacity(size));
        parts.iter().for_each(|part| memory.extend_from_slice(part));
        let shared = memory.split().freeze();
        kept.push_back(memory);
        shared
    }

    /// Returns a sent buffer for reuse.
    #[inline]
    pub fn recycle(&mut self, mut buf: SendBuf) {
        for segment in buf.segments.drain(..) {
            self.put_segment_back(segment);
        }
        if buf.segments.capacity() <= 64 && self.sends.len() < POOL_BUFFERS_MAX {
            self.sends.push(buf);
        }
    }
}
