//! The process of the data plane: it starts one shard per core and does their IO.
//!
//! ```text
//! bytes ▶ io ▶ shard ▶ session ▶ broker | dealer ▶ session ▶ io ▶ bytes
//!                │ claims (feed)            ▲ snapshots (feed)
//! ```
//! Only `io` uses io-uring and the async runtime. A [`shard::Shard`] does no IO: it takes input and the time,
//! and returns outputs. Shards share no state; they exchange [`router::mesh`] batches.

pub mod boot;
pub mod cpus;
pub mod io;
mod reload;
pub mod uplink;

pub use boot::run;
