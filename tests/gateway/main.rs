//! The API gateway and the bridge, on real nodes.

mod logins;
#[path = "../support/mod.rs"]
mod support;
