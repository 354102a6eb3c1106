//! The sessions of release 0.1.0, during a rolling upgrade: nodes that leave, are forgotten or miss the
//! migration.

use crate::cluster::Cluster;
use crate::script::{open, settings};
use model::inbox::Reason;
use mqtt_legacy::Inbox;
use mqtt_store::Settings;

fn steps(cluster: &Cluster, at: usize) -> usize {
    cluster.nodes[at].process.as_ref().and_then(|it| it.legacy.as_ref()).unwrap().departure_steps()
}

/// Kills the node as soon as it says that it is done.
fn leave(cluster: &mut Cluster, at: usize) {
    cluster.tell_legacy(at, Inbox::depart);
    let end = cluster.now + 3_000;
    while steps(cluster, at) > 0 {
        assert!(cluster.now < end, "the departure ends");
        cluster.step();
    }
    cluster.kill(at);
}

#[test]
fn sessions_outlive_a_node_that_leaves() {
    for (seed, (nodes, copies)) in (0..20).zip([(2, 1), (3, 1), (2, 2), (3, 2)].into_iter().cycle()) {
        let mut cluster = Cluster::old(seed, nodes, settings(copies));
        cluster.absent_subscriber(0, "absent", "t");
        cluster.subscriber(0, "connected", "t");
        cluster.publish(0, "t", &["1", "2"]);
        leave(&mut cluster, 0);
        for client in ["absent", "connected"] {
            assert_eq!(cluster.collect(1, client), ["1", "2"], "seed {seed}");
        }
        assert_eq!(cluster.sum(|it| it.counters.stood_in), 0);
        cluster.assert_empties();
    }
}

#[test]
fn messages_for_a_node_that_is_down_are_handed_over_too() {
    let mut cluster = Cluster::old(1, 3, settings(1));
    cluster.absent_subscriber(2, "a", "t");
    cluster.kill(2);
    cluster.publish(0, "t", &["1"]);
    leave(&mut cluster, 0);
    cluster.start(2);
    cluster.run(1_000);
    assert_eq!(cluster.collect(1, "a"), ["1"]);
}

#[test]
fn nodes_that_stop_together_keep_their_sessions_and_do_not_wait() {
    let mut cluster = Cluster::old(1, 3, settings(1));
    cluster.absent_subscriber(0, "a", "t");
    (0..3).for_each(|at| cluster.tell_legacy(at, Inbox::announce_departure));
    cluster.run(300);
    cluster.tell_legacy(0, Inbox::depart);
    assert_eq!(steps(&cluster, 0), 0);
    cluster.run(1_000);
    assert_eq!(cluster.sum(|it| it.counters.handed_over), 0);
}

#[test]
fn a_queue_stays_if_no_node_has_room_for_it() {
    let mut cluster = Cluster::old(1, 2, Settings { total_bytes_max: 100_000, ..settings(1) });
    for (at, name, bytes) in [(0, "long", 50_000), (0, "short", 1), (1, "other", 50_000)] {
        cluster.absent_subscriber(at, name, name);
        cluster.publish(at, name, &[&"x".repeat(bytes)]);
    }
    cluster.tell_legacy(0, Inbox::depart);
    cluster.run(2_000);
    cluster.tell_legacy(0, |inbox, _| assert_eq!((inbox.status().owned, inbox.status().queued), (1, 1)));
    cluster.kill(0);
    assert_eq!(cluster.collect(1, "short"), ["x"]);
}

#[test]
fn forgetting_a_node_gives_up_the_sessions_that_have_no_copy() {
    for copies in [1, 2] {
        let mut cluster = Cluster::old(1, 3, settings(copies));
        cluster.absent_subscriber(0, "a", "t");
        cluster.kill(0);
        cluster.run(700);
        let gone = cluster.nodes[0].id;
        cluster.tell_legacy(1, |inbox, now| inbox.forget(now, gone));
        assert_eq!(cluster.is_present(2, open("a")), Ok(copies == 2));
    }
}

#[test]
fn a_minority_gives_up_no_session() {
    let mut cluster = Cluster::old(1, 3, settings(1));
    cluster.absent_subscriber(0, "a", "t");
    cluster.isolate(1);
    cluster.run(1_000);
    let owner = cluster.nodes[0].id;
    cluster.tell_legacy(1, |inbox, now| inbox.forget(now, owner));
    assert_eq!(cluster.is_present(1, open("a")), Err(Reason::Minority));
    cluster.heal();
    cluster.run(1_000);
    assert_eq!(cluster.is_present(1, open("a")), Ok(true));
}

/// Upgrades all nodes at once. Node 2 is killed as soon as the partitions exist, and stays away.
fn migrate_without_node_2(cluster: &mut Cluster) {
    (0..3).for_each(|at| cluster.kill(at));
    cluster.nodes.iter_mut().for_each(|node| node.is_old = false);
    cluster.heal();
    assert!(cluster.run_until(5_000, |it| it.nodes.iter().any(|node| node.is_frozen)));
    cluster.kill(2);
    cluster.run(6_000);
    cluster.skip(300_000);
    assert!(cluster.run_until(10_000, |it| it.nodes[..2].iter().all(|node| node.file.is_none())));
}

#[test]
fn the_sessions_of_a_node_that_misses_the_migration_go_on_and_get_its_messages_later() {
    for copies in [1, 2] {
        let mut cluster = Cluster::old(1, 3, settings(copies));
        cluster.absent_subscriber(2, "a", "t");
        cluster.publish(2, "t", &["old"]);
        cluster.run(1_000);
        migrate_without_node_2(&mut cluster);
        cluster.publish(0, "t", &["new"]);
        cluster.heal();
        assert!(cluster.run_until(10_000, |it| it.nodes[2].file.is_none()));
        let mut texts = cluster.collect(1, "a");
        texts.sort();
        assert_eq!(texts, ["new", "old"], "{copies} copies");
    }
}

#[test]
fn a_migration_stores_a_shared_message_once_for_each_partition_and_drops_none() {
    let mut cluster = Cluster::old(1, 1, Settings { total_bytes_max: 1 << 20, ..settings(1) });
    let clients = Vec::from_iter((0..12).map(|client| client.to_string()));
    clients.iter().for_each(|client| cluster.absent_subscriber(0, client, "t"));
    let texts = ["a", "b", "c"].map(|letter| letter.repeat(280_000));
    cluster.publish(0, "t", &texts.each_ref().map(String::as_str));
    cluster.kill(0);
    cluster.nodes[0].is_old = false;
    cluster.heal();
    assert!(cluster.run_until(10_000, |it| it.nodes[0].file.is_none()));
    cluster.run(1_000);
    let (stored, partitions) = (cluster.sum(|it| it.bytes), u64::from(cluster.partition_settings.count));
    assert!((1 << 20..partitions * 850_000).contains(&stored), "{stored} bytes");
    cluster.publish(0, "t", &["new"]);
    for client in clients {
        assert!(cluster.collect(0, &client) == [&texts[0], &texts[1], &texts[2], "new"], "client {client}");
    }
}
