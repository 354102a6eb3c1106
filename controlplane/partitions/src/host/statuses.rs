//! Tells the other nodes about this one, and notices when they fall silent.

use crate::host::Partitions;
use crate::machine::Machine;
use crate::values::Intent;
use crate::wire::{Figures, Message, Report, SETS_MAX, Status};
use base::ids::NodeId;
use std::time::{Duration, Instant};

pub struct Statuses {
    pub has_news: bool,
    /// Figures may have changed since the last status.
    pub has_figures: bool,
    figures_at: Instant,
}

impl Statuses {
    pub fn new(now: Instant) -> Self {
        Self { has_news: true, has_figures: false, figures_at: now }
    }
}

impl<M: Machine> Partitions<M> {
    pub fn set_intent(&mut self, intent: Intent) {
        if std::mem::replace(&mut self.shared.peers.own.intent, intent) != intent {
            self.statuses.has_news = true;
            self.wake_leaders();
        }
    }

    pub(super) fn announce(&mut self) {
        let (now, statuses) = (self.shared.now, &mut self.statuses);
        let has_news = std::mem::take(&mut statuses.has_news);
        if !(has_news || (statuses.has_figures && statuses.figures_at <= now)) {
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
        let mut sets = Vec::from_iter(self.sets.iter().copied());
        if self.planning.founded.is_some() {
            // A crash could still take the new set with it.
            (sets, reports) = Default::default();
        }
        let own = &mut self.shared.peers.own;
        if has_news || own.reports != reports {
            (own.sets, own.reports) = (sets, reports);
            let status = Message::Status(Box::new(own.clone()));
            self.shared.peers.broadcast(&status);
        }
        if has_news {
            self.landscape_changed();
        }
    }

    pub(super) fn send_status(&mut self, node: NodeId) {
        let status = Message::Status(Box::new(self.shared.peers.own.clone()));
        self.shared.peers.send(node, &status);
    }

    pub(super) fn take_status(&mut self, node: NodeId, status: Status) {
        let known = self.sets.len();
        self.sets.extend(status.sets.iter().take(SETS_MAX.saturating_sub(known)));
        if self.sets.len() > known {
            self.store_node_record();
        }
        if let Some(peer) = self.shared.peers.others.get_mut(&node) {
            (peer.status, peer.is_status_current) = (status, true);
        }
        self.follow_peers();
        self.landscape_changed();
    }

    pub(super) fn follow_peers(&mut self) {
        if self.shared.peers.count_up(self.shared.now) {
            self.landscape_changed();
        }
    }

    fn landscape_changed(&mut self) {
        self.clients.is_stale = true;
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
        let peers = &mut self.shared.peers;
        for peer in peers.others.values_mut() {
            if !peer.is_silent && (has_stalled || !exchange_beats(&peers.own, &peer.status)) {
                peer.heard = now;
            }
            peer.is_silent = peer.heard + timeout <= now;
        }
        self.follow_peers();
        self.shared.ahead_ms = self.shared.peers.cluster_ahead_ms();
        true
    }

    pub(super) fn send_beats(&mut self) {
        let (peers, beat) = (&mut self.shared.peers, Message::Beat { wall_ms: self.shared.wall_ms });
        for peer in peers.others.values_mut().filter(|peer| peer.is_reachable) {
            if !peer.is_status_current {
                peer.stream.send(&Message::Lost);
            } else if exchange_beats(&peers.own, &peer.status) {
                peer.stream.send(&beat);
            }
        }
    }

    pub(super) fn statuses_deadline(&self) -> Option<Instant> {
        let peers = &self.shared.peers;
        let mut reachable = peers.others.values().filter(|peer| peer.is_reachable);
        let has_beats = reachable.any(|it| !it.is_status_current || exchange_beats(&peers.own, &it.status));
        let figures = self.statuses.has_figures.then_some(self.statuses.figures_at);
        has_beats.then_some(self.shared.beat_at).into_iter().chain(figures).min()
    }
}

/// Two nodes without replicas have nothing to do with each other.
fn exchange_beats(one: &Status, other: &Status) -> bool {
    !one.reports.is_empty() || !other.reports.is_empty()
}

const FIGURES_PERIOD: Duration = Duration::from_secs(1);
