//! Where replicas are, and what happens when nodes come, go or fail.

use crate::cluster::Cluster;
use crate::node::SEGMENT_BYTES;
use crate::script::{deposit, open, settings};
use model::inbox::{Reason, Request};
use mqtt_store::Partition;
use partitions::log::testing::SimDisk;
use partitions::{Health, Order, Restore};

/// A cluster in which `"a"` is absent and has the message `"1"`.
fn with_a_message(nodes: usize) -> Cluster {
    let mut cluster = Cluster::new(1, nodes, settings(1));
    cluster.absent_subscriber(0, "a", "t");
    cluster.publish(0, "t", &["1"]);
    assert!(cluster.run_until(5_000, Cluster::is_healthy));
    cluster
}

/// Whether the numbers of replicas, and those of leaders, differ by one at most among the nodes.
fn is_even(cluster: &mut Cluster) -> bool {
    let (views, nodes) = (cluster.view(0), || cluster.nodes.iter().filter(|node| !node.is_outside));
    let replicas: Vec<_> =
        nodes().map(|node| views.iter().filter(|it| it.has_replica_on(node.id)).count()).collect();
    let leaders: Vec<_> =
        nodes().map(|node| views.iter().filter(|it| it.leader == Some(node.id)).count()).collect();
    [replicas, leaders].iter().all(|all| all.iter().max().unwrap() - all.iter().min().unwrap() <= 1)
        && cluster.is_healthy()
}

#[test]
fn three_nodes_grow_to_five_and_shrink_again() {
    let mut cluster = Cluster::prepared(1, 5, settings(1), |cluster| {
        cluster.partition_settings.count = 16;
        cluster.nodes[3..].iter_mut().for_each(|node| node.is_outside = true);
    });
    cluster.absent_subscriber(0, "a", "t");
    cluster.publish(0, "t", &["1"]);
    cluster.nodes[3..].iter_mut().for_each(|node| node.is_outside = false);
    cluster.heal();
    assert!(cluster.run_until(20_000, is_even));
    for at in [1, 2] {
        cluster.change_presence(at, |presence| presence.is_leaving = true);
        assert!(
            cluster.run_until(20_000, |it| it.process(at).gateway.partitions().evacuation().1.is_empty())
        );
        cluster.lose_disk(at);
        cluster.nodes[at].is_outside = true;
    }
    assert!(cluster.run_until(20_000, is_even));
    assert_eq!(cluster.collect(4, "a"), ["1"]);
}

#[test]
fn a_rolling_restart_moves_no_replica_and_ends_with_even_leaders() {
    let mut cluster = with_a_message(5);
    assert!(cluster.run_until(20_000, is_even));
    let replicas = |cluster: &mut Cluster| {
        Vec::from_iter(cluster.view(0).iter().flat_map(|it| &it.replicas).map(|it| it.node))
    };
    let before = replicas(&mut cluster);
    for at in 0..5 {
        cluster.change_presence(at, |presence| presence.is_stopping = true);
        assert!(cluster.run_until(1_000, |it| it.process(at).gateway.partitions().has_handed_over()));
        cluster.kill(at);
        cluster.run(2_000);
        cluster.start(at);
        cluster.run(800);
    }
    assert!(cluster.run_until(20_000, is_even));
    assert_eq!(replicas(&mut cluster), before);
}

#[test]
fn sessions_outlast_the_loss_of_every_node_in_turn() {
    let mut cluster = with_a_message(3);
    for (at, text) in ["2", "3", "4"].into_iter().enumerate() {
        cluster.publish(at, "t", &[text]);
        cluster.replace(at);
        cluster.heal();
        cluster.run(1_000);
        assert!(cluster.run_until(40_000, Cluster::is_healthy));
    }
    assert_eq!(cluster.collect(0, "a"), ["1", "2", "3", "4"]);
}

#[test]
fn the_replicas_on_a_disk_that_keeps_failing_are_replaced() {
    let mut cluster = with_a_message(4);
    assert!(cluster.run_until(20_000, is_even));
    cluster.nodes[3].log.state().failures = 1.0;
    (0..8).for_each(|at| cluster.absent_subscriber(0, &at.to_string(), "t"));
    let failing = cluster.nodes[3].id;
    assert!(cluster.run_until(30_000, |it| it.view(0).iter().all(|view| !view.has_replica_on(failing))));
}

#[test]
fn an_old_disk_and_a_node_that_lags_do_not_outvote_the_one_that_has_everything() {
    for seed in 0..8 {
        let mut cluster = Cluster::new(seed, 3, settings(1));
        (0..8).for_each(|at| cluster.absent_subscriber(0, &at.to_string(), "t"));
        cluster.run(1_000);
        let old = cluster.nodes[0].log.copy();
        cluster.kill(2);
        assert_eq!(cluster.publish(1, "t", &["1"]), 1);
        cluster.kill(0);
        cluster.nodes[0].log = old;
        cluster.run(2_000);
        cluster.heal();
        cluster.run(5_000);
        assert_eq!(cluster.sum(|it| it.queued), 8, "seed {seed}");
    }
}

#[test]
fn a_node_that_has_met_nobody_opens_no_session() {
    let mut cluster = Cluster::prepared(1, 3, settings(1), |cluster| cluster.isolate(0));
    assert_eq!(cluster.is_present(0, open("a")), Err(Reason::Minority));
    assert_eq!(cluster.is_present(1, open("a")), Ok(false));
}

#[test]
fn nodes_that_began_apart_keep_the_sessions_of_both() {
    let mut cluster = Cluster::prepared(1, 2, settings(1), |cluster| {
        cluster.isolate(0);
        cluster.nodes.iter_mut().for_each(|node| node.is_apart = true);
    });
    for (at, name) in ["left", "right"].into_iter().enumerate() {
        cluster.absent_subscriber(at, name, name);
        cluster.absent_subscriber(at, "both", name);
        cluster.publish(at, name, &[name]);
    }
    cluster.heal();
    cluster.run(12_000);
    cluster.publish(0, "right", &["later"]);
    assert_eq!(cluster.sum(|it| it.owned), 3);
    assert_eq!(cluster.collect(1, "left"), ["left"]);
    assert_eq!(cluster.collect(0, "right"), ["right", "later"]);
    let mut both = cluster.collect(0, "both");
    both.sort();
    assert_eq!(both, ["later", "left", "right"]);
    cluster.assert_empties();
}

#[test]
fn one_of_two_nodes_goes_on_after_the_other_has_stopped_but_not_after_it_was_killed() {
    let mut cluster = with_a_message(2);
    cluster.change_presence(0, |presence| presence.is_stopping = true);
    assert!(cluster.run_until(2_000, |it| it.process(0).gateway.partitions().has_handed_over()));
    cluster.kill(0);
    assert_eq!(cluster.publish(1, "t", &["2"]), 1);
    cluster.heal();
    cluster.run(1_000);
    assert!(cluster.run_until(5_000, Cluster::is_healthy));
    cluster.kill(1);
    cluster.run(1_000);
    assert!(cluster.is_present(0, open("a")).is_err());
    let gone = cluster.nodes[1].id;
    cluster.process(0).gateway.partitions().forget(gone);
    assert_eq!(cluster.collect(0, "a"), ["1", "2"]);
}

#[test]
fn an_operator_recovers_from_the_loss_of_a_majority() {
    let mut cluster = with_a_message(3);
    (1..3).for_each(|at| cluster.kill(at));
    cluster.run(1_000);
    for view in cluster.view(0) {
        assert_eq!(view.health, Health::Unavailable);
        cluster.process(0).gateway.partitions().order_recovery(view.id);
    }
    cluster.run(1_000);
    cluster.publish(0, "t", &["2"]);
    cluster.heal();
    cluster.run(1_000);
    assert!(cluster.run_until(10_000, Cluster::is_healthy));
    cluster.kill(0);
    assert_eq!(cluster.collect(1, "a"), ["1", "2"]);
}

#[test]
fn a_paused_balancer_leaves_a_replica_where_an_operator_has_put_it() {
    let mut cluster = with_a_message(4);
    assert!(cluster.run_until(20_000, is_even));
    let view = cluster.view(0).remove(0);
    let (from, to) = (
        view.leader.unwrap(),
        cluster.nodes.iter().map(|it| it.id).find(|it| !view.has_replica_on(*it)).unwrap(),
    );
    for order in [Order::Pause(true), Order::Move { from, to }] {
        assert!(cluster.process(0).gateway.partitions().order(view.id, order));
    }
    cluster.run(10_000);
    assert!(cluster.view(0)[0].has_replica_on(to) && !is_even(&mut cluster));
    cluster.process(0).gateway.partitions().order(view.id, Order::Pause(false));
    assert!(cluster.run_until(20_000, is_even));
}

#[test]
fn a_follower_that_fails_disturbs_nobody_and_a_leader_only_briefly() {
    let faults: [fn(&mut Cluster, usize); 4] = [
        Cluster::kill,
        |cluster, at| cluster.nodes[at].paused_until = u64::MAX,
        |cluster, at| cluster.nodes[at].is_disk_stuck = true,
        |cluster, at| cluster.nodes[at].log.state().failures = 1.0,
    ];
    for (fault, is_leader) in faults.into_iter().flat_map(|fault| [(fault, false), (fault, true)]) {
        let mut cluster =
            Cluster::prepared(1, 3, settings(1), |cluster| cluster.partition_settings.count = 1);
        cluster.absent_subscriber(0, "a", "t");
        let leader = cluster.view(0)[0].leader;
        let at = cluster.nodes.iter().position(|node| (Some(node.id) == leader) == is_leader).unwrap();
        let outbox = cluster.connect((at + 1) % 3, open(""));
        let began = cluster.now;
        fault(&mut cluster, at);
        (0..3).for_each(|_| assert_eq!(cluster.ask(outbox, Request::Deposit(deposit("t", "1"))), Some(true)));
        assert!(cluster.now - began < if is_leader { 2_500 } else { 600 }, "{} ms", cluster.now - began);
    }
}

#[test]
fn a_damaged_message_is_repaired_from_another_replica() {
    // The long one causes a snapshot. The short one stays in an entry, which a start reads.
    for (text, is_found_at_start) in [("precious ".repeat(3_000), false), ("precious".into(), true)] {
        let mut cluster = with_a_message(3);
        cluster.publish(0, "t", &[&text]);
        // A leader takes no snapshot until its transfers to new members have ended.
        cluster.run(5_000);
        for at in [0, 1] {
            cluster.kill(at);
            damage_precious(&cluster.nodes[at].log);
        }
        cluster.heal();
        assert_eq!(cluster.process(0).gateway.partitions().counters().damaged, u64::from(is_found_at_start));
        cluster.run(2_000);
        cluster.change_presence(2, |presence| presence.is_stopping = true);
        cluster.run(1_000);
        assert_eq!(cluster.collect(0, "a"), ["1", &text]);
        let counters = [0, 1].map(|at| cluster.process(at).gateway.partitions().counters());
        assert!(counters.iter().any(|it| it.repaired > 0), "{counters:?}");
        assert!(counters.iter().all(|it| it.snapshots_installed == 0), "{counters:?}");
    }
}

fn damage_precious(log: &SimDisk) {
    let bytes: Vec<u8> = log.state().files.values().flat_map(|file| file.cached.clone()).collect();
    log.flip(bytes.windows(8).rposition(|it| it == b"precious").unwrap());
}

#[test]
fn a_replica_whose_repair_does_not_come_is_fetched_anew_after_ten_seconds() {
    let mut cluster = Cluster::prepared(1, 4, settings(1), |cluster| {
        (cluster.partition_settings.count, cluster.nodes[3].is_outside) = (1, true);
    });
    cluster.absent_subscriber(1, "a", "t");
    cluster.publish(1, "t", &["precious"]);
    cluster.run(1_000);
    cluster.kill(0);
    damage_precious(&cluster.nodes[0].log);
    // A snapshot takes the entry from node 1. Node 2 is replaced, and never says that it lacks it too.
    let text = "x".repeat(10_000);
    cluster.publish(1, "t", &[&text]);
    cluster.nodes[3].is_outside = false;
    cluster.start(3);
    cluster.change_presence(2, |presence| presence.is_leaving = true);
    assert!(cluster.run_until(10_000, |it| it.process(2).gateway.partitions().evacuation().1.is_empty()));
    cluster.kill(2);
    cluster.start(0);
    let began = cluster.now;
    assert!(cluster.run_until(15_000, |it| it.process(0).gateway.partitions().counters().fetched_bytes > 0));
    assert!(cluster.now - began >= 10_000, "{} ms", cluster.now - began);
    let counters = cluster.process(0).gateway.partitions().counters();
    assert_eq!((counters.damaged, counters.repaired), (1, 0));
    assert!(cluster.run_until(5_000, Cluster::is_healthy));
    assert_eq!(cluster.collect(0, "a"), ["precious", &text]);
}

#[test]
fn an_operator_recovers_when_the_last_copy_of_an_entry_is_damaged() {
    let mut recoveries = 0;
    // The entry is stored near its payload.
    for offset in (0..128).step_by(16) {
        let mut cluster = with_a_message(3);
        cluster.kill(2);
        cluster.run(3_000);
        cluster.publish(0, "t", &["precious"]);
        cluster.publish(0, "t", &["later"]);
        cluster.kill(0);
        cluster.replace(1);
        let bytes: Vec<u8> =
            cluster.nodes[0].log.state().files.values().flat_map(|file| file.cached.clone()).collect();
        cluster.nodes[0].log.flip(bytes.windows(8).position(|it| it == b"precious").unwrap() + offset);
        cluster.heal();
        cluster.run(6_000);
        for view in cluster.view(0).into_iter().filter(|view| view.leader.is_none()) {
            assert!(!view.has_majority(), "{offset}: {view:?}");
            cluster.process(0).gateway.partitions().order_recovery(view.id);
            recoveries += 1;
        }
        assert!(cluster.run_until(60_000, Cluster::is_healthy), "{offset}");
        assert_eq!(cluster.collect(2, "a")[0], "1");
    }
    assert!(recoveries > 0);
}

#[test]
fn space_returns_although_an_old_message_is_never_acknowledged() {
    let mut cluster = with_a_message(1);
    let (busy, text) = (cluster.subscriber(0, "b", "u"), "x".repeat(4_000));
    for _ in 0..30 {
        cluster.publish(0, "u", &[text.as_str(); 10]);
        assert_eq!(cluster.drain(busy).len(), 10);
    }
    assert!(cluster.nodes[0].log.bytes() < 8 * SEGMENT_BYTES as usize, "{}", cluster.nodes[0].log.bytes());
    cluster.lose_power(0);
    cluster.heal();
    assert_eq!(cluster.collect(0, "a"), ["1"]);
}

#[test]
fn a_backup_of_one_node_begins_a_new_cluster() {
    let mut cluster = with_a_message(3);
    cluster.run(1_000);
    let (disk, partitions) = (SimDisk::new(1), cluster.process(1).gateway.partitions());
    let (mut backup, mut rows) = (partitions.begin_backup().unwrap(), Vec::new());
    while let more @ [_, ..] = &partitions.continue_backup(&mut backup).unwrap()[..] {
        rows.extend_from_slice(more);
    }
    rows.sort();
    let mut restored = Cluster::prepared(2, 1, settings(1), |restored| {
        let mut restore = Restore::<Partition>::new(Some(Box::new(disk.clone())), restored.now, 7).unwrap();
        rows.iter().for_each(|(key, value)| restore.take(key, value).unwrap());
        restore.finish(restored.nodes[0].id).unwrap();
        restored.nodes[0].log = disk;
    });
    assert_eq!(restored.collect(0, "a"), ["1"]);
}
