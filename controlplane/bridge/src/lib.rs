//! The bridge: the process that sends HTTP requests for a node.
//!
//! ```text
//!                                  ┌ callee ─▶ forward, service, collector ┐
//! data plane ◀─ sessions by socket ┤                                       ├▶ client ─▶ reach ─▶ servers
//!                                  └ subscriber ─▶ webhook ────────────────┘
//! control plane ─ control socket ─▶ process          └▶ failed (files)
//! ```
//! Invariants: each service, each webhook and the upstreams of each realm have their own session, so none
//! holds up another. Every connection to a server is made by `reach`. No secret, path or query is logged.

mod callee;
mod client;
mod collector;
mod failed;
mod forward;
mod headers;
pub mod plan;
pub mod process;
mod receiver;
mod secrets;
mod service;
mod session;
mod subscriber;
mod token;
mod webhook;
