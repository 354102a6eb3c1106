//! Names, locks, groups and stores as both planes see them: the procedures, and the messages that carry their
//! calls between a shard and its control plane.
//!
//! Messages travel in batches and keep their order. Values are JSON, with WAMP's convention for binary ones.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Debug)]
pub struct Procedure {
    /// The URI after `signalbox.`.
    pub name: &'static str,
    pub writes: bool,
    /// The keywords that name its subjects. The first may be given by position.
    pub subjects: &'static [&'static str],
}

impl Procedure {
    pub fn of(uri: &str) -> Option<&'static Self> {
        Self::named(uri.strip_prefix("signalbox.")?)
    }

    pub fn named(name: &str) -> Option<&'static Self> {
        PROCEDURES.iter().find(|procedure| procedure.name == name)
    }

    pub fn service(&self) -> &'static str {
        self.name.split('.').next().unwrap_or_default()
    }

    /// Whether it gives progressive results until it is cancelled.
    pub fn is_stream(&self) -> bool {
        matches!(self.name, "kv.watch" | "group.monitor")
    }
}

const fn reads(name: &'static str, subjects: &'static [&'static str]) -> Procedure {
    Procedure { name, writes: false, subjects }
}

const fn writes(name: &'static str, subjects: &'static [&'static str]) -> Procedure {
    Procedure { name, writes: true, subjects }
}

/// Other procedures below `signalbox.group.` administer the groups of users.
const PROCEDURES: &[Procedure] = &[
    writes("lock.acquire", &["name"]),
    writes("lock.release", &["name"]),
    writes("lock.refresh", &["name"]),
    reads("lock.check", &["name"]),
    reads("lock.get", &["name"]),
    reads("lock.list", &["prefix"]),
    reads("kv.get", &["key"]),
    reads("kv.get_many", &["keys"]),
    reads("kv.list", &["prefix"]),
    reads("kv.watch", &["prefix", "key"]),
    reads("kv.info", &[]),
    writes("kv.put", &["key"]),
    writes("kv.delete", &["key"]),
    writes("kv.refresh", &["key"]),
    writes("kv.transact", &["steps"]),
    writes("name.register", &["name"]),
    writes("name.unregister", &["name"]),
    writes("name.free", &["name"]),
    reads("name.lookup", &["name"]),
    reads("name.list", &["prefix"]),
    writes("group.join", &["group"]),
    writes("group.leave", &["group"]),
    writes("group.broadcast", &["group"]),
    writes("group.broadcast_local", &["group"]),
    reads("group.members", &["group"]),
    reads("group.which", &["prefix"]),
    reads("group.monitor", &["group", "prefix"]),
];

pub const LOCK_LOST: &str = "signalbox.lock.lost";
/// Topics of events for one session. Clients cannot publish to them.
pub const TOPICS: [&str; 2] = [LOCK_LOST, crate::names::REVOKED];

/// The call had no effect.
pub const UNAVAILABLE: &str = "signalbox.error.unavailable";
/// The call may or may not have an effect.
pub const UNKNOWN: &str = "signalbox.error.outcome_unknown";
pub const BUSY: &str = "signalbox.error.too_many_requests";
/// A stream has ended because it would have had a gap.
pub const INTERRUPTED: &str = "signalbox.error.interrupted";

/// From a shard to the control plane.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// A live session that called on an earlier uplink. These come first.
    Alive { realm: String, session: u64 },
    /// Follows the last `Alive`.
    Begin,
    /// `args` and `kwargs` may be empty.
    Call {
        number: u64,
        realm: String,
        /// `None` for callers without a long-lived session.
        session: Option<u64>,
        procedure: String,
        args: String,
        kwargs: String,
    },
    /// The call still gets a last response: its own, if that was already under way.
    Cancel { number: u64 },
    /// A session that has called has ended.
    Ended { realm: String, session: u64 },
    /// A liveness check: succeeds if the node has reached the Raft group.
    Ping { number: u64 },
}

/// From the control plane to a shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Response {
    Progress {
        number: u64,
        json: String,
    },
    Result {
        number: u64,
        json: String,
    },
    /// See [`split_details`] for `text`.
    Error {
        number: u64,
        uri: String,
        text: String,
    },
    Event {
        session: u64,
        topic: String,
        json: String,
    },
}

impl Request {
    /// An upper bound of its size in a batch.
    pub fn bytes(&self) -> usize {
        HEAD_BYTES_MAX
            + match self {
                Self::Call { realm, args, kwargs, .. } => realm.len() + args.len() + kwargs.len(),
                Self::Alive { realm, .. } | Self::Ended { realm, .. } => realm.len(),
                Self::Begin | Self::Cancel { .. } | Self::Ping { .. } => 0,
            }
    }
}

impl Response {
    /// An upper bound of its size in a batch.
    pub fn bytes(&self) -> usize {
        let (Self::Progress { json: text, .. }
        | Self::Result { json: text, .. }
        | Self::Error { text, .. }
        | Self::Event { json: text, .. }) = self;
        HEAD_BYTES_MAX + text.len()
    }
}

/// Splits the text of an error into its message and the JSON object that may follow it after a NUL.
pub fn split_details(text: &str) -> (&str, Option<&str>) {
    let is_object = |json| serde_json::from_str::<serde_json::Map<_, _>>(json).is_ok();
    match text.rsplit_once('\0') {
        Some((message, details)) if is_object(details) => (message, Some(details)),
        _ => (text, None),
    }
}

pub fn encode<T: Serialize>(batch: &[T]) -> Vec<u8> {
    rmp_serde::to_vec(batch).expect("strings and numbers can be written")
}

/// # Errors
/// The bytes are no batch.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<Vec<T>, String> {
    rmp_serde::from_slice(bytes).map_err(|error| format!("no batch of coordination messages: {error}"))
}

const HEAD_BYTES_MAX: usize = 96;
/// A batch takes no further message once it has this size.
pub const BATCH_BYTES: usize = 24 << 10;
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
pub const BATCH_BYTES_MAX: usize = 2 * BATCH_BYTES + MESSAGE_BYTES_MAX;
/// The arguments of one call, in the caller's serializer.
pub const ARGUMENTS_BYTES_MAX: usize = 512 << 10;
/// Open calls of a shard.
pub const CALLS_MAX: usize = 65_536;
