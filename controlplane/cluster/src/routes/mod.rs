//! Routes of this node and of others, and the snapshots for the data plane.

pub mod claims;
pub mod marks;
pub mod publisher;
pub mod registry;
pub mod remote;
pub mod snapshot;
pub mod table;
