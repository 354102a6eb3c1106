//! The router's reports to the control plane, and the answers on its channels to it.

use base::ids::{BootEpoch, NodeId, ShardId, SnapshotVersion};
use bytes::Bytes;
use model::coordination::{Request, Response};
use model::metrics::Metrics;
use model::security::order::{Order, Reply};
use model::snapshot::Snapshot;
use model::uplink::{Claim, RetainedTopic};
use std::sync::Arc;

/// A checked snapshot shared by all shards.
pub type SharedSnapshot = Arc<Snapshot<Bytes>>;

#[derive(Clone, Debug)]
pub enum Coordinated {
    /// The uplink of this number takes [`FeedUp::Coordination`].
    Linked(u64),
    /// The uplink is lost, and all open calls with it.
    Unlinked,
    Responses(Vec<Response>),
}

#[derive(Clone, Debug)]
pub enum InboxNews {
    /// A packet of the shard's pipe on the uplink of number `link`, which takes [`FeedUp::Inbox`].
    Packet {
        link: u64,
        packet: Vec<u8>,
    },
    Unlinked,
}

/// From a shard to the uplink thread.
#[derive(Debug)]
pub enum FeedUp {
    /// New claims, numbered from `first_seq`.
    Claims { shard: ShardId, first_seq: u64, claims: Vec<Claim> },
    /// The complete set of claims follows.
    ClaimsReset { shard: ShardId },
    /// A part of the complete set.
    ClaimsPart { shard: ShardId, claims: Vec<Claim> },
    /// The set is complete. The number of the latest claim is `seq`.
    ClaimsEnd { shard: ShardId, seq: u64 },
    /// Stores the retained event of a topic for `ttl_ms`; 0 means without expiry. Unless `number` is 0, the
    /// answer is `FeedDown::Stored`.
    Retain { shard: ShardId, number: u64, topic: RetainedTopic, published_ms: u64, ttl_ms: u64 },
    /// The complete list of other nodes' data planes that the shard is connected to.
    Reached { shard: ShardId, nodes: Vec<(NodeId, BootEpoch)> },
    /// A client has called a procedure of the control plane.
    Order { shard: ShardId, number: u64, order: Box<Order> },
    /// A batch for the uplink of number `link`, and for no other.
    Coordination { shard: ShardId, link: u64, requests: Vec<Request> },
    /// A packet for the uplink of number `link`, or a reason to close that uplink.
    Inbox { shard: ShardId, link: u64, packet: Result<Vec<u8>, String> },
    /// The answer to `FeedDown::Ask`.
    Told { number: u64, reply: Box<Reply> },
    /// The answer to `FeedDown::Stats`.
    Stats { shard: ShardId, cpu: u32, metrics: Box<Metrics> },
    /// The shard now uses this version of the snapshot.
    Taken { shard: ShardId, version: SnapshotVersion },
    /// The answer to `FeedDown::Confirm`.
    Confirmed { shard: ShardId, number: u64 },
    /// The shard has drained: it has no connections left.
    Drained { shard: ShardId },
}
