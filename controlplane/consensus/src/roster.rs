//! The members of the Raft group.

use base::ids::NodeId;
use serde::{Deserialize, Serialize};

/// A Raft member id: a random number that is valid for one copy of the log.
pub type MemberId = u64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RaftMember {
    pub id: MemberId,
    #[serde(with = "NodeBytes")]
    pub node: NodeId,
    pub is_voter: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "NodeId")]
pub struct NodeBytes(pub [u8; 16]);

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Roster {
    /// The log entry that made it.
    pub index: u64,
    #[serde(rename = "seats")]
    pub raft_members: Vec<RaftMember>,
    /// Member ids and incarnations of the nodes that an operator removed, oldest first.
    pub barred: Vec<u64>,
}

impl Roster {
    pub fn raft_member(&self, id: MemberId) -> Option<RaftMember> {
        self.raft_members.iter().copied().find(|raft_member| raft_member.id == id)
    }

    pub fn member_of(&self, node: NodeId) -> Option<RaftMember> {
        self.raft_members.iter().copied().find(|raft_member| raft_member.node == node)
    }

    pub fn voters(&self) -> impl Iterator<Item = RaftMember> {
        self.raft_members.iter().copied().filter(|raft_member| raft_member.is_voter)
    }

    pub fn is_voter(&self, id: MemberId) -> bool {
        self.voters().any(|raft_member| raft_member.id == id)
    }

    pub fn has_majority(&self, counts: impl Fn(&RaftMember) -> bool) -> bool {
        self.voters().filter(counts).count() * 2 > self.voters().count()
    }

    pub fn without(&self, id: MemberId) -> Self {
        let mut next = self.clone();
        next.raft_members.retain(|raft_member| raft_member.id != id);
        next
    }

    pub fn with(&self, raft_member: RaftMember) -> Self {
        let mut next = self.without(raft_member.id);
        next.raft_members.push(raft_member);
        next.raft_members.sort_by_key(|raft_member| raft_member.node);
        next
    }

    pub fn barring(&self, numbers: [u64; 2]) -> Self {
        let mut next = self.clone();
        next.barred.extend(numbers);
        next.barred.drain(..next.barred.len().saturating_sub(BARRED_MAX));
        next
    }

    pub fn is_bounded(&self) -> bool {
        self.raft_members.len() <= ROSTER_MAX && self.barred.len() <= BARRED_MAX
    }

    pub fn is_valid(&self) -> bool {
        let is_unique = |raft_member: &RaftMember| {
            self.raft_members
                .iter()
                .filter(|other| other.id == raft_member.id || other.node == raft_member.node)
                .count()
                == 1
        };
        self.is_bounded()
            && self.voters().next().is_some()
            && self.raft_members.iter().all(|raft_member| raft_member.id != 0 && is_unique(raft_member))
    }
}

const ROSTER_MAX: usize = 64;
const BARRED_MAX: usize = 64;
