//! One connection for each client id.

use crate::mqtt::endings::with_will;
use crate::mqtt::fixture::{cluster, node, tcp};
use codec::mqtt::Version::V5;
use codec::mqtt::{Connect, Message, Notice, Packet, Qos, Reason, Subscribe};
use rig::mqtt::{begin, decoded, encoded, pass, reasons, rig};
use shard::Vitals;
use std::time::Duration;
use testkit::eventually;
use testkit::mqtt::{Client, hello};

const CONNECTED: &[Reason] = &[Reason::SUCCESS];
const TAKEN_OVER: &[Reason] = &[Reason::SUCCESS, Reason::SESSION_TAKEN_OVER];

#[test]
fn the_later_connection_wins_even_if_its_clock_is_behind() {
    let mut rig = rig(&[2, 2]);
    let mut holder = None;
    for (step, shard) in (0..).zip([0, 0, 1, 2, 0, 3, 1, 3, 2]) {
        rig.set_clocks(Duration::from_secs(1_000_000 - step * 60));
        let link = begin(&mut rig, shard, hello(V5, "pump"));
        rig.run();
        assert_eq!(reasons(&rig, link), CONNECTED, "step {step}");
        if let Some(earlier) = holder.replace(link) {
            assert_eq!(reasons(&rig, earlier), TAKEN_OVER, "step {step}");
        }
    }
    rig.check_empty();
}

#[test]
fn of_connections_at_one_instant_exactly_one_stays() {
    let mut rig = rig(&[2, 1, 2]);
    for seed in 0..200 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut links = Vec::new();
        for _ in 0..rng.usize(2..6) {
            links.push(begin(&mut rig, rng.usize(..5), hello(V5, &format!("pump{seed}"))));
            for _ in 0..rng.usize(..8) {
                if rng.bool() { rig.carry() } else { rig.turn(rng.usize(..5)) }
            }
        }
        rig.run();
        links.retain(|link| !rig.links[*link].shut);
        assert_eq!(links.len(), 1, "seed {seed}");
        assert_eq!(reasons(&rig, links[0]), CONNECTED, "seed {seed}");
    }
    rig.check_empty();
}

#[test]
fn after_a_split_the_later_connections_stay() {
    let mut rig = rig(&[1, 2]);
    pass(&mut rig, 2_000);
    rig.cut();
    let mut connect = |seconds, shards: [usize; 2]| -> Vec<usize> {
        rig.set_clocks(Duration::from_secs(seconds));
        (0..300).map(|n| begin(&mut rig, shards[n % 2], hello(V5, &n.to_string()))).collect()
    };
    let (earlier, later) = (connect(100, [0, 1]), connect(200, [2, 0]));
    rig.run();
    assert!(earlier.iter().chain(&later).all(|link| reasons(&rig, *link) == CONNECTED));
    pass(&mut rig, 3_000);
    assert!(earlier.iter().all(|link| reasons(&rig, *link) == TAKEN_OVER));
    assert!(later.iter().all(|link| reasons(&rig, *link) == CONNECTED));
    rig.check_empty();
}

#[test]
fn a_node_that_does_not_answer_keeps_nobody_out() {
    let mut rig = rig(&[1, 1]);
    let earlier = begin(&mut rig, 1, hello(V5, "pump"));
    pass(&mut rig, 100);
    let later = begin(&mut rig, 0, hello(V5, "pump"));
    assert!(!rig.finish_send(later, true));
    rig.pass(Duration::from_millis(600));
    rig.finish_send(later, true);
    assert_eq!(reasons(&rig, later), CONNECTED);
    rig.run();
    assert_eq!([reasons(&rig, earlier), reasons(&rig, later)], [TAKEN_OVER, CONNECTED]);
    rig.check_empty();
}

#[test]
fn the_last_packets_of_a_connection_precede_its_take_over() {
    for (new_shard, says_goodbye) in [(0, true), (1, true), (2, true), (1, false)] {
        let mut rig = rig(&[2, 1]);
        let watcher = begin(&mut rig, 0, hello(V5, "watcher"));
        let filters = vec![("#".into(), Qos::Zero.into())];
        rig.receive(
            watcher,
            &encoded(&[Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })]),
        );
        let old = begin(&mut rig, 0, with_will(hello(V5, "job"), "will"));
        pass(&mut rig, 200);
        rig.links[old].vitals = Some(Vitals { unread: true, ..Vitals::default() });
        let new = begin(&mut rig, new_shard, hello(V5, "job"));
        pass(&mut rig, 100);
        assert_eq!(reasons(&rig, new), []);
        rig.receive(old, &encoded(&[Packet::Publish(Message::new("value", "x", Qos::Zero))]));
        if says_goodbye {
            rig.receive(old, &encoded(&[Packet::Disconnect(Notice::default())]));
        }
        // A connection whose input never ends has a deadline.
        pass(&mut rig, if says_goodbye { 100 } else { 200 });
        let topic = |packet| if let Packet::Publish(message) = packet { Some(message.topic) } else { None };
        let topics: Vec<_> = decoded(&rig.links[watcher].got).into_iter().filter_map(topic).collect();
        assert_eq!(topics, ["value", "will"][..if says_goodbye { 1 } else { 2 }]);
        assert_eq!(reasons(&rig, new), CONNECTED);
        assert_eq!(reasons(&rig, old), if says_goodbye { CONNECTED } else { TAKEN_OVER });
        rig.check_empty();
    }
}

#[test]
fn a_job_that_reconnects_at_once_loses_nothing() {
    const RUNS: usize = 300;
    let node = node("");
    let mut watcher = Client::connect(tcp(&node), V5, "watcher");
    watcher.subscribe("#", Qos::Zero);
    for _ in 0..RUNS {
        let (mut job, _) = Client::connect_with(tcp(&node), with_will(hello(V5, "job"), "will"));
        job.send(&Packet::Publish(Message::new("value", "x", Qos::Zero)));
        job.send(&Packet::Disconnect(Notice::default()));
    }
    (0..RUNS).for_each(|_| assert_eq!(watcher.message().topic, "value"));
}

#[test]
fn each_realm_has_its_own_client_ids() {
    let mut rig = rig(&[2]);
    let first = begin(&mut rig, 0, hello(V5, "pump"));
    let second = begin(&mut rig, 1, Connect { user_name: Some("strict/".into()), ..hello(V5, "pump") });
    rig.run();
    assert_eq!([reasons(&rig, first), reasons(&rig, second)], [CONNECTED; 2]);
}

#[test]
fn a_take_over_from_another_node_publishes_the_will() {
    let mut cluster = cluster(2, "");
    let addresses = [0, 1].map(|node| tcp(&cluster.nodes[node]));
    let mut watcher = Client::connect(addresses[0], V5, "watcher");
    watcher.subscribe("gone", Qos::One);
    let (mut earlier, _) = Client::connect_with(addresses[0], with_will(hello(V5, "pump"), "gone"));
    let mut later = Client::connect(addresses[1], V5, "pump");
    assert_eq!(earlier.ended().expect("DISCONNECT").reason, Reason::SESSION_TAKEN_OVER);
    assert_eq!(watcher.message().payload, b"pump");
    later.ping();
    drop(cluster.nodes.pop());
    Client::connect(addresses[0], V5, "pump").ping();
    eventually("it is counted", || {
        (cluster.nodes[0].metric("signalbox_mqtt_takeovers_total") == 1.0).then_some(())
    });
}
