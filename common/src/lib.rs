//! Values and pure functions that both planes and the load generator need.
//!
//! No IO, no clock, no thread, no store lives here: everything takes its input as arguments.

pub mod api;
mod choice;
pub mod config;
pub mod coordination;
pub mod features;
pub mod history;
pub mod http;
pub mod ids;
pub mod inbox;
pub mod keys;
pub mod limits;
pub mod log_limiter;
pub mod mark;
pub mod metrics;
pub mod mqtt;
pub mod names;
pub mod noise;
pub mod pattern;
pub mod pipe;
pub mod process;
pub mod realm;
pub mod relay;
pub mod resume;
pub mod rules;
pub mod security;
pub mod share;
pub mod snapshot;
pub mod text;
pub mod time;
pub mod tls;
pub mod topics;
pub mod transport;
pub mod uplink;
pub mod uri;
pub mod wamp;
