//! The other nodes, and what the statuses of all nodes say together.

use crate::ids::PartitionId;
use crate::placement::Placement;
use crate::stream::Stream;
use crate::values::Member;
use crate::wire::{Message, Report, Status};
use base::ids::NodeId;
use consensus::engine::RaftMember;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub struct Peers {
    pub node: NodeId,
    /// This node's status, as the others have it.
    pub own: Status,
    pub started: Instant,
    pub members: Vec<Member>,
    /// Nodes that an operator has declared gone for good.
    pub forgotten: BTreeSet<NodeId>,
    pub others: BTreeMap<NodeId, Peer>,
    /// The nodes that are up, this one included, in order.
    pub up: Vec<NodeId>,
}

pub struct Peer {
    pub stream: Stream,
    pub is_reachable: bool,
    /// The last one that arrived.
    pub status: Status,
    /// No later status can have been lost.
    pub is_status_current: bool,
    pub is_silent: bool,
    pub heard: Instant,
    /// When it came up or went down.
    pub since: Instant,
    /// How far its wall clock is ahead of ours.
    pub ahead_ms: Option<i64>,
}

impl Peer {
    pub fn new(now: Instant) -> Self {
        let (stream, status) = Default::default();
        let (is_reachable, is_status_current, is_silent) = Default::default();
        Self {
            stream,
            is_reachable,
            status,
            is_status_current,
            is_silent,
            heard: now,
            since: now,
            ahead_ms: None,
        }
    }

    fn is_up(&self) -> bool {
        self.is_reachable && self.is_status_current && !self.is_silent
    }
}

impl Peers {
    /// Returns whether any node has come up or gone down.
    pub fn count_up(&mut self, now: Instant) -> bool {
        let mut is_changed = false;
        for (node, peer) in &mut self.others {
            if peer.is_up() != self.up.binary_search(node).is_ok() {
                (peer.since, is_changed) = (now, true);
            }
        }
        if is_changed {
            let others = self.others.iter().filter(|(_, peer)| peer.is_up()).map(|(node, _)| *node);
            self.up = others.chain([self.node]).collect();
            self.up.sort_unstable();
        }
        is_changed
    }

    pub fn send(&mut self, to: NodeId, message: &Message) {
        if let Some(peer) = self.others.get_mut(&to).filter(|peer| peer.is_reachable) {
            peer.stream.send(message);
        }
    }

    pub fn broadcast(&mut self, message: &Message) {
        self.others.values_mut().filter(|peer| peer.is_reachable).for_each(|peer| peer.stream.send(message));
    }

    /// The status of a node that is up.
    pub fn status(&self, node: NodeId) -> Option<&Status> {
        match self.others.get(&node) {
            Some(peer) => peer.is_up().then_some(&peer.status),
            None => (node == self.node).then_some(&self.own),
        }
    }

    /// Whether a node is up, can write, and means to stay.
    pub fn is_fit(&self, node: NodeId) -> bool {
        self.status(node).is_some_and(|it| !it.is_disk_failing && !it.intent.is_stopping)
    }

    /// The reports of the nodes that are up.
    pub fn reports(&self, partition: PartitionId) -> impl Iterator<Item = (NodeId, &Report)> {
        self.up.iter().filter_map(move |&node| Some((node, self.status(node)?.report(partition)?)))
    }

    /// The latest placement that any node has reported.
    pub fn placement(&self, partition: PartitionId) -> Option<&Placement> {
        let statuses = self.others.values().map(|peer| &peer.status).chain([&self.own]);
        let placements = statuses.filter_map(|status| Some(&status.report(partition)?.placement));
        placements.max_by_key(|placement| placement.version())
    }

    pub fn leader(&self, partition: PartitionId) -> Option<(NodeId, &Report)> {
        let latest = self.reports(partition).max_by_key(|(_, it)| (it.placement.generation, it.leads));
        latest.filter(|(_, report)| report.leads.is_some())
    }

    /// Whether a member will never vote again: its node is forgotten, or runs without the replica.
    pub fn is_gone(&self, partition: PartitionId, placement: &Placement, member: RaftMember) -> bool {
        let Some(status) = self.status(member.node) else { return self.forgotten.contains(&member.node) };
        let is_awaited =
            placement.moving.is_some_and(|it| (it.to, it.run) == (Some(member.node), status.run));
        status.report(partition).is_none_or(|report| report.member != member.id)
            && (member.is_voter || !is_awaited)
    }

    pub fn are_all_known(&self) -> bool {
        self.others.values().all(|peer| !peer.is_reachable || peer.is_status_current)
    }

    /// Whether no node that could have newer data is out of reach.
    pub fn are_all_heard(&self) -> bool {
        let is_heard = |it: &Member| {
            it.is_replaced
                || self.status(it.node).is_some()
                || self.forgotten.contains(&it.node)
                || self.others.get(&it.node).is_some_and(|peer| peer.status.intent.is_leaving)
        };
        self.members.iter().all(is_heard)
    }

    /// For how long a node has been up, or down. For ever, if it will not come back.
    pub fn duration(&self, now: Instant, node: NodeId) -> Duration {
        let is_replaced =
            || self.up.iter().filter_map(|it| self.status(*it)).any(|it| it.replaced.contains(&node));
        if self.status(node).is_none() && (self.forgotten.contains(&node) || is_replaced()) {
            return Duration::MAX;
        }
        now.saturating_duration_since(self.others.get(&node).map_or(self.started, |peer| peer.since))
    }

    /// How far the median clock is ahead of ours. So one wrong clock among three expires nothing early.
    pub fn cluster_ahead_ms(&self) -> i64 {
        let others = self.others.values().filter(|peer| peer.is_up()).filter_map(|peer| peer.ahead_ms);
        let mut clocks: Vec<i64> = others.chain([0]).collect();
        clocks.sort_unstable();
        Some(clocks[(clocks.len() - 1) / 2])
            .filter(|ahead| ahead.unsigned_abs() > CLOCK_NOISE_MS)
            .unwrap_or(0)
    }
}

/// Beats may be this late.
const CLOCK_NOISE_MS: u64 = 5_000;
