//! Load under random kills. `SIGNALBOX_SEED` chooses other moments, victims and nodes.

use super::{kill, restart, run};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use testkit::cluster::{Cluster, free_ports};
use testkit::numbered::Load;
use testkit::{Node, Setup, eventually, eventually_within};

#[test]
fn one_node_loses_and_doubles_none_of_100_000_messages() {
    let addresses = addresses(1);
    let node = Node::with(Setup::tables(&(WIDE.to_owned() + &listener(addresses[0]))));
    survive_kills(&mut [node], addresses, 100_000);
}

#[test]
fn three_nodes_lose_and_double_none_of_100_000_messages() {
    let (mut cluster, addresses) = three_nodes(WIDE);
    survive_kills(&mut cluster.nodes, addresses, 100_000);
}

#[test]
fn two_nodes_go_on_when_the_third_dies_for_good_under_load() {
    let (mut cluster, addresses) = three_nodes("");
    let load = Load::new(addresses, seed(), 2_000);
    load.run(|| {
        load.allow(8_000);
        load.await_received(3_000);
        kill(&mut cluster.nodes[seed() as usize % 3]);
        load.allow(10_000);
    });
}

#[test]
fn three_nodes_grow_to_five_and_shrink_again_under_load() {
    let (mut cluster, addresses) = (Cluster::with_room(5, 3, "[partitions]\nthreads = 2"), addresses(3));
    for address in &addresses {
        cluster.add_changed(|setup| setup.tables += &listener(*address));
    }
    cluster.await_members();
    let load = Load::new(addresses, seed(), 2_000);
    let await_even = |nodes: &[Node]| {
        eventually_within(Duration::from_secs(90), "the counts differ by one at most", || {
            load.allow_more(40);
            let is_even = |name: &str, all: f64| {
                nodes.iter().all(|it| (it.metric(name) - all / nodes.len() as f64).abs() < 1.0)
            };
            (is_even("signalbox_partition_replicas", 48.0) && is_even("signalbox_partition_leaders", 16.0))
                .then_some(())
        });
    };
    load.run(|| {
        load.await_received(load.allow_more(1_000));
        (0..2).for_each(|_| cluster.add());
        await_even(&cluster.nodes);
        for node in &cluster.nodes[3..] {
            load.allow_more(2_000);
            assert!(!run(node, &["cluster", "leave"]).unwrap().contains("not handed over"));
            assert_eq!(node.metric("signalbox_partition_replicas"), 0.0);
        }
        await_even(&cluster.nodes[..3]);
    });
}

#[test]
fn clients_reconnect_1_000_times_to_changing_nodes_under_load() {
    let (_cluster, addresses) = three_nodes("");
    let load = Load::new(addresses, seed(), 40);
    load.run(|| {
        for step in (1..).take_while(|_| load.reconnects.load(Relaxed) < 1_000) {
            load.allow((step + 2) * 40);
            load.await_received(step * 40);
        }
    });
}

fn survive_kills(nodes: &mut [Node], addresses: Vec<SocketAddr>, messages: u32) {
    const KILLS: u32 = 10;
    let (mut rng, step) = (fastrand::Rng::with_seed(seed()), messages / KILLS);
    let load = Load::new(addresses, seed(), step / 2);
    load.run(|| {
        for round in 0..KILLS {
            load.allow((round + 1) * step);
            load.await_received(round * step + rng.u32(1..step * 3 / 4));
            let node = &mut nodes[rng.usize(..nodes.len())];
            match round % 5 {
                1 => {
                    node.kill_control();
                    node.start_control();
                }
                3 => {
                    let old = node.kill_data();
                    eventually("a new data plane", || node.data_pid().filter(|pid| *pid != old));
                }
                _ => restart(node),
            }
        }
    });
    println!("{messages} messages, {KILLS} kills, {} reconnects", load.reconnects.load(Relaxed));
}

fn three_nodes(tables: &str) -> (Cluster, Vec<SocketAddr>) {
    let (mut cluster, addresses) = (Cluster::with_room(3, 3, tables), addresses(3));
    for address in &addresses {
        cluster.add_changed(|setup| setup.tables += &listener(*address));
    }
    cluster.await_members();
    (cluster, addresses)
}

/// Addresses that nodes keep across restarts.
fn addresses(count: usize) -> Vec<SocketAddr> {
    free_ports(count).into_iter().map(|port| ([127, 0, 0, 1], port).into()).collect()
}

fn listener(address: SocketAddr) -> String {
    format!("\n[[listener]]\ntransport = \"mqtt\"\naddress = \"{address}\"\n")
}

fn seed() -> u64 {
    std::env::var("SIGNALBOX_SEED").map_or(15, |seed| seed.parse().expect("a number"))
}

/// A kill finds many messages open in both versions.
const WIDE: &str = "[mqtt]\ninflight_max = 0";
