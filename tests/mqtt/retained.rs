//! Retained messages: many, long ones, across shards, nodes and restarts.

use crate::mqtt::fixture::{cluster, node, tcp};
use crate::mqtt::flow::{next_ack, pipeline};
use codec::mqtt::{Connect, Message, Packet, Qos, Reason, Version, matches};
use rig::mqtt::names::{random_filter, random_topic};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use testkit::mqtt::{Client, hello, persistent};
use testkit::{Node, Wire, eventually};

pub fn connect(node: &Node) -> Client {
    Client::connect(tcp(node), Version::V5, "")
}

fn retained(topic: &str, payload: impl AsRef<[u8]>, qos: Qos) -> Message {
    Message { retain: true, ..Message::new(topic, payload, qos) }
}

fn retain(client: &mut Client, topic: &str, payload: impl AsRef<[u8]>) -> Reason {
    client.publish_message(retained(topic, payload, Qos::One))
}

fn retain_all(client: &mut Client, messages: impl Iterator<Item = (String, String)>) {
    let mut bytes = Vec::new();
    for (topic, payload) in messages {
        Packet::Publish(retained(&topic, payload, Qos::Zero)).write(Version::V5, &mut bytes).unwrap();
    }
    client.send_bytes(&bytes);
}

/// The retained messages of a filter, if they are few.
fn read(client: &mut Client, filter: &str) -> Vec<Message> {
    assert_eq!(client.subscribe(filter, Qos::One), Reason::GRANTED_QOS_1);
    let messages = client.arrived();
    client.unsubscribe(filter);
    assert!(messages.iter().all(|message| message.retain));
    messages
}

fn value(client: &mut Client, topic: &str) -> Option<Vec<u8>> {
    read(client, topic).pop().map(|message| message.payload)
}

#[test]
fn random_filters_find_exactly_their_topics() {
    let (node, mut rng) = (node(""), fastrand::Rng::with_seed(5));
    let mut client = connect(&node);
    let mut topics: BTreeSet<_> = (0..300).map(|_| random_topic(&mut rng)).collect();
    retain_all(&mut client, topics.iter().map(|topic| (topic.clone(), "x".into())));
    retain_all(&mut client, topics.iter().step_by(5).map(|topic| (topic.clone(), String::new())));
    let mut places = 0..;
    topics.retain(|_| places.next().unwrap() % 5 != 0);
    for filter in (0..150).map(|_| random_filter(&mut rng)) {
        let mut found: Vec<_> = read(&mut client, &filter).into_iter().map(|message| message.topic).collect();
        found.sort();
        assert!(
            found.iter().eq(topics.iter().filter(|topic| matches(&filter, topic))),
            "{filter}: {found:?}"
        );
    }
}

#[test]
fn all_of_100_000_topics_reach_a_client_that_pauses() {
    const TOPICS: usize = 100_000;
    let mut node = node("");
    let (mut publisher, mut slow) = (connect(&node), connect(&node));
    // The store is no part of this, and would take most of the time.
    node.kill_control();
    for first in (0..TOPICS).step_by(5_000) {
        retain_all(&mut publisher, (first..first + 5_000).map(|n| (format!("d/{n}/state"), "x".repeat(200))));
        assert_eq!(read(&mut publisher, "d/+/alarm"), []);
    }
    slow.subscribe("d/#", Qos::Zero);
    let renewed = ["d/0/state", "d/99999/state"];
    retain_all(&mut publisher, renewed.into_iter().map(|topic| (topic.into(), "new".into())));
    // Another client reads them all meanwhile.
    publisher.subscribe("+/+/state", Qos::Zero);
    for client in [&mut publisher, &mut slow] {
        let mut last = BTreeMap::new();
        while last.len() < TOPICS {
            let message = client.message();
            assert!(last.insert(message.topic, message.payload).is_none() || !message.retain);
        }
        assert!(renewed.iter().all(|topic| last[*topic] == b"new"));
    }
}

#[test]
fn a_persistent_session_gets_many_pages_through_a_small_window() {
    let node = node("");
    let mut publisher = connect(&node);
    for id in 1..=600 {
        publisher.send(&Packet::Publish(Message { id, ..retained(&format!("d/{id}"), "x", Qos::One) }));
    }
    (0..600).for_each(|_| assert!(matches!(publisher.receive(), Packet::Ack(..))));
    let mut hello = persistent(Version::V5, "device");
    hello.properties.receive_maximum = Some(20);
    let mut device = Client::connect_with(tcp(&node), hello).0;
    device.subscribe("d/+", Qos::One);
    assert_eq!((0..600).map(|_| device.message().topic).collect::<BTreeSet<_>>().len(), 600);
}

#[test]
fn the_store_never_brings_back_an_older_value() {
    let node = node("");
    let mut client = connect(&node);
    for n in 0..300 {
        let payload = (n % 3 != 0).then(|| n.to_string().into_bytes());
        client.publish_message(retained("a", payload.clone().unwrap_or_default(), Qos::Zero));
        client.ping();
        assert_eq!(value(&mut client, "a"), payload);
    }
}

#[test]
fn long_and_cleared_messages_reach_other_nodes_and_survive_a_kill() {
    let mut cluster = cluster(2, "");
    let mut publisher = connect(&cluster.nodes[0]);
    let long = |seed, bytes| {
        let mut rng = fastrand::Rng::with_seed(seed);
        (0..bytes).map(|_| rng.u8(..)).collect::<Vec<_>>()
    };
    let last = [("image", Some(long(1, 1_000_000))), ("short", Some(long(2, 9))), ("cleared", None)];
    for (topic, payload) in &last {
        assert_eq!(retain(&mut publisher, topic, long(3, 130_000)), Reason::SUCCESS);
        assert_eq!(retain(&mut publisher, topic, payload.as_deref().unwrap_or_default()), Reason::SUCCESS);
    }
    let has_all =
        |node: &Node| last.iter().all(|(topic, payload)| value(&mut connect(node), topic) == *payload);
    let first = &mut cluster.nodes[0];
    let data = first.data_pid().unwrap();
    first.kill_control();
    testkit::node::signal(data, libc::SIGKILL);
    testkit::node::await_end(data);
    first.start_control();
    first.wait_ready();
    assert!(has_all(first));
    eventually("the other node has them", || has_all(&cluster.nodes[1]).then_some(()));
}

#[test]
fn a_subscriber_on_another_node_ends_with_the_last_value() {
    let cluster = cluster(2, "");
    let (mut publisher, mut subscriber) = (connect(&cluster.nodes[0]), connect(&cluster.nodes[1]));
    for round in 1..=20 {
        let (topic, last) = (format!("t/{round}"), round * 10);
        retain_all(&mut publisher, (0..=last).map(|n| (topic.clone(), n.to_string())));
        subscriber.subscribe(&topic, Qos::Zero);
        let last = last.to_string().into_bytes();
        let mut seen = Vec::new();
        eventually("live and retained values agree", || {
            seen.extend(subscriber.arrived().into_iter().filter(|it| it.topic == topic).map(|it| it.payload));
            let stored = value(&mut connect(&cluster.nodes[1]), &topic);
            (seen.last() == Some(&last) && stored.as_ref() == Some(&last)).then_some(())
        });
    }
}

#[test]
fn both_protocols_share_what_is_retained_until_it_expires() {
    let node = node("");
    let (mut device, mut service) = (connect(&node), testkit::Client::join(&node, Wire::PLAIN));
    service.ask(json!([16, 0, {"retain": true, "acknowledge": true}, "a.wamp", ["on"]]));
    assert!(matches!(&read(&mut device, "a/#")[..], [it] if it.payload == b"on" && it.qos == Qos::One));
    retain(&mut device, "a/mqtt", "A");
    service.ask(json!([32, 0, {"get_retained": true, "match": "prefix"}, "a."]));
    let event = service.event();
    assert_eq!([&event[3], &event[4]], [&json!({"topic": "a.mqtt", "retained": true}), &json!(["\0QQ=="])]);
    retain(&mut device, "a/wamp", "");
    let mut brief = retained("a/mqtt", "B", Qos::One);
    brief.properties.message_expiry = Some(1);
    device.publish_message(brief);
    eventually("nothing is left", || read(&mut device, "#").is_empty().then_some(()));
}

#[test]
fn a_refusal_is_answered_counted_and_logged() {
    let node = node("[limits]\nretained_event_max = 64");
    assert_eq!(retain(&mut connect(&node), "a", [0; 100]), Reason::QUOTA_EXCEEDED);
    node.await_metric("signalbox_retained_refused_total", |count| count == 1.0);
    eventually("a warning", || node.log().contains("longer than limits.retained_event_max").then_some(()));
}

#[test]
fn a_client_before_mqtt_5_need_not_repeat_a_message_that_is_over_a_limit() {
    let node = node("[limits]\nretained_event_max = 64");
    let (mut viewer, mut camera) = (connect(&node), Client::connect(tcp(&node), Version::V311, ""));
    viewer.subscribe("a", Qos::Zero);
    for qos in [Qos::One, Qos::Two] {
        camera.publish_message(retained("a", [0; 100], qos));
        assert_eq!(viewer.message().payload.len(), 100);
    }
    assert_eq!(value(&mut connect(&node), "a"), None);
}

#[test]
fn retained_messages_precede_live_ones() {
    const TOPICS: usize = 2_000;
    let node = node("");
    let mut publisher = connect(&node);
    retain_all(&mut publisher, (0..TOPICS).map(|n| (format!("d/{n}"), "x".repeat(600))));
    node.await_metric("signalbox_retained_topics", |topics| topics == TOPICS as f64);
    for connect in [hello(Version::V311, "clean"), persistent(Version::V5, "lasting")] {
        let mut reader = Client::connect_with(tcp(&node), connect).0;
        reader.subscribe("d/#", Qos::One);
        reader.publish("d/marker", "end", Qos::One);
        assert_eq!((0..).find(|_| !reader.message().retain), Some(TOPICS));
    }
}

#[test]
fn an_event_without_payload_is_no_retained_message() {
    let node = node("");
    let (mut device, mut service) = (connect(&node), testkit::Client::join(&node, Wire::PLAIN));
    retain(&mut device, "a/b", "on");
    service.ask(json!([16, 0, {"retain": true, "acknowledge": true}, "a.b"]));
    service.ask(json!([16, 0, {"retain": true, "acknowledge": true}, "a.c", [""]]));
    assert_eq!(read(&mut device, "a/#"), []);
}

#[test]
fn a_will_that_is_stored_late_does_not_replace_a_later_value() {
    const DEVICES: usize = 20;
    let cluster = cluster(2, "[limits]\nretained_cluster_flush_interval = \"1s\"");
    let arrive = |node: usize, n: usize| {
        let will = Some(retained(&format!("d/{n}"), "offline", Qos::One));
        let connect = Connect { will, ..hello(Version::V5, &n.to_string()) };
        let mut device = Client::connect_with(tcp(&cluster.nodes[node]), connect).0;
        retain(&mut device, &format!("d/{n}"), "online");
        device
    };
    let old: Vec<_> = (0..DEVICES).map(|n| arrive(0, n)).collect();
    let _new: Vec<_> = (0..DEVICES).map(|n| arrive(1, n)).collect();
    old.into_iter().for_each(|mut device| _ = device.ended());
    // The wills go to the disk with this message.
    retain(&mut connect(&cluster.nodes[0]), "last", "x");
    eventually("the other node has it", || value(&mut connect(&cluster.nodes[1]), "last"));
    for node in &cluster.nodes {
        eventually("all devices are online", || {
            let online = |n| value(&mut connect(node), &format!("d/{n}")).is_some_and(|it| it == b"online");
            (0..DEVICES).all(online).then_some(())
        });
    }
}

#[test]
fn messages_without_acknowledgement_wait_for_the_next_write_or_the_end() {
    let mut node = node("[limits]\nretained_flush_interval = \"1h\"");
    let mut sensor = connect(&node);
    retain(&mut sensor, "a", "first");
    let commits = node.metric("signalbox_store_commit_seconds_count");
    for n in 0..100 {
        sensor.publish_message(retained("a", [n], Qos::Zero));
        assert_eq!(value(&mut sensor, "a"), Some(vec![n]));
    }
    // The store also has writes of its own.
    assert!(node.metric("signalbox_store_commit_seconds_count") < commits + 5.0);
    drop(sensor);
    node.terminate();
    assert!(node.wait().success());
    node.start_control();
    node.wait_ready();
    assert_eq!(value(&mut connect(&node), "a"), Some(vec![99]));
}

#[test]
fn the_will_of_a_frozen_node_does_not_replace_the_state_of_a_device_that_has_moved() {
    let cluster = cluster(2, "");
    let arrive = |node: usize, id: &str| {
        let connect = Connect { will: Some(retained(id, "offline", Qos::One)), ..hello(Version::V5, id) };
        let mut device = Client::connect_with(tcp(&cluster.nodes[node]), connect).0;
        retain(&mut device, id, "online");
        device
    };
    let mut old = ["silent", "pings", "dies"].map(|id| arrive(0, id));
    let data = cluster.nodes[0].data_pid().unwrap();
    testkit::node::signal(data, libc::SIGSTOP);
    old[1].send(&Packet::Pingreq);
    drop(old);
    // Each waits for the frozen node in vain.
    let _new = ["first", "second", "silent", "pings"].map(|id| arrive(1, id));
    testkit::node::signal(data, libc::SIGCONT);
    for node in &cluster.nodes {
        let state = |id| value(&mut connect(node), id).unwrap_or_default();
        eventually("a will replaces its device's value", || (state("dies") == b"offline").then_some(()));
        retain(&mut connect(node), "flush", "x");
        eventually("the others are online", || {
            (state("silent") == b"online" && state("pings") == b"online").then_some(())
        });
    }
}

#[test]
fn a_client_over_the_receive_maximum_gets_the_acknowledgements_that_it_is_owed() {
    for qos in [Qos::One, Qos::Two] {
        let node = node("[mqtt]\nreceive_max = 10\n");
        let mut bridge = connect(&node);
        pipeline(&mut bridge, (1..=20).map(|id| Packet::Publish(Message { id, ..retained("a", "x", qos) })));
        for id in 1..=10 {
            let (_, acknowledged, reason) = next_ack(&mut bridge);
            assert_eq!((acknowledged, reason), (id, Reason::SUCCESS));
        }
    }
}
