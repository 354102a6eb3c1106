//! Replicas that are damaged or no longer needed, and partitions that have lost their majority for good.

use crate::host::Partitions;
use crate::ids::PartitionId;
use crate::machine::Machine;
use crate::replica::{self, Damaged, Opened};
use crate::values::Health;
use crate::wire::{Message, Note};
use base::ids::{NODES_MAX, NodeId};
use consensus::engine::RaftMember;
use std::io;
use std::time::Duration;
use tracing::{error, warn};

impl<M: Machine> Partitions<M> {
    pub(super) fn open_replica(&mut self, id: PartitionId) -> io::Result<()> {
        match replica::open(self.shared.cx(), id, self.rng.u64(..))? {
            Opened::Sound(replica) => _ = self.replicas.insert(id, replica),
            Opened::Damaged(mut damaged) => {
                self.counters.damaged += std::mem::take(&mut damaged.repairs.found).max(1);
                if damaged.is_sole_voter {
                    error!(partition = %id, "the only replica is damaged; using what can be read");
                    return self.salvage(id, true);
                }
                error!(partition = %id, "the log is damaged; the other replicas will repair or replace it");
                self.damaged.insert(id, *damaged);
            }
        }
        Ok(())
    }

    pub(super) fn tend_damaged(&mut self) {
        let (now, node) = (self.shared.now, self.shared.peers.node);
        for id in self.damaged.keys().copied().collect::<Vec<_>>() {
            let Some(Damaged { member: Some((_, placement)), repairs, .. }) = self.damaged.get_mut(&id)
            else {
                continue;
            };
            let mut outbox = Vec::new();
            repairs.tend(now, placement.others(node), &mut outbox);
            let (has_losses, is_done) = (repairs.has_losses(), repairs.is_done());
            let is_overdue = repairs.is_overdue() && !is_done;
            outbox.into_iter().for_each(|(to, note)| self.post(to, id, note));
            // A leader with a majority of its own has all that was committed, so this replica can begin anew.
            let has_losses = has_losses || (is_overdue && self.view_of(id).health == Health::Degraded);
            if has_losses || is_done {
                self.retire(id);
                if has_losses || self.open_replica(id).is_err() {
                    self.damaged.insert(id, Damaged::default());
                }
            }
        }
    }

    /// The other members may need the vote of a removed one until they know of its removal, so it stays a
    /// while.
    pub(super) fn drop_dismissed(&mut self) {
        let (now, peers) = (self.shared.now, &self.shared.peers);
        let stored: Vec<_> = self.shared.cx().log().replicas().map(|(id, _)| PartitionId(id.0)).collect();
        let is_dismissed = |id: &PartitionId| {
            let own = self.replicas.get(id).map(|replica| replica.state.placement.version());
            let latest = peers.leader(*id).map(|(_, report)| &report.placement);
            latest.is_some_and(|it| own <= Some(it.version()) && it.roster.member_of(peers.node).is_none())
                && !self.incoming.has(*id)
        };
        let since = |id| (id, self.planning.dismissed.get(&id).copied().unwrap_or(now));
        self.planning.dismissed = stored.into_iter().filter(is_dismissed).map(since).collect();
        let due = self.planning.dismissed.iter().filter(|(_, since)| **since + DISMISSAL_DELAY <= now);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.retire(id);
            self.shared.cx().log().remove(id.replica());
        }
    }

    /// Declares a node gone for good, on all nodes that are up. Ignored where it can be reached.
    pub fn forget(&mut self, node: NodeId) {
        self.shared.peers.broadcast(&Message::Forget(node));
        self.note_forgotten(node);
    }

    pub(super) fn note_forgotten(&mut self, node: NodeId) {
        let peers = &mut self.shared.peers;
        if node != peers.node && !peers.others.get(&node).is_some_and(|peer| peer.is_reachable) {
            if peers.forgotten.len() >= NODES_MAX {
                peers.forgotten.pop_first();
            }
            peers.forgotten.insert(node);
            self.store_node_record();
        }
    }

    /// Recovers where that loses nothing, or where an operator has forgotten the missing nodes.
    pub(super) fn recover_hopeless(&mut self) {
        let peers = &self.shared.peers;
        let is_hopeless = |id: &PartitionId| {
            let Some(placement) = peers.placement(*id) else {
                return self.is_alone() && self.damaged.contains_key(id);
            };
            let is_gone = |member: &RaftMember| peers.is_gone(*id, placement, *member);
            let is_known = |member: &RaftMember| is_gone(member) || peers.status(member.node).is_some();
            // Each of two voters has all that was committed.
            let is_decided = placement.roster.voters().count() == 2
                || placement.roster.voters().filter(is_gone).all(|it| peers.forgotten.contains(&it.node));
            !placement.roster.has_majority(|member| !is_gone(member))
                && placement.roster.members.iter().all(is_known)
                && is_decided
                && self.successor(*id) == Some(peers.node)
        };
        let ids: Vec<_> = self.partition_ids().into_iter().filter(is_hopeless).collect();
        if !ids.is_empty() && peers.are_all_heard() && self.planning.founded.is_none() {
            ids.into_iter().for_each(|id| self.recover(id));
        }
    }

    /// Has the best survivor go on with a partition that lacks a majority, whatever that loses.
    pub fn order_recovery(&mut self, id: PartitionId) {
        self.successor(id).into_iter().for_each(|node| self.post(node, id, Note::Recover));
    }

    pub(super) fn recover_if_lost(&mut self, id: PartitionId) {
        if self.sets.contains_key(&id.set()) && !self.view_of(id).has_majority() {
            self.recover(id);
        }
    }

    /// The node may found a set, and knows no other.
    fn is_alone(&self) -> bool {
        let peers = &self.shared.peers;
        peers.own.intent.allows_set && peers.members.is_empty() && peers.others.is_empty()
    }

    /// The node that is up and has the latest log of a partition, or else the first that could begin it anew.
    fn successor(&self, id: PartitionId) -> Option<NodeId> {
        let peers = &self.shared.peers;
        let first = |tag| peers.suited(tag).next().map(|(node, _)| node);
        let best = peers
            .reports(id)
            .max_by_key(|(_, it)| (it.placement.generation, it.figures.last.term, it.figures.last.index));
        best.map(|(node, _)| node).or_else(|| first(self.tag_of(id))).or_else(|| first(""))
    }

    /// Makes this node the only voter of a partition, with whatever it has of it. The replicas of other nodes
    /// are discarded when they return.
    fn recover(&mut self, id: PartitionId) {
        let placement = self.shared.peers.placement(id).filter(|_| self.replicas.contains_key(&id));
        let voters: Vec<_> =
            placement.iter().flat_map(|it| it.roster.voters()).map(|voter| voter.node).collect();
        let is_complete = voters.len() <= 2 && voters.contains(&self.shared.peers.node);
        warn!(partition = %id, is_complete, "a partition has lost its majority; going on alone");
        if let Err(error) = self.salvage(id, is_complete) {
            error!(partition = %id, %error, "cannot recover a partition");
        }
    }

    fn salvage(&mut self, id: PartitionId, is_complete: bool) -> io::Result<()> {
        let replica = replica::salvage(self.shared.cx(), id, is_complete, &mut self.rng)?;
        self.retire(id);
        self.incoming.cancel(id);
        self.replicas.insert(id, Box::new(replica));
        self.counters.recoveries += 1;
        Ok(())
    }

    /// After this node has left: it forgets the cluster's partitions, unless it still has a replica.
    pub fn forget_sets(&mut self) -> bool {
        let peers = &self.shared.peers;
        let is_member = |id| peers.placement(id).is_none_or(|it| it.roster.member_of(peers.node).is_some());
        let forgets = !self.sets.is_empty() && !self.partition_ids().into_iter().any(is_member);
        if forgets {
            for id in self.partition_ids() {
                self.retire(id);
                self.shared.cx().log().remove(id.replica());
            }
            self.sets.clear();
            self.tenants = None;
            self.shared.peers.drop_all();
            self.clients = Default::default();
            self.store_node_record();
            self.announce();
        }
        forgets
    }
}

const DISMISSAL_DELAY: Duration = Duration::from_secs(2);
