//! The bounds of a queue, and the pace at which it is sent.

use super::{attach, begin, clean, expect, publish, resume, settle, text};
use crate::mqtt::fixture::{node, tcp};
use codec::mqtt::{Kind, Message, Packet, Qos, Reason, Subscribe, Version};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use testkit::mqtt::{Client, persistent};
use testkit::{Node, Wire};

const DROPPED: &str = "signalbox_mqtt_queue_dropped_total";

fn with_absent_meter(keys: &str) -> Node {
    let node = node(&format!("[mqtt]\n{keys}"));
    begin(&node, "meter", "a").disconnect();
    // Messages for a connected client are on their way, and those are not dropped.
    node.await_metric("signalbox_sessions", |sessions| sessions == 0.0);
    node
}

#[test]
fn a_full_queue_drops_by_its_policy_and_counts_it() {
    for (policy, kept) in [("drop_oldest", ["3", "4", "5"]), ("drop_newest", ["1", "2", "3"])] {
        let node = with_absent_meter(&format!("queue_messages_max = 3\nqueue_policy = {policy:?}"));
        publish(&node, "a", &["1", "2", "3", "4", "5"]);
        node.await_metric(DROPPED, |dropped| dropped == 2.0);
        expect(&mut resume(&node, "meter"), &kept);
    }
}

#[test]
fn a_full_queue_refuses_publishers_of_each_protocol() {
    let node = with_absent_meter("queue_messages_max = 2\nqueue_policy = \"refuse\"");
    publish(&node, "a", &["1", "2"]);
    let message = |payload| Message { id: 5, ..Message::new("a", payload, Qos::Two) };
    assert_eq!(begin(&node, "writer", "b").publish_message(message("refused")), Reason::QUOTA_EXCEEDED);
    let mut old = Client::connect(tcp(&node), Version::V311, "old");
    old.send(&Packet::Publish(message("refused")));
    assert!(
        old.try_receive(testkit::PATIENCE).is_err(),
        "MQTT 3 can only be told by the end of its connection"
    );
    let mut wamp = testkit::Client::join(&node, Wire::all().next().unwrap());
    assert_eq!(wamp.ask_error(json!([16, 0, {"acknowledge": true}, "a", [1]])), "wamp.error.unavailable");
    let mut meter = resume(&node, "meter");
    expect(&mut meter, &["1", "2"]);
    settle(&mut meter);
    assert_eq!(resume(&node, "writer").publish_message(message("3")), Reason::SUCCESS);
    expect(&mut meter, &["3"]);
}

#[test]
fn bytes_and_age_bound_a_queue() {
    let node = with_absent_meter("queue_bytes_max = \"25KiB\"");
    let [first, second, third] = ["1", "2", "3"].map(|digit| digit.repeat(10 << 10));
    publish(&node, "a", &[&first, &second, &third]);
    expect(&mut resume(&node, "meter"), &[&second, &third]);

    let node = with_absent_meter("queue_age_max = \"200ms\"");
    publish(&node, "a", &["stale"]);
    node.await_metric(DROPPED, |dropped| dropped == 1.0);
    assert_eq!(node.metric("signalbox_mqtt_queued_messages"), 0.0);
}

#[test]
fn a_node_bounds_its_bytes_and_the_number_and_life_of_sessions() {
    let node = with_absent_meter("stored_bytes_max = \"64KiB\"\nsessions_max = 1");
    let (_, refusal) = Client::connect_with(tcp(&node), persistent(Version::V5, "second"));
    assert_eq!(refusal.reason, Reason::QUOTA_EXCEEDED);
    let mut publisher = clean(&node);
    let taken = (0..20).filter(|_| !publisher.publish("a", [0; 8 << 10], Qos::One).is_error()).count();
    let queued = node.await_metric("signalbox_mqtt_queued_messages", |queued| {
        queued + node.metric(DROPPED) == taken as f64
    });
    assert!((1.0..=8.0).contains(&queued), "{queued}");

    let node = with_absent_meter("session_expiry_max = \"1s\"");
    node.await_metric("signalbox_mqtt_sessions_expired_total", |expired| expired == 1.0);
    begin(&node, "meter", "a");
}

#[test]
fn only_the_filters_beyond_the_limit_are_refused() {
    let node = with_absent_meter("session_filters_max = 2");
    let mut meter = resume(&node, "meter");
    let filters = ["c", "b", "a", "c"].map(|filter| (filter.into(), Qos::One.into())).into();
    meter.send(&Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() }));
    let Packet::Suback(answer) = meter.receive() else { panic!("expected SUBACK") };
    let granted = Reason::granted(Qos::One);
    assert_eq!(answer.reasons, [granted, Reason::QUOTA_EXCEEDED, granted, granted]);
    meter.disconnect();
    ["b", "a", "c"].iter().for_each(|topic| publish(&node, topic, &[topic]));
    expect(&mut resume(&node, "meter"), &["a", "c"]);
}

#[test]
fn each_connection_gets_its_own_receive_maximum_and_new_messages_join_the_end() {
    let node = with_absent_meter("");
    publish(&node, "a", &["0", "1", "2", "3", "4", "5"]);
    for window in [4, 1, 5, 2] {
        let mut connect = persistent(Version::V5, "meter");
        connect.properties.receive_maximum = Some(window);
        let (mut meter, _) = attach(&node, &connect);
        publish(&node, "a", &["new"]);
        let open: Vec<_> = (0..window).map(|_| meter.unacknowledged()).collect();
        assert_eq!(open.iter().map(text).collect::<String>(), "012345"[..window.into()]);
        settle(&mut meter);
        assert_eq!(meter.try_receive(Duration::ZERO).unwrap(), None);
        if window == 2 {
            open.iter().for_each(|message| meter.acknowledge(message));
            expect(&mut meter, &["2", "3", "4", "5", "new", "new", "new", "new"]);
        }
    }
}

#[test]
fn a_message_too_large_for_the_client_does_not_block_its_queue() {
    let node = with_absent_meter("");
    publish(&node, "a", &[&"x".repeat(500), "small"]);
    let mut connect = persistent(Version::V5, "meter");
    (connect.properties.maximum_packet_size, connect.properties.receive_maximum) = (Some(200), Some(1));
    expect(&mut attach(&node, &connect).0, &["small"]);
}

#[test]
fn retained_messages_do_not_count_against_the_queue() {
    let node = node("[mqtt]\nqueue_messages_max = 3");
    let mut publisher = clean(&node);
    for id in 1..=1_000 {
        publisher.send(&Packet::Publish(Message {
            id,
            retain: true,
            ..Message::new(format!("r/{id}"), "x", Qos::One)
        }));
    }
    publisher.wait_for_ack(Kind::Puback, 1_000);
    let mut meter = begin(&node, "meter", "r/#");
    publish(&node, "r/live", &["x"]);
    assert_eq!((0..1_001).map(|_| meter.message().topic).collect::<BTreeSet<_>>().len(), 1_001);
}
