//! MQTT 5 clients of shards without IO, for tests that control time and the order of events.

pub mod laws;
pub mod names;
pub mod script;

use crate::Rig;
use codec::mqtt::{Connect, Frame, Message, PACKET_BYTES_MAX, Packet, Qos, Reason, Version};
use model::config::{Listener, Transport};
use std::time::Duration;

/// Nodes with so many shards each. Listener 0 is for MQTT; listener 1 also takes WebSocket and WAMP.
pub fn rig(shards: &[usize]) -> Rig {
    Rig::cluster(shards, |config| {
        let origins = vec!["https://app.example".to_owned()];
        config.listeners = vec![
            Listener::of(Transport::Mqtt),
            Listener { mqtt: true, origins, ..Listener::of(Transport::Auto) },
        ];
    })
}

/// The CONNECT of a clean session.
pub fn hello(version: Version, client_id: &str) -> Connect {
    Connect { version, client_id: client_id.into(), clean_start: true, ..Connect::default() }
}

/// A PUBLISH whose id and payload of at least `bytes` tell its number.
pub fn numbered(topic: &str, qos: Qos, number: u16, bytes: usize) -> Packet {
    Packet::Publish(Message {
        id: number,
        ..Message::new(topic, number.to_string() + &" ".repeat(bytes), qos)
    })
}

pub fn number(message: &Message) -> u16 {
    str::from_utf8(message.payload.split(|byte| *byte == b' ').next().unwrap()).unwrap().parse().unwrap()
}

pub fn encoded(packets: &[Packet]) -> Vec<u8> {
    let mut bytes = Vec::new();
    packets.iter().for_each(|packet| packet.write(Version::V5, &mut bytes).expect("a packet"));
    bytes
}

pub fn decoded(mut bytes: &[u8]) -> Vec<Packet> {
    let mut packets = Vec::new();
    while !bytes.is_empty() {
        let (frame, used) = Frame::read(bytes, PACKET_BYTES_MAX).expect("a header").expect("a whole packet");
        packets.push(Packet::read(frame, Version::V5).expect("a packet"));
        bytes = &bytes[used..];
    }
    packets
}

/// Hands a CONNECT to a shard, and moves nothing else.
pub fn begin(rig: &mut Rig, shard: usize, connect: Connect) -> usize {
    let link = rig.connect(shard, 0).expect("accepted");
    rig.receive(link, &encoded(&[Packet::Connect(Box::new(connect))]));
    link
}

/// The codes of CONNACK and DISCONNECT so far.
pub fn reasons(rig: &Rig, link: usize) -> Vec<Reason> {
    let reason = |packet| match packet {
        Packet::Connack(connack) => Some(connack.reason),
        Packet::Disconnect(notice) => Some(notice.reason),
        _ => None,
    };
    decoded(&rig.links[link].got).into_iter().filter_map(reason).collect()
}

/// Lets time pass, in steps of 100 ms.
pub fn pass(rig: &mut Rig, ms: u64) {
    rig.run();
    for _ in 0..ms / 100 {
        rig.pass(Duration::from_millis(100));
        rig.run();
    }
}
