//! Messages between clean sessions: runs, order, windows and slow receivers, across shards and nodes.

use crate::mqtt::fixture::{cluster, node, setup, tcp};
use codec::mqtt::Version::{V5, V31, V311};
use codec::mqtt::{
    Ack, Connect, Kind, Message, Options, Packet, Properties, Qos, Reason, Subscribe, Unsubscribe,
};
use model::config::{Listener, Transport};
use rig::Rig;
use rig::mqtt::{begin, decoded, encoded, number, numbered, pass, reasons};
use serde_json::json;
use testkit::mqtt::{Client, hello, persistent};
use testkit::{Node, Setup, Wire, eventually};

/// Small queues: publishers are held back from 96 KiB on.
fn narrow(memory: &str, tables: &str) -> Setup {
    let longest = "message_max = \"32KiB\"\n";
    let slow = "[slow_receiver]\nqueue_max = \"64KiB\"\nreply_reserve = \"32KiB\"\n";
    let setup = setup(&format!("{longest}[memory]\nmax = \"{memory}\"\n{slow}{tables}"));
    Setup { listener: longest.into(), ..setup }
}

fn limited(node: &Node, properties: Properties) -> Client {
    Client::connect_with(tcp(node), Connect { properties, ..hello(V5, "") }).0
}

fn with_window(node: &Node, window: u16) -> Client {
    limited(node, Properties { receive_maximum: Some(window), ..Properties::default() })
}

fn client(node: &Node) -> Client {
    Client::connect(tcp(node), V5, "")
}

/// Sends packets in one write.
pub fn pipeline(client: &mut Client, packets: impl IntoIterator<Item = Packet>) {
    let mut bytes = Vec::new();
    packets.into_iter().for_each(|packet| packet.write(client.version, &mut bytes).unwrap());
    client.send_bytes(&bytes);
}

pub fn next_ack(client: &mut Client) -> (Kind, u16, Reason) {
    let Packet::Ack(ack, _) = client.receive() else { panic!("expected an acknowledgement") };
    (ack.kind, ack.id, ack.reason)
}

/// Waits until the publisher's node routes a topic to the subscriber.
fn await_route(publisher: &mut Client, subscriber: &mut Client, topic: &str) {
    eventually("the route is known", || {
        publisher.publish(topic, "probe", Qos::Zero);
        subscriber.arrived().pop()
    });
    publisher.publish(topic, "last", Qos::Zero);
    while subscriber.message().payload != b"last" {}
}

#[test]
fn each_receiver_gets_a_run_in_its_own_form() {
    let node = node("");
    let mut receivers = Vec::new();
    for (qos, filter) in
        [(Qos::Zero, "runs/+"), (Qos::One, "runs/#"), (Qos::Two, "+/+"), (Qos::One, "runs/#")]
    {
        let aliased = limited(&node, Properties { topic_alias_maximum: Some(1), ..Properties::default() });
        for mut receiver in
            [client(&node), Client::connect(tcp(&node), V311, ""), with_window(&node, 7), aliased]
        {
            receiver.subscribe(filter, qos);
            receivers.push((receiver, qos));
        }
    }
    let mut small = limited(&node, Properties { maximum_packet_size: Some(100), ..Properties::default() });
    small.subscribe("runs/#", Qos::One);
    let qos = |n: u16| Qos::new((n / 200) as u8).unwrap();
    let (topic, bytes) = (|n: u16| ["runs/a", "runs/b"][usize::from(n / 150 % 2)], |n: u16| n / 9 % 2 * 120);
    let mut publisher = client(&node);
    pipeline(&mut publisher, (1..420).map(|n| numbered(topic(n), qos(n), n, bytes(n).into())));
    (200..420).for_each(|n| assert_eq!(next_ack(&mut publisher).1, n));
    for (mut receiver, granted) in receivers {
        for n in 1..420 {
            let message = receiver.message();
            let is_known = message.properties.topic_alias.is_some() && n > 1;
            assert_eq!(message.topic, if is_known && topic(n) == topic(1) { "" } else { topic(n) });
            assert_eq!((number(&message), message.qos), (n, qos(n).min(granted)));
        }
    }
    (1..420).filter(|n| bytes(*n) == 0).for_each(|n| assert_eq!(number(&small.message()), n));
    node.await_metric("signalbox_mqtt_received_total", |count| count == 419.0);
}

#[test]
fn packet_ids_go_round_and_may_be_acknowledged_in_any_order() {
    let node = node("");
    let (mut publisher, mut receiver) = (client(&node), with_window(&node, 500));
    receiver.subscribe("a", Qos::One);
    for round in 0..70 {
        pipeline(&mut publisher, (1..=500).map(|n| numbered("a", Qos::One, n, 0)));
        (1..=500).for_each(|n| assert_eq!(next_ack(&mut publisher), (Kind::Puback, n, Reason::SUCCESS)));
        let mut ids: Vec<u16> = (0..500).map(|_| receiver.unacknowledged().id).collect();
        assert_eq!(ids.iter().collect::<std::collections::BTreeSet<_>>().len(), 500);
        ids.rotate_left(round % 3);
        receiver
            .send_bytes(&ids.iter().flat_map(|id| [0x40, 2, (id >> 8) as u8, *id as u8]).collect::<Vec<_>>());
    }
}

#[test]
fn packets_behind_a_subscribe_find_it_in_force_and_overlapping_filters_give_one_copy() {
    let node = node("");
    let mut client = client(&node);
    let subscribe = |id: u16, filters| {
        let properties = Properties { subscription_ids: vec![id.into()], ..Properties::default() };
        Packet::Subscribe(Subscribe { id, filters, properties })
    };
    let packets = [
        subscribe(1, (0..300).map(|n| (format!("a/{n}"), Qos::Zero.into())).collect()),
        subscribe(2, vec![("a/+".into(), Qos::One.into())]),
        subscribe(3, vec![("#".into(), Options { no_local: true, ..Qos::Two.into() })]),
        numbered("a/299", Qos::Two, 4, 0),
        Packet::Unsubscribe(Unsubscribe { id: 5, filters: vec!["a/+".into()], ..Unsubscribe::default() }),
        numbered("a/299", Qos::One, 6, 0),
    ];
    pipeline(&mut client, packets);
    let told = |it: &Message| (number(it), it.qos, it.properties.subscription_ids.iter().sum::<u32>());
    assert_eq!(client.arrived().iter().map(told).collect::<Vec<_>>(), [(4, Qos::One, 3), (6, Qos::Zero, 1)]);
}

#[test]
fn another_node_gets_messages_whole_and_once_and_acknowledgements_keep_their_order() {
    let cluster = cluster(2, "[mqtt]\nreceive_max = 8\n");
    let (mut publisher, mut receiver) = (client(&cluster.nodes[0]), client(&cluster.nodes[1]));
    receiver.subscribe("far/#", Qos::Two);
    await_route(&mut publisher, &mut receiver, "far/a");
    let properties = Properties {
        utf8: Some(true),
        content_type: Some("text/plain".into()),
        response_topic: Some("near".into()),
        correlation_data: Some(vec![0xff; 20_000]),
        user: vec![("b".into(), "1".into()), ("a".into(), "2".into()), ("b".into(), "3".into())],
        ..Properties::default()
    };
    let sent = Message { id: 1, properties, ..Message::new("far/a b.c", "text", Qos::Two) };
    pipeline(&mut publisher, [false, true, true].map(|dup| Packet::Publish(Message { dup, ..sent.clone() })));
    (0..3).for_each(|_| assert_eq!(next_ack(&mut publisher), (Kind::Pubrec, 1, Reason::SUCCESS)));
    assert_eq!(Message { id: 1, ..receiver.message() }, sent);
    publisher.publish("far/a", "next", Qos::One);
    assert_eq!(receiver.message().payload, b"next");

    // This version cannot be told a receive maximum, so its packets wait.
    let mut old = Client::connect(tcp(&cluster.nodes[0]), V311, "");
    await_route(&mut old, &mut receiver, "far/a");
    pipeline(&mut old, (1..100).map(|n| numbered(["far/a", "near"][usize::from(n % 2)], Qos::One, n, 0)));
    (1..100).for_each(|n| assert_eq!(next_ack(&mut old), (Kind::Puback, n, Reason::SUCCESS)));
    (1..50).for_each(|n| assert_eq!(number(&receiver.message()), 2 * n));

    let mut wamp = testkit::Client::join(&cluster.nodes[0], Wire::PLAIN);
    wamp.publish("far.a", &json!(["x"]));
    wamp.publish_acknowledged("far.a", &json!(["y"]));
    assert_eq!([receiver.message().qos, receiver.message().qos], [Qos::Zero, Qos::One]);
}

#[test]
fn a_small_window_holds_a_fast_publisher_back_on_any_node() {
    let setup = narrow("32MiB", "hold_max = \"1m\"\n");
    let mut cluster = testkit::cluster::Cluster::with_room(2, 2, &setup.tables);
    cluster.add_changed(|own| own.listener.clone_from(&setup.listener));
    // A request to pause may enter a node at any shard, which a busy machine can stall while the publisher's
    // shard goes on (CHANGELOG.md, "Known limits").
    let cpu = setup.cores.split(',').next().expect("a CPU").to_owned();
    cluster.add_changed(|own| (own.listener, own.cores) = (setup.listener.clone(), cpu));
    cluster.await_members();
    for (node, topic) in cluster.nodes.iter().zip(["near", "far"]) {
        let (mut publisher, mut receiver) = (client(node), with_window(&cluster.nodes[0], 2));
        receiver.subscribe(topic, Qos::One);
        await_route(&mut publisher, &mut receiver, topic);
        // More than the receiver may have waiting.
        let (count, window) = (640, 16);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for first in (1..=count).step_by(window.into()) {
                    pipeline(
                        &mut publisher,
                        (first..first + window).map(|n| numbered(topic, Qos::One, n, 20_000)),
                    );
                    (0..window).for_each(|_| assert_eq!(next_ack(&mut publisher).2, Reason::SUCCESS));
                }
            });
            node.await_metric("signalbox_reads_paused_total", |count| count > 0.0);
            (1..=count).for_each(|n| assert_eq!(number(&receiver.message()), n));
        });
    }
}

#[test]
fn a_client_that_floods_itself_is_still_read() {
    let node = Node::with(narrow("64MiB", ""));
    let mut client = with_window(&node, 1);
    client.subscribe("a", Qos::One);
    pipeline(&mut client, (1..=100).map(|n| numbered("a", Qos::One, n, 10_000)));
    (1..=100).for_each(|n| assert_eq!(number(&client.message()), n));
    (1..=100).for_each(|n| assert_eq!(next_ack(&mut client), (Kind::Puback, n, Reason::SUCCESS)));
    node.await_metric("signalbox_mqtt_sent_total", |count| count == 100.0);
    assert_eq!(node.metric("signalbox_reads_paused_total"), 0.0);
}

#[test]
fn a_slow_receiver_loses_its_oldest_and_its_expired_messages_and_they_are_counted() {
    let node = Node::with(narrow("64MiB", ""));
    let (mut publisher, mut receiver) = (client(&node), with_window(&node, 1));
    receiver.subscribe("a", Qos::One);
    pipeline(&mut publisher, (1..=1_500).map(|n| numbered("a", Qos::Zero, n, 20_000)));
    publisher.ping();
    let mut numbers = Vec::new();
    while numbers.last() != Some(&1_500) {
        numbers.push(number(&receiver.message()));
    }
    let lost = 1_500.0 - numbers.len() as f64;
    assert!(numbers.is_sorted() && lost > 0.0);

    for seconds in [3_600, 0, 3_600] {
        let properties = Properties { message_expiry: Some(seconds), ..Properties::default() };
        publisher.publish_message(Message { properties, ..Message::new("a", "", Qos::One) });
    }
    node.await_metric("signalbox_mqtt_received_total", |count| count == 1_503.0);
    (0..2).for_each(|_| assert!(matches!(receiver.message().properties.message_expiry, Some(3_000..=3_600))));
    node.await_metric("signalbox_events_dropped_total", |count| count == lost + 1.0);
}

#[test]
fn a_receiver_that_never_acknowledges_is_told_and_frees_its_publisher() {
    for tables in ["policy = \"close\"\n", "[timeouts]\nping_timeout = \"1s\"\n"] {
        let node = Node::with(narrow("64MiB", tables));
        let (mut publisher, mut receiver) = (client(&node), with_window(&node, 1));
        receiver.subscribe("a", Qos::One);
        (0..10).for_each(|_| assert_eq!(publisher.publish("a", [0; 20_000], Qos::One), Reason::SUCCESS));
        assert_eq!(receiver.ended().unwrap().reason, Reason::QUOTA_EXCEEDED);
        node.await_metric("signalbox_events_dropped_total", |count| count > 0.0);
        node.await_metric("signalbox_queued_bytes", |bytes| bytes == 0.0);
    }
}

#[test]
fn many_receivers_that_never_acknowledge_cannot_keep_the_memory() {
    let node = node("[memory]\nmax = \"16MiB\"\n");
    let mut receivers: Vec<Client> = (0..12).map(|_| with_window(&node, 1)).collect();
    receivers.iter_mut().for_each(|receiver| _ = receiver.subscribe("a", Qos::One));
    let mut publisher = client(&node);
    (0..30).for_each(|_| assert_eq!(publisher.publish("a", vec![0; 100_000], Qos::One), Reason::SUCCESS));
    node.await_metric("signalbox_events_dropped_total", |count| count > 0.0);
}

#[test]
fn a_trickle_of_acknowledgements_holds_only_a_flood_back_and_not_for_ever() {
    let mut rig = Rig::new(1, |config| {
        config.listeners = vec![Listener::of(Transport::Mqtt)];
        config.memory_max = 64 << 20;
    });
    let properties = Properties { receive_maximum: Some(1), ..Properties::default() };
    let connect = Connect { properties, keep_alive: 600, ..hello(V5, "") };
    let [slow, camera, sensor] = [(); 3].map(|()| begin(&mut rig, 0, connect.clone()));
    let filters = vec![("a".into(), Qos::One.into())];
    rig.receive(slow, &encoded(&[Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })]));
    rig.run();
    let mut seconds = 0;
    while let Some(last) =
        decoded(&rig.links[slow].got).pop().filter(|it| !matches!(it, Packet::Disconnect(_)))
    {
        if let Packet::Publish(message) = last {
            rig.receive(
                slow,
                &encoded(&[Packet::Ack(Ack::new(Kind::Puback, message.id), Properties::default())]),
            );
        }
        while !rig.links[camera].paused {
            rig.receive(camera, &encoded(&[numbered("a", Qos::One, 1, 50_000)]));
        }
        rig.receive(sensor, &encoded(&[numbered("a", Qos::One, 1, 10)]));
        assert!(!rig.links[sensor].paused && seconds < 4, "after {seconds} s");
        pass(&mut rig, 1_000);
        seconds += 1;
    }
    pass(&mut rig, 1_000);
    assert_eq!(reasons(&rig, slow), [Reason::SUCCESS, Reason::QUOTA_EXCEEDED]);
    assert!(seconds >= 2 && !rig.links[camera].paused, "after {seconds} s");
}

#[test]
fn a_bridge_gets_the_retain_flag_and_not_its_own_messages() {
    let node = node("");
    for (version, topic, clean_start) in [(V31, "a", true), (V311, "b", false)] {
        let connect = Connect { is_bridge: true, clean_start, ..hello(version, topic) };
        let (mut bridge, _) = Client::connect_with(tcp(&node), connect);
        assert!(!bridge.subscribe("$share/group/other", Qos::One).is_error());
        bridge.subscribe(topic, Qos::One);
        bridge.publish(topic, "own", Qos::One);
        client(&node).publish_message(Message { retain: true, ..Message::new(topic, "other", Qos::One) });
        let message = bridge.message();
        assert!(message.retain && message.payload == b"other", "{message:?}");
    }
}

#[test]
fn clients_before_mqtt_5_get_a_bounded_number_of_open_messages() {
    let (clean, stored) = (hello(V311, "old"), persistent(V311, "old"));
    for (tables, connect, bound) in [
        ("", clean.clone(), 20),
        ("[mqtt]\ninflight_max = 3", stored, 3),
        ("[mqtt]\ninflight_max = 0", clean, 30),
    ] {
        let node = node(tables);
        let (mut publisher, mut old) = (client(&node), Client::connect_with(tcp(&node), connect).0);
        for subscriber in [&mut old, &mut publisher] {
            subscriber.subscribe("t", Qos::Two);
        }
        (0..30).for_each(|n| _ = publisher.publish("t", [n], Qos::Two));
        assert_eq!(publisher.arrived().len(), 30);
        let open: Vec<_> = (0..bound).map(|_| old.unacknowledged()).collect();
        assert_eq!(old.arrived(), []);
        open.iter().for_each(|message| old.acknowledge(message));
        (bound..30).for_each(|n| assert_eq!(old.message().payload, [n]));
    }
}
