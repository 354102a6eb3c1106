//! The last 15 minutes of this node's cores: a fixed number of samples, whatever the load.

use procedures::types::{Core, Cores, p99_bucket};
use serde::Serialize;
use std::collections::VecDeque;
use std::time::Duration;

#[derive(Default, Debug)]
pub struct History {
    last: Cores,
    samples: VecDeque<Sample>,
}

#[derive(Debug, Serialize)]
pub struct Sample {
    at_ms: u64,
    cores: Vec<Row>,
}

/// The values of [`COLUMNS`] for one core.
pub type Row = [Option<u32>; COLUMNS.len()];

impl History {
    /// Adds the change since the last call, and drops the oldest sample if there is no room.
    pub fn add(&mut self, at_ms: u64, now: Cores) -> &Sample {
        let start = Core::default();
        let cores = now.cores.iter().map(|new| {
            let old = self.last.cores.iter().find(|old| old.shard == new.shard && self.last.pid == now.pid);
            row(old.unwrap_or(&start), new)
        });
        let sample = Sample { at_ms, cores: cores.collect() };
        self.last = now;
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.samples.back().expect("one was added")
    }

    /// The oldest first.
    pub const fn samples(&self) -> &VecDeque<Sample> {
        &self.samples
    }
}

/// A core that has not reported since has no rates.
pub fn row(old: &Core, new: &Core) -> Row {
    let grown = |of: fn(&Core) -> u64| of(new).saturating_sub(of(old)) as f64;
    let ratio = |part: f64, whole: f64| (whole > 0.0).then(|| (part / whole).round() as u32);
    let (micros, crossed) = (grown(Core::at_us), grown(|core| core.crossed));
    let rate = |of| ratio(grown(of) * 1e6, micros);
    // Other nodes of release 0.1.0 report only sessions, time and messages.
    let is_whole = |_: &u32| !new.inside.is_empty();
    [
        Some(new.shard as u32),
        Some(new.cpu).filter(is_whole),
        Some(new.sessions as u32),
        Some(new.queued_bytes.div_ceil(1_024) as u32).filter(is_whole),
        ratio(1e3 * grown(|core| core.busy_us), micros),
        rate(|core| core.received),
        rate(|core| core.sent),
        ratio(1e3 * crossed, crossed + grown(|core| core.sent)).filter(is_whole),
        rate(|core| core.dropped).filter(is_whole),
        p99_bucket(&old.inside, &new.inside).map(|at| at as u32),
    ]
}

/// `busy` and `crossed` are thousandths; `received`, `sent` and `dropped` are per second.
pub const COLUMNS: [&str; 10] = [
    "shard",
    "cpu",
    "sessions",
    "queued_kib",
    "busy",
    "received",
    "sent",
    "crossed",
    "dropped",
    "p99_bucket",
];
/// Shards report once a second, so each sample has a new report.
pub const PERIOD: Duration = Duration::from_secs(2);
const SAMPLES_MAX: usize = 15 * 60 / PERIOD.as_secs() as usize;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_of_load_leaves_fifteen_minutes() {
        let mut history = History::default();
        for tick in 1..=1_800 {
            let core = Core {
                busy_us: tick * 1_500_000,
                idle_us: tick * 500_000,
                received: tick * 800,
                ..Core::default()
            };
            let sample = history.add(tick * 2_000, Cores { cores: vec![core], ..Cores::default() });
            assert_eq!(sample.cores[0][4..6], [Some(750), Some(400)]);
        }
        assert_eq!((history.samples.len(), history.samples[0].at_ms), (450, 45 * 60_000 + 2_000));
    }
}
