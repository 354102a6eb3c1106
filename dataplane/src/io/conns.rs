//! The sockets of a shard's connections and their pending io-uring operations.
//!
//! Invariants: a slot is free, holds an open descriptor, or is parked. It becomes free, with a new
//! generation, only when the kernel has no operation of its connection left. A connection has at most one
//! send in progress.

use crate::io::kernel_tls::Records;
use crate::io::ring::{SEND_BYTES_MAX, SEND_PIECES_MAX};
use crate::io::token::{GENERATIONS, Op, Token};
use identity::{ConnId, Slot};
use shard::SendBuf;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

#[derive(Default)]
pub struct Conn {
    fd: Option<OwnedFd>,
    generation: u32,
    /// Number of operations the kernel has not completed.
    pub ops: u8,
    pub reads: ReadState,
    /// The shard paused reading.
    pub paused: bool,
    /// The shard knows that the connection ended.
    pub ended: bool,
    /// The shard has dropped the connection.
    pub closing: bool,
    /// The slot stays reserved after the descriptor is closed ([`shard::Output::Park`]).
    pub parked: bool,
    pub sending: Option<Sending>,
    /// The send in progress completes only on failure ([`crate::io::ring::SendMode::Quiet`]).
    pub quiet: bool,
    /// Set if the kernel encrypts the sends.
    pub kernel_tls: Option<Records>,
    /// Received while paused.
    pub held: Option<Box<Held>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum ReadState {
    /// The kernel has no receive operation.
    #[default]
    Idle,
    Armed,
    /// A cancellation is in progress.
    Cancelling,
}

/// Bytes received between a pause and the end of the receive operation. They are copied, so that a paused
/// connection does not keep receive buffers from the others. A connection holds at most what the kernel
/// received in the turn of the pause, which is bounded by all buffers.
#[derive(Default)]
pub struct Held {
    pub bytes: Vec<u8>,
    /// The peer closed the connection after these bytes.
    pub ended: bool,
}

pub struct Sending {
    pub buf: SendBuf,
    /// The first segment that is not sent completely.
    segment: usize,
    /// Bytes of that segment that are sent.
    offset: usize,
}

#[derive(Default)]
pub struct Conns {
    /// The first slot. The machine uses the lower numbers itself.
    first: u32,
    slots: Vec<Conn>,
    free: Vec<u32>,
}

impl Conn {
    fn new(fd: OwnedFd, generation: u32) -> Self {
        Self { fd: Some(fd), generation, ..Self::default() }
    }

    #[inline]
    pub fn fd(&self) -> RawFd {
        self.fd.as_ref().expect("the slot is in use").as_raw_fd()
    }
}

impl Sending {
    pub fn new(buf: SendBuf) -> Self {
        let mut sending = Self { buf, segment: 0, offset: 0 };
        sending.advance(0);
        sending
    }

    /// The unsent bytes, in pieces.
    #[inline]
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let mut offset = self.offset;
        self.buf.segments[self.segment..].iter().map(move |segment| {
            let bytes = &segment.as_slice()[offset..];
            offset = 0;
            bytes
        })
    }

    /// The last unsent piece, if only one is left.
    #[inline]
    pub fn single(&self) -> Option<&[u8]> {
        match &self.buf.segments[self.segment..] {
            [last] => Some(&last.as_slice()[self.offset..]),
            _ => None,
        }
    }

    /// Whether one operation can send the rest.
    #[inline]
    pub fn fits_one_operation(&self) -> bool {
        match self.single() {
            Some(bytes) => bytes.len() <= SEND_BYTES_MAX,
            None => self.buf.segments.len() - self.segment <= SEND_PIECES_MAX,
        }
    }

    pub fn advance(&mut self, mut sent: usize) {
        while let Some(segment) = self.buf.segments.get(self.segment) {
            let left = segment.as_slice().len() - self.offset;
            if sent < left {
                self.offset += sent;
                return;
            }
            sent -= left;
            self.segment += 1;
            self.offset = 0;
        }
        assert_eq!(sent, 0, "the kernel sent more bytes than it was given");
    }

    pub fn is_done(&self) -> bool {
        self.segment == self.buf.segments.len()
    }
}

impl Conns {
    /// No connections; the first one will get slot `first`.
    pub fn after(first: u32) -> Self {
        Self { first, ..Self::default() }
    }

    fn at(&mut self, slot: u32) -> &mut Conn {
        &mut self.slots[(slot - self.first) as usize]
    }

    pub fn insert(&mut self, fd: OwnedFd) -> ConnId {
        let slot = match self.free.pop() {
            Some(slot) => {
                let conn = self.at(slot);
                *conn = Conn::new(fd, conn.generation);
                slot
            }
            None => {
                let slots = u32::try_from(self.slots.len()).expect("there are fewer than 2^31 descriptors");
                self.slots.push(Conn::new(fd, 0));
                self.first + slots
            }
        };
        ConnId { slot: Slot(slot), generation: self.at(slot).generation }
    }

    #[inline]
    pub fn get(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.slots
            .get_mut(id.slot.0.checked_sub(self.first)? as usize)
            .filter(|conn| conn.generation == id.generation && conn.fd.is_some())
    }

    /// The connection that a completion belongs to.
    #[inline]
    pub fn of(&mut self, token: Token) -> (ConnId, &mut Conn) {
        let id = ConnId { slot: Slot(token.slot()), generation: token.generation() };
        (id, self.get(id).expect("a slot is not reused while an operation is in progress"))
    }

    /// Frees the slot, unless it is parked, and returns the descriptor to close.
    pub fn remove(&mut self, id: ConnId) -> OwnedFd {
        let conn = self.get(id).expect("removed once");
        assert!(conn.ops == 0, "the kernel has no operation left");
        conn.sending = None;
        conn.held = None;
        let fd = conn.fd.take().expect("the slot is in use");
        if !conn.parked {
            self.free(id.slot.0);
        }
        fd
    }

    /// Ends the parking of a slot. Returns false if it was not parked.
    pub fn unpark(&mut self, id: ConnId) -> bool {
        let at = id.slot.0.checked_sub(self.first).map_or(usize::MAX, |at| at as usize);
        let conn = self.slots.get_mut(at).filter(|conn| conn.generation == id.generation);
        let Some(conn) = conn.filter(|conn| conn.parked) else { return false };
        conn.parked = false;
        if conn.fd.is_none() {
            self.free(id.slot.0);
        }
        true
    }

    fn free(&mut self, slot: u32) {
        let conn = self.at(slot);
        conn.generation = (conn.generation + 1) % GENERATIONS;
        self.free.push(slot);
    }
}

/// The token for an operation on a connection.
#[inline]
pub fn token(op: Op, id: ConnId) -> Token {
    Token::new(op, id.slot.0, id.generation)
}

const _: () = assert!(size_of::<Conn>() <= 72, "a million idle connections pay for each byte");
const _: () = assert!(SEND_PIECES_MAX > 1);

#[cfg(test)]
mod tests {
    use super::*;
    use shard::Segment;

    impl Conns {
        pub fn len(&self) -> usize {
            self.slots.len() - self.free.len()
        }

        pub fn slots(&self) -> usize {
            self.slots.len()
        }
    }

    fn any_fd() -> OwnedFd {
        std::fs::File::open("/dev/null").expect("opened").into()
    }

    #[test]
    fn a_reused_slot_has_a_new_generation() {
        let mut conns = Conns::default();
        let first = conns.insert(any_fd());
        let other = conns.insert(any_fd());
        conns.remove(first);
        let again = conns.insert(any_fd());
        assert_eq!(again.slot, first.slot);
        assert_ne!(again.generation, first.generation);
        assert!(conns.get(first).is_none());
        assert!(conns.get(again).is_some() && conns.get(other).is_some());
        assert_eq!(conns.len(), 2);
    }

    #[test]
    fn the_first_slots_are_reserved_for_the_machine() {
        let mut conns = Conns::after(7);
        let first = conns.insert(any_fd());
        let other = conns.insert(any_fd());
        assert_eq!((first.slot, other.slot), (Slot(7), Slot(8)));
        assert!(conns.get(ConnId { slot: Slot(0), generation: 0 }).is_none());
        conns.remove(first);
        assert_eq!(conns.insert(any_fd()).slot, Slot(7));
    }

    #[test]
    fn a_parked_slot_is_not_reused_until_it_is_closed() {
        let mut conns = Conns::default();
        let first = conns.insert(any_fd());
        conns.get(first).expect("the connection exists").parked = true;
        drop(conns.remove(first));
        assert!(conns.get(first).is_none(), "its descriptor is closed");
        let other = conns.insert(any_fd());
        assert_ne!(other.slot, first.slot);
        assert!(conns.unpark(first) && !conns.unpark(first) && !conns.unpark(other));
        let again = conns.insert(any_fd());
        assert_eq!(again.slot, first.slot);
        assert_ne!(again.generation, first.generation);

        // A slot may be unparked while the kernel still has operations on its descriptor.
        conns.get(again).expect("the connection exists").parked = true;
        assert!(conns.unpark(again));
        drop(conns.remove(again));
        assert_eq!(conns.insert(any_fd()).slot, again.slot);
    }

    #[test]
    fn a_send_continues_after_any_number_of_bytes() {
        let segments = [b"abc".as_slice(), b"", b"de", b"f"];
        for cut in 0..=6 {
            let buf = SendBuf { segments: segments.iter().map(|s| Segment::Owned(s.to_vec())).collect() };
            let mut sending = Sending::new(buf);
            sending.advance(cut);
            let rest: Vec<u8> = sending.pieces().flatten().copied().collect();
            assert_eq!(rest, b"abcdef"[cut..]);
            assert_eq!(sending.is_done(), cut == 6);
            assert_eq!(sending.single().is_some(), cut == 5);
        }
    }
}
