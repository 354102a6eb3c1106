//! Shared by the benchmarks: shards without a kernel, client messages, and measuring.
#![allow(dead_code, reason = "each bench uses its own part")]

pub mod cpu_time;
mod shards;

#[path = "../../src/allocator.rs"]
mod allocator;
pub use allocator::start_background_thread;
pub use shards::*;
