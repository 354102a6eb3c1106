//! Names in four scopes: `signalbox.name.*`.
//!
//! Consistent and strong names are in the replicated [`table`]. Local and eventual ones belong to their
//! owner's node, and other nodes learn the eventual ones from marks. Look-ups read this node's copies.

mod directory;
pub mod service;
pub mod table;
pub mod values;
mod voter;
