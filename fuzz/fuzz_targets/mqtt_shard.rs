//! Feeds MQTT bytes to the shards of one or two nodes.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    rig::mqtt::script::run(bytes);
});
