//! Nodes, clients and the schedule that moves bytes between them.

use base::ids::{Match, SnapshotVersion};
use base::uri;
use codec::transport::Framing;
use codec::wamp::Serializer;
use model::config::{SlowPolicy, SlowReceiver};
use model::metrics::Counter;
use model::snapshot::{Anonymous, Realm, Source};
use rig::client::{Client, Mark, Request};
use rig::node::{self, Node};
use rig::shards::conn_of;
use rig::wires::{Wire, Wires};
use shard::feed::FeedDown;
use shard::{ConnId, Flow, Machine, Output, SendBuf, ShardConfig};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

const TOPICS: [&str; 5] = ["a", "a.b", "a.b.c", "a.x.c", "b.b"];
const PATTERNS: [(&str, &str); 6] = [
    ("exact", "a"),
    ("exact", "a.b"),
    ("exact", "b.b"),
    ("prefix", "a.b"),
    ("wildcard", "a..c"),
    ("wildcard", ".b"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Faults {
    None,
    /// Connections are cut, and a node may die.
    Cuts,
}

struct SimClient {
    client: Client,
    node: usize,
    shard: usize,
    conn: ConnId,
    open: bool,
    paused: bool,
    sending: Option<SendBuf>,
}

/// Counts of the cases that a run exercised.
#[derive(Default, Debug)]
pub struct Tally {
    pub events: u64,
    pub results: u64,
    pub hops: u64,
    pub lost: u64,
}

impl Tally {
    pub fn add(&mut self, other: &Self) {
        self.events += other.events;
        self.results += other.results;
        self.hops += other.hops;
        self.lost += other.lost;
    }
}

pub struct World {
    rng: fastrand::Rng,
    faults: Faults,
    now: Instant,
    step: u64,
    nodes: Vec<Node>,
    sim_clients: Vec<SimClient>,
    wires: Wires,
    next_name: u64,
    hash: DefaultHasher,
}

impl World {
    pub fn new(seed: u64, faults: Faults) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let now = Instant::now();
        let (count, connections) = (rng.usize(2..=3), rng.usize(1..=2));
        let source = source();
        let node = |node| {
            let shards = rng.usize(1..=2);
            let configs = (0..shards).map(|shard| config(node, shard, shards, connections, seed)).collect();
            Node::new(node, configs, &source, now)
        };
        let nodes = (0..count).map(node).collect();
        let mut world = Self {
            rng,
            faults,
            now,
            step: 0,
            nodes,
            sim_clients: Vec::new(),
            wires: Wires::default(),
            next_name: 0,
            hash: DefaultHasher::new(),
        };
        Node::tell_peers(&mut world.nodes);
        world
    }

    pub fn steps(&mut self) -> usize {
        self.rng.usize(100..1_200)
    }

    pub fn digest(&self) -> u64 {
        self.hash.finish()
    }

    /// One random thing happens.
    pub fn step(&mut self) {
        self.step += 1;
        self.now += Duration::from_micros(self.rng.u64(0..4_000));
        match self.rng.u32(0..200) {
            0..=7 if self.sim_clients.iter().filter(|sim_client| sim_client.open).count() < 10 => {
                self.connect()
            }
            8..=59 => self.act(),
            60..=89 => {
                if let Some(at) = self.any_seat() {
                    let most = self.rng.usize(1..400);
                    self.deliver(at, most);
                }
            }
            90..=109 => {
                if let Some(at) = self.any_seat() {
                    self.finish_send(at);
                }
            }
            110..=149 => self.move_wire(),
            150..=154 => self.answer_dial(),
            155..=169 => {
                let (node, shard) = self.any_shard();
                self.nodes[node].feed(self.now, shard);
                self.drain_outputs(node, shard);
            }
            170..=189 => {
                let (node, shard) = self.any_shard();
                self.turn(node, shard);
            }
            190..=194 => self.pass_time(),
            195 if self.faults == Faults::Cuts => self.cut(),
            196 if self.faults == Faults::Cuts && self.rng.u32(0..20) == 0 => self.kill(),
            197 => {
                if let Some(at) = self.any_seat() {
                    self.disconnect(at);
                }
            }
            _ => {}
        }
    }

    fn any_shard(&mut self) -> (usize, usize) {
        let alive: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].alive).collect();
        let node = alive[self.rng.usize(0..alive.len())];
        (node, self.rng.usize(0..self.nodes[node].shards.len()))
    }

    fn any_seat(&mut self) -> Option<usize> {
        let open: Vec<usize> = (0..self.sim_clients.len()).filter(|at| self.sim_clients[*at].open).collect();
        (!open.is_empty()).then(|| open[self.rng.usize(0..open.len())])
    }

    fn connect(&mut self) {
        let framing = if self.rng.bool() { Framing::RawSocket } else { Framing::WebSocket };
        let serializer = Serializer::ALL[self.rng.usize(0..3)];
        let (node, shard) = self.any_shard();
        self.next_name += 1;
        let conn = self.nodes[node].conn(shard);
        let peer = IpAddr::V4(Ipv4Addr::LOCALHOST);
        assert!(self.nodes[node].shards[shard].accept(self.now, conn, framing as usize, peer.into()));
        let client = Client::new(self.next_name, framing, serializer);
        self.sim_clients.push(SimClient {
            client,
            node,
            shard,
            conn,
            open: true,
            paused: false,
            sending: None,
        });
    }

    /// A logged-in client does something a client may do. A procedure belongs to one node, so that no two
    /// nodes hold one registration.
    fn act(&mut self) {
        let Some(at) = self.any_seat() else { return };
        let nodes = self.nodes.len();
        let rng = &mut self.rng;
        let node = self.sim_clients[at].node;
        let client = &mut self.sim_clients[at].client;
        if client.session.is_none() || client.gone {
            return;
        }
        let procedure = |node: usize, rng: &mut fastrand::Rng| format!("p{node}.{}", rng.u32(0..2));
        match rng.u32(0..100) {
            0..=14 => {
                let (policy, uri) = PATTERNS[rng.usize(0..PATTERNS.len())];
                client.subscribe(policy, uri);
            }
            15..=17 => {
                let held: Vec<u64> = client.subscriptions.keys().copied().collect();
                if !held.is_empty() {
                    client.unsubscribe(held[rng.usize(0..held.len())]);
                }
            }
            18..=44 => {
                let padding = if rng.u32(0..10) == 0 { 9_000 } else { rng.usize(0..40) };
                client.publish(TOPICS[rng.usize(0..TOPICS.len())], rng.bool(), padding);
            }
            45..=54 => client.register(&procedure(node, rng)),
            55..=56 => {
                let held: Vec<u64> = client.registrations.keys().copied().collect();
                if !held.is_empty() {
                    client.unregister(held[rng.usize(0..held.len())]);
                }
            }
            57..=79 => client.call(&procedure(rng.usize(0..nodes), rng)),
            80..=98 => {
                if !client.invocations.is_empty() {
                    let index = rng.usize(0..client.invocations.len());
                    client.answer(index, rng.bool());
                }
            }
            _ => client.goodbye(),
        }
    }

    fn deliver(&mut self, at: usize, most: usize) {
        let sim_client = &mut self.sim_clients[at];
        if sim_client.paused || sim_client.client.outgoing.is_empty() {
            return;
        }
        let rest = sim_client.client.outgoing.split_off(most.min(sim_client.client.outgoing.len()));
        let mut bytes = std::mem::replace(&mut sim_client.client.outgoing, rest);
        let (node, shard, conn) = (sim_client.node, sim_client.shard, sim_client.conn);
        let flow = self.nodes[node].shards[shard].receive(self.now, conn, &mut bytes);
        self.sim_clients[at].paused = flow == Flow::Pause;
        self.drain_outputs(node, shard);
    }

    fn drain_outputs(&mut self, node: usize, shard: usize) {
        while let Some(output) = self.nodes[node].shards[shard].poll() {
            if self.wires.act(&mut self.nodes, (node, shard), output) {
                continue;
            }
            let conn = conn_of(&output);
            let of_conn = |sim_client: &&mut SimClient| {
                (sim_client.node, sim_client.shard, sim_client.conn) == (node, shard, conn)
            };
            let sim_client =
                self.sim_clients.iter_mut().find(of_conn).expect("outputs name connections that were opened");
            assert!(sim_client.open, "nothing is wanted of a closed connection");
            match output {
                Output::Send(_) => sim_client.sending = Some(self.nodes[node].shards[shard].take_send(conn)),
                Output::ResumeReads(_) => sim_client.paused = false,
                Output::Close(_) => {
                    sim_client.open = false;
                    sim_client.client.gone = true;
                    sim_client.sending = None;
                    self.nodes[node].release(shard, conn);
                }
                _ => {}
            }
        }
    }

    fn finish_send(&mut self, at: usize) {
        let sim_client = &mut self.sim_clients[at];
        let Some(buf) = sim_client.sending.take() else { return };
        for segment in &buf.segments {
            segment.as_slice().hash(&mut self.hash);
            sim_client.client.receive(self.step, segment.as_slice());
        }
        let (node, shard, conn) = (sim_client.node, sim_client.shard, sim_client.conn);
        self.nodes[node].shards[shard].sent(self.now, conn, buf, true);
        self.drain_outputs(node, shard);
    }

    /// Something happens on a random connection between nodes.
    fn move_wire(&mut self) {
        let busy = self.wires.busy();
        if busy.is_empty() {
            return;
        }
        let end = busy[self.rng.usize(0..busy.len())];
        let most = if self.rng.u32(0..4) == 0 { self.rng.usize(1..200) } else { usize::MAX };
        self.move_end(end, most);
    }

    fn move_end(&mut self, end: (usize, usize), most: usize) {
        let (place, sent) = self.wires.advance(&mut self.nodes, self.now, end, most);
        sent.hash(&mut self.hash);
        self.drain_outputs(place.node, place.shard);
        self.wires.sweep();
    }

    fn answer_dial(&mut self) {
        if self.wires.dials.is_empty() {
            return;
        }
        let at = self.rng.usize(0..self.wires.dials.len());
        let call = self.wires.dials.swap_remove(at);
        let target = &self.nodes[call.target];
        let refused = !target.alive || self.faults == Faults::Cuts && self.rng.u32(0..8) == 0;
        let shard = (!refused).then(|| self.rng.usize(0..target.shards.len()));
        self.wires.answer(&mut self.nodes, self.now, call, shard);
        self.drain_outputs(call.node, call.shard);
    }

    fn turn(&mut self, node: usize, shard: usize) {
        let changes = self.nodes[node].turn(self.now, shard);
        let from = self.nodes[node].id;
        if !changes.is_empty() {
            for other in (0..self.nodes.len()).filter(|other| *other != node) {
                self.nodes[other].tell_routes(from, &changes);
            }
        }
        self.drain_outputs(node, shard);
    }

    fn pass_time(&mut self) {
        for node in 0..self.nodes.len() {
            for shard in 0..self.nodes[node].shards.len() {
                if self.nodes[node].alive {
                    self.nodes[node].shards[shard].timeout(self.now);
                    self.drain_outputs(node, shard);
                }
            }
        }
    }

    fn cut(&mut self) {
        let wires = &mut self.wires.wires;
        if !wires.is_empty() {
            let at = self.rng.usize(0..wires.len());
            wires[at].cut(|coming| self.rng.usize(0..=coming));
        }
    }

    /// A node and its clients are gone; the others learn of it at different times.
    fn kill(&mut self) {
        if self.nodes.iter().filter(|node| node.alive).count() < 2 {
            return;
        }
        let (node, _) = self.any_shard();
        self.nodes[node].alive = false;
        for sim_client in self.sim_clients.iter_mut().filter(|sim_client| sim_client.node == node) {
            sim_client.open = false;
            sim_client.client.gone = true;
        }
        self.wires.kill(node, |coming| self.rng.usize(0..=coming));
        Node::tell_peers(&mut self.nodes);
        let id = self.nodes[node].id;
        self.nodes.iter_mut().for_each(|node| node.tell_gone(id));
    }

    fn disconnect(&mut self, at: usize) {
        let (node, shard, conn) =
            (self.sim_clients[at].node, self.sim_clients[at].shard, self.sim_clients[at].conn);
        self.nodes[node].shards[shard].closed(self.now, conn);
        self.drain_outputs(node, shard);
        assert!(!self.sim_clients[at].open, "a broken connection is closed");
    }

    /// Lets everything under way arrive, and every invocation be answered.
    pub fn settle(&mut self) {
        let mut quiet = 0;
        for _ in 0..20_000 {
            self.step += 1;
            self.now += Duration::from_millis(2);
            for at in 0..self.sim_clients.len() {
                if !self.sim_clients[at].open {
                    continue;
                }
                while !self.sim_clients[at].client.invocations.is_empty() && !self.sim_clients[at].client.gone
                {
                    self.sim_clients[at].client.answer(0, false);
                }
                self.deliver(at, usize::MAX);
                if self.sim_clients[at].open {
                    self.finish_send(at);
                }
            }
            for end in self.wires.busy().into_iter().rev() {
                if self.wires.is_busy(end) {
                    self.move_end(end, usize::MAX);
                }
            }
            self.answer_dial();
            for node in 0..self.nodes.len() {
                for shard in 0..self.nodes[node].shards.len() {
                    if self.nodes[node].alive {
                        self.nodes[node].feed(self.now, shard);
                        self.turn(node, shard);
                    }
                }
            }
            self.pass_time();
            quiet = if self.is_quiet() { quiet + 1 } else { 0 };
            if quiet > 3 {
                return;
            }
        }
        panic!("the world does not come to rest: {self:?}");
    }

    fn is_quiet(&self) -> bool {
        let quiet = |sim_client: &SimClient| {
            !sim_client.open
                || sim_client.sending.is_none()
                    && (sim_client.client.gone
                        || sim_client.client.outgoing.is_empty()
                            && sim_client.client.invocations.is_empty()
                            && sim_client.client.requests.is_empty())
        };
        self.sim_clients.iter().all(quiet)
            && self.nodes.iter().all(|node| !node.alive || node.is_quiet())
            && self.wires.is_quiet()
    }

    /// Nothing that was asked waits for an answer.
    pub fn check_answered(&self) {
        for sim_client in
            self.sim_clients.iter().filter(|sim_client| sim_client.open && !sim_client.client.gone)
        {
            assert!(sim_client.client.requests.is_empty(), "{:?}", sim_client.client.requests);
        }
    }

    pub fn lift_faults(&mut self) {
        self.faults = Faults::None;
        // Lanes that back off connect again.
        self.now += Duration::from_secs(3);
        self.pass_time();
    }

    /// The shards of every node have said that they reach all data planes that live, and no others.
    fn check_reached(&self) {
        let alive = || self.nodes.iter().filter(|node| node.alive);
        for node in alive() {
            let others = alive().filter(|other| other.id != node.id).map(|other| (other.id, other.epoch));
            let others: Vec<_> = others.collect();
            let mut reached = node.reached.concat();
            reached.sort_unstable();
            reached.dedup();
            assert_eq!(reached, others, "of node {}", node.id);
        }
    }

    /// With every connection there, what is published and called anywhere reaches everywhere.
    pub fn check_all_reach_all(&mut self) {
        let mut published: Vec<Mark> = Vec::new();
        let mut held: Vec<String> = Vec::new();
        let errors: Vec<usize> =
            self.sim_clients.iter().map(|sim_client| sim_client.client.errors.len()).collect();
        for sim_client in
            self.sim_clients.iter().filter(|sim_client| sim_client.open && !sim_client.client.gone)
        {
            held.extend(sim_client.client.registrations.values().cloned());
        }
        for round in 0..2 {
            for sim_client in self
                .sim_clients
                .iter_mut()
                .filter(|sim_client| sim_client.open && sim_client.client.session.is_some())
            {
                if sim_client.client.gone {
                    continue;
                }
                for topic in TOPICS {
                    published.push(sim_client.client.publish(topic, round == 1, 5));
                }
                held.iter().for_each(|procedure| sim_client.client.call(procedure));
            }
        }
        self.settle();
        self.check_answered();
        self.check_reached();
        for (sim_client, errors) in self
            .sim_clients
            .iter()
            .zip(errors)
            .filter(|(sim_client, _)| sim_client.open && !sim_client.client.gone)
        {
            assert_eq!(
                sim_client.client.errors[errors..],
                [] as [String; 0],
                "client {}",
                sim_client.client.name
            );
            for subscription in sim_client.client.subscriptions.values() {
                let policy = match subscription.policy {
                    "prefix" => Match::Prefix,
                    "wildcard" => Match::Wildcard,
                    _ => Match::Exact,
                };
                for mark in &published {
                    let due = mark.sender != sim_client.client.name
                        && uri::matches(&subscription.uri, policy, &mark.uri);
                    assert!(
                        !due || subscription.got.contains(mark),
                        "client {} misses {mark:?} on {policy:?} {}",
                        sim_client.client.name,
                        subscription.uri
                    );
                }
            }
        }
    }

    pub fn tally(&mut self) -> Tally {
        let mut tally = Tally::default();
        for sim_client in &self.sim_clients {
            tally.results += sim_client.client.answered;
            tally.events +=
                sim_client.client.subscriptions.values().map(|held| held.got.len() as u64).sum::<u64>();
        }
        let now = self.now;
        for metrics in self.nodes.iter_mut().flat_map(|node| node.metrics(now)) {
            tally.hops += metrics.get(Counter::RelayHops);
            tally.lost += metrics.get(Counter::RelayLost);
            assert_eq!(metrics.get(Counter::RelayBadFrames), 0);
        }
        tally
    }

    pub fn leave_all(&mut self) {
        for at in 0..self.sim_clients.len() {
            if self.sim_clients[at].open {
                self.disconnect(at);
            }
        }
        self.settle();
    }

    /// Everything that clients held is gone, on every shard of every node.
    pub fn check_empty(&mut self) {
        let now = self.now;
        self.nodes.iter_mut().filter(|node| node.alive).for_each(|node| node.check_empty(now));
        // A drained node keeps no connection.
        for at in 0..self.nodes.len() {
            self.nodes[at].tell(&FeedDown::Drain);
        }
        self.settle();
        let open = |wire: &Wire| wire.ends.iter().any(|end| end.open);
        assert!(!self.wires.wires.iter().any(open), "every connection was closed");
        let drained = |node: &Node| !node.alive || node.shards.iter().all(shard::Shard::is_drained);
        assert!(self.nodes.iter().all(drained));
    }
}

/// One realm, strict.
fn source() -> Source {
    let realm = Realm { strict: true, ..Realm::new("realm1", Anonymous::Anybody) };
    Source { version: SnapshotVersion(1), realms: vec![realm], ..Source::default() }
}

fn config(node: usize, shard: usize, shards: usize, connections: usize, seed: u64) -> ShardConfig {
    let mut config = node::config(node, shard, shards, seed);
    config.slow_receiver =
        SlowReceiver { policy: SlowPolicy::DropOldest, queue_max: 64 << 20, ..SlowReceiver::default() };
    if let Some(relay) = &mut config.relay {
        relay.connections = connections;
        // Lanes stay open, close at nearly every chance, or as by default.
        relay.idle_timeout =
            [Duration::ZERO, Duration::from_nanos(1), relay.idle_timeout][(seed % 3) as usize];
    }
    config
}

/// Requests that stay open are named in failures.
impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let open: Vec<&Request> =
            self.sim_clients.iter().flat_map(|sim_client| sim_client.client.requests.values()).collect();
        write!(f, "step {} open requests {open:?} dials {:?}", self.step, self.wires.dials)
    }
}
