//! Feeds MQTT bytes to the shards of one or two nodes.
#![no_main]

#[path = "../../tests/shard/rig/mod.rs"]
#[allow(dead_code, reason = "the tests use more of it")]
mod rig;
#[path = "../../tests/mqtt/fuzzed/script.rs"]
mod script;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    script::run(bytes);
});
