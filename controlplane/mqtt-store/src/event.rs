//! Messages between a gateway and the leader of a partition that are not logged.

use crate::command::{Envelope, Line, Sender};
use crate::values::{Listed, QueuePage};
use base::ids::{NodeId, RealmId};
use model::inbox::{Body, Interest, Opened, Reason};
use partitions::PartitionId;
use serde::{Deserialize, Serialize};

/// From the leader.
#[derive(Debug, Serialize, Deserialize)]
pub enum Event<'a> {
    /// The requests of the line up to this one are carried out, as far as they came here.
    Done(Line, u64),
    Refused(Line, u64),
    Deliver {
        line: Line,
        sequence: u64,
        packet: u16,
        qos: u8,
        is_duplicate: bool,
        retain: bool,
        identifiers: Vec<u32>,
        /// None: that of the delivery before.
        #[serde(borrow)]
        body: Option<Slice<'a>>,
    },
    Release {
        line: Line,
        sequence: u64,
        packet: u16,
    },
    Opened(Line, Box<Opened>, Claim),
    /// A connection with this generation still has the session.
    Busy(Line, u64),
    Closed(Line, Reason),
    /// The partition knows a line that was resumed under this serial. None: it is a common line.
    Claimed(Line, u64, Option<Claim>),
    /// A shard's lines are resumed.
    Resumed(u8, u64),
    Holding(Holding, bool),
    /// All holdings follow, up to [`Event::Listed`].
    Listing,
    Listed,
    /// To be confirmed once the shards have the interests so far.
    Sync(Version),
    /// Messages of a group that need a member; without a group, wills to publish.
    Hand {
        ticket: u64,
        realm: RealmId,
        group: Option<String>,
        messages: Vec<(u8, Body)>,
    },
    /// Asks the leader's own gateway to offer these to another partition.
    Forward(PartitionId, Vec<(u64, Envelope<String>, Body)>),
    /// The messages of that partition up to this sequence are here, and their interests in this version.
    Taken(PartitionId, u64, Version),
    Probed(Line, u64, bool),
    Sessions(u64, Vec<Listed>),
    /// The removal or purge with this ticket is done.
    Removed(u64),
    Trimmed,
    /// A batch of imports is applied. True: all nodes have imported their sessions.
    Imported(bool),
    /// The last event about a line that its gateway has given up.
    Abandoned(Line),
    /// The session that the line wants to open is on its way to or from this partition.
    Moving(Line),
    /// It has left for another partition.
    Moved(Line),
    /// Interests have moved to that partition, and it has them from this version on.
    Floor(PartitionId, Version),
    /// Asks whether the line still takes deliveries, up to this sequence. A group's QoS 2 message waits for
    /// the answer.
    Confirm(Line, u64),
    /// Whether many messages wait for the line's session, which is a member of a group.
    Backlog(Line, bool),
    /// Asks for [`Tell::Flushed`] once the shards have the answers to all deposits so far.
    Flush(u64),
    /// Answers [`Tell::FlushAll`].
    AllFlushed(u64),
    /// Answers [`Tell::Drain`].
    Drained(u64),
    /// A move has gone on without this node. So the stubs here need the deposits that its shards repeat.
    Unflushed,
    /// Answers [`Tell::Peek`].
    Peeked(u64, QueuePage),
}

/// From a gateway.
#[derive(Debug, Serialize, Deserialize)]
pub enum Tell {
    /// Asks for the interests, unless they still have this version, and for their changes.
    Watch(Option<Version>),
    Synced(u64),
    /// Whether the node has shards for [`Event::Hand`].
    HasShards(bool),
    /// For each of the first messages, the persistent member that is to get it. `is_over`: the group has
    /// ended.
    Handed {
        ticket: u64,
        members: Vec<Option<(u64, PartitionId)>>,
        is_over: bool,
    },
    Taken(PartitionId, u64, Version),
    Probe(Probe),
    Sessions(u64, Query),
    /// The clients of the will guards with these keys have connected to this node.
    Returned(Vec<u64>),
    /// The data planes that this node's reaches although their control planes are down, with their epochs.
    Orphans(Vec<(NodeId, u64)>),
    /// Has all gateways [flush](Event::Flush), under this ticket.
    FlushAll(u64),
    Flushed(u64),
    /// Asks for an answer once the source and the heirs of a move have taken all that is in the outbox.
    Drain {
        ticket: u64,
        source: PartitionId,
        heirs: Vec<PartitionId>,
    },
    Peek(u64, Peek),
}

/// Asks for the messages of the session with this key, but for the first `skip`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Peek {
    pub key: u64,
    pub skip: usize,
    pub limit: usize,
}

/// Something that a partition has, and that all gateways must know of. Its changes count as those of the
/// interests.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Holding {
    /// The shards get only these.
    Interest(Interest),
    /// Sessions or waiting messages of this realm.
    Realm(RealmId),
    /// The queue of the group with this key.
    Queue(u64),
}

/// Asks whether the receivers have room for a message of this size.
#[derive(Debug, Serialize, Deserialize)]
pub struct Probe {
    pub line: Line,
    pub number: u64,
    pub envelope: Envelope<String>,
    pub bytes: u32,
}

/// A state of a partition's interests.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Version {
    /// Changes when entries may have been lost.
    pub era: u64,
    pub count: u64,
}

/// What a gateway needs to speak for a connection.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Claim {
    pub key: u64,
    pub sender: Sender,
    pub window: u16,
    /// Its publications must follow earlier ones that its partition forwards.
    pub uses_outbox: bool,
}

/// The first sessions of a realm whose names have `prefix`, from `from` on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Query {
    pub realm: RealmId,
    pub from: String,
    pub prefix: String,
    pub limit: usize,
}

/// Borrowed bytes, encoded in one piece.
#[derive(Debug, Deserialize)]
pub struct Slice<'a>(pub &'a [u8]);

impl Serialize for Slice<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}
