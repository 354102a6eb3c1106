//! The other nodes and their reports. A hello is repeated until it is acknowledged; then the link is silent.

use crate::roster::Roster;
use crate::wire::{Greeting, Key, Mark, Report};
use base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Peers {
    peers: BTreeMap<NodeId, Peer>,
    /// Rises with every change, so that idle nodes need not look at the table.
    revision: u64,
    hellos: u64,
    due: BTreeSet<NodeId>,
    retry_at: Option<Instant>,
    retries: u32,
}

#[derive(Default)]
pub struct Peer {
    /// Membership lists it.
    pub is_alive: bool,
    pub is_linked: bool,
    pub report: Option<Report>,
    /// Its latest hello.
    pub heard: Key,
    /// Our latest hello that it has.
    acknowledged: u64,
    /// Our hellos up to this one are out of date.
    outdated: u64,
    witnessed: Option<Mark>,
}

impl Peer {
    /// Its report, if that was made in knowledge of our present standing.
    pub fn current(&self) -> Option<&Report> {
        self.report.as_ref().filter(|_| self.is_linked && self.acknowledged > self.outdated)
    }
}

impl Peers {
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.peers.iter().map(|(node, peer)| (*node, peer))
    }

    pub fn report(&self, node: NodeId) -> Option<&Report> {
        self.get(node)?.report.as_ref()
    }

    /// The reports of linked nodes.
    pub fn reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.iter()
            .filter(|(_, peer)| peer.is_linked)
            .filter_map(|(node, peer)| Some((node, peer.report.as_ref()?)))
    }

    pub fn is_linked(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(|peer| peer.is_linked)
    }

    /// True once the node has answered since our start, and so has reported the last mark that it saw from
    /// us.
    pub fn has_answered(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(|peer| peer.acknowledged > 0)
    }

    pub fn set_alive(&mut self, alive: impl Iterator<Item = NodeId>, roster: &Roster) {
        self.revision += 1;
        self.peers.values_mut().for_each(|peer| peer.is_alive = false);
        for node in alive {
            entry(&mut self.peers, node).into_iter().for_each(|peer| peer.is_alive = true);
        }
        self.peers.retain(|node, peer| peer.is_alive || peer.is_linked || roster.member_of(*node).is_some());
    }

    pub fn set_linked(&mut self, node: NodeId, is_linked: bool) {
        let Some(peer) = entry(&mut self.peers, node) else { return };
        peer.is_linked = is_linked;
        peer.outdated = self.hellos;
        self.revision += 1;
        self.retries = 0;
        self.due.insert(node);
    }

    pub fn witness(&mut self, node: NodeId, mark: Mark) {
        if let Some(peer) = self.peers.get_mut(&node)
            && peer.witnessed.is_none_or(|old| old.member != mark.member || old.writes < mark.writes)
        {
            peer.witnessed = Some(mark);
        }
    }

    /// Takes a hello. False when a later one came first.
    pub fn hear(
        &mut self,
        node: NodeId,
        mark: Mark,
        own_life: u64,
        greeting: &Greeting,
        report: Report,
    ) -> bool {
        let Some(peer) = entry(&mut self.peers, node) else { return false };
        let is_other_life = peer.heard.life != mark.life;
        if !is_other_life && greeting.number <= peer.heard.number {
            return false;
        }
        // Incarnations are unordered: only an answer to a new hello proves that this one is current.
        if is_other_life {
            peer.outdated = self.hellos;
        }
        if is_other_life || greeting.wants_answer {
            self.due.insert(node);
        }
        if greeting.heard.life == own_life {
            peer.acknowledged = greeting.heard.number.min(self.hellos);
        }
        peer.heard = Key { life: mark.life, number: greeting.number };
        peer.report = Some(report);
        self.revision += 1;
        self.witness(node, mark);
        true
    }

    /// Announces a change of our standing to every node.
    pub fn announce(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.outdated = self.hellos);
        self.due.extend(self.peers.keys());
        self.revision += 1;
        self.retries = 0;
    }

    /// Sends one hello that may get lost.
    pub fn tell(&mut self, node: NodeId) {
        self.due.insert(node);
    }

    /// The next hello to send. A passive node only talks to those that talked to it.
    pub fn poll(&mut self, now: Instant, is_passive: bool) -> Option<(NodeId, Greeting)> {
        loop {
            let node = self.due.pop_first()?;
            let is_wanted = |peer: &&Peer| peer.is_linked && (!is_passive || peer.report.is_some());
            let Some(peer) = self.peers.get(&node).filter(is_wanted) else { continue };
            let wants_answer = peer.current().is_none();
            if wants_answer {
                let at = now + RETRY * (1 + self.retries / 4).min(RETRY_FACTOR_MAX);
                self.retry_at = Some(self.retry_at.map_or(at, |earlier| earlier.min(at)));
            }
            self.hellos += 1;
            let Peer { heard, witnessed, .. } = *peer;
            return Some((node, Greeting { number: self.hellos, heard, wants_answer, witnessed }));
        }
    }

    pub fn timeout(&mut self, now: Instant) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.retries = self.retries.saturating_add(1);
            self.due
                .extend(self.peers.iter().filter(|(_, peer)| peer.current().is_none()).map(|(node, _)| node));
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }
}

fn entry(peers: &mut BTreeMap<NodeId, Peer>, node: NodeId) -> Option<&mut Peer> {
    (peers.len() < PEERS_MAX || peers.contains_key(&node)).then(|| peers.entry(node).or_default())
}

const PEERS_MAX: usize = 16_384;
const RETRY: Duration = Duration::from_millis(250);
const RETRY_FACTOR_MAX: u32 = 8;
