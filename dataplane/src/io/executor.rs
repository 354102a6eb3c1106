//! Creates the glommio executor in which a shard's driver runs.

use crate::io::tasks::PREEMPT_TIMER;
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use rustix::thread::{CpuSet, sched_setaffinity};
use std::io;
use std::os::fd::RawFd;
use std::path::Path;

/// Entries of each of the executor's three rings, which carry only its timers.
pub const RING_ENTRIES: u32 = 32;
/// The least memory that glommio takes for file IO, which shards do not use.
const IO_MEMORY_BYTES: usize = 64 << 10;

/// Pins the calling thread to `cpu` and creates an executor on it.
///
/// # Errors
/// The thread may not run on that CPU, or the kernel refuses a ring.
pub fn start(name: &str, cpu: u32) -> io::Result<LocalExecutor> {
    // glommio's own placement reads the topology from sysfs, and panics where a package id is -1.
    let mut cpus = CpuSet::new();
    // The kernel refuses an empty set.
    if (cpu as usize) < CpuSet::MAX_CPU {
        cpus.set(cpu as usize);
    }
    sched_setaffinity(None, &cpus)?;
    let executor = LocalExecutorBuilder::new(Placement::Unbound)
        .name(name)
        .io_memory(IO_MEMORY_BYTES)
        .ring_depth(RING_ENTRIES as usize)
        .preempt_timer(PREEMPT_TIMER)
        .make()?;
    Ok(executor)
}

/// Unregisters the file buffers of all executors; their direct file IO fails from then on.
///
/// glommio always registers that buffer with each of its three rings. The kernel charges a whole huge page as
/// locked memory each time, 6 MiB for one shard. glommio does not expose its rings, so this tries all rings
/// of the process. The shards' own have no such buffers, and refuse.
pub fn release_file_buffers() {
    const UNREGISTER_BUFFERS: u32 = 1;
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let is_ring = |path: &Path| path.read_link().is_ok_and(|to| to == Path::new("anon_inode:[io_uring]"));
    for entry in entries.filter(|entry| is_ring(&entry.path())) {
        let Ok(fd) = entry.file_name().to_string_lossy().parse::<RawFd>() else { continue };
        // SAFETY: the call has no pointer argument, and changes nothing but the registered buffers of a ring.
        unsafe { libc::syscall(libc::SYS_io_uring_register, fd, UNREGISTER_BUFFERS, 0usize, 0u32) };
    }
}
