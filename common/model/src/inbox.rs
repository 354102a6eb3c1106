//! Messages between a shard and the inbox of its control plane, which keeps persistent MQTT sessions.
//!
//! Both directions keep their order. A shard numbers the requests of each connection and keeps them until
//! they are done. On a new uplink it says [`Up::Hello`] and repeats them; the inbox carries out each one
//! once. Times are milliseconds since 1970. Fields and variants count by position, so new ones go to the end.

use base::ids::{Match, RealmId, head_of};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;
use std::sync::Arc;

/// The first version of the uplink with [`Down::Available`], [`Interest::Everything`] and compact pipes.
pub const PARTITIONS_UPLINK: u32 = 9;
/// The inbox uses packet ids from 1 to this. Higher ones are the shard's.
pub const PACKET_ID_MAX: u16 = 0x7fff;

/// Requests of one connection that may be unanswered. The inbox closes a connection that has more.
pub const REQUESTS_MAX: usize = 1 << 17;

/// From a shard. It never uses a `connection` number twice in one epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Up {
    /// First on every uplink. `epoch` names this life of the data plane. Connections not listed have ended.
    Hello { epoch: u64, connections: Vec<Resumed> },
    /// Answers [`Down::Sync`].
    Synced(u64),
    /// Answered by [`Down::Opened`] or [`Down::Closed`].
    Open { connection: u64, open: Box<Open> },
    /// Numbers rise, from 1. Only after [`Down::Opened`]; but a first request that is a [`Request::Close`]
    /// also comes at once, to withdraw the opening.
    Request { connection: u64, number: u64, request: Request },
    /// Answers [`Down::Hand`] with outcomes for its first messages. The others are offered again later.
    Handed { ticket: u64, outcomes: Vec<Handed> },
    /// After [`Down::WantsReturns`]: a client has connected that opens no [guard](WILL_GUARD) with this key.
    Returned(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Resumed {
    pub connection: u64,
    /// The last `sequence` that the shard got for this connection, or 0.
    pub delivered: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Open {
    pub realm: RealmId,
    /// Empty: no session, only an outbox for publishers that have no persistent session, of any realm.
    pub client: String,
    /// Another user's session is replaced, never resumed.
    pub user: String,
    pub clean_start: bool,
    pub expiry_s: u32,
    /// Deliveries that may be unacknowledged.
    pub window: u16,
    pub will: Option<Will>,
}

/// Begins the name of a session that only keeps the will of a clean session, for the death of its node. With
/// `clean_start` false the client is connected already, so the will of an earlier connection is dropped.
pub const WILL_GUARD: &str = "\0will\0";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Will {
    pub delay_s: u32,
    pub body: Body,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Adds filters, or replaces those with the same text. Done when all linked nodes have them in force.
    Subscribe(Vec<Filter>),
    Unsubscribe(Vec<String>),
    Deposit(Deposit),
    /// Stores the id of the client's QoS 2 PUBLISH that needs no deposit.
    Hold(u16),
    /// The client's PUBREL.
    Free(u16),
    /// The client's PUBREC. PUBREL may be sent when this is done.
    Received(u16),
    /// The client's PUBACK, PUBCOMP, or PUBREC with an error.
    Acknowledged(u16),
    /// The shard did not send this delivery: it is too large for the client, or not permitted.
    Skipped(u16),
    /// The shard has sent this under a packet id of its own; `sequence` is ignored. If the queue has room, it
    /// is kept until it is acknowledged, and later connections get it again. On this one it takes no place in
    /// the window.
    Sent(Delivery),
    /// The connection has ended. Answered by [`Down::Closed`].
    Close {
        expiry_s: Option<u32>,
        with_will: bool,
    },
    /// After [`Down::Backlog`], and just before [`Request::Close`]: the packet ids of the deliveries with
    /// QoS 2 that the client was sent and has not completed. It has not seen the other open ones.
    Unfinished(Vec<u16>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Filter {
    /// As the client wrote it. For a shared subscription this is also the name of the group.
    pub text: String,
    pub policy: Match,
    pub pattern: String,
    pub is_shared: bool,
    /// Filters with QoS 0 are stored, but match no deposit.
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    /// The subscription identifier, or 0.
    pub identifier: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deposit {
    pub realm: RealmId,
    /// Sessions with an unshared filter that matches this URI get the message. None: only `shares` do.
    pub uri: Option<String>,
    pub shares: Vec<Share>,
    /// With 0, the message only keeps its place among queued ones, for connected sessions.
    pub qos: u8,
    pub retain: bool,
    pub expires_ms: Option<u64>,
    /// The id of a persistent session's QoS 2 PUBLISH, stored with the message as by [`Request::Hold`].
    pub packet: Option<u16>,
    pub body: Body,
}

/// A shared group that gets a deposit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Share {
    pub group: String,
    /// The [`client_key`] of the chosen persistent member. None: the message waits in the group's queue.
    pub member: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Handed {
    /// The shard has published the will, or sent the message to a member without a persistent session.
    Sent,
    /// The inbox is to queue the message for the persistent member with this [`client_key`].
    Member(u64),
}

/// To a shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Down {
    /// An interest has appeared (true) or vanished.
    Interest(Interest, bool),
    /// To be answered once the interests before it are in force. The first after [`Up::Hello`] ends a full
    /// list.
    Sync(u64),
    Opened {
        connection: u64,
        opened: Box<Opened>,
    },
    /// All requests up to `number` are stored, except those that were refused.
    Done {
        connection: u64,
        number: u64,
    },
    /// This request exceeds a quota and had no effect. All before it are done.
    Refused {
        connection: u64,
        number: u64,
    },
    Deliver {
        connection: u64,
        delivery: Delivery,
    },
    /// A PUBREL that an earlier connection left open.
    Release {
        connection: u64,
        sequence: u64,
        packet: u16,
    },
    /// The last message about a connection. Its unanswered requests may or may not have been carried out.
    Closed {
        connection: u64,
        reason: Reason,
    },
    /// Messages of a group, with their QoS, that need a member; without a group, wills to publish.
    Hand {
        ticket: u64,
        realm: RealmId,
        group: Option<String>,
        messages: Vec<(u8, Body)>,
    },
    /// Since uplink 9: whether the inbox takes deposits with QoS 0 and [will guards](WILL_GUARD) now. Each
    /// uplink begins without.
    Available(bool),
    /// Since uplink 9: other nodes may have stored wills, so send [`Up::Returned`] for the rest of this
    /// uplink.
    WantsReturns,
    /// Since uplink 9, for the session of a group's member: whether many stored messages wait for it.
    Backlog {
        connection: u64,
        is_long: bool,
    },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Interest {
    /// The client with this [`client_key`] has a persistent session on some node.
    Client(u64),
    /// Some persistent session has this filter with QoS 1 or 2.
    Filter { realm: RealmId, policy: Match, pattern: String, group: Option<String> },
    /// Since uplink 9: some filters are not known yet, so any topic may have a persistent subscriber.
    Everything,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Opened {
    pub is_present: bool,
    /// The requested expiry, capped at the configured maximum.
    pub expiry_s: u32,
    pub filters: Vec<Filter>,
    /// Ids of the client's QoS 2 publications that wait for PUBREL.
    pub held: Vec<u16>,
    /// Packet ids that are still in use by [`Request::Sent`].
    pub sent: Vec<u16>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub sequence: u64,
    pub packet: u16,
    pub qos: u8,
    pub is_duplicate: bool,
    pub retain: bool,
    pub identifiers: Vec<u32>,
    pub body: Body,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Reason {
    #[error("the connection has ended")]
    Asked,
    #[error("another connection has taken over the session")]
    TakenOver,
    #[error("the session, its user or its realm was removed")]
    Removed,
    #[error("the nodes that have the session do not answer; try again")]
    Unreachable,
    #[error("this node is cut off from most of the cluster; connect to another")]
    Minority,
    #[error("the cluster has its maximum number of persistent sessions")]
    TooMany,
    #[error("the node has lost contact with the stored session; connect again")]
    Interrupted,
    /// Since uplink 9.
    #[error("no node that could store persistent sessions of this realm is up")]
    NoStorage,
    /// Since uplink 9.
    #[error("the session is being moved to other storage nodes, and keeps its messages; connect again")]
    Moved,
}

/// A short name of a client, equal on all nodes.
pub fn client_key(realm: RealmId, client: &str) -> u64 {
    head_of(blake3::Hasher::new().update(&realm.0.to_le_bytes()).update(client.as_bytes()).finalize())
}

/// Topic, properties and payload as a shard encoded them. The inbox never reads them.
///
/// ```text
/// version u8 │ serializer u8 │ publication u64 │ URI │ extra │ args │ kwargs      part = length u32 │ bytes
/// ```
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Body(pub Arc<[u8]>);

impl Body {
    /// Bodies lie on disks, so a change of their form needs a new one.
    pub const VERSION: u8 = 1;

    /// The serializer, the publication id, and the parts as far as they are whole. `None`: it is malformed or
    /// of a later version.
    #[inline(always)]
    pub fn read(&self) -> Option<(codec::wamp::Serializer, u64, impl Iterator<Item = &[u8]>)> {
        let (&[Self::VERSION, from], rest) = self.0.split_first_chunk::<2>()? else { return None };
        let (publication, mut rest) = rest.split_first_chunk()?;
        let parts = std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk()?;
            let (part, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            Some(part)
        });
        Some((*codec::wamp::Serializer::ALL.get(usize::from(from))?, u64::from_le_bytes(*publication), parts))
    }
}

impl Serialize for Body {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Body {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(BodyVisitor)
    }
}

struct BodyVisitor;

impl de::Visitor<'_> for BodyVisitor {
    type Value = Body;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Body, E> {
        Ok(Body(bytes.into()))
    }
}
