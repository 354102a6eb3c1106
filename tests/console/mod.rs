//! Administration over HTTP and the console, on real nodes.

#[path = "../support/mod.rs"]
mod support;

mod administration;
mod browser;
mod dashboards;
mod document;
mod endpoint;
mod live;
mod mistakes;
mod pages;
mod searches;
mod specifications;
mod stored;
mod traces;
