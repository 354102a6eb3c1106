//! SUBACK holds on all nodes, and no subscriber holds publishers back for long.

use crate::mqtt::fixture::{cluster, tcp};
use codec::mqtt::Version::V5;
use codec::mqtt::{Connect, Packet, Properties, Qos, Reason, Subscribe};
use model::config::{Listener, Transport};
use rig::Rig;
use rig::mqtt::numbered;
use rig::mqtt::{begin, decoded, encoded, pass, reasons, rig};
use testkit::mqtt::{Client, hello};

fn subscribe(id: u16, filters: &[&str]) -> Packet {
    let filters = filters.iter().map(|filter| ((*filter).to_owned(), Qos::One.into())).collect();
    Packet::Subscribe(Subscribe { id, filters, ..Subscribe::default() })
}

fn taken(rig: &mut Rig, link: usize) -> Vec<Packet> {
    decoded(&std::mem::take(&mut rig.links[link].got))
}

#[test]
fn a_reply_from_another_node_finds_a_filter_that_was_just_acknowledged() {
    let cluster = cluster(2, "");
    for node in &cluster.nodes {
        node.await_metric("signalbox_relay_connections", |count| count > 0.0);
        node.await_metric("signalbox_relay_connections_missing", |count| count == 0.0);
    }
    let [mut asker, mut responder] = [0, 1].map(|at| Client::connect(tcp(&cluster.nodes[at]), V5, ""));
    for (round, prefix) in (0..40).zip(["", "$share/group/"].iter().cycle()) {
        let topic = format!("replies/{round}");
        asker.subscribe(&format!("{prefix}{topic}"), Qos::One);
        responder.publish(&topic, "done", Qos::One);
        assert_eq!(asker.message().topic, topic);
    }
}

#[test]
fn packets_that_arrive_together_wait_for_other_nodes_once() {
    let mut rig = rig(&[2, 1]);
    rig.routes_stall = true;
    let [near, far] = [0, 2].map(|shard| begin(&mut rig, shard, hello(V5, "")));
    rig.run();
    taken(&mut rig, near);
    let long = "x".repeat(2_000);
    let wave = [subscribe(1, &["a", "b/#"]), subscribe(2, &[&long, "c"]), subscribe(3, &["$share/g/d"])];
    rig.receive(near, &encoded(&wave));
    rig.run_apart();
    assert!(taken(&mut rig, near).is_empty());
    (0..8).for_each(|_| rig.carry());
    rig.run_apart();
    let outcome = |packet| {
        let Packet::Suback(suback) = packet else { panic!("{packet:?}") };
        let refused: Vec<bool> = suback.reasons.iter().map(|reason| reason.is_error()).collect();
        (suback.id, refused, suback.properties != Properties::default())
    };
    let outcomes: Vec<_> = taken(&mut rig, near).into_iter().map(outcome).collect();
    assert_eq!(outcomes, [(1, vec![false; 2], false), (2, vec![true, false], true), (3, vec![false], false)]);
    rig.receive(far, &encoded(&["a", "b/x", "c", "d"].map(|topic| numbered(topic, Qos::Zero, 0, 0))));
    rig.run();
    assert_eq!(taken(&mut rig, near).len(), 4);
    rig.check_empty();
}

#[test]
fn a_frozen_subscriber_holds_a_publisher_back_for_one_second() {
    for shard in 0..3 {
        let mut rig = Rig::cluster(&[2, 1], |config| {
            config.listeners = vec![Listener::of(Transport::Mqtt); 2];
            (config.slow_receiver.queue_max, config.slow_receiver.reply_reserve) = (40_000, 20_000);
            config.memory_max = 4 << 20;
        });
        let properties = Properties { receive_maximum: Some(1), ..Properties::default() };
        let frozen = begin(&mut rig, 0, Connect { properties, ..hello(V5, "") });
        let publisher = begin(&mut rig, shard, hello(V5, ""));
        pass(&mut rig, 100);
        rig.receive(frozen, &encoded(&[subscribe(1, &["#"])]));
        let mut paused_ms = 0;
        for id in 1..=80 {
            pass(&mut rig, 100);
            match rig.links[publisher].paused {
                true => paused_ms += 100,
                false => rig.receive(publisher, &encoded(&[numbered("a", Qos::One, id, 20_000)])),
            }
        }
        assert!((500..=1_100).contains(&paused_ms), "{paused_ms} ms on shard {shard}");
        assert_eq!(reasons(&rig, frozen), [Reason::SUCCESS, Reason::QUOTA_EXCEEDED]);
    }
}
