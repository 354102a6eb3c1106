//! Reads any bytes as a script for the MQTT clients of whole shards. The fuzz target `mqtt_shard` runs it too.
//!
//! Nothing may panic, all that a client gets must be valid, and nothing may be left when all have gone.
//! ```text
//! script = setup u8 │ step ...      step = action u8 │ client u8 │ length u8 │ bytes
//! ```

use crate::Rig;
use codec::mqtt::{Connect, Frame, PACKET_BYTES_MAX, Packet, Version};
use model::config::{Listener, Transport};
use shard::ShardConfig;
use std::time::Duration;

pub const CLIENTS: u8 = 6;
/// Sends a packet; its length is inserted after the first byte. So do all actions without a name.
pub const PACKET: u8 = 0;
/// Begins a new connection with such a packet, in place of the usual CONNECT.
pub const OPEN: u8 = 1;
const RAW: u8 = 2;
const CLOSE: u8 = 3;
const TOGGLE_READING: u8 = 4;
const PASS_SECONDS: u8 = 5;
const CUT_RELAY: u8 = 6;
const TURN: u8 = 7;
pub const RUN: u8 = 8;
const STEPS_MAX: usize = 300;

/// The version in which a client connects unless the script opens its connection.
pub fn version_of(client: u8) -> Version {
    *Version::ALL.get(usize::from(client)).unwrap_or(&Version::V5)
}

/// Returns the number of messages that the clients got.
pub fn run(script: &[u8]) -> usize {
    let Some((&setup, mut rest)) = script.split_first() else { return 0 };
    let (mut rig, mut links, mut versions) = (start(setup), [None; CLIENTS as usize], Vec::new());
    for _ in 0..STEPS_MAX {
        let Some(&[action, client, length]) = rest.split_off(..3) else { break };
        let Some(bytes) = rest.split_off(..usize::from(length)) else { break };
        let frame = Frame { first: *bytes.first().unwrap_or(&0), body: bytes.get(1..).unwrap_or_default() };
        let (client, mut out) = (client % CLIENTS, Vec::new());
        let (shard, own) = (usize::from(client) % rig.shards(), &mut links[usize::from(client)]);
        if action == OPEN || own.is_none_or(|link: usize| !rig.links[link].open || rig.links[link].shut) {
            let Some(link) = rig.connect(shard, 0) else { continue };
            let version = if action == OPEN {
                Connect::version(frame).ok()
            } else {
                Some(greet(&mut rig, link, client))
            };
            versions.extend(version.map(|version| (link, version)));
            *own = Some(link);
        }
        let Some(link) = *own else { continue };
        match action {
            RAW if !bytes.is_empty() => rig.receive(link, bytes),
            CLOSE => rig.close(link),
            TOGGLE_READING => rig.links[link].stuck ^= true,
            PASS_SECONDS => rig.pass(Duration::from_secs(length.into())),
            CUT_RELAY => rig.cut(),
            TURN => rig.turn(shard),
            RUN => settle(&mut rig),
            PACKET.. => {
                frame.write(&mut out).expect("a short packet");
                rig.receive(link, &out);
            }
        }
    }
    settle(&mut rig);
    rig.close_all();
    for _ in 0..3 {
        rig.run();
        rig.pass(Duration::from_secs(10));
    }
    rig.run();
    rig.check_empty();
    versions.into_iter().map(|(link, version)| count_messages(&rig.links[link].got, version)).sum()
}

/// Lets everything under way arrive, with a few turns for jobs.
pub fn settle(rig: &mut Rig) {
    for _ in 0..4 {
        rig.pass(Duration::from_millis(1));
        rig.run();
    }
}

fn start(setup: u8) -> Rig {
    let (shards, is_cluster, is_small) = (usize::from(setup & 1) + 1, setup & 2 != 0, setup & 4 != 0);
    let change = |config: &mut ShardConfig| {
        config.listeners[0] = Listener::of(Transport::Mqtt);
        config.mqtt.realm = "realm1".into();
        if is_small {
            (config.slow_receiver.queue_max, config.slow_receiver.reply_reserve) = (1 << 10, 512);
            (config.memory_max, config.limits.subscriptions_max, config.mqtt.receive_max) = (20 << 10, 3, 4);
        }
    };
    if is_cluster { Rig::cluster(&[shards, shards], change) } else { Rig::new(shards, change) }
}

fn greet(rig: &mut Rig, link: usize, client: u8) -> Version {
    let (version, mut out) = (version_of(client), Vec::new());
    let connect = Connect { version, client_id: client.to_string(), clean_start: true, ..Connect::default() };
    Packet::Connect(Box::new(connect)).write(version, &mut out).expect("a valid packet");
    rig.receive(link, &out);
    version
}

fn count_messages(mut got: &[u8], version: Version) -> usize {
    let mut count = 0;
    while let Some((frame, used)) = Frame::read(got, PACKET_BYTES_MAX).expect("a valid header") {
        count += usize::from(matches!(Packet::read(frame, version).expect("valid"), Packet::Publish(_)));
        got = &got[used..];
    }
    count
}
