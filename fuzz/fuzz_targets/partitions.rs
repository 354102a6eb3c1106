//! A node whose log is damaged in any way, and which gets any frames from another node. It never panics.

#![no_main]

use arbitrary::Arbitrary;
use base::ids::NodeId;
use libfuzzer_sys::fuzz_target;
use mqtt_store::{Gateway, Presence, Settings};
use partitions::Partitions;
use partitions::log::testing::SimDisk;
use std::time::{Duration, Instant};

#[derive(Arbitrary, Debug)]
struct Input {
    /// Places in the log, and the bytes that replace them.
    damage: Vec<(u16, Vec<u8>)>,
    messages: Vec<Vec<u8>>,
    frame: Vec<u8>,
}

const PEER: NodeId = NodeId([2; 16]);

fn start(disk: &SimDisk, seed: u64) -> Option<Gateway> {
    let (settings, log) =
        (partitions::Settings { count: 2, ..Default::default() }, (Box::new(disk.clone()) as _, 4_096));
    let partitions =
        Partitions::open((Instant::now(), 1 << 40), (NodeId([1; 16]), seed), settings, log, seed).ok()?;
    let mut gateway = Gateway::new(partitions, Settings::default());
    // A node that has sessions to move wants partitions.
    gateway.set_presence(Presence {
        has_joined: true,
        allows_set: true,
        is_legacy: true,
        ..Presence::default()
    });
    run(&mut gateway, disk);
    Some(gateway)
}

fn run(gateway: &mut Gateway, disk: &SimDisk) {
    for _ in 0..6 {
        let now = gateway.now() + Duration::from_millis(20);
        gateway.partitions().set_time(now, 1 << 40);
        gateway.turn();
        if let Some(flush) = gateway.partitions().poll_flush() {
            gateway.partitions().flushed(flush.run(&mut disk.clone()));
        }
    }
}

fuzz_target!(|input: Input| {
    let disk = SimDisk::new(1);
    start(&disk, 1).expect("an empty disk");
    for (at, bytes) in &input.damage {
        for file in disk.state().files.values_mut() {
            file.cached.iter_mut().skip(usize::from(*at)).zip(bytes).for_each(|(old, new)| *old = *new);
        }
    }
    let Some(mut gateway) = start(&disk, 2) else { return };
    gateway.partitions().set_reachable(PEER, true);
    for (number, message) in (1_u64..).zip(&input.messages) {
        let length = (message.len() as u32).to_le_bytes();
        gateway
            .partitions()
            .frame(PEER, &[&[1; 8][..], &number.to_le_bytes(), &[0; 4], &length, message].concat());
    }
    gateway.partitions().frame(PEER, &input.frame);
    run(&mut gateway, &disk);
});
