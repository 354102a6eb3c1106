//! Several shards in one thread, of one node or more.
//!
//! The driver visits only shards that got an input, and allocates nothing. So its own instructions do not
//! grow with the number of shards.

use base::ids::ShardId;
use model::config::{Listener, Transport};
use rig::node::{self, Node};
use shard::{ConnId, Machine, Output, Shard};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub struct Layout {
    pub nodes: usize,
    /// Of each node.
    pub shards: usize,
}

/// A connection, and its shard. Shards are numbered over all nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct End {
    shard: usize,
    conn: ConnId,
}

pub struct Cluster {
    nodes: Vec<Node>,
    /// Node and shard of it, by number.
    places: Vec<(usize, usize)>,
    now: Instant,
    /// A bit for each shard that needs a turn.
    busy: u64,
    /// Each relay connection, once from each end.
    wires: Vec<(End, End)>,
    chunk: Vec<u8>,
    /// Bytes that clients were sent since the last input.
    sent_bytes: usize,
}

impl Cluster {
    pub fn new(Layout { nodes, shards }: Layout) -> Self {
        assert!((1..=u64::BITS as usize).contains(&(nodes * shards)), "each shard needs a bit of `busy`");
        let now = Instant::now();
        let config = |node, shard| {
            let mut config = node::config(node, shard, shards, 1);
            config.listeners = vec![Listener::of(Transport::RawSocket), Listener::of(Transport::Mqtt)];
            config.relay = config.relay.take().filter(|_| nodes > 1);
            // No handshake may fall into a measurement.
            config.relay.iter_mut().for_each(|relay| relay.idle_timeout = Duration::ZERO);
            config
        };
        let node =
            |at| Node::new(at, (0..shards).map(|shard| config(at, shard)).collect(), &rig::source(1), now);
        let mut cluster = Self {
            nodes: (0..nodes).map(node).collect(),
            places: (0..nodes * shards).map(|shard| (shard / shards, shard % shards)).collect(),
            now,
            busy: 0,
            wires: Vec::new(),
            chunk: Vec::new(),
            sent_bytes: 0,
        };
        if nodes > 1 {
            Node::tell_peers(&mut cluster.nodes);
        }
        cluster.settle();
        cluster
    }

    pub fn shards(&self) -> usize {
        self.places.len()
    }

    /// Opens a WAMP session.
    pub fn join(&mut self, shard: usize) -> End {
        let (end, now) = (self.end(shard), self.now);
        let mut hello = rig::bench::connect(self.shard(shard), now, end.conn, &[]);
        assert!(self.receive(end, &mut hello) > 0, "no WELCOME");
        end
    }

    /// Opens an MQTT session with an encoded CONNECT.
    pub fn connect(&mut self, shard: usize, connect: &mut [u8]) -> End {
        let end = self.accept(shard, MQTT_LISTENER);
        assert!(self.receive(end, connect) > 0, "no CONNACK");
        end
    }

    /// Handles a client's bytes and all that follows. Returns how many bytes clients were sent.
    pub fn receive(&mut self, end: End, bytes: &mut [u8]) -> usize {
        self.sent_bytes = 0;
        self.hand_over(end, bytes);
        self.run();
        self.sent_bytes
    }

    /// Does the work of the control planes: tells the nodes of each other's routes.
    pub fn settle(&mut self) {
        loop {
            for at in 0..self.shards() {
                let (node, shard) = self.places[at];
                let (id, changes) = (self.nodes[node].id, self.nodes[node].hear(shard));
                let others = self.nodes.iter_mut().filter(|other| other.id != id && !changes.is_empty());
                others.for_each(|other| other.tell_routes(id, &changes));
            }
            if self.nodes.iter().all(Node::is_quiet) {
                return;
            }
            for (at, (node, shard)) in self.places.iter().enumerate() {
                self.nodes[*node].feed(self.now, *shard);
                self.busy |= 1 << at;
            }
            self.run();
        }
    }

    fn run(&mut self) {
        for _ in 0..TURNS_MAX {
            if self.busy == 0 {
                return;
            }
            let at = self.busy.trailing_zeros() as usize;
            self.busy &= !(1 << at);
            self.turn(at);
        }
        panic!("the shards do not come to rest");
    }

    fn turn(&mut self, at: usize) {
        // A shard gets a new budget for its jobs only when time has passed.
        self.now += Duration::from_nanos(1);
        let (now, (node, from)) = (self.now, self.places[at]);
        while let Some(output) = self.shard(at).poll() {
            self.act(at, output);
        }
        let shards = &mut self.nodes[node].shards;
        for to in shards[from].mesh_ready().iter() {
            let batch = shards[from].take_batch(to);
            shards[to.index()].mesh_in(now, ShardId(from as u8), batch);
            self.busy |= 1 << (at - from + to.index());
        }
        if self.shard(at).deadline().is_some_and(|deadline| deadline <= now) {
            self.shard(at).timeout(now);
            self.busy |= 1 << at;
        }
        // In a cluster, `settle` needs the claims.
        if self.nodes.len() == 1 {
            while self.shard(at).take_feed().is_some() {}
        }
    }

    fn act(&mut self, at: usize, output: Output) {
        match output {
            Output::Send(conn) => self.send(End { shard: at, conn }),
            Output::Connect { dial, address } => {
                let node = self.nodes.iter().position(|node| node.address == address).expect("a node");
                let far = self.places.iter().position(|place| *place == (node, self.places[at].1));
                let (near, far) = (self.end(at), self.accept(far.expect("a shard"), RELAY_LISTENER));
                self.wires.extend([(near, far), (far, near)]);
                let now = self.now;
                assert!(self.shard(at).connected(now, dial, near.conn));
                self.busy |= 1 << far.shard;
            }
            other => panic!("unexpected {other:?}"),
        }
    }

    fn send(&mut self, end: End) {
        let (now, buf) = (self.now, self.shard(end.shard).take_send(end.conn));
        let Some(&(_, far)) = self.wires.iter().find(|(near, _)| *near == end) else {
            self.sent_bytes += buf.segments.iter().map(|segment| segment.as_slice().len()).sum::<usize>();
            return self.shard(end.shard).sent(now, end.conn, buf, true);
        };
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.clear();
        buf.segments.iter().for_each(|segment| chunk.extend_from_slice(segment.as_slice()));
        self.shard(end.shard).sent(now, end.conn, buf, true);
        self.hand_over(far, &mut chunk);
        self.chunk = chunk;
    }

    fn hand_over(&mut self, end: End, bytes: &mut [u8]) {
        let now = self.now;
        self.shard(end.shard).receive(now, end.conn, bytes);
        self.busy |= 1 << end.shard;
    }

    fn accept(&mut self, shard: usize, listener: usize) -> End {
        let (end, now) = (self.end(shard), self.now);
        assert!(self.shard(shard).accept(now, end.conn, listener, IpAddr::V4(Ipv4Addr::LOCALHOST).into()));
        end
    }

    fn end(&mut self, shard: usize) -> End {
        let (node, index) = self.places[shard];
        End { shard, conn: self.nodes[node].conn(index) }
    }

    fn shard(&mut self, shard: usize) -> &mut Shard {
        let (node, index) = self.places[shard];
        &mut self.nodes[node].shards[index]
    }
}

const MQTT_LISTENER: usize = 1;
const RELAY_LISTENER: usize = 2;
/// Turns that one input may cause.
const TURNS_MAX: usize = 100_000;
