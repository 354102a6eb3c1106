//! Frames between nodes and the content of log entries, in MessagePack. Fields are encoded by position.

use crate::roster::{MemberId, NodeBytes, Roster};
use crate::values::{Failure, Read};
use base::binary::SUM_BYTES;
use base::ids::NodeId;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub struct Frame {
    pub raft_group: Option<RaftGroupId>,
    pub mark: Mark,
    pub body: Body,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct RaftGroupId {
    /// Drawn at the bootstrap, and kept by recoveries.
    pub lineage: u64,
    /// The first index. Each recovery raises it.
    pub base: u64,
    pub founder: MemberId,
}

/// Progress of a node's disk. A node that starts below a mark of an earlier incarnation has an old copy of
/// it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Mark {
    pub member: MemberId,
    /// Drawn at each start.
    pub life: u64,
    pub writes: u64,
}

#[derive(Serialize, Deserialize)]
pub enum Body {
    Hello(Box<Greeting>, Box<Report>),
    Raft(Message),
    Piece(Piece),
    PieceTaken { index: u64, bytes: usize },
    // Between a member and the leader.
    Propose(Vec<Proposal>),
    Confirm(Key),
    Confirmed(Key, u64),
    // Between any node and a member.
    Ask(Key, Ask),
    Answer(Key, Result<Blob, Failure>),
}

/// The part of a hello that is about its receiver.
#[derive(Serialize, Deserialize)]
pub struct Greeting {
    pub number: u64,
    /// The receiver's latest hello that the sender has.
    pub heard: Key,
    pub wants_answer: bool,
    /// The receiver's highest mark that the sender has seen.
    pub witnessed: Option<Mark>,
}

/// A node's description of itself.
#[derive(Clone, Serialize, Deserialize)]
pub struct Report {
    pub standing: Standing,
    pub profile: Profile,
    pub roster: Roster,
    /// Term and index of the last entry.
    pub log_end: (u64, u64),
    pub checksum: Option<Checksum>,
}

/// The part of a report whose changes are announced to all nodes at once.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Standing {
    pub member: MemberId,
    pub raft_group: Option<RaftGroupId>,
    pub pledge: Option<Pledge>,
    pub term: u64,
    pub leader: Option<MemberId>,
    /// 0 on a node without a replica.
    pub roster_index: u64,
    pub ledger_era: u64,
    pub is_disk_failing: bool,
}

#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Profile {
    pub bootstrap_expect: usize,
    pub is_eligible: bool,
    pub priority: u32,
    pub failure_domain: String,
}

/// A promise to take part in no other bootstrap.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pledge {
    #[serde(with = "NodeBytes")]
    pub founder: NodeId,
    pub attempt: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    pub index: u64,
    pub sum: [u8; SUM_BYTES],
}

/// A message of the Raft protocol.
#[derive(Serialize, Deserialize)]
pub struct Message {
    pub kind: Kind,
    pub to: MemberId,
    pub term: u64,
    pub index: u64,
    pub log_term: u64,
    pub commit: u64,
    pub commit_term: u64,
    /// A rejection, with the index to try next.
    pub rejection: Option<u64>,
    pub context: Blob,
    pub entries: Vec<Entry>,
}

impl Message {
    /// One acknowledgement is enough for all the entries of a flush.
    pub fn supersedes(&self, earlier: &Self) -> bool {
        [self, earlier].iter().all(|message| message.kind == Kind::AppendReply && message.rejection.is_none())
            && (self.to, self.term) == (earlier.to, earlier.term)
            && self.index >= earlier.index
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Append,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    PreVote,
    PreVoteReply,
    Vote,
    VoteReply,
    TakeOver,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Entry {
    pub index: u64,
    pub term: u64,
    /// The entry changes the members. Otherwise it has a payload, or is empty at the start of a term.
    pub is_roster: bool,
    pub data: Blob,
}

#[derive(Serialize, Deserialize)]
pub enum Payload {
    Command(Proposal),
    /// Each replica takes its checksum here.
    Check,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Proposal {
    pub key: Key,
    /// The origin no longer waits for lower numbers.
    pub floor: u64,
    /// The era of the ledger when it was first sent.
    pub era: u64,
    pub command: Blob,
}

/// Names a request, a batch of reads or a hello in the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Key {
    pub life: u64,
    pub number: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Ask {
    Command(Proposal),
    Query(Blob, Read),
    Order(Order),
}

/// An operation in a form that is harmless to repeat.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Order {
    /// Asks for a leader in a later term.
    Succeed {
        term: u64,
        heir: Option<MemberId>,
    },
    Remove(MemberId),
}

#[derive(Serialize, Deserialize)]
pub struct Piece {
    pub to: MemberId,
    pub term: u64,
    pub index: u64,
    pub offset: usize,
    pub is_last: bool,
    pub data: Blob,
}

/// Shared bytes, encoded as one binary value.
#[derive(Clone, Default)]
pub struct Blob(pub Bytes);

impl From<Vec<u8>> for Blob {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl Serialize for Blob {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(Bytes::copy_from_slice(bytes)))
    }
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("plain values can be encoded")
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer).ok()
}

const DEPTH_MAX: usize = 16;
