//! Tells the other nodes about this one, and notices when they fall silent.
//!
//! Nodes that share a partition are *partners*. In a large cluster only they exchange beats and figures at
//! the full rate, so an idle node sends about as much among 500 nodes as among 10.

use crate::host::Partitions;
use crate::ids::Set;
use crate::machine::Machine;
use crate::values::{Intent, Tenants};
use crate::wire::{Figures, Message, Report, SETS_MAX, Status, TENANTS_MAX};
use base::ids::NodeId;
use std::time::{Duration, Instant};

pub struct Statuses {
    pub has_news: bool,
    /// Figures may have changed since the last status.
    pub has_figures: bool,
    /// Rises when members or statuses change, apart from the figures.
    pub revision: u64,
    /// This node's status as its partners have it.
    told: Status,
    figures_at: Instant,
    /// The other nodes have older figures than the partners, and get the new ones at `spread_at`.
    are_others_behind: bool,
    spread_at: Option<Instant>,
}

impl Statuses {
    pub fn new(now: Instant) -> Self {
        Self {
            has_news: true,
            has_figures: false,
            revision: 0,
            told: Status::default(),
            figures_at: now,
            are_others_behind: false,
            spread_at: None,
        }
    }
}

impl<M: Machine> Partitions<M> {
    pub fn set_intent(&mut self, intent: Intent) {
        if std::mem::replace(&mut self.shared.peers.own.intent, intent) != intent {
            self.statuses.has_news = true;
            self.wake_leaders();
        }
    }

    /// Asks for a set for each of these tags.
    pub fn set_wanted_tags(&mut self, mut tags: Vec<String>) {
        tags.truncate(SETS_MAX);
        self.statuses.has_news |= self.shared.peers.own.wanted_tags != tags;
        self.shared.peers.own.wanted_tags = tags;
    }

    /// Stores them, and tells the other nodes. Too many count as unknown.
    pub fn set_tenants(&mut self, tenants: Tenants) {
        let tenants = (tenants.len() <= TENANTS_MAX).then_some(tenants);
        if self.tenants != tenants {
            self.tenants = tenants;
            self.store_node_record();
        }
    }

    pub(super) fn announce(&mut self) {
        let (now, statuses) = (self.shared.now, &mut self.statuses);
        let has_news = std::mem::take(&mut statuses.has_news);
        let is_spread_due = statuses.spread_at.is_some_and(|at| at <= now);
        if !(has_news || is_spread_due || (statuses.has_figures && statuses.figures_at <= now)) {
            return;
        }
        (statuses.has_figures, statuses.figures_at) = (false, now + FIGURES_PERIOD);
        let repairing = self.damaged.iter().filter_map(|(&partition, damaged)| {
            let (member, placement) = damaged.member.clone()?;
            Some(Report {
                partition,
                member,
                placement,
                leads: None,
                is_repairing: true,
                figures: Figures::default(),
            })
        });
        let mut reports: Vec<_> =
            self.replicas.values().map(|replica| replica.report()).chain(repairing).collect();
        reports.sort_unstable_by_key(|report| report.partition);
        reports.retain(|report| self.planning.founded.is_none_or(|(set, _)| set != report.partition.set()));
        self.shared.peers.own.tenants = self.tenants.as_ref().filter(|_| !reports.is_empty()).cloned();
        self.shared.peers.own.reports = reports;
        self.list_sets();
        let (peers, statuses) = (&mut self.shared.peers, &mut self.statuses);
        if peers.own != statuses.told || is_spread_due {
            let before = std::mem::replace(&mut statuses.told, peers.own.clone());
            let status = Message::Status(Box::new(peers.own.clone()));
            statuses.are_others_behind = !has_news && !is_spread_due && peers.up.len() > SMALL_CLUSTER_NODES;
            if statuses.are_others_behind {
                peers.partners().into_iter().for_each(|node| peers.send(node, &status));
                let mut pairs = before
                    .reports
                    .iter()
                    .zip(&peers.own.reports)
                    .map(|(old, new)| (&old.figures, &new.figures));
                if pairs.any(|(old, new)| old.bytes != new.bytes || old.lags != new.lags) {
                    statuses.spread_at.get_or_insert(now + SPREAD_PERIOD);
                }
            } else {
                peers.broadcast(&status);
                statuses.spread_at = None;
            }
        }
        // The others need the end of a log only to pick a survivor.
        if statuses.are_others_behind
            && peers.own.reports.iter().any(|it| peers.leader(it.partition).is_none())
        {
            statuses.spread_at = Some(now);
        }
        if has_news {
            self.clients.is_stale = true;
            self.landscape_changed();
        }
    }

    /// Leaves out a new set that a crash could still take with it.
    fn list_sets(&mut self) {
        let stored =
            self.sets.iter().filter(|(id, _)| self.planning.founded.is_none_or(|(set, _)| set != **id));
        self.shared.peers.own.sets = stored.map(|(&id, tag)| Set { id, tag: tag.clone() }).collect();
    }

    pub(super) fn send_status(&mut self, node: NodeId) {
        self.shared.peers.send(node, &Message::Status(Box::new(self.statuses.told.clone())));
    }

    pub(super) fn take_status(&mut self, node: NodeId, status: Status) {
        let mut has_learned = false;
        for Set { id, tag } in &status.sets {
            // A node whose record was damaged has lost the tags.
            let is_better = |known: &String| known.is_empty() && !tag.is_empty();
            if self.sets.get(id).map_or(self.sets.len() < SETS_MAX, is_better) {
                self.sets.insert(*id, tag.clone());
                has_learned = true;
            }
        }
        if has_learned {
            self.store_node_record();
            self.list_sets();
        }
        let Some(peer) = self.shared.peers.others.get_mut(&node) else { return };
        let mut before = std::mem::replace(&mut peer.status, status);
        peer.is_status_current = true;
        let pairs = before.reports.iter_mut().zip(&peer.status.reports);
        pairs.for_each(|(old, new)| old.figures.clone_from(&new.figures));
        self.clients.is_stale |= before.reports != peer.status.reports;
        if before != peer.status {
            self.landscape_changed();
        }
        self.follow_peer(node);
    }

    pub(super) fn follow_peer(&mut self, node: NodeId) {
        let were_all_known = self.shared.peers.are_all_known();
        if self.shared.peers.follow(self.shared.now, node)
            || were_all_known != self.shared.peers.are_all_known()
        {
            self.clients.is_stale |= self.shared.peers.holders.contains(&node);
            self.landscape_changed();
        }
    }

    fn landscape_changed(&mut self) {
        self.statuses.revision += 1;
        self.plan_soon();
        self.wake_leaders();
    }

    /// Moves the time of the next heartbeats on. Returns whether the last ones are due.
    pub(super) fn beat(&mut self) -> bool {
        let (now, timeout) = (self.shared.now, self.shared.settings.election_timeout);
        if now < self.shared.beat_at {
            return false;
        }
        // The frames of the others still wait in the sockets.
        let has_stalled = self.shared.beat_at + timeout / 2 < now;
        self.shared.beat_at = now + self.shared.settings.heartbeat();
        let (peers, mut changed) = (&mut self.shared.peers, Vec::new());
        for (&node, peer) in &mut peers.others {
            if !peer.is_silent && (has_stalled || !exchange_beats(&peers.own, &peer.status)) {
                peer.heard = now;
            }
            let is_silent = peer.heard + timeout + timeout / 2 * u32::from(peer.pause - 1) <= now;
            changed.extend((std::mem::replace(&mut peer.is_silent, is_silent) != is_silent).then_some(node));
        }
        changed.into_iter().for_each(|node| self.follow_peer(node));
        self.shared.ahead_ms = self.shared.peers.cluster_ahead_ms();
        true
    }

    pub(super) fn send_beats(&mut self) {
        let (peers, wall_ms, mut due) = (&mut self.shared.peers, self.shared.wall_ms, Vec::new());
        let (partners, nodes) = (peers.partners(), peers.up.len());
        let slow = if nodes <= SMALL_CLUSTER_NODES {
            1
        } else {
            u8::try_from(nodes / SLOW_BEATS).unwrap_or(u8::MAX)
        };
        for (&node, peer) in peers.others.iter_mut().filter(|(_, peer)| peer.is_reachable) {
            let pause = if partners.contains(&node) { 1 } else { slow };
            peer.beat_in = peer.beat_in.min(pause).saturating_sub(1);
            if !peer.is_status_current {
                due.push((node, Message::Lost));
            } else if (peer.beat_in == 0 || peer.needs_beat) && exchange_beats(&peers.own, &peer.status) {
                peer.beat_in = pause;
                due.push((node, Message::Beat { wall_ms, pause }));
            }
        }
        due.into_iter().for_each(|(node, message)| peers.send(node, &message));
    }

    pub(super) fn statuses_deadline(&self) -> Option<Instant> {
        let (peers, Statuses { has_figures, figures_at, spread_at, .. }) =
            (&self.shared.peers, &self.statuses);
        let has_replicas = !peers.own.reports.is_empty() || !peers.holders.is_empty();
        let has_beats = !peers.are_all_known() || (has_replicas && !peers.others.is_empty());
        [has_beats.then_some(self.shared.beat_at), has_figures.then_some(*figures_at), *spread_at]
            .into_iter()
            .flatten()
            .min()
    }
}

/// Two nodes without replicas have nothing to do with each other.
fn exchange_beats(one: &Status, other: &Status) -> bool {
    !one.reports.is_empty() || !other.reports.is_empty()
}

const FIGURES_PERIOD: Duration = Duration::from_secs(1);
const SPREAD_PERIOD: Duration = Duration::from_secs(5);
/// Up to this size, all nodes are treated as partners.
const SMALL_CLUSTER_NODES: usize = 8;
/// Beats in one heartbeat period to nodes that are no partners, on average.
const SLOW_BEATS: usize = 4;
