//! The meta API: procedures that the router itself answers, and events about sessions, subscriptions and
//! registrations (WAMP, advanced profile).
//!
//! ```text
//! CALL wamp.… ─▶ procedures ─▶ gather ─▶ look (here, other shards, other nodes) ─▶ RESULT
//! join, subscribe, register and their ends ─▶ events ─▶ published like any event
//! ```
//! Each shard answers from its own tables, so there is no global table of sessions that could be stale.

mod changes;
mod control;
pub mod endings;
mod events;
pub mod flapping;
pub mod gather;
mod history;
mod look;
mod observing;
pub mod procedures;
pub mod query;
mod retained;
mod rows;
pub(crate) mod searches;
mod spelling;
mod statistics;
mod survey;
mod tables;
mod topics;
pub mod traces;
mod traffic;

pub(crate) use endings::Ending;
use foldhash::fast::RandomState;
use gather::Queries;
use searches::Search;
use std::collections::VecDeque;
use std::time::Instant;
use traces::Traces;

#[derive(Debug, Default)]
pub struct Meta {
    queries: Queries,
    /// Searches that continue in later turns, in the order of their next slices.
    pub searches: VecDeque<Search>,
    pub endings: Vec<Ending>,
    pub flapping: flapping::Flapping,
    statistics: statistics::Statistics,
    /// An operator's request that the shard has not begun yet.
    pub shed: Option<endings::Shed>,
    pub traces: Traces,
    is_observing: bool,
}

impl Meta {
    pub fn new(hasher: &RandomState) -> Self {
        Self { queries: Queries::new(hasher), ..Self::default() }
    }

    /// When to call [`Meta::end_late_queries`] next.
    pub fn deadline(&self) -> Option<Instant> {
        self.queries.deadline()
    }
}
