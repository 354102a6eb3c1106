//! The parts of Raft partitions that know no state machine: the log that all replicas of a node share, and
//! the balancer that places replicas and leaders.

pub mod balancer;
pub mod log;
