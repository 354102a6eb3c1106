//! Names, locks, groups and stores, on real nodes.

mod calls;
#[allow(dead_code)]
#[path = "../console/endpoint.rs"]
mod endpoint;
mod fixture;
mod locks;
mod names;
mod operators;
#[path = "../support/mod.rs"]
mod support;
