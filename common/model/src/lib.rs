//! The values that both planes share: configuration, realms, security, snapshots, and the frames between
//! planes and between nodes.
//!
//! No IO, clock, thread or store: everything takes its input as arguments.

pub mod config;
pub mod coordination;
pub mod features;
pub mod history;
pub mod inbox;
pub mod keys;
pub mod mark;
pub mod metrics;
pub mod names;
pub mod noise;
pub mod process;
pub mod realm;
pub mod relay;
pub mod resume;
pub mod roles;
pub mod rules;
pub mod security;
pub mod share;
pub mod snapshot;
pub mod tls;
pub mod uplink;
