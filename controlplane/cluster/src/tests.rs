//! Seeded single-threaded simulation of connected machines with in-memory stores.

mod reachability;

use super::*;
use crate::coordinator::DATA_PLANE_GRACE;
use crate::joining::LINK_WAIT_MAX;
use crate::links::Channel;
use crate::members::tests::member;
use crate::routes::claims::{About, RouteKey};
use crate::swim::State;
use base::ids::{BootEpoch, Match, NodeId, RealmId, RouteKind};
use bytes::Bytes;
use model::config::Config;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use store::db::Sources;
use store::db::memory::Memory;
use store::db::task::Token;
use store::db::worker::Worker;
use store::replica::objects::Objects;
use store::value::Kind;

const WALL_MS: u64 = 1_700_000_000_000;

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn id(node: usize) -> NodeId {
    NodeId([node as u8 + 1; 16])
}

struct World {
    now: Instant,
    start: Instant,
    rng: fastrand::Rng,
    wall_ms: Arc<AtomicU64>,
    nodes: Vec<One>,
    frames: BTreeMap<(Instant, u64), (usize, usize, Channel, Bytes)>,
    numbers: u64,
    links: BTreeSet<(usize, usize)>,
}

struct One {
    machine: Coordinator,
    worker: Worker,
    realms: BTreeMap<String, Option<Vec<u8>>>,
    routes: BTreeSet<(NodeId, String)>,
    peers: Vec<NodeId>,
    watched: Vec<NodeId>,
    stored: Vec<Token>,
    joined: Option<(Instant, Vec<NodeId>)>,
    revoked: Vec<String>,
    notices: Vec<Notice>,
}

/// The data plane of a node that has had so many.
fn life(node: usize, epoch: u64) -> BootEpoch {
    BootEpoch(node as u64 * 100 + epoch)
}

impl World {
    fn new(seed: u64, nodes: usize) -> Self {
        Self::with_rate(seed, nodes, Config::default().aae.exchange_rate)
    }

    /// `rate`: `aae.exchange_rate`.
    fn with_rate(seed: u64, nodes: usize, rate: u64) -> Self {
        let start = Instant::now();
        let wall_ms = Arc::new(AtomicU64::new(WALL_MS));
        let one = |node| {
            let mut settings = settings(node, seed);
            settings.aae.exchange_rate = rate;
            let machine = Coordinator::new(start, settings);
            let worker = worker(node, seed, &wall_ms);
            One {
                machine,
                worker,
                realms: BTreeMap::new(),
                routes: BTreeSet::new(),
                peers: vec![],
                watched: vec![],
                stored: vec![],
                joined: None,
                revoked: vec![],
                notices: vec![],
            }
        };
        Self {
            now: start,
            start,
            rng: fastrand::Rng::with_seed(seed),
            nodes: (0..nodes).map(one).collect(),
            wall_ms: wall_ms.clone(),
            frames: BTreeMap::new(),
            numbers: 0,
            links: BTreeSet::new(),
        }
    }

    /// All nodes live, are linked and have joined, each with a data plane.
    fn joined(seed: u64, nodes: usize) -> Self {
        let mut world = Self::new(seed, nodes);
        world.join();
        world
    }

    fn join(&mut self) {
        let nodes = self.nodes.len();
        (0..nodes).for_each(|node| self.data_plane(node, 1));
        self.tell_members(&vec![State::Alive; nodes]);
        for a in 0..nodes {
            (a + 1..nodes).for_each(|b| self.link(a, b));
        }
        self.run(secs(5));
        assert!(self.nodes.iter().all(|node| node.machine.waiting().is_none()));
    }

    /// Puts so many records of a kilobyte on a node's disk behind its machine's back: only an exchange finds
    /// them.
    fn hide(&mut self, node: usize, records: usize) {
        for key in 0..records {
            let bytes = Some(vec![node as u8; 1_000]);
            self.nodes[node].worker.put(Kind::Realm, &format!("hidden{node}.{key}"), bytes).unwrap();
        }
    }

    /// Gives one node what another has, at once.
    fn copy(&mut self, from: usize, to: usize) {
        let mut records = vec![];
        let mut found = |_: &_, _, record: &[u8]| {
            records.push(record.to_vec());
            std::ops::ControlFlow::Continue(())
        };
        self.nodes[from].worker.walk(&[0; 32], &mut found).unwrap();
        records.chunks(256).for_each(|records| _ = self.nodes[to].worker.merge(records));
    }

    fn are_equal(&self) -> bool {
        let digest = |node: &One| node.worker.tree().roots().to_vec();
        self.nodes.iter().all(|node| digest(node) == digest(&self.nodes[0]))
    }

    /// Every node sees every other one like this.
    fn tell_members(&mut self, states: &[State]) {
        let now = self.now;
        for node in 0..self.nodes.len() {
            let others = (0..states.len()).filter(|other| *other != node);
            let members: Vec<_> =
                others.map(|other| member(other as u8 + 1, 1, states[other], now)).collect();
            self.nodes[node].machine.members(now, &members);
            self.drain(node);
        }
    }

    fn link(&mut self, a: usize, b: usize) {
        if self.links.insert((a.min(b), a.max(b))) {
            for (one, other) in [(a, b), (b, a)] {
                self.nodes[one].machine.peer_up(self.now, id(other));
                self.drain(one);
            }
        }
    }

    fn unlink(&mut self, a: usize, b: usize) {
        let pair = (a.min(b), a.max(b));
        if self.links.remove(&pair) {
            self.frames.retain(|_, (from, to, ..)| (*from.min(to), *from.max(to)) != pair);
            for (one, other) in [(a, b), (b, a)] {
                self.nodes[one].machine.peer_down(self.now, id(other));
                self.drain(one);
            }
        }
    }

    fn data_plane(&mut self, node: usize, epoch: u64) {
        let about = About { relay: format!("127.0.0.1:{node}"), shards: 1 };
        self.nodes[node].machine.data_plane(self.now, life(node, epoch), about);
        self.nodes[node].machine.claims_complete(self.now);
        self.drain(node);
    }

    /// A node's data plane is connected to these.
    fn reach(&mut self, node: usize, reached: &[(NodeId, BootEpoch)]) {
        self.nodes[node].machine.reached(self.now, reached);
        self.drain(node);
        self.run(ms(10));
    }

    fn claim(&mut self, node: usize, kind: RouteKind, uri: &str, present: bool) {
        let key = RouteKey { realm: RealmId(1), uri: uri.into(), kind, policy: Match::Exact };
        let wall_ms = self.wall_ms.load(Relaxed);
        self.nodes[node].machine.claimed(self.now, wall_ms, [(key, present)]);
        self.drain(node);
    }

    fn put(&mut self, node: usize, key: &str, bytes: Option<&[u8]>) -> Token {
        let token = self.nodes[node].machine.put(Kind::Realm, key, bytes.map(<[u8]>::to_vec));
        self.drain(node);
        token
    }

    fn drain(&mut self, index: usize) {
        while let Some(output) = self.nodes[index].machine.poll() {
            let node = &mut self.nodes[index];
            match output {
                Output::Send { to, channel, bytes } => {
                    let to = usize::from(to.0[0]) - 1;
                    if self.links.contains(&(index.min(to), index.max(to))) {
                        self.numbers += 1;
                        let at = self.now + ms(self.rng.u64(1..3));
                        // As on a link, frames of a pair stay in order.
                        let last = self.frames.iter().filter(|(_, frame)| (frame.0, frame.1) == (index, to));
                        let at = last.map(|((at, _), _)| *at).max().map_or(at, |last| last.max(at));
                        self.frames.insert((at, self.numbers), (index, to, channel, bytes));
                    }
                }
                Output::Store { token, task } => {
                    let done = task.perform(&mut node.worker, self.now);
                    node.machine.stored(self.now, token, done);
                }
                Output::Put { token, result } => {
                    result.unwrap();
                    node.stored.push(token);
                }
                Output::Reset => panic!("nobody was away for that long"),
                Output::Object(object) => {
                    let value = object.resolved().and_then(|value| value.bytes);
                    node.realms.insert(object.key, value);
                }
                Output::Peers(peers) => {
                    node.peers = peers.into_iter().map(|peer| peer.node).collect();
                }
                Output::Watch(peers) => {
                    node.watched = peers.into_iter().map(|peer| peer.node).collect();
                }
                Output::Routes(changes) => {
                    for change in changes {
                        let route = (change.node, change.uri);
                        let news = if change.wanted {
                            node.routes.insert(route)
                        } else {
                            node.routes.remove(&route)
                        };
                        assert!(news, "a change is told once");
                    }
                }
                Output::Revoke { uri, .. } => node.revoked.push(uri),
                Output::Close { peer } => panic!("{index} found fault with {peer}"),
                Output::Notice(notice) => {
                    if let Notice::Joined { without, .. } = &notice {
                        node.joined = Some((self.now, without.clone()));
                    }
                    node.notices.push(notice);
                }
            }
        }
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        loop {
            let frame = self.frames.first_key_value().map(|((at, _), _)| *at);
            let timers = self.nodes.iter().filter_map(|node| node.machine.deadline());
            let Some(next) = frame.into_iter().chain(timers).min().filter(|at| *at <= until) else { break };
            self.pass(next);
            if frame == Some(next) {
                let (_, (from, to, channel, bytes)) = self.frames.pop_first().unwrap();
                self.nodes[to].machine.frame(self.now, id(from), channel, &bytes);
                self.drain(to);
                continue;
            }
            for node in 0..self.nodes.len() {
                if self.nodes[node].machine.deadline().is_some_and(|at| at <= self.now) {
                    self.nodes[node].machine.timeout(self.now);
                    self.drain(node);
                }
            }
        }
        self.pass(until);
    }

    fn pass(&mut self, to: Instant) {
        self.now = self.now.max(to);
        self.wall_ms.store(WALL_MS + (self.now - self.start).as_millis() as u64, Relaxed);
    }

    fn status(&self, node: usize) -> ClusterStatus {
        self.nodes[node].machine.status(self.now, ObjectsStatus::default())
    }

    /// Every node has the same realms, as its store has them and as it put them in force.
    fn assert_equal_realms(&self, expected: &[(&str, Option<&[u8]>)]) {
        let expected: BTreeMap<_, _> =
            expected.iter().map(|(key, value)| ((*key).to_owned(), value.map(<[u8]>::to_vec))).collect();
        for (index, node) in self.nodes.iter().enumerate() {
            assert_eq!(node.realms, expected, "node {index}");
        }
    }
}

fn settings(node: usize, seed: u64) -> Settings {
    let config = Config::default();
    Settings {
        node: id(node),
        epoch: 1,
        env: "test".into(),
        clustered: true,
        join_wait: config.cluster.join_wait,
        lazy_tick: config.cluster.lazy_tick_period,
        edge_tick: config.cluster.exchange_tick_period,
        aae: config.aae,
        seed: seed + node as u64,
    }
}

fn worker(node: usize, seed: u64, wall_ms: &Arc<AtomicU64>) -> Worker {
    let mut config = Config::default();
    config.cluster.env = "test".into();
    let (wall_ms, mut rng) = (Arc::clone(wall_ms), fastrand::Rng::with_seed(seed * 1_000 + node as u64));
    let sources =
        Sources { wall_ms: Box::new(move || wall_ms.load(Relaxed)), random: Box::new(move || rng.u64(..)) };
    let disk = Memory::default();
    let settings = store::db::Settings::of(&config);
    Worker::open(Box::new(disk.clone()), &settings, sources, Arc::default()).unwrap().0
}

#[test]
fn a_realm_put_on_one_node_is_in_force_on_all_at_once() {
    for nodes in [2, 5, 12] {
        let mut world = World::joined(1, nodes);
        let token = world.put(0, "a", Some(b"1"));
        assert_eq!(world.nodes[0].stored, [token]);
        world.run(ms(if nodes > 8 { 400 } else { 10 }));
        world.assert_equal_realms(&[("a", Some(b"1"))]);
        world.put(nodes - 1, "a", None);
        world.run(ms(400));
        world.assert_equal_realms(&[("a", None)]);
        let repaired: u64 = (0..nodes).map(|node| world.status(node).exchange.repaired).sum();
        assert_eq!(repaired, 0, "by broadcast alone");
    }
}

#[test]
fn a_node_that_joins_takes_over_objects_and_claims_before_it_is_ready() {
    let mut world = World::new(2, 3);
    for node in 0..2 {
        world.data_plane(node, 1);
        world.claim(node, RouteKind::Topic, "t", true);
    }
    for key in 0..300 {
        world.put(key % 2, &format!("realm{key}"), Some(b"x"));
    }
    assert_eq!(world.nodes[2].machine.waiting(), Some(Waiting::Members));
    world.tell_members(&[State::Alive; 3]);
    assert!(matches!(world.nodes[2].machine.waiting(), Some(Waiting::Link(_))));
    world.link(0, 1);
    world.link(0, 2);
    world.run(secs(1));
    assert_eq!(world.nodes[2].machine.waiting(), Some(Waiting::Link(id(1))));
    assert!(world.nodes[2].peers.is_empty(), "nobody is sent to before it is ready");
    world.link(1, 2);
    world.run(secs(3));
    for node in &world.nodes {
        assert_eq!((node.machine.waiting(), node.realms.len()), (None, 300));
        assert_eq!(node.joined.as_ref().map(|(_, without)| without.len()), Some(0));
    }
    assert_eq!(world.nodes[2].routes.len(), 2);
    assert_eq!(world.nodes[2].peers, [id(0), id(1)]);
}

#[test]
fn a_node_without_others_serves_alone_and_one_that_cannot_be_synced_is_not_waited_for_for_ever() {
    let mut world = World::new(3, 1);
    world.run(secs(4));
    assert_eq!(world.nodes[0].joined, Some((world.start + secs(3), vec![])));
    let mut world = World::new(3, 2);
    world.tell_members(&[State::Alive; 2]);
    world.run(LINK_WAIT_MAX + secs(1));
    assert_eq!(world.nodes[0].joined, Some((world.start + LINK_WAIT_MAX, vec![id(1)])));
    assert!(!world.status(0).without.is_empty());
}

#[test]
fn two_sides_of_a_split_are_equal_soon_after_it_heals_and_then_repair_nothing() {
    for seed in 0..6 {
        let mut world = World::joined(seed, 5);
        let (left, right) = ([0, 1], [2, 3, 4]);
        for a in left {
            right.iter().for_each(|b| world.unlink(a, *b));
        }
        for (number, node) in [(0, 0), (1, 2), (2, 1), (3, 4)] {
            world.put(node, &format!("side{number}"), Some(&[number]));
            world.put(node, "contested", Some(&[number]));
            world.claim(node, RouteKind::Topic, &format!("topic{number}"), true);
            world.run(secs(2));
        }
        world.put(0, "side0", None);
        world.run(secs(20));
        assert_ne!(world.nodes[0].realms, world.nodes[2].realms);
        for a in left {
            right.iter().for_each(|b| world.link(a, *b));
        }
        world.run(secs(25));
        let realms = world.nodes[0].realms.clone();
        assert_eq!(realms.len(), 5);
        let digest = world.status(0).claims.digest;
        for (index, node) in world.nodes.iter().enumerate() {
            assert_eq!(node.realms, realms, "seed {seed}: node {index}");
            assert_eq!(world.status(index).claims.digest, digest, "seed {seed}: node {index}");
            let wanted =
                4 - node.machine.claims().owners().find(|map| map.head.owner == id(index)).unwrap().routes;
            assert_eq!(node.routes.len(), wanted);
        }
        let repaired =
            |world: &World| -> u64 { (0..5).map(|node| world.status(node).exchange.repaired).sum() };
        let before = repaired(&world);
        assert!(before > 0);
        world.run(secs(60));
        assert_eq!(repaired(&world), before, "seed {seed}");
    }
}

#[test]
fn routes_of_a_node_that_is_down_are_dead_at_once_and_come_back() {
    let mut world = World::joined(4, 3);
    world.claim(2, RouteKind::Procedure, "p", true);
    world.run(ms(10));
    assert_eq!(world.nodes[0].routes, BTreeSet::from([(id(2), "p".into())]));
    world.tell_members(&[State::Alive, State::Alive, State::Suspect]);
    assert_eq!(world.nodes[0].peers, [id(1), id(2)], "a suspect may be fine");
    world.tell_members(&[State::Alive, State::Alive, State::Down]);
    assert_eq!((world.nodes[0].peers.clone(), world.nodes[0].routes.len()), (vec![id(1)], 0));
    world.tell_members(&[State::Alive; 3]);
    world.run(ms(100));
    assert_eq!((world.nodes[0].peers.clone(), world.nodes[0].routes.len()), (vec![id(1), id(2)], 1));
    world.tell_members(&[State::Alive, State::Alive, State::Left]);
    world.run(ms(100));
    assert_eq!((world.nodes[0].peers.clone(), world.nodes[0].routes.len()), (vec![id(1)], 0));
}

#[test]
fn what_a_node_that_is_down_subscribed_to_stays_listed_until_it_leaves() {
    let mut world = World::joined(11, 2);
    world.claim(1, RouteKind::Topic, "t", true);
    world.run(ms(10));
    for (state, peers, routes) in [(State::Down, 0, 1), (State::Alive, 1, 1), (State::Left, 0, 0)] {
        world.tell_members(&[State::Alive, state]);
        world.run(ms(100));
        assert_eq!((world.nodes[0].peers.len(), world.nodes[0].routes.len()), (peers, routes), "{state:?}");
    }
}

#[test]
fn a_node_with_many_routes_goes_at_once_and_its_routes_follow_in_steps() {
    let mut world = World::joined(9, 2);
    let key = |number: u32| RouteKey {
        realm: RealmId(1),
        uri: format!("p{number}").into(),
        kind: RouteKind::Procedure,
        policy: Match::Exact,
    };
    world.nodes[1].machine.claimed(world.now, WALL_MS, (0..9_000).map(|number| (key(number), true)));
    world.drain(1);
    world.run(secs(5));
    assert_eq!(world.nodes[0].routes.len(), 9_000);
    world.tell_members(&[State::Alive, State::Down]);
    assert!(world.nodes[0].peers.is_empty());
    assert!((1..9_000).contains(&world.nodes[0].routes.len()), "{}", world.nodes[0].routes.len());
    world.run(Duration::ZERO);
    assert!(world.nodes[0].routes.is_empty());
}

#[test]
fn claims_of_a_data_plane_that_is_lost_end_after_a_while_or_at_once_with_its_successor() {
    let mut world = World::joined(5, 2);
    world.claim(1, RouteKind::Topic, "t", true);
    let lose = |world: &mut World, expected| {
        world.nodes[1].machine.data_plane_lost(world.now, expected);
        world.drain(1);
        world.run(ms(10));
    };
    lose(&mut world, false);
    assert_eq!((world.nodes[0].routes.len(), world.nodes[0].peers.len()), (1, 1), "it may come back");
    world.data_plane(1, 1);
    world.run(DATA_PLANE_GRACE * 2);
    assert_eq!(world.nodes[0].routes.len(), 1, "and did");
    lose(&mut world, false);
    world.run(DATA_PLANE_GRACE);
    assert_eq!((world.nodes[0].routes.len(), world.nodes[0].peers.len()), (0, 0));
    assert!(world.nodes[1].notices.contains(&Notice::ClaimsEnded));
    world.data_plane(1, 2);
    world.claim(1, RouteKind::Topic, "t", true);
    world.run(ms(10));
    assert_eq!((world.nodes[0].routes.len(), world.nodes[0].peers.len()), (1, 1));
    world.data_plane(1, 3);
    world.run(ms(10));
    assert_eq!((world.nodes[0].routes.len(), world.nodes[0].peers.len()), (0, 1), "another has begun");
    lose(&mut world, true);
    assert_eq!(world.nodes[0].peers.len(), 0, "it had said good-bye");
}

#[test]
fn of_two_registrations_on_two_sides_of_a_split_one_stays_and_the_other_is_revoked() {
    let mut world = World::joined(6, 3);
    world.unlink(0, 1);
    world.unlink(1, 2);
    world.claim(0, RouteKind::Procedure, "p", true);
    world.run(ms(500));
    world.claim(1, RouteKind::Procedure, "p", true);
    world.run(ms(500));
    assert!(world.nodes.iter().all(|node| node.revoked.is_empty()));
    world.link(0, 1);
    world.link(1, 2);
    world.run(secs(3));
    let revoked: Vec<_> = world.nodes.iter().map(|node| node.revoked.len()).collect();
    assert_eq!(revoked, [0, 1, 0], "the later one");
    let routes = |node: usize| world.nodes[node].routes.iter().map(|(node, _)| *node).collect::<Vec<_>>();
    assert_eq!((routes(0), routes(1), routes(2)), (vec![], vec![id(0)], vec![id(0)]));
}

#[test]
fn records_beyond_what_the_store_takes_are_dropped_and_owed() {
    let (mut world, sender) = (World::joined(7, 2), id(1));
    world.links.clear();
    for number in 0..STORE_TASKS_MAX as u32 + 5 {
        let token = world.nodes[1].machine.put(Kind::Realm, &format!("r{number}"), Some(vec![1]));
        while let Some(output) = world.nodes[1].machine.poll() {
            match output {
                Output::Store { token, task } => {
                    let done = task.perform(&mut world.nodes[1].worker, world.now);
                    world.nodes[1].machine.stored(world.now, token, done);
                }
                Output::Send { channel: Channel::Broadcast, bytes, .. } => {
                    // The store of the receiver does nothing meanwhile.
                    world.nodes[0].machine.frame(world.now, sender, Channel::Broadcast, &bytes);
                }
                Output::Put { token: stored, .. } => assert_eq!(stored, token),
                _ => {}
            }
        }
    }
    assert_eq!(world.status(0).broadcast.dropped, 5);
    assert!(world.status(0).members[0].owed);
}

#[test]
fn a_peer_that_sends_nonsense_loses_its_link_and_changes_nothing() {
    let mut world = World::joined(8, 2);
    for channel in [Channel::Broadcast, Channel::Claims, Channel::Exchange] {
        for bytes in [&b""[..], &[0xff; 40], &[0, 1, 2]] {
            world.nodes[0].machine.frame(world.now, id(1), channel, bytes);
            let outputs: Vec<_> = std::iter::from_fn(|| world.nodes[0].machine.poll()).collect();
            assert!(
                outputs.iter().any(|output| matches!(output, Output::Close { peer } if *peer == id(1))),
                "{channel:?} {bytes:?}: {outputs:?}"
            );
        }
    }
    assert!(world.nodes[0].realms.is_empty());
}

#[test]
fn exchanges_between_nodes_that_are_in_touch_keep_to_the_rate() {
    const RATE: u64 = 64 << 10;
    for seed in 0..4 {
        let mut world = World::with_rate(seed, 3, RATE);
        world.join();
        world.run(secs(10));
        let before: Vec<u64> = (0..3).map(|node| world.status(node).exchange.counts.bytes_out).collect();
        // Two of them have what the others lack.
        (0..2).for_each(|node| world.hide(node, 1_000));
        let began = world.now;
        let mut slow = 0;
        while !world.are_equal() {
            world.run(secs(1));
            let passed = (world.now - began).as_secs();
            assert!(passed < 120, "seed {seed}: they agree in the end");
            for (node, before) in before.iter().enumerate() {
                let sent = world.status(node).exchange.counts.bytes_out - before;
                // A second in advance, and one message on credit.
                let allowed = RATE * (passed + 1) + (300 << 10);
                assert!(sent <= allowed, "seed {seed}: node {node} sent {sent} in {passed} s");
            }
            slow += 1;
        }
        assert!(slow > 10, "seed {seed}: 2 MB take their time: {slow} s");
        let held: u64 = (0..3).map(|node| world.status(node).exchange.counts.held).sum();
        assert!(held > 0, "seed {seed}");
    }
}

#[test]
fn who_comes_up_is_given_all_it_lacks_whatever_the_rate() {
    for seed in 0..4 {
        let mut world = World::with_rate(seed, 3, 16 << 10);
        (0..3).for_each(|node| world.data_plane(node, 1));
        world.hide(0, 2_000);
        world.tell_members(&[State::Alive; 3]);
        world.link(0, 1);
        world.link(1, 2);
        world.link(0, 2);
        world.run(secs(5));
        assert!(world.are_equal(), "seed {seed}: who joins does not wait");
        // A network split, during which each side gets its own change.
        world.unlink(0, 1);
        world.unlink(0, 2);
        (0..2).for_each(|node| world.hide(node, 2_500));
        world.copy(1, 2);
        world.run(secs(20));
        world.link(0, 1);
        world.link(0, 2);
        world.run(secs(25));
        assert!(world.are_equal(), "seed {seed}: what heals does not wait");
    }
}

#[test]
fn a_node_that_was_linked_while_claims_were_full_gets_its_place() {
    let now = Instant::now();
    let mut machine = Coordinator::new(now, settings(0, 1));
    let mut members = vec![member(2, 1, State::Alive, now); crate::swim::MEMBERS_MAX];
    (100..).zip(&mut members).for_each(|(n, member)| member.identity.node = uuid::Uuid::from_u128(n));
    machine.members(now, &members);
    members[0].identity.node = uuid::Uuid::from_u128(7);
    let new = members[0].identity.id();
    machine.peer_up(now, new);
    machine.members(now, &members);
    assert!(!machine.claims().is_peer(new));
    machine.timeout(now + coordinator::UPKEEP_PERIOD);
    assert!(machine.claims().is_peer(new));
}
