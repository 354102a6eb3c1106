//! Announcements of the store's horizon: no sequence of them panics, and all answers can be read.

#![no_main]

use base::ids::NodeId;
use libfuzzer_sys::fuzz_target;
use std::time::Duration;
use store::hlc::Hlc;
use store::replica::announcement::Received;
use store::replica::hashtree::SHARDS;
use store::replica::horizon::{Horizon, Pace};

fuzz_target!(|messages: Vec<(u8, u8, u8, &[u8])>| {
    let pace = Pace::of(Duration::from_secs(86_400));
    let mut horizon = Horizon::new(NodeId([0; 16]), pace, None).expect("a new store");
    for (peer, kind, stamps, lists) in messages {
        let bytes = [&[kind][..], &[stamps; 2 * 8 * SHARDS], lists].concat();
        let Ok(received) = Received::decode(&bytes) else { continue };
        for (_, answer) in horizon.receive(NodeId([peer; 16]), &received, Hlc::at(1)) {
            Received::decode(&answer).expect("our own bytes");
        }
        horizon.stored();
    }
});
