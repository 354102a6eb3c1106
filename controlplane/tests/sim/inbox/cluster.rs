//! Nodes, links and disks. Everything in transit is delayed at random, and lost with its process or link.

use crate::inbox::shard::Shard;
use base::ids::{NodeId, ShardId};
use base::pipe::Pipe;
use fastrand::Rng;
use model::inbox::{Open, Request};
use mqtt_store::{Inbox, Settings, Status, Write};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub const STEP_MS: u64 = 10;

pub type Disk = BTreeMap<Vec<u8>, Vec<u8>>;

pub struct Cluster {
    pub now: u64,
    pub rng: Rng,
    pub settings: Settings,
    pub nodes: Vec<Node>,
    /// Pairs that cannot be linked, in either order.
    pub cuts: BTreeSet<(usize, usize)>,
    /// Frames in transit, by sender and receiver.
    links: BTreeMap<(usize, usize), VecDeque<Vec<u8>>>,
    /// The first node has not yet noticed that its link to the second is broken.
    half_open: BTreeSet<(usize, usize)>,
    connection_last: u64,
}

#[derive(Default)]
pub struct Node {
    pub id: NodeId,
    pub inbox: Option<Inbox>,
    pub disk: Disk,
    pub shard: Shard,
    pub is_disk_stuck: bool,
    pub rows_written: usize,
    write: Option<Write>,
    joins_ms: Option<u64>,
    has_input: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Connection {
    pub node: usize,
    pub number: u64,
}

impl Cluster {
    pub fn new(seed: u64, count: usize, settings: Settings) -> Self {
        let nodes = (1..=count).map(|at| Node { id: NodeId([at as u8; 16]), ..Node::default() }).collect();
        let (cuts, links, half_open, connection_last) = Default::default();
        let (now, rng) = (1_800_000_000_000, Rng::with_seed(seed));
        let mut cluster = Self { now, rng, settings, nodes, cuts, links, half_open, connection_last };
        cluster.heal();
        cluster.run(1_000);
        cluster
    }

    pub fn start(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.inbox.is_none() {
            let (seed, settings) = (self.rng.u64(..), self.settings.clone());
            node.inbox = Some(Inbox::new(self.now, node.id, seed, settings, node.disk.clone()));
            node.joins_ms = Some(self.now + 400);
            node.shard.hello();
            let members: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
            (0..members.len()).for_each(|at| self.tell(at, |inbox, now| inbox.members(now, &members)));
        }
    }

    pub fn kill_control_plane(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.inbox = None;
        if self.rng.bool() && !node.is_disk_stuck {
            node.flush();
        }
        node.write = None;
        (0..self.nodes.len()).for_each(|other| self.break_link(at, other));
    }

    pub fn restart_data_plane(&mut self, at: usize) {
        let shard = &mut self.nodes[at].shard;
        shard.epoch += 1;
        shard.lines.clear();
        self.break_uplink(at);
    }

    pub fn break_uplink(&mut self, at: usize) {
        self.tell(at, Inbox::uplink_lost);
        self.nodes[at].shard.hello();
    }

    pub fn kill(&mut self, at: usize) {
        self.kill_control_plane(at);
        self.restart_data_plane(at);
    }

    /// Kills a node for good. Another one with an empty disk can start in its place.
    pub fn replace(&mut self, at: usize) {
        self.kill(at);
        let id = std::mem::replace(&mut self.nodes[at].id, NodeId(self.rng.u128(..).to_le_bytes()));
        (0..self.nodes.len()).for_each(|other| self.tell(other, |inbox, now| inbox.unlinked(now, id)));
        self.nodes[at].disk.clear();
    }

    pub fn break_link(&mut self, a: usize, b: usize) {
        for pair in [(a, b), (b, a)] {
            if self.links.remove(&pair).is_some() {
                self.half_open.insert(pair);
            }
        }
    }

    pub fn cut(&mut self, a: usize, b: usize) {
        self.cuts.extend([(a, b), (b, a)]);
        self.break_link(a, b);
    }

    pub fn isolate(&mut self, at: usize) {
        (0..self.nodes.len()).for_each(|other| self.cut(at, other));
    }

    pub fn heal(&mut self) {
        self.cuts.clear();
        (0..self.nodes.len()).for_each(|at| self.start(at));
    }

    pub fn tell(&mut self, at: usize, input: impl FnOnce(&mut Inbox, u64)) {
        let node = &mut self.nodes[at];
        if let Some(inbox) = &mut node.inbox {
            input(inbox, self.now);
            node.has_input = true;
        }
    }

    pub fn open(&mut self, node: usize, open: Open) -> Connection {
        self.connection_last += 1;
        self.nodes[node].shard.open(self.connection_last, open);
        Connection { node, number: self.connection_last }
    }

    pub fn request(&mut self, connection: Connection, request: Request) {
        self.nodes[connection.node].shard.request(connection.number, request);
    }

    pub fn sum(&self, figure: impl Fn(Status) -> u64) -> u64 {
        self.nodes.iter().filter_map(|node| Some(figure(node.inbox.as_ref()?.status()))).sum()
    }

    pub fn run(&mut self, span_ms: u64) {
        (0..span_ms / STEP_MS).for_each(|_| self.step());
    }

    /// Lets much time pass at once.
    pub fn skip(&mut self, span_ms: u64) {
        self.now += span_ms;
        (0..self.nodes.len()).for_each(|at| self.tell(at, Inbox::timeout));
        self.run(1_500);
    }

    pub fn step(&mut self) {
        self.now += STEP_MS;
        for at in 0..self.nodes.len() {
            (0..self.nodes.len()).filter(|&other| other != at).for_each(|other| self.carry(other, at));
            self.turn(at);
        }
    }

    fn carry(&mut self, from: usize, to: usize) {
        let (sender, receiver) = (self.nodes[from].id, self.nodes[to].id);
        if let Some(frames) = self.links.get_mut(&(from, to)) {
            for frame in arrivals(&mut self.rng, frames) {
                self.tell(to, |inbox, now| inbox.frame(now, sender, &frame));
            }
        } else if self.rng.u8(..8) == 0 {
            let was_half_open = self.half_open.remove(&(to, from));
            if !self.cuts.contains(&(from, to)) && [from, to].iter().all(|&at| self.nodes[at].inbox.is_some())
            {
                self.half_open.remove(&(from, to));
                self.links.extend([((from, to), VecDeque::new()), ((to, from), VecDeque::new())]);
                self.tell(to, |inbox, now| inbox.linked(now, sender));
                self.tell(from, |inbox, now| inbox.linked(now, receiver));
            } else if was_half_open {
                self.tell(to, |inbox, now| inbox.unlinked(now, sender));
            }
        }
    }

    fn turn(&mut self, at: usize) {
        let now = self.now;
        if self.rng.bool() && !self.nodes[at].is_disk_stuck && self.nodes[at].flush() {
            self.tell(at, Inbox::flushed);
        }
        if self.nodes[at].joins_ms.take_if(|due| *due <= now).is_some() {
            self.tell(at, Inbox::joined);
        }
        let shard = &mut self.nodes[at].shard;
        arrivals(&mut self.rng, &mut shard.downs).into_iter().for_each(|down| shard.take(piped(&down)));
        for up in arrivals(&mut self.rng, &mut shard.ups) {
            self.tell(at, |inbox, now| inbox.up(now, ShardId(0), piped(&up)));
        }
        if self.nodes[at].inbox.as_ref().and_then(Inbox::deadline).is_some_and(|due| due <= now) {
            self.tell(at, Inbox::timeout);
        }
        if !std::mem::take(&mut self.nodes[at].has_input) {
            return;
        }
        let ids: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        let Node { inbox: Some(inbox), write, shard, .. } = &mut self.nodes[at] else { return };
        if let Some(next) = inbox.poll_write() {
            assert!(write.replace(next).is_none(), "one write is out at a time");
        }
        shard.downs.extend(std::iter::from_fn(|| inbox.poll_down()).map(|(_, down)| down));
        for (&(_, to), frames) in self.links.range_mut((at, 0)..(at + 1, 0)) {
            frames.extend(std::iter::from_fn(|| inbox.poll_frame(ids[to])));
        }
    }

    /// Lets all sessions expire, and checks that nothing is left on disks, in shards or in timers.
    pub fn assert_empties(&mut self) {
        self.heal();
        (0..self.nodes.len()).for_each(|at| self.restart_data_plane(at));
        self.run(3_000);
        (0..4).for_each(|_| self.skip(30 * 24 * 3_600_000));
        for node in &self.nodes {
            let inbox = node.inbox.as_ref().unwrap();
            assert_eq!(Status { counters: Default::default(), ..inbox.status() }, Status::default());
            assert_eq!(node.disk, Disk::new());
            assert_eq!(node.shard.interests, BTreeSet::new());
            assert_eq!(inbox.deadline(), None);
        }
    }
}

impl Node {
    pub fn flush(&mut self) -> bool {
        let Some(write) = self.write.take() else { return false };
        self.rows_written += write.len();
        for (key, value) in write {
            match value {
                Some(value) => self.disk.insert(key, value),
                None => self.disk.remove(&key),
            };
        }
        true
    }
}

/// The front of a queue: often all of it, sometimes nothing.
pub fn arrivals<T>(rng: &mut Rng, queue: &mut VecDeque<T>) -> Vec<T> {
    if queue.is_empty() {
        return Vec::new();
    }
    queue.drain(..rng.usize(..=2 * queue.len()).min(queue.len())).collect()
}

/// A message as it comes out of the pipe between a shard and the inbox.
fn piped<T: Serialize + DeserializeOwned>(message: &T) -> T {
    let (mut near, mut far) = (Pipe::default(), Pipe::default());
    near.send(message);
    loop {
        far.receive(&near.next_packet().expect("the rest of the message")).expect("our own packet");
        if let Some(message) = far.next_message().expect("our own message") {
            return message;
        }
        if let Some(confirmation) = far.next_packet() {
            near.receive(&confirmation).expect("our own packet");
        }
    }
}
