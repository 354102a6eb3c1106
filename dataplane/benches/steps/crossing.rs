//! The cases with changing topics, and with senders and receivers on different shards or nodes.
//!
//! Every shard has one sender and one receiver, and the senders take turns. So each shard gets as many
//! batches as it sends, as under a load that the kernel has spread evenly. Payloads have 128 bytes.

use crate::cluster::{Cluster, End, Layout};
use crate::{Step, URI, payload};
use codec::mqtt::{Message, Options, Packet, Qos, RetainHandling, Subscribe, Version};
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use rig::bench::{ID_PLACEHOLDER, Numbered, PAYLOAD_BYTES, SERIALIZER, args, frame};
use rig::mqtt::{encoded, hello};

pub const ONE_SHARD: Layout = Layout { nodes: 1, shards: 1 };
pub const TWO_SHARDS: Layout = Layout { nodes: 1, shards: 2 };
pub const FOUR_SHARDS: Layout = Layout { nodes: 1, shards: 4 };
pub const TWO_NODES: Layout = Layout { nodes: 2, shards: 1 };

/// Where the subscribers of one publisher's topics are.
#[derive(Clone, Copy)]
pub enum Reach {
    NextShard,
    /// Each topic has its subscriber on one of the other shards.
    AllOthers,
}

/// WAMP events, each to another topic, for subscribers of a prefix.
pub fn events(layout: Layout, reach: Reach, count: usize) -> Step {
    let (mut cluster, args) = (Cluster::new(layout), args());
    let shards = cluster.shards();
    for shard in 0..shards {
        let (options, prefix) = ([("match", Field::Str("prefix"))], format!("com.example.{shard:02}."));
        let subscriber = cluster.join(shard);
        let mut subscribe =
            frame(|out| encode::id_dict_uri(SERIALIZER, out, code::SUBSCRIBE, 1, &options, &prefix));
        cluster.receive(subscriber, &mut subscribe);
    }
    let publish =
        |topic: String| frame(|out| encode::publish(SERIALIZER, out, 100_000, &[], &topic, payload(&args)));
    let publisher =
        |shard| (cluster.join(shard), topics(shard, shards, reach, count).flat_map(publish).collect());
    let publishers = (0..shards).map(publisher).collect();
    publish_in_turn(cluster, publishers, count)
}

/// An event of so many bytes, for a subscriber on each shard.
pub fn broadcast(layout: Layout, bytes: usize) -> Step {
    let (mut cluster, args) = (Cluster::new(layout), crate::args(bytes));
    let publisher = |shard| {
        let (subscriber, mut subscribe) = (
            cluster.join(shard),
            frame(|out| encode::id_dict_uri(SERIALIZER, out, code::SUBSCRIBE, 1, &[], URI)),
        );
        cluster.receive(subscriber, &mut subscribe);
        (
            cluster.join(shard),
            frame(|out| encode::publish(SERIALIZER, out, 100_000, &[], URI, payload(&args))),
        )
    };
    let publishers = (0..layout.shards).map(publisher).collect();
    publish_in_turn(cluster, publishers, 1)
}

/// MQTT messages of QoS 0, each to another topic, for subscribers with a `#`.
pub fn messages(layout: Layout, count: usize) -> Step {
    let mut cluster = Cluster::new(layout);
    let shards = cluster.shards();
    for shard in 0..shards {
        let options = Options { retain_handling: RetainHandling::Never, ..Qos::Zero.into() };
        let filters = vec![(format!("com/example/{shard:02}/#"), options)];
        let subscriber = cluster.connect(shard, &mut connect_packet(""));
        let subscribe = Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() });
        cluster.receive(subscriber, &mut encoded(&[subscribe]));
    }
    let publish = |topic: String| {
        encoded(&[Packet::Publish(Message::new(topic.replace('.', "/"), [7; PAYLOAD_BYTES], Qos::Zero))])
    };
    let publisher = |shard| {
        let bytes = topics(shard, shards, Reach::NextShard, count).flat_map(publish).collect();
        (cluster.connect(shard, &mut connect_packet("")), bytes)
    };
    let publishers = (0..shards).map(publisher).collect();
    publish_in_turn(cluster, publishers, count)
}

/// Calls to a callee on the next shard, with their results.
pub fn calls(layout: Layout, count: usize) -> Step {
    let (mut cluster, args) = (Cluster::new(layout), args());
    let shards = cluster.shards();
    let pair = |shard: usize| {
        let (caller, callee) = (cluster.join(shard), cluster.join((shard + 1) % shards));
        let uri = format!("com.example.{shard:02}");
        cluster.receive(
            callee,
            &mut frame(|out| encode::id_dict_uri(SERIALIZER, out, code::REGISTER, 1, &[], &uri)),
        );
        let calls = Numbered::new(count, |out| {
            encode::call(SERIALIZER, out, ID_PLACEHOLDER, &[], &uri, payload(&args))
        });
        (caller, callee, calls)
    };
    let mut pairs: Vec<_> = (0..shards).map(pair).collect();
    let mut results =
        Numbered::new(count, |out| encode::yield_(SERIALIZER, out, ID_PLACEHOLDER, &[], payload(&args)));
    cluster.settle();
    let mut steps = 0;
    Box::new(move || {
        let ((caller, callee, calls), first) =
            (&mut pairs[steps % shards], (steps / shards * count + 1) as u64);
        assert!(cluster.receive(*caller, calls.number(first)) > count * PAYLOAD_BYTES, "calls are missing");
        assert!(
            cluster.receive(*callee, results.number(first)) > count * PAYLOAD_BYTES,
            "results are missing"
        );
        steps += 1;
    })
}

/// An MQTT client with a new client id connects, and stays.
pub fn connects(layout: Layout) -> Step {
    let (mut cluster, mut packet, mut steps) = (Cluster::new(layout), connect_packet(NUMBER), 0);
    Box::new(move || {
        cluster.connect(steps % cluster.shards(), numbered(&mut packet, steps));
        steps += 1;
    })
}

/// A WAMP session subscribes to a topic that had no subscriber.
pub fn subscribes(layout: Layout) -> Step {
    let (mut cluster, topic, mut steps) = (Cluster::new(layout), format!("com.example.{NUMBER}"), 0);
    let sessions: Vec<_> = (0..cluster.shards()).map(|shard| cluster.join(shard)).collect();
    let mut subscribe = frame(|out| encode::id_dict_uri(SERIALIZER, out, code::SUBSCRIBE, 1, &[], &topic));
    Box::new(move || {
        let sent_bytes = cluster.receive(sessions[steps % sessions.len()], numbered(&mut subscribe, steps));
        assert!(sent_bytes > 0, "no SUBSCRIBED");
        steps += 1;
    })
}

/// The topics of the publisher on a shard. Each begins with the shard of its subscriber.
fn topics(from: usize, shards: usize, reach: Reach, count: usize) -> impl Iterator<Item = String> {
    let targets = match reach {
        Reach::NextShard => 1,
        Reach::AllOthers => (shards - 1).max(1),
    };
    (0..count).map(move |n| format!("com.example.{:02}.{from:02}.{n:02}", (from + 1 + n % targets) % shards))
}

fn publish_in_turn(mut cluster: Cluster, mut publishers: Vec<(End, Vec<u8>)>, count: usize) -> Step {
    cluster.settle();
    let mut steps = 0;
    Box::new(move || {
        let (publisher, bytes) = &mut publishers[steps % cluster.shards()];
        assert!(cluster.receive(*publisher, bytes) > count * PAYLOAD_BYTES, "messages are missing");
        steps += 1;
    })
}

fn connect_packet(client_id: &str) -> Vec<u8> {
    encoded(&[Packet::Connect(hello(Version::V5, client_id).into())])
}

/// Overwrites the [`NUMBER`] at the end of a message.
fn numbered(message: &mut [u8], mut number: usize) -> &mut [u8] {
    for digit in message.iter_mut().rev().take(NUMBER.len()) {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
    message
}

const NUMBER: &str = "00000000";
