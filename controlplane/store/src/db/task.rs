//! Tasks for the store, and their results.

use crate::db::collect::Heard;
use crate::db::error::StoreError;
use crate::db::sync::{Answered, Stepped};
use crate::db::upkeep::Upkeep;
use crate::db::worker::{Changes, Worker};
use crate::record::Object;
use crate::replica::announcement::Encoded;
use crate::replica::exchange::{Exchange, Next};
use crate::replica::message::Message;
use crate::value::Kind;
use base::binary::RecordError;
use base::ids::NodeId;
use std::time::{Duration, Instant};

/// The id of a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

#[derive(Debug)]
pub enum StoreTask {
    /// No bytes delete.
    Put { kind: Kind, key: String, bytes: Option<Vec<u8>> },
    /// Another node's object.
    Merge(Object),
    /// Begin an exchange with `peer` that may take so long in all.
    Start { peer: NodeId, round: u64, timeout: Duration },
    /// Take an answer in an exchange of ours.
    Step { peer: NodeId, exchange: Box<Exchange>, message: Message },
    /// Answer a question of another's.
    Answer { peer: NodeId, message: Message },
    /// Get the announcement for a node that has just connected.
    Announce { peer: NodeId },
    /// Take another node's announcement.
    Hear { peer: NodeId, announcement: Vec<u8> },
    /// Periodic maintenance. `cluster_ms` is how far the cluster's clock is ahead of this node's, if known.
    Upkeep { cluster_ms: Option<i64> },
    /// These nodes belong to the cluster.
    Members(Vec<NodeId>),
}

#[derive(Debug)]
pub enum StoreDone {
    /// The record as it is now.
    Put(Result<Vec<u8>, StoreError>),
    /// The object as it is now, if it was changed.
    Merge(Result<Option<Object>, StoreError>),
    /// The first or a later step of our exchange of this round; none: the task was not run.
    Step(u64, Option<(Box<Exchange>, Stepped)>),
    Answer(NodeId, Answered),
    Announce(NodeId, Encoded),
    Hear(NodeId, Result<Heard, RecordError>),
    Upkeep(Upkeep),
    Nothing,
}

impl StoreTask {
    /// The result if the store is too busy to run a step. A request that is not answered times out at the
    /// peer, and announcements and members are repeated.
    pub(super) fn not_run(&self) -> StoreDone {
        match self {
            Self::Start { round, .. } | Self::Step { message: Message { round, .. }, .. } => {
                StoreDone::Step(*round, None)
            }
            Self::Upkeep { .. } => StoreDone::Upkeep(Upkeep::default()),
            _ => StoreDone::Nothing,
        }
    }

    /// Runs the task on a worker.
    pub fn perform(self, worker: &mut Worker, now: Instant) -> StoreDone {
        match self {
            Self::Put { kind, key, bytes } => {
                StoreDone::Put(worker.put(kind, &key, bytes).map(|object| object.encode()))
            }
            Self::Merge(object) => StoreDone::Merge(worker.merge_one(object)),
            Self::Start { peer, round, timeout } => {
                let (exchange, message) = worker.exchange_start(peer, round, now, timeout);
                let first = Stepped { next: Ok(Some(Next::Send(message))), changes: Changes::default() };
                StoreDone::Step(round, Some((Box::new(exchange), first)))
            }
            Self::Step { peer, mut exchange, message } => {
                let round = message.round;
                let stepped = worker.exchange_step(peer, &mut exchange, message, now);
                StoreDone::Step(round, Some((exchange, stepped)))
            }
            Self::Answer { peer, message } => StoreDone::Answer(peer, worker.exchange_answer(peer, message)),
            Self::Announce { peer } => StoreDone::Announce(peer, worker.announcement(peer)),
            Self::Hear { peer, announcement } => StoreDone::Hear(peer, worker.heard(peer, &announcement)),
            Self::Upkeep { cluster_ms } => StoreDone::Upkeep(worker.upkeep(cluster_ms)),
            Self::Members(nodes) => {
                worker.members(&nodes);
                StoreDone::Nothing
            }
        }
    }
}
