//! Elections and log replication, for the consensus core and for partitions. Only this folder names the crate
//! that does them.

mod log;
mod message;
mod tikv;

pub use crate::roster::{MemberId, RaftMember, Roster};
pub use crate::wire::{Blob, Entry, Kind, Message};
pub use tikv::Engine;

use serde::{Deserialize, Serialize};

pub enum Input<'a> {
    Message(MemberId, Message),
    Snapshot {
        from: MemberId,
        term: u64,
        index: u64,
        log_term: u64,
        roster: &'a Roster,
    },
    /// The transfer of a snapshot to this member is over, with or without success.
    SnapshotEnded(MemberId),
    /// A heartbeat interval has passed on the leader.
    Tick,
    Campaign,
    /// Becomes a follower without a leader, free to vote.
    ForgetLeader,
    Transfer(MemberId),
    /// Checks with a majority that this node still leads. The number must be new in its term.
    Confirm(u64),
    /// The [`Work`] up to this number is durable.
    Flushed(u64),
    Applied(u64),
    /// Drops the entries up to `index` from memory, except for the last `keep`.
    Compact {
        index: u64,
        keep: u64,
    },
}

#[derive(Default)]
pub struct Work {
    pub number: u64,
    /// The snapshot that was handed in replaces the log.
    pub takes_snapshot: bool,
    pub entries: Vec<Entry>,
    pub committed: Vec<Entry>,
    pub messages: Vec<Message>,
    pub snapshots_wanted: Vec<MemberId>,
    /// Numbers of [`Input::Confirm`], each with the index that reads must wait for.
    pub confirmed: Vec<(u64, u64)>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct HardState {
    pub term: u64,
    pub vote: MemberId,
    pub commit: u64,
}

#[derive(Clone, Copy, Default)]
pub struct Position {
    pub hard: HardState,
    pub leader: Option<MemberId>,
    pub is_candidate: bool,
    pub is_transferring: bool,
    pub last_index: u64,
    pub last_term: u64,
}

pub struct Start<'a> {
    pub member: MemberId,
    pub hard: HardState,
    pub roster: &'a Roster,
    pub snapshot_index: u64,
    pub snapshot_term: u64,
    pub entries: Vec<Entry>,
    /// Ticks within which a leader must hear a majority.
    pub quorum_ticks: usize,
}
