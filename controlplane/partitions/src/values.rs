//! Settings, inputs and reports of the partitions on a node.

use crate::ids::PartitionId;
use base::ids::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Of a set that this node founds.
    pub count: u16,
    pub threads: usize,
    pub failure_domain: String,
    /// Otherwise the node is only a client, and gives up the replicas that it has.
    pub stores: bool,
    pub tags: Vec<String>,
    /// Silence of a leader after which another is elected.
    pub election_timeout: Duration,
    /// Absence of a node after which its replicas are replaced.
    pub replace_after: Duration,
    /// How long all nodes must have been up before anything moves for the sake of balance.
    pub settle_time: Duration,
    /// Bytes a second that this node fetches for snapshots.
    pub move_rate: u64,
    /// A replica takes a snapshot after this many bytes of entries, or more if its state is large.
    pub snapshot_bytes: u64,
}

impl Settings {
    pub(crate) fn heartbeat(&self) -> Duration {
        self.election_timeout / HEARTBEATS_PER_TIMEOUT
    }
}

pub const HEARTBEATS_PER_TIMEOUT: u32 = 4;
/// Voters of a partition, if the cluster has that many nodes.
pub const REPLICAS: usize = 3;

impl Default for Settings {
    fn default() -> Self {
        Self {
            count: 16,
            threads: 1,
            failure_domain: String::new(),
            stores: true,
            tags: Vec::new(),
            election_timeout: Duration::from_secs(2),
            replace_after: Duration::from_secs(300),
            settle_time: Duration::from_secs(10),
            move_rate: 64 << 20,
            snapshot_bytes: 2 << 20,
        }
    }
}

/// Another node of the cluster, alive or down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Member {
    pub node: NodeId,
    /// A node with a new disk has taken its address.
    pub is_replaced: bool,
}

/// The wishes and limits of a node, as all others know them.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Intent {
    /// A set is founded when some node wants one and all allow it. This asks for one without a tag.
    pub wants_set: bool,
    pub allows_set: bool,
    /// It will be back: it gives up its leaders, and its vote where that is one of two.
    pub is_stopping: bool,
    /// It gives up its replicas.
    pub is_leaving: bool,
    pub is_short_of_room: bool,
    /// For the user of the partitions.
    pub flags: u8,
}

/// For this node as a client. While it is attached to a partition, its batches are applied in order and it
/// gets all events. Of the batches that were unanswered at the end, a first part may have been applied.
#[derive(Debug)]
pub enum Event {
    Attached,
    Detached,
    Message(Bytes),
}

/// From an operator to a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Order {
    Move { from: NodeId, to: NodeId },
    Pause(bool),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionView {
    pub id: PartitionId,
    /// That of its set.
    pub tag: String,
    pub health: Health,
    pub leader: Option<NodeId>,
    pub replicas: Vec<ReplicaView>,
    pub moving_from: Option<NodeId>,
    pub moving_to: Option<NodeId>,
    /// The node of `moving_to` answers and can write.
    pub is_target_up: bool,
    pub is_paused: bool,
    /// Of live payloads.
    pub bytes: u64,
}

impl PartitionView {
    pub fn has_replica_on(&self, node: NodeId) -> bool {
        self.replicas.iter().any(|replica| replica.node == node)
    }

    pub fn has_majority(&self) -> bool {
        let voters = self.replicas.iter().filter(|replica| replica.is_voter);
        2 * voters.clone().filter(|voter| voter.is_working).count() > voters.count()
    }

    /// Whether a new replica is being filled.
    pub fn is_copying(&self) -> bool {
        self.is_target_up && self.health != Health::Unavailable
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    Healthy,
    /// It has a leader, but fewer working voters than it should.
    Degraded,
    Unavailable,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaView {
    pub node: NodeId,
    pub is_voter: bool,
    /// Its node answers, has the replica and can write.
    pub is_working: bool,
    /// Committed entries that it lacks, as far as the leader knows.
    pub lag: Option<u64>,
}

/// For each tenant of the partitions' user, the tags of the sets that may have its data. One that is not
/// listed has data only in the sets without a tag.
pub type Tenants = BTreeMap<u64, BTreeSet<String>>;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    pub elections_won: u64,
    pub snapshots_installed: u64,
    pub fetched_bytes: u64,
    /// Records that failed their checksum, and those that another replica has repaired.
    pub damaged: u64,
    pub repaired: u64,
    pub recoveries: u64,
    pub frames_refused: u64,
}
