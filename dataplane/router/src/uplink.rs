//! A shard's messages to the uplink thread, and who waits for its requests to the control plane.

use crate::locks::LockCall;
use crate::mesh::Caller;
use crate::values::RealmIndex;
use crate::values::subjects::Subjects;
use base::ids::{BootEpoch, NodeId, ShardId, SnapshotVersion};
use bytes::Bytes;
use model::metrics::Metrics;
use model::snapshot::Snapshot;
use model::uplink::{Claim, Failure, ReplyTo, ToControl, UplinkId};
use std::sync::Arc;

/// A checked snapshot shared by all shards.
pub type SharedSnapshot = Arc<Snapshot<Bytes>>;

/// A shard's end of the request channel.
pub type Channel = model::uplink::Channel<Waiter>;
/// How a request ended: with its result as JSON, or without one.
pub type Outcome<'a> = Result<&'a str, Failure<'a>>;

/// The receiver of the outcome of a request.
#[derive(Debug)]
pub enum Waiter {
    /// A client that has called an administrative procedure.
    Admin(Caller),
    /// The parked OAuth2 or OpenID Connect request with this number.
    Endpoint(u64),
    /// Logins whose token names an unknown key.
    KeyLookup,
    /// A call of names, locks, groups or stores.
    Coordination(OpenCall),
    /// The check that the control plane still watches over this shard's locks.
    Ping,
    /// The publishers of a topic's retained events.
    Store(Key, Vec<Waiting>),
    /// Retained events that are stored in pieces.
    StorePiece,
}

/// A call that the control plane has not ended.
#[derive(Debug, Default)]
pub struct OpenCall {
    /// `None` for the shard's own calls.
    pub caller: Option<Caller>,
    pub session: Option<u64>,
    /// The subjects of a stream, whose permissions are checked for each result.
    pub stream: Option<Box<Subjects>>,
    pub lock: Option<LockCall>,
}

/// A retained topic.
pub type Key = (RealmIndex, Box<str>);

/// A publication whose publisher waits for the store, and the shard of that publisher.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Waiting {
    pub shard: ShardId,
    pub publication: u64,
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
    /// The complete list of other nodes' data planes that the shard is connected to.
    Reached { shard: ShardId, nodes: Vec<(NodeId, BootEpoch)> },
    /// A message for this uplink. It is dropped if the uplink is gone.
    Send { link: UplinkId, message: ToControl },
    /// The control plane has broken the protocol: close this uplink.
    Close { link: UplinkId, reason: String },
    /// The answer to `FeedDown::Stats`.
    Stats { shard: ShardId, cpu: u32, metrics: Box<Metrics> },
    /// The shard now uses this version of the snapshot.
    Taken { shard: ShardId, version: SnapshotVersion },
    /// The answer to `FeedDown::Confirm`.
    Confirmed { shard: ShardId, barrier: ReplyTo },
    /// The shard has ended all sessions that it can end at a pace.
    Shed { shard: ShardId },
    /// The shard has drained: it has no connections left.
    Drained { shard: ShardId },
}
