//! With `cores = "auto"`, limits the number of shards to the cgroup's CPU quota.
//!
//! More shards would block each other: once the quota of a period is used up, the kernel stops all threads of
//! the group.

use base::ids::SHARDS_MAX;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::OnceLock;

/// The CPUs for at most `shards_max` shards; `None` if that is all CPUs. Computed only once, because
/// later this process avoids the CPUs of the shards, which would look like a smaller quota.
pub fn shard_cpus(data_dir: &Path, shards_max: usize) -> Option<&'static [u32]> {
    static SHARD_CPUS: OnceLock<Option<Vec<u32>>> = OnceLock::new();
    let read = || {
        let allowed = dataplane::cpus::allowed().ok()?;
        // The smaller of the CPU affinity and the cgroup's CPU quota (version 1 or 2), rounded down.
        let cpus_max = std::thread::available_parallelism().ok()?.get().min(shards_max);
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let mut hasher = DefaultHasher::new();
        (host, data_dir).hash(&mut hasher);
        select(&allowed, cpus_max, hasher.finish())
    };
    SHARD_CPUS.get_or_init(read).as_deref()
}

/// Selects this many adjacent CPUs of `allowed`. `seed` differs between the nodes of a machine, so that they
/// do not all use the first CPUs.
fn select(allowed: &[u32], cpus_max: usize, seed: u64) -> Option<Vec<u32>> {
    if cpus_max == 0 || cpus_max >= allowed.len() {
        return None;
    }
    let groups = allowed.chunks_exact(cpus_max.min(SHARDS_MAX));
    let index = (seed % groups.len() as u64) as usize;
    groups.into_iter().nth(index).map(<[u32]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_limits_the_number_of_shards() {
        let allowed: Vec<u32> = (0..64).collect();
        assert_eq!(select(&allowed, 2, 0), Some(vec![0, 1]));
        assert_eq!(select(&allowed, 2, 37), Some(vec![10, 11]));
        assert_eq!(select(&allowed, 60, u64::MAX), Some((0..60).collect()));
        assert_eq!(select(&[3, 9], 1, 1), Some(vec![9]));
        let many: Vec<u32> = (0..300).collect();
        assert_eq!(select(&many, 299, 0).map(|cpus| cpus.len()), Some(SHARDS_MAX));
    }

    #[test]
    fn without_a_quota_every_cpu_has_a_shard() {
        assert_eq!(select(&[0, 1], 2, 5), None);
        assert_eq!(select(&[0, 1], 8, 5), None);
        assert_eq!(select(&[], 1, 5), None);
    }
}
