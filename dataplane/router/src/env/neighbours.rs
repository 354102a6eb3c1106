//! Batches for the other shards of the node, and the state of those shards.

use crate::mesh::Batch;
use base::ids::{ShardId, ShardSet};

/// Most bytes that wait in front of a full queue before the connections that send to it are paused.
const BACKLOG_BYTES_MAX: usize = 1 << 20;
/// Empty batches that are kept for reuse as they are. With more shards, a small one is kept for each.
const SPARE_BATCHES_MAX: usize = 16;
const SMALL_SPARE_BYTES: usize = 32 << 10;

/// The bytes at which the queue to another shard is full, given a shard's share of `memory.max`.
///
/// A shard that was stalled receives them at once, before it can pause any publisher. They must fit between
/// the size at which a subscriber's queue pauses publishers and the size at which it overflows.
pub fn queue_bytes_max(memory_max: u64) -> usize {
    (memory_max / 64).clamp(128 << 10, 1 << 30) as usize
}

#[derive(Debug, Default)]
pub struct Neighbours {
    backlog_bytes_max: usize,
    #[expect(clippy::vec_box, reason = "batches travel between shards as boxes")]
    out: Vec<Box<Batch>>,
    #[expect(clippy::vec_box, reason = "batches travel between shards as boxes")]
    spare: Vec<Box<Batch>>,
    surplus: Option<Box<Batch>>,
    /// Shards with a batch to send.
    pub ready: ShardSet,
    /// Shards whose mesh queue is full.
    pub full: ShardSet,
    /// Shards to which the current message was forwarded.
    pub fed: ShardSet,
    /// Shards that have reported to be short of memory.
    pub short: ShardSet,
    /// This shard has reported to the others that it is short of memory.
    pub reported_short: bool,
}

impl Neighbours {
    pub fn new(shards: usize, memory_max: u64) -> Self {
        let backlog_bytes_max = queue_bytes_max(memory_max).min(BACKLOG_BYTES_MAX);
        Self { backlog_bytes_max, out: (0..shards).map(|_| Box::default()).collect(), ..Self::default() }
    }

    #[inline]
    pub fn batch(&mut self, to: ShardId) -> &mut Batch {
        self.ready = self.ready.with(to);
        self.fed = self.fed.with(to);
        &mut self.out[to.index()]
    }

    /// Takes the batch for a shard.
    #[inline]
    pub fn take(&mut self, to: ShardId) -> Box<Batch> {
        self.ready = self.ready.without(to);
        let empty = self.spare.pop().unwrap_or_default();
        std::mem::replace(&mut self.out[to.index()], empty)
    }

    /// Keeps a batch for reuse. One that is not needed waits for [`Neighbours::take_surplus`].
    #[inline]
    pub fn keep(&mut self, mut batch: Box<Batch>) {
        batch.clear();
        if self.spare.len() < SPARE_BATCHES_MAX {
            self.spare.push(batch);
        } else if self.spare.len() < self.out.len() {
            batch.shrink_to(SMALL_SPARE_BYTES);
            self.spare.push(batch);
        } else {
            self.surplus = Some(batch);
        }
    }

    #[inline]
    pub fn take_surplus(&mut self) -> Option<Box<Batch>> {
        self.surplus.take()
    }

    #[inline]
    pub fn has_spare(&self) -> bool {
        !self.spare.is_empty()
    }

    /// Whether one of these shards has a full queue and too large a batch waiting.
    #[inline]
    pub fn is_backlogged(&self, shards: ShardSet) -> bool {
        let mut shards = ShardSet(shards.0 & self.full.0).iter();
        shards.any(|shard| self.out[shard.index()].bytes_len() > self.backlog_bytes_max)
    }

    /// Bytes in all batches.
    #[inline]
    pub fn bytes_len(&self) -> usize {
        self.out.iter().map(|batch| batch.bytes_len()).sum()
    }
}
