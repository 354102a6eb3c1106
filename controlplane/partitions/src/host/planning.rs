//! Founds sets, and runs the balancer.
//!
//! Every node plans from the statuses of all, and takes the steps of the partitions that it leads. The plan
//! is a pure function, so the nodes agree without a planner among them. A step that is outdated does no harm.

use crate::balancer::{self, Landscape, Move, Policy, Step};
use crate::host::{NODE_RECORD, Partitions};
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
    /// A set that this node has founded and the position in the log behind it, until it is flushed.
    pub founded: Option<(SetId, u64)>,
    /// None: they are not known yet.
    tags_in_use: Option<BTreeSet<String>>,
    /// Replicas that their partitions no longer name, and since when.
    pub dismissed: BTreeMap<PartitionId, Instant>,
    /// Nodes whose disks fail, and since when.
    failing: BTreeMap<NodeId, Instant>,
}

impl<M: Machine> Partitions<M> {
    /// A set with another tag goes to any nodes that store, once no node with its tag stays.
    pub fn set_tags_in_use(&mut self, tags: BTreeSet<String>) {
        self.planning.tags_in_use = Some(tags);
    }

    /// The tag that a node needs for the replicas of a set with this tag.
    pub(super) fn needed_tag<'a>(&self, tag: &'a str) -> &'a str {
        let is_in_use = self.planning.tags_in_use.as_ref().is_none_or(|tags| tags.contains(tag));
        let has_node = || self.shared.peers.suited(tag).any(|(_, it)| !it.intent.is_leaving);
        if is_in_use || has_node() { tag } else { "" }
    }

    pub(super) fn plan_soon(&mut self) {
        let at = self.shared.now + PLAN_DELAY.max(PLAN_DELAY_PER_NODE * self.shared.peers.up.len() as u32);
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
        let led = self.replicas.values().filter(|replica| replica.leads());
        let tags: BTreeSet<_> = led.map(|replica| self.tag_of(replica.id).to_owned()).collect();
        tags.iter().for_each(|tag| self.balance(tag));
        // A node without replicas has no timer to watch.
        let has_replicas = self.shared.cx().log().replicas().any(|(id, _)| id != NODE_RECORD);
        if has_replicas && !self.shared.peers.others.is_empty() {
            self.planning.at = Some(now + PLAN_PERIOD);
        }
    }

    /// The tag of a set that some node wants, and that this node must found. The set without a tag is first.
    fn tag_to_found(&self) -> Option<&str> {
        let peers = &self.shared.peers;
        let statuses = || peers.up.iter().filter_map(|&node| peers.status(node));
        let has_set = |tag: &str| self.sets.values().any(|it| it == tag);
        let is_founder = |tag: &str| {
            peers.own.suits(tag)
                && peers.suited(tag).map(|(node, _)| node).find(|it| peers.is_fit(*it)) == Some(peers.node)
        };
        let tag = if has_set("") {
            let mut wanted = statuses().flat_map(|it| &it.wanted_tags).map(String::as_str);
            wanted.find(|tag| self.sets.len() < FOUNDED_SETS_MAX && !has_set(tag) && is_founder(tag))?
        } else {
            let is_wanted = statuses().any(|it| it.intent.wants_set || !it.wanted_tags.is_empty());
            (is_wanted && is_founder("")).then_some("")?
        };
        let is_agreed = peers.are_all_known() && statuses().all(|it| it.intent.allows_set);
        (is_agreed && self.planning.founded.is_none()).then_some(tag)
    }

    /// The first of the suited nodes that see each other founds a set. It begins as the only voter, but
    /// serves nobody until the balancer has added the others.
    fn found(&mut self) {
        let Some(tag) = self.tag_to_found().map(str::to_owned) else { return };
        let (cx, peers) = (self.shared.cx(), &self.shared.peers);
        let set = SetId::new(cx.wall_ms, self.rng.u32(..), cx.settings.count);
        let intents = peers.suited(&tag).map(|(_, status)| status.intent);
        let voters = intents.filter(|it| !it.is_leaving && !it.is_short_of_room).count().min(REPLICAS);
        info!(partitions = set.count(), voters, tag, "founding the partitions of this cluster");
        for id in set.partitions() {
            let mut replica = salvage(cx, id, true, &mut self.rng).expect("an empty replica reads nothing");
            replica.founding = Some((voters, cx.now + FOUNDING_TIME_MAX));
            self.replicas.insert(id, Box::new(replica));
        }
        self.sets.insert(set, tag);
        self.store_node_record();
        self.planning.founded = Some((set, self.shared.cx().log().end()));
    }

    /// Balances the sets with this tag. To them, a node that is not suited is one that leaves.
    fn balance(&mut self, tag: &str) {
        let (cx, peers, needed) = (self.shared.cx(), &self.shared.peers, self.needed_tag(tag));
        let mut placed: Vec<_> =
            self.partition_ids().into_iter().filter_map(|id| Some((id, peers.placement(id)?))).collect();
        let is_paused = placed.iter().any(|(_, placement)| placement.is_paused);
        placed.retain(|(id, _)| self.tag_of(*id) == tag);
        let members = placed.iter().flat_map(|(_, placement)| &placement.roster.members);
        let nodes: BTreeSet<_> =
            members.map(|member| member.node).chain(peers.suited(needed).map(|(node, _)| node)).collect();
        let nodes = Vec::from_iter(nodes);
        let landscape = Landscape {
            nodes: nodes.iter().map(|node| self.describe(*node, needed)).collect(),
            partitions: (placed.iter())
                .map(|(id, placement)| partition(&nodes, placement, peers.leader(*id).map(|(node, _)| node)))
                .collect(),
        };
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

    fn describe(&self, node: NodeId, tag: &str) -> balancer::Node {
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
            is_leaving: status.intent.is_leaving || !status.suits(tag),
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
/// A plan takes time in proportion to the nodes, so a large cluster makes fewer.
const PLAN_DELAY_PER_NODE: Duration = Duration::from_millis(1);
/// The rest is kept for the sets of nodes that began apart.
const FOUNDED_SETS_MAX: usize = 64;
const PLAN_PERIOD: Duration = Duration::from_secs(1);
const FOUNDING_TIME_MAX: Duration = Duration::from_secs(5);
const MOVES_MAX: usize = 4;
/// With less than this in all partitions, all may move at once.
const SMALL_BYTES: u64 = 16 << 20;
