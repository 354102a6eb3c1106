//! The other nodes, and what the statuses of all nodes say together.

use crate::ids::PartitionId;
use crate::placement::Placement;
use crate::stream::Stream;
use crate::values::Member;
use crate::wire::{Message, Report, Status};
use base::ids::NodeId;
use bytes::Bytes;
use consensus::engine::RaftMember;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub struct Peers {
    pub node: NodeId,
    pub own: Status,
    pub started: Instant,
    pub members: Vec<Member>,
    /// Nodes that an operator has declared gone for good.
    pub forgotten: BTreeSet<NodeId>,
    pub others: BTreeMap<NodeId, Peer>,
    /// The nodes that are up, this one included, in order.
    pub up: Vec<NodeId>,
    /// The others whose last status has a replica.
    pub holders: BTreeSet<NodeId>,
    /// The others that are reachable, and whose status is not current.
    unknown: BTreeSet<NodeId>,
    /// The others with messages or frames to send.
    sending: Vec<NodeId>,
    /// The greatest number of a frame to a node that was dropped from `others`.
    sent_max: u64,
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
    /// Heartbeat periods: between its beats, and until our next beat to it.
    pub pause: u8,
    pub beat_in: u8,
    /// Messages have gone to it since our last beat. Only a later frame shows their loss.
    pub needs_beat: bool,
    is_sending: bool,
}

impl Peer {
    fn new(now: Instant, stream: Stream) -> Self {
        let (is_reachable, is_status_current, is_silent) = Default::default();
        Self {
            stream,
            is_reachable,
            status: Status::default(),
            is_status_current,
            is_silent,
            heard: now,
            since: now,
            ahead_ms: None,
            pause: 1,
            beat_in: 0,
            needs_beat: false,
            is_sending: false,
        }
    }

    fn is_up(&self) -> bool {
        self.is_reachable && self.is_status_current && !self.is_silent
    }
}

impl Peers {
    pub fn new(node: NodeId, own: Status, started: Instant, forgotten: BTreeSet<NodeId>) -> Self {
        let (members, others, holders, unknown, sending, sent_max) = Default::default();
        Self {
            node,
            own,
            started,
            members,
            forgotten,
            others,
            up: vec![node],
            holders,
            unknown,
            sending,
            sent_max,
        }
    }

    pub fn entry(&mut self, now: Instant, node: NodeId) -> &mut Peer {
        self.others.entry(node).or_insert_with(|| Peer::new(now, Stream::after(self.sent_max + 1)))
    }

    /// Brings the indexes up to date after a change of a peer. Returns whether it has come up or gone down.
    pub fn follow(&mut self, now: Instant, node: NodeId) -> bool {
        let Some(peer) = self.others.get_mut(&node) else { return false };
        let is_unknown = peer.is_reachable && !peer.is_status_current;
        for (index, is_in) in
            [(&mut self.unknown, is_unknown), (&mut self.holders, !peer.status.reports.is_empty())]
        {
            let _ = if is_in { index.insert(node) } else { index.remove(&node) };
        }
        match (self.up.binary_search(&node), peer.is_up()) {
            (Err(at), true) => self.up.insert(at, node),
            (Ok(at), false) => _ = self.up.remove(at),
            _ => return false,
        }
        peer.since = now;
        true
    }

    /// Drops the nodes that are no members any more, unless a partition still has to do with them.
    pub fn drop_strangers(&mut self) {
        let members: BTreeSet<_> = self.members.iter().map(|member| member.node).collect();
        let matters = |node: NodeId, report: &Report| {
            let version = report.placement.version();
            self.reports(report.partition).all(|(_, it)| it.placement.version() < version)
                || self.placement(report.partition).is_some_and(|it| it.roster.member_of(node).is_some())
        };
        let is_stranger = |(node, peer): &(&NodeId, &Peer)| {
            !peer.is_reachable
                && !members.contains(*node)
                && !peer.status.reports.iter().any(|it| matters(**node, it))
        };
        for node in self.others.iter().filter(is_stranger).map(|(node, _)| *node).collect::<Vec<_>>() {
            self.holders.remove(&node);
            self.sent_max = self.sent_max.max(self.others.remove(&node).map_or(0, |peer| peer.stream.sent()));
        }
    }

    pub fn drop_all(&mut self) {
        (self.others, self.holders, self.unknown, self.sending) = Default::default();
        self.up = vec![self.node];
    }

    pub fn send(&mut self, to: NodeId, message: &Message) {
        if let Some(peer) = self.others.get_mut(&to).filter(|peer| peer.is_reachable) {
            peer.stream.send(message);
            peer.needs_beat = !matches!(message, Message::Beat { .. });
            self.sending.extend((!std::mem::replace(&mut peer.is_sending, true)).then_some(to));
        }
    }

    pub fn broadcast(&mut self, message: &Message) {
        self.others.keys().copied().collect::<Vec<_>>().into_iter().for_each(|node| self.send(node, message));
    }

    /// Offers each node's frames to `send` until it refuses one. Returns whether any are left.
    pub fn transmit(&mut self, epoch: u64, mut send: impl FnMut(NodeId, Bytes) -> bool) -> bool {
        self.sending.retain(|&node| {
            let Some(peer) = self.others.get_mut(&node) else { return false };
            peer.stream.seal(epoch);
            peer.is_sending = peer.stream.transmit(|frame| send(node, frame));
            peer.is_sending
        });
        !self.sending.is_empty()
    }

    /// The nodes with which this one shares a partition.
    pub fn partners(&self) -> BTreeSet<NodeId> {
        self.own.reports.iter().flat_map(|report| report.placement.others(self.node)).collect()
    }

    /// The nodes that are up and on which a set with this tag belongs, in order.
    pub fn suited(&self, tag: &str) -> impl Iterator<Item = (NodeId, &Status)> {
        let statuses = self.up.iter().filter_map(|&node| Some((node, self.status(node)?)));
        statuses.filter(move |(_, status)| status.suits(tag))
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
        // In the same order on every node, so that all break ties alike.
        let nodes =
            self.holders.range(..self.node).chain([&self.node]).chain(self.holders.range(self.node..));
        nodes.filter_map(move |&node| Some((node, self.status(node)?.report(partition)?)))
    }

    /// The latest placement that any node has reported.
    pub fn placement(&self, partition: PartitionId) -> Option<&Placement> {
        let statuses =
            self.holders.iter().filter_map(|node| Some(&self.others.get(node)?.status)).chain([&self.own]);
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
        self.unknown.is_empty()
    }

    /// Whether no node that could have newer data is out of reach.
    pub fn are_all_heard(&self) -> bool {
        let has_no_data = |it: &Status| it.intent.is_leaving || (!it.suits("") && it.reports.is_empty());
        let is_heard = |it: &Member| {
            it.is_replaced
                || self.status(it.node).is_some()
                || self.forgotten.contains(&it.node)
                || self.others.get(&it.node).is_some_and(|peer| has_no_data(&peer.status))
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
