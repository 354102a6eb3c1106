//! Inboxes of several nodes on one thread, with simulated shards, links and disks.
//!
//! `SEED=7` replays one run of `faults`; `SEEDS=1000` hunts.

mod client;
mod cluster;
mod departures;
mod faults;
mod format;
mod rules;
mod script;
mod shard;
