//! Administration over HTTP and the console, on real nodes.

#[path = "../support/mod.rs"]
mod support;

mod administration;
mod document;
mod endpoint;
mod specifications;
