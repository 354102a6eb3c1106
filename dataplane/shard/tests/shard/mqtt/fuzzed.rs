//! Whole shards under seeded scripts of valid, misplaced and damaged packets. `MQTT_SEEDS` sets how many.

use super::samples::Samples;
use codec::mqtt::*;
use rig::mqtt::hello;
use rig::mqtt::script::{self, CLIENTS, OPEN, PACKET, RUN};

const TOPICS: [&str; 4] = ["a", "a/b", "b", "$c"];
const FILTERS: [&str; 7] = ["a", "a/+", "#", "$c", "$share/g/#", "$share/g/a", "$oshare/g/+"];

#[test]
fn no_script_breaks_a_shard_or_leaves_anything_behind() {
    let seeds = std::env::var("MQTT_SEEDS").map_or(48, |seeds| seeds.parse().expect("a number"));
    let run = |seed| std::panic::catch_unwind(|| script::run(&script_of(seed))).map_err(|_| seed);
    let outcomes: Vec<_> = (0..seeds).map(run).collect();
    let failed: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.err()).collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
    assert!(outcomes.iter().flatten().sum::<usize>() > 20 * outcomes.len(), "too few messages: {outcomes:?}");
}

fn script_of(seed: u64) -> Vec<u8> {
    let (mut samples, mut script) = (Samples::new(seed), vec![seed as u8]);
    for _ in 0..250 {
        let (client, mut bytes) = (samples.rng.u8(..CLIENTS), Vec::new());
        samples.version = script::version_of(client);
        packet(&mut samples, client).write(samples.version, &mut bytes).unwrap();
        let (frame, _) = Frame::read(&bytes, PACKET_BYTES_MAX).unwrap().unwrap();
        let mut bytes = [&[frame.first], &frame.body[..frame.body.len().min(254)]].concat();
        let action = match samples.rng.u8(..50) {
            _ if frame.kind() == Kind::Connect => OPEN,
            0..4 => samples.rng.u8(..RUN),
            4..12 => RUN,
            _ => PACKET,
        };
        if samples.rng.u8(..40) == 0 {
            let at = samples.rng.usize(..bytes.len());
            bytes[at] ^= 1 << samples.rng.u8(..8);
        }
        script.extend([action, client, bytes.len() as u8]);
        script.extend(bytes);
    }
    script
}

/// Mostly a packet that concerns the other clients.
fn packet(samples: &mut Samples, client: u8) -> Packet {
    let (id, filter) = (samples.rng.u16(1..6), samples.one_of(&FILTERS).to_owned());
    let mut message = Message::new(
        samples.one_of(&TOPICS),
        "x".repeat(samples.one_of(&[0, 1, 200])),
        samples.one_of(&Qos::ALL),
    );
    message.retain = samples.rng.u8(..4) == 0;
    message.properties.message_expiry = samples.one_of(&[None, None, Some(1)]);
    match samples.rng.u8(..30) {
        0 => samples.packet(),
        1 => {
            let mut connect = hello(samples.version, &client.to_string());
            (connect.will, connect.keep_alive) = (Some(message), samples.one_of(&[0, 10]));
            connect.properties.receive_maximum = Some(id);
            connect.properties.topic_alias_maximum = Some(1);
            connect.properties.maximum_packet_size = samples.one_of(&[None, Some(100)]);
            Packet::Connect(Box::new(connect))
        }
        2 | 3 => Packet::Unsubscribe(Unsubscribe { id, filters: vec![filter], ..Unsubscribe::default() }),
        4..11 => Packet::Subscribe(Subscribe {
            id,
            filters: vec![(filter, message.qos.into())],
            ..Subscribe::default()
        }),
        11..16 => {
            let kind = samples.one_of(&[Kind::Puback, Kind::Pubrec, Kind::Pubrel, Kind::Pubcomp]);
            Packet::Ack(
                Ack::new(kind, if kind == Kind::Pubrel { id } else { 0x7FFF + id }),
                Properties::default(),
            )
        }
        _ => {
            message.properties.topic_alias = samples.one_of(&[None, None, Some(id)]);
            Packet::Publish(Message { id, ..message })
        }
    }
}
