//! Messages of any size over frames that may be lost or overtaken.
//!
//! ```text
//! frame: epoch of the sender u64 │ number u64 │ offset of the first message that begins in it u32 │ bytes
//! bytes: length u32 │ message │ length u32 │ message ...
//! ```
//! Nothing is sent again. The receiver notices a gap, and goes on with the next whole message.

use crate::wire::Message;
use base::binary::Reader;
use base::compact::{append, decode};
use bytes::Bytes;
use std::collections::VecDeque;

#[derive(Default)]
pub struct Stream {
    /// Whole messages for the next frames.
    outgoing: Vec<u8>,
    /// The offset of the first message in each frame of `outgoing`.
    starts: Vec<u32>,
    frames: VecDeque<Bytes>,
    frames_bytes: usize,
    sent: u64,
    /// Epoch and number of the last frame.
    received: (u64, u64),
    incoming: Vec<u8>,
    read: usize,
    /// `incoming` continues at the start of a message.
    is_aligned: bool,
}

#[derive(PartialEq, Eq)]
pub enum Arrival {
    InOrder,
    AfterGap,
    Late,
}

pub struct Malformed;

impl Stream {
    /// Its frames follow the one with this number.
    pub fn after(sent: u64) -> Self {
        Self { sent, ..Self::default() }
    }

    pub fn sent(&self) -> u64 {
        self.sent
    }

    pub fn send(&mut self, message: &Message) {
        let start = self.outgoing.len();
        if self.starts.len() <= start / FRAME_BYTES {
            self.starts.resize(start / FRAME_BYTES, NO_START);
            self.starts.push((start % FRAME_BYTES) as u32);
        }
        self.outgoing.extend([0; 4]);
        append(&mut self.outgoing, message);
        let length = (self.outgoing.len() - start - 4) as u32;
        self.outgoing[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }

    /// Makes frames of the messages so far. They replace earlier frames that have not left for too long.
    pub fn seal(&mut self, epoch: u64) {
        if self.outgoing.is_empty() {
            return;
        }
        if self.frames_bytes > WAITING_BYTES_MAX {
            self.discard_frames();
        }
        for (at, bytes) in self.outgoing.chunks(FRAME_BYTES).enumerate() {
            self.sent += 1;
            let start = self.starts.get(at).copied().unwrap_or(NO_START).to_le_bytes();
            let frame = [&epoch.to_le_bytes()[..], &self.sent.to_le_bytes(), &start, bytes].concat();
            self.frames_bytes += frame.len();
            self.frames.push_back(frame.into());
        }
        self.starts.clear();
        self.outgoing.clear();
        self.outgoing.shrink_to(FRAME_BYTES);
    }

    pub fn discard_frames(&mut self) {
        (self.frames, self.frames_bytes) = (VecDeque::new(), 0);
    }

    /// Offers frames to `send` until it refuses one. Returns whether any is left.
    pub fn transmit(&mut self, mut send: impl FnMut(Bytes) -> bool) -> bool {
        while let Some(frame) = self.frames.front().filter(|frame| send(Bytes::clone(frame))) {
            self.frames_bytes -= frame.len();
            self.frames.pop_front();
        }
        !self.frames.is_empty()
    }

    /// Call [`Stream::next_message`] afterwards until it returns none.
    pub fn receive(&mut self, frame: &[u8]) -> Result<Arrival, Malformed> {
        let mut reader = Reader(frame);
        let (Ok(epoch), Ok(number), Ok(start)) = (reader.u64(), reader.u64(), reader.u32()) else {
            return Err(Malformed);
        };
        if (epoch, number) <= self.received {
            return Ok(Arrival::Late);
        }
        let is_next =
            (epoch, number.wrapping_sub(1)) == std::mem::replace(&mut self.received, (epoch, number));
        if is_next && self.is_aligned {
            self.incoming.extend_from_slice(reader.0);
            return Ok(Arrival::InOrder);
        }
        let rest = reader.0.get(start as usize..);
        (self.incoming, self.read, self.is_aligned) = (rest.unwrap_or_default().to_vec(), 0, rest.is_some());
        Ok(Arrival::AfterGap)
    }

    /// A node that is back may have a lower epoch, if its clock and its disk were set back.
    pub fn forget_sender(&mut self) {
        (self.received, self.incoming, self.read) = Default::default();
    }

    pub fn next_message(&mut self) -> Option<Result<Message, Malformed>> {
        let mut reader = Reader(&self.incoming[self.read..]);
        let length = reader.u32().map_or(usize::MAX, |length| length as usize);
        if let Ok(mut bytes) = reader.take(length) {
            self.read += 4 + length;
            return Some(decode(&mut bytes).ok_or(Malformed));
        }
        if self.read > 0 {
            self.incoming.drain(..std::mem::take(&mut self.read));
            self.incoming.shrink_to(2 * FRAME_BYTES);
        }
        let is_too_long = self.incoming.len() > MESSAGE_BYTES_MAX;
        is_too_long.then(|| {
            self.forget_sender();
            Err(Malformed)
        })
    }
}

const FRAME_BYTES: usize = 256 << 10;
const NO_START: u32 = u32::MAX;
const WAITING_BYTES_MAX: usize = 256 << 20;
const MESSAGE_BYTES_MAX: usize = crate::log::DATA_BYTES_MAX;
