//! Reads any bytes as an MQTT packet of each version. One that passes must survive being written and read.
#![no_main]

#[path = "../../tests/mqtt/codec/laws.rs"]
mod laws;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for version in codec::mqtt::Version::ALL {
        laws::check(bytes, version);
    }
});
