//! The means of a leading state machine: events to clients, proposals of its own, and payloads.

use crate::context::Context;
use crate::ids::PartitionId;
use crate::log::{LogError, Span};
use crate::machine::{Batch, stamp};
use crate::repairs::Repairs;
use crate::replica::leadership::Leadership;
use crate::wire::{Down, Note};
use base::ids::NodeId;
use consensus::engine::Engine;
use std::time::Instant;
use tracing::warn;

pub struct Leader<'a> {
    pub(super) cx: Context<'a>,
    pub(super) id: PartitionId,
    pub(super) applied: u64,
    pub(super) leadership: &'a mut Leadership,
    pub(super) engine: &'a Engine,
    pub(super) repairs: &'a mut Repairs,
    pub(super) outbox: &'a mut Vec<(NodeId, Note)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Read {
    Found,
    /// The payload is damaged here. The machine is served again when another replica has sent it.
    Waiting,
    /// No replica has it.
    Lost,
}

impl Leader<'_> {
    pub fn now(&self) -> Instant {
        self.cx.now
    }

    pub fn wall_ms(&self) -> u64 {
        self.cx.wall_ms
    }

    pub fn node(&self) -> NodeId {
        self.cx.peers.node
    }

    /// The nodes that answer, this one included.
    pub fn nodes_up(&self) -> &[NodeId] {
        &self.cx.peers.up
    }

    /// An operator has declared the node gone for good.
    pub fn is_forgotten(&self, node: NodeId) -> bool {
        self.cx.peers.forgotten.contains(&node)
    }

    /// The bytes of events that a node can take now. The machine is served again when it has taken some.
    pub fn room(&self, node: NodeId) -> usize {
        let attachment = self.leadership.attachments.get(&node);
        attachment.map_or(0, |attachment| WINDOW_BYTES.saturating_sub(attachment.unconsumed_bytes))
    }

    pub fn send(&mut self, node: NodeId, events: Vec<u8>) {
        if let Some(attachment) = self.leadership.attachments.get_mut(&node) {
            attachment.unconsumed_bytes += events.len();
            self.outbox.push((node, Note::Down(attachment.number, Down::Event(events.into()))));
        }
    }

    /// Whether all its earlier proposals are applied. It is served again when they are.
    pub fn is_settled(&self) -> bool {
        self.leadership.own_index <= self.applied && self.leadership.queued.iter().all(|it| it.0.is_some())
    }

    pub fn propose(&mut self, batch: &mut Batch) {
        let entry = stamp(batch.take_entry(), self.cx.wall_ms, self.node());
        self.leadership.queued.extend(entry.map(|entry| (None, entry.into())));
    }

    /// Appends a payload to `into`, if it is found.
    pub fn read(&mut self, span: Span, into: &mut Vec<u8>) -> Read {
        let range = span.offset as usize..span.offset as usize + span.bytes as usize;
        if let Some(bytes) = self.engine.data(span.index).and_then(|data| data.get(range)) {
            into.extend_from_slice(bytes);
            return Read::Found;
        }
        if self.repairs.is_lost(span) {
            return Read::Lost;
        }
        if !self.repairs.is_wanted(span) {
            let mut bytes = Vec::new();
            let Err(error) = self.cx.log().read(self.id.replica(), span, &mut bytes) else {
                into.extend_from_slice(&bytes);
                return Read::Found;
            };
            warn!(partition = %self.id, %error, "cannot read a stored message; asking the other replicas");
            if let LogError::Damaged(_) = error {
                self.repairs.want(self.cx.now, span);
            }
        }
        Read::Waiting
    }
}

/// Events that may be on their way from one partition to one node.
pub const WINDOW_BYTES: usize = 512 << 10;
