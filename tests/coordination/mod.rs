//! Names, locks, groups and stores, on real nodes.

mod calls;
mod crdt;
#[allow(dead_code)]
#[path = "../console/endpoint.rs"]
mod endpoint;
mod fixture;
mod groups;
mod locks;
mod names;
mod operations;
mod operators;
mod stores;
#[path = "../support/mod.rs"]
mod support;
#[allow(dead_code)]
#[path = "../gateway/web.rs"]
mod web;
