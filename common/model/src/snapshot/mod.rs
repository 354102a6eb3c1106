//! The immutable routing table that the control plane publishes: built here, checked here, read here.
//!
//! ```text
//! Source ─ build ─▶ bytes ─ memfd, mmap ─▶ check ─▶ Snapshot ─ lookup ─▶ routes
//! ```
//! Invariants: equal sources and seeds give equal bytes; nothing is read from bytes that `check` has not
//! accepted; look-ups allocate nothing, and cost what [`base::pattern`] says, however many routes there are.

mod build;
mod check;
mod layout;
mod lookup;
mod source;
mod view;

pub use crate::realm::{Realm, RealmView};
pub use crate::rules::Anonymous;
pub use build::{RouteRef, build, build_sorted};
pub use check::SnapshotError;
pub use source::{Delta, NodeShare, Route, Source};
pub use view::{NodeList, RouteView, Snapshot};

#[cfg(test)]
mod tests;
