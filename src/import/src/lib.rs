//! Turns the files of other brokers into realms, users and grants. Pure.
//!
//! Invariants: the result allows nothing that the source did not; what is left out has a [`Note`] with its
//! place; no note or error quotes a secret.

pub mod crossbar;
pub mod mosquitto;
mod plan;
mod yaml;

pub use plan::{Error, File, Note, Plan, Realm};
