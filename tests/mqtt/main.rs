//! MQTT clients on real nodes.

#[path = "../support/mod.rs"]
mod support;

mod client;
mod operations;
mod pipes;

mod fixture;

mod flow;
mod names;
mod namespace;
mod permissions;
mod requests;
mod retained;
mod codec;
