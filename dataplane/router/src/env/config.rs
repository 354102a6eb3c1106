//! The settings that routing needs.

use base::ids::{BootEpoch, ShardId};
use model::config::{Limits, SlowReceiver};
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct RouterConfig {
    pub shard: ShardId,
    pub shards: usize,
    pub cpu: u32,
    /// Identifies this start of the process; a snapshot names the start whose claims it contains.
    pub epoch: BootEpoch,
    pub limits: Limits,
    pub slow_receiver: SlowReceiver,
    /// Time limit for the handshake of a node that connects to this one.
    pub login_timeout: Duration,
    /// How long the queue of a group outlives its last member.
    pub group_expiry: Duration,
    /// This shard's share of `memory.max`, in bytes.
    pub memory_max: u64,
    /// Seed for session ids, publication ids and hashes.
    pub seed: u64,
}
