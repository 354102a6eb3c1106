//! MQTT clients on real nodes.

mod confirmed;
mod connections;
mod endings;
mod fixture;
mod flow;
mod lasting;
mod load;
mod logins;
mod namespace;
mod operations;
mod permissions;
mod requests;
mod retained;
mod shared;
mod takeover;
