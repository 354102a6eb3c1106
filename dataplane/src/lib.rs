//! The data plane: sessions, routing and delivery, one shard per core.
//!
//! ```text
//! bytes ▶ io ▶ shard ▶ session ▶ broker | dealer ▶ session ▶ io ▶ bytes
//!                │ claims (feed)            ▲ snapshots (feed)
//! ```
//! Only `io` uses io-uring and the async runtime. A [`shard::Shard`] does no IO: it takes input and the time,
//! and returns outputs. Shards share no state; they exchange [`mesh`] batches.

pub mod auth;
pub mod boot;
pub mod cpus;
pub mod feed;
pub mod io;
mod machine;
pub mod mesh;
mod orders;
mod reload;
pub mod secrets;
pub mod shard;
pub mod uplink;
pub mod usage;

pub use boot::run;
