//! Divides this machine's CPUs between a node and the load on it.
//!
//! Each gets half of the physical cores, so neither runs on a hyper-thread of the other. A node with more
//! shards than its half has CPUs takes them from the load.

use rustix::thread::CpuSet;
use std::io;

#[derive(Debug)]
pub struct Cpus {
    /// In the order in which a node gets them.
    order: Vec<usize>,
    /// How many of them are the node's half.
    half: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placement {
    pub node: Vec<usize>,
    pub load: Vec<usize>,
    /// No CPU was left for the load, so it runs on those of the node.
    pub is_shared: bool,
}

impl Cpus {
    /// The CPUs that this process may use, up to its cgroup's quota.
    ///
    /// # Errors
    /// The kernel did not name them.
    pub fn allowed() -> io::Result<Self> {
        let (set, quota) = (rustix::thread::sched_getaffinity(None)?, std::thread::available_parallelism()?);
        let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).take(quota.get());
        Ok(Self::new(cpus.map(|cpu| (cpu, physical_core(cpu)))))
    }

    /// Takes each CPU with the number of its physical core.
    fn new(cpus: impl IntoIterator<Item = (usize, usize)>) -> Self {
        let mut cores = std::collections::BTreeMap::<usize, Vec<usize>>::new();
        for (cpu, core) in cpus {
            cores.entry(core).or_default().push(cpu);
        }
        let cores: Vec<_> = cores.into_values().collect();
        let (node, load) = cores.split_at(cores.len() / 2);
        let mut order = first_threads_first(node);
        let half = order.len();
        order.extend(first_threads_first(load));
        Self { order, half }
    }

    pub fn count(&self) -> usize {
        self.order.len()
    }

    /// 1, 2, 4 and so on up to the node's half; at least up to 2 if there are two CPUs.
    pub fn steps(&self) -> Vec<usize> {
        let last = self.half.max(2).min(self.count()).min(base::ids::SHARDS_MAX);
        let powers = std::iter::successors(Some(1), |count| Some(count * 2));
        powers.take_while(|count| *count < last).chain([last]).collect()
    }

    /// `shards` must be at most [`Cpus::count`].
    pub fn place(&self, shards: usize) -> Placement {
        let (node, rest) = (&self.order[..shards], &self.order[shards.max(self.half)..]);
        let is_shared = rest.is_empty();
        Placement { node: node.into(), load: if is_shared { node } else { rest }.into(), is_shared }
    }
}

/// CPUs as the node's configuration and `--pin` take them.
pub fn list(cpus: &[usize]) -> String {
    cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(",")
}

fn first_threads_first(cores: &[Vec<usize>]) -> Vec<usize> {
    let mut ranked: Vec<_> = cores.iter().flat_map(|core| core.iter().copied().enumerate()).collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, cpu)| cpu).collect()
}

/// The lowest CPU of the same physical core; the CPU itself if the kernel does not say.
fn physical_core(cpu: usize) -> usize {
    let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
    let siblings = std::fs::read_to_string(path).unwrap_or_default();
    siblings.trim().split([',', '-']).next().and_then(|first| first.parse().ok()).unwrap_or(cpu)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_and_load_share_no_physical_core() {
        let cpus = Cpus::new((0..12).map(|cpu| (cpu, cpu % 6)));
        assert_eq!(cpus.steps(), [1, 2, 4, 6]);
        let load = vec![3, 4, 5, 9, 10, 11];
        assert_eq!(cpus.place(4), Placement { node: vec![0, 1, 2, 6], load, is_shared: false });
        assert_eq!(cpus.place(11).load, [11]);
    }

    #[test]
    fn a_small_machine_shares_its_cpus() {
        let (one, two) = (Cpus::new([(3, 3)]), Cpus::new([(0, 0), (1, 1)]));
        assert_eq!((one.steps(), two.steps()), (vec![1], vec![1, 2]));
        assert_eq!(one.place(1), Placement { node: vec![3], load: vec![3], is_shared: true });
        assert_eq!(two.place(1), Placement { node: vec![0], load: vec![1], is_shared: false });
        assert!(two.place(2).is_shared);
    }
}
