//! The replay of retained events serves subscribers of both protocols, also at the same time.

use super::{frames, join, messages};
use codec::mqtt::{Message, Packet, Qos, Subscribe, Unsubscribe, Version};
use model::config::{Listener, Transport};
use rig::Rig;
use rig::mqtt::{begin, decoded, encoded, hello};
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
            let flags: Vec<_> = received(&mut rig, device).iter().map(|message| message.retain).collect();
            // The stored value of another node may overtake its live copy, but never follows it.
            let may_overtake = nodes > 1 && seconds == 0;
            assert!(flags == [false] || may_overtake && flags == [true, false], "{flags:?}");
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
