//! Measures what it costs if a receiver is on another node.
//!
//! `cargo bench --bench cross_node` starts two data planes with one shard each, in one process and on one
//! CPU. It runs the same load with both ends on one node and with the receivers on the other node, in turn,
//! and counts messages per second of CPU time of both data planes together. For comparison, it does the same
//! with two relays that forward bytes without parsing them (see the `relay_limit` benchmark). No router can
//! reach a better ratio than the relays if it only forwards bytes.
//!
//! Options: `-- --rounds N`, `-- --seconds S`. Without `--bench` it only checks that events reach the other
//! node.

use model::config::Cores;
use serde_json::Value;
use std::error::Error;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use testkit::planes::Cluster;

/// CPU of the first node, and of the second if they share one.
const NEAR_CPU: u32 = 0;
/// CPU of the load generator, and of the second node if it has its own.
const LOAD_CPU: u32 = 1;
/// Required ratio of cross-node to same-node messages per CPU-second.
const WANTED: f64 = 0.6;

const LOADS: &[(&str, &[&str])] = &[
    ("1 to 1, 1024 in flight", &["pubsub", "--window", "1024"]),
    ("1 to 1, 4096 in flight", &["pubsub", "--window", "4096"]),
    ("1 to 100, 64 in flight", &["pubsub", "--subscribers", "100", "--window", "64"]),
    ("RPC, 256 in flight", &["rpc", "--window", "256"]),
    ("RPC, 4096 in flight", &["rpc", "--window", "4096"]),
];

/// Which CPUs the two nodes use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// Both nodes share a CPU. The load generator never sleeps and uses the other one.
    Together,
    /// Each node has its own CPU. The load generator shares the second one, so it must sleep while it waits.
    Apart,
}

impl Place {
    const ALL: [Self; 2] = [Self::Together, Self::Apart];

    fn word(self) -> &'static str {
        match self {
            Self::Together => "together",
            Self::Apart => "apart",
        }
    }

    fn of(word: &str) -> Result<Self, Box<dyn Error>> {
        let found = Self::ALL.into_iter().find(|place| place.word() == word);
        found.ok_or_else(|| format!("no place {word}").into())
    }

    fn cpus(self) -> [u32; 2] {
        match self {
            Self::Together => [NEAR_CPU; 2],
            Self::Apart => [NEAR_CPU, LOAD_CPU],
        }
    }
}

fn main() -> ExitCode {
    allocator::start_background_thread();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match arguments.as_slice() {
        [serve, kind, place] if serve == "--serve" => Place::of(place)
            .and_then(|place| if kind == "bare" { serve_bare(place) } else { serve_nodes(place) }),
        // `cargo test` passes no argument; `cargo bench` passes `--bench`.
        [] => smoke(),
        _ => compare(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cross_node: {error}");
            ExitCode::FAILURE
        }
    }
}

fn two_nodes(place: Place) -> Cluster {
    let cluster = Cluster::start_each(2, 1, |at, config| config.cores = Cores::List(vec![place.cpus()[at]]));
    cluster.wait_connected(&[0, 1]);
    cluster
}

fn smoke() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::start(2, 1, |_| {});
    cluster.wait_connected(&[0, 1]);
    let join = |at: usize| -> Result<testkit::Client, Box<dyn Error>> {
        let mut client = testkit::Client::connect_to(cluster.nodes[at].rawsocket, testkit::Wire::PLAIN)?;
        client.hello("realm1");
        Ok(client)
    };
    let (mut near, mut far) = (join(0)?, join(1)?);
    far.subscribe("com.example.t");
    testkit::eventually("an event crosses", || {
        near.publish("com.example.t", &serde_json::json!([1]));
        (!far.arrived().is_empty()).then_some(())
    });
    Ok(())
}

/// Serves until standard input is closed, and prints the addresses.
fn serve_nodes(place: Place) -> Result<(), Box<dyn Error>> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    let cluster = two_nodes(place);
    let [near, far] = [0, 1].map(|at| cluster.nodes[at].rawsocket);
    println!("{near} {far} {near}");
    std::io::stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}

/// Serves two chained relays and a single one until standard input is closed.
fn serve_bare(place: Place) -> Result<(), Box<dyn Error>> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    let listen = || TcpListener::bind("127.0.0.1:0");
    let (near, far, alone) = (listen()?, listen()?, listen()?);
    println!("{} {} {}", near.local_addr()?, far.local_addr()?, alone.local_addr()?);
    let onward = far.local_addr()?;
    let [near_cpu, far_cpu] = place.cpus();
    for (listener, onward, cpu) in
        [(alone, None, near_cpu), (far, None, far_cpu), (near, Some(onward), near_cpu)]
    {
        std::thread::spawn(move || {
            if let Err(error) = benchkit::bare::relay(listener, cpu, onward) {
                eprintln!("a relay ended: {error}");
            }
        });
    }
    std::io::stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}

struct Pair {
    child: Child,
    relay: bool,
    place: Place,
    near: String,
    far: String,
    /// The address for runs with both ends on one node or relay.
    alone: String,
}

impl Drop for Pair {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

impl Pair {
    fn start(kind: &str, place: Place) -> Result<Self, Box<dyn Error>> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["--serve", kind, place.word()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().ok_or("no output")?).read_line(&mut line)?;
        let addresses: Vec<String> = line.split_whitespace().map(String::from).collect();
        let [near, far, alone] = <[String; 3]>::try_from(addresses).map_err(|_| "it did not start")?;
        Ok(Self { relay: kind == "bare", place, near, far, alone, child })
    }

    /// The ratio of cross-node to same-node messages per CPU-second, and both figures.
    fn ratio(&self, loadgen: &Path, load: &[&str], seconds: f64) -> Result<[f64; 3], Box<dyn Error>> {
        let near = self.measure(loadgen, load, false, seconds)?;
        let far = self.measure(loadgen, load, true, seconds)?;
        Ok([near, far, far / near])
    }

    fn measure(
        &self,
        loadgen: &Path,
        load: &[&str],
        cross: bool,
        seconds: f64,
    ) -> Result<f64, Box<dyn Error>> {
        let mut command = Command::new(loadgen);
        command.args(load);
        if self.place == Place::Together {
            command.arg("--spin");
        }
        if cross {
            command.args(["--address", &self.near, "--far-address", &self.far]);
        } else {
            command.args(["--address", &self.alone]);
        }
        if self.relay {
            command.arg("--relay");
        }
        command.args(["--router-pid", &self.child.id().to_string(), "--pin", &LOAD_CPU.to_string()]);
        command.args(["--duration", &format!("{seconds}s"), "--quiet", "--json", "-"]);
        let output = command.stderr(Stdio::inherit()).output()?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        if !output.status.success() {
            return Err(format!("{load:?}: {report}").into());
        }
        report["router"]["messages_per_cpu_second"].as_f64().ok_or_else(|| "no figures for the router".into())
    }
}

fn compare(arguments: &[String]) -> Result<(), Box<dyn Error>> {
    let (mut rounds, mut seconds) = (3, 1.5);
    let mut rest = arguments.iter().filter(|argument| *argument != "--bench");
    while let Some(argument) = rest.next() {
        let value = rest.next().ok_or_else(|| format!("{argument} needs a value"))?;
        match argument.as_str() {
            "--rounds" => rounds = value.parse::<usize>()?.max(1),
            "--seconds" => seconds = value.parse::<f64>()?,
            other => return Err(format!("unknown option {other}").into()),
        }
    }
    let loadgen = Path::new(env!("CARGO_BIN_EXE_loadgen"));
    println!("128 B, RawSocket, MessagePack; messages per CPU-second; medians of {rounds}");
    for place in Place::ALL {
        let [near, far] = place.cpus();
        println!("\nnodes on CPU {near} and CPU {far}, load on CPU {LOAD_CPU}");
        println!(
            "{:<26}{:>14}{:>14}{:>8}{:>14}  wanted",
            "load", "same node", "other node", "ratio", "bare relays"
        );
        let (nodes, relays) = (Pair::start("nodes", place)?, Pair::start("bare", place)?);
        for (name, load) in LOADS {
            let mut figures = Vec::new();
            for _ in 0..rounds {
                let [near, far, ratio] = nodes.ratio(loadgen, load, seconds)?;
                figures.push([near, far, ratio, relays.ratio(loadgen, load, seconds)?[2]]);
            }
            let [near, far, ratio, bare] =
                [0, 1, 2, 3].map(|at| median(&figures.iter().map(|figures| figures[at]).collect::<Vec<_>>()));
            println!("{name:<26}{near:>14.0}{far:>14.0}{ratio:>8.2}{bare:>14.2}  ≥ {WANTED}");
        }
    }
    Ok(())
}

fn median(of: &[f64]) -> f64 {
    let mut sorted = of.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}
