//! Messages between the partitions of two nodes.

use crate::ids::{PartitionId, Set};
use crate::log::{EntryId, Span};
use crate::placement::Placement;
use crate::values::{Intent, Order, Tenants};
use base::ids::NodeId;
use consensus::engine::{self, Blob, MemberId};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub enum Message {
    Status(Box<Status>),
    /// Shows that the sender is alive, and that no frame before it was lost.
    Beat {
        wall_ms: u64,
        /// The next one comes after this many heartbeat periods at the latest.
        pause: u8,
    },
    /// Frames to the sender were lost. It has ended all attachments with the receiver, and needs its status.
    Lost,
    /// An operator has declared this node gone for good.
    Forget(NodeId),
    About(PartitionId, Note),
}

#[derive(Serialize, Deserialize)]
pub enum Note {
    Raft {
        generation: u64,
        from: MemberId,
        message: engine::Message,
    },
    /// The receiver fetches the live payloads that it lacks, and then installs the state.
    Snapshot(Box<Offer>),
    Fetch {
        spans: Vec<Span>,
        is_for_snapshot: bool,
    },
    Pieces(Vec<(Span, Piece)>),
    Order(Order),
    /// From a client to the leader, with the number of its attachment.
    Up(u64, Up),
    Down(u64, Down),
    /// An operator wants the receiver to go on with the partition alone.
    Recover,
}

#[derive(Serialize, Deserialize)]
pub enum Up {
    Attach,
    Propose(Blob),
    Tell(Blob),
    /// The client has taken this many bytes of events.
    Consumed(usize),
}

#[derive(Serialize, Deserialize)]
pub enum Down {
    Attached,
    Detached,
    Event(Blob),
}

#[derive(Serialize, Deserialize)]
pub struct Offer {
    pub from: MemberId,
    pub term: u64,
    pub last: EntryId,
    pub placement: Placement,
    pub state: Blob,
}

#[derive(Serialize, Deserialize)]
pub enum Piece {
    Data(Blob),
    Missing,
    /// No replica has it.
    Lost,
}

/// All that a node says about itself. It is sent whole, when it changes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Status {
    /// Random for each run of the process.
    pub run: u64,
    pub failure_domain: String,
    pub stores: bool,
    pub tags: Vec<String>,
    /// Tags for which it asks for a set.
    pub wanted_tags: Vec<String>,
    pub intent: Intent,
    pub is_disk_failing: bool,
    /// Nodes whose address a node with a new disk has taken. One that has started since never hears of them.
    pub replaced: Vec<NodeId>,
    pub sets: Vec<Set>,
    /// None: it does not know them, or has no replica.
    pub tenants: Option<Tenants>,
    /// Sorted by partition.
    pub reports: Vec<Report>,
}

/// A replica that may vote under its member id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    pub partition: PartitionId,
    pub member: MemberId,
    pub placement: Placement,
    /// The term in which it leads.
    pub leads: Option<u64>,
    /// It waits for damaged entries from other replicas, and does not vote until it has them.
    pub is_repairing: bool,
    pub figures: Figures,
}

/// These change all the time, and are sent only now and then.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Figures {
    pub last: EntryId,
    pub bytes: u64,
    /// From the leader: the lag of each member.
    pub lags: Vec<u64>,
}

impl Status {
    pub fn report(&self, partition: PartitionId) -> Option<&Report> {
        Some(&self.reports[self.reports.binary_search_by_key(&partition, |it| it.partition).ok()?])
    }

    /// Whether replicas of a set with this tag belong on the node. One that has never been heard may do.
    pub fn suits(&self, tag: &str) -> bool {
        self.run == 0 || (self.stores && (tag.is_empty() || self.tags.iter().any(|it| it == tag)))
    }

    pub fn is_valid(&self) -> bool {
        let of_tenants = self.tenants.iter().flat_map(Tenants::values).flatten();
        let tags = self.sets.iter().map(|set| &set.tag).chain(&self.tags).chain(&self.wanted_tags);
        [self.sets.len(), self.tags.len(), self.wanted_tags.len()].iter().all(|count| *count <= SETS_MAX)
            && self.tenants.as_ref().is_none_or(|tenants| tenants.len() <= TENANTS_MAX)
            && tags.chain(of_tenants).all(|tag| tag.len() <= TAG_BYTES_MAX)
            && self.reports.is_sorted_by_key(|report| report.partition)
            && self.reports.iter().all(|report| report.placement.roster.is_valid())
    }
}

/// So that 16 bits can number all partitions.
pub const SETS_MAX: usize = 255;
/// So that a status stays small.
pub const TENANTS_MAX: usize = 1_024;
const TAG_BYTES_MAX: usize = 255;
