//! The partitions as their user and operators see them.

use crate::host::Partitions;
use crate::ids::{PartitionId, Set};
use crate::machine::Machine;
use crate::values::{Counters, Health, Intent, PartitionView, REPLICAS, ReplicaView, Tenants};
use base::ids::NodeId;
use consensus::engine::RaftMember;
use std::time::Instant;

impl<M: Machine> Partitions<M> {
    pub fn node(&self) -> NodeId {
        self.shared.peers.node
    }

    pub fn now(&self) -> Instant {
        self.shared.now
    }

    /// In order.
    pub fn sets(&self) -> &[Set] {
        &self.shared.peers.own.sets
    }

    /// That of the partition's set.
    pub fn tag_of(&self, id: PartitionId) -> &str {
        self.sets.get(&id.set()).map_or("", String::as_str)
    }

    /// The table that [`Self::set_tenants`] has stored. It survives a restart.
    pub fn tenants(&self) -> Option<&Tenants> {
        self.tenants.as_ref()
    }

    /// As the other nodes that are up and have replicas know them.
    pub fn tenants_of_others(&self) -> impl Iterator<Item = &Tenants> {
        let peers = &self.shared.peers;
        peers.holders.iter().filter_map(|&node| peers.status(node)?.tenants.as_ref())
    }

    /// Whether a node is up on which a set with this tag could be founded.
    pub fn has_node_for(&self, tag: &str) -> bool {
        self.shared.peers.suited(tag).next().is_some()
    }

    /// Rises when the members, their sets, their tenants or their intents change.
    pub fn revision(&self) -> u64 {
        self.statuses.revision
    }

    /// The other nodes of which this one remembers anything.
    pub fn peer_count(&self) -> usize {
        self.shared.peers.others.len()
    }

    pub fn partition_ids(&self) -> Vec<PartitionId> {
        self.sets().iter().flat_map(|set| set.id.partitions()).collect()
    }

    /// Those of the other nodes that are up.
    pub fn intents(&self) -> impl Iterator<Item = (NodeId, Intent)> {
        let peers = &self.shared.peers;
        peers.others.keys().filter_map(|&node| Some((node, peers.status(node)?.intent)))
    }

    /// Whether every node that frames reach has told its status, and [`Self::sets`] has their sets.
    pub fn are_all_known(&self) -> bool {
        self.shared.peers.are_all_known() && self.sets.len() == self.sets().len()
    }

    /// The cluster's wall clock.
    pub fn wall_ms(&self) -> u64 {
        self.shared.cx().wall_ms
    }

    /// The machines of this node's replicas, each with its partition's number of voters.
    pub fn machines(&mut self) -> impl Iterator<Item = (&mut M, usize)> {
        let states = self.replicas.values_mut().map(|replica| &mut replica.state);
        states.map(|state| (&mut state.machine, state.placement.roster.voters().count()))
    }

    /// This node's replica, which may be behind the leader.
    pub fn machine(&self, id: PartitionId) -> Option<&M> {
        self.replicas.get(&id).filter(|replica| replica.is_caught_up()).map(|replica| &replica.state.machine)
    }

    pub fn leads(&self, id: PartitionId) -> bool {
        self.replicas.get(&id).is_some_and(|replica| replica.leads())
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// For a node that stops: whether the others can go on without it, as far as they ever can.
    pub fn has_handed_over(&self) -> bool {
        let peers = &self.shared.peers;
        self.replicas.values().all(|replica| {
            let roster = &replica.state.placement.roster;
            let has_heir = roster.voters().any(|it| it.node != peers.node && peers.is_fit(it.node));
            let is_needed =
                replica.leads() || (roster.members.len() == 2 && roster.is_voter(replica.state.member));
            let is_demoted =
                peers.placement(replica.id).is_some_and(|it| !it.roster.is_voter(replica.state.member));
            !has_heir || !is_needed || is_demoted
        })
    }

    pub fn can_take_replica(&self, node: NodeId, id: PartitionId) -> bool {
        let (peers, tag) = (&self.shared.peers, self.needed_tag(self.tag_of(id)));
        peers.is_fit(node)
            && peers
                .status(node)
                .is_some_and(|it| it.suits(tag) && !it.intent.is_leaving && !it.intent.is_short_of_room)
    }

    /// Whether this node's stop leaves a partition without a majority.
    pub fn needs_this_node(&self, id: PartitionId) -> bool {
        let peers = &self.shared.peers;
        let stays = |member: &RaftMember| member.node != peers.node && peers.is_fit(member.node);
        peers.placement(id).is_some_and(|placement| !placement.roster.has_majority(stays))
    }

    /// For a node that leaves: whether a storage node stays, and the partitions with a replica here.
    pub fn evacuation(&self) -> (bool, Vec<PartitionView>) {
        let mut views = self.view();
        views.retain(|view| view.has_replica_on(self.node()) || view.replicas.is_empty());
        // These change without any progress.
        views.iter_mut().for_each(|view| view.bytes = 0);
        views.iter_mut().flat_map(|view| &mut view.replicas).for_each(|replica| replica.lag = None);
        (self.shared.peers.suited("").any(|(node, it)| node != self.node() && !it.intent.is_leaving), views)
    }

    pub fn view(&self) -> Vec<PartitionView> {
        self.partition_ids().into_iter().map(|id| self.view_of(id)).collect()
    }

    pub fn view_of(&self, id: PartitionId) -> PartitionView {
        let peers = &self.shared.peers;
        let leader = peers.leader(id);
        let placement = leader.map(|(_, report)| &report.placement).or(peers.placement(id));
        let members = placement.iter().flat_map(|placement| &placement.roster.members);
        let replicas: Vec<_> = (members.enumerate())
            .map(|(at, member)| ReplicaView {
                node: member.node,
                is_voter: member.is_voter,
                is_working: (peers.status(member.node).filter(|status| !status.is_disk_failing))
                    .and_then(|status| status.report(id))
                    .is_some_and(|report| report.member == member.id && !report.is_repairing),
                lag: leader.and_then(|(_, report)| report.figures.lags.get(at).copied()),
            })
            .collect();
        let voters = replicas.iter().filter(|replica| replica.is_voter);
        let (working, voters) = (voters.clone().filter(|it| it.is_working).count(), voters.count());
        let suited = peers.suited(self.needed_tag(self.tag_of(id)));
        let staying = suited.filter(|(_, it)| !it.intent.is_leaving).take(REPLICAS);
        let health = match leader {
            Some(_) if 2 * working <= voters => Health::Unavailable,
            Some(_) if working < replicas.len().max(staying.count()).min(REPLICAS) => Health::Degraded,
            Some(_) => Health::Healthy,
            None => Health::Unavailable,
        };
        let moving = placement.and_then(|placement| placement.moving);
        PartitionView {
            id,
            tag: self.tag_of(id).to_owned(),
            health,
            leader: leader.map(|(node, _)| node),
            replicas,
            is_target_up: moving.and_then(|moving| moving.to).is_some_and(|node| peers.is_fit(node)),
            moving_from: moving.and_then(|moving| moving.from),
            moving_to: moving.and_then(|moving| moving.to),
            is_paused: placement.is_some_and(|placement| placement.is_paused),
            bytes: leader.or(peers.reports(id).next()).map_or(0, |(_, report)| report.figures.bytes),
        }
    }
}
