//! Names as both planes know them: scopes, the URIs of calls to a name, and grants.
//!
//! The control plane decides who owns a name, and tells the owner's shard with a [`Grant`]. The shard lets
//! only that session register the name's URI, and hands its grants back to a restarted control plane.

use serde::{Deserialize, Serialize};

/// The reach of a name, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    Local,
    Eventual,
    Consistent,
    Strong,
}

/// A name that a session holds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    pub name: String,
    pub scope: Scope,
    /// The log index of the registration, in the scopes of the Raft group.
    pub token: Option<u64>,
    pub priority: u64,
    /// Another session holds this local name in a stronger scope, so it gets no calls.
    pub is_shadowed: bool,
}

/// The subject of a [`RELEASED`] or [`REVOKED`] event.
#[derive(Debug, Deserialize)]
pub struct Ended {
    pub name: String,
    pub scope: Scope,
}

impl Ended {
    pub fn from_json(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }
}

impl Scope {
    pub const ALL: [Self; 4] = [Self::Local, Self::Eventual, Self::Consistent, Self::Strong];

    pub fn needs_consensus(self) -> bool {
        self >= Self::Consistent
    }

    /// The URI that the owner of a name registers.
    pub fn procedure(self, name: &str) -> String {
        [if self == Self::Local { LOCAL_PROCEDURES } else { PROCEDURES }, name].concat()
    }
}

impl Grant {
    pub fn from_json(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }

    pub fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// The mark by which other nodes learn of an eventual name.
    pub fn mark(&self) -> Option<String> {
        (self.scope == Scope::Eventual).then(|| format!("name {} {}", self.priority, self.name))
    }
}

/// The priority and the name in a [`Grant::mark`].
pub fn read_mark(text: &str) -> Option<(u64, &str)> {
    let (priority, name) = text.strip_prefix("name ")?.split_once(' ')?;
    Some((priority.parse().ok()?, name))
}

/// Whether calls of this URI go to the owner of a name.
pub fn is_name_procedure(uri: &str) -> bool {
    uri.starts_with(PROCEDURES)
}

/// Prefix of the URIs that callers use in all scopes.
pub const PROCEDURES: &str = "wamp.name.";
/// Prefix of the registrations of local names, which other nodes never learn of.
pub const LOCAL_PROCEDURES: &str = "wamp.local_name.";

/// Events for the shard alone: a new or changed [`Grant`], and one that its session gave up.
pub const GRANTED: &str = "signalbox.name.granted";
pub const RELEASED: &str = "signalbox.name.released";
/// The event for a session that has lost a name.
pub const REVOKED: &str = "signalbox.name.revoked";
/// The call by which a shard hands a [`Grant`] back. Clients cannot make it.
pub const RESTORE: &str = "name.restore";
