//! TLS for clients, as state machines without IO.

pub(crate) mod client;
pub(crate) mod offload;
pub(crate) mod tickets;
