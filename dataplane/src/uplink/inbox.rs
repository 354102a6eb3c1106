//! Carries the packets of persistent MQTT sessions between shards and control plane.
//!
//! The control plane speaks first, so one of an earlier release is sent nothing. Shards mark their packets
//! with the number of the connection, and those of an earlier one are dropped.

use crate::uplink::Output;
use base::ids::{ShardId, ShardSet};
use shard::feed::{FeedDown, InboxNews};

#[derive(Debug, Default)]
pub(super) struct InboxPackets {
    pub link: u64,
    /// Shards that know the number of this connection.
    told: ShardSet,
    /// Why a shard wants the connection closed.
    pub fault: Option<String>,
}

impl InboxPackets {
    pub fn take(&mut self, shard: ShardId, packet: Vec<u8>) -> Output {
        self.told = self.told.with(shard);
        Output::Shard(shard, FeedDown::Inbox(InboxNews::Packet { link: self.link, packet }))
    }

    pub fn close(&mut self) -> Vec<Output> {
        let told = std::mem::replace(self, Self { link: self.link + 1, ..Self::default() }).told;
        told.iter().map(|shard| Output::Shard(shard, FeedDown::Inbox(InboxNews::Unlinked))).collect()
    }
}
