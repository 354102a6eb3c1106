//! Real nodes on loopback, as clients and operators see them. `cargo test --test nodes mqtt::` runs one area.
//!
//! `cluster/` and `tidy.rs` are executables of their own. `testkit/`, `rig/` and `history/` are libraries.

mod admin;
mod basic;
mod cluster_smoke;
mod command_line;
mod commands;
mod conformance;
mod console;
mod coordination;
mod documents;
mod gateway;
mod hostile;
mod http;
mod identity;
mod imports;
mod kills;
mod limits;
mod listeners;
mod loadgen;
mod membership;
mod meta;
mod mqtt;
mod operations;
mod relay;
mod releases;
mod restarts;
mod resumption;
mod retained;
mod roles;
mod rules;
mod tls;
mod traffic;
mod websocket;
