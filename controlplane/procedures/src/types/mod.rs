//! The results of procedures, and the documents that they take. `/openapi.json` shows their doc comments.

mod bans;
mod cluster;
mod coordination;
mod messages;
mod node;
mod partitions;
mod realms;
mod security;
mod sessions;
mod status;
mod traffic;

pub use crate::json::{Object, Raw};
pub use bans::*;
pub use cluster::*;
pub use coordination::*;
pub use messages::*;
pub use node::*;
pub use partitions::*;
pub use realms::*;
pub use security::*;
pub use sessions::*;
pub use status::*;
pub use traffic::*;
