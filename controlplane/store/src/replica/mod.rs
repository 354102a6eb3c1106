//! Replication of objects: comparison and exchange between nodes, and the collection of deletions. Sans-IO.
//!
//! ```text
//! put ─▶ hlc, dvvset ─▶ record ─▶ store: record and hash-tree sums in one transaction
//! exchange ◀─ message ─▶ exchange of another node; both sides work on `objects`, which the store implements
//! ```

pub mod announcement;
pub mod exchange;
pub mod hashtree;
pub mod horizon;
pub mod message;
pub mod objects;
