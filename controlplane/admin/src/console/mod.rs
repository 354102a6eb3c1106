//! The console: a page for operators, and the sources of its data.
//!
//! ```text
//! shards' reports ─▶ history ─┬▶ events ─▶ GET /console/events ─┬▶ page
//! surveys ─┬───────▶ nodes ───┘                                 │
//!          └───────▶ lists ─────────────▶ GET /console/… ───────┘
//! ```
//! Only the history is kept up while nobody looks. Each event is made once for all viewers. The page changes
//! things through `POST /call`, so it has the permissions and the audit log of every other client.

pub(super) mod events;
mod history;
pub(super) mod lists;
mod nodes;
pub(super) mod page;
mod surveys;
pub(super) mod trace;
pub(super) mod traffic;
mod troubles;
