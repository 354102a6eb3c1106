//! Carries batches of coordination messages between shards and control plane.
//!
//! Each connection has a number, and shards mark their batches with it. So a call that was reported as failed
//! with one connection never travels on the next.

use crate::uplink::Output;
use base::ids::{SHARDS_MAX, ShardId, ShardSet};
use model::coordination::{BATCH_BYTES_MAX, Request, decode, encode};
use model::uplink::{Collector, Up, parts};
use shard::feed::{Coordinated, FeedDown};

#[derive(Debug)]
pub(super) struct Batches {
    link: u64,
    /// Shards that know the number of this connection.
    told: ShardSet,
    responses: Collector<ShardId>,
}

impl Batches {
    pub fn new() -> Self {
        Self { link: 0, told: ShardSet::EMPTY, responses: Collector::new(SHARDS_MAX, BATCH_BYTES_MAX) }
    }

    pub fn open(&mut self, shard: ShardId) -> Option<Output> {
        let is_new = !self.told.contains(shard);
        self.told = self.told.with(shard);
        is_new.then(|| tell(shard, Coordinated::Linked(self.link)))
    }

    pub fn close(&mut self) -> Vec<Output> {
        self.link += 1;
        self.responses.clear();
        let told = std::mem::replace(&mut self.told, ShardSet::EMPTY);
        told.iter().map(|shard| tell(shard, Coordinated::Unlinked)).collect()
    }

    pub fn frames(&self, shard: ShardId, link: u64, requests: &[Request]) -> Vec<Up> {
        if link != self.link {
            return Vec::new();
        }
        parts(&encode(requests)).map(|(bytes, more)| Up::Coordination { shard, bytes, more }).collect()
    }

    /// Takes a part of a batch, and returns the batch once it is complete.
    pub fn take(&mut self, shard: ShardId, bytes: Vec<u8>, more: bool) -> Result<Option<Output>, String> {
        let batch = self.responses.take(shard, bytes, more).map_err(|error| error.to_string())?;
        batch.map(|batch| Ok(tell(shard, Coordinated::Responses(decode(&batch)?)))).transpose()
    }
}

fn tell(shard: ShardId, news: Coordinated) -> Output {
    Output::Shard(shard, FeedDown::Coordination(news))
}
