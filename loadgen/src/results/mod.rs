//! Results of several loads in rounds: the file that `loadgen report` writes and `loadgen compare` reads.
//!
//! A round is the JSON of one run. It stays untyped, so files of older and newer versions can be read.

mod chart;
pub mod collect;
pub mod compare;
pub mod curve;
mod page;

use crate::Failure;
use crate::node::CONTROL_PLANE;
use crate::options::OptionsError;
use crate::report::{grouped, with_singulars};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

#[derive(Default, Serialize, Deserialize)]
struct Results {
    title: Option<String>,
    commit: Option<String>,
    loads: Vec<Load>,
}

/// The rounds of one workload; there is at least one.
#[derive(Serialize, Deserialize)]
struct Load {
    workload: String,
    rounds: Vec<Value>,
}

/// One figure over the rounds of a load.
#[derive(Clone, Copy)]
struct Summary {
    median: f64,
    /// From the lowest round to the highest.
    spread: f64,
    rounds: usize,
}

struct Figure {
    name: &'static str,
    pointer: &'static str,
    more_is_better: bool,
}

impl Results {
    /// Reads a report, or the result of one run.
    fn read(path: &Path) -> Result<Self, Failure> {
        let read = std::fs::read(path).map_err(|error| error.to_string());
        let parsed = read.and_then(|bytes| Self::parse(&decode(&bytes)));
        parsed.map_err(|why| OptionsError(format!("cannot read {}: {why}", path.display())).into())
    }

    fn parse(text: &str) -> Result<Self, String> {
        let json: Value = serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))?;
        let mut results = Self::default();
        if json.get("loads").is_some() {
            results.merge(serde_json::from_value(json).map_err(|error| error.to_string())?);
        } else {
            results.add(json);
        }
        let is_run = |round: &Value| {
            round["workload"].is_string() && round["ok"].is_boolean() && round["latency_us"].is_object()
        };
        if results.loads.is_empty() || !results.rounds().all(is_run) {
            return Err("not a result of loadgen report or loadgen --json".into());
        }
        Ok(results)
    }

    fn add(&mut self, round: Value) {
        // Older files say "1 topics".
        let workload = with_singulars(round["workload"].as_str().unwrap_or_default());
        match self.loads.iter_mut().find(|load| load.workload == workload) {
            Some(load) => load.rounds.push(round),
            None => self.loads.push(Load { workload, rounds: vec![round] }),
        }
    }

    fn merge(&mut self, other: Self) {
        self.title = self.title.take().or(other.title);
        self.commit = match (self.commit.take(), other.commit) {
            (Some(ours), Some(theirs)) if ours != theirs => Some(format!("{ours}, {theirs}")),
            (ours, theirs) => ours.or(theirs),
        };
        other.loads.into_iter().flat_map(|load| load.rounds).for_each(|round| self.add(round));
    }

    fn rounds(&self) -> impl Iterator<Item = &Value> {
        self.loads.iter().flat_map(|load| &load.rounds)
    }

    /// The distinct values of a field of the rounds' contexts.
    fn context(&self, key: &str) -> String {
        let mut values: Vec<_> = self.rounds().filter_map(|round| round["context"][key].as_str()).collect();
        values.sort_unstable();
        values.dedup();
        if values.is_empty() { UNKNOWN.into() } else { values.join("; ") }
    }
}

impl Summary {
    fn show_spread(self) -> String {
        if self.rounds > 1 { number(self.spread) } else { DASH.into() }
    }
}

impl Load {
    fn is_ok(&self) -> bool {
        self.rounds.iter().all(|round| round["ok"] == true)
    }

    /// Release 0.1.0 counted only the CPU time of the data plane, and so does its pid in `--router-pid`.
    fn counts_whole_node(&self) -> bool {
        let lists = self.rounds.iter().filter_map(|round| round["router"]["processes"].as_array());
        lists.flatten().any(|process| process["name"] == CONTROL_PLANE)
    }

    fn summary(&self, pointer: &str) -> Option<Summary> {
        let mut values: Vec<f64> =
            self.rounds.iter().filter_map(|round| round.pointer(pointer)?.as_f64()).collect();
        values.sort_by(f64::total_cmp);
        let spread = values.last()? - values[0];
        let rounds = values.len();
        Some(Summary { median: values[(rounds - 1) / 2].midpoint(values[rounds / 2]), spread, rounds })
    }

    /// The figures by which this load is judged.
    fn figures(&self) -> impl Iterator<Item = (&'static Figure, Summary)> {
        let figures = if self.rounds[0]["scenario"] == "connect" { SESSION_FIGURES } else { MESSAGE_FIGURES };
        figures.iter().filter_map(|figure| Some((figure, self.summary(figure.pointer)?)))
    }
}

/// Decodes UTF-8, or the UTF-16 that some shells and editors save, with or without a byte order mark.
fn decode(bytes: &[u8]) -> String {
    base::text::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes)).into_owned()
}

fn number(value: f64) -> String {
    if value < 100.0 && value.fract() != 0.0 { format!("{value:.1}") } else { grouped(value) }
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

const DASH: &str = "–";
/// Only the rounds of `loadgen curve` have it.
const NODE_CORES: &str = "/node/cores";
const UNKNOWN: &str = "unknown";
const MESSAGE_FIGURES: &[Figure] = &[
    Figure {
        name: "messages per CPU-second",
        pointer: "/router/messages_per_cpu_second",
        more_is_better: true,
    },
    Figure { name: "messages per second", pointer: "/delivered_per_second", more_is_better: true },
    Figure { name: "latency p50, µs", pointer: "/latency_us/p50", more_is_better: false },
    Figure { name: "latency p99, µs", pointer: "/latency_us/p99", more_is_better: false },
];
const SESSION_FIGURES: &[Figure] = &[
    Figure {
        name: "sessions per CPU-second",
        pointer: "/connecting/sessions_per_cpu_second",
        more_is_better: true,
    },
    Figure { name: "memory, bytes", pointer: "/connecting/memory_bytes", more_is_better: false },
];
