//! The API gateway and the bridge, on real nodes.

#[path = "../support/mod.rs"]
mod support;
