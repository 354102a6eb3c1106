//! Fits the shards' rings into the limit of locked memory (`ulimit -l`).
//!
//! Linux 6.14 to 7.2 charge every ring to that limit, unless the process has `CAP_IPC_LOCK`. All processes of
//! a user share it. The node asks the kernel by trial instead of by version, because distributions backport.

use crate::io::ring::{COMPLETIONS_PER_ENTRY, Ring};
use model::config::Io;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::time::{Duration, Instant};

/// The size of the shards' rings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RingSize {
    pub entries: u32,
    /// Whether the rings count as locked memory.
    pub is_charged: bool,
}

/// The limit is too low even for the smallest rings.
#[derive(Debug, thiserror::Error)]
#[error(
    "{shards} shards need {} KiB of locked memory, but the limit (RLIMIT_MEMLOCK) is {} KiB, of which this \
     user's other processes hold {} KiB; {REMEDY}, or name fewer CPUs in `cores`",
    needed >> 10, limit >> 10, used >> 10
)]
pub struct MemlockError {
    shards: usize,
    needed: u64,
    limit: u64,
    used: u64,
}

/// Raises the soft limit to the hard one, and chooses the size of the rings.
///
/// It changes the limit for a moment, so no other thread may create a ring meanwhile.
///
/// # Errors
/// Not even the smallest rings fit.
pub fn size_rings(io: &Io, shards: usize) -> Result<RingSize, MemlockError> {
    let hard = getrlimit(Resource::Memlock).maximum;
    set_soft_limit(hard);
    let unlimited = RingSize { entries: io.ring_entries, is_charged: false };
    let Some(limit) = hard else { return Ok(unlimited) };
    if limit < EXECUTOR_LIMIT_MIN {
        return Err(MemlockError { shards, needed: EXECUTOR_LIMIT_MIN, limit, used: 0 });
    }
    if ring_fits(0) {
        return Ok(unlimited);
    }
    let needs = Needs { shards, buffers: io.receive_buffers, page_bytes: rustix::param::page_size() as u64 };
    let deadline = Instant::now() + RELEASE_WAIT;
    loop {
        let used = used_bytes(limit);
        match needs.entries_within(limit - used, io.ring_entries) {
            Some(entries) => {
                if entries < io.ring_entries {
                    tracing::warn!(
                        limit_kib = limit >> 10,
                        "rings have {entries} entries instead of {} (io.ring_entries), to fit the limit of \
                         locked memory; for the full size, {REMEDY}",
                        io.ring_entries
                    );
                }
                return Ok(RingSize { entries, is_charged: true });
            }
            None if Instant::now() < deadline => std::thread::sleep(RELEASE_WAIT / 20),
            None => return Err(MemlockError { shards, needed: needs.bytes(ENTRIES_MIN), limit, used }),
        }
    }
}

/// The inputs for the size of the rings of a data plane.
struct Needs {
    shards: usize,
    buffers: u32,
    page_bytes: u64,
}

impl Needs {
    /// The largest size up to `wanted` that takes half of `free` bytes. The other half is for the user's
    /// other programs, such as a second node. Only the smallest rings may take all.
    fn entries_within(&self, free: u64, wanted: u32) -> Option<u32> {
        let mut sizes = std::iter::successors(Some(wanted), |entries| Some(entries / 2));
        let entries = sizes.find(|entries| *entries <= ENTRIES_MIN || self.bytes(*entries) <= free / 2)?;
        (self.bytes(entries) <= free).then_some(entries)
    }

    fn bytes(&self, entries: u32) -> u64 {
        let own = self.ring_bytes(entries, COMPLETIONS_PER_ENTRY) + self.pages(u64::from(self.buffers) * 16);
        let executor = 3 * self.ring_bytes(super::executor::RING_ENTRIES, 2);
        self.shards as u64 * (own + executor) + self.pages(TRIAL_BYTES)
    }

    /// The two mappings of io_uring_setup(2): submission entries, and the header with completions and
    /// indexes.
    fn ring_bytes(&self, entries: u32, completions_per_entry: u32) -> u64 {
        let (entries, completions) = (u64::from(entries), u64::from(entries * completions_per_entry));
        self.pages(entries * 64) + self.pages(RING_HEADER_BYTES + completions * 16 + entries * 4)
    }

    fn pages(&self, bytes: u64) -> u64 {
        bytes.next_multiple_of(self.page_bytes)
    }
}

/// The locked memory of this user, to within [`STEP_BYTES`]. The kernel shows it nowhere, so this searches
/// for the highest limit that refuses a small ring.
fn used_bytes(limit: u64) -> u64 {
    let (mut refused, mut accepted) = (0, limit);
    while accepted - refused > STEP_BYTES {
        let middle = refused + (accepted - refused) / 2;
        if ring_fits(middle) { accepted = middle } else { refused = middle }
    }
    refused
}

/// Whether the kernel makes a small ring under this limit. Errors other than a lack of memory are left to
/// [`super::probe`].
fn ring_fits(limit: u64) -> bool {
    let before = getrlimit(Resource::Memlock).current;
    set_soft_limit(Some(limit));
    let ring = Ring::new(1);
    set_soft_limit(before);
    ring.err().and_then(|error| error.raw_os_error()) != Some(libc::ENOMEM)
}

fn set_soft_limit(current: Option<u64>) {
    let limit = Rlimit { current, ..getrlimit(Resource::Memlock) };
    // A sandbox may forbid this. The rings then get the configured size, and fail with their own error.
    if let Err(error) = setrlimit(Resource::Memlock, limit) {
        tracing::debug!(%error, "could not set the limit of locked memory");
    }
}

/// How to raise the limit, as part of a sentence.
pub const REMEDY: &str = "raise the limit: `sudo prlimit --memlock=unlimited --pid $$` in the shell that \
                          starts the node, `LimitMEMLOCK=infinity` in a systemd unit, \
                          `--ulimit memlock=-1` for a container";
/// glommio 0.9 does not start below this limit, whoever runs it.
const EXECUTOR_LIMIT_MIN: u64 = 512 << 10;
/// The least `io.ring_entries`.
const ENTRIES_MIN: u32 = 64;
/// An upper bound for the kernel's `struct io_rings`.
const RING_HEADER_BYTES: u64 = 1_024;
const STEP_BYTES: u64 = 32 << 10;
/// Reserved for the error of [`used_bytes`], and for the rings of the trials here and in [`super::probe`].
const TRIAL_BYTES: u64 = 128 << 10;
/// The kernel frees the rings of a data plane a moment after it has ended.
const RELEASE_WAIT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_LIMIT: u64 = 8 << 20;

    fn needs(shards: usize) -> Needs {
        Needs { shards, buffers: 256, page_bytes: 4_096 }
    }

    #[test]
    fn every_number_of_shards_fits_the_default_limit() {
        for shards in 1..=base::ids::SHARDS_MAX {
            let entries = needs(shards).entries_within(DEFAULT_LIMIT, 4_096).expect("they fit");
            assert!(entries >= ENTRIES_MIN && needs(shards).bytes(entries) <= DEFAULT_LIMIT);
        }
    }

    #[test]
    fn rings_shrink_only_as_far_as_they_must() {
        let sizes = [4, 8, 24, 64].map(|shards| needs(shards).entries_within(DEFAULT_LIMIT, 4_096));
        assert_eq!(sizes, [4_096, 2_048, 1_024, 128].map(Some));
    }

    #[test]
    fn three_nodes_of_one_user_fit_together() {
        let mut free = DEFAULT_LIMIT;
        for _ in 0..3 {
            free -= needs(32).bytes(needs(32).entries_within(free, 4_096).expect("it fits"));
        }
    }

    #[test]
    fn too_little_room_is_refused() {
        assert_eq!(needs(64).entries_within(1 << 20, 4_096), None);
    }
}
