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
    pub members: Vec<RaftMember>,
    /// Member ids and incarnations of the nodes that an operator removed, oldest first.
    pub barred: Vec<u64>,
}

impl Roster {
    pub fn member(&self, id: MemberId) -> Option<RaftMember> {
        self.members.iter().copied().find(|member| member.id == id)
    }

    pub fn member_of(&self, node: NodeId) -> Option<RaftMember> {
        self.members.iter().copied().find(|member| member.node == node)
    }

    pub fn voters(&self) -> impl Iterator<Item = RaftMember> {
        self.members.iter().copied().filter(|member| member.is_voter)
    }

    pub fn is_voter(&self, id: MemberId) -> bool {
        self.voters().any(|member| member.id == id)
    }

    pub fn has_majority(&self, counts: impl Fn(&RaftMember) -> bool) -> bool {
        self.voters().filter(counts).count() * 2 > self.voters().count()
    }

    pub fn without(&self, id: MemberId) -> Self {
        let mut next = self.clone();
        next.members.retain(|member| member.id != id);
        next
    }

    pub fn with(&self, member: RaftMember) -> Self {
        let mut next = self.without(member.id);
        next.members.push(member);
        next.members.sort_by_key(|member| member.node);
        next
    }

    pub fn barring(&self, numbers: [u64; 2]) -> Self {
        let mut next = self.clone();
        next.barred.extend(numbers);
        next.barred.drain(..next.barred.len().saturating_sub(BARRED_MAX));
        next
    }

    pub fn is_bounded(&self) -> bool {
        self.members.len() <= ROSTER_MAX && self.barred.len() <= BARRED_MAX
    }

    pub fn is_valid(&self) -> bool {
        let is_unique = |member: &RaftMember| {
            self.members.iter().filter(|other| other.id == member.id || other.node == member.node).count()
                == 1
        };
        self.is_bounded()
            && self.voters().next().is_some()
            && self.members.iter().all(|member| member.id != 0 && is_unique(member))
    }
}

const ROSTER_MAX: usize = 64;
const BARRED_MAX: usize = 64;
