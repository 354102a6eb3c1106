//! Names, locks, groups and stores, on real nodes.

mod fixture;
#[path = "../support/mod.rs"]
mod support;
