//! Requests to end sessions: one, or many together.

use crate::values::RealmIndex;
use base::ids::ShardId;
use model::metrics::Counter;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionFilter {
    All,
    Mqtt,
    Session(u64),
    Authid(String),
    Authrole(String),
    /// Those whose login would be refused now. Each gets its own reason.
    Refused,
    Banned,
    /// Those that must go to a node with the tag of their realm.
    WrongNode,
}

/// A request to end sessions.
#[derive(Debug)]
pub struct Ending {
    pub realm: RealmIndex,
    pub whom: SessionFilter,
    /// A session to leave out, or 0.
    pub except: u64,
    pub reason: String,
    pub message: String,
    /// Publish no meta events and no testaments: nobody is left to receive them.
    pub silent: bool,
    /// Counts each session.
    pub counter: Option<Counter>,
    /// Limit on the session ids in the answer.
    pub limit: usize,
    /// The shard that waits for the answer, and its query token.
    pub asker: Option<(ShardId, u64)>,
}

/// A request to send some clients to other nodes.
#[derive(Clone, Copy, Debug)]
pub struct Shed {
    pub count: u64,
    /// The time from one to the next.
    pub interval: Duration,
}
