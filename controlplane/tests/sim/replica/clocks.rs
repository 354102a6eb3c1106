//! Clocks that run ahead for a while: what was written under them reaches everybody as soon as they are
//! right, and nothing written later loses against it.

use crate::replica::world::{open_with, sent};
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use store::db::memory::Memory;
use store::db::worker::Worker;
use store::record::{Object, place};
use store::replica::exchange::{Exchange, Next};
use store::replica::objects::Objects;
use store::value::Kind;

struct Node {
    disk: Memory,
    worker: Worker,
    clock: Arc<AtomicU64>,
    ahead_ms: u64,
}

struct World {
    rng: fastrand::Rng,
    now_ms: u64,
    nodes: Vec<Node>,
    /// The last write of each key. One node writes a key, so it is known which that is.
    last: BTreeMap<String, Option<Vec<u8>>>,
    /// Objects that a node refused because they were from its future.
    refused: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let node = |_| {
            let (disk, clock) = (Memory::default(), Arc::new(AtomicU64::new(WALL_MS)));
            let worker = open_with(&disk, &clock, rng.u64(..), GRACE);
            Node { disk, worker, clock, ahead_ms: 0 }
        };
        let nodes = (0..NODES).map(node).collect();
        Self { rng, now_ms: WALL_MS, nodes, last: BTreeMap::new(), refused: 0 }
    }

    fn step(&mut self) {
        self.now_ms += self.rng.u64(..3_000);
        let at = self.rng.usize(..NODES);
        match self.rng.u32(..20) {
            0 => self.nodes[at].ahead_ms = self.rng.u64(120_000..48 * 3_600_000),
            1 => self.nodes[at].ahead_ms = 0,
            2 => {
                let seed = self.rng.u64(..);
                let node = &mut self.nodes[at];
                node.worker = open_with(&node.disk, &node.clock, seed, GRACE);
            }
            3..8 => {
                let other = (at + self.rng.usize(1..NODES)) % NODES;
                self.exchange(at, other);
            }
            // A node that is linked knows by how much it is ahead, one that is isolated does not.
            8..10 => {
                let cluster_ms = self.rng.bool().then(|| -self.nodes[at].ahead_ms.cast_signed());
                self.at(at).worker.upkeep(cluster_ms);
            }
            _ => {
                let key = format!("realm{at}.{}", self.rng.u32(..KEYS));
                let bytes = (self.rng.u32(..4) > 0).then(|| self.now_ms.to_be_bytes().to_vec());
                self.at(at).worker.put(Kind::Realm, &key, bytes.clone()).expect("it is taken");
                self.last.insert(key, bytes);
            }
        }
    }

    fn exchange(&mut self, one: usize, other: usize) {
        let ids = [one, other].map(|node| NodeId(self.nodes[node].worker.actor().node));
        let now = Instant::now();
        let (mut exchange, mut message): (Exchange, _) =
            self.at(one).worker.exchange_start(ids[1], 1, now, Duration::from_secs(60));
        for _ in 0..1_000 {
            let reply =
                self.at(other).worker.exchange_answer(ids[0], sent(&message)).reply.expect("an answer");
            match self.at(one).worker.exchange_step(ids[1], &mut exchange, sent(&reply), now).next {
                Ok(Some(Next::Send(next))) => message = next,
                Ok(Some(Next::Done(tally))) => return self.refused += tally.refused,
                unexpected => panic!("{unexpected:?}"),
            }
        }
        panic!("an endless exchange");
    }

    /// A node, and its clock set.
    fn at(&mut self, node: usize) -> &mut Node {
        let node = &mut self.nodes[node];
        node.clock.store(self.now_ms + node.ahead_ms, Relaxed);
        node
    }

    /// All clocks are right and known to be.
    fn set_right(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.ahead_ms = 0);
        for _ in 0..3 {
            (0..NODES).for_each(|node| _ = self.at(node).worker.upkeep(Some(0)));
            for one in 0..NODES {
                (0..NODES).filter(|other| *other != one).for_each(|other| self.exchange(one, other));
            }
        }
    }

    fn check(&self, seed: u64) {
        for (number, node) in self.nodes.iter().enumerate() {
            for (key, bytes) in &self.last {
                let record = node.disk.disk().objects.get(&place(Kind::Realm, key)[..]).cloned();
                let object = record.map(|record| Object::decode(&record).expect("a sound record"));
                let found = object.and_then(|object| object.resolved()).and_then(|value| value.bytes);
                assert_eq!(found, *bytes, "seed {seed}: {key} on node {number}");
            }
            assert!(node.worker.tree() == self.nodes[0].worker.tree(), "seed {seed}: node {number} differs");
        }
    }
}

#[test]
fn what_was_written_by_a_clock_that_was_ahead_reaches_everybody_once_it_is_right() {
    let mut refused = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        refused += world.refused;
        world.set_right();
        world.check(seed);
    }
    assert!(refused > 0, "no clock was ahead when it mattered");
}

const NODES: usize = 3;
const KEYS: u32 = 4;
const SEEDS: u64 = 24;
const STEPS: usize = 120;
const GRACE: Duration = Duration::from_secs(7 * 86_400);
const WALL_MS: u64 = 1_795_000_000_000;
