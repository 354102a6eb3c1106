//! The other nodes as the partitions see them: members, paths, and frames.

use crate::io::cluster_events::{ClusterEvent, ClusterEvents};
use crate::io::links::{LinkEvent, Members};
use base::ids::{NODES_MAX, NodeId};
use cluster::links::Channel;
use cluster::links::detours::Paths;
use cluster::swim::{self, PARTITIONS_PROTOCOL, State};
use model::config::{Cluster, Discovery};
use mqtt_store::Partition;
use partitions::{Member, Partitions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub struct Nodes {
    /// None: the node is in no cluster.
    pub cluster: Option<ClusterEvents>,
    pub members: Members,
    has_seeds: bool,
    has_met_another: bool,
    /// Only to nodes that have partitions.
    paths: Paths,
    /// When each of those last became reachable or unreachable. The oldest entries make room for new ones.
    lost_at: BTreeMap<NodeId, Instant>,
    started: Instant,
    /// When to offer frames again that a crowded link has refused.
    pub retry_at: Option<Instant>,
}

impl Nodes {
    pub fn new(cluster: Option<ClusterEvents>, config: &Cluster) -> Self {
        let has_seeds = match config.discovery {
            Discovery::None | Discovery::Multicast => false,
            Discovery::Static => !config.seeds.is_empty(),
            Discovery::Dns | Discovery::Kubernetes => true,
        };
        let (members, has_met_another, paths, lost_at, retry_at) = Default::default();
        Self {
            cluster,
            members,
            has_seeds,
            has_met_another,
            paths,
            lost_at,
            started: Instant::now(),
            retry_at,
        }
    }

    /// Returns whether members or paths have changed.
    pub fn take(&mut self, partitions: &mut Partitions<Partition>, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::Members(view) => {
                let others = view.members.iter().filter(|member| member.state != State::Left && !view.left);
                let member =
                    |it: &swim::Member| Member { node: it.identity.id(), is_replaced: view.is_replaced(it) };
                partitions.set_members(others.map(member).collect());
                self.members = Members::clone(view);
            }
            ClusterEvent::Peer(LinkEvent::Frame { node, channel: Channel::Partitions, body }) => {
                partitions.frame(*node, body);
                return false;
            }
            ClusterEvent::Peer(LinkEvent::Frame { .. }) | ClusterEvent::Links(_) => return false,
            ClusterEvent::Peer(LinkEvent::Up { hello, .. }) if hello.protocol.1 < PARTITIONS_PROTOCOL => {}
            ClusterEvent::Peer(event) => {
                if let Some((node, is_reachable)) = event.follow(&mut self.paths) {
                    self.has_met_another = true;
                    self.note_change(node, partitions.now());
                    partitions.set_reachable(node, is_reachable);
                }
            }
        }
        true
    }

    fn note_change(&mut self, node: NodeId, now: Instant) {
        self.lost_at.insert(node, now);
        if self.lost_at.len() > 2 * NODES_MAX
            && let Some((&oldest, _)) = self.lost_at.iter().min_by_key(|(_, at)| **at)
        {
            self.lost_at.remove(&oldest);
        }
    }

    pub fn send(&mut self, partitions: &mut Partitions<Partition>) {
        let Some(ClusterEvents { links, .. }) = &self.cluster else { return };
        let send =
            |node, frame| !links.is_crowded(node) && links.send_any_way(node, Channel::Partitions, frame);
        self.retry_at = partitions.transmit(send).then(|| partitions.now() + RETRY_PAUSE);
    }

    /// A node that has seeds and has met nobody, or has left, may be cut off from sessions that exist.
    pub fn may_found(&self) -> bool {
        !self.members.left && (!self.has_seeds || self.has_met_another || self.members.is_only_seed)
    }

    pub fn alive(&self) -> BTreeSet<NodeId> {
        self.members.living().map(|member| member.identity.id()).collect()
    }

    pub fn reaches(&self, node: NodeId) -> bool {
        self.paths.reaches(node)
    }

    /// Whether a node is reached, or was within `wait`, or this one has not run for that long.
    pub fn may_return(&self, node: NodeId, wait: Duration) -> bool {
        let is_recent = || self.lost_at.get(&node).unwrap_or(&self.started).elapsed() < wait;
        self.reaches(node) || (self.cluster.is_some() && is_recent())
    }

    /// Whether a node of release 0.1.0 is alive, or was within `wait`.
    pub fn has_old_member(&self, wait: Duration) -> bool {
        let is_old = |it: &&swim::Member| it.identity.about.protocol.1 < PARTITIONS_PROTOCOL;
        let counts = |it: &swim::Member| {
            it.state.is_alive() || (it.since.elapsed() < wait && !self.members.is_replaced(it))
        };
        !self.members.left && self.members.members.iter().filter(is_old).any(counts)
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(1);
