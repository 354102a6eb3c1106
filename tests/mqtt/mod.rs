//! MQTT clients on real nodes.

#[path = "../support/mod.rs"]
mod support;

#[allow(dead_code, unused_imports, reason = "the tests of WAMP use the rest")]
#[path = "../shard/rig/mod.rs"]
mod rig;

mod client;
mod operations;
mod pipes;

mod confirmed;
mod connections;
mod endings;
mod fixture;
mod load;

mod codec;
mod flow;
mod fuzzed;
mod lasting;
mod logins;
mod names;
mod namespace;
mod permissions;
mod requests;
mod retained;
mod rigged;
mod shared;
mod takeover;
