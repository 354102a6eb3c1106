//! Work that is done together, or not at all: series of topics, and the look-up of a client id.

use crate::{frames, join, messages};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::*;
use fastrand::Rng;
use model::config::{Listener, Transport};
use model::metrics::Counter;
use rig::Rig;
use rig::mqtt::hello;
use rig::mqtt::script::settle;
use serde_json::Value;

fn cluster(shards: &[usize]) -> Rig {
    Rig::cluster(shards, |config| {
        config.listeners[1] = Listener::of(Transport::Mqtt);
        config.mqtt.realm = "realm1".into();
    })
}

struct Client(usize, Version);

impl Client {
    fn connect(rig: &mut Rig, shard: usize, connect: Connect) -> Self {
        let client = Self(rig.connect(shard, 1).expect("room"), connect.version);
        rig.receive(client.0, &client.encoded(&Packet::Connect(Box::new(connect))));
        assert!(matches!(
            client.packets(rig)[..],
            [Packet::Connack(Connack { reason: Reason::SUCCESS, .. })]
        ));
        client
    }

    fn encoded(&self, packet: &Packet) -> Vec<u8> {
        let mut bytes = Vec::new();
        packet.write(self.1, &mut bytes).unwrap();
        bytes
    }

    fn packets(&self, rig: &mut Rig) -> Vec<Packet> {
        settle(rig);
        let (mut rest, mut packets) = (&std::mem::take(&mut rig.links[self.0].got)[..], Vec::new());
        while let Some((frame, used)) = Frame::read(rest, PACKET_BYTES_MAX).unwrap() {
            packets.push(Packet::read(frame, self.1).unwrap());
            rest = &rest[used..];
        }
        packets
    }
}

/// Each subscriber's messages from an MQTT and a WAMP publisher, without publication ids.
fn run(seed: u64, together: bool) -> Vec<String> {
    const TOPICS: [&str; 7] =
        ["a/1", "a/2", "a/of/more/than/sixteen/bytes", "a/dot.ted", "a/own", "a/own", "b/unheard"];
    let (mut rng, mut rig, mut clients, mut sessions) =
        (Rng::with_seed(seed), cluster(&[2, 2]), vec![], vec![]);
    for shard in (0..4).flat_map(|shard| [shard; 2]) {
        if rng.u8(..5) == 0 || seed.is_multiple_of(4) {
            let session = join(&mut rig, shard, "realm1", r#"{"subscriber":{}}"#).0;
            rig.receive(session, &frames(&[r#"[32,1,{"match":"prefix"},"a."]"#]));
            sessions.push(session);
            continue;
        }
        let mut connect = hello(if rng.bool() { V5 } else { V311 }, "");
        connect.properties.topic_alias_maximum = (connect.version == V5 && rng.u8(..4) == 0).then_some(2);
        connect.properties.maximum_packet_size = (connect.version == V5 && rng.u8(..4) == 0).then_some(200);
        let (client, filter) =
            (Client::connect(&mut rig, shard, connect), ["a/#", "a/#", "a/own"][rng.usize(..3)]);
        let filters = vec![(filter.into(), Qos::One.into())];
        rig.receive(
            client.0,
            &client.encoded(&Packet::Subscribe(Subscribe { id: 1, filters, ..Default::default() })),
        );
        clients.push(client);
    }
    let device = Client::connect(&mut rig, 0, hello([V5, V311][seed as usize % 2], ""));
    let program = join(&mut rig, 0, "realm1", r#"{"publisher":{}}"#).0;
    for round in 0..6 {
        let message = |number| {
            let (topic, text) = (TOPICS[rng.usize(..[3, 7][round % 3 / 2])], "x".repeat(rng.usize(..300)));
            match round < 3 {
                true => device.encoded(&Packet::Publish(Message::new(topic, text, Qos::Zero))),
                false => {
                    frames(&[&format!(r#"[16,{number},{{}},"{}",["{text}"]]"#, topic.replace('/', "."))])
                }
            }
        };
        let sent = Vec::from_iter((1..40).map(message));
        for bytes in if together { vec![sent.concat()] } else { sent } {
            rig.receive(if round < 3 { device.0 } else { program }, &bytes);
            rig.run();
        }
        settle(&mut rig);
    }
    let mut got = Vec::from_iter(clients.iter().map(|client| format!("{:?}", client.packets(&mut rig))));
    for text in sessions.into_iter().flat_map(|session| messages(&mut rig, session)) {
        let mut event: Vec<Value> = serde_json::from_str(&text).unwrap();
        event.remove(2);
        got.push(format!("{event:?}"));
    }
    got.extend((0..4).map(|shard| rig.counter(shard, Counter::Events).to_string()));
    got
}

#[test]
fn subscribers_everywhere_get_the_same_whether_topics_come_together_or_not() {
    for seed in 0..8 {
        let [one_by_one, together] = [false, true].map(|together| run(seed, together));
        assert!(one_by_one == together, "seed {seed}");
        assert!(together.concat().matches("sixteen").count() > 100, "seed {seed}");
    }
}

#[test]
fn a_new_client_id_costs_one_other_shard_of_each_node_and_is_found_again() {
    let mut rig = cluster(&[8, 8]);
    let crossings =
        |rig: &mut Rig| (0..16).map(|shard| rig.counter(shard, Counter::MeshMessages)).sum::<u64>();
    // So that no node is still to be told all claims.
    Client::connect(&mut rig, 0, hello(V5, "first"));
    for (number, next) in [(0, 0), (1, 5), (2, 9), (3, 14)] {
        let (id, before) = (format!("device {number}"), crossings(&mut rig));
        let old = Client::connect(&mut rig, number, hello(V5, &id));
        assert!(crossings(&mut rig) - before <= 6, "a round trip to the witness, and one on each node");
        Client::connect(&mut rig, next, hello(V5, &id));
        let ended = old.packets(&mut rig);
        assert!(matches!(&ended[..], [Packet::Disconnect(it)] if it.reason == Reason::SESSION_TAKEN_OVER));
    }
}
