//! The typed messages of the uplink. [`super::codec`] turns them into frames and back.
//!
//! A new kind of request is a new variant of [`Request`]: the codec carries it in a shard's batch. The names
//! of variants and the order of their fields are on the wire, so released ones never change.

use super::frames::{Down, RetainedTopic, Up};
use crate::security::SecurityChange;
use crate::security::order::{Order, Reply};
use base::ids::ShardId;
use serde::{Deserialize, Serialize};

/// A message from the data plane.
#[derive(Clone, PartialEq, Debug)]
pub enum ToControl {
    /// A message that is its own frame, such as a report.
    Frame(Up),
    Requests {
        shard: ShardId,
        requests: Vec<Request>,
    },
    /// Answers [`ToData::Order`].
    Reply {
        id: u64,
        reply: Reply,
    },
}

/// A message from the control plane.
#[derive(Clone, PartialEq, Debug)]
pub enum ToData {
    /// A message that is its own frame, such as an update of routes.
    Frame(Down),
    Answers {
        shard: ShardId,
        answers: Vec<Answer>,
    },
    /// Calls a procedure of the meta API, for example `wamp.session.list`.
    Order {
        id: u64,
        order: Box<Order>,
    },
    Security(SecurityChange),
}

/// From a shard to the control plane. One with an `id` gets exactly one last [`Answer`] with that id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// A live session that made a [`Request::Call`] on an earlier uplink. These come first.
    Alive { realm: String, session: u64 },
    /// Follows the last `Alive`.
    Begin,
    /// Calls a procedure of names, locks, groups or stores. `args` and `kwargs` are JSON, or empty.
    Call {
        id: u64,
        realm: String,
        /// `None` for callers without a long-lived session.
        session: Option<u64>,
        procedure: String,
        args: String,
        kwargs: String,
    },
    /// Nobody waits for this request any more. It still gets its last answer, and may still be carried out.
    Cancel { id: u64 },
    /// A session that has called has ended.
    Ended { realm: String, session: u64 },
    /// A liveness check: succeeds if the node has reached the Raft group.
    Ping { id: u64 },
    /// Calls an administrative procedure.
    #[serde(skip)]
    Order { id: u64, order: Box<Order> },
    /// Stores the retained events of a topic. The id 0 asks for no answer.
    #[serde(skip)]
    Store {
        id: u64,
        topic: Box<RetainedTopic>,
        /// When the last event was published, in milliseconds since 1970. Protocol 8 does not carry it.
        published_ms: Option<u64>,
        /// The lifetime from then on; 0: unlimited.
        ttl_ms: u64,
    },
}

/// From the control plane to a shard. Values are JSON, with WAMP's convention for binary ones.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// A progressive result. The request stays pending.
    Progress { id: u64, json: String },
    /// The request succeeded.
    Result { id: u64, json: String },
    /// The request failed.
    Error { id: u64, uri: String, message: ErrorMessage },
    /// An event for one session. It answers no request, but keeps its place among the answers.
    Event { session: u64, topic: String, json: String },
    /// Answers [`Request::Order`].
    #[serde(skip)]
    Order { id: u64, reply: Reply },
    /// Answers [`Request::Store`]s: their events are durable, or `refusal` says why not.
    #[serde(skip)]
    Stored { ids: Vec<u64>, refusal: Option<String> },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ErrorMessage {
    pub text: String,
    /// A JSON object: the keyword arguments of the error.
    pub details: Option<String>,
}

impl Request {
    /// Its approximate size, for the bounds on batches and pending requests.
    pub fn bytes(&self) -> usize {
        HEAD_BYTES
            + match self {
                Self::Call { realm, args, kwargs, .. } => realm.len() + args.len() + kwargs.len(),
                Self::Alive { realm, .. } | Self::Ended { realm, .. } => realm.len(),
                Self::Order { order, .. } => order.args.len() + order.kwargs.len(),
                Self::Store { topic, .. } => topic.bytes.len(),
                Self::Begin | Self::Cancel { .. } | Self::Ping { .. } => 0,
            }
    }
}

impl Answer {
    /// Its approximate size in a batch.
    pub(super) fn bytes(&self) -> usize {
        HEAD_BYTES
            + match self {
                Self::Progress { json, .. } | Self::Result { json, .. } | Self::Event { json, .. } => {
                    json.len()
                }
                Self::Error { message, .. } => {
                    message.text.len() + message.details.as_ref().map_or(0, String::len)
                }
                Self::Order { .. } | Self::Stored { .. } => 0,
            }
    }
}

const HEAD_BYTES: usize = 96;
/// A batch takes no further message once it has this size.
pub(super) const BATCH_BYTES: usize = 24 << 10;
/// One request or answer in a batch.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The arguments of an [`Order`], as JSON.
pub const ORDER_ARGUMENTS_BYTES_MAX: usize = 1 << 20;
