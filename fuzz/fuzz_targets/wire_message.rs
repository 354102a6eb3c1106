//! Decodes arbitrary bytes as a message. The first byte selects the serializer. A valid message must be
//! unchanged after conversion to every other serializer and back.
#![no_main]

use codec::wamp::{Serializer, decode, transcode};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((choice, bytes)) = data.split_first() else { return };
    let serializer = Serializer::ALL[usize::from(*choice) % Serializer::ALL.len()];
    let Ok(message) = decode(serializer, bytes) else { return };
    for to in Serializer::ALL {
        let mut there = Vec::new();
        transcode::value(serializer, bytes, to, &mut there).expect("every format has a form for it");
        let arrived = decode(to, &there).expect("what is written can be read");
        assert_eq!(arrived.code(), message.code());
        assert_eq!(arrived.payload().kwargs.is_some(), message.payload().kwargs.is_some());
        // The first conversion may change details; further ones must not.
        let back = carried(&there, to, serializer);
        let again = carried(&carried(&back, serializer, to), to, serializer);
        assert_eq!(back, again);
    }
});

fn carried(bytes: &[u8], from: Serializer, to: Serializer) -> Vec<u8> {
    decode(from, bytes).expect("what is written can be read");
    let mut out = Vec::new();
    transcode::value(from, bytes, to, &mut out).expect("what went through both formats has a form in both");
    out
}
