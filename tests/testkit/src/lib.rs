//! Real nodes and blocking clients for tests and benchmarks.

pub mod built;
pub mod client;
pub mod cluster;
pub mod console;
pub mod endpoint;
pub mod http;
pub mod mqtt;
pub mod nginx;
pub mod node;
pub mod numbered;
pub mod openapi;
pub mod planes;
pub mod tls;
pub mod web;

pub use client::{Client, Wire};
pub use node::{Node, Setup};

use std::time::{Duration, Instant};

/// How long anything may take before a test fails; generous, because machines are slow and busy.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Asks again and again until there is an answer.
///
/// # Panics
/// When there is none within [`PATIENCE`].
pub fn eventually<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    eventually_within(PATIENCE, what, ask)
}

/// Asks again and again until there is an answer.
///
/// # Panics
/// When there is none within `bound`.
pub fn eventually_within<T>(bound: Duration, what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + bound;
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(Instant::now() < until, "did not happen within {bound:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
