//! Founds the first set, and runs the balancer.
//!
//! Every node plans from the statuses of all, and takes the steps of the partitions that it leads. The plan
//! is a pure function, so the nodes agree without a planner among them. A step that is outdated does no harm.

use crate::balancer::{self, Landscape, Move, Policy, Step};
use crate::host::Partitions;
use crate::ids::{PartitionId, SetId};
use crate::machine::Machine;
use crate::placement::Placement;
use crate::replica::salvage;
use crate::values::REPLICAS;
use base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tracing::info;

#[derive(Default)]
pub struct Planning {
    pub at: Option<Instant>,
    /// The position in the log behind a set that this node has founded, until it is flushed.
    pub founded: Option<u64>,
    /// Replicas that their partitions no longer name, and since when.
    pub dismissed: BTreeMap<PartitionId, Instant>,
    /// Nodes whose disks fail, and since when.
    failing: BTreeMap<NodeId, Instant>,
}

impl<M: Machine> Partitions<M> {
    pub(super) fn plan_soon(&mut self) {
        let at = self.shared.now + PLAN_DELAY;
        self.planning.at = Some(self.planning.at.map_or(at, |planned| planned.min(at)));
    }

    pub(super) fn plan(&mut self) {
        let now = self.shared.now;
        if self.planning.at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let peers = &self.shared.peers;
        let failing =
            peers.up.iter().filter(|node| peers.status(**node).is_some_and(|it| it.is_disk_failing));
        self.planning.failing =
            failing.map(|it| (*it, self.planning.failing.get(it).copied().unwrap_or(now))).collect();
        self.found();
        self.drop_dismissed();
        self.recover_hopeless();
        if self.replicas.values().any(|replica| replica.leads()) {
            self.balance();
        }
        if !self.sets.is_empty() && !self.shared.peers.others.is_empty() {
            self.planning.at = Some(now + PLAN_PERIOD);
        }
    }

    /// The first of the nodes that see each other founds the set. It begins as the only voter, but serves
    /// nobody until the balancer has added the others.
    fn found(&mut self) {
        let (cx, peers) = (self.shared.cx(), &self.shared.peers);
        let intents = || peers.up.iter().filter_map(|&node| Some(peers.status(node)?.intent));
        let founder = peers.up.iter().find(|node| peers.is_fit(**node));
        let is_founder = self.sets.is_empty() && founder == Some(&peers.node) && peers.are_all_known();
        let is_agreed = intents().any(|it| it.wants_set) && intents().all(|it| it.allows_set);
        if !is_founder || !is_agreed {
            return;
        }
        let set = SetId::new(cx.wall_ms, self.rng.u32(..), cx.settings.count);
        let voters = intents().filter(|it| !it.is_leaving && !it.is_short_of_room).count().min(REPLICAS);
        info!(partitions = set.count(), voters, "founding the partitions of this cluster");
        for id in set.partitions() {
            let mut replica = salvage(cx, id, true, &mut self.rng).expect("an empty replica reads nothing");
            replica.founding = Some((voters, cx.now + FOUNDING_TIME_MAX));
            self.replicas.insert(id, Box::new(replica));
        }
        self.sets.insert(set);
        self.store_node_record();
        self.planning.founded = Some(self.shared.cx().log().end());
    }

    fn balance(&mut self) {
        let (cx, peers) = (self.shared.cx(), &self.shared.peers);
        let placed: Vec<_> =
            self.partition_ids().into_iter().filter_map(|id| Some((id, peers.placement(id)?))).collect();
        let members = placed.iter().flat_map(|(_, placement)| &placement.roster.members);
        let nodes: BTreeSet<_> = members.map(|member| member.node).chain(peers.up.iter().copied()).collect();
        let nodes = Vec::from_iter(nodes);
        let landscape = Landscape {
            nodes: nodes.iter().map(|node| self.describe(*node)).collect(),
            partitions: (placed.iter())
                .map(|(id, placement)| partition(&nodes, placement, peers.leader(*id).map(|(node, _)| node)))
                .collect(),
        };
        let is_paused = placed.iter().any(|(_, placement)| placement.is_paused);
        let unless_paused = |time| if is_paused { Duration::MAX } else { time };
        let bytes = placed.iter().filter_map(|(id, _)| Some(peers.leader(*id)?.1.figures.bytes));
        let policy = Policy {
            replicas: REPLICAS,
            replace_after: unless_paused(cx.settings.replace_after),
            settle_time: unless_paused(cx.settings.settle_time),
            moves_max: if bytes.sum::<u64>() < SMALL_BYTES { usize::MAX } else { MOVES_MAX },
        };
        for step in balancer::plan(&landscape, &policy) {
            let (Step::Move { partition, .. }
            | Step::Cancel { partition }
            | Step::TransferLeadership { partition, .. }) = step;
            let (id, placement) = placed[partition];
            let Some(replica) =
                self.replicas.get_mut(&id).filter(|it| it.leads() && it.state.placement == *placement)
            else {
                continue;
            };
            match step {
                Step::Move { change: Move { from, to }, .. } => {
                    replica.begin_move(cx, from.map(|at| nodes[at]), to.map(|at| nodes[at]));
                }
                Step::Cancel { .. } => replica.cancel_move(),
                Step::TransferLeadership { to, .. } => replica.hand_over(cx, nodes[to]),
            }
        }
    }

    fn describe(&self, node: NodeId) -> balancer::Node {
        let peers = &self.shared.peers;
        let unknown = Default::default();
        let last = peers.others.get(&node).map_or(&unknown, |peer| &peer.status);
        let status = peers.status(node).unwrap_or(last);
        let is_troubled =
            peers.status(node).is_some_and(|it| !peers.is_fit(node) || it.intent.is_short_of_room);
        let failing_for = self.planning.failing.get(&node).map(|since| self.shared.now - *since);
        // Nothing moves for the sake of balance meanwhile.
        let since = if is_troubled { Duration::ZERO } else { peers.duration(self.shared.now, node) };
        balancer::Node {
            failure_domain: status.failure_domain.clone(),
            is_up: peers.status(node).is_some() && failing_for.is_none(),
            since: failing_for.unwrap_or(since),
            is_leaving: status.intent.is_leaving,
            has_room: !status.intent.is_short_of_room && !status.is_disk_failing,
        }
    }
}

fn partition(nodes: &[NodeId], placement: &Placement, leader: Option<NodeId>) -> balancer::Partition {
    let index = |node: Option<NodeId>| nodes.binary_search(&node?).ok();
    let joining = placement.moving.and_then(|moving| moving.to);
    let voters = placement.roster.voters().map(|voter| Some(voter.node)).filter(|node| *node != joining);
    balancer::Partition {
        voters: voters.filter_map(index).collect(),
        leader: index(leader),
        moving: placement.moving.map(|moving| Move { from: index(moving.from), to: index(moving.to) }),
    }
}

/// Lets the statuses of one change arrive together.
const PLAN_DELAY: Duration = Duration::from_millis(10);
const PLAN_PERIOD: Duration = Duration::from_secs(1);
const FOUNDING_TIME_MAX: Duration = Duration::from_secs(5);
const MOVES_MAX: usize = 4;
/// With less than this in all partitions, all may move at once.
const SMALL_BYTES: u64 = 16 << 20;
