//! Persistent MQTT sessions on Raft partitions, as machines without IO.
//!
//! ```text
//! shard ─ deposit ▶ gateway ─ command ▶ the partition of each subscriber ─ event ▶ gateway ─ deliver ▶ shard
//! ```
//! A session lives in the partition of its key ([`Partition`]), wherever its client connects. Each node's
//! [`Gateway`] speaks for its shards, and knows only which partitions want which topics.
//!
//! Invariants: a shard gets no answer before a majority has flushed its request. Every command can be
//! repeated without effect, so a gateway repeats all unanswered ones after any break.

mod command;
mod event;
mod gateway;
pub mod import;
mod state;
mod values;

pub use gateway::{Answer, Gateway, Presence};
pub use state::Partition;
pub use values::{Counters, Listed, Queue, QueuePage, Queued, Settings, Status, WhenFull, ms};
