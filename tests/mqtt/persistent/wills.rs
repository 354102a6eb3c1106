//! Wills of persistent sessions, and wills for them.

use super::{attach, begin, expect, kill, publish, restart, resume, text};
use crate::mqtt::fixture::{cluster, node};
use crate::mqtt::flow::pipeline;
use codec::mqtt::{Connect, Message, Notice, Packet, Qos, Subscribe, Version};
use std::time::{Duration, Instant};
use testkit::mqtt::{hello, persistent};

/// The will's payload is the client id.
fn with_will(connect: Connect, delay_s: u32) -> Connect {
    let mut will = Message::new("state", &connect.client_id, Qos::One);
    will.properties.will_delay = Some(delay_s);
    Connect { will: Some(will), ..connect }
}

#[test]
fn a_take_over_sends_the_will_once_and_before_the_next_message() {
    let cluster = cluster(2, "");
    let mut watcher = begin(&cluster.nodes[0], "watcher", "state");
    let connect = with_will(persistent(Version::V5, "gone"), 0);
    let (mut device, _) = attach(&cluster.nodes[0], &connect);
    for round in 0..40 {
        let says_goodbye = round % 3 == 0;
        if says_goodbye {
            device.disconnect();
        }
        device = attach(&cluster.nodes[round / 2 % 2], &connect).0;
        device.publish("state", "back", Qos::One);
        expect(&mut watcher, if says_goodbye { &["back"] } else { &["gone", "back"] });
    }
}

#[test]
fn a_return_to_another_node_cancels_a_delayed_will() {
    let cluster = cluster(2, "");
    let mut watcher = begin(&cluster.nodes[0], "watcher", "state");
    let mut connect = with_will(persistent(Version::V5, "returns"), 600);
    attach(&cluster.nodes[0], &connect);
    // The end of the session would send a will that is still there.
    (connect.will, connect.properties.session_expiry) = (None, None);
    assert!(attach(&cluster.nodes[1], &connect).1);
    attach(&cluster.nodes[1], &with_will(persistent(Version::V5, "stays away"), 1));
    expect(&mut watcher, &["stays away"]);
    let mut connect = with_will(persistent(Version::V5, "expires"), 600);
    connect.properties.session_expiry = Some(1);
    attach(&cluster.nodes[1], &connect);
    expect(&mut watcher, &["expires"]);
}

#[test]
fn wills_are_queued_and_survive_a_killed_node() {
    let mut node = node("");
    begin(&node, "watcher", "state").disconnect();
    attach(&node, &with_will(hello(Version::V311, "clean"), 0));
    node.await_metric("signalbox_mqtt_queued_messages", |queued| queued == 1.0);
    let _connected = [("at once", 0), ("delayed", 1)]
        .map(|(id, delay_s)| attach(&node, &with_will(persistent(Version::V5, id), delay_s)));
    restart(&mut node);
    let mut watcher = resume(&node, "watcher");
    let mut wills = [(); 3].map(|()| text(&watcher.message()).to_owned());
    wills.sort();
    assert_eq!(wills, ["at once", "clean", "delayed"]);
    publish(&node, "state", &["no more"]);
    expect(&mut watcher, &["no more"]);
}

#[test]
fn a_dead_node_publishes_the_wills_of_clean_sessions_unless_their_clients_have_returned() {
    let mut cluster = cluster(3, "[mqtt]\nstand_in_after = \"3s\"\n[partitions]\ncount = 1");
    let mut watcher = begin(&cluster.nodes[1], "watcher", "state");
    let ids = ["without will", "persistent", "stays away"];
    let _devices = ids.map(|id| attach(&cluster.nodes[0], &with_will(hello(Version::V5, id), 0)));
    // Its answer follows those that say that the wills are stored.
    begin(&cluster.nodes[0], "barrier", "other");
    kill(&mut cluster.nodes[0]);
    let _returned = [hello(Version::V5, ids[0]), persistent(Version::V5, ids[1])]
        .map(|it| attach(&cluster.nodes[2], &it));
    expect(&mut watcher, &["stays away"]);
    publish(&cluster.nodes[2], "state", &["no more"]);
    expect(&mut watcher, &["no more"]);
}

#[test]
fn a_stored_will_precedes_the_next_connections_message_with_qos_0() {
    let node = node("");
    let mut watcher = begin(&node, "watcher", "state");
    let connect = with_will(hello(Version::V311, "gone"), 0);
    let mut devices = vec![attach(&node, &connect).0];
    for round in 0..8 {
        let began = Instant::now();
        if round % 2 == 0 {
            devices.clear();
        }
        let (mut device, _) = attach(&node, &connect);
        let is_disk_late = began.elapsed() >= Duration::from_millis(400);
        device.publish("state", "back", Qos::Zero);
        let got = [(); 2].map(|()| text(&watcher.message()).to_owned());
        assert!(got == ["gone", "back"] || is_disk_late, "{got:?}");
        devices.push(device);
    }
}

#[test]
fn a_client_that_leaves_without_reading_is_heard_to_its_end() {
    let node = node("");
    let mut watcher = begin(&node, "watcher", "state");
    for id in ["a", "b", "c"] {
        let (mut device, _) = attach(&node, &with_will(persistent(Version::V311, id), 0));
        let subscribe = |id| {
            let filters = vec![(format!("orders/{id}"), Qos::One.into())];
            Packet::Subscribe(Subscribe { id, filters, ..Subscribe::default() })
        };
        let last = [
            Packet::Publish(Message::new("state", "asleep", Qos::Zero)),
            Packet::Disconnect(Notice::default()),
        ];
        pipeline(&mut device, (1..=4).map(subscribe).chain(last));
        drop(device);
        expect(&mut watcher, &["asleep"]);
    }
}
