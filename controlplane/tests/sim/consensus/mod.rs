//! The Raft group and its services as machines: by hand, and from seeds.

mod crdt;
mod groups;
mod names;
mod raft_core;
mod services;
mod whole;
