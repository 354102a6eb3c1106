//! Starts many real nodes at once. Measures how long they take to form a cluster, and their CPU time when
//! they are idle.
//!
//! `cargo bench --bench forming [-- NODES]` starts 64 nodes of `SIGNALBOX_BIN`, or else of this build, with
//! one shard each. The goals for 64 are 20 s and 1 % of a core.

use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::cluster::Cluster;
use testkit::{Node, Setup};

/// For the gossip and the exchanges that follow the last join.
const SETTLING: Duration = Duration::from_secs(20);
const IDLE: Duration = Duration::from_secs(20);

fn main() {
    let count = std::env::args().find_map(|arg| arg.parse().ok()).unwrap_or(64);
    let mut setup = Setup::default();
    setup.binary = std::env::var_os("SIGNALBOX_BIN")
        .map_or(setup.binary, |path| std::fs::canonicalize(path).expect("SIGNALBOX_BIN"));
    let began = Instant::now();
    let cluster = Cluster::start_together(count, &setup);
    for node in &cluster.nodes {
        node.await_metric("signalbox_cluster_links", |links| links as usize == count - 1);
        node.await_metric("signalbox_relay_connections", |open| open as usize >= 2 * (count - 1));
    }
    let cpu_time = || cluster.nodes.iter().map(Node::cpu_time).sum::<Duration>();
    println!(
        "{count} nodes are ready and connected after {:.1?} and {:.1?} of CPU",
        began.elapsed(),
        cpu_time()
    );
    sleep(SETTLING);
    let (before, began) = (cpu_time(), Instant::now());
    sleep(IDLE);
    let share = cpu_time().saturating_sub(before).div_duration_f64(began.elapsed()) / count as f64;
    println!("an idle node uses {:.2} % of a core", 100.0 * share);
}
