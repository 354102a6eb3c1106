//! This node's part in the cluster: membership, links, broadcast, claims and exchanges, composed by the
//! [`Coordinator`]. Sans-IO.
//!
//! ```text
//! members, peer up/down, frames ─▶┐                      ┌─▶ frames to peers
//! puts, results of the store ─────▶ coordinator ─────────┼─▶ work for the store ─▶ (stored)
//! this node's routes ────────────▶┘  ├ broadcast         └─▶ realms, routes, peers, revocations for the node
//!                                    ├ claims
//!                                    ├ exchanges: with whom and when
//!                                    └ joining: from the start to ready
//! ```
//! Invariants: an object is stored before it is broadcast or put in force here; answers of the store are
//! handled in the order of the requests; this node runs one exchange of its own at a time, and a bounded
//! number for others; work that waits for the store is bounded by [`STORE_TASKS_MAX`]; every wait has a time
//! limit.

pub mod broadcast;
mod budget;
mod clocks;
pub mod coordinator;
pub mod discovery;
mod exchanges;
mod joining;
pub mod links;
mod members;
mod output;
mod partitions;
mod reachability;
pub mod routes;
pub mod status;
pub mod swim;

#[cfg(test)]
mod tests;

pub use clocks::Clocks;
pub use coordinator::{Coordinator, STORE_TASKS_MAX, Settings};
pub use exchanges::{Abort, Exchanges};
pub use joining::{JOIN_MAX, Joining, Waiting};
pub use output::{Notice, Output};
pub use status::{BroadcastStatus, ClaimsStatus, ClusterStatus, ExchangeStatus, MemberStatus, ObjectsStatus};
