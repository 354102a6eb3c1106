//! Messages of any size over a connection that carries short packets in order and is shared with others.
//!
//! ```text
//! stream: length u32 │ message │ length u32 │ message ...
//! packet: packets received since the last one u8 │ the next bytes of the stream
//! ```
//! A message is MessagePack, or [compact] if the top bit of its length is set. An end sends compact messages
//! once it has received one.
//!
//! Invariant: at most [`WINDOW_PACKETS`] packets with bytes of the stream are under way in each direction.
//! The rest waits with the sender, so a pipe fills no queue that it shares, and batches more the busier its
//! receiver is.

use crate::compact;
use crate::limits::MESSAGE_BYTES_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// One end. Both begin empty with each connection.
#[derive(Debug, Default)]
pub struct Pipe {
    is_compact: bool,
    outgoing: Vec<u8>,
    /// The bytes of `outgoing` that are in packets already.
    written: usize,
    /// Sent packets that the other end has not confirmed.
    under_way: u8,
    incoming: Vec<u8>,
    /// Where the next message begins in `incoming`.
    read: usize,
    /// Received packets that this end has not confirmed.
    unconfirmed: u8,
}

/// The other end broke the rules. The pipe cannot be used any more.
#[derive(Debug, thiserror::Error)]
pub enum PipeError {
    #[error("a packet does not fit the window of its pipe")]
    Window,
    #[error("a message has {0} bytes, more than {PIPED_BYTES_MAX}")]
    TooLong(usize),
    #[error("a message cannot be read: {0}")]
    Unreadable(rmp_serde::decode::Error),
    #[error("a compact message cannot be read")]
    UnreadableCompact,
}

impl Pipe {
    /// A packet that only shows the other end that this one exists.
    pub const GREETING: [u8; 1] = [0];

    /// For an end that knows that the other one reads compact messages.
    pub fn new(is_compact: bool) -> Self {
        Self { is_compact, ..Self::default() }
    }

    pub fn send(&mut self, message: &impl Serialize) {
        let start = self.outgoing.len();
        self.outgoing.extend([0; LENGTH_BYTES]);
        if self.is_compact {
            compact::append(&mut self.outgoing, message);
        } else {
            rmp_serde::encode::write(&mut self.outgoing, message).expect("plain values can be written");
        }
        let length =
            (self.outgoing.len() - start - LENGTH_BYTES) as u32 | if self.is_compact { COMPACT } else { 0 };
        self.outgoing[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    }

    /// Bytes that are in no packet yet.
    #[inline]
    pub fn waiting_bytes(&self) -> usize {
        self.outgoing.len() - self.written
    }

    #[inline]
    pub fn has_packet(&self) -> bool {
        self.sendable_bytes() > 0 || self.unconfirmed >= WINDOW_PACKETS / 4
    }

    /// The next packet to send, which must not be lost.
    pub fn next_packet(&mut self) -> Option<Vec<u8>> {
        if !self.has_packet() {
            return None;
        }
        let bytes = &self.outgoing[self.written..self.written + self.sendable_bytes()];
        let packet = [&[std::mem::take(&mut self.unconfirmed)], bytes].concat();
        self.under_way += u8::from(!bytes.is_empty());
        self.written += bytes.len();
        // Each byte is moved once at most, on average.
        if self.written >= self.waiting_bytes() {
            self.outgoing.drain(..std::mem::take(&mut self.written));
            self.outgoing.shrink_to(KEPT_BYTES_MAX.max(2 * self.outgoing.len()));
        }
        Some(packet)
    }

    /// Takes a packet. Read all its messages before the next.
    ///
    /// # Errors
    /// It exceeds the window, or confirms packets that were not sent.
    pub fn receive(&mut self, packet: &[u8]) -> Result<(), PipeError> {
        let (confirmed, bytes) = packet.split_first().ok_or(PipeError::Window)?;
        self.under_way = self.under_way.checked_sub(*confirmed).ok_or(PipeError::Window)?;
        if bytes.len() > PACKET_BYTES_MAX || (!bytes.is_empty() && self.unconfirmed == WINDOW_PACKETS) {
            return Err(PipeError::Window);
        }
        self.unconfirmed += u8::from(!bytes.is_empty());
        self.incoming.extend_from_slice(bytes);
        Ok(())
    }

    /// The next whole message, and whether it is compact.
    #[inline]
    fn next_bytes(&mut self) -> Result<Option<(&[u8], bool)>, PipeError> {
        let length = self.incoming[self.read..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
        let (start, is_compact, length) =
            (self.read + LENGTH_BYTES, length & COMPACT != 0, (length & !COMPACT) as usize);
        if length > PIPED_BYTES_MAX {
            return Err(PipeError::TooLong(length));
        }
        if start + length <= self.incoming.len() {
            (self.read, self.is_compact) = (start + length, self.is_compact || is_compact);
            return Ok(Some((&self.incoming[start..self.read], is_compact)));
        }
        if self.read > 0 {
            self.incoming.drain(..std::mem::take(&mut self.read));
            self.incoming.shrink_to(KEPT_BYTES_MAX);
        }
        Ok(None)
    }

    /// The next value that the other end gave to [`Pipe::send`].
    ///
    /// # Errors
    /// It is too long, or no `T`.
    pub fn next_message<T: DeserializeOwned>(&mut self) -> Result<Option<T>, PipeError> {
        match self.next_bytes()? {
            Some((mut bytes, true)) => {
                compact::decode(&mut bytes).map(Some).ok_or(PipeError::UnreadableCompact)
            }
            Some((bytes, false)) => rmp_serde::from_slice(bytes).map(Some).map_err(PipeError::Unreadable),
            None => Ok(None),
        }
    }

    #[inline]
    fn sendable_bytes(&self) -> usize {
        if self.under_way < WINDOW_PACKETS { self.waiting_bytes().min(PACKET_BYTES_MAX) } else { 0 }
    }
}

pub const WINDOW_PACKETS: u8 = 32;
/// Bytes of the stream in one packet.
pub const PACKET_BYTES_MAX: usize = 32 << 10;
/// Longest message: the largest of a client, and room for everything that travels with it.
pub const PIPED_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;
const COMPACT: u32 = 1 << 31;
const LENGTH_BYTES: usize = size_of::<u32>();
/// Memory that each direction keeps after a long message.
const KEPT_BYTES_MAX: usize = 4 * PACKET_BYTES_MAX;
