//! The replay of retained events serves subscribers of both protocols, also at the same time.

use super::{frames, join, messages};
use codec::mqtt::{Message, Packet, Qos, Subscribe, Unsubscribe, Version};
use model::config::{Listener, Transport};
use model::uplink::UplinkId;
use rig::mqtt::{begin, decoded, encoded, hello};
use rig::{Rig, Store};
use shard::feed::FeedDown;
use std::collections::BTreeSet;
use std::time::Duration;

/// More than a page on each shard.
const TOPICS: usize = 900;
const SUBSCRIBE: &str = r#"[32,1,{"match":"wildcard","get_retained":true},"d."]"#;

/// Nodes with two shards each that retain `d/N`, and the link of the publisher. Listener 0 takes MQTT and
/// WAMP.
fn retaining(nodes: usize) -> (Rig, usize) {
    let mut rig = Rig::cluster(&vec![2; nodes], |config| {
        config.listeners[0] = Listener { mqtt: true, ..Listener::of(Transport::Auto) };
        config.mqtt.realm = "realm1".into();
        config.timeouts.ping_interval = Duration::from_secs(86_400);
    });
    let publisher = client(&mut rig, 0, "publisher");
    (0..TOPICS).for_each(|n| retain(&mut rig, publisher, n, "old"));
    settle(&mut rig);
    (rig, publisher)
}

fn client(rig: &mut Rig, shard: usize, id: &str) -> usize {
    let link = begin(rig, shard, hello(Version::V5, id));
    settle(rig);
    rig.links[link].got.clear();
    link
}

fn retain(rig: &mut Rig, link: usize, n: usize, payload: &str) {
    let message = Message { retain: true, ..Message::new(format!("d/{n}"), payload, Qos::Zero) };
    rig.receive(link, &encoded(&[Packet::Publish(message)]));
}

fn subscribe() -> Packet {
    let filters = vec![("d/+".into(), Qos::Zero.into())];
    Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })
}

/// Lets background work finish.
fn settle(rig: &mut Rig) {
    for _ in 0..40 {
        rig.run();
        rig.pass(Duration::ZERO);
    }
    rig.run();
}

fn received(rig: &mut Rig, link: usize) -> Vec<Message> {
    let packets = decoded(&std::mem::take(&mut rig.links[link].got)).into_iter();
    packets.filter_map(|packet| if let Packet::Publish(it) = packet { Some(it) } else { None }).collect()
}

#[test]
fn subscribers_of_both_protocols_read_one_subscription_together() {
    for nodes in [1, 2] {
        let (mut rig, publisher) = retaining(nodes);
        let shard = 2 * nodes - 1;
        let (device, (service, _)) =
            (client(&mut rig, shard, "device"), join(&mut rig, shard, "realm1", r#"{"subscriber":{}}"#));
        rig.receive(device, &encoded(&[subscribe()]));
        rig.receive(service, &frames(&[SUBSCRIBE]));
        rig.run();
        retain(&mut rig, publisher, TOPICS, "new");
        settle(&mut rig);
        let got = received(&mut rig, device);
        let topics: BTreeSet<_> = got.iter().map(|message| &message.topic).collect();
        assert_eq!((got.len(), topics.len()), (TOPICS + 1, TOPICS + 1));
        assert!(got[..TOPICS].iter().all(|message| message.retain && message.payload == b"old"));
        let events = messages(&mut rig, service);
        assert_eq!(events.len(), 1 + TOPICS + 1);
        assert!(events[1..=TOPICS].iter().all(|event| event.contains(r#""retained":true"#)));
        // Both get live events while their replays linger, and afterwards.
        for seconds in [0, 11] {
            rig.pass(Duration::from_secs(seconds));
            retain(&mut rig, publisher, 0, &format!("after {seconds} s"));
            settle(&mut rig);
            rig.pass(Duration::from_millis(500));
            settle(&mut rig);
            let flags: Vec<_> = received(&mut rig, device).iter().map(|message| message.retain).collect();
            assert_eq!(flags, [false]);
            assert_eq!(messages(&mut rig, service).len(), 1);
        }
        rig.check_empty();
    }
}

#[test]
fn a_repeated_subscription_is_replayed_again() {
    for nodes in [1, 2] {
        let (mut rig, _) = retaining(nodes);
        let (device, (service, _)) =
            (client(&mut rig, 1, "device"), join(&mut rig, 1, "realm1", r#"{"subscriber":{}}"#));
        for _ in 0..2 {
            rig.receive(device, &encoded(&[subscribe()]));
            rig.receive(service, &frames(&[SUBSCRIBE]));
            settle(&mut rig);
            assert_eq!(received(&mut rig, device).len(), TOPICS);
            assert_eq!(messages(&mut rig, service).len(), 1 + TOPICS);
        }
        rig.check_empty();
    }
}

#[test]
fn a_subscription_that_is_repeated_during_its_replay_ends_on_the_latest_values() {
    let topics = [0, 1, 10, 100, 101, 102].map(|n| format!(r#""d.{n}""#));
    for turns in 0..5 {
        let (mut rig, _) = retaining(1);
        let [(service, _), (publisher, _)] =
            [r#"{"subscriber":{}}"#, r#"{"publisher":{}}"#].map(|roles| join(&mut rig, 0, "realm1", roles));
        rig.receive(service, &frames(&[SUBSCRIBE]));
        for _ in 0..turns {
            (0..rig.shards()).for_each(|shard| rig.turn(shard));
        }
        for (topic, value) in topics.iter().flat_map(|topic| [(topic, "first"), (topic, "last")]) {
            rig.receive(publisher, &frames(&[&format!(r#"[16,1,{{"retain":true}},{topic},["{value}"]]"#)]));
        }
        rig.receive(service, &frames(&[SUBSCRIBE]));
        settle(&mut rig);
        let events = messages(&mut rig, service);
        for topic in &topics {
            let latest = events.iter().rfind(|event| event.contains(topic)).expect("an event");
            assert!(latest.contains("last"), "after {turns} turns: {latest}");
        }
    }
}

#[test]
fn a_replay_that_ends_early_leaves_nothing_behind() {
    for (nodes, turns) in [1, 2].into_iter().flat_map(|nodes| (0..5).map(move |turns| (nodes, turns))) {
        let (mut rig, publisher) = retaining(nodes);
        let [staying, leaving] = ["staying", "leaving"].map(|id| client(&mut rig, 1, id));
        let (service, _) = join(&mut rig, 1, "realm1", r#"{"subscriber":{}}"#);
        [staying, leaving].into_iter().for_each(|link| rig.receive(link, &encoded(&[subscribe()])));
        rig.receive(service, &frames(&[SUBSCRIBE]));
        for _ in 0..turns {
            rig.carry();
            (0..rig.shards()).for_each(|shard| rig.turn(shard));
            rig.pass(Duration::ZERO);
        }
        let unsubscribe = Unsubscribe { id: 2, filters: vec!["d/+".into()], ..Unsubscribe::default() };
        rig.receive(staying, &encoded(&[Packet::Unsubscribe(unsubscribe)]));
        [leaving, service].into_iter().for_each(|link| rig.close(link));
        settle(&mut rig);
        // Live messages do not wait for pages that never come.
        let filters = vec![("live".into(), Qos::Zero.into())];
        rig.receive(
            staying,
            &encoded(&[Packet::Subscribe(Subscribe { id: 3, filters, ..Subscribe::default() })]),
        );
        settle(&mut rig);
        rig.receive(publisher, &encoded(&[Packet::Publish(Message::new("live", "x", Qos::Zero))]));
        settle(&mut rig);
        assert_eq!(received(&mut rig, staying).pop().map(|message| message.topic).as_deref(), Some("live"));
        rig.check_empty();
    }
}

#[test]
fn a_value_that_another_node_stores_late_reaches_subscribers_of_both_protocols() {
    let (mut rig, publisher) = retaining(2);
    rig.set_store(Store::Hangs);
    [0, 1, TOPICS].into_iter().for_each(|n| retain(&mut rig, publisher, n, "late"));
    settle(&mut rig);
    let (device, (service, _)) =
        (client(&mut rig, 3, "device"), join(&mut rig, 3, "realm1", r#"{"subscriber":{}}"#));
    rig.receive(device, &encoded(&[subscribe()]));
    rig.receive(service, &frames(&[SUBSCRIBE]));
    settle(&mut rig);
    assert_eq!((received(&mut rig, device).len(), messages(&mut rig, service).len()), (TOPICS, 1 + TOPICS));

    rig.set_store(Store::Works);
    rig.feed(&FeedDown::Linked(UplinkId(2)));
    settle(&mut rig);
    retain(&mut rig, publisher, 1, "live");
    settle(&mut rig);
    rig.pass(Duration::from_secs(1));
    settle(&mut rig);
    let expected = [(0, true), (1, false), (TOPICS, true)];
    let mut got: Vec<_> = received(&mut rig, device).into_iter().map(|it| (it.topic, it.retain)).collect();
    got.sort();
    assert_eq!(got, expected.map(|(n, is_late)| (format!("d/{n}"), is_late)));
    let events = messages(&mut rig, service);
    assert_eq!(events.len(), expected.len(), "{events:?}");
    for (n, is_late) in expected {
        let event = events.iter().find(|event| event.contains(&format!(r#""d.{n}""#))).expect("an event");
        assert_eq!(event.contains(r#""retained":true"#), is_late, "{event}");
    }
    rig.check_empty();
}

/// One node that retains far more than a client's queue holds, a publisher, and a subscriber that has asked
/// for all of it and reads nothing.
fn stalled(topics: usize) -> (Rig, usize, usize) {
    let mut rig = Rig::new(2, |config| config.slow_receiver.queue_max = 256 << 10);
    let [(service, _), (publisher, _)] =
        [r#"{"subscriber":{}}"#, r#"{"publisher":{}}"#].map(|roles| join(&mut rig, 0, "realm1", roles));
    (0..topics).for_each(|n| publish(&mut rig, publisher, n, "old"));
    rig.links[service].stuck = true;
    rig.receive(service, &frames(&[SUBSCRIBE]));
    settle(&mut rig);
    (rig, publisher, service)
}

fn publish(rig: &mut Rig, link: usize, n: usize, value: &str) {
    rig.receive(link, &frames(&[&format!(r#"[16,1,{{"retain":true}},"d.{n}",["{value:>400}"]]"#)]));
    rig.run();
}

/// The topics of the events that a subscriber gets once it reads again, each with whether its value is old.
fn read_again(rig: &mut Rig, service: usize) -> Vec<(usize, bool)> {
    rig.links[service].stuck = false;
    (0..20).for_each(|_| settle(rig));
    let read = |event: &String| {
        assert!(!event.contains("_dropped"), "{event}");
        let number = event.split(r#""d."#).nth(1).and_then(|rest| rest.split('"').next()?.parse().ok());
        (number.expect("a topic"), event.contains("old"))
    };
    messages(rig, service)[1..].iter().map(read).collect()
}

#[test]
fn a_slow_wamp_subscriber_gets_every_retained_event_and_then_the_live_ones() {
    let topics = 25_000;
    let (mut rig, publisher, service) = stalled(topics);
    (0..10).for_each(|n| publish(&mut rig, publisher, topics + n, "new"));
    let mut got = read_again(&mut rig, service);
    got[..topics].sort_unstable();
    assert!(got.into_iter().eq((0..topics + 10).map(|n| (n, n < topics))));
    rig.check_empty();
}

#[test]
fn live_events_that_outgrow_their_room_are_sent_and_no_older_value_follows() {
    let (topics, renewed) = (3_000, 230);
    let (mut rig, publisher, service) = stalled(topics);
    (0..renewed).for_each(|n| publish(&mut rig, publisher, 13 * n, "new"));
    publish(&mut rig, publisher, topics, "new");
    (0..50).for_each(|n| publish(&mut rig, publisher, 13 * n + 1, "new"));
    let got = read_again(&mut rig, service);
    assert!(got.last().is_some_and(|(_, is_old)| *is_old), "live events waited no longer");
    let last: std::collections::BTreeMap<_, _> = got.into_iter().collect();
    let is_new =
        |n: usize| n == topics || n.is_multiple_of(13) && n < 13 * renewed || n % 13 == 1 && n < 13 * 50;
    assert!(last.into_iter().eq((0..=topics).map(|n| (n, !is_new(n)))));
    rig.check_empty();
}

#[test]
fn a_subscriber_ends_on_the_last_value_although_the_store_overtakes_the_relay() {
    let (mut rig, _) = retaining(2);
    let (publisher, _) = join(&mut rig, 0, "realm1", r#"{"publisher":{}}"#);
    let (service, _) = join(&mut rig, 3, "realm1", r#"{"subscriber":{}}"#);
    rig.receive(service, &frames(&[SUBSCRIBE]));
    settle(&mut rig);
    messages(&mut rig, service);
    let retain = |value| format!(r#"[16,1,{{"retain":true}},"d.0",["{value}"]]"#);
    rig.receive(publisher, &frames(&[&retain("first"), &retain("last")]));
    rig.run_apart();
    rig.pass(Duration::from_millis(200));
    rig.run_apart();
    assert!(messages(&mut rig, service).pop().is_some_and(|event| event.contains("last")));
    settle(&mut rig);
    let events = messages(&mut rig, service);
    assert!(events.last().is_none_or(|event| event.contains("last")), "{events:?}");
    rig.check_empty();
}

#[test]
fn a_late_value_does_not_reach_the_subscribers_of_another_node_key() {
    let (mut rig, _) = retaining(2);
    let (publisher, _) = join(&mut rig, 0, "realm1", r#"{"publisher":{}}"#);
    let workers = ["a", "b"].map(|key| {
        let (worker, _) = join(&mut rig, 3, "realm1", r#"{"subscriber":{}}"#);
        rig.receive(worker, &frames(&[&format!(r#"[32,1,{{"nkey":"{key}","get_retained":true}},"jobs"]"#)]));
        settle(&mut rig);
        assert_eq!(messages(&mut rig, worker).len(), 1);
        worker
    });
    rig.receive(publisher, &frames(&[r#"[16,1,{"retain":true,"rkey":"x"},"jobs",[1]]"#]));
    settle(&mut rig);
    rig.pass(Duration::from_secs(1));
    settle(&mut rig);
    assert_eq!(workers.map(|worker| messages(&mut rig, worker).len()).iter().sum::<usize>(), 1);
    rig.check_empty();
}
