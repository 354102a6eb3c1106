//! Kills the leader again and again.

use crate::nodes::{VOTERS, call, leader, with_consensus};
use crate::{Size, print_times};
use serde_json::json;
use std::time::{Duration, Instant};
use testkit::{Client, Node, Wire, eventually};

/// A trial is mostly waiting, so several clusters share the trials.
pub fn run(size: &Size) {
    let mut clusters: Vec<_> = (0..CLUSTERS.min(size.trials)).map(|_| with_consensus(VOTERS)).collect();
    let times = std::thread::scope(|scope| {
        let mut threads = vec![];
        for (first, cluster) in clusters.iter_mut().enumerate() {
            let numbers = (first..size.trials).step_by(CLUSTERS);
            threads.push(
                scope.spawn(|| numbers.map(|number| trial(&mut cluster.nodes, number)).collect::<Vec<_>>()),
            );
        }
        threads.into_iter().flat_map(|thread| thread.join().expect("the trials")).collect()
    });
    print_times("failover, kill -9 to the next write", times, WANTED);
}

fn trial(nodes: &mut [Node], number: usize) -> Duration {
    let old = leader(nodes);
    let mut client = Client::join(&nodes[(old + 1) % VOTERS], Wire::PLAIN);
    let mut put = |key: &str| {
        eventually("a write", || call(&mut client, "kv.put", json!({"key": key, "value": number})).ok())
    };
    put("before");
    let killed = Instant::now();
    nodes[old].kill_control();
    nodes[old].kill_data();
    put("after");
    let time = killed.elapsed();
    let kept = eventually("a read", || call(&mut client, "kv.get", json!({"key": "before"})).ok());
    assert_eq!(kept["value"], number, "the old leader's last write is lost");
    nodes[old].start_control();
    time
}

const CLUSTERS: usize = 4;
const WANTED: Duration = Duration::from_secs(2);
