//! Links between control planes: one encrypted TCP connection for each pair of live nodes. Sans-IO.
//!
//! ```text
//! members ─▶ table: who dials, which connection counts ─▶ dial, admit, close, up, down
//! bytes ─▶ link: handshake (model::noise) ─▶ pieces ─▶ frames of channels, round-trip time ─▶ bytes
//! ```
//! Invariants: a peer must prove that it holds a key of the cluster before any frame is accepted; a node has
//! at most one link, and only while it is a live member; of two connections of one pair the one dialled later
//! wins; queues, buffers and waits are bounded.

mod channel;
pub mod detours;
pub mod hello;
pub mod link;
pub mod pieces;
mod refusal;
pub mod table;

pub use channel::{Channel, FRAME_BYTES_MAX};
pub use hello::Hello;
pub use link::{End, Event, Link, LinkConfig, READ_BYTES, READ_EARLY_BYTES};
pub use refusal::{DownReason, Refusal};
pub use table::Table;
