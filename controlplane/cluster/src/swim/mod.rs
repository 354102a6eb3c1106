//! Membership: which nodes exist and which are alive. SWIM by the `foca` crate, with additions.
//!
//! ```text
//! datagram ─▶ seal (key, env, version) ─▶ replay ─▶ filter ─▶ foca ─▶ sends, timers ─▶ seal ─▶ datagram
//! link ─────┘                                                  └─▶ members    late pings ─▶ seal ─▶ link
//! ```
//! Added here: encryption and replay protection; a local health score that slows probing down; timers that
//! pause while the process is stalled; suspects are notified with the next packet; late pings are repeated
//! over TCP; leaving is distinct from being down; seeds are asked until a member is found. Sans-IO.
//!
//! Invariants: packets are authenticated before they are parsed; [`MEMBERS_MAX`] bounds the members, and with
//! them timers and windows; other nodes cannot change what this node knows of itself.

mod drop_reason;
mod fallback;
pub mod health;
pub mod identity;
pub mod machine;
mod member;
mod replay;
pub mod seal;
pub mod settings;
mod timers;

#[cfg(test)]
mod tests;

pub use drop_reason::DropReason;
pub use identity::{PARTITIONS_PROTOCOL, PROTOCOL};
pub use machine::{Counts, ForgetError, Output, SEEDS_MAX, Swim};
pub use member::{Change, MEMBERS_MAX, Member, State, View};
pub use settings::Settings;
