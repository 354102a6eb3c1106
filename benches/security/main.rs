//! Measures what security costs, with real nodes on loopback, and prints each figure beside its goal.
//!
//! `cargo bench --bench security` runs these parts, and `-- --only PART` one of them:
//! - `permissions`: the loads of `relay_limit` in a large secured realm, against a realm without security;
//! - `tls`: messages with TLS against plain TCP, and the memory of an idle session;
//! - `flood`: memory, and the latency of established sessions, while logins fail;
//! - `grants`: how soon a grant and a revocation hold for live sessions on three nodes;
//! - `users`: the memory of a user, and how soon a new password holds on three nodes.
//!
//! `--rounds N` is the number of pairs of runs and `--seconds S` the length of a run. The flood lasts as long
//! as 30 runs, a minute by default. `SIGNALBOX_BIN` and `LOADGEN_BIN` name other executables. Without
//! `--bench` each part runs in a small size, as a test that judges no figure.

mod changes;
mod flood;
mod realm;
mod throughput;

use benchkit::loads::{Loadgen, Options};
use serde_json::Value;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use testkit::{Node, Setup, Wire};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

struct Part {
    name: &'static str,
    run: fn(&Bench) -> Result<()>,
}

const PARTS: [Part; 5] = [
    Part { name: "permissions", run: throughput::permissions },
    Part { name: "tls", run: throughput::tls },
    Part { name: "flood", run: flood::run },
    Part { name: "grants", run: changes::grants },
    Part { name: "users", run: changes::users },
];

struct Size {
    users: usize,
    groups: usize,
    grants: usize,
    /// Users in the part `users`, all with passwords.
    users_many: usize,
    idle_sessions: usize,
    logins_per_second: f64,
    /// How often each kind of change is timed.
    changes: usize,
    /// Pause before memory is read. The allocator keeps freed pages for 10 s.
    settling: Duration,
}

const FULL: Size = Size {
    users: 10_000,
    groups: 1_000,
    grants: 10_000,
    users_many: 100_000,
    idle_sessions: 9_000,
    logins_per_second: 2_000.0,
    changes: 20,
    settling: Duration::from_secs(11),
};

const SMOKE: Size = Size {
    users: 300,
    groups: 300,
    grants: 300,
    users_many: 20,
    idle_sessions: 20,
    logins_per_second: 20.0,
    changes: 3,
    settling: Duration::ZERO,
};

#[derive(Clone, Copy)]
enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

struct Bench {
    is_measured: bool,
    size: Size,
    options: Options,
    binary: PathBuf,
    loadgen: Loadgen,
    shard_cpu: u32,
    /// For the control plane, the hashing of passwords and the flood. With two CPUs it is that of the load.
    spare_cpu: u32,
}

fn main() -> ExitCode {
    match Bench::new().and_then(|bench| bench.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("security: {error}");
            ExitCode::FAILURE
        }
    }
}

impl Bench {
    fn new() -> Result<Self> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let is_measured = arguments.iter().any(|argument| argument == "--bench");
        let cpus = dataplane::cpus::allowed()?;
        let [shard_cpu, load_cpu, spare_cpu] = [0, 1, 2].map(|index| cpus[index.min(cpus.len() - 1)]);
        let (size, options) = if is_measured {
            (FULL, Options::parse(&arguments)?)
        } else {
            // Arguments of `cargo test` that are meant for other tests are no error.
            let only = Options::parse(&arguments).map(|options| options.only).unwrap_or_default();
            (SMOKE, Options { rounds: 1, seconds: 0.05, only })
        };
        let binary = std::env::var_os("SIGNALBOX_BIN").map_or(Setup::default().binary, PathBuf::from);
        let binary = binary.canonicalize().map_err(|error| format!("{}: {error}", binary.display()))?;
        Ok(Self { is_measured, size, options, binary, loadgen: Loadgen::on(load_cpu), shard_cpu, spare_cpu })
    }

    fn run(&self) -> Result<()> {
        let parts: Vec<_> = PARTS.iter().filter(|part| part.name.contains(&self.options.only)).collect();
        if parts.is_empty() {
            return Err(format!("the parts are {}", PARTS.map(|part| part.name).join(", ")).into());
        }
        for part in parts {
            (part.run)(self)?;
        }
        Ok(())
    }

    /// A node with one shard, which has its CPU to itself.
    fn pinned(&self) -> Setup {
        let tables = format!("[control]\ncpus = \"{}\"", self.spare_cpu);
        Setup { cores: self.shard_cpu.to_string(), binary: self.binary.clone(), tables, ..Setup::default() }
    }

    /// Puts a load on a node and returns the report.
    fn load(&self, node: &Node, arguments: &[&str], seconds: f64) -> Result<Value> {
        let pid = node.data_pid().ok_or("the data plane has ended")?.to_string();
        let extra = ["--router-pid", &pid, "--patience", "30s"].map(String::from);
        self.loadgen.run(arguments, node.address(Wire::PLAIN), &extra, seconds)
    }

    fn print(&self, name: &str, figure: f64, goal: Goal, note: &str) {
        let (sign, bound, is_met) = match goal {
            Goal::AtLeast(bound) => ('≥', bound, figure >= bound),
            Goal::AtMost(bound) => ('≤', bound, figure <= bound),
        };
        let verdict = match (self.is_measured, is_met) {
            (false, _) => "smoke",
            (true, true) => "met",
            (true, false) => "MISSED",
        };
        println!("  {name:<36}{figure:>10.3}  {sign} {bound:<6}{verdict:<8}{note}");
    }
}

/// The lowest and the highest value.
fn range(values: &[f64]) -> (f64, f64) {
    values.iter().fold((f64::NAN, f64::NAN), |(low, high), value| (low.min(*value), high.max(*value)))
}
