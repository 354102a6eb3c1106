//! The answer of `GET /cores`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Cores {
    /// The data plane's; its counters begin anew with another one.
    pub pid: Option<u32>,
    /// The upper bounds of [`Core::inside`].
    pub inside_us: Vec<u64>,
    pub cores: Vec<Core>,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Core {
    pub shard: usize,
    pub cpu: u32,
    pub busy_us: u64,
    pub idle_us: u64,
    pub sessions: u64,
    pub received: u64,
    pub sent: u64,
    /// Messages passed to other shards.
    pub crossed: u64,
    pub dropped: u64,
    /// Bytes that wait for clients, other shards and other nodes.
    pub queued_bytes: u64,
    /// Messages by the time that they spent in the shard.
    pub inside: Vec<u64>,
}

impl Core {
    /// The time of the report, counted from the shard's start.
    pub fn at_us(&self) -> u64 {
        self.busy_us + self.idle_us
    }
}

/// The bucket of [`Core::inside`] with the 99th percentile of the messages between two reports, if any.
pub fn p99_bucket(old: &[u64], new: &[u64]) -> Option<usize> {
    let up_to = |buckets: usize| {
        let [old, new] = [old, new].map(|counts| counts.iter().take(buckets).sum::<u64>());
        new.saturating_sub(old)
    };
    let all = up_to(new.len());
    (0..new.len()).find(|at| all > 0 && up_to(at + 1) >= all - all / 100)
}
