//! Reads any bytes as an MQTT packet of each version. One that passes must survive being written and read.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for version in codec::mqtt::Version::ALL {
        rig::mqtt::laws::check(bytes, version);
    }
});
