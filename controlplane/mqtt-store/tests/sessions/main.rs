//! Whole clusters on one thread: gateways and partitions, with simulated shards, links, disks and clocks.
//!
//! `SEEDS=7..8` replays one run of `faults`, and `SEEDS=0..1000` hunts.

mod client;
mod cluster;
mod faults;
mod format;
mod legacy;
mod node;
mod placement;
mod roles;
mod rules;
mod scale;
mod script;
mod shard;
