//! Creates and discards this node's replica according to the other nodes' reports, and reports to them.

use crate::bootstrap::{Bootstrap, FIRST_INDEX};
use crate::context::Context;
use crate::disk::Snapshot;
use crate::machine::Consensus;
use crate::replica::{Defect, Replica};
use crate::roster::{MemberId, Roster};
use crate::values::{NUMBER_MAX, StateMachine};
use crate::wire::{Body, Greeting, Mark, RaftGroupId, Report, Standing};
use base::ids::NodeId;
use std::time::Instant;

#[derive(Default)]
pub struct MemberState {
    writes_at_start: u64,
    announced: Standing,
    /// Hellos wait for this write: the member id, the pledge and a new group id are stored before they are
    /// announced.
    barrier: u64,
    /// When the members last got a report, and the flushed write and applied index at that time.
    reported: Option<(Instant, (u64, u64))>,
    /// The reason for discarding the last replica, until there is a new one.
    pub defect: Option<Defect>,
    /// The last check at which another replica differed, and its node.
    pub mismatch: Option<(u64, NodeId)>,
}

impl MemberState {
    pub fn new(writes_at_start: u64) -> Self {
        Self { writes_at_start, ..Self::default() }
    }
}

impl<M: StateMachine> Consensus<M> {
    pub(super) fn hello(&mut self, from: NodeId, mark: Mark, greeting: &Greeting, report: Report) {
        let (standing, roster) = (report.standing, report.roster.clone());
        let numbers = [standing.term, standing.raft_group.map_or(0, |raft_group| raft_group.base)];
        let is_bounded = roster.is_bounded() && report.profile.failure_domain.len() <= DOMAIN_BYTES_MAX;
        if !is_bounded || numbers.iter().any(|number| *number >= NUMBER_MAX) {
            self.context.counters.frames_refused += 1;
            return;
        }
        if !self.context.peers.hear(from, mark, self.context.life, greeting, report) {
            return;
        }
        let Some(raft_group) = standing.raft_group else { return };
        if self.context.raft_group().is_none_or(|own| own.lineage == raft_group.lineage && own < raft_group) {
            self.adopt(raft_group);
        }
        if self.context.raft_group() != Some(raft_group) || !roster.is_valid() {
            return;
        }
        let (member, life) = (self.context.member_id(), self.context.life);
        let is_lost = |seen: Mark| {
            seen.member == member && seen.life != life && seen.writes > self.member_state.writes_at_start
        };
        if greeting.witnessed.is_some_and(is_lost) {
            self.discard(Defect::Outdated);
        } else if roster.member(member).is_none() {
            if self.has_replica() && roster.index > self.roster().index {
                self.leave();
            }
        } else if let Some(replica) = &mut self.replica {
            if standing.term >= replica.position().hard.term && standing.leader != Some(standing.member) {
                replica.doubt(&mut self.context, from);
            }
            self.compare_checksums();
        } else if roster.index == FIRST_INDEX {
            self.start_from(self.first_snapshot(roster));
        }
    }

    /// The replica, if it may take a message for `member`. A newcomer gets an empty one.
    pub(super) fn addressed(
        &mut self,
        from: NodeId,
        member: MemberId,
    ) -> Option<(&mut Replica, &mut Context)> {
        let context = &mut self.context;
        // The last frames of a broken link must not bring a dead leader back.
        let is_known = context.peers.is_linked(from) && context.peers.has_answered(from);
        if member != context.member_id() || context.disk.is_failing() || !is_known {
            return None;
        }
        Some((
            self.replica.get_or_insert_with(|| Replica::new(context, Snapshot::default(), vec![])),
            context,
        ))
    }

    pub(super) fn try_bootstrap(&mut self) {
        // A damaged table shows that there was a Raft group.
        if self.context.raft_group().is_some() || self.member_state.defect.is_some() {
            return;
        }
        if let Some(roster) = self.bootstrap.advance(&mut self.context).filter(Roster::is_valid) {
            let lineage = self.context.draw_id();
            self.adopt(RaftGroupId { lineage, base: FIRST_INDEX, founder: self.context.member_id() });
            self.start_from(self.first_snapshot(roster));
        }
        self.member_state.barrier = self.context.disk.barrier();
    }

    pub(super) fn first_snapshot(&self, roster: Roster) -> Snapshot {
        Snapshot {
            index: FIRST_INDEX,
            term: 1,
            roster,
            state: self.empty_state.clone(),
            ..Snapshot::default()
        }
    }

    /// Creates a replica from the current state of the machine.
    pub(super) fn start_from(&mut self, snapshot: Snapshot) {
        self.context.disk.clear();
        self.context.disk.put_snapshot(&snapshot);
        self.member_state.barrier = self.context.disk.barrier();
        self.replica = Some(Replica::new(&mut self.context, snapshot, vec![]));
    }

    /// Joins a Raft group: the first that this node hears of, or one that replaced its own in a recovery.
    fn adopt(&mut self, raft_group: RaftGroupId) {
        if self.context.raft_group().is_some() {
            self.leave();
        }
        self.set_raft_group(raft_group);
    }

    pub(super) fn set_raft_group(&mut self, raft_group: RaftGroupId) {
        let header = self.context.disk.change();
        (header.raft_group, header.pledge) = (Some(raft_group), None);
        self.bootstrap = Bootstrap::default();
    }

    /// Becomes a client, because the Raft group no longer includes this replica.
    pub(super) fn leave(&mut self) {
        self.context.disk.clear();
        self.give_up_membership();
    }

    /// Becomes a client, because the replica is unsound. Its records stay until a snapshot replaces them.
    pub(super) fn discard(&mut self, defect: Defect) {
        tracing::warn!("{defect}: it gives up its seat in the consensus core");
        self.context.counters.replicas_discarded += 1;
        self.member_state.defect = Some(defect);
        // Damage shows again at the next start. The other defects must be stored.
        if self.replica.is_some() || !matches!(defect, Defect::Damaged) {
            self.context.disk.change();
        }
        self.give_up_membership();
    }

    fn give_up_membership(&mut self) {
        let member = self.context.draw_id();
        self.context.disk.reset_member(member);
        self.member_state.barrier = self.context.disk.barrier();
        self.replica = None;
        self.machine.restore(&self.empty_state.0).expect("a machine reads its own snapshot");
    }

    fn compare_checksums(&mut self) {
        let Some(own) = self.state().and_then(|state| state.checksum) else { return };
        let sums = self.context.replicas().filter_map(|(node, report)| Some((node, report.checksum?)));
        let others: Vec<_> = sums.filter(|(_, other)| other.index == own.index && *other != own).collect();
        let Some(&(node, _)) = others.first() else { return };
        if self.member_state.mismatch.replace((own.index, node)).is_none_or(|(index, _)| index != own.index) {
            tracing::error!(%node, index = own.index, "replicas of the consensus core differ");
            self.context.counters.checksum_mismatches += 1;
        }
        if others
            .iter()
            .any(|(_, sum)| self.roster().has_majority(|member| others.contains(&(member.node, *sum))))
        {
            self.discard(Defect::Diverged);
        }
    }

    pub(super) fn send_hellos(&mut self) {
        let standing = self.standing();
        if standing != self.member_state.announced {
            self.member_state.announced = standing;
            self.member_state.defect.take_if(|_| standing.roster_index > 0);
            self.context.peers.announce();
        }
        if self.context.disk.flushed() < self.member_state.barrier {
            return;
        }
        self.report_progress();
        let is_passive = standing.raft_group.is_none() && self.context.settings.bootstrap_expect == 0;
        while let Some((node, greeting)) = self.context.peers.poll(self.context.now, is_passive) {
            let report = Report {
                standing,
                profile: self.context.profile(),
                roster: self.state().map(|state| state.roster.clone()).unwrap_or_default(),
                log_end: self.log_end(),
                checksum: self.state().and_then(|state| state.checksum),
            };
            self.context.send(node, Body::Hello(Box::new(greeting), Box::new(report)));
        }
    }

    /// While the log grows, members tell each other their marks and checksums. Heartbeats wake them for it.
    fn report_progress(&mut self) {
        let Some(replica) = &self.replica else { return };
        let Context { now, disk, peers, settings, .. } = &mut self.context;
        let progress = (disk.flushed(), replica.applied().index);
        if self
            .member_state
            .reported
            .is_none_or(|(at, reported)| reported != progress && at + settings.heartbeat <= *now)
        {
            self.member_state.reported = Some((*now, progress));
            replica.applied().roster.members.iter().for_each(|member| peers.tell(member.node));
        }
    }

    fn standing(&self) -> Standing {
        let (header, position) = (self.context.disk.header(), self.position());
        Standing {
            member: header.member,
            raft_group: header.raft_group,
            pledge: header.pledge,
            // A candidate's term is not announced: it could be mistaken for that of a leader that stepped
            // down.
            term: if position.is_candidate { self.member_state.announced.term } else { position.hard.term },
            leader: position.leader,
            roster_index: self.state().map_or(0, |state| state.roster.index),
            ledger_era: self.state().map_or(0, |state| state.ledger_era()),
            is_disk_failing: self.context.disk.is_failing(),
        }
    }
}

const DOMAIN_BYTES_MAX: usize = 1_024;
