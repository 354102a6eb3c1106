//! Names, locks, groups and stores, on real nodes.

mod calls;
mod crdt;
mod fixture;
mod groups;
mod locks;
mod names;
mod operations;
mod operators;
mod stores;
