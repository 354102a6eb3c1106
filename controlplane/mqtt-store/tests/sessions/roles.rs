//! Nodes that do not store, and realms that are bound to tagged nodes.

use crate::cluster::Cluster;
use crate::script::{GROUP, OTHER_REALM, REALM, body, deposit, filter, open, settings};
use model::inbox::{Deposit, Open, Reason, Request, Share, Will, client_key};
use mqtt_store::Partition;
use partitions::Restore;
use partitions::log::testing::SimDisk;

/// The nodes that have a replica of a set with this tag.
fn holders(cluster: &mut Cluster, tag: &str) -> Vec<usize> {
    let views = cluster.view(0);
    let holds = |at: &usize| views.iter().any(|it| it.tag == tag && it.has_replica_on(cluster.nodes[*at].id));
    (0..cluster.nodes.len()).filter(holds).collect()
}

fn await_holders(cluster: &mut Cluster, tag: &str, nodes: &[usize]) {
    let is_done = (0..40).any(|_| {
        cluster.run(500);
        holders(cluster, tag) == nodes && cluster.is_healthy()
    });
    assert!(is_done, "{:#?}", cluster.view(0));
}

fn await_sessions_in(cluster: &mut Cluster, tag: &str) {
    assert!(cluster.run_until(10_000, |it| it.tags_with_sessions().into_iter().eq([tag])));
}

#[test]
fn a_node_without_the_storage_role_gets_no_replica_and_gives_up_those_it_has() {
    let mut cluster = Cluster::prepared(1, 4, settings(1), |cluster| cluster.nodes[0].stores = false);
    cluster.absent_subscriber(0, "a", "t");
    cluster.publish(0, "t", &["1"]);
    await_holders(&mut cluster, "", &[1, 2, 3]);
    cluster.kill(1);
    cluster.nodes[1].stores = false;
    cluster.start(1);
    await_holders(&mut cluster, "", &[2, 3]);
    assert_eq!(cluster.collect(1, "a"), ["1"]);
}

#[test]
fn without_a_node_that_stores_only_persistent_sessions_are_refused() {
    let mut cluster = Cluster::prepared(1, 2, settings(1), |cluster| {
        cluster.nodes.iter_mut().for_each(|node| node.stores = false)
    });
    assert_eq!(cluster.is_present(0, open("a")), Err(Reason::NoStorage));
    assert_eq!(cluster.publish(0, "t", &["1"]), 1);
    cluster.kill(1);
    cluster.nodes[1].stores = true;
    cluster.start(1);
    cluster.run(1_000);
    assert_eq!(cluster.is_present(0, open("a")), Ok(false));
}

#[test]
fn a_leader_without_a_data_plane_asks_the_others_whether_a_node_is_dead() {
    let mut cluster = Cluster::prepared(1, 3, settings(1), |cluster| {
        cluster.nodes[0].runs_data_plane = false;
        cluster.nodes[1..].iter_mut().for_each(|node| node.stores = false);
    });
    cluster.connect(1, Open { will: Some(Will { delay_s: 0, body: body("gone") }), ..open("a") });
    cluster.kill_control_plane(1);
    cluster.run(3_000);
    assert!(cluster.take_wills().is_empty());
    cluster.kill(1);
    cluster.run(2_000);
    assert_eq!(cluster.take_wills(), ["gone"]);
}

#[test]
fn the_sessions_of_0_1_0_leave_a_node_that_no_longer_stores() {
    let mut cluster = Cluster::old(1, 2, settings(1));
    (0..4).for_each(|at| cluster.absent_subscriber(0, &at.to_string(), "t"));
    cluster.publish(0, "t", &["1"]);
    cluster.run(1_000);
    for at in 0..2 {
        cluster.kill(at);
        (cluster.nodes[at].is_old, cluster.nodes[at].stores) = (false, at == 1);
        cluster.start(at);
    }
    assert!(cluster.run_until(10_000, |it| it.nodes.iter().all(|node| node.file.is_none())));
    assert_eq!(holders(&mut cluster, ""), [1]);
    assert_eq!(cluster.collect(0, "3"), ["1"]);
    assert_eq!(cluster.sum(|it| it.queued), 3);
}

#[test]
fn sessions_follow_the_tag_of_their_realm_and_replicas_that_of_their_nodes() {
    let mut cluster = Cluster::new(1, 3, settings(1));
    cluster.absent_subscriber(0, "a", "t");
    // So many that the queue has pages.
    let texts: Vec<_> = (0..300).map(|count| count.to_string()).collect();
    let outbox = cluster.connect(0, open(""));
    for text in &texts {
        cluster.request(outbox, Request::Deposit(deposit("t", text)));
    }
    cluster.bind_all("x");
    cluster.run(2_000);
    assert_eq!(cluster.is_present(0, open("b")), Err(Reason::NoStorage));
    assert!(cluster.tags_with_sessions().into_iter().eq([""]));
    cluster.set_tags(1, &["x"]);
    await_sessions_in(&mut cluster, "x");
    await_holders(&mut cluster, "x", &[1]);
    cluster.set_tags(1, &[]);
    cluster.run(2_000);
    assert_eq!(holders(&mut cluster, "x"), [1], "no other node has the tag");
    cluster.set_tags(2, &["x"]);
    await_holders(&mut cluster, "x", &[2]);
    cluster.bind_all("");
    await_sessions_in(&mut cluster, "");
    cluster.change_presence(2, |presence| presence.is_leaving = true);
    await_holders(&mut cluster, "x", &[0, 1]);
    assert_eq!(cluster.collect(0, "a"), texts);
    cluster.assert_empties();
}

/// Node 3 has the tag, and alone stores its set.
fn with_a_tagged_node() -> Cluster {
    Cluster::prepared(1, 4, settings(1), |cluster| {
        cluster.partition_settings.count = 1;
        cluster.set_tags(3, &["x"]);
    })
}

#[test]
fn a_set_that_is_down_holds_up_only_the_realms_that_it_may_have() {
    let mut cluster = with_a_tagged_node();
    cluster.bind_all("x");
    cluster.absent_subscriber(3, "a", "t");
    let other = || Open { realm: OTHER_REALM, ..open("b") };
    let connection = cluster.connect(0, other());
    assert_eq!(cluster.ask(connection, Request::Subscribe(vec![filter("t")])), Some(true));
    // The answers to a publication in the other realm, and to one in the bound realm.
    let restart = |cluster: &mut Cluster, nodes: &[usize]| {
        nodes.iter().for_each(|at| cluster.kill(*at));
        nodes.iter().for_each(|at| cluster.start(*at));
        cluster.run(3_000);
        assert_eq!(cluster.is_present(2, other()), Ok(true));
        let outbox = cluster.connect(2, open(""));
        [OTHER_REALM, REALM]
            .map(|realm| cluster.ask(outbox, Request::Deposit(Deposit { realm, ..deposit("t", "1") })))
    };
    cluster.kill(3);
    assert_eq!(restart(&mut cluster, &[2]), [Some(true), None]);
    // The session cannot follow. A node learns that from the others, or from its own disk.
    cluster.bind_all("");
    cluster.lose_disk(2);
    assert_eq!(restart(&mut cluster, &[2]), [Some(true), None]);
    assert_eq!(restart(&mut cluster, &[0, 1, 2]), [Some(true), None]);
    cluster.heal();
    await_sessions_in(&mut cluster, "");
    cluster.run(1_000);
    cluster.kill(3);
    assert_eq!(restart(&mut cluster, &[2]), [Some(true); 2]);
}

#[test]
fn a_bound_realm_does_not_need_the_set_without_a_tag() {
    let mut cluster = with_a_tagged_node();
    cluster.nodes[2].stores = false;
    cluster.kill(2);
    cluster.start(2);
    let connection = cluster.subscriber(0, "a", "t");
    cluster.bind_all("x");
    assert_eq!(cluster.closed(connection), Reason::Moved);
    await_sessions_in(&mut cluster, "x");
    cluster.run(1_000);
    (0..3).for_each(|at| cluster.kill(at));
    cluster.start(2);
    cluster.run(3_000);
    assert_eq!(cluster.publish(2, "t", &["1"]), 1);
    assert_eq!(cluster.collect(2, "a"), ["1"]);
}

#[test]
fn a_move_waits_for_a_shard_that_may_repeat_a_deposit() {
    let mut cluster = Cluster::prepared(1, 2, settings(1), |cluster| {
        cluster.nodes[1].stores = false;
        cluster.set_tags(0, &["x"]);
    });
    cluster.absent_subscriber(0, "a", "t");
    let outbox = cluster.connect(1, open(""));
    cluster.request(outbox, Request::Deposit(deposit("t", "1")));
    assert!(cluster.run_until(1_000, |it| it.sum(|status| status.queued) == 1));
    cluster.kill_control_plane(1);
    cluster.bind_all("x");
    cluster.run(4_000);
    assert!(cluster.nodes[1].shard.lines[&outbox.number].events.is_empty(), "the shard has no answer");
    cluster.start(1);
    assert_eq!(cluster.answer(outbox), Some(true));
    await_sessions_in(&mut cluster, "x");
    assert_eq!(cluster.collect(0, "a"), ["1"]);
    // But not for ever.
    cluster.kill_control_plane(1);
    cluster.bind_all("");
    assert!(cluster.run_until(45_000, |it| it.tags_with_sessions().into_iter().eq([""])));
}

#[test]
fn a_deposit_that_is_repeated_after_a_move_gave_up_waiting_for_it_is_not_lost() {
    let mut cluster = with_a_tagged_node();
    cluster.bind_all("x");
    cluster.absent_subscriber(3, "a", "t");
    let other = cluster.connect(0, Open { realm: OTHER_REALM, ..open("b") });
    assert_eq!(cluster.ask(other, Request::Subscribe(vec![filter("t")])), Some(true));
    cluster.close(other);
    let outbox = cluster.connect(2, open(""));
    cluster.run(1_000);
    // The source misses the first deposit, and the later heir takes the second.
    cluster.kill(3);
    cluster.request(outbox, Request::Deposit(deposit("t", "1")));
    cluster.request(outbox, Request::Deposit(Deposit { realm: OTHER_REALM, ..deposit("t", "2") }));
    assert!(cluster.run_until(1_000, |it| it.sum(|status| status.queued) == 1));
    cluster.kill_control_plane(2);
    cluster.start(3);
    cluster.bind_all("");
    assert!(cluster.run_until(60_000, |it| it.tags_with_sessions().into_iter().eq([""])));
    cluster.start(2);
    assert_eq!(cluster.answer(outbox), Some(true));
    cluster.run(1_000);
    assert_eq!(cluster.collect(0, "a"), ["1"]);
}

#[test]
fn the_queue_of_an_absent_group_keeps_its_order_while_its_realm_is_rebound() {
    let mut cluster = Cluster::prepared(1, 1, settings(1), |cluster| cluster.set_tags(0, &["x", "y"]));
    cluster.absent_subscriber(0, "a", GROUP);
    let (outbox, tags) = (cluster.connect(0, open("")), ["", "x", "y", "", "y", "x"]);
    for (count, tag) in tags.into_iter().enumerate() {
        cluster.bind_all(tag);
        await_sessions_in(&mut cluster, tag);
        let shares = vec![Share { group: GROUP.into(), member: None }];
        let deposit = Deposit { uri: None, shares, ..deposit("", &count.to_string()) };
        assert_eq!(cluster.ask(outbox, Request::Deposit(deposit)), Some(true));
    }
    let member = cluster.connect(0, open("a"));
    cluster.nodes[0].shard.member = Some(client_key(REALM, "a"));
    assert_eq!(cluster.drain(member), ["0", "1", "2", "3", "4", "5"]);
}

#[test]
fn a_restored_set_keeps_its_tag() {
    let mut cluster = Cluster::new(1, 1, settings(1));
    cluster.set_tags(0, &["x"]);
    cluster.bind_all("x");
    cluster.absent_subscriber(0, "a", "t");
    cluster.publish(0, "t", &["1"]);
    let (disk, partitions) = (SimDisk::new(1), cluster.process(0).gateway.partitions());
    let mut backup = partitions.begin_backup().unwrap();
    let mut rows = partitions.continue_backup(&mut backup).unwrap();
    rows.sort();
    let mut restored = Cluster::prepared(2, 1, settings(1), |restored| {
        let mut restore = Restore::<Partition>::new(Some(Box::new(disk.clone())), restored.now, 7).unwrap();
        rows.iter().for_each(|(key, value)| restore.take(key, value).unwrap());
        restore.finish(restored.nodes[0].id).unwrap();
        (restored.nodes[0].log, restored.nodes[0].binding) = (disk, "x".into());
    });
    assert_eq!(restored.collect(0, "a"), ["1"]);
    assert!(restored.tags_with_sessions().into_iter().eq(["x"]));
}
