//! Delivers a payload to every node: Plumtree (Leitão, Pereira, Rodrigues: "Epidemic Broadcast Trees", 2007)
//! with fixes for known gaps of its implementations. Sans-IO.
//!
//! ```text
//! send ─▶ Gossip to eager peers ─▶ first copy: deliver, Gossip on, Ack │ second copy: Prune
//!      └▶ Ihave to lazy peers, in batches ─▶ unknown after a while: Graft to one who announced it ─▶ Gossip
//! ```
//! One tree serves all senders. In clusters of a few nodes a sender pushes to everybody and receivers only
//! announce, which saves the copies a tree would prune.
//!
//! A payload pushed or announced to a peer is *outstanding* until a message of the peer shows that it has it.
//! After a tick it is announced again, so a lost push only causes a delay. When a limit is hit (too much
//! outstanding, too many failed grafts, a payload that left the cache) the peer is *owed* an exchange of
//! objects, which runs immediately.
//!
//! Invariants: a payload is delivered once while its id is in the cache; its id is the keyed hash of its
//! bytes; caches, batches and tables are bounded; a new peer adds one edge and resets nothing.

mod cache;
pub mod message;
mod missing;
mod peer;
mod tree;

#[cfg(test)]
mod tests;

pub use message::{Id, IdKey, Message};
pub use missing::MISSING_MAX;
pub use tree::{Broadcast, Counts, Output, Settings};
