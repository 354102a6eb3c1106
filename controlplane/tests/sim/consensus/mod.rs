//! The Raft group and its services as machines: by hand, and from seeds.

mod crdt;
mod groups;
mod names;
mod raft_group;
mod services;
mod whole;
