//! The persistent MQTT sessions of release 0.1.0, as a machine without IO. A node uses it while its cluster
//! has a node of that release, and then [exports](export) its records to the partitions. A release that no
//! longer upgrades from 0.1.0 can delete this crate.
//!
//! All state lives in mailboxes. A mailbox has one owner node, at most one copy, and an entry in the
//! directory that every node keeps. It holds the queue of a session, and the messages that the session has
//! published and their receivers have not yet taken.
//!
//! ```text
//! shard ─ deposit ▶ publisher's mailbox ─ offer ▶ subscriber's mailbox ─ deliver ▶ shard
//!                     └▶ copy        ◀─── taken ───  └▶ copy
//! ```
//! Invariants: nothing leaves the node before all earlier changes are on its disk. Nothing leaves a mailbox
//! before its copy has its changes and the linked nodes have its entry. Only the owner changes a mailbox.

mod contents;
mod directory;
mod export;
mod machine;
mod mailbox;
mod peers;
mod record;
mod shards;
mod store;
mod wire;

pub use export::export;
pub use machine::Inbox;

/// One transaction: keys with their new values. None deletes.
pub type Write = Vec<(Vec<u8>, Option<Vec<u8>>)>;
