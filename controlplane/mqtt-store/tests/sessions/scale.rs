//! What the partitions send in a large cluster that is idle, and when a node joins it. Frames arrive at once.
//!
//! `NODES=500` sets the size, and `--nocapture` shows the figures.

use crate::node::Node;
use crate::script::settings;
use base::ids::NodeId;
use mqtt_store::{Gateway, Presence};
use partitions::{Health, Member};
use std::time::{Duration, Instant};

struct Crowd {
    nodes: Vec<Node>,
    started: Instant,
    partitions: u16,
    now_ms: u64,
    frames: usize,
    bytes: usize,
}

const STEP_MS: u64 = 50;

fn id(at: usize) -> NodeId {
    NodeId((at as u128 + 1).to_be_bytes())
}

impl Crowd {
    fn new(count: usize) -> Self {
        let partitions = (count / 4).clamp(1, 16) as u16;
        let mut crowd =
            Self { nodes: Vec::new(), started: Instant::now(), partitions, now_ms: 0, frames: 0, bytes: 0 };
        (0..count).for_each(|_| crowd.join());
        crowd
    }

    fn time(&self) -> (Instant, u64) {
        (self.started + Duration::from_millis(self.now_ms), (1 << 40) + self.now_ms)
    }

    fn gateway(&mut self, at: usize) -> &mut Gateway {
        let process = self.nodes[at].process.as_mut().expect("the node runs");
        process.has_input = true;
        &mut process.gateway
    }

    fn join(&mut self) {
        let (new, usual) =
            (self.nodes.len(), partitions::Settings { count: self.partitions, ..Default::default() });
        let mut node = Node::new(id(new), 1);
        node.start(self.time(), (&settings(1), &usual), new as u64);
        self.nodes.push(node);
        self.set_presence(new, false);
        for other in 0..new {
            self.gateway(new).partitions().set_reachable(id(other), true);
            self.gateway(other).partitions().set_reachable(id(new), true);
        }
    }

    /// A node that has sessions of 0.1.0 asks for partitions.
    fn set_presence(&mut self, at: usize, is_legacy: bool) {
        let usual =
            Presence { has_joined: true, allows_set: true, runs_no_data_plane: true, ..Presence::default() };
        self.gateway(at).set_presence(Presence { is_legacy, ..usual });
    }

    /// Returns the frames and bytes that were sent.
    fn run(&mut self, span_ms: u64) -> (usize, usize) {
        for _ in 0..span_ms / STEP_MS {
            self.now_ms += STEP_MS;
            let (now, wall_ms) = self.time();
            let processes = self.nodes.iter_mut().flat_map(|node| &mut node.process);
            processes.for_each(|process| process.gateway.partitions().set_time(now, wall_ms));
            (0..self.nodes.len()).for_each(|at| self.turn(at));
        }
        (std::mem::take(&mut self.frames), std::mem::take(&mut self.bytes))
    }

    fn turn(&mut self, at: usize) {
        let (now, mut frames) = (self.time().0, Vec::new());
        self.nodes[at].flush(0);
        let Some(process) = &mut self.nodes[at].process else { return };
        if std::mem::take(&mut process.has_input) || process.gateway.deadline().is_some_and(|due| due <= now)
        {
            process.gateway.turn();
            process.flush = process.gateway.partitions().poll_flush();
            process.gateway.partitions().transmit(|node, frame| {
                frames.push((u128::from_be_bytes(node.0) as usize - 1, frame));
                true
            });
        }
        for (to, frame) in frames {
            (self.frames, self.bytes) = (self.frames + 1, self.bytes + frame.len());
            self.gateway(to).partitions().frame(id(at), &frame);
        }
    }
}

#[test]
fn a_large_cluster_idles_cheaply_and_a_join_costs_in_proportion_to_its_size() {
    let count = std::env::var("NODES").map_or(32, |text| text.parse().expect("a number"));
    let mut crowd = Crowd::new(count);
    crowd.run(1_000);
    assert_eq!(crowd.run(1_000), (0, 0), "without partitions nothing is sent");
    crowd.set_presence(0, true);
    crowd.run(1_000);
    crowd.set_presence(0, false);
    let is_even = |crowd: &mut Crowd| {
        let views = crowd.gateway(0).partitions().view();
        let holds = |at: &usize| views.iter().any(|view| view.has_replica_on(id(*at)));
        views.iter().all(|it| it.health == Health::Healthy && it.moving_from.or(it.moving_to).is_none())
            && (0..count).filter(holds).count() == 3 * views.len()
    };
    assert!((0..60).any(|_| crowd.run(1_000).0 > 0 && is_even(&mut crowd)));
    crowd.run(3_000);
    // Each node sends each of its slow beats once in this time.
    let span_ms = count / 4 * 500;
    let idle = crowd.run(span_ms as u64);
    let [frames, bytes] = [idle.0, idle.1].map(|all| all * 1_000 / span_ms);
    println!("{count} nodes, idle: {frames} frames and {bytes} bytes a second in all");
    assert!(frames < 20 * count);
    crowd.join();
    let join = crowd.run(span_ms as u64);
    let (frames, bytes) = (join.0.saturating_sub(idle.0), join.1.saturating_sub(idle.1));
    println!("a join: {frames} frames and {bytes} bytes more");
    assert!(frames < 25 * count);
    assert!(is_even(&mut crowd));
}

#[test]
fn nodes_that_have_left_are_dropped() {
    let mut crowd = Crowd::new(1);
    let partitions = crowd.gateway(0).partitions();
    for node in (1..100).map(id) {
        partitions.set_members(vec![Member { node, is_replaced: false }]);
        partitions.set_reachable(node, true);
        partitions.set_reachable(node, false);
    }
    assert_eq!(partitions.peer_count(), 1);
}
