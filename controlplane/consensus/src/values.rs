//! Inputs, outputs and settings of the Raft group.

use base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The replicated state. Equal commands must lead to equal answers and equal snapshots on every node.
pub trait StateMachine {
    /// Applies a committed command. Indexes only rise, with gaps, and stay below 2^53.
    fn apply(&mut self, index: u64, term: u64, command: &[u8]) -> Vec<u8>;
    fn query(&self, query: &[u8]) -> Vec<u8>;
    fn snapshot(&self) -> Vec<u8>;
    /// Replaces the state. A node that leaves the Raft group restores the snapshot of its empty machine.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), BadSnapshot>;
    /// A recovery goes on from this state at a later index; commands in between may be lost. Only the founder
    /// gets this call, and the others its snapshot.
    fn recovered(&mut self, _index: u64, _term: u64) {}
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the snapshot cannot be read")]
pub struct BadSnapshot;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Eligible nodes needed to form a Raft group. With 0 the node only joins one.
    pub bootstrap_expect: usize,
    pub eligible: bool,
    /// Lower numbers are chosen first.
    pub priority: u32,
    pub failure_domain: String,
    pub voters_max: usize,
    pub standbys_max: usize,
    pub heartbeat: Duration,
    /// Silence after which a leader counts as lost.
    pub election_timeout: Duration,
    /// Time for which the founding nodes must stay the same.
    pub bootstrap_window: Duration,
    pub reconcile_debounce: Duration,
    pub request_timeout: Duration,
    /// Log entries between two snapshots.
    pub snapshot_entries: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            bootstrap_expect: 0,
            eligible: true,
            priority: 100,
            failure_domain: String::new(),
            voters_max: 5,
            standbys_max: 4,
            heartbeat: Duration::from_millis(250),
            election_timeout: Duration::from_secs(1),
            bootstrap_window: Duration::from_secs(2),
            reconcile_debounce: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            snapshot_entries: 8_192,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Read {
    /// Sees every write that was acknowledged before it began. Needs a majority.
    Linearizable,
    /// Asks the nearest replica, which may lag.
    Local,
}

/// An operator's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Hands leadership to this voter, or to the one with the longest log.
    Transfer(Option<NodeId>),
    /// Takes a member out of the Raft group. A running node stays out until it restarts.
    Remove(NodeId),
    /// Makes this node the only voter after the majority was lost for good.
    Recover { wall_ms: u64 },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    Send { to: NodeId, frame: Vec<u8> },
    Write(Write),
    Done(u64, Result<Vec<u8>, Failure>),
    Leader { leader: Option<NodeId>, term: u64 },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    #[error("no majority of the consensus core is in reach; nothing was changed")]
    NotDone,
    #[error("the consensus core did not answer in time; the change may or may not take effect")]
    Unknown,
    /// Nothing was changed.
    #[error("{0}")]
    Refused(String),
}

/// The Raft group's table in the store.
pub type Stored = BTreeMap<u64, Vec<u8>>;

/// One flushed transaction: first the removals, then the puts. Only one is under way at a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    pub number: u64,
    pub remove: Vec<RangeInclusive<u64>>,
    pub put: Vec<(u64, Vec<u8>)>,
}

impl Write {
    pub fn apply_to(&self, stored: &mut Stored) {
        for range in &self.remove {
            stored.retain(|key, _| !range.contains(key));
        }
        stored.extend(self.put.iter().cloned());
    }
}

pub const COMMAND_BYTES_MAX: usize = 512 << 10;
pub const ANSWER_BYTES_MAX: usize = 768 << 10;
pub const SNAPSHOT_BYTES_MAX: usize = 256 << 20;
/// Open requests of a node.
pub const REQUESTS_MAX: usize = 8_192;
/// Bound of indexes and terms, so that JSON holds them exactly.
pub const NUMBER_MAX: u64 = 1 << 53;
/// Size of a batch of entries and of a piece of a snapshot, on links and in the store.
pub const PIECE_BYTES: usize = 256 << 10;
const _: () = assert!(PIECE_BYTES + COMMAND_BYTES_MAX < 1 << 20);
