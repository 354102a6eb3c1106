//! The router of one shard: it matches publications with subscribers and calls with callees, on this shard,
//! on the other shards of the node and on other nodes.
//!
//! ```text
//! front end ─▶ broker | dealer | meta ─▶ Clients (this shard) | mesh (other shards) | relay (other nodes)
//! ```
//! It knows no client connection and no login. It reaches sessions by slot, through [`context::Clients`] and
//! [`sessions::SessionTable`], and does no IO.

pub mod broker;
pub mod context;
pub mod coordination;
pub mod dealer;
mod dispatch;
pub mod env;
pub mod error;
pub mod jobs;
pub mod locks;
pub mod mesh;
pub mod meta;
pub mod relay;
pub mod rights;
pub mod routes;
pub mod rules;
pub mod sessions;
pub mod spans;
pub mod uplink;
pub mod values;

pub use dispatch::Router;
pub use dispatch::bursts::Gathered;
