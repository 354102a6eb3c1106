//! The API gateway and the bridge, on real nodes.

mod logins;
mod specs;
#[path = "../support/mod.rs"]
mod support;

mod bridge;
