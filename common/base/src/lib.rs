//! Values and pure functions that every part needs: ids, URIs, patterns, limits, times, deadlines.
//!
//! No IO, clock, thread or store: everything takes its input as arguments.

pub mod backoff;
pub mod binary;
pub mod compact;
pub mod deadlines;
pub mod hex;
pub mod ids;
mod labels;
pub mod leaky_bucket;
pub mod limits;
pub mod log_limiter;
pub mod pattern;
pub mod pipe;
pub mod text;
pub mod time;
pub mod uri;
