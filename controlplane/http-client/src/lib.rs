//! The HTTP/1.1 client of the control plane, the bridge and the commands.
//!
//! ```text
//! reach ─▶ TcpStream ─▶ Connection, with or without Tls ─▶ Response ─▶ bounded body
//!                          └▶ Pool, until the next request
//! ```
//! It follows no redirect. Every step can be cancelled, so a caller bounds the time of its whole exchange.

mod connection;
mod pool;
pub mod reach;
mod tls;

pub use connection::{Body, BodyError, Connection, Request, Response, SendError, request};
pub use pool::{KeepAlive, Pool};
pub use tls::Tls;
