//! Raft partitions for any state [`Machine`]: many groups on a node, with one log and a balancer. Sans-IO,
//! but for reads of the log.
//!
//! ```text
//! key ─▶ slot ─▶ partition        client ─ Batch ─▶ leader ─▶ log, followers ─▶ Machine ─ events ─▶ client
//! ```
//! Invariants: nothing is applied before a majority has flushed it. Members change one at a time. A vote
//! belongs to a member id, and a node that loses any of a replica's log never uses that id again.

pub mod balancer;
mod context;
mod host;
mod ids;
pub mod log;
mod machine;
mod peers;
mod placement;
mod repairs;
mod replica;
mod snapshot;
mod stream;
mod values;
mod wire;

pub use host::{Backup, Partitions, Restore};
pub use ids::{PartitionId, SLOTS, Set, SetId};
pub use machine::{Batch, Entry, Machine, Payload};
pub use replica::{Leader, Read};
pub use values::{
    Counters, Event, Health, Intent, Member, Order, PartitionView, REPLICAS, ReplicaView, Settings, Tenants,
};
