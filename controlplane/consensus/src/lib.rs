//! A bounded Raft group that replicates any [`StateMachine`]. Sans-IO; it knows no lock, name or key.
//!
//! Invariants: nothing is acknowledged before its flush; a proposal is applied at most once; members change
//! one at a time; a vote belongs to a *member id*, and a node that loses any of its log discards that id.
//! ```text
//! propose, read ─▶ requests ─▶ a member ─▶ the leader ─▶ engine ─▶ disk ─▶ ledger ─▶ StateMachine
//! members, links ─▶ peers ─▶ bootstrap (no group yet) | reconciler (on the leader) ─▶ roster
//! ```

mod applied;
mod bootstrap;
mod context;
mod disk;
mod election;
pub mod engine;
mod leadership;
mod ledger;
mod machine;
mod peers;
mod reconciler;
mod replica;
mod requests;
mod roster;
mod snapshots;
mod status;
mod values;
mod wire;

pub use machine::Consensus;
pub use status::{Counters, MemberStatus, Role, Status};
pub use values::{
    ANSWER_BYTES_MAX, BadSnapshot, COMMAND_BYTES_MAX, Failure, Operation, Output, REQUESTS_MAX, Read,
    SNAPSHOT_BYTES_MAX, Settings, StateMachine, Stored, Write,
};
