//! The console's events count the troubles of partitions.

use crate::console::stored::{LISTENER, persistent_client};
use serde_json::{Value, json};
use testkit::cluster::Cluster;
use testkit::console::{Events, operate};
use testkit::{Node, eventually};

#[test]
fn events_count_degraded_and_unavailable_partitions() {
    let mut cluster = healthy_cluster();
    let mut events = Events::open(&cluster.nodes[0], &cluster.nodes[0].operator_token()).unwrap();
    let mut await_counts = |degraded: usize, unavailable: usize| {
        let wanted = json!({
            "degraded": degraded, "unavailable": unavailable,
            "disk_low": false, "disk_error": null, "stalled": 0,
        });
        eventually("an event has the counts", || {
            let (_, state) = events.find(|(name, _)| name == "nodes").unwrap();
            (state["partition_troubles"] == wanted).then_some(())
        });
    };
    await_counts(0, 0);
    kill(&mut cluster.nodes[2]);
    await_counts(COUNT, 0);
    kill(&mut cluster.nodes[1]);
    await_counts(0, COUNT);
}

/// Three nodes, each with a replica of every partition.
pub fn healthy_cluster() -> Cluster {
    let cluster = Cluster::start(3, &format!("{LISTENER}\n[partitions]\ncount = {COUNT}"));
    drop(persistent_client(&cluster.nodes[0], "meter"));
    eventually("each partition has three voters", || {
        let answer = operate(&cluster.nodes[0], "GET /partitions", &Value::Null);
        let is_whole = |it: &&Value| {
            let voters = it["replicas"].as_array().unwrap().iter().filter(|replica| replica["voter"] == true);
            it["health"] == "healthy" && voters.count() == 3
        };
        (answer["partitions"].as_array()?.iter().filter(is_whole).count() == COUNT).then_some(())
    });
    cluster
}

pub fn kill(node: &mut Node) {
    node.kill_control();
    node.kill_data();
}

const COUNT: usize = 2;
