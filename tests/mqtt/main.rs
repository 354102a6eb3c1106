//! MQTT clients on real nodes.

#[path = "../support/mod.rs"]
mod support;

mod client;
mod operations;
mod pipes;

mod fixture;

mod codec;
mod flow;
mod fuzzed;
mod names;
mod namespace;
mod permissions;
mod requests;
mod retained;
#[allow(dead_code, unused_imports, reason = "the tests of WAMP use the rest")]
#[path = "../shard/rig/mod.rs"]
mod rig;
mod shared;
