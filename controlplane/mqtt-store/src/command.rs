//! The commands in a partition's log, format 1. Fields and variants count by position, so new ones go to the
//! end. Each command concerns the node that has proposed it, its *origin*.

use crate::event::Version;
use crate::import::Import;
use base::ids::{NodeId, RealmId};
use model::inbox::{Filter, Share, client_key};
use partitions::log::Span;
use partitions::{PartitionId, Payload};
use serde::{Deserialize, Serialize};

/// A connection of one of the origin's shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Line {
    pub shard: u8,
    pub connection: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Command<'a> {
    /// A publication that comes straight from its publisher's node.
    Deposit {
        line: Line,
        number: u64,
        /// None: the line is the shard's common one.
        sender: Option<Sender>,
        /// The last request of the line that was refused. It may not have come here, and the shard may repeat
        /// it.
        refused_last: u64,
        /// It is taken even if a queue is full, because other partitions take it.
        is_promised: bool,
        #[serde(borrow)]
        envelope: Envelope<&'a str>,
        payload: Payload,
    },
    Request {
        key: u64,
        line: Line,
        number: u64,
        refused_last: u64,
        step: Step,
    },
    /// A delivery with QoS 0 has left for the shard.
    Passed {
        key: u64,
        line: Line,
        packet: u16,
    },
    Open(Box<Opening>),
    /// A common line, so that it is recognised after a restart of the gateway.
    Common(Line),
    /// The epoch of the origin's data plane, if it has one. The lines of any other have ended.
    DataPlane(Option<u64>),
    /// All lines of a shard. The others have ended.
    Resume {
        shard: u8,
        serial: u64,
        lines: Vec<(u64, Resuming)>,
    },
    /// One of the first messages that another partition has for this one. The last of a run is answered.
    Offer {
        source: PartitionId,
        sequence: u64,
        envelope: Envelope<String>,
        payload: Payload,
        is_last: bool,
    },
    Remove {
        key: u64,
        ticket: u64,
    },
    /// Ends the sessions of realms, or of users in them.
    Purge {
        ticket: u64,
        owners: Vec<(RealmId, Option<String>)>,
    },
    /// Drops the oldest messages of the queues above `level`, up to `bytes` in all.
    Trim {
        level: u64,
        bytes: u64,
    },
    /// Begins to move a session to another partition, or takes the next step of its move.
    Move {
        key: u64,
        heir: PartitionId,
    },
    Import(Import<Payload>),
    Upkeep(Upkeep),
    /// Ends a line whose shard no longer waits for an answer.
    Abandon {
        key: u64,
        line: Line,
        expiry_s: Option<u32>,
        with_will: bool,
    },
    /// Answers [`Event::Confirm`](crate::event::Event::Confirm): the line takes the deliveries up to this
    /// sequence.
    Confirm {
        key: u64,
        line: Line,
        sequence: u64,
    },
    /// Takes the step of a move that has waited in this stage for the deposits in transit.
    Proceed {
        key: u64,
        from: MoveStage,
    },
    /// A move goes on although these nodes have not flushed their deposits.
    Unflushed(Vec<NodeId>),
}

/// How far a session has left its partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MoveStage {
    /// Pages of the queue are still being unpacked.
    Draining,
    /// The queue has left, up to this sequence of the outbox. Shards may still repeat its last messages.
    Settling(u64),
    /// The filters are on their way.
    Forwarding,
    /// A gateway that has this version of the interests here also sends its deposits to the heir.
    Overlapping(Version),
    /// With the same version.
    Stub(Version),
}

/// Commands of the leader.
#[derive(Debug, Serialize, Deserialize)]
pub enum Upkeep {
    /// Handles expired timers.
    Tick,
    Configure(Limits),
    NodeGone(NodeId),
    /// The target has taken the messages up to this sequence, and then had these interests.
    Forwarded(PartitionId, u64, Version),
    /// These wills are published, or too late.
    WillsDone(Vec<(u64, u64)>),
    /// The first messages of a group, each with the persistent member that is to get it, if any.
    Handed {
        key: u64,
        outcomes: Vec<(Span, Option<(u64, PartitionId)>)>,
        is_over: bool,
    },
    /// Replaces a run of messages by a page that has them all.
    Pack {
        key: u64,
        first: Span,
        last: Span,
        count: u32,
        page: Payload,
    },
    /// Replaces a page by its messages.
    Unpack {
        key: u64,
        page: Span,
        items: Vec<(Options, Payload)>,
    },
    /// A migration goes on without this node.
    NoImport(NodeId),
    /// Drops the will of the connection with this key and generation.
    Withdraw(u64, u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Step {
    Acknowledged(u16),
    Received(u16),
    Skipped(u16),
    Hold(u16),
    Free(u16),
    /// Stores a publication together with its packet id, and has the partition forward it.
    Forward {
        packet: Option<u16>,
        envelopes: Vec<(PartitionId, Envelope<String>)>,
        payload: Payload,
    },
    Subscribe(Vec<Filter>),
    Unsubscribe(Vec<String>),
    Sent {
        packet: u16,
        options: Options,
        payload: Payload,
    },
    Close {
        expiry_s: Option<u32>,
        with_will: bool,
    },
    Unfinished(Vec<u16>),
}

/// A publication and its receivers in one partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope<S> {
    pub realm: RealmId,
    /// Sessions with an unshared filter that matches it get the message.
    pub uri: Option<S>,
    pub shares: Vec<Share>,
    pub bequest: Option<Box<Bequest>>,
    pub qos: u8,
    pub retain: bool,
    pub expires_ms: Option<u64>,
    /// The key of the publisher's session, if that is in this partition.
    pub publisher: Option<u64>,
    /// The same in all envelopes of one deposit, so that a session that moves takes it once. 0: none.
    pub id: u64,
    /// The gateway had at least this version of the partition's interests when it chose the targets.
    pub routed_by: Version,
}

/// A part of a session that [moves](Command::Move), for the session with this key in the target.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bequest {
    pub key: u64,
    pub part: Part,
}

/// In the order in which they come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Part {
    /// The payload is the will.
    Head(Head),
    /// A message that was sent to the client and is not acknowledged.
    Sent {
        identifiers: Vec<u32>,
        packet: u16,
        given: u64,
        is_received: bool,
    },
    /// With its subscription identifiers. It has an id if it was published during the move.
    Queued(Vec<u32>),
    Filters(Vec<Filter>),
    /// A publication that has reached the source since. The target applies its own filters.
    Published,
    End,
    /// An operator has removed the session meanwhile.
    Removed,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Head {
    pub name: String,
    pub user: String,
    pub held: Vec<u16>,
    pub will_delay_s: Option<u32>,
    pub expiry_s: u32,
    pub left_ms: u64,
    pub dropped: u64,
    pub packets_given: u64,
}

/// How a message is delivered to one session.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Options {
    pub qos: u8,
    pub retain: bool,
    pub expires_ms: u64,
    pub identifiers: Vec<u32>,
}

/// A connection of a persistent session as a publisher. Those of one session have the same id, and a later
/// one has a greater generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sender {
    pub id: u64,
    pub generation: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Opening {
    pub line: Line,
    pub realm: RealmId,
    pub client: String,
    pub user: String,
    pub clean_start: bool,
    pub expiry_s: u32,
    pub window: u16,
    /// With its delay in seconds.
    pub will: Option<(u32, Payload)>,
    /// The generation of a connection that has had its time to end by itself.
    pub evicts: Option<u64>,
    /// The client is connected already, so the wills of earlier connections must not be published any more.
    pub is_late: bool,
    /// The session has [moved](crate::event::Event::Moved) from here, and is nowhere else now.
    pub has_looked_elsewhere: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Resuming {
    /// It holds a session here, and its shard has the deliveries up to this sequence.
    Holds(u64),
    /// The same, if this is its partition.
    MayHold(u64),
    /// It stays as it is.
    Stays,
}

/// The leader's settings, and the room on its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Limits {
    pub filters_max: usize,
    pub queue_messages_max: usize,
    pub queue_bytes_max: u64,
    pub table_bytes_max: u64,
    pub queue_age_max_ms: u64,
    pub expiry_max_s: u32,
    pub policy: Policy,
    pub room: Room,
    pub are_tables_full: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Policy {
    DropOldest,
    DropNewest,
    Refuse,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Room {
    Plenty,
    /// Only for short queues that are being delivered, so that absent clients cannot stop the others.
    Reserve,
    None,
}

impl Envelope<&str> {
    pub fn into_owned(self) -> Envelope<String> {
        let Self { realm, uri, shares, bequest, qos, retain, expires_ms, publisher, id, routed_by } = self;
        Envelope {
            realm,
            uri: uri.map(str::to_owned),
            shares,
            bequest,
            qos,
            retain,
            expires_ms,
            publisher,
            id,
            routed_by,
        }
    }
}

/// The name under which a shared subscription's own queue is stored. No client id has NUL.
pub fn group_name(group: &str) -> String {
    [GROUP_PREFIX, group].concat()
}

pub fn group_key(realm: RealmId, group: &str) -> u64 {
    client_key(realm, &group_name(group))
}

pub const GROUP_PREFIX: &str = "\0group\0";
