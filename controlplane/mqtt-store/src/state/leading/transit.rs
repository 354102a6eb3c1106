//! Tells a gateway that moves sessions when the deposits that were in transit have arrived.

use crate::event::Event;
use crate::state::Partition;
use crate::state::leading::Turn;
use crate::values::ms;
use base::ids::NodeId;
use partitions::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Default)]
pub struct Transit {
    flush: Option<Flush>,
    /// By the source of the move.
    drains: BTreeMap<PartitionId, Drain>,
}

struct Flush {
    asker: NodeId,
    ticket: u64,
    asked: BTreeSet<NodeId>,
    flushed: BTreeSet<NodeId>,
}

struct Drain {
    asker: NodeId,
    ticket: u64,
    heirs: Vec<PartitionId>,
    /// The last sequence of the outbox when it began.
    sequence: u64,
}

impl Transit {
    pub fn begin_flush(&mut self, asker: NodeId, ticket: u64) {
        self.flush = Some(Flush { asker, ticket, asked: BTreeSet::new(), flushed: BTreeSet::new() });
    }

    pub fn note_flushed(&mut self, node: NodeId, ticket: u64) {
        if let Some(flush) = self.flush.as_mut().filter(|flush| flush.ticket == ticket) {
            flush.flushed.insert(node);
        }
    }

    pub fn detach(&mut self, node: NodeId) {
        self.flush.take_if(|flush| flush.asker == node);
        self.flush.iter_mut().for_each(|flush| _ = flush.asked.remove(&node));
        self.drains.retain(|_, drain| drain.asker != node);
    }
}

impl Partition {
    /// A node that was given up a moment ago may only be cut off, so it is awaited too.
    pub(super) fn tend_flush(&mut self, turn: &Turn<'_, '_>) {
        let Some(flush) = &mut self.leading.transit.flush else { return };
        let wall_ms = turn.leader.wall_ms();
        let is_recent = |gone_ms: u64| gone_ms.abs_diff(wall_ms) < ms(TRANSIT_WAIT_MAX);
        let users = self.data_planes.iter().filter(|(_, it)| it.gone_ms.is_none_or(is_recent));
        let mut is_done = true;
        for &node in users.map(|(node, _)| node).chain(turn.leader.nodes_up()) {
            is_done &= flush.flushed.contains(&node);
            if self.leading.watchers.is_listed(node) && flush.asked.insert(node) {
                self.core.effects.emit(node, &Event::Flush(flush.ticket));
            }
        }
        if is_done {
            self.core.effects.emit(flush.asker, &Event::AllFlushed(flush.ticket));
            self.leading.transit.flush = None;
        }
    }

    /// The nodes with a data plane that the flush under way still lacks.
    pub(crate) fn unflushed(&self) -> Vec<NodeId> {
        let Some(flush) = &self.leading.transit.flush else { return Vec::new() };
        self.data_planes.keys().filter(|node| !flush.flushed.contains(node)).copied().collect()
    }

    /// The question is repeated until it is answered.
    pub(super) fn begin_drain(
        &mut self,
        (asker, ticket): (NodeId, u64),
        source: PartitionId,
        heirs: Vec<PartitionId>,
    ) {
        let drains = &mut self.leading.transit.drains;
        if drains.get(&source).is_none_or(|it| (it.asker, it.ticket) != (asker, ticket)) {
            drains.insert(source, Drain { asker, ticket, heirs, sequence: self.core.outbox.sequence_last });
        }
    }

    pub(super) fn tend_drains(&mut self) {
        let core = &mut self.core;
        self.leading.transit.drains.retain(|source, drain| {
            let waits = core.outbox.trays(core.id).any(|(target, letters)| {
                (target == *source || drain.heirs.contains(&target))
                    && letters.front().is_some_and(|letter| letter.sequence <= drain.sequence)
            });
            if !waits {
                core.effects.emit(drain.asker, &Event::Drained(drain.ticket));
            }
            waits
        });
    }
}

/// How long a move waits for a node or a partition. A gateway that is cut off gives up its deposits earlier.
pub const TRANSIT_WAIT_MAX: Duration = Duration::from_secs(20);
