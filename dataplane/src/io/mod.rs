//! Sockets, rings and threads. Only this module uses glommio and io-uring.
//!
//! ```text
//! boot ▶ spawn ▶ driver (one thread per shard) ▶ turn ▶ shard
//!                  │ ring, buffers, conns, listen, mesh ▶ kernel
//! ```
//! It only moves bytes; [`shard`] interprets them.

mod buffers;
mod conns;
mod driver;
mod executor;
mod inherited;
pub mod keeper;
pub mod kernel_tls;
mod listen;
pub mod logins;
pub mod memlock;
mod mesh;
pub mod probe;
mod ring;
pub mod spawn;
pub mod tasks;
#[cfg(test)]
mod tests;
mod token;
mod turn;
pub mod uplink;
mod vectors;
mod vitals;
pub mod wake;

pub use inherited::Inherited;
pub use listen::{Place, is_free};
pub use probe::{Features, ProbeError};
pub use spawn::{Plan, Running, ShardHandle, SpawnError, spawn_machines, spawn_shards};
pub use turn::Accepting;
pub use wake::Waker;
