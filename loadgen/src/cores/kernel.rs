//! The kernel's counters for each CPU of this host and each thread of the router. Best effort: containers
//! may hide parts of `/proc`.

use crate::process::{CpuUse, RouterProcesses};
use serde::Serialize;
use std::collections::BTreeMap;

/// Shares of a CPU's time, and its interrupts.
#[derive(Clone, Debug, Serialize)]
pub struct Cpu {
    cpu: u32,
    busy: f64,
    user: f64,
    system: f64,
    /// Hard and soft interrupts.
    interrupt: f64,
    steal: f64,
    interrupts_per_second: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Thread {
    tid: u32,
    name: String,
    process: &'static str,
    allowed_cpus: Option<String>,
    busy: f64,
    voluntary_switches_per_second: Option<f64>,
    forced_switches_per_second: Option<f64>,
}

#[derive(Default)]
pub struct Sample {
    stat: String,
    interrupts: String,
    router: Option<CpuUse>,
    /// The `status` file of each thread.
    statuses: BTreeMap<u32, String>,
}

impl Sample {
    pub fn read(router: Option<&RouterProcesses>) -> Self {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let router = router.and_then(|router| router.cpu().ok());
        let tids = router.iter().flat_map(|cpu| &cpu.threads).map(|thread| thread.tid);
        let statuses = tids.map(|tid| (tid, read(&format!("/proc/{tid}/status")))).collect();
        Self { stat: read("/proc/stat"), interrupts: read("/proc/interrupts"), router, statuses }
    }

    pub fn cpus_since(&self, before: &Self, seconds: f64) -> Vec<Cpu> {
        let (ticks_before, interrupts_before, interrupts) =
            (before.ticks(), before.interrupts(), self.interrupts());
        let since = |(cpu, now): (u32, [f64; 8])| {
            let then = ticks_before.get(&cpu)?;
            let ticks: [f64; 8] = std::array::from_fn(|index| (now[index] - then[index]).max(0.0));
            let total = ticks.iter().sum::<f64>().max(1.0);
            let [user, nice, system, _idle, _io_wait, hard, soft, steal] = ticks.map(|ticks| ticks / total);
            let (user, interrupt) = (user + nice, hard + soft);
            let counts = interrupts.get(&cpu).zip(interrupts_before.get(&cpu));
            let interrupts_per_second = counts.map(|(now, then)| (now - then) / seconds);
            let busy = user + system + interrupt;
            Some(Cpu { cpu, busy, user, system, interrupt, steal, interrupts_per_second })
        };
        self.ticks().into_iter().filter_map(since).collect()
    }

    /// The threads that ran.
    pub fn threads_since(&self, before: &Self, seconds: f64) -> Vec<Thread> {
        let (Some(now), Some(then)) = (&self.router, &before.router) else { return Vec::new() };
        let rate = |tid, key| {
            let count = |sample: &Self| sample.status(tid, key)?.parse::<f64>().ok();
            Some((count(self)? - count(before)?) / seconds)
        };
        let ran = now.since(then).threads.into_iter().filter(|thread| thread.seconds > 0.0);
        ran.map(|thread| Thread {
            tid: thread.tid,
            name: thread.name,
            process: thread.process,
            allowed_cpus: self.status(thread.tid, "Cpus_allowed_list:").map(String::from),
            busy: thread.seconds / seconds,
            voluntary_switches_per_second: rate(thread.tid, "voluntary_ctxt_switches:"),
            forced_switches_per_second: rate(thread.tid, "nonvoluntary_ctxt_switches:"),
        })
        .collect()
    }

    fn status(&self, tid: u32, key: &str) -> Option<&str> {
        self.statuses.get(&tid)?.lines().find_map(|line| line.strip_prefix(key)).map(str::trim)
    }

    fn ticks(&self) -> BTreeMap<u32, [f64; 8]> {
        let row = |line: &str| {
            let (cpu, _) = line.strip_prefix("cpu")?.split_once(' ')?;
            Some((cpu.parse().ok()?, *numbers(line).first_chunk()?))
        };
        self.stat.lines().filter_map(row).collect()
    }

    fn interrupts(&self) -> BTreeMap<u32, f64> {
        let mut lines = self.interrupts.lines();
        let head = lines.next().unwrap_or_default().split_whitespace();
        let cpus: Vec<u32> = head.filter_map(|name| name.strip_prefix("CPU")?.parse().ok()).collect();
        let mut sums = BTreeMap::new();
        // Shorter rows count for the whole machine.
        for row in lines.map(numbers).filter(|row| row.len() >= cpus.len()) {
            for (cpu, count) in cpus.iter().zip(row) {
                *sums.entry(*cpu).or_default() += count;
            }
        }
        sums
    }
}

/// The numbers that follow the name of a row.
fn numbers(line: &str) -> Vec<f64> {
    line.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_keep_their_numbers_when_one_is_offline() {
        let sample = |n: u32| Sample {
            stat: format!("cpu  9 9 9 9 9 9 9 9\ncpu0 0 0 0 {n} 0 0 0 0\ncpu2 {n} 0 {n} {n} 0 0 {n} 0 0 0\n"),
            interrupts: format!("  CPU0 CPU2\n 24: 7 {n} IO-APIC 5\nLOC: 7 {n} Local timer\nERR: {n}\n"),
            ..Sample::default()
        };
        let cpus = sample(30).cpus_since(&sample(10), 2.0);
        let found: Vec<_> = cpus.iter().map(|cpu| (cpu.cpu, cpu.busy, cpu.interrupts_per_second)).collect();
        assert_eq!(found, [(0, 0.0, Some(0.0)), (2, 0.75, Some(20.0))]);
    }
}
