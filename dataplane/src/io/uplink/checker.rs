//! A thread that maps and checks snapshots for the uplink thread, and frees those that no shard uses any
//! more.
//!
//! Both take long with a million routes and would delay other frames. The uplink thread checks snapshots
//! smaller than [`CHECKED_HERE_BYTES`] itself, which is faster than switching threads. The thread runs at a
//! lower priority because it may share its CPU with a shard.

use super::map_snapshot;
use crate::io::Waker;
use base::ids::SnapshotVersion;
use crossbeam_channel::{Receiver, Sender, bounded};
use model::uplink::UplinkId;
use shard::feed::SharedSnapshot;
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

pub(super) struct Check {
    pub connection: UplinkId,
    pub version: SnapshotVersion,
    pub descriptor: OwnedFd,
    pub bytes: u64,
}

/// A checked snapshot, or why it is not valid.
pub(super) struct Checked {
    pub connection: UplinkId,
    pub version: SnapshotVersion,
    pub result: Result<SharedSnapshot, String>,
}

enum Work {
    Check(Check),
    Drop(SharedSnapshot),
}

pub(super) struct Checker {
    work: Sender<Work>,
    done: Receiver<Checked>,
    is_busy: bool,
    next: VecDeque<Check>,
    /// Snapshots given to the shards, newest last. They stay here until this thread can free them: freeing a
    /// large one would stop a shard for some milliseconds.
    pub published: Vec<SharedSnapshot>,
}

impl Checker {
    /// `waker` is used after each check.
    pub fn start(waker: Waker) -> io::Result<Self> {
        let (work, work_receiver) = bounded(WORK_MAX);
        let (done_sender, done) = bounded(1);
        std::thread::Builder::new().name("snapshots".to_owned()).spawn(move || {
            crate::cpus::lower_priority(NICE, "the thread that checks snapshots");
            for work in work_receiver {
                match work {
                    Work::Drop(snapshot) => drop(snapshot),
                    Work::Check(Check { connection, version, descriptor, bytes }) => {
                        let result = map_snapshot(&descriptor, bytes);
                        if done_sender.send(Checked { connection, version, result }).is_err() {
                            return;
                        }
                        waker.wake();
                    }
                }
            }
        })?;
        Ok(Self { work, done, is_busy: false, next: VecDeque::new(), published: Vec::new() })
    }

    /// Queues a check. A control plane waits for the answer before it sends the next snapshot, so if the
    /// queue is full, the oldest ones are from connections that are closed.
    pub fn check(&mut self, check: Check) {
        self.next.push_back(check);
        if self.next.len() > CHECKS_MAX {
            self.next.pop_front();
        }
        self.start_next();
    }

    /// The next finished check.
    pub fn checked(&mut self) -> Option<Checked> {
        let checked = self.done.try_recv().ok()?;
        self.is_busy = false;
        self.start_next();
        Some(checked)
    }

    fn start_next(&mut self) {
        if !self.is_busy
            && let Some(check) = self.next.pop_front()
        {
            // The channel has room: it holds at most one check and one snapshot to free.
            self.is_busy = self.work.try_send(Work::Check(check)).is_ok();
        }
    }

    /// Frees an old snapshot that no shard uses.
    pub fn free_unused(&mut self) {
        let Some(old) = self.published.len().checked_sub(1).filter(|_| self.work.is_empty()) else { return };
        let unused = |snapshot: &SharedSnapshot| Arc::strong_count(snapshot) == 1;
        if let Some(at) = self.published[..old].iter().position(unused) {
            let snapshot = self.published.remove(at);
            // The channel has room, as above.
            let _ = self.work.try_send(Work::Drop(snapshot));
        }
    }
}

/// The uplink thread checks smaller snapshots itself; this is about a thousand routes.
pub(super) const CHECKED_HERE_BYTES: u64 = 256 * 1_024;
const CHECKS_MAX: usize = 4;
/// Capacity of the channel: one check and one snapshot to free.
const WORK_MAX: usize = 2;
/// Nice value of the thread. On a shared CPU it gets a third of a shard's share.
const NICE: i32 = 5;
