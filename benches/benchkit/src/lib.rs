//! Shared by the benchmarks: servers and loads to put on them, bare relays to compare with, and CPU time.
//!
//! Shards without a kernel are in `rig::bench`.

pub mod bare;
pub mod cpu_time;
pub mod hub;
pub mod loads;
pub mod peers;
pub mod servers;
