//! Persistent MQTT sessions during a network split, and under random faults that overlap.

use super::splits::cut_off;
use super::{DETECTION_MAX, HEAL_MAX};
use crate::cluster::{Cluster, START_MAX};
use crate::lab::Lab;
use codec::mqtt::{Qos, Reason, Version};
use std::time::{Duration, Instant};
use testkit::eventually_within;
use testkit::mqtt::{Client, persistent};
use testkit::numbered::Load;

/// The node with the connection of a session is isolated. The majority goes on, the minority
/// refuses persistent sessions, and after the healing only the newer connection is left.
pub fn cut(lab: &Lab) {
    let mut cluster = lab.cluster_prepared(3);
    launch_with_mqtt(&mut cluster);
    let address = |node: usize| (cluster.nodes[node].ip, PORT);
    let attach = |node, id, is_known| {
        let (client, connack) = eventually_within(HEAL_MAX, "the session is available", || {
            Some(Client::connect_with(address(node), persistent(Version::V5, id)))
                .filter(|it| !it.1.reason.is_error())
        });
        assert_eq!(connack.session_present, is_known, "{id} on node {node}");
        client
    };
    let mut old = attach(2, "meter", false);
    old.subscribe("a", Qos::Two);
    assert_eq!(attach(2, "writer", false).publish("a", "before", Qos::Two), Reason::SUCCESS);

    cut_off(&cluster, 2);
    cluster.await_alive(&[0, 1], &[0, 1], DETECTION_MAX);
    cluster.await_alive(&[2], &[2], DETECTION_MAX);
    let (_, refusal) = Client::connect_with(address(2), persistent(Version::V5, "new"));
    assert_eq!(refusal.reason, Reason::SERVER_UNAVAILABLE);
    Client::connect(address(2), Version::V5, "clean").ping();
    assert_eq!(attach(0, "writer", true).publish("a", "during", Qos::Two), Reason::SUCCESS);
    let mut meter = attach(1, "meter", true);
    assert_eq!([meter.message().payload, meter.message().payload], [b"before", b"during"]);

    cluster.net.heal();
    cluster.await_whole(HEAL_MAX);
    old.ended();
    assert_eq!(attach(2, "writer", true).publish("a", "after", Qos::Two), Reason::SUCCESS);
    assert_eq!(meter.message().payload, b"after");
}

pub fn faults(lab: &Lab) {
    overlap_faults(lab, Duration::from_secs(20));
}

pub fn faults_for_half_an_hour(lab: &Lab) {
    overlap_faults(lab, Duration::from_secs(1_800));
}

/// Each round has up to four faults at once. Then all are mended, and every message must arrive.
fn overlap_faults(lab: &Lab, time: Duration) {
    let mut cluster = lab.cluster_prepared(3);
    cluster.nodes[SMALL].mount_small_disk("64m");
    launch_with_mqtt(&mut cluster);
    let seed = std::env::var("SIGNALBOX_SEED").map_or(24, |seed| seed.parse().expect("a number"));
    let (began, mut rng, mut faults) = (Instant::now(), fastrand::Rng::with_seed(seed), 0);
    let load = Load::new(cluster.nodes.iter().map(|node| (node.ip, PORT).into()).collect(), seed, 500);
    load.run(|| {
        while began.elapsed() < time {
            let mut states = [State::Runs; 3];
            for step in 0..rng.usize(2..=4) {
                let (node, kind) = (rng.usize(..3), rng.u8(u8::from(step > 0)..10));
                load.allow_more(400);
                states[node] = inflict(&mut cluster, (node, states[node]), kind);
                faults += 1;
                // The length of a fault is part of it.
                for _ in 0..rng.u32(..25) {
                    load.allow_more(20);
                    std::thread::sleep(Duration::from_millis(100));
                }
            }
            mend(&mut cluster, states);
            load.await_received(load.allow_more(400));
            let is_healthy = |node: &crate::node::Node| {
                node.is_ready() && node.metric("signalbox_partitions", "health=\"healthy\"") == 16.0
            };
            eventually_within(HEAL_MAX, "the partitions heal", || {
                cluster.nodes.iter().all(is_healthy).then_some(())
            });
        }
    });
    lab.say(format_args!("{faults} faults, {} messages", load.allow_more(0)));
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Runs,
    Paused,
    Dead,
}

/// Kind 0 loses a disk, so all replicas must be sound before it.
fn inflict(cluster: &mut Cluster, (at, state): (usize, State), kind: u8) -> State {
    let (node, next) = (&mut cluster.nodes[at], (at + 1) % 3);
    match (kind, state) {
        (0, _) if at != SMALL => {
            node.kill();
            node.wipe();
            return State::Dead;
        }
        (1, _) => cut_off(cluster, at),
        (2, _) => cluster.net.cut(at, next),
        (3, _) => cluster.net.split_one_way(at, next),
        (4, _) => cluster.net.lose(10),
        (5, _) => _ = cluster.nodes[SMALL].fill_disk(),
        (_, State::Dead) => {
            cluster.launch(at);
            return State::Runs;
        }
        (6, _) => {
            node.stop_processes();
            return State::Paused;
        }
        (7, State::Runs) if node.is_ready() => {
            node.kill_control();
            cluster.launch(at);
        }
        _ => {
            node.kill();
            return State::Dead;
        }
    }
    state
}

fn mend(cluster: &mut Cluster, states: [State; 3]) {
    cluster.net.heal();
    let _ = std::fs::remove_file(cluster.nodes[SMALL].data().join("ballast"));
    for (node, state) in states.into_iter().enumerate() {
        match state {
            State::Runs => {}
            State::Paused => cluster.nodes[node].continue_processes(),
            State::Dead => cluster.launch(node),
        }
    }
}

fn launch_with_mqtt(cluster: &mut Cluster) {
    for node in 0..3 {
        let path = cluster.nodes[node].config();
        let listener = format!(
            "[mqtt]\nowner_wait = \"20s\"\n[[listener]]\ntransport = \"mqtt\"\naddress = \"0.0.0.0:{PORT}\"\n"
        );
        std::fs::write(&path, std::fs::read_to_string(&path).expect("the file") + &listener)
            .expect("the file");
        cluster.launch(node);
    }
    cluster.await_whole(START_MAX);
}

/// The node whose disk can be filled.
const SMALL: usize = 2;
const PORT: u16 = 11_883;
