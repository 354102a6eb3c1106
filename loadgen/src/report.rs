//! The report of a run, as text and as JSON.

use crate::context::Context;
use crate::cores::Cores;
use crate::process::{CpuUse, ProcessUse, ThreadUse};
use crate::run::Outcome;
use crate::tally::Tally;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::fmt::{self, Display, Formatter};

/// The report. `--json` writes exactly these fields.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub workload: String,
    pub scenario: &'static str,
    /// The unit of the counts: events, results or sessions.
    pub unit: &'static str,
    pub measured_seconds: f64,
    /// Count within the measurement.
    pub delivered: u64,
    pub delivered_per_second: f64,
    pub sent_per_second: f64,
    pub latency_us: Latency,
    pub router: Option<Router>,
    /// Why `router` is missing or incomplete.
    pub router_fault: Option<String>,
    /// CPUs used by this program. If this is close to its number of threads, the program was the bottleneck.
    pub own_cpus: Option<f64>,
    /// The share of the time in which its busiest thread had work. Idle polls of `--spin` are no work.
    pub own_busy: Option<f64>,
    pub connecting: Connecting,
    /// Counts of the whole run, including warm-up and drain.
    pub faults: Tally,
    /// Whether everything arrived once, intact and in order.
    pub ok: bool,
    pub context: Context,
    /// Only with `--by-core`.
    pub cores: Option<Cores>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Latency {
    pub count: u64,
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    #[serde(rename = "p99.9")]
    pub p99_9: f64,
    #[serde(rename = "p99.99")]
    pub p99_99: f64,
    pub max: f64,
}

#[derive(Clone, Debug, Serialize)]
pub struct Router {
    /// Of the first process: the data plane, unless `--router-pid` names others.
    pub pid: u32,
    /// The source of the threads' figures: `schedstat` or `stat`.
    pub cpu_source: &'static str,
    /// Of all `processes`.
    pub cpu_seconds: f64,
    /// Average number of CPUs in use.
    pub cpus: f64,
    /// Delivered messages per second of CPU time.
    pub messages_per_cpu_second: f64,
    pub processes: Vec<ProcessUse>,
    pub threads: Vec<ThreadUse>,
}

/// The phase before the load began.
#[derive(Clone, Debug, Serialize)]
pub struct Connecting {
    pub sessions: usize,
    pub seconds: f64,
    pub router_cpu_seconds: Option<f64>,
    pub sessions_per_cpu_second: Option<f64>,
    /// The router's memory (PSS) before the first connection and with all connections.
    pub memory_before_bytes: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub memory_bytes_per_session: Option<f64>,
}

impl Report {
    pub fn new(
        scenario: &'static str,
        unit: &'static str,
        workload: String,
        sessions: usize,
        pid: Option<u32>,
        outcome: &Outcome,
    ) -> Self {
        let tally = &outcome.tally;
        let seconds = outcome.measured.as_secs_f64();
        let router = pid.zip(outcome.cpu.as_ref()).map(|(pid, cpu)| Router {
            pid,
            cpu_source: cpu.source,
            cpu_seconds: cpu.seconds,
            cpus: cpu.seconds / seconds,
            messages_per_cpu_second: outcome.delivered as f64 / cpu.seconds.max(CPU_SECONDS_MIN),
            processes: cpu.processes.clone(),
            threads: busy_threads(cpu),
        });
        Self {
            workload,
            scenario,
            unit,
            measured_seconds: seconds,
            delivered: outcome.delivered,
            delivered_per_second: outcome.delivered as f64 / seconds,
            sent_per_second: outcome.sent as f64 / seconds,
            latency_us: Latency::of(&tally.latency),
            router,
            router_fault: outcome.router_fault.clone(),
            own_cpus: outcome.own_cpu.as_ref().map(|cpu| cpu.seconds / seconds),
            own_busy: outcome.own_busy,
            connecting: Connecting::of(sessions, outcome),
            faults: tally.clone(),
            ok: tally.is_clean(),
            context: Context::here(),
            cores: outcome.cores.clone(),
        }
    }
}

impl Connecting {
    fn of(sessions: usize, outcome: &Outcome) -> Self {
        let cpu_seconds = outcome.connecting_cpu.as_ref().map(|cpu| cpu.seconds);
        let measurable = cpu_seconds.filter(|seconds| *seconds >= RAMP_CPU_SECONDS_MIN);
        let grown = outcome.memory.map(|(before, after)| after as f64 - before as f64);
        let grown = grown.filter(|_| sessions >= RAMP_SESSIONS_MIN);
        Self {
            sessions,
            seconds: outcome.connecting.as_secs_f64(),
            router_cpu_seconds: cpu_seconds,
            sessions_per_cpu_second: measurable.map(|seconds| sessions as f64 / seconds),
            memory_before_bytes: outcome.memory.map(|(before, _)| before),
            memory_bytes: outcome.memory.map(|(_, after)| after),
            memory_bytes_per_session: grown.map(|bytes| bytes / sessions as f64),
        }
    }
}

impl Latency {
    fn of(histogram: &Histogram<u64>) -> Self {
        if histogram.is_empty() {
            return Self::default();
        }
        let at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
        Self {
            count: histogram.len(),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p99_9: at(0.999),
            p99_99: at(0.9999),
            max: histogram.max() as f64 / 1e3,
        }
    }
}

/// Threads that used the CPU, busiest first.
fn busy_threads(cpu: &CpuUse) -> Vec<ThreadUse> {
    let mut threads = cpu.threads.clone();
    threads.retain(|thread| thread.seconds > cpu.seconds * THREAD_SHARE_MIN);
    threads.sort_by(|one, two| two.seconds.total_cmp(&one.seconds));
    threads
}

impl Display for Report {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        writeln!(out, "{}", self.workload)?;
        if self.faults.sent > 0 {
            let Self { unit, measured_seconds: seconds, .. } = self;
            let [rate, count, sent] =
                [self.delivered_per_second, self.delivered as f64, self.sent_per_second].map(grouped);
            writeln!(out, "  delivered   {rate} {unit}/s  ({count} in {seconds:.2} s; {sent} sent/s)")?;
        }
        self.write_cpu(out)?;
        let Latency { count, p50, p90, p99, p99_9, p99_99, max } = self.latency_us;
        if count > 0 {
            write!(out, "  latency µs  p50 {p50:.1}  p90 {p90:.1}  p99 {p99:.1}  ")?;
            writeln!(out, "p99.9 {p99_9:.1}  p99.99 {p99_99:.1}  max {max:.1}")?;
        }
        self.write_connecting(out)?;
        self.write_faults(out)
    }
}

impl Report {
    fn write_cpu(&self, out: &mut Formatter<'_>) -> fmt::Result {
        if let Some(router) = &self.router {
            write!(out, "  router CPU  {:.3} CPUs ({})", router.cpus, router.cpu_source)?;
            if self.delivered > 0 {
                write!(out, ", {} {} per CPU-second", grouped(router.messages_per_cpu_second), self.unit)?;
            }
            writeln!(out)?;
            for ProcessUse { name, pid, seconds } in &router.processes {
                writeln!(out, "    {name:15} {:.3} CPUs (process {pid})", seconds / self.measured_seconds)?;
            }
            for ThreadUse { name, tid, process, seconds } in router.threads.iter().take(THREADS_SHOWN) {
                let cpus = seconds / self.measured_seconds;
                writeln!(out, "    {name:15} {cpus:.3} CPUs (thread {tid} of the {process})")?;
            }
        }
        if let Some(fault) = &self.router_fault {
            writeln!(out, "  router CPU  not complete: {fault}")?;
        }
        if let Some(cpus) = self.own_cpus {
            writeln!(out, "  load CPU    {cpus:.3} CPUs")?;
        }
        if let Some(warning) = self.own_busy.and_then(limit_warning) {
            writeln!(out, "  warning     {warning}")?;
        }
        Ok(())
    }

    fn write_connecting(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let connecting = &self.connecting;
        write!(out, "  sessions    {} ready after {:.3} s", connecting.sessions, connecting.seconds)?;
        if let Some(rate) = connecting.sessions_per_cpu_second {
            write!(out, ", {} per router CPU-second", grouped(rate))?;
        }
        if let Some((before, after)) = connecting.memory_before_bytes.zip(connecting.memory_bytes)
            && let Some(each) = connecting.memory_bytes_per_session
        {
            let (before, after) = (before as f64 / MIB, after as f64 / MIB);
            write!(out, "; router memory {before:.1} to {after:.1} MiB PSS, {each:.0} bytes a session")?;
        }
        writeln!(out)
    }

    fn write_faults(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let faults @ Tally { lost, duplicated, reordered, corrupt, misrouted, refused, .. } = &self.faults;
        write!(out, "  faults      {lost} lost, {duplicated} duplicated, {reordered} reordered, ")?;
        write!(out, "{corrupt} corrupt, {misrouted} misrouted, {refused} refused")?;
        if faults.results_reordered > 0 {
            write!(out, " ({} results overtaken, which is allowed)", faults.results_reordered)?;
        }
        if let Some(first) = &faults.first_fault {
            write!(out, "\n  first fault {first}")?;
        }
        Ok(())
    }
}

/// The warning for a generator that was too busy to show what the router can do.
pub fn limit_warning(own_busy: f64) -> Option<String> {
    let percent = own_busy * 100.0;
    let advice = "give it more cores (in a single run, with --threads)";
    (own_busy >= OWN_BUSY_MAX)
        .then(|| format!("loadgen's own core was {percent:.0} % busy and may be the limit: {advice}"))
}

/// Turns "1 topics" into "1 topic" in the name of a workload.
pub fn with_singulars(workload: &str) -> String {
    let nouns = ["topic", "caller", "callee", "session"];
    nouns
        .iter()
        .fold(workload.into(), |name, noun| name.replace(&format!(" 1 {noun}s,"), &format!(" 1 {noun},")))
}

/// Formats a number with thousands separators.
pub fn grouped(number: f64) -> String {
    let digits = format!("{:.0}", number.max(0.0));
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

const OWN_BUSY_MAX: f64 = 0.9;
pub const MIB: f64 = 1_048_576.0;
const THREADS_SHOWN: usize = 8;
/// Threads that use less than this share of a CPU are not listed.
const THREAD_SHARE_MIN: f64 = 0.005;
/// Minimum CPU time for computing the rate of sessions or the memory per session.
const RAMP_CPU_SECONDS_MIN: f64 = 0.01;
const RAMP_SESSIONS_MIN: usize = 100;
/// Less than the kernel can measure; avoids a division by zero.
const CPU_SECONDS_MIN: f64 = 1e-9;

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn outcome() -> Outcome {
        let mut tally = Tally { sent: 10, delivered: 9, lost: 1, ..Tally::default() };
        (1..=100).for_each(|value| tally.latency.saturating_record(value * 1_000));
        let thread = ThreadUse { tid: 8, name: "core-0".into(), process: "data plane", seconds: 0.5 };
        let processes = vec![ProcessUse { pid: 7, name: "data plane", seconds: 0.5 }];
        let cpu = CpuUse { source: "schedstat", seconds: 0.5, processes, threads: vec![thread] };
        Outcome {
            tally,
            measured: Duration::from_secs(2),
            delivered: 4_000_000,
            sent: 4_000_000,
            connecting: Duration::from_millis(20),
            cpu: Some(cpu.clone()),
            own_cpu: None,
            own_busy: Some(0.5),
            connecting_cpu: Some(cpu),
            memory: Some((1_048_576, 3_145_728)),
            router_fault: None,
            cores: None,
        }
    }

    #[test]
    fn the_text_has_rates_percentiles_and_faults() {
        let report = Report::new("pubsub", "events", "what was run".into(), 1_024, Some(7), &outcome());
        let text = report.to_string();
        for part in [
            "2,000,000 events/s",
            "8,000,000 events per CPU-second",
            "0.250 CPUs (schedstat)",
            "data plane      0.250 CPUs (process 7)",
            "core-0",
            "p99 99.",
            "1.0 to 3.0 MiB PSS, 2048 bytes a session",
            "1 lost",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(!report.ok);
    }

    #[test]
    fn the_json_has_the_same_figures() {
        let report = Report::new("pubsub", "events", "what was run".into(), 2, Some(7), &outcome());
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["router"]["messages_per_cpu_second"], 8e6);
        let faults = serde_json::json!({
            "sent": 10, "delivered": 9, "acknowledged": 0, "lost": 1, "duplicated": 0, "reordered": 0,
            "results_reordered": 0, "corrupt": 0, "misrouted": 0, "refused": 0, "first": null,
        });
        assert_eq!(json["faults"], faults);
        assert!(json["latency_us"]["p99.9"].as_f64().unwrap() > 99.0);
        assert_eq!(json["ok"], false);
    }

    #[test]
    fn only_a_busy_generator_warns() {
        for (own_busy, warns) in [(None, false), (Some(0.5), false), (Some(0.97), true)] {
            let report =
                Report::new("rpc", "results", String::new(), 2, None, &Outcome { own_busy, ..outcome() });
            assert_eq!(report.to_string().contains("may be the limit"), warns);
        }
    }

    #[test]
    fn numbers_have_thousands_separators() {
        assert_eq!([0.0, 999.4, 1_000.0, 1_234_567.0].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }
}
