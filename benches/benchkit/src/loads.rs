//! The standard loads, and the load generator that puts them on real servers.

use serde_json::Value;
use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

/// A load and its requirement.
pub struct Load {
    pub name: &'static str,
    pub arguments: &'static [&'static str],
    pub figure: Figure,
    /// Required ratio of the router's figure to the bare relay's: a minimum for [`Figure::PerCpuSecond`], a
    /// maximum for the others.
    pub wanted: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Figure {
    /// Messages per second of CPU time. For RPC, a message is a result, which takes two relayed messages.
    PerCpuSecond,
    P50,
    P99,
}

impl Figure {
    /// Reads the figure from a report of the load generator.
    pub fn of(self, report: &Value) -> Result<f64, Box<dyn Error>> {
        let pointer = match self {
            Self::PerCpuSecond => "/router/messages_per_cpu_second",
            Self::P50 => "/latency_us/p50",
            Self::P99 => "/latency_us/p99",
        };
        number(report, pointer)
    }
}

/// In the first three loads the load generator never sleeps (`--spin`). Waking a sleeping thread on another
/// core costs the sender an inter-processor interrupt per send. A relay that keeps the load generator busy
/// does not pay for that, so the comparison would depend on who sleeps. For latencies the load generator
/// sleeps, as real clients do.
pub const LOADS: &[Load] = &[
    Load {
        name: "1 to 1, 1024 in flight",
        arguments: &["pubsub", "--window", "1024", "--spin"],
        figure: Figure::PerCpuSecond,
        wanted: 0.5,
    },
    Load {
        name: "1 to 100, 64 in flight",
        arguments: &["pubsub", "--subscribers", "100", "--window", "64", "--spin"],
        figure: Figure::PerCpuSecond,
        wanted: 0.6,
    },
    Load {
        name: "RPC, 256 in flight",
        arguments: &["rpc", "--window", "256", "--spin"],
        figure: Figure::PerCpuSecond,
        wanted: 0.4,
    },
    Load {
        name: "RPC, 1 in flight, p50",
        arguments: &["rpc", "--window", "1"],
        figure: Figure::P50,
        wanted: 1.2,
    },
    Load {
        name: "100 pairs, 30000/s, p99",
        arguments: &["pubsub", "-P", "100", "-S", "100", "-T", "100", "--rate", "30000"],
        figure: Figure::P99,
        wanted: 3.0,
    },
];

pub struct Options {
    pub rounds: usize,
    pub seconds: f64,
    /// Runs only loads or parts whose name contains this.
    pub only: String,
}

impl Options {
    /// # Errors
    /// An option or its value is not valid.
    pub fn parse(arguments: &[String]) -> Result<Self, Box<dyn Error>> {
        let mut options = Self { rounds: 3, seconds: 2.0, only: String::new() };
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().ok_or_else(|| format!("{argument} needs a value"));
            match argument.as_str() {
                // Cargo passes this to every benchmark.
                "--bench" => {}
                "--rounds" => options.rounds = value()?.parse::<usize>()?.max(1),
                "--seconds" => options.seconds = value()?.parse()?,
                "--only" => options.only = value()?.clone(),
                other => return Err(format!("unknown option {other}").into()),
            }
        }
        Ok(options)
    }
}

pub struct Loadgen {
    pub path: PathBuf,
    pub cpu: u32,
}

impl Loadgen {
    /// The executable that `LOADGEN_BIN` names, or else the one built with the bench.
    pub fn on(cpu: u32) -> Self {
        let built = testkit::built::loadgen;
        Self { path: std::env::var_os(LOADGEN_BIN).map_or_else(built, PathBuf::from), cpu }
    }

    /// Runs a load with the defaults (128 bytes, RawSocket, MessagePack) and returns the report.
    ///
    /// # Errors
    /// The run failed, or messages were lost.
    pub fn run(
        &self,
        load: &[&str],
        address: SocketAddr,
        extra: &[String],
        seconds: f64,
    ) -> Result<Value, Box<dyn Error>> {
        let output = Command::new(&self.path)
            .args(load)
            .args(["--address", &address.to_string(), "--pin", &self.cpu.to_string()])
            .args(["--warmup", &seconds.min(WARMUP_S).to_string(), "--duration", &seconds.to_string()])
            .args(["--quiet", "--json", "-"])
            .args(extra)
            .output()?;
        if !output.status.success() {
            let [why, report] = [&output.stderr, &output.stdout].map(|bytes| String::from_utf8_lossy(bytes));
            return Err(format!("loadgen {} failed: {why}{report}", load.join(" ")).into());
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

/// The number at a JSON pointer of a report.
pub fn number(report: &Value, pointer: &str) -> Result<f64, Box<dyn Error>> {
    let number = report.pointer(pointer).and_then(Value::as_f64);
    number.ok_or_else(|| format!("no {pointer} in the report: {report}").into())
}

pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

const LOADGEN_BIN: &str = "LOADGEN_BIN";
const WARMUP_S: f64 = 0.5;
