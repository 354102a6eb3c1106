//! Sessions from release 0.1.0 on their way into the partitions. `P` is a payload, or its place in an entry.
//!
//! ```text
//! each node: Begin ─▶ sessions with their queues ─▶ (all nodes have) ─▶ unforwarded messages ─▶ End
//! ```
//! Several nodes may send one session, and any node may send all of it again. The highest rank wins, and each
//! message is taken once.

pub use crate::command::{Line, Options, group_key};
use base::ids::{NodeId, RealmId};
use model::inbox::{Body, Filter};
use serde::{Deserialize, Serialize};

/// All that one node has.
#[derive(Default, Debug)]
pub struct Export {
    /// Names these contents.
    pub id: u64,
    /// The nodes that have exports too. The partitions serve nobody until those are complete.
    pub nodes: Vec<NodeId>,
    /// Each with the key of its session; none: for all partitions.
    pub sessions: Vec<(Option<u64>, Import<Body>)>,
    pub forwarded: Vec<(Option<u64>, Import<Body>)>,
    /// Bytes of these were unreadable, or had no receiver any more.
    pub damaged: u64,
    pub dropped: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Import<P> {
    Begin(u64, Vec<NodeId>),
    Session(Box<Session<P>>),
    Message(Box<Message<P>>),
    /// A payload with its number, for the `Sharer`s that follow in this export.
    Payload(u64, P),
    Sharer(Box<Message<u64>>),
    /// The common line of a shard.
    Common(Holder),
    /// A state of the queue of a group: its id, its rank, and the last sequence taken from each source.
    Group(u64, Rank, Vec<(u64, u64)>),
    SessionsDone,
    End(u64),
    /// Ends a batch, and is answered.
    Mark,
}

/// Of several states of one client's sessions, the latest has the highest.
pub type Rank = [u64; 4];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Session<P> {
    /// Names its stream of messages.
    pub id: u64,
    pub rank: Rank,
    /// The node served it, and did not only keep a copy.
    pub is_owner: bool,
    /// The node knows only its filters. They count if this other node does not export it.
    pub absent_owner: Option<NodeId>,
    pub realm: RealmId,
    pub client: String,
    pub user: String,
    pub filters: Vec<Filter>,
    pub holder: Option<Holder>,
    pub left_ms: u64,
    pub expiry_s: u32,
    pub dropped: u64,
    pub packet_last: u16,
    pub sequence_last: u64,
    pub held: Vec<u16>,
    pub will: Option<(u32, P)>,
    /// The last sequence that it has taken from each source.
    pub taken: Vec<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    pub epoch: u64,
    pub line: Line,
    pub window: u16,
    pub request_last: u64,
    pub refused_last: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message<P> {
    /// The ids of its receiver and of its source, and its place among their messages.
    pub stream: (u64, u64),
    pub sequence: u64,
    pub is_owner: bool,
    pub realm: RealmId,
    pub receiver: Receiver,
    pub options: Options,
    /// Other messages have the same payload.
    pub is_shared: bool,
    pub payload: P,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Receiver {
    /// From the queue of the session with this key and rank, with the group whose message it is.
    Own {
        key: u64,
        rank: Rank,
        group: Option<String>,
        sent: Option<Sent>,
    },
    Session(u64),
    /// With the key of its chosen member, if any, and the rank of the queue that it comes from, if it does.
    Group {
        name: String,
        member: Option<u64>,
        source: Option<(u64, Rank)>,
    },
    /// It is a will that is due.
    Will,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sent {
    pub packet: u16,
    pub is_received: bool,
    /// The shard has sent it by itself, on the present connection.
    pub is_of_shard: bool,
}

impl<P> Import<P> {
    pub fn map<Q>(self, mut place: impl FnMut(P) -> Q) -> Import<Q> {
        match self {
            Self::Session(it) => Import::Session(Box::new(Session {
                will: it.will.map(|(delay_s, body)| (delay_s, place(body))),
                id: it.id,
                rank: it.rank,
                is_owner: it.is_owner,
                absent_owner: it.absent_owner,
                realm: it.realm,
                client: it.client,
                user: it.user,
                filters: it.filters,
                holder: it.holder,
                left_ms: it.left_ms,
                expiry_s: it.expiry_s,
                dropped: it.dropped,
                packet_last: it.packet_last,
                sequence_last: it.sequence_last,
                held: it.held,
                taken: it.taken,
            })),
            Self::Message(it) => Import::Message(Box::new(it.map(place))),
            Self::Payload(number, payload) => Import::Payload(number, place(payload)),
            Self::Sharer(it) => Import::Sharer(it),
            Self::Begin(id, nodes) => Import::Begin(id, nodes),
            Self::Common(holder) => Import::Common(holder),
            Self::Group(id, rank, taken) => Import::Group(id, rank, taken),
            Self::SessionsDone => Import::SessionsDone,
            Self::End(id) => Import::End(id),
            Self::Mark => Import::Mark,
        }
    }
}

impl<P> Message<P> {
    pub fn map<Q>(self, place: impl FnOnce(P) -> Q) -> Message<Q> {
        let Self { stream, sequence, is_owner, realm, receiver, options, is_shared, payload } = self;
        Message { stream, sequence, is_owner, realm, receiver, options, is_shared, payload: place(payload) }
    }
}
