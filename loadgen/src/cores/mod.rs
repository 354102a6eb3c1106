//! Figures by core, as differences between two samples of the node's metrics and of the kernel's counters.
//!
//! Shards publish their counters once a second. The samples are therefore a whole number of seconds apart,
//! and the load runs for more than a second before the first. Both lie outside the measurement, so taking
//! them does not show in its latencies.

mod kernel;
mod shards;

use crate::status;
use serde::Serialize;
use std::time::{Duration, Instant};

/// How long before the measurement the first sample is taken.
pub const LEAD: Duration = Duration::from_millis(100);
pub const WARMUP_MIN: Duration = Duration::from_millis(1_200);

#[derive(Clone, Debug, Serialize)]
pub struct Cores {
    seconds: f64,
    shards: Vec<shards::Shard>,
    /// Why `shards` is empty.
    shards_fault: Option<String>,
    cpus: Vec<kernel::Cpu>,
    threads: Vec<kernel::Thread>,
    /// Resident memory of the data plane at the end of the load.
    memory_bytes: Option<f64>,
}

#[derive(Clone, Debug)]
pub struct Sampler {
    /// `None` if the target is no node.
    pub admin: Option<String>,
    pub router: Option<crate::process::RouterProcesses>,
}

pub struct Sample {
    at: Instant,
    kernel: kernel::Sample,
    metrics: Result<String, status::StatusError>,
}

impl Sampler {
    pub fn sample(&self) -> Sample {
        Sample {
            at: Instant::now(),
            kernel: kernel::Sample::read(self.router.as_ref()),
            metrics: self.admin.as_ref().map_or(Ok(String::new()), |admin| status::page(admin, "metrics")),
        }
    }

    /// Waits for the next whole second since `before`, and returns what happened since then.
    pub fn finish(&self, before: &Sample) -> Cores {
        let elapsed = before.at.elapsed();
        std::thread::sleep(Duration::from_secs(elapsed.as_secs() + 1) - elapsed);
        let after = self.sample();
        let seconds = (after.at - before.at).as_secs_f64();
        let (shards, shards_fault) = match (&before.metrics, &after.metrics) {
            (Ok(before), Ok(after)) => (shards::between(before, after, seconds), None),
            (Err(error), _) | (_, Err(error)) => (Vec::new(), Some(error.to_string())),
        };
        Cores {
            seconds,
            shards,
            shards_fault,
            cpus: after.kernel.cpus_since(&before.kernel, seconds),
            threads: after.kernel.threads_since(&before.kernel, seconds),
            memory_bytes: after.metrics.ok().as_deref().and_then(shards::memory_bytes),
        }
    }
}
