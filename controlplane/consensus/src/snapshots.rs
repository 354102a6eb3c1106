//! Carries a snapshot to a member in pieces, one at a time, so that it never fills a link.

use crate::context::Context;
use crate::disk::{Snapshot, seal};
use crate::roster::RaftMember;
use crate::values::{PIECE_BYTES, SNAPSHOT_BYTES_MAX};
use crate::wire::{Blob, Body, Piece};
use base::ids::NodeId;
use bytes::Bytes;

pub struct Sending {
    to: RaftMember,
    term: u64,
    index: u64,
    bytes: Bytes,
    offset: usize,
    idle_ticks: u32,
}

impl Sending {
    pub fn start(context: &mut Context, to: RaftMember, term: u64, snapshot: &Snapshot) -> Self {
        let sending =
            Self { to, term, index: snapshot.index, bytes: seal(snapshot).into(), offset: 0, idle_ticks: 0 };
        context.counters.snapshots_sent += 1;
        sending.send(context);
        sending
    }

    pub fn taken(&mut self, context: &mut Context, index: u64, bytes: usize) {
        if index == self.index && bytes > self.offset {
            (self.offset, self.idle_ticks) = (bytes, 0);
            self.send(context);
        }
    }

    /// Repeats a lost piece. False when the member has the snapshot, or has stopped taking it.
    pub fn tick(&mut self, context: &mut Context, matched: u64) -> bool {
        self.idle_ticks += 1;
        let goes_on = matched < self.index && self.idle_ticks < IDLE_TICKS_MAX;
        if goes_on && self.idle_ticks.is_multiple_of(2) {
            self.send(context);
        }
        goes_on
    }

    fn send(&self, context: &mut Context) {
        let Self { to, term, index, offset, .. } = *self;
        if offset < self.bytes.len() {
            let end = self.bytes.len().min(offset + PIECE_BYTES);
            let (is_last, data) = (end == self.bytes.len(), Blob(self.bytes.slice(offset..end)));
            context.send(to.node, Body::Piece(Piece { to: to.id, term, index, offset, is_last, data }));
        }
    }
}

#[derive(Default)]
pub struct Receiving {
    /// The sender's term and the snapshot's index.
    version: (u64, u64),
    bytes: Vec<u8>,
}

impl Receiving {
    /// Returns the snapshot once it is whole and its checksum holds.
    pub fn take(&mut self, context: &mut Context, from: NodeId, piece: &Piece) -> Option<Snapshot> {
        let version = (piece.term, piece.index);
        if version != self.version {
            if piece.offset > 0 {
                return None;
            }
            *self = Self { version, bytes: vec![] };
        }
        let is_next = piece.offset == self.bytes.len() && piece.offset <= SEALED_BYTES_MAX;
        if is_next {
            self.bytes.extend_from_slice(&piece.data.0);
        }
        context.send(from, Body::PieceTaken { index: piece.index, bytes: self.bytes.len() });
        (is_next && piece.is_last).then(|| Snapshot::open(&std::mem::take(self).bytes))?
    }
}

const IDLE_TICKS_MAX: u32 = 12;
/// The state, and room for roster and ledger.
const SEALED_BYTES_MAX: usize = SNAPSHOT_BYTES_MAX + (32 << 20);
