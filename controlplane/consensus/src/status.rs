//! The Raft group as operators and metrics see it from one node.

use base::ids::NodeId;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Status {
    pub role: Role,
    pub is_candidate: bool,
    /// The id of the Raft group, once it has formed.
    pub raft_group: Option<String>,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub commit_index: u64,
    pub applied_index: u64,
    pub last_index: u64,
    pub snapshot_index: u64,
    pub snapshot_bytes: u64,
    /// Entries that are known to be committed and not yet applied here.
    pub lag: u64,
    /// Time since this member heard a leader.
    pub last_contact: Option<Duration>,
    pub is_disk_failing: bool,
    /// A sentence for operators.
    pub problem: Option<String>,
    pub members: Vec<MemberStatus>,
    /// Length of the last time without a leader.
    pub last_election: Option<Duration>,
    pub counters: Counters,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberStatus {
    pub node: NodeId,
    pub is_voter: bool,
    pub is_linked: bool,
    /// Entries that it lacks. Only the leader knows.
    pub lag: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Role {
    Leader,
    Voter,
    Standby,
    #[default]
    Client,
}

impl Role {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Voter => "voter",
            Self::Standby => "standby",
            Self::Client => "client",
        }
    }
}

macro_rules! counters {
    ($($name:ident: $help:literal,)*) => {
        /// Events on this node since it started.
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        pub struct Counters {
            $(#[doc = $help] pub $name: u64,)*
        }

        impl Counters {
            /// Name, description and value of each counter.
            pub fn rows(&self) -> Vec<(&'static str, &'static str, u64)> {
                vec![$((stringify!($name), $help, self.$name)),*]
            }
        }
    };
}

counters! {
    leader_changes: "New leaders seen.",
    append_entries: "Batches of log entries sent.",
    heartbeats: "Heartbeats sent.",
    request_pre_vote: "Requests for a pre-vote sent.",
    request_vote: "Requests for a vote sent.",
    commands_applied: "Commands applied to the replica.",
    requests_forwarded: "Requests sent to another node.",
    requests_timed_out: "Requests that got no answer in time.",
    snapshots: "Snapshots taken to shorten the log.",
    snapshots_sent: "Snapshots that this node began to send.",
    snapshots_installed: "Snapshots received and installed.",
    writes: "Flushed writes to the store.",
    write_failures: "Failed writes to the store.",
    peer_dead: "Times that a member stopped answering this leader.",
    peer_recovered: "Times that a silent member answered this leader again.",
    voter_operations: "Changes of the voters proposed.",
    voter_evictions: "Removals of dead voters proposed.",
    voter_churn_bursts: "Times that voters changed more than three times in a minute.",
    leader_transfers: "Transfers of leadership begun.",
    checksum_mismatches: "Checks at which another replica differed from this one.",
    replicas_discarded: "Times that the replica was found damaged, outdated or different.",
    frames_refused: "Frames that were malformed or of another core.",
}
