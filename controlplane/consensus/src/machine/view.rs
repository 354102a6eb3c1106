//! The Raft group as this node knows it: from its own replica, or else from its contact's report.

use crate::applied::Applied;
use crate::bootstrap::obstacle;
use crate::engine::Position;
use crate::machine::Consensus;
use crate::replica::Replica;
use crate::roster::{RaftMember, Roster};
use crate::status::{MemberStatus, Role, Status};
use crate::values::StateMachine;
use crate::wire::Report;
use base::ids::NodeId;
use std::time::Instant;

impl<M: StateMachine> Consensus<M> {
    /// True when this node leads and has applied all entries of earlier terms.
    pub fn is_leader(&self) -> bool {
        self.role() == Role::Leader && self.state().is_some_and(|state| state.term == self.term())
    }

    pub fn leader(&self) -> Option<NodeId> {
        let member = match self.contact_report() {
            // The contact may not know yet that this node has stepped down.
            Some(report) => report
                .roster
                .member(report.standing.leader?)
                .filter(|member| member.node != self.context.node),
            None => self.roster().member(self.position().leader?),
        };
        member.map(|member| member.node)
    }

    pub fn term(&self) -> u64 {
        self.contact_report().map_or(self.position().hard.term, |report| report.standing.term)
    }

    pub fn role(&self) -> Role {
        match self.state().and_then(|state| state.roster.member(self.context.member_id())) {
            Some(member) if self.position().leader == Some(member.id) => Role::Leader,
            Some(member) if member.is_voter => Role::Voter,
            Some(_) => Role::Standby,
            None => Role::Client,
        }
    }

    /// False outside the Raft group, where the machine is empty.
    pub fn has_replica(&self) -> bool {
        self.state().is_some()
    }

    pub fn applied(&self) -> u64 {
        self.state().map_or(0, |state| state.index)
    }

    /// The member that this node forwards to while it has no replica, or cannot write.
    pub fn contact(&self) -> Option<NodeId> {
        self.routing.contact
    }

    pub fn status(&self, now: Instant) -> Status {
        let (context, replica, position) = (&self.context, self.replica.as_ref(), self.position());
        let member = |member: &RaftMember| MemberStatus {
            node: member.node,
            is_voter: member.is_voter,
            is_linked: member.node == context.node || context.peers.is_linked(member.node),
            lag: replica.and_then(|replica| replica.lag_of(member.id)),
        };
        let heard_at = match self.role() {
            Role::Leader => Some(now),
            Role::Voter | Role::Standby => replica.and_then(Replica::last_contact),
            Role::Client => None,
        };
        Status {
            role: self.role(),
            is_candidate: position.is_candidate,
            raft_group: context
                .raft_group()
                .map(|raft_group| format!("{:016x}-{:x}", raft_group.lineage, raft_group.base)),
            leader: self.leader(),
            term: self.term(),
            commit_index: position.hard.commit,
            applied_index: self.applied(),
            last_index: position.last_index,
            snapshot_index: context.disk.header().snapshot_index,
            snapshot_bytes: context.disk.header().snapshot_bytes as u64,
            lag: replica.map_or(0, Replica::lag),
            last_contact: heard_at.map(|at| now.saturating_duration_since(at)),
            is_disk_failing: context.disk.is_failing(),
            problem: self.problem(),
            members: self.roster().members.iter().map(member).collect(),
            last_election: self.routing.last_election,
            counters: context.counters,
        }
    }

    fn problem(&self) -> Option<String> {
        if self.context.disk.is_failing() {
            return Some(
                "writes to the store fail or hang: this node does not vote until one succeeds".to_owned(),
            );
        }
        if let Some(defect) = self.member_state.defect.filter(|_| self.leader().is_none()) {
            return Some(format!("{defect}: it needs a leader to copy from, or a recovery"));
        }
        let Some(own) = self.context.raft_group() else { return obstacle(&self.context) };
        let is_foreign = |report: &Report| {
            report.standing.raft_group.is_some_and(|raft_group| raft_group.lineage != own.lineage)
        };
        if let Some((node, _)) = self.context.peers.reports().find(|(_, report)| is_foreign(report)) {
            return Some(format!(
                "node {node} belongs to another core, which was formed apart from this one"
            ));
        }
        let sum = self.state().and_then(|state| state.checksum);
        if let Some((index, node)) = self.member_state.mismatch
            && let Some((own, other)) =
                sum.zip(self.context.peers.report(node).and_then(|report| report.checksum))
            && (own.index, other.index) == (index, index)
        {
            return Some(format!("the replica of node {node} differs from this one at index {index}"));
        }
        self.leader()
            .is_none()
            .then(|| "no leader is in reach: one needs a majority of the voters".to_owned())
    }

    pub(super) fn state(&self) -> Option<&Applied> {
        self.replica.as_ref().map(Replica::applied).filter(|state| state.index > 0)
    }

    pub(super) fn position(&self) -> Position {
        self.replica.as_ref().map(Replica::position).unwrap_or_default()
    }

    pub(super) fn log_end(&self) -> (u64, u64) {
        let position = self.position();
        (position.last_term, position.last_index)
    }

    pub(super) fn contact_report(&self) -> Option<&Report> {
        self.context.peers.report(self.routing.contact.filter(|_| !self.serves_itself())?)
    }

    pub(super) fn roster(&self) -> &Roster {
        static NOBODY: Roster = Roster { index: 0, members: vec![], barred: vec![] };
        let own = self.state().map(|state| &state.roster);
        own.or_else(|| Some(&self.contact_report()?.roster)).unwrap_or(&NOBODY)
    }
}
