//! Where a partition's replicas are. Each partition keeps this in its own log; there is no central table.

use base::compact::{append, decode};
use base::ids::NodeId;
use consensus::engine::{MemberId, RaftMember, Roster};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Placement {
    /// Rises with each recovery. Replicas of different generations never mix, and the later one wins.
    pub generation: u64,
    pub roster: Roster,
    pub moving: Option<Moving>,
    /// The balancer is paused.
    pub is_paused: bool,
}

/// Adds a learner on `to`, makes it a voter once it has caught up, and then removes the voter on `from`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Moving {
    pub from: Option<NodeId>,
    pub to: Option<NodeId>,
    /// The run of the process on `to` that may create the replica. A later run could have lost its votes.
    pub run: u64,
}

impl Placement {
    /// One voter.
    pub fn alone(generation: u64, node: NodeId, id: MemberId) -> Self {
        let roster = Roster::default().with(RaftMember { id, node, is_voter: true });
        Self { generation, roster, moving: None, is_paused: false }
    }

    pub fn to_entry(&self) -> Vec<u8> {
        let mut data = vec![ENTRY_KIND];
        append(&mut data, self);
        data
    }

    pub fn from_entry(data: &[u8]) -> Option<Self> {
        decode::<Self>(&mut data.strip_prefix(&[ENTRY_KIND])?).filter(|it| it.roster.is_valid())
    }

    /// Later placements have greater versions.
    pub fn version(&self) -> (u64, u64) {
        (self.generation, self.roster.index)
    }

    pub fn others(&self, own: NodeId) -> impl Iterator<Item = NodeId> + Clone {
        self.roster.members.iter().map(|member| member.node).filter(move |node| *node != own)
    }

    pub fn is_sole_voter(&self, id: MemberId) -> bool {
        self.roster.voters().map(|voter| voter.id).eq([id])
    }
}

const ENTRY_KIND: u8 = 1;
