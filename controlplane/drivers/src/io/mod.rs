//! Sockets, files, child processes and the driver task. They move bytes; protocol rules live elsewhere.

pub mod bridge;
pub mod builder;
pub mod calls;
pub mod child;
pub mod cluster_events;
pub mod coordination;
pub mod disk;
pub mod driver;
pub mod fetch;
pub mod front;
pub mod inbox;
pub mod issuers;
pub mod links;
mod listeners;
mod log;
pub mod membership;
pub mod memfd;
mod news;
pub mod packet;
pub mod placement;
pub mod ports;
pub mod proc;
pub mod profiles;
mod store_tasks;
pub mod swim;
mod timer;
pub mod uplink;
