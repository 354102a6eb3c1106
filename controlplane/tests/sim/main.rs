//! The control plane's machines without IO, under seeded faults.

mod cluster;
mod consensus;
mod replica;
