//! Objects that are replicated to all nodes: their history, storage and exchange.

pub mod api;
pub mod catalog;
pub mod conflict;
pub mod db;
pub mod document;
pub mod dvvset;
pub mod entries;
pub mod entry;
pub mod hlc;
pub mod lock;
pub mod realm;
pub mod record;
pub mod replica;
pub mod retained;
pub mod retained_object;
pub mod value;
