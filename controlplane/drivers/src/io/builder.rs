//! Building of snapshots, on a thread that gives way to others.

use crate::io::memfd;
use cluster::routes::snapshot::SnapshotInput;
use rustix::process::setpriority_process;
use std::io;
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Lowers this thread's priority below that of the driver and the shards.
pub fn lower_priority() {
    if let Err(error) = setpriority_process(Some(rustix::thread::gettid()), NICE) {
        tracing::debug!(%error, "could not lower the priority of the thread that builds snapshots");
    }
}

/// A sealed memory file with the snapshot, and its length in bytes.
pub type Built = io::Result<(OwnedFd, u64)>;

pub fn build(input: &SnapshotInput, seed: u64) -> Built {
    let bytes = catch_unwind(AssertUnwindSafe(|| input.build(seed)))
        .map_err(|_| io::Error::other("the builder panicked; the panic is in the log"))?;
    let bytes = bytes.as_ref();
    Ok((memfd::sealed(bytes)?, bytes.len() as u64))
}

/// Niceness of the thread: about a third of a normal thread's share.
const NICE: i32 = 5;
