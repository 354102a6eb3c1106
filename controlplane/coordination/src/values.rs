//! The values that enter and leave [`Coordination`](crate::Coordination), and their encoding.

use base::ids::NodeId;
use consensus::{Failure, Write};
use model::security::order::Reply;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::time::Instant;

pub use model::coordination::{BUSY, UNAVAILABLE, UNKNOWN};

/// A call of `signalbox.{name,lock,group,kv}.*` that the realm's permissions allow.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Call {
    pub realm: String,
    /// `None` for callers without a lasting session: HTTP and commands.
    pub session: Option<u64>,
    pub is_operator: bool,
    /// The URI without its first part, for example `lock.acquire`.
    pub procedure: String,
    pub args: Vec<Value>,
    pub kwargs: Map<String, Value>,
}

#[derive(Debug)]
pub enum Output {
    /// A frame for another node.
    Send { to: NodeId, frame: Vec<u8> },
    /// A change of the Raft log to flush.
    Write(Write),
    /// Objects of the `crdt` store to store and replicate, by key.
    PutEntries(Vec<(String, Vec<u8>)>),
    /// Ends a call, with its result as JSON.
    Reply(u64, Result<String, Refusal>),
    /// A progressive result of a call, as JSON.
    Progress(u64, String),
    /// An event for one session of this node.
    Event { realm: String, session: u64, topic: &'static str, json: String },
}

/// A session, named uniquely in the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Holder {
    #[serde(with = "node_id")]
    pub node: NodeId,
    /// The epoch of the node's data plane.
    pub epoch: u64,
    pub realm: String,
    pub session: u64,
}

/// A reading of the cluster's clock.
#[derive(Clone, Copy, Debug)]
pub struct WallTime {
    pub at: Instant,
    /// Microseconds since 1970.
    pub wall_us: u64,
}

impl WallTime {
    pub fn us(self, now: Instant) -> u64 {
        self.wall_us + now.saturating_duration_since(self.at).as_micros() as u64
    }
}

/// A lock: its realm and its name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct LockId {
    pub realm: String,
    pub name: String,
}

/// Identifies one attempt to acquire a lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Ticket {
    #[serde(with = "node_id")]
    pub node: NodeId,
    /// Differs at each start of the node's control plane.
    pub boot: u64,
    pub number: u64,
}

/// Why a holder lost a lock that it did not release.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    Expired,
    CutOff,
    Revoked,
}

/// An isolated set of keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Space {
    pub realm: String,
    pub namespace: String,
}

pub type Outcome = Result<Value, Refusal>;

/// The error of a call. Nothing was changed, unless the URI is [`UNKNOWN`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    pub uri: String,
    pub text: String,
    /// Facts for programs: the keyword arguments of the error.
    pub details: Option<Value>,
}

impl Refusal {
    pub fn new(uri: &str, text: impl Into<String>) -> Self {
        Self { uri: uri.to_owned(), text: text.into(), details: None }
    }

    pub fn invalid(text: impl Into<String>) -> Self {
        Self::new(INVALID, text)
    }

    pub fn no_procedure(call: &Call) -> Self {
        Self::new(NO_PROCEDURE, format!("there is no procedure signalbox.{}", call.procedure))
    }

    #[must_use]
    pub fn with(self, details: Value) -> Self {
        Self { details: Some(details), ..self }
    }

    pub fn is(&self, uri: &str) -> bool {
        self.uri == uri
    }
}

/// Operators get no details, and no NUL for their terminal.
impl From<Refusal> for Reply {
    fn from(Refusal { uri, text, .. }: Refusal) -> Self {
        Self::Failed { uri, text: text.replace('\0', " ") }
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NotDone => Self::new(
                UNAVAILABLE,
                "this node reaches no majority of the consensus core; nothing was done",
            ),
            Failure::Unknown => {
                Self::new(UNKNOWN, "the consensus core did not answer in time; the change may still be made")
            }
            Failure::Refused(reason) => Self::new(UNAVAILABLE, reason),
        }
    }
}

/// Encodes a command, snapshot or frame: the format's version, then MessagePack with named fields.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    rmp_serde::encode::write_named(&mut bytes, value).expect("plain data can be written to memory");
    bytes
}

/// `None` if the bytes are malformed or of another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes.strip_prefix(&[FORMAT])?);
    decoder.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut decoder).ok()
}

/// For `#[serde(with = "node_id")]`.
pub mod node_id {
    use base::ids::NodeId;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(node: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u128(u128::from_be_bytes(node.0))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
        u128::deserialize(deserializer).map(|number| NodeId(number.to_be_bytes()))
    }
}

const FORMAT: u8 = 1;
/// Leaves room around the 128 levels that JSON arguments may have.
const DEPTH_MAX: usize = 160;

pub const DISABLED: &str = "signalbox.error.consensus_disabled";
pub const CONFLICT: &str = "signalbox.error.conflict";
pub const STALE_TOKEN: &str = "signalbox.error.stale_token";
pub const TOO_OLD: &str = "signalbox.error.too_old";
pub const FULL: &str = "signalbox.error.store_full";
pub const NOT_FOUND: &str = "signalbox.error.not_found";
pub const INVALID: &str = "wamp.error.invalid_argument";
pub const NO_PROCEDURE: &str = "wamp.error.no_such_procedure";
pub const NOT_AUTHORIZED: &str = "wamp.error.not_authorized";
