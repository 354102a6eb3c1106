//! The queue of bytes to one socket. Frames are appended to a growing buffer; large ones are shared between
//! receivers instead of copied.

use crate::env::pool::{POOL_BUFFER_BYTES_MAX, Pool, Segment, SendBuf};
use bytes::Bytes;

/// A buffer of at least this length takes no further frames, so that queued bytes are not copied again and
/// again to make room. With one more burst, a buffer stays small enough for the pool.
pub const FULL_BYTES: usize = POOL_BUFFER_BYTES_MAX / 4;

#[derive(Debug, Default)]
pub struct SendQueue {
    /// Shared frames and full buffers that precede `tail`.
    pub head: Vec<Segment>,
    pub tail: Vec<u8>,
    /// The length of both.
    pub bytes: usize,
}

impl SendQueue {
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
    #[inline]
    pub fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.head.push(Segment::Owned(std::mem::take(&mut self.tail)));
        }
    }

    /// Takes the memory for the head from the pool.
    #[inline]
    fn begin_head(&mut self, pool: &mut Pool) {
        if self.head.capacity() == 0 {
            self.head = pool.send_buf().segments;
        }
    }

    #[inline]
    fn begin_buffer(&mut self, pool: &mut Pool) {
        if !self.tail.is_empty() {
            self.begin_head(pool);
            self.close_tail();
        }
        if self.tail.capacity() == 0 {
            self.tail = pool.buffer();
        }
    }

    /// Appends complete frames that are shared with other receivers.
    #[inline]
    pub fn append_shared(&mut self, pool: &mut Pool, frame: Bytes) {
        self.begin_head(pool);
        self.close_tail();
        self.bytes += frame.len();
        self.head.push(Segment::Shared(frame));
    }

    pub fn append_all(&mut self, mut other: Self) {
        self.close_tail();
        other.close_tail();
        self.head.append(&mut other.head);
        self.bytes += other.bytes;
    }

    /// Takes everything queued for the driver.
    #[inline]
    pub fn take(&mut self, pool: &mut Pool) -> SendBuf {
        self.begin_head(pool);
        self.close_tail();
        self.bytes = 0;
        SendBuf { segments: std::mem::take(&mut self.head) }
    }

    /// Empties the queue. Returns the number of bytes dropped.
    pub fn clear(&mut self, pool: &mut Pool) -> usize {
        self.head = Vec::new();
        pool.put_back(std::mem::take(&mut self.tail));
        std::mem::take(&mut self.bytes)
    }
}
