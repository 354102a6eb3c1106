//! Operators and partitions: the commands, the routes and the metrics.

use super::{await_healthy, begin, expect, kill, list, publish, resume, run};
use crate::mqtt::fixture::{cluster, node};
use testkit::eventually;

#[test]
fn one_node_founds_its_partitions_with_the_first_session() {
    let node = node("[partitions]\ncount = 3\ncpus = \"0\"");
    assert!(run(&node, &["partition", "list"]).unwrap().contains("no partitions yet"));
    assert_eq!(run(&node, &["partition", "pause"]), None);
    begin(&node, "meter", "a");
    assert_eq!(run(&node, &["partition", "list"]).unwrap().matches("healthy").count(), 3);
    assert_eq!(node.metric("signalbox_partition_leaders"), 3.0);
    assert_eq!(run(&node, &["partition", "recover", "--accept-data-loss"]), None);
}

#[test]
fn an_operator_pauses_the_balancer_and_moves_a_replica() {
    let cluster = cluster(4, "[partitions]\ncount = 1");
    let node = &cluster.nodes[0];
    begin(node, "meter", "a").disconnect();
    publish(node, "a", &["moved"]);
    await_healthy(node);
    eventually("no link is broken", || {
        run(node, &["cluster", "status"]).filter(|it| !it.contains("broken link"))
    });
    run(node, &["partition", "pause"]).unwrap();
    assert!(run(&cluster.nodes[3], &["partition", "list"]).is_some());
    cluster.nodes[3].await_metric("signalbox_partition_balancer_paused", |paused| paused == 1.0);
    let partition = list(node)["partitions"][0].take();
    let mut ids = cluster.nodes.iter().map(|node| list(node)["node"].as_str().unwrap().to_owned());
    let to = ids.find(|id| !partition["replicas"].to_string().contains(id)).unwrap();
    let (id, from) = (partition["id"].as_str().unwrap(), partition["leader"].as_str().unwrap());
    assert_eq!(run(node, &["partition", "move", id, "--from", &to, "--to", from]), None);
    run(node, &["partition", "move", id, "--from", from, "--to", &to]).unwrap();
    eventually("the replica has moved", || {
        let replicas = list(node)["partitions"][0]["replicas"].to_string();
        (replicas.contains(&to) && !replicas.contains(from)).then_some(())
    });
    run(node, &["partition", "resume"]).unwrap();
    expect(&mut resume(node, "meter"), &["moved"]);
}

#[test]
fn an_operator_recovers_from_the_loss_of_two_nodes() {
    let mut cluster = cluster(3, "");
    begin(&cluster.nodes[0], "meter", "a").disconnect();
    publish(&cluster.nodes[0], "a", &["1"]);
    cluster.nodes[0].await_metric("signalbox_mqtt_stored_bytes", |bytes| bytes > 0.0);
    cluster.nodes[1..].iter_mut().for_each(kill);
    let node = &cluster.nodes[0];
    eventually("it shows", || {
        run(node, &["partition", "list"]).filter(|it| it.matches("unavailable").count() == 16)
    });
    run(node, &["partition", "recover", "--accept-data-loss"]).unwrap();
    publish(node, "a", &["2"]);
    expect(&mut resume(node, "meter"), &["1", "2"]);
}
