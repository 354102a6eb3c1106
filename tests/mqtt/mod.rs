//! MQTT clients on real nodes.

mod bans;
mod confirmed;
mod connections;
mod endings;
pub mod fixture;
mod fleets;
mod flow;
mod load;
mod logins;
mod namespace;
mod operations;
mod permissions;
mod persistent;
mod presence;
mod requests;
mod retained;
mod shared;
mod takeover;
