//! The nodes, the network between them, and time.

use crate::node::{Node, address, place};
use base::ids::{Match, NodeId, RealmId, RouteKind};
use bytes::Bytes;
use cluster::Output;
use cluster::links::Channel;
use cluster::routes::claims::RouteKey;
use cluster::swim::{self, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use store::db::memory::Memory;
use uuid::Uuid;

pub struct World {
    pub now: Instant,
    /// Messages and bytes, by kind.
    pub sent: BTreeMap<&'static str, (u64, u64)>,
    /// Times that a running node was declared down.
    pub false_deaths: usize,
    began: Instant,
    wall_ms: Arc<AtomicU64>,
    rng: fastrand::Rng,
    disks: Vec<Memory>,
    nodes: Vec<Option<Node>>,
    ids: Vec<NodeId>,
    places: BTreeMap<NodeId, usize>,
    /// Each with its node.
    events: BTreeMap<(Instant, u64), (usize, Event)>,
    /// Numbers events and epochs.
    serial: u64,
}

enum Event {
    Timer,
    Datagram(usize, Vec<u8>),
    Frame(usize, Channel, Bytes),
    /// The handshake with this node ends.
    Dialled(usize),
}

impl World {
    pub fn new(size: usize) -> Self {
        let now = Instant::now();
        Self {
            now,
            sent: BTreeMap::new(),
            false_deaths: 0,
            began: now,
            wall_ms: Arc::new(WALL_MS.into()),
            rng: fastrand::Rng::with_seed(1),
            disks: (0..size).map(|_| Memory::default()).collect(),
            nodes: (0..size).map(|_| None).collect(),
            ids: vec![NodeId::default(); size],
            places: BTreeMap::new(),
            events: BTreeMap::new(),
            serial: 0,
        }
    }

    pub fn start(&mut self, at: usize) {
        self.serial += 1;
        let node = Node::start(self.now, at, self.serial, &self.disks[at], Arc::clone(&self.wall_ms));
        self.ids[at] = node.id;
        self.places.insert(node.id, at);
        self.nodes[at] = Some(node);
        self.drain(at);
    }

    /// The machine falls silent. The others keep their ends of its links.
    pub fn crash(&mut self, at: usize) {
        self.nodes[at] = None;
    }

    pub fn subscribe(&mut self, at: usize) {
        let (realm, uri) = (RealmId::of("realm1"), "com.example.news".into());
        let key = RouteKey { realm, uri, kind: RouteKind::Topic, policy: Match::Exact };
        let node = self.nodes[at].as_mut().expect("it runs");
        node.coordinator().claimed(self.now, self.wall_ms.load(Relaxed), [(key, true)]);
        self.drain(at);
    }

    pub fn running(&self) -> usize {
        self.nodes.iter().flatten().count()
    }

    /// All running nodes are ready, linked to each other, and send to each other only.
    pub fn is_formed(&self) -> bool {
        let others = self.running() - 1;
        let is_whole = |node: &Node| [node.alive.len(), node.linked.len(), node.peers] == [others; 3];
        self.nodes.iter().flatten().all(|node| is_whole(node) && node.coordinator.waiting().is_none())
    }

    pub fn all_route_to(&self, at: usize) -> bool {
        let id = self.nodes[at].as_ref().expect("it runs").id;
        let knows = |node: &Node| node.coordinator.claims().routes().any(|(owner, _)| owner == id);
        self.nodes.iter().flatten().all(|node| node.id == id || knows(node))
    }

    /// # Panics
    /// If that takes longer than [`PATIENCE`].
    pub fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = self.now + PATIENCE;
        while !is_done(self) {
            assert!(self.now < end, "the cluster does not get there");
            self.advance(Duration::from_millis(10));
        }
    }

    pub fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((now, _), (at, event)) = entry.remove_entry();
            self.now = now;
            self.wall_ms.store(WALL_MS + (now - self.began).as_millis() as u64, Relaxed);
            self.handle(at, event);
        }
        self.now = end;
    }

    fn handle(&mut self, at: usize, event: Event) {
        let (now, Some(node)) = (self.now, &mut self.nodes[at]) else { return };
        match event {
            Event::Timer if node.wake_at.take_if(|at| *at == now).is_some() => node.timeout(now),
            Event::Datagram(from, packet) => node.swim.datagram(now, address(from), &packet),
            Event::Frame(from, channel, body) if node.linked.contains(&from) => {
                let id = self.ids[from];
                match channel {
                    Channel::Swim => node.swim.linked(now, Uuid::from_bytes(id.0), address(from), &body),
                    _ => node.coordinator().frame(now, id, channel, &body),
                }
            }
            Event::Dialled(other) => return self.link(at, other),
            Event::Timer | Event::Frame(..) => return,
        }
        self.drain(at);
    }

    fn link(&mut self, one: usize, other: usize) {
        let Ok([Some(a), Some(b)]) = self.nodes.get_disjoint_mut([one, other]) else { return };
        if a.alive.contains(&other) && b.alive.contains(&one) && a.linked.insert(other) {
            b.linked.insert(one);
            a.coordinator().peer_up(self.now, self.ids[other]);
            b.coordinator().peer_up(self.now, self.ids[one]);
            [one, other].into_iter().for_each(|at| self.drain(at));
        }
    }

    /// Carries out the outputs of a node, and sets its timer.
    fn drain(&mut self, at: usize) {
        let Some(mut node) = self.nodes[at].take() else { return };
        self.drain_membership(at, &mut node);
        while let Some(output) = node.coordinator.poll() {
            match output {
                Output::Send { to, channel, bytes } => self.frame(at, &node, to, channel, bytes),
                Output::Store { token, task } => {
                    let done = task.perform(&mut node.worker, self.now);
                    node.coordinator().stored(self.now, token, done);
                }
                Output::Peers(peers) => node.peers = peers.len(),
                Output::Close { peer } => panic!("node {at} finds fault with {peer}"),
                _ => {}
            }
        }
        let deadline = node.deadline().map(|due| due.max(self.now));
        if let Some(due) = deadline.filter(|due| node.wake_at.is_none_or(|set| *due < set)) {
            node.wake_at = Some(due);
            self.schedule(due - self.now, at, Event::Timer);
        }
        self.nodes[at] = Some(node);
    }

    fn drain_membership(&mut self, at: usize, node: &mut Node) {
        let mut changed = BTreeSet::new();
        while let Some(output) = node.swim.poll() {
            match output {
                swim::Output::Send { to, packet } => {
                    self.count("membership", packet.len());
                    let delay = DELAY.mul_f64(0.5 + self.rng.f64());
                    if self.rng.f64() >= DATAGRAM_LOSS {
                        self.schedule(delay, place(to), Event::Datagram(at, packet));
                    }
                }
                swim::Output::Fallback { node: to, packet } => {
                    self.frame(at, node, NodeId(to.into_bytes()), Channel::Swim, packet.into());
                }
                swim::Output::Change(swim::Change { member, .. }) => {
                    let other = place(member.identity.address);
                    let runs = self.nodes[other].as_ref().is_some_and(|it| it.epoch == member.identity.epoch);
                    self.false_deaths += usize::from(runs && member.state == State::Down);
                    changed.insert((other, member.identity.id(), member.state.is_alive()));
                }
                _ => {}
            }
        }
        if !changed.is_empty() {
            let members: Vec<_> = node.swim.members().cloned().collect();
            node.coordinator().members(self.now, &members);
        }
        for (other, id, is_alive) in changed {
            if is_alive && node.alive.insert(other) {
                self.schedule(4 * DELAY, at, Event::Dialled(other));
            } else if !is_alive && node.alive.remove(&other) && node.linked.remove(&other) {
                node.coordinator().peer_down(self.now, id);
            }
        }
    }

    fn frame(&mut self, from: usize, node: &Node, to: NodeId, channel: Channel, body: Bytes) {
        let to = self.places[&to];
        if node.linked.contains(&to) {
            self.count(if channel == Channel::Swim { "membership" } else { channel.name() }, body.len());
            self.schedule(DELAY, to, Event::Frame(from, channel, body));
        }
    }

    fn count(&mut self, kind: &'static str, bytes: usize) {
        let sent = self.sent.entry(kind).or_default();
        *sent = (sent.0 + 1, sent.1 + bytes as u64);
    }

    fn schedule(&mut self, delay: Duration, at: usize, event: Event) {
        self.serial += 1;
        self.events.insert((self.now + delay, self.serial), (at, event));
    }
}

/// From one node to another.
const DELAY: Duration = Duration::from_millis(1);
const DATAGRAM_LOSS: f64 = 0.01;
const PATIENCE: Duration = Duration::from_secs(300);
/// Milliseconds since 1970 when a run begins. In the first hour the horizon of deletions stands still, so its
/// hourly step does not fall into a phase.
const WALL_MS: u64 = 600_000;
