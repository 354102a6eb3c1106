//! The frames of the uplink.
//!
//! The link is a Unix `SOCK_SEQPACKET` socket; one packet is one frame, an archived [`Up`] or [`Down`], at
//! most [`base::limits::LINK_FRAME_BYTES_MAX`] long. The control plane listens, the data plane connects and
//! says [`Up::Hello`] first. [`Down::Snapshot`] carries one descriptor, a sealed memfd.
//!
//! The planes may be of different builds. Released frames never change; new ones are added at the end of
//! [`Up`] and [`Down`], and sent only to a plane that speaks the protocol they came with. The root of an
//! archive is at the end of the packet, so an older reader finds it only while the archived enums keep their
//! size.

use crate::rules::Rules;
use crate::share::Share;
use crate::snapshot::{Delta, Realm};
use base::ids::{
    BootEpoch, Match, NODES_MAX, NodeId, RealmId, RouteKind, SHARDS_MAX, ShardId, SnapshotVersion,
};
use base::limits::{LINK_FRAME_BYTES_MAX, RETAINED_BYTES_MAX, URI_BYTES_MAX};
use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Portable, Serialize};

/// The newest version of the frames that this build speaks. The data plane says it in `Hello`, and the
/// control plane answers with the newest that both know.
pub const LINK_PROTOCOL: u32 = 9;
/// The version of release 0.1.0, so that the planes of a node can be upgraded one after the other.
pub const LINK_PROTOCOL_MIN: u32 = 8;
/// The version that brought [`Down::Restart`].
pub const RESTART_UPLINK: u32 = 9;
/// The version that brought [`Down::Domain`].
pub const DOMAIN_UPLINK: u32 = 9;
/// The advice for a plane that speaks an older version.
pub const UPGRADE_ADVICE: &str = "upgrade both planes to release 0.1.0 first";

/// The version to use with a data plane that speaks up to `protocol`; none: they have none in common.
pub fn agreed_protocol(protocol: u32) -> Option<u32> {
    (protocol >= LINK_PROTOCOL_MIN).then_some(protocol.min(LINK_PROTOCOL))
}

/// One change of what a shard holds. Claims of a shard are numbered 1, 2, 3 ... over the life of its process.
#[derive(Clone, PartialEq, Eq, Debug, Archive, Serialize, Deserialize)]
pub enum Claim {
    Joined {
        session: u64,
        realm: RealmId,
    },
    Left {
        session: u64,
    },
    /// The shard claims the route for this URI.
    Routed {
        realm: RealmId,
        kind: RouteKind,
        policy: Match,
        uri: String,
    },
    /// As `Routed`, of a procedure whose callees share it, or change.
    Shared {
        realm: RealmId,
        policy: Match,
        uri: String,
        share: Share,
    },
    Unrouted {
        realm: RealmId,
        kind: RouteKind,
        policy: Match,
        uri: String,
    },
}

/// Frames from the data plane. `bytes` is a part of a long message, whose other parts follow while `more`.
#[derive(Clone, PartialEq, Debug, Archive, Serialize, Deserialize)]
pub enum Up {
    /// The first frame. `protocol` is the newest version that the data plane speaks.
    Hello { protocol: u32, epoch: BootEpoch, pid: u32, shards: u8, version: String },
    /// Claims `first_seq`, `first_seq + 1`, ... of one shard.
    Claims { shard: ShardId, first_seq: u64, claims: Vec<Claim> },
    /// All claims of the shard follow in `ClaimsPart` frames and replace its earlier ones.
    ClaimsReset { shard: ShardId },
    /// Some claims of the complete set.
    ClaimsPart { shard: ShardId, claims: Vec<Claim> },
    /// The set is complete and covers everything up to claim `seq`.
    ClaimsEnd { shard: ShardId, seq: u64 },
    /// Counters and gauges in the order of [`crate::metrics`], and the CPU the shard is pinned to.
    Stats { shard: ShardId, cpu: u32, counters: Vec<u64>, gauges: Vec<u64> },
    /// The version now in use by all shards.
    Taken { version: SnapshotVersion },
    /// A snapshot or delta is invalid. The last good one stays in use.
    Refused { version: SnapshotVersion, reason: String },
    /// Addresses the listeners are bound to, sent once after `Hello`: (transport name, address).
    Listening { listeners: Vec<(String, String)> },
    /// The data plane shuts down because of a signal.
    Draining,
    /// A [`Request::Store`] that needs no answer, in protocol 8.
    Retain { topic: RetainedTopic, ttl_ms: u64 },
    /// The shard is connected to these data planes of other nodes, at most [`NODES_MAX`], and to no others.
    Reached { shard: ShardId, nodes: Vec<(NodeId, BootEpoch)> },
    /// A [`Request::Store`] in protocol 8.
    Store { shard: ShardId, id: u64, ttl_ms: u64, topic: Box<RetainedTopic> },
    /// Part of a [`Request::Order`].
    Order { shard: ShardId, id: u64, bytes: Vec<u8>, more: bool },
    /// Answers the [`Down::Confirm`] with this number, and all earlier ones.
    Confirmed { number: u64 },
    /// Part of a [`ToControl::Reply`].
    Reply { id: u64, bytes: Vec<u8>, more: bool },
    /// Part of a batch of [`Request`]s.
    Batch { shard: ShardId, bytes: Vec<u8>, more: bool },
    /// A packet of the [`Pipe`](base::pipe::Pipe) from a shard to the persistent MQTT sessions.
    Inbox { shard: ShardId, packet: Vec<u8> },
    /// A [`Request::Store`] since protocol 9.
    StoreAt { shard: ShardId, id: u64, published_ms: u64, ttl_ms: u64, topic: Box<RetainedTopic> },
}

/// The retained events of a topic; empty if there are none. Only shards pack and read them.
#[derive(Clone, PartialEq, Eq, Debug, Archive, Serialize, Deserialize)]
pub struct RetainedTopic {
    pub realm: RealmId,
    pub topic: String,
    /// How long ago they were packed.
    pub age_ms: u64,
    pub bytes: Vec<u8>,
}

/// Another node that the data plane may send to: a live member whose relay is known.
#[derive(Clone, PartialEq, Eq, Debug, Archive, Serialize, Deserialize)]
pub struct Peer {
    pub node: NodeId,
    /// The epoch of its data plane. When it changes, relay connections are opened again.
    pub epoch: BootEpoch,
    /// `IP:port` of its relay.
    pub relay: String,
}

/// A change of another node's routes.
#[derive(Clone, PartialEq, Eq, Debug, Archive, Serialize, Deserialize)]
pub struct RouteChange {
    pub node: NodeId,
    pub realm: RealmId,
    pub kind: RouteKind,
    pub policy: Match,
    pub uri: String,
    pub wanted: bool,
    /// For a procedure whose callees share it; it may change alone.
    pub share: Option<Share>,
}

/// Frames from the control plane. `bytes` and `more` are as in [`Up`].
#[derive(Clone, PartialEq, Debug, Archive, Serialize, Deserialize)]
pub enum Down {
    /// The first frame. `protocol` is the version that both planes use from now on.
    Welcome { protocol: u32, pid: u32 },
    /// The packet carries the descriptor of a sealed memfd of `bytes` bytes.
    Snapshot { version: SnapshotVersion, bytes: u64 },
    /// Changes the realms of the latest snapshot.
    Delta(Delta),
    /// All nodes that frames may be sent to, at most [`NODES_MAX`]; replaces the previous list. Nodes that
    /// are not in it get nothing more, and calls that wait for them fail.
    Peers { peers: Vec<Peer> },
    /// Changes `first_seq`, `first_seq + 1`, ... of other nodes' routes, numbered since the control plane
    /// started. A snapshot names the last change that it includes
    /// ([`crate::snapshot::Source::nodes_folded`]).
    Routes { first_seq: u64, changes: Vec<RouteChange> },
    /// Change `seq` in the numbering of `Routes`: all routes of the node are gone.
    Unroute { seq: u64, node: NodeId },
    /// Another node wins this registration: the callee here is told and loses it.
    Revoke { realm: RealmId, policy: Match, uri: String },
    /// Replaces the retained events of these topics.
    Retained { topics: Vec<RetainedTopic> },
    /// Say GOODBYE to every session and exit with status 0.
    Drain,
    /// Refuses a link of another protocol or a second data plane; the sender closes it.
    Refuse { reason: String },
    /// Nodes that are down, at most [`NODES_MAX`]; replaces the previous list. Shards connect to them, since
    /// their data planes may still run, but send to them only if they are peers too.
    Watch { peers: Vec<Peer> },
    /// An [`Answer::Stored`].
    Stored { shard: ShardId, numbers: Vec<u64>, refusal: Option<String> },
    /// Part of a [`ToData::Security`].
    Security { bytes: Vec<u8>, more: bool },
    /// Part of an [`Answer::Order`].
    Reply { shard: ShardId, id: u64, bytes: Vec<u8>, more: bool },
    /// A barrier: answered with [`Up::Confirmed`] once every earlier change of security holds for new logins
    /// and on all shards. The numbers grow.
    Confirm { number: u64 },
    /// Part of a [`ToData::Order`].
    Order { id: u64, bytes: Vec<u8>, more: bool },
    /// Part of a batch of [`Answer`]s.
    Batch { shard: ShardId, bytes: Vec<u8>, more: bool },
    /// A packet of the [`Pipe`](base::pipe::Pipe) from the persistent MQTT sessions to a shard.
    Inbox { shard: ShardId, packet: Vec<u8> },
    /// As `Drain`, but another data plane follows. Since protocol 9.
    Restart,
    /// The other nodes in this node's failure domain, at most [`NODES_MAX`]; replaces the previous list.
    /// Since protocol 9.
    Domain { nodes: Vec<NodeId> },
}

/// The packet is not a frame. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a valid link frame: {0}")]
pub struct LinkError(pub String);

impl Up {
    /// The packet of this frame. The sender keeps it within [`LINK_FRAME_BYTES_MAX`].
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Reads one packet; it may lie at any address.
    ///
    /// # Errors
    /// When the packet is too long, is no archive of a frame, or names a shard, URI or realm out of bounds.
    pub fn decode(packet: &[u8]) -> Result<Self, LinkError> {
        let frame: Self = decode::<ArchivedUp, Self>(packet)?;
        frame.check()?;
        Ok(frame)
    }

    fn check(&self) -> Result<(), LinkError> {
        match self {
            Self::Hello { shards, .. } => check_count("shards", usize::from(*shards), SHARDS_MAX),
            Self::Claims { shard, claims, .. } | Self::ClaimsPart { shard, claims } => {
                check_shard(*shard)?;
                claims.iter().try_for_each(Claim::check)
            }
            Self::ClaimsReset { shard } | Self::ClaimsEnd { shard, .. } | Self::Stats { shard, .. } => {
                check_shard(*shard)
            }
            Self::Retain { topic, .. } => topic.check(),
            Self::Reached { shard, nodes } => {
                check_count("data planes", nodes.len(), NODES_MAX)?;
                check_shard(*shard)
            }
            Self::Store { shard, topic, .. } | Self::StoreAt { shard, topic, .. } => {
                check_shard(*shard)?;
                topic.check()
            }
            Self::Order { shard, .. } | Self::Batch { shard, .. } | Self::Inbox { shard, .. } => {
                check_shard(*shard)
            }
            Self::Taken { .. }
            | Self::Refused { .. }
            | Self::Listening { .. }
            | Self::Draining
            | Self::Confirmed { .. }
            | Self::Reply { .. } => Ok(()),
        }
    }
}

impl Down {
    /// The packet of this frame. The sender keeps it within [`LINK_FRAME_BYTES_MAX`].
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Reads one packet; it may lie at any address.
    ///
    /// # Errors
    /// When the packet is too long, is no archive of a frame, or names a realm out of bounds.
    pub fn decode(packet: &[u8]) -> Result<Self, LinkError> {
        let frame: Self = decode::<ArchivedDown, Self>(packet)?;
        match &frame {
            Self::Delta(delta) => delta.realms_put.iter().try_for_each(check_realm)?,
            Self::Peers { peers } | Self::Watch { peers } => check_count("peers", peers.len(), NODES_MAX)?,
            Self::Domain { nodes } => check_count("nodes", nodes.len(), NODES_MAX)?,
            Self::Routes { changes, .. } => {
                changes.iter().try_for_each(|change| check_uri("URI", &change.uri))?;
            }
            Self::Revoke { uri, .. } => check_uri("URI", uri)?,
            Self::Retained { topics } => topics.iter().try_for_each(RetainedTopic::check)?,
            Self::Stored { shard, .. }
            | Self::Reply { shard, .. }
            | Self::Batch { shard, .. }
            | Self::Inbox { shard, .. } => check_shard(*shard)?,
            _ => {}
        }
        Ok(frame)
    }
}

impl Claim {
    fn check(&self) -> Result<(), LinkError> {
        match self {
            Self::Routed { uri, .. } | Self::Shared { uri, .. } | Self::Unrouted { uri, .. } => {
                check_uri("URI", uri)
            }
            Self::Joined { .. } | Self::Left { .. } => Ok(()),
        }
    }
}

/// How many changes or topics, which add so many bytes each, one [`Down::Routes`] or [`Down::Retained`] frame
/// may carry: at least one unless there are none, and at most [`ROUTES_FRAME_MAX`], since a shard takes a
/// frame in one turn.
pub fn count_in_one_frame(bytes_of_each: impl Iterator<Item = usize>) -> usize {
    let mut bytes = HEAD_BYTES_MAX;
    let fits = |each: &usize| {
        bytes += each;
        bytes <= LINK_FRAME_BYTES_MAX
    };
    bytes_of_each.take(ROUTES_FRAME_MAX).take_while(fits).count()
}

impl RouteChange {
    /// An upper bound of what this change adds to a frame, in bytes.
    pub fn frame_bytes_max(&self) -> usize {
        size_of::<ArchivedRouteChange>() + self.uri.len()
    }
}

impl RetainedTopic {
    /// An upper bound of what a topic adds to a frame, in bytes.
    pub const fn frame_bytes_max(topic_bytes: usize, event_bytes: usize) -> usize {
        size_of::<ArchivedRetainedTopic>() + topic_bytes + event_bytes
    }

    fn check(&self) -> Result<(), LinkError> {
        check_uri("topic", &self.topic)?;
        check_count("bytes of retained events", self.bytes.len(), RETAINED_BYTES_MAX)
    }
}

/// Numbers in one [`Down::Stored`] frame.
pub const STORED_FRAME_MAX: usize = 1_024;
/// Changes of routes in one frame.
pub const ROUTES_FRAME_MAX: usize = 256;

/// The overhead of a frame of claims or changes: the root of the archive and the padding before parts.
const HEAD_BYTES_MAX: usize = if size_of::<ArchivedUp>() > size_of::<ArchivedDown>() {
    size_of::<ArchivedUp>()
} else {
    size_of::<ArchivedDown>()
} + 64;

const _: () = assert!(HEAD_BYTES_MAX + size_of::<ArchivedClaim>() + URI_BYTES_MAX <= LINK_FRAME_BYTES_MAX);
const _: () =
    assert!(HEAD_BYTES_MAX + size_of::<ArchivedRouteChange>() + URI_BYTES_MAX <= LINK_FRAME_BYTES_MAX);
const _: () = assert!(
    HEAD_BYTES_MAX + RetainedTopic::frame_bytes_max(URI_BYTES_MAX, RETAINED_BYTES_MAX)
        <= LINK_FRAME_BYTES_MAX
);

// The released sizes. A larger new frame must keep its data in a `Box` or a `Vec`.
const _: () = assert!(size_of::<ArchivedUp>() == 48 && size_of::<ArchivedDown>() == 40);
const _: () = assert!(size_of::<ArchivedClaim>() == 56 && size_of::<ArchivedRouteChange>() == 72);

fn encode(
    frame: &impl for<'a> rkyv::Serialize<HighSerializer<Vec<u8>, ArenaHandle<'a>, rancor::Error>>,
) -> Vec<u8> {
    rkyv::api::high::to_bytes_in(frame, Vec::new()).expect("archiving these types cannot fail")
}

fn decode<A, T>(packet: &[u8]) -> Result<T, LinkError>
where
    A: Portable
        + for<'a> CheckBytes<HighValidator<'a, rancor::Error>>
        + rkyv::Deserialize<T, HighDeserializer<rancor::Error>>,
{
    check_count("bytes", packet.len(), LINK_FRAME_BYTES_MAX)?;
    // A receive buffer may lie at any address; archives are read in place only when aligned.
    let mut aligned = AlignedVec::<16>::with_capacity(packet.len());
    aligned.extend_from_slice(packet);
    let archived =
        rkyv::access::<A, rancor::Error>(&aligned).map_err(|error| LinkError(error.to_string()))?;
    rkyv::deserialize(archived).map_err(|error: rancor::Error| LinkError(error.to_string()))
}

fn check_count(what: &str, count: usize, max: usize) -> Result<(), LinkError> {
    if count <= max { Ok(()) } else { Err(LinkError(format!("{count} {what}, more than {max}"))) }
}

fn check_shard(shard: ShardId) -> Result<(), LinkError> {
    if shard.index() < SHARDS_MAX {
        Ok(())
    } else {
        Err(LinkError(format!("shard {}, not below {SHARDS_MAX}", shard.0)))
    }
}

fn check_realm(realm: &Realm) -> Result<(), LinkError> {
    check_uri("realm", &realm.name)?;
    let checked = Rules::unpack(&realm.rules).map(drop);
    checked.map_err(|error| LinkError(format!("the rules of a realm: {error}")))
}

fn check_uri(what: &str, uri: &str) -> Result<(), LinkError> {
    if uri.len() <= URI_BYTES_MAX {
        Ok(())
    } else {
        Err(LinkError(format!("{what} of {} bytes, more than {URI_BYTES_MAX}", uri.len())))
    }
}
