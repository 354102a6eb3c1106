//! Random faults under load. Nothing acknowledged is lost, QoS 2 is never doubled, each publisher's order
//! holds, and at the end everything is freed.

use crate::inbox::client::{Client, SHARED};
use crate::inbox::cluster::{Cluster, Disk, STEP_MS};
use crate::inbox::script::{GROUP, REALM, filter, settings};
use model::inbox::{Filter, Request, client_key};
use mqtt_store::Inbox;
use std::collections::BTreeSet;

#[test]
fn one_node_survives_kills() {
    hunt(1, 1);
}

#[test]
fn one_copy_survives_kills_and_splits() {
    hunt(3, 1);
}

#[test]
fn two_copies_survive_on_two_nodes() {
    hunt(2, 2);
}

#[test]
fn two_copies_survive_lost_disks_on_three_nodes() {
    hunt(3, 2);
}

#[test]
fn two_copies_survive_lost_disks_on_five_nodes() {
    hunt(5, 2);
}

fn hunt(nodes: usize, copies: u8) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = number("SEED").map_or(0..number("SEEDS").unwrap_or(3), |seed| seed..seed + 1);
    let fails = |&seed: &u64| std::panic::catch_unwind(|| World::new(seed, nodes, copies).play()).is_err();
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

const NAMES: [&str; 3] = ["a", "b", "c"];

struct World {
    cluster: Cluster,
    clients: Vec<Client>,
    backups: Vec<Disk>,
}

impl World {
    fn new(seed: u64, nodes: usize, copies: u8) -> Self {
        let mut cluster = Cluster::new(seed, nodes, settings(copies));
        for (at, name) in NAMES.iter().enumerate() {
            let connection = cluster.subscriber(at % nodes, name, "news.");
            cluster.ask(connection, Request::Subscribe(vec![Filter { identifier: SHARED, ..filter(GROUP) }]));
        }
        let clients = NAMES.into_iter().chain([""]).map(Client::new).collect();
        Self { cluster, clients, backups: vec![Disk::new(); nodes] }
    }

    fn play(mut self) {
        for _ in 0..2 {
            for _ in 0..12 {
                self.fault();
                let span_max = if self.cluster.rng.bool() { 200 } else { 2_000 };
                let span = self.cluster.rng.u64(..span_max);
                self.run(span, true);
            }
            self.recover();
            if self.cluster.settings.copies == 2 {
                self.lose_disk();
                self.recover();
            }
        }
        self.check();
        self.cluster.assert_empties();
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

    fn fault(&mut self) {
        let cluster = &mut self.cluster;
        let [at, other] = [(); 2].map(|()| cluster.rng.usize(..cluster.nodes.len()));
        match cluster.rng.u8(..14) {
            0 => cluster.kill(at),
            1 => cluster.kill_control_plane(at),
            2 => cluster.restart_data_plane(at),
            3 => cluster.break_uplink(at),
            4 => cluster.break_link(at, other),
            5 => cluster.cut(at, other),
            6 => cluster.isolate(at),
            7 => self.backups[at] = cluster.nodes[at].disk.clone(),
            8 => cluster.start(at),
            9 => self.stop(&[at]),
            10 => self.stop(&[at, other]),
            _ => cluster.heal(),
        }
    }

    /// Nodes begin to leave, and end at any step of it.
    fn stop(&mut self, nodes: &[usize]) {
        for &at in nodes {
            self.cluster.tell(at, Inbox::depart);
            let span = self.cluster.rng.u64(..500);
            self.run(span, true);
        }
        nodes.iter().for_each(|&at| self.cluster.kill(at));
    }

    /// Two copies cover the loss of one disk at a time, so they are restored before and after.
    fn recover(&mut self) {
        self.cluster.heal();
        self.run(2_500, true);
    }

    fn lose_disk(&mut self) {
        let cluster = &mut self.cluster;
        let at = cluster.rng.usize(..cluster.nodes.len());
        cluster.kill(at);
        match cluster.rng.u8(..4) {
            0 => {
                cluster.replace(at);
                self.backups[at].clear();
            }
            1 => cluster.nodes[at].disk.clear(),
            2 => cluster.nodes[at].disk = self.backups[at].clone(),
            _ => cluster.nodes[at].disk.retain(|_, _| cluster.rng.u8(..10) > 0),
        }
        let span = cluster.rng.u64(..2_500);
        self.run(span, true);
    }

    fn check(&mut self) {
        let is_done = |client: &Client| client.unfinished.is_empty() && client.unreleased.is_empty();
        let comes_to_rest = (0..60).any(|_| {
            self.run(1_000, false);
            self.cluster.sum(|status| status.bytes + status.short_of_copies) == 0
                && self.clients.iter().all(is_done)
        });
        let inboxes = self.cluster.nodes.iter().flat_map(|node| &node.inbox);
        assert!(comes_to_rest, "{:?}", inboxes.map(|inbox| inbox.status()).collect::<Vec<_>>());
        let acknowledged: BTreeSet<_> = self.clients.iter().flat_map(|it| it.acknowledged.clone()).collect();
        assert!(acknowledged.len() > 20, "the cluster has served");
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
    }
}
