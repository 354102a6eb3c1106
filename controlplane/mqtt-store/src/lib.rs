//! Persistent MQTT sessions, stored and forwarded, as a machine without IO.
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
mod machine;
mod mailbox;
mod peers;
mod record;
mod shards;
mod store;
mod values;
mod wire;

pub use machine::Inbox;
pub use values::{Counters, Listed, Queue, Settings, Status, WhenFull, Write};
