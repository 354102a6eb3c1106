//! Names, locks, groups and stores, on real nodes.

#[path = "../support/mod.rs"]
mod support;
