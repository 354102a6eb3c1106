//! Requests of operators: transfer of leadership, removal of a member, recovery from a lost majority.

use crate::machine::Consensus;
use crate::requests::Asker;
use crate::roster::{RaftMember, Roster};
use crate::values::{Failure, NUMBER_MAX, Operation, Output, StateMachine, Stored};
use crate::wire::{Ask, Blob, Order, RaftGroupId};
use std::time::Instant;

impl<M: StateMachine> Consensus<M> {
    /// One [`Output::Done`] follows, when this node sees the effect.
    pub fn operate(&mut self, now: Instant, id: u64, operation: Operation) {
        self.wake(now);
        self.advance_replica();
        self.find_route();
        match self.order_for(operation) {
            Ok(order) => {
                let key = self.requests.next_key(&self.context);
                self.requests.add(&mut self.context, key, Asker::Local(id), Ask::Order(order));
            }
            Err(reason) => self.context.outputs.push_back(Output::Done(id, Err(Failure::Refused(reason)))),
        }
    }

    /// Recovers a new machine that was loaded from a backup, and returns the table to start the node with.
    pub fn revive(mut self, wall_ms: u64) -> Option<Stored> {
        self.has_replica().then(|| self.recover(wall_ms))?;
        std::iter::from_fn(|| self.poll()).find_map(|output| match output {
            Output::Write(write) => Some(write.put.into_iter().collect()),
            _ => None,
        })
    }

    fn order_for(&mut self, operation: Operation) -> Result<Order, String> {
        let member =
            |node| self.roster().member_of(node).ok_or(format!("node {node} is not a member of the core"));
        let heir = match operation {
            Operation::Remove(node) => return Ok(Order::Remove(member(node)?.id)),
            Operation::Transfer(None) => None,
            Operation::Transfer(Some(node)) if member(node)?.is_voter => Some(member(node)?.id),
            Operation::Transfer(Some(node)) => return Err(format!("node {node} is a standby, not a voter")),
            Operation::Recover { wall_ms } => {
                self.check_recovery()?;
                self.recover(wall_ms);
                Some(self.context.member_id())
            }
        };
        Ok(Order::Succeed { term: self.term(), heir })
    }

    pub(super) fn finish_orders(&mut self) {
        let Some(leader) = self.leader().and_then(|node| self.roster().member_of(node)) else { return };
        let done = self.requests.orders().filter(|(_, order)| match *order {
            Order::Succeed { term, heir } => heir.map_or(self.term() > term, |heir| heir == leader.id),
            Order::Remove(member) => self.roster().member(member).is_none(),
        });
        for (key, _) in done.collect::<Vec<_>>() {
            self.requests.finish(&mut self.context, key, Ok(Blob::default()));
        }
    }

    fn check_recovery(&self) -> Result<(), String> {
        let context = &self.context;
        let is_there = |member: &RaftMember| {
            member.id == context.member_id()
                || context.replicas().any(|(_, report)| report.standing.member == member.id)
        };
        let longest = context.replicas().max_by_key(|(_, report)| report.log_end);
        if context.raft_group().is_none()
            && context.disk.header().pledge.is_none()
            && self.member_state.defect.is_none()
        {
            Err("no core has formed yet, so there is none to recover".to_owned())
        } else if self.leader().is_some()
            || context.replicas().any(|(_, report)| report.standing.leader.is_some())
        {
            Err("the core has a leader and needs no recovery".to_owned())
        } else if self.roster().has_majority(is_there) {
            Err("a majority of the voters is in reach and can elect a leader".to_owned())
        } else if let Some((node, _)) = longest.filter(|(_, report)| report.log_end > self.log_end()) {
            Err(format!("node {node} has a longer log: recover there"))
        } else if context.disk.is_failing() {
            Err("this node cannot write to its store".to_owned())
        } else {
            Ok(())
        }
    }

    /// Founds a successor of the Raft group. Its id outranks the old one, whose members then start over.
    ///
    /// The lost majority may have given out indexes that this node never saw. So the new log starts at a
    /// number taken from the clock, which runs faster than any log grows.
    fn recover(&mut self, wall_ms: u64) {
        let (old, term) = (self.context.raft_group(), self.term());
        let mut snapshot = match self.replica.take() {
            Some(replica) => replica.salvage(&mut self.context, &mut self.machine),
            None => self.first_snapshot(Roster::default()),
        };
        let known = snapshot.index.max(old.map_or(0, |raft_group| raft_group.base));
        let base = wall_ms.saturating_mul(INDEXES_PER_MS).min(NUMBER_MAX / 2).max(known + INDEX_LEAP);
        let member = RaftMember { id: self.context.draw_id(), node: self.context.node, is_voter: true };
        (snapshot.index, snapshot.term) = (base, term + TERM_LEAP);
        self.machine.recovered(snapshot.index, snapshot.term);
        snapshot.state = self.machine.snapshot().into();
        snapshot.roster = Roster { index: base, members: vec![member], ..snapshot.roster };
        self.context.disk.reset_member(member.id);
        self.set_raft_group(RaftGroupId {
            lineage: old.map_or(member.id, |raft_group| raft_group.lineage),
            base,
            founder: member.id,
        });
        self.start_from(snapshot);
    }
}

const INDEXES_PER_MS: u64 = 1_000;
/// The least step of the index, for a clock that is behind.
const INDEX_LEAP: u64 = 1 << 24;
const TERM_LEAP: u64 = 1_000;
