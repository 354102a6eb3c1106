//! One rule of persistent sessions at a time.

use crate::cluster::{Cluster, Connection};
use crate::script::{EXPIRY_S, GROUP, REALM, body, deposit, filter, open, settings};
use model::inbox::{Delivery, Deposit, Filter, Interest, Open, Reason, Request, Share, Will, client_key};
use mqtt_store::{Settings, WhenFull};
use std::time::Duration;

fn three() -> Cluster {
    Cluster::new(1, 3, settings(1))
}

fn with_will(delay_s: u32) -> Open {
    Open { will: Some(Will { delay_s, body: body("gone") }), ..open("a") }
}

#[test]
fn absent_clients_that_fill_the_node_leave_room_for_connected_ones() {
    let mut cluster = Cluster::new(1, 1, Settings { total_bytes_max: 8_000, ..settings(1) });
    cluster.absent_subscriber(0, "a", "t");
    cluster.publish(0, "t", &["x"; 50]);
    let online = cluster.subscriber(0, "b", "u");
    cluster.publish(0, "u", &["1", "2"]);
    assert!(cluster.sum(|it| it.bytes) <= 8_000);
    assert_eq!(cluster.drain(online), ["1", "2"]);
}

#[test]
fn messages_and_sessions_expire() {
    let (queue_age_max, expiry_max) = (Duration::from_secs(20), Duration::from_secs(60));
    let mut cluster = Cluster::new(1, 3, Settings { queue_age_max, expiry_max, ..settings(1) });
    cluster.absent_subscriber(0, "a", "t");
    cluster.absent_subscriber(0, "b", "u");
    cluster.publish(1, "t", &["old"]);
    cluster.run(15_000);
    cluster.publish(1, "t", &["new"]);
    let outbox = cluster.connect(1, open(""));
    let brief = Deposit { expires_ms: Some(cluster.now + 2_000), ..deposit("t", "brief") };
    cluster.ask(outbox, Request::Deposit(brief));
    cluster.run(6_000);
    assert_eq!(cluster.collect(2, "a"), ["new"]);
    assert_eq!(cluster.sum(|it| it.counters.dropped_expired), 2);
    cluster.skip(60_000);
    assert_eq!(cluster.sum(|it| it.counters.sessions_expired), 1);
    assert_eq!(cluster.is_present(1, open("b")), Ok(false));
}

#[test]
fn sessions_and_filters_are_bounded() {
    let mut cluster = Cluster::new(1, 2, Settings { sessions_max: 1, filters_max: 1, ..settings(1) });
    let a = cluster.subscriber(0, "a", "t");
    assert_eq!(cluster.is_present(1, open("b")), Err(Reason::TooMany));
    assert_eq!(cluster.ask(a, Request::Subscribe(vec![filter("u")])), Some(false));
    cluster.ask(a, Request::Unsubscribe(vec!["t".into()]));
    assert_eq!(cluster.ask(a, Request::Subscribe(vec![filter("u")])), Some(true));
    assert_eq!(cluster.nodes[1].shard.interests.len(), 2, "the client and one filter");
    cluster.publish(1, "t", &["t"]);
    cluster.publish(1, "u", &["u"]);
    assert_eq!(cluster.drain(a), ["u"]);
}

#[test]
fn the_bytes_of_filters_and_wills_are_bounded() {
    let mut cluster = Cluster::new(1, 1, Settings { total_bytes_max: 1 << 20, ..settings(1) });
    let will = Some(Will { delay_s: 0, body: body(&"x".repeat(1 << 20)) });
    let b = cluster.connect(0, Open { will, ..open("b") });
    let filters = (0..600).map(|at| filter(&format!("{at:0500}"))).collect();
    assert_eq!(cluster.ask(b, Request::Subscribe(filters)), Some(false));
    assert_eq!(cluster.is_present(0, with_will(0)), Err(Reason::TooMany));
    cluster.close(b);
    assert_eq!(cluster.is_present(0, with_will(0)), Ok(false));
}

#[test]
fn overlapping_filters_give_one_delivery() {
    let mut cluster = three();
    let a = cluster.connect(0, open("a"));
    let exact = Filter { identifier: 1, qos: 1, ..filter("t.x") };
    let wide = Filter { identifier: 2, no_local: true, retain_as_published: true, ..filter("t.") };
    cluster.ask(a, Request::Subscribe(vec![exact, wide]));
    let other = cluster.connect(1, open(""));
    for (publisher, expected) in [(other, (2, true, vec![1, 2])), (a, (1, false, vec![1]))] {
        cluster.ask(publisher, Request::Deposit(Deposit { qos: 2, retain: true, ..deposit("t.x", "1") }));
        let delivery = cluster.delivery(a).unwrap();
        assert_eq!((delivery.qos, delivery.retain, delivery.identifiers), expected);
    }
}

#[test]
fn each_connection_has_its_own_window_and_a_stall_shows() {
    let mut cluster = three();
    let first = cluster.subscriber(0, "a", "t");
    cluster.publish(1, "t", &["1", "2", "3"]);
    let sent = cluster.delivery(first).unwrap();
    let second = cluster.connect(2, Open { window: 1, ..open("a") });
    assert_eq!(cluster.closed(first), Reason::TakenOver);
    assert_eq!(cluster.delivery(second), Some(Delivery { is_duplicate: true, ..sent.clone() }));
    assert_eq!(cluster.delivery(second), None);
    cluster.skip(60_000);
    assert_eq!(cluster.sum(|it| it.stalled), 1);
    cluster.request(second, Request::Skipped(sent.packet));
    assert_eq!(cluster.drain(second), ["2", "3"]);
}

#[test]
fn a_message_that_the_shard_sent_is_repeated_on_the_next_connection_only() {
    let mut cluster = three();
    let first = cluster.subscriber(0, "a", "t");
    cluster.publish(1, "t", &["1"]);
    let own = Delivery { packet: 0x8000, body: body("retained"), ..cluster.delivery(first).unwrap() };
    cluster.ask(first, Request::Sent(own));
    assert_eq!(cluster.delivery(first), None);
    cluster.kill(0);
    let second = cluster.open(2, open("a"));
    assert_eq!(cluster.opened(second).unwrap().sent, [0x8000]);
    assert_eq!(cluster.drain(second), ["1", "retained"]);
}

#[test]
fn of_two_sessions_made_at_once_one_stays() {
    let mut cluster = three();
    cluster.open(0, open("a"));
    cluster.open(1, open("a"));
    cluster.run(2_000);
    assert_eq!((cluster.sum(|it| it.connected), cluster.sum(|it| it.owned)), (1, 1));
    cluster.assert_empties();
}

#[test]
fn a_node_that_was_away_learns_the_filters_before_it_takes_a_deposit() {
    let mut cluster = three();
    cluster.kill(2);
    cluster.absent_subscriber(0, "a", "t");
    cluster.kill(0);
    cluster.start(2);
    let outbox = cluster.connect(2, open(""));
    assert_eq!(cluster.ask(outbox, Request::Deposit(deposit("t", "1"))), None);
    cluster.heal();
    assert_eq!(cluster.answer(outbox), Some(true));
    assert_eq!(cluster.collect(1, "a"), ["1"]);
}

#[test]
fn a_restart_of_the_control_plane_keeps_connection_and_will() {
    let mut cluster = three();
    let a = cluster.connect(0, with_will(0));
    cluster.kill_control_plane(0);
    cluster.request(a, Request::Subscribe(vec![filter("t")]));
    cluster.heal();
    assert_eq!(cluster.answer(a), Some(true));
    cluster.run(20_000);
    assert!(cluster.take_wills().is_empty());
    cluster.restart_data_plane(0);
    assert_eq!(cluster.take_wills(), ["gone"]);
}

#[test]
fn a_take_over_publishes_the_will_unless_it_is_delayed_and_the_session_goes_on() {
    for (delay_s, clean_start, wills) in [(0, false, 1), (30, false, 0), (30, true, 1)] {
        for node in [0, 1] {
            let mut cluster = three();
            cluster.connect(0, with_will(delay_s));
            cluster.connect(node, Open { clean_start, ..open("a") });
            cluster.run(1_000);
            cluster.skip(60_000);
            assert_eq!(cluster.take_wills().len(), wills, "{delay_s} {clean_start} {node}");
        }
    }
}

#[test]
fn a_disconnect_that_was_overtaken_still_withdraws_the_will() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(seed, 1, settings(1));
        let old = cluster.connect(0, with_will(0));
        cluster.open(0, Open { clean_start: seed % 2 == 0, ..open("a") });
        cluster.step();
        cluster.request(old, Request::Close { expiry_s: None, with_will: false });
        assert!(cluster.take_wills().is_empty());
    }
}

#[test]
fn the_will_of_a_dead_node_is_published_after_its_delay() {
    let mut cluster = three();
    cluster.connect(0, with_will(10));
    cluster.kill(0);
    cluster.run(8_000);
    assert!(cluster.take_wills().is_empty());
    cluster.run(4_000);
    cluster.heal();
    cluster.run(15_000);
    assert_eq!(cluster.take_wills(), ["gone"]);
}

#[test]
fn a_group_keeps_messages_for_a_later_member() {
    let mut cluster = three();
    let leaver = cluster.subscriber(0, "a", GROUP);
    let outbox = cluster.connect(0, open(""));
    let job = |text, member| {
        let shares = vec![Share { group: GROUP.into(), member }];
        Request::Deposit(Deposit { uri: None, shares, ..deposit("", text) })
    };
    cluster.ask(outbox, job("unacknowledged", Some(client_key(REALM, "a"))));
    cluster.delivery(leaver).unwrap();
    cluster.close(leaver);
    cluster.run(1_000);
    cluster.ask(outbox, job("waiting", None));
    cluster.run(1_000);
    cluster.kill(0);
    cluster.run(3_000);
    let later = cluster.subscriber(2, "b", GROUP);
    cluster.nodes.iter_mut().for_each(|node| node.shard.member = Some(client_key(REALM, "b")));
    assert_eq!(cluster.drain(later), ["unacknowledged", "waiting"]);
}

/// Publishes with QoS 2 to the group's member "a".
fn give_jobs(cluster: &mut Cluster, outbox: Connection, texts: &[&str]) {
    for text in texts {
        let shares = vec![Share { group: GROUP.into(), member: Some(client_key(REALM, "a")) }];
        let job = Deposit { uri: None, shares, qos: 2, ..deposit("", text) };
        assert_eq!(cluster.ask(outbox, Request::Deposit(job)), Some(true));
    }
}

#[test]
fn a_group_gets_back_the_qos_2_messages_that_a_member_was_never_sent() {
    for is_killed in [true, false] {
        let mut cluster =
            Cluster::new(1, 3, Settings { stand_in_after: Duration::from_secs(4), ..settings(1) });
        let (leaver, other) = (cluster.subscriber(0, "a", GROUP), cluster.subscriber(2, "b", GROUP));
        cluster.nodes.iter_mut().for_each(|node| node.shard.member = Some(client_key(REALM, "b")));
        let outbox = cluster.connect(1, open(""));
        give_jobs(&mut cluster, outbox, &["sent"]);
        let sent = cluster.delivery(leaver).unwrap();
        if is_killed {
            cluster.kill(0);
            give_jobs(&mut cluster, outbox, &["unsent"]);
            cluster.run(6_000);
        } else {
            give_jobs(&mut cluster, outbox, &["unsent"]);
            cluster.delivery(leaver).unwrap();
            cluster.request(leaver, Request::Unfinished(vec![sent.packet]));
            cluster.close(leaver);
        }
        assert_eq!(cluster.drain(other), ["unsent"]);
        assert_eq!(cluster.collect(1, "a"), ["sent"]);
    }
}

#[test]
fn the_shard_of_a_group_member_learns_of_a_long_backlog() {
    let mut cluster = Cluster::new(1, 1, Settings { queue_messages_max: 8, ..settings(1) });
    let (member, outbox) = (cluster.subscriber(0, "a", GROUP), cluster.connect(0, open("")));
    let report = |cluster: &mut Cluster| {
        cluster.run(1_000);
        cluster.nodes[0].shard.lines.get_mut(&member.number).unwrap().has_long_backlog.take()
    };
    give_jobs(&mut cluster, outbox, &["job"; 4]);
    assert_eq!(report(&mut cluster), Some(false));
    give_jobs(&mut cluster, outbox, &["job"]);
    assert_eq!(report(&mut cluster), Some(true));
    cluster.break_uplink(0);
    assert_eq!(report(&mut cluster), Some(true), "the shard may have missed it");
    for expected in [None, None, Some(false)] {
        let packet = cluster.delivery(member).unwrap().packet;
        cluster.request(member, Request::Acknowledged(packet));
        assert_eq!(report(&mut cluster), expected);
    }
}

#[test]
fn a_full_queue_follows_the_policy_and_counts() {
    let by_count = Settings { queue_messages_max: 2, ..settings(1) };
    let by_bytes = Settings { queue_bytes_max: 2, ..settings(1) };
    for bounds in [by_count, by_bytes] {
        for (when_full, taken, kept) in [
            (WhenFull::DropOldest, 5, ["4", "5"]),
            (WhenFull::DropNewest, 5, ["1", "2"]),
            (WhenFull::Refuse, 2, ["1", "2"]),
        ] {
            let mut cluster = Cluster::new(1, 3, Settings { when_full, ..bounds.clone() });
            cluster.absent_subscriber(0, "a", "t");
            assert_eq!(cluster.publish(1, "t", &["1", "2", "3", "4", "5"]), taken);
            assert_eq!(cluster.collect(2, "a"), kept);
            assert_eq!(cluster.sum(|it| it.counters.dropped_full + it.counters.refused), 3);
        }
    }
}

#[test]
fn a_refused_message_reaches_no_partition() {
    let mut cluster =
        Cluster::new(1, 3, Settings { queue_messages_max: 1, when_full: WhenFull::Refuse, ..settings(1) });
    cluster.absent_subscriber(0, "full", "t");
    cluster.publish(0, "t", &["1"]);
    (0..8).for_each(|at| cluster.absent_subscriber(0, &at.to_string(), "t"));
    assert_eq!(cluster.publish(1, "t", &["2"]), 0);
    assert_eq!(cluster.sum(|it| it.queued), 1);
}

#[test]
fn a_full_node_makes_room_in_the_longest_queue_or_refuses() {
    for when_full in [WhenFull::DropOldest, WhenFull::DropNewest, WhenFull::Refuse] {
        let mut cluster = Cluster::new(1, 1, Settings { total_bytes_max: 8_000, when_full, ..settings(1) });
        cluster.absent_subscriber(0, "long", "t");
        cluster.absent_subscriber(0, "short", "u");
        let taken = cluster.publish(0, "t", &["x"; 200]);
        assert_eq!(taken == 200, when_full == WhenFull::DropOldest);
        let taken = cluster.publish(0, "u", &["1", "2"]);
        assert_eq!(cluster.collect(0, "short").len(), taken);
        assert!(cluster.sum(|it| it.bytes) <= 8_000);
    }
}

#[test]
fn one_wrong_clock_among_three_expires_nothing() {
    let mut cluster = three();
    (0..8).for_each(|at| cluster.absent_subscriber(0, &at.to_string(), "t"));
    cluster.run(3_000);
    cluster.nodes[0].clock_ahead_ms = 2_000 * i64::from(EXPIRY_S);
    cluster.run(15_000);
    assert_eq!(cluster.sum(|it| it.owned), 8);
}

#[test]
fn a_clean_start_or_another_user_gets_nothing() {
    for fresh in [Open { clean_start: true, ..open("a") }, Open { user: "bob".into(), ..open("a") }] {
        let mut cluster = three();
        cluster.absent_subscriber(0, "a", "t");
        cluster.publish(0, "t", &["1"]);
        assert_eq!(cluster.is_present(1, Open { expiry_s: 0, ..fresh }), Ok(false));
        assert_eq!(cluster.sum(|it| it.counters.dropped_ended), 1);
        cluster.restart_data_plane(1);
        assert_eq!(cluster.is_present(0, open("a")), Ok(false));
        cluster.assert_empties();
    }
}

#[test]
fn the_minority_is_fenced_and_the_majority_goes_on() {
    let mut cluster = three();
    let old = cluster.subscriber(0, "a", "t");
    cluster.isolate(0);
    assert_eq!(cluster.ask(old, Request::Deposit(deposit("t", "unacknowledged"))), None);
    assert!(cluster.is_present(0, open("b")).is_err());
    cluster.publish(1, "t", &["1"]);
    assert_eq!(cluster.collect(2, "a"), ["1"]);
    assert_eq!(cluster.closed(old), Reason::Interrupted);
    cluster.heal();
    cluster.run(1_000);
    assert!(cluster.collect(0, "a").is_empty());
}

#[test]
fn nothing_is_acknowledged_before_a_majority_has_flushed_it() {
    let mut cluster = three();
    cluster.absent_subscriber(2, "a", "t");
    let outbox = cluster.connect(0, open(""));
    cluster.nodes[1..].iter_mut().for_each(|node| node.is_disk_stuck = true);
    assert_eq!(cluster.ask(outbox, Request::Deposit(deposit("t", "1"))), None);
    cluster.nodes[1].is_disk_stuck = false;
    assert_eq!(cluster.answer(outbox), Some(true));
}

#[test]
fn removed_sessions_end_without_their_wills() {
    let mut cluster = three();
    cluster.absent_subscriber(2, "c", "t");
    let a = cluster.connect(0, Open { user: "bob".into(), ..with_will(0) });
    let b = cluster.connect(0, open("b"));
    cluster.process(0).gateway.purge(vec![(REALM, Some("bob".into()))]);
    cluster.process(1).gateway.remove(REALM, "b");
    assert_eq!([cluster.closed(a), cluster.closed(b)], [Reason::Removed; 2]);
    cluster.process(2).gateway.list(REALM, ("", ""), 10);
    assert!(cluster.take_wills().is_empty());
    let (_, listed) = cluster.process(2).gateway.poll_answer().unwrap();
    assert!(listed.unwrap().iter().map(|it| &it.client).eq(["c"]));
}

#[test]
fn a_long_backlog_is_packed_and_arrives_in_order_after_a_loss_of_power() {
    let mut cluster = three();
    cluster.absent_subscriber(0, "a", "t");
    let (outbox, texts) =
        (cluster.connect(1, open("")), Vec::from_iter((0..700).map(|count| count.to_string())));
    texts.iter().for_each(|text| cluster.request(outbox, Request::Deposit(deposit("t", text))));
    cluster.run(2_000);
    (0..3).for_each(|at| cluster.lose_power(at));
    cluster.heal();
    assert_eq!(cluster.collect(2, "a"), texts);
}

#[test]
fn a_crowd_moves_at_once_and_shares_one_payload_in_each_partition() {
    let count = std::env::var("SESSIONS").map_or(1_000, |text| text.parse().unwrap());
    let mut cluster = Cluster::new(1, 2, settings(1));
    for node in [0, 1] {
        let crowd: Vec<_> = (0..count).map(|at| cluster.open(node, open(&at.to_string()))).collect();
        crowd.iter().for_each(|&it| assert_eq!(cluster.opened(it).unwrap().is_present, node == 1));
        crowd.iter().for_each(|&it| cluster.request(it, Request::Subscribe(vec![filter("all")])));
        cluster.run(1_000);
    }
    cluster.restart_data_plane(1);
    cluster.run(1_000);
    cluster.publish(0, "all", &[&"x".repeat(300_000)]);
    cluster.run(2_000);
    assert_eq!(cluster.sum(|it| it.queued), count);
    assert_eq!(cluster.view(0).iter().map(|view| view.bytes).sum::<u64>(), 4 * 300_000);
}

#[test]
fn a_group_gets_the_messages_of_a_new_shard_that_could_not_know_it_yet() {
    let mut cluster = Cluster::prepared(1, 4, settings(1), |cluster| cluster.partition_settings.count = 1);
    cluster.absent_subscriber(0, "a", GROUP);
    let view = cluster.view(0).remove(0);
    let spare = cluster.nodes.iter().position(|node| !view.has_replica_on(node.id)).unwrap();
    (0..4).for_each(|at| cluster.kill(at));
    cluster.start(spare);
    cluster.run(4_000);
    assert!(cluster.nodes[spare].shard.interests.contains(&Interest::Everything));
    let outbox = cluster.connect(spare, open(""));
    cluster.request(outbox, Request::Deposit(deposit(GROUP, "job")));
    cluster.run(100);
    cluster.heal();
    assert_eq!(cluster.answer(outbox), Some(true));
    assert_eq!(cluster.sum(|it| it.queued), 1);
}
