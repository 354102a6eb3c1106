//! Packets of the link: decoding arbitrary bytes never panics, and accepted packets survive a round trip.

#![no_main]

use libfuzzer_sys::fuzz_target;
use model::uplink::{Decoder, Down, Up};

fuzz_target!(|packet: &[u8]| {
    if let Ok(frame) = Up::decode(packet) {
        assert_eq!(Up::decode(&frame.encode()).as_ref(), Ok(&frame));
        let _ = Decoder::default().up(frame);
    }
    if let Ok(frame) = Down::decode(packet) {
        assert_eq!(Down::decode(&frame.encode()).as_ref(), Ok(&frame));
        let _ = Decoder::default().down(frame);
    }
});
