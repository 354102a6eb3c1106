//! The settings that routing needs.

use crate::env::span_node::SpanNode;
use base::ids::{BootEpoch, RealmId, ShardId};
use model::config::{Limits, SlowReceiver, Tracing};
use std::sync::Arc;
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
    /// `mqtt.sys_interval` and `mqtt.sys_realm`.
    pub sys_interval: Duration,
    pub sys_realm: String,
    pub spans: SpanConfig,
    /// This shard's share of `memory.max`, in bytes.
    pub memory_max: u64,
    /// Seed for session ids, publication ids and hashes.
    pub seed: u64,
}

/// The part of `[tracing]` that shards need.
#[derive(Clone, Default, Debug)]
pub struct SpanConfig {
    /// The realm of the bridge's session; `None` if no spans are recorded.
    pub(crate) realm: Option<RealmId>,
    /// 0 if no spans are recorded.
    pub(crate) start_one_in: u32,
    pub(crate) spans_max: u32,
    pub node: Arc<SpanNode>,
}

impl SpanConfig {
    pub fn new(tracing: &Tracing, node: Arc<SpanNode>) -> Self {
        let realm = tracing.is_on().then(|| RealmId::of(&tracing.realm));
        let start_one_in = if realm.is_some() { tracing.start_one_in } else { 0 };
        Self { realm, start_one_in, spans_max: tracing.spans_max, node }
    }

    #[inline(always)]
    pub const fn is_on(&self) -> bool {
        self.realm.is_some()
    }
}
