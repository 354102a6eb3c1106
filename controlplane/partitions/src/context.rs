//! What all replicas of a node share during a turn, on any thread.

use crate::log::{Disk, Log};
use crate::peers::Peers;
use crate::values::Settings;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

pub type SharedLog = Log<Box<dyn Disk + Send>>;

#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub now: Instant,
    pub wall_ms: u64,
    /// The time of the next heartbeats, which all leaders send together.
    pub beat_at: Instant,
    pub settings: &'a Settings,
    pub peers: &'a Peers,
    pub log: &'a Mutex<SharedLog>,
}

impl<'a> Context<'a> {
    pub fn log(&self) -> MutexGuard<'a, SharedLog> {
        self.log.lock().expect("a panic ends the process")
    }

    /// Whether the log takes further entries.
    pub fn can_write(&self) -> bool {
        !self.peers.own.is_disk_failing && self.log().unflushed_bytes() < UNFLUSHED_BYTES_MAX
    }
}

const UNFLUSHED_BYTES_MAX: usize = 64 << 20;
