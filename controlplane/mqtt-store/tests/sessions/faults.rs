//! Random faults that overlap, under load. By what the clients saw, nothing acknowledged is lost, QoS 2 is
//! never doubled, and each publisher's order holds. At the end everything is freed.

use crate::client::{Client, SHARED};
use crate::cluster::{Cluster, STEP_MS};
use crate::script::{GROUP, REALM, filter, settings};
use crate::shard::Mistake;
use model::inbox::{Filter, Request, client_key};
use mqtt_legacy::Inbox;
use std::collections::BTreeSet;
use std::panic::catch_unwind;

#[test]
fn one_node_keeps_its_promises() {
    hunt(|seed| World::new(Cluster::new(seed, 1, settings(1))).play());
}

#[test]
fn two_nodes_keep_their_promises() {
    hunt(|seed| World::new(Cluster::new(seed, 2, settings(1))).play());
}

#[test]
fn three_nodes_keep_their_promises() {
    hunt(|seed| World::new(Cluster::new(seed, 3, settings(1))).play());
}

#[test]
fn five_nodes_that_leave_and_join_keep_their_promises() {
    hunt(|seed| World::new(Cluster::new(seed, 5, settings(1))).play());
}

#[test]
fn sessions_that_move_between_sets_keep_their_promises() {
    hunt_among(0..2, |seed| World::new(tagged(seed)).rebind());
}

#[test]
fn rules_that_change_during_faults_keep_the_promises() {
    hunt_among(0..2, |seed| World::new(tagged(seed)).rebind_during_faults());
}

/// The last node stores nothing.
fn tagged(seed: u64) -> Cluster {
    Cluster::prepared(seed, 4, settings(1), |cluster| {
        (cluster.partition_settings.count, cluster.nodes[3].stores) = (2, false);
        (0..4).for_each(|at| cluster.set_tags(at, &TAGS[1 + at % 2..]));
    })
}

#[test]
fn an_upgrade_from_0_1_0_loses_nothing() {
    let shapes = [(1, 1), (3, 1), (2, 2), (3, 2)];
    hunt(|seed| {
        World::new(Cluster::old(seed, shapes[seed as usize % 4].0, settings(shapes[seed as usize % 4].1)))
            .upgrade()
    });
}

#[test]
fn the_checker_catches_planted_faults() {
    type Plant = fn(&mut Cluster);
    let plants: [(&str, Plant); 3] = [
        ("lost for", |cluster| cluster.acknowledges_early = true),
        ("twice", |cluster| cluster.nodes[0].shard.mistake = Some(Mistake::RepeatsAsNew)),
        ("after", |cluster| cluster.nodes[0].shard.mistake = Some(Mistake::Swaps)),
    ];
    for (verdict, plant) in plants {
        let play = |seed| {
            let mut world = World::new(Cluster::new(seed, 1, settings(1)));
            plant(&mut world.cluster);
            world.play();
        };
        let verdicts = [verdict, if verdict == "lost for" { "the session of" } else { verdict }];
        let is_it = |text: &String| verdicts.iter().any(|verdict| text.contains(verdict));
        let is_caught =
            |seed| catch_unwind(|| play(seed)).is_err_and(|panic| panic.downcast_ref().is_some_and(is_it));
        assert!((0..40).any(is_caught), "no seed says {verdict:?}");
    }
}

impl Cluster {
    /// `SHOW_FAULTS=1` prints each.
    fn pick_fault(&mut self, numbers: std::ops::Range<u8>, nodes: (usize, usize)) -> u8 {
        let number = self.rng.u8(numbers);
        if std::env::var_os("SHOW_FAULTS").is_some() {
            println!("{} ms: fault {number} at {nodes:?}", self.now % 1_000_000);
        }
        number
    }
}

fn hunt(play: impl Fn(u64) + std::panic::RefUnwindSafe) {
    hunt_among(0..8, play);
}

fn hunt_among(usual: std::ops::Range<u64>, play: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let named = std::env::var("SEEDS").ok().map(|range| {
        let (from, to) = range.split_once("..").expect("from..to");
        from.parse().expect("a number")..to.parse().expect("a number")
    });
    let fails = |seed: &u64| catch_unwind(|| play(*seed)).is_err();
    let failed: Vec<u64> =
        named.unwrap_or(usual).filter(fails).inspect(|seed| println!("seed {seed} fails")).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

const NAMES: [&str; 3] = ["a", "b", "c"];
const TAGS: [&str; 3] = ["", "x", "y"];
const DAY_MS: i64 = 86_400_000;

struct World {
    cluster: Cluster,
    clients: Vec<Client>,
    /// Three replicas cover the loss of one disk at a time.
    may_lose_disk: bool,
}

impl World {
    fn new(mut cluster: Cluster) -> Self {
        for (at, name) in NAMES.iter().enumerate() {
            let connection = cluster.subscriber(at % cluster.nodes.len(), name, "news.");
            cluster.ask(connection, Request::Subscribe(vec![Filter { identifier: SHARED, ..filter(GROUP) }]));
        }
        Self {
            cluster,
            clients: NAMES.into_iter().chain([""]).map(Client::new).collect(),
            may_lose_disk: false,
        }
    }

    fn play(mut self) {
        for _ in 0..2 {
            self.recover();
            self.suffer(14, Self::fault);
        }
        self.check();
    }

    /// The nodes hear of each change one by one.
    fn rebind(mut self) {
        for tag in ["x", "y", ""] {
            for at in 0..self.cluster.nodes.len() {
                self.cluster.bind(at, tag);
                let span = self.cluster.rng.u64(..300);
                self.run(span, true);
            }
            self.await_sessions_in(tag);
        }
        self.check();
    }

    fn rebind_during_faults(mut self) {
        self.suffer(24, Self::fault_or_change);
        let tag = TAGS[self.cluster.rng.usize(..TAGS.len())];
        self.cluster.heal();
        self.cluster.set_tags(0, &TAGS[1..]);
        self.cluster.bind_all(tag);
        self.await_sessions_in(tag);
        self.check();
    }

    fn await_sessions_in(&mut self, tag: &str) {
        let have_moved = (0..240).any(|_| {
            self.run(500, true);
            self.cluster.tags_with_sessions().into_iter().eq([tag])
        });
        assert!(have_moved, "the sessions move to {tag:?}: {:#?}", self.views());
    }

    fn fault_or_change(&mut self) {
        let ([at, _], cluster) = (self.pick(), &mut self.cluster);
        let choice = cluster.rng.usize(..TAGS.len());
        match cluster.pick_fault(50..62, (at, choice)) - 50 {
            0..3 => cluster.bind_all(TAGS[choice]),
            3 => cluster.bind(at, TAGS[choice]),
            4 => cluster.set_tags(at, &TAGS[1 + choice..]),
            5 if at > 0 => {
                cluster.kill(at);
                cluster.nodes[at].stores ^= true;
                cluster.start(at);
            }
            6 => cluster.heal(),
            _ => self.fault(),
        }
    }

    fn upgrade(mut self) {
        self.suffer(6, Self::simple_fault);
        for at in 0..self.cluster.nodes.len() {
            self.cluster.heal();
            self.run(1_000, true);
            self.stop(at);
            self.cluster.nodes[at].is_old = false;
            self.cluster.start(at);
        }
        for _ in 0..8 {
            let span = self.cluster.rng.u64(..400);
            self.run(span, true);
            self.simple_fault();
        }
        self.recover();
        assert!(self.cluster.nodes.iter().all(|node| node.file.is_none()), "the migration has ended");
        self.suffer(4, Self::fault);
        self.check();
    }

    fn suffer(&mut self, count: usize, fault: fn(&mut Self)) {
        for _ in 0..count {
            fault(self);
            let span_max = if self.cluster.rng.bool() { 200 } else { 2_000 };
            let span = self.cluster.rng.u64(..span_max);
            self.run(span, true);
        }
    }

    fn run(&mut self, span_ms: u64, is_busy: bool) {
        let cluster = &mut self.cluster;
        for _ in 0..span_ms / STEP_MS {
            let (at, member) = (cluster.rng.usize(..cluster.nodes.len()), NAMES.get(cluster.rng.usize(..4)));
            cluster.nodes[at].shard.member = member.map(|name| client_key(REALM, name));
            cluster.step();
            self.clients.iter_mut().for_each(|client| client.step(cluster, is_busy));
        }
    }

    fn pick(&mut self) -> [usize; 2] {
        [(); 2].map(|()| self.cluster.rng.usize(..self.cluster.nodes.len()))
    }

    /// Those that release 0.1.0 survives too.
    fn simple_fault(&mut self) {
        let ([at, other], cluster) = (self.pick(), &mut self.cluster);
        match cluster.pick_fault(0..13, (at, other)) {
            0 => cluster.kill(at),
            1 => cluster.kill_control_plane(at),
            2 => cluster.restart_data_plane(at),
            3 => cluster.break_uplink(at),
            4 => cluster.break_link(at, other),
            5 => cluster.cut(at, other),
            6 => cluster.isolate(at),
            7 => self.stop(at),
            8 | 9 => cluster.start(at),
            _ => cluster.heal(),
        }
    }

    fn fault(&mut self) {
        let ([at, other], cluster) = (self.pick(), &mut self.cluster);
        let count = cluster.nodes.len();
        match cluster.pick_fault(100..126, (at, other)) - 100 {
            0 => cluster.lose_power(at),
            1 => (0..count).for_each(|at| cluster.lose_power(at)),
            2 => _ = cluster.losses.insert((at, other), if cluster.rng.bool() { 1.0 } else { 0.2 }),
            3 => cluster.nodes[at].paused_until = cluster.now + cluster.rng.u64(..3_000),
            4 => cluster.nodes[at].is_disk_stuck = true,
            5 => cluster.nodes[at].log.state().failures = if cluster.rng.bool() { 1.0 } else { 0.2 },
            6 => cluster.nodes[at].clock_ahead_ms = cluster.rng.i64(-DAY_MS..DAY_MS),
            7 => {
                cluster.kill(at);
                cluster.isolate(at);
                cluster.start(at);
            }
            8 | 9 if count >= 3 && std::mem::take(&mut self.may_lose_disk) => self.damage(at),
            10 | 11 if count >= 5 => self.leave_or_join(at),
            _ => self.simple_fault(),
        }
    }

    /// The node begins to hand over, and ends at any step of it.
    fn stop(&mut self, at: usize) {
        self.cluster.change_presence(at, |presence| presence.is_stopping = true);
        self.cluster.tell_legacy(at, Inbox::depart);
        let span = self.cluster.rng.u64(..500);
        self.run(span, true);
        self.cluster.kill(at);
    }

    fn damage(&mut self, at: usize) {
        let cluster = &mut self.cluster;
        match (cluster.pick_fault(200..204, (at, at)) - 200, cluster.nodes[at].log.bytes()) {
            (0, _) => cluster.lose_disk(at),
            (1, _) | (_, 0) => _ = cluster.replace(at),
            (_, bytes) => (0..3).for_each(|_| cluster.nodes[at].log.flip(cluster.rng.usize(..bytes))),
        }
    }

    /// A node that cannot move its replicas in time goes on trying.
    fn leave_or_join(&mut self, at: usize) {
        let staying = self.cluster.nodes.iter().filter(|node| !node.is_outside).count();
        if std::mem::take(&mut self.cluster.nodes[at].is_outside) {
            return self.cluster.start(at);
        } else if staying <= 3 {
            return;
        }
        self.cluster.change_presence(at, |presence| presence.is_leaving = true);
        self.run(1_500, true);
        let process = self.cluster.nodes[at].process.as_mut();
        if process.is_some_and(|process| process.gateway.partitions().evacuation().1.is_empty()) {
            self.cluster.lose_disk(at);
            self.cluster.nodes[at].is_outside = true;
            self.cluster.tell_members();
        } else if self.cluster.rng.bool() {
            self.cluster.change_presence(at, |presence| presence.is_leaving = false);
        }
    }

    fn recover(&mut self) {
        self.cluster.heal();
        (0..self.cluster.nodes.len())
            .for_each(|at| self.cluster.change_presence(at, |it| it.is_leaving = false));
        let is_healed = (0..120).any(|_| {
            self.run(500, true);
            self.cluster.is_healthy() && self.cluster.nodes.iter().all(|node| node.file.is_none())
        });
        assert!(is_healed, "the partitions heal: {:#?}", self.views());
        // A flipped bit may be found much later.
        self.may_lose_disk =
            self.clients.iter().all(|client| client.acknowledged.len() < 3) || self.cluster.rng.u8(..4) == 0;
    }

    fn views(&mut self) -> Vec<String> {
        let processes = self.cluster.nodes.iter_mut().filter_map(|node| node.process.as_mut());
        processes.map(|it| format!("{:?} {:?}", it.status(), it.gateway.partitions().view())).collect()
    }

    fn check(&mut self) {
        self.recover();
        self.run(2_000, true);
        let is_done = |client: &Client| client.unfinished.is_empty() && client.unreleased.is_empty();
        let comes_to_rest = (0..60).any(|_| {
            self.run(1_000, false);
            self.cluster.sum(|status| status.bytes) == 0 && self.clients.iter().all(is_done)
        });
        let open: Vec<_> = self.clients.iter().map(|it| (it.unfinished.len(), it.unreleased.len())).collect();
        assert!(comes_to_rest, "all is delivered: {open:?} {:#?}", self.views());
        let acknowledged: BTreeSet<_> = self.clients.iter().flat_map(|it| it.acknowledged.clone()).collect();
        assert!(acknowledged.len() > 5, "the cluster has served");
        let mut shared = BTreeSet::new();
        for client in &self.clients[..NAMES.len()] {
            assert_eq!(acknowledged.difference(&client.received).next(), None, "lost for {}", client.name);
            for message in &client.from_group {
                assert!(
                    shared.insert(message.clone()) || message.1 % 2 == 1,
                    "the group got {message:?} twice"
                );
            }
        }
        assert_eq!(acknowledged.difference(&shared).next(), None, "lost for the group");
        self.cluster.assert_empties();
    }
}
