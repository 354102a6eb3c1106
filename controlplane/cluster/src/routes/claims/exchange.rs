//! Synchronizes maps between nodes: broadcasts this node's map, pulls missing parts, and compares heads
//! periodically. Sans-IO.
//!
//! Invariants: at most one pull for each owner and [`PULLS_MAX`] in all are under way, and the next part is
//! requested only after the last, so slow nodes set their own pace. Heads are hints: only parts change maps.

use crate::routes::claims::maps::{Claims, OWN, Output, ROUTES_MAX};
use crate::routes::claims::message::{Head, MESSAGE_BYTES_MAX, Message, Part, Pull};
use crate::routes::claims::owner::{Applied, Owner};
use crate::routes::claims::pulls::{PULL_TIME_MAX, PULLS_MAX, Peer};
use base::binary::RecordError;
use base::ids::NodeId;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Instant;

impl Claims {
    /// A connection to the peer's control plane is there. Messages sent over an earlier one may have been
    /// lost.
    pub fn peer_up(&mut self, now: Instant, node: NodeId) {
        if node == self.settings.node || self.admit(node).is_none() {
            return;
        }
        self.peer_down(node);
        self.exchange.peers.insert(node, Peer::default());
        self.exchange.tick_at.get_or_insert(now + self.settings.tick);
        // Nodes of version 0.1.0 cancel their calls to a data plane when they hear of a later incarnation
        // without its relay. So both are sent together.
        if let Some(part) = self.own().introduction() {
            self.send(node, Message::Part(part).encode().into());
        }
        // The peer gets the other maps from their owners. All heads on each link would make a join cost the
        // square of the cluster's size.
        let peers = &self.exchange.peers;
        let heads = self.heads(|owner| owner == node || !peers.contains_key(&owner));
        self.send(node, Message::Heads { ask: false, heads }.encode().into());
    }

    pub fn peer_down(&mut self, node: NodeId) {
        self.exchange.peers.remove(&node);
        self.exchange.pulls.retain(|_, (peer, _)| *peer != node);
        self.exchange.wanted.retain(|_, peer| *peer != node);
        if self.exchange.peers.is_empty() {
            self.exchange.tick_at = None;
        }
    }

    /// False if the node is not connected, or [`Claims::peer_up`] found no room for it.
    pub fn is_peer(&self, node: NodeId) -> bool {
        self.exchange.peers.contains_key(&node)
    }

    /// True when all claims that the peer named when it connected are known here: its own, and those of the
    /// nodes that it had no link to.
    pub fn is_synced_with(&self, node: NodeId) -> bool {
        let Some(peer) = self.exchange.peers.get(&node) else { return false };
        let owes = |head: &Head| self.known(head.owner).is_some_and(|id| self.owner(id).is_behind(head));
        peer.heads_seen && !peer.owed.iter().any(owes)
    }

    /// Takes a message of a connected peer.
    ///
    /// # Errors
    /// The message is malformed. Nothing was changed, and the link should be closed.
    pub fn receive(&mut self, now: Instant, from: NodeId, bytes: &[u8]) -> Result<(), RecordError> {
        let message = Message::decode(bytes)?;
        if !self.exchange.peers.contains_key(&from) {
            self.counts.strangers += 1;
            return Ok(());
        }
        match message {
            Message::Heads { ask, heads } => self.on_heads(now, from, ask, heads),
            Message::Pull(pull) => self.on_pull(from, &pull),
            Message::Part(part) => self.on_part(now, from, part),
        }
        Ok(())
    }

    /// Broadcasts changes of this node's map since the last broadcast.
    pub(super) fn broadcast(&mut self) {
        let head = self.own().head;
        if !self.own().is_begun() || self.announced == (head.life, head.version) {
            return;
        }
        let (life, version) = self.announced;
        let mut from = if life == head.life { version } else { 0 };
        self.announced = (head.life, head.version);
        if self.exchange.peers.is_empty() {
            return;
        }
        for _ in 0..BROADCAST_PARTS_MAX {
            let part = self.own().part(from);
            from = part.to;
            self.send_all(&Message::Part(part));
            if from == head.version {
                return;
            }
        }
        // Too much for a broadcast: peers pull the rest at their own pace.
        self.send_all(&Message::Heads { ask: false, heads: vec![head] });
    }

    /// Sends heads to the next peer.
    pub(super) fn tick(&mut self, now: Instant) {
        if self.exchange.tick_at.is_none_or(|at| now < at) {
            return;
        }
        let periods = self.by_node.len().div_ceil(TICK_HEADS) as u32;
        self.exchange.tick_at = Some(now + self.settings.tick * periods);
        if let Some(node) = self.next_peer() {
            self.exchange.last_ticked = Some(node);
            self.send_heads(node, true);
        }
    }

    /// Drops unanswered pulls; later heads trigger new ones.
    pub(super) fn expire(&mut self, now: Instant) {
        let before = self.exchange.pulls.len();
        self.exchange.pulls.retain(|_, (_, at)| now < *at + PULL_TIME_MAX);
        self.counts.pulls_expired += (before - self.exchange.pulls.len()) as u64;
        self.pull_wanted(now);
    }

    /// Requests the map of a new node, from itself or, if it is not linked, from another peer.
    pub(crate) fn ask_about(&mut self, node: NodeId) {
        let peer = if self.exchange.peers.contains_key(&node) { Some(node) } else { self.next_peer() };
        if let Some((peer, id)) = peer.zip(self.known(node)) {
            self.send_pull(peer, id);
        }
    }

    fn next_peer(&self) -> Option<NodeId> {
        let peers = &self.exchange.peers;
        let after =
            self.exchange.last_ticked.and_then(|last| peers.range(last..).find(|(node, _)| **node > last));
        after.or_else(|| peers.first_key_value()).map(|(node, _)| *node)
    }

    fn on_heads(&mut self, now: Instant, from: NodeId, ask: bool, heads: Vec<Head>) {
        let mut named = BTreeSet::new();
        let mut newer_here = false;
        let mut owed = Vec::new();
        for head in heads {
            let Some(id) = self.known(head.owner) else {
                self.counts.strangers += 1;
                continue;
            };
            named.insert(id);
            if id == OWN {
                self.check_superseded(&head);
            }
            let owner = self.owner(id);
            if id != OWN && owner.is_behind(&head) {
                self.adopt(id, &head);
                if head.version > 0 {
                    self.want(now, id, from);
                    owed.push(head);
                }
            } else {
                newer_here |=
                    owner.is_complete() && (owner.head.life, owner.head.version) > (head.life, head.version);
            }
        }
        let is_shareable = |id: &u16| !self.owner(*id).gone && self.owner(*id).is_complete();
        newer_here |= ask && self.by_node.values().any(|id| !named.contains(id) && is_shareable(id));
        if let Some(peer) = self.exchange.peers.get_mut(&from)
            && !peer.heads_seen
        {
            (peer.heads_seen, peer.owed) = (true, owed);
        }
        if ask && newer_here {
            self.send_heads(from, false);
        }
    }

    fn on_pull(&mut self, from: NodeId, pull: &Pull) {
        let Some(id) = self.known(pull.owner) else {
            self.counts.strangers += 1;
            return;
        };
        if let Some(part) = self.owner(id).supply(pull) {
            self.send(from, Message::Part(part).encode().into());
        }
    }

    fn on_part(&mut self, now: Instant, from: NodeId, part: Part) {
        let head = part.head;
        let Some(id) = self.known(head.owner) else {
            self.counts.strangers += 1;
            return;
        };
        if id == OWN {
            return self.check_superseded(&head);
        }
        if self.exchange.pulls.get(&id).is_some_and(|(peer, _)| *peer == from) {
            self.exchange.pulls.remove(&id);
        }
        self.adopt(id, &head);
        let owner = self.owner_mut(id);
        if (head.life, head.epoch) != (owner.head.life, owner.head.epoch) {
            self.counts.stale += 1;
            return self.pull_wanted(now);
        }
        let (about_at, changes) = (owner.about_at, part.entries.len() as u64);
        let applied = owner.apply(part, ROUTES_MAX);
        if owner.about_at > about_at {
            self.report_owner(id);
        }
        match applied {
            Applied::Changed { slots, reset } => {
                let behind = self.owner(id).is_behind(&head);
                self.counts.changes += changes;
                self.counts.resets += u64::from(reset);
                slots.into_iter().for_each(|slot| self.changed(id, slot));
                if behind {
                    self.want(now, id, from);
                }
            }
            Applied::Known => self.counts.stale += 1,
            Applied::Gap => {
                self.counts.gaps += 1;
                self.want(now, id, from);
            }
            Applied::Overfull => self.counts.refused += 1,
        }
        self.pull_wanted(now);
    }

    /// Switches to a later incarnation of the owner.
    fn adopt(&mut self, id: u16, head: &Head) {
        let owner = self.owner_mut(id);
        if head.life <= owner.head.life {
            return;
        }
        owner.begin(head.life, head.epoch);
        self.owners_revision += 1;
        if head.epoch.is_none() {
            self.outputs.push_back(Output::OwnerGone { node: head.owner });
        }
    }

    fn report_owner(&mut self, id: u16) {
        self.owners_revision += 1;
        let owner = self.owner(id);
        if let Some(epoch) = owner.head.epoch {
            let (node, about) = (owner.head.owner, owner.about.clone());
            self.outputs.push_back(Output::Owner { node, epoch, about });
        }
    }

    /// Another node holds a newer map of this node than it has itself, or one of another data plane with the
    /// same incarnation: after a disk was restored, numbers are used again. A greater incarnation makes this
    /// node's map current again.
    fn check_superseded(&mut self, head: &Head) {
        if head.life.control > self.life.control
            || (head.life.control == self.life.control && head.life.count > self.life.count)
        {
            self.life = head.life;
        }
        let own = self.own();
        let reused = head.life == own.head.life && head.epoch != own.head.epoch;
        if own.is_begun() && (own.is_behind(head) || reused) {
            self.counts.superseded += 1;
            self.begin_again();
        }
    }

    /// Requests the missing part of an owner's map from `peer`, now or when a pull is free.
    fn want(&mut self, now: Instant, id: u16, peer: NodeId) {
        if !self.exchange.pulls.contains_key(&id) {
            self.exchange.wanted.insert(id, peer);
            self.pull_wanted(now);
        }
    }

    fn pull_wanted(&mut self, now: Instant) {
        while self.exchange.pulls.len() < PULLS_MAX
            && let Some((id, peer)) = self.exchange.wanted.pop_first()
        {
            self.exchange.pulls.insert(id, (peer, now));
            self.send_pull(peer, id);
        }
    }

    fn send_pull(&mut self, to: NodeId, id: u16) {
        let head = self.owner(id).head;
        let pull = Pull { owner: head.owner, life: head.life, from: head.version, collected: head.collected };
        self.counts.pulls += 1;
        self.send(to, Message::Pull(pull).encode().into());
    }

    fn send_heads(&mut self, to: NodeId, ask: bool) {
        self.send(to, Message::Heads { ask, heads: self.heads(|_| true) }.encode().into());
    }

    fn heads(&self, is_wanted: impl Fn(NodeId) -> bool) -> Vec<Head> {
        let owners = self.by_node.iter().filter(|(node, _)| is_wanted(**node)).map(|(_, id)| self.owner(*id));
        owners.filter(|owner| !owner.gone && owner.is_begun()).map(Owner::public_head).collect()
    }

    fn send_all(&mut self, message: &Message) {
        let bytes = Bytes::from(message.encode());
        let peers: Vec<NodeId> = self.exchange.peers.keys().copied().collect();
        peers.into_iter().for_each(|to| self.send(to, bytes.clone()));
    }

    fn send(&mut self, to: NodeId, bytes: Bytes) {
        debug_assert!(bytes.len() <= MESSAGE_BYTES_MAX);
        self.counts.messages_sent += 1;
        self.counts.bytes_sent += bytes.len() as u64;
        self.outputs.push_back(Output::Send { to, bytes });
    }
}

/// Most parts of one broadcast; peers pull further ones.
const BROADCAST_PARTS_MAX: usize = 4;
/// With more maps than this, heads are sent less often, so that the bytes of a second stay the same.
const TICK_HEADS: usize = 64;
