//! MQTT clients on real nodes.

mod confirmed;
mod connections;
mod endings;
pub mod fixture;
mod flow;
mod load;
mod logins;
mod namespace;
mod operations;
mod permissions;
mod persistent;
mod requests;
mod retained;
mod shared;
mod takeover;
