//! The values that are stored and copied.
//!
//! A stored value is a version byte and a [`Record`] in MessagePack. Fields count by position, so any change
//! of these types needs a new version.

use base::ids::{NodeId, RealmId, ShardId};
use model::inbox::{Body, Filter, PACKET_ID_MAX, Will};
use serde::{Deserialize, Serialize};

/// A mailbox, by a random number. Within a mailbox it also names the tray of messages for that receiver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Id(pub u64);

impl Id {
    /// The tray for the session's own client.
    pub const CLIENT: Self = Self(0);
    /// The tray for any shard: wills, or the messages of a group.
    pub const SHARD: Self = Self(1);
    pub const FIRST: Self = Self(2);
    pub const LAST: Self = Self(u64::MAX);
}

/// The seed of the process that took the message, and a counter.
pub type BodyId = (u64, u64);

/// A state of a mailbox. The term rises whenever an owner or a copy is replaced in its absence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct Revision {
    pub term: u64,
    pub count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Placement {
    pub owner: NodeId,
    pub copy: Option<NodeId>,
    /// The revision at which the mailbox was placed. Older contents must not be served.
    pub since: Revision,
}

impl Placement {
    pub fn nodes(self) -> impl Iterator<Item = NodeId> {
        std::iter::once(self.owner).chain(self.copy)
    }
}

/// A mailbox as all nodes know it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub id: Id,
    pub version: u64,
    pub kind: Kind,
    pub realm: RealmId,
    /// The client id, or the name of the group.
    pub name: String,
    pub user: String,
    /// Of several sessions of one client, only the youngest counts.
    pub born_ms: u64,
    pub stage: Stage,
    pub placement: Placement,
    pub filters: Vec<Filter>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Kind {
    Session,
    /// Takes the deposits of a shard's publishers that have no persistent session.
    Outbox,
    Group,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Stage {
    Open,
    /// Receives nothing, but still forwards.
    Ended,
    /// A tombstone, since this time.
    Gone(u64),
}

/// The part of a mailbox that is written with every change.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Head {
    pub revision: Revision,
    /// The number of the mailbox's other records, so that a missing one is noticed.
    pub rows: u64,
    pub sequence_last: u64,
    pub packet_last: u16,
    pub holder: Option<Holder>,
    pub left_ms: u64,
    pub expiry_s: u32,
    pub dropped: u64,
}

/// The connection that has the session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    pub epoch: u64,
    pub shard: ShardId,
    pub connection: u64,
    pub window: u16,
    pub request_last: u64,
    pub refused_last: u64,
    /// The mailbox's last sequence when the connection began.
    pub sequence_before: u64,
}

impl Holder {
    /// Whether the shard has sent the item on this connection by itself.
    pub fn has_sent(&self, sequence: u64, item: &Item) -> bool {
        sequence > self.sequence_before && item.packet > Some(PACKET_ID_MAX)
    }
}

/// A message for one receiver.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Item {
    pub body: BodyId,
    pub bytes: u32,
    pub expires_ms: u64,
    pub qos: u8,
    pub retain: bool,
    pub identifiers: Vec<u32>,
    pub group: Option<Box<Group>>,
    /// Set once the client may have seen the message.
    pub packet: Option<u16>,
    /// PUBREC has arrived.
    pub is_received: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Group {
    pub realm: RealmId,
    pub name: String,
}

/// Sets or deletes one record of a mailbox.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// By tray and sequence.
    Item(Id, u64, Option<Item>),
    /// The last sequence taken from another mailbox.
    Taken(Id, Option<u64>),
    /// An open QoS 2 id of the client.
    Held(u16, bool),
    Will(Option<Will>),
}

impl Change {
    pub fn deletion(&self) -> Self {
        match *self {
            Self::Item(tray, sequence, _) => Self::Item(tray, sequence, None),
            Self::Taken(source, _) => Self::Taken(source, None),
            Self::Held(packet, _) => Self::Held(packet, false),
            Self::Will(_) => Self::Will(None),
        }
    }

    pub fn body(&self) -> Option<BodyId> {
        if let Self::Item(_, _, Some(item)) = self { Some(item.body) } else { None }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Record {
    Body(BodyId, Body),
    Entry(Entry),
    Head(Id, Head),
    Row(Id, Change),
}

/// Keys keep the records of one mailbox together, and bodies in the order of their arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Key(u8, u64, u8, u64, u64);

impl Key {
    pub fn body((seed, count): BodyId) -> Self {
        Self(b'b', seed, 0, 0, count)
    }

    pub fn entry(id: Id) -> Self {
        Self(b'e', id.0, 0, 0, 0)
    }

    pub fn head(id: Id) -> Self {
        Self(b'm', id.0, b'h', 0, 0)
    }

    pub fn row(id: Id, change: &Change) -> Self {
        match *change {
            Change::Item(tray, sequence, _) => Self(b'm', id.0, b'i', tray.0, sequence),
            Change::Taken(source, _) => Self(b'm', id.0, b't', source.0, 0),
            Change::Held(packet, _) => Self(b'm', id.0, b'p', packet.into(), 0),
            Change::Will(_) => Self(b'm', id.0, b'w', 0, 0),
        }
    }

    pub fn encode(self) -> Vec<u8> {
        let Self(table, id, kind, major, minor) = self;
        [&[table][..], &id.to_be_bytes(), &[kind], &major.to_be_bytes(), &minor.to_be_bytes()].concat()
    }
}

impl Record {
    pub fn key(&self) -> Key {
        match self {
            Self::Body(id, _) => Key::body(*id),
            Self::Entry(entry) => Key::entry(entry.id),
            Self::Head(id, _) => Key::head(*id),
            Self::Row(id, change) => Key::row(*id, change),
        }
    }
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    bytes.push(VERSION);
    rmp_serde::encode::write(&mut bytes, value).expect("plain values can be written");
    bytes
}

/// None: malformed, or of another version.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    rmp_serde::from_slice(bytes.strip_prefix(&[VERSION])?).ok()
}

const VERSION: u8 = 1;
