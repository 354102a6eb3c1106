//! Administration over HTTP and the console, on real nodes.

mod administration;
mod browser;
mod dashboards;
mod document;
mod live;
mod messages;
mod mistakes;
mod pages;
mod partitions;
mod searches;
mod specifications;
mod stored;
mod traces;
mod traffic;
