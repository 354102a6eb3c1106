//! Signalbox, two relays and the other brokers on the `PATH`, in one interleaved run with one generator.
//!
//! The relay `topic` routes each message by its topic; the goals are ratios to it. The relay `bare` forwards
//! bytes without looking at them. These loads use one topic for each publisher, on one core; `layouts` has
//! those with many topics, cores and nodes. docs/operating/loadgen.md has the options. Without `--bench`, a
//! few messages of each load go through each server.

mod layouts;
mod topic;

use benchkit::loads::{Figure, Loadgen, Options, median};
use benchkit::peers::{PEERS, Peer};
use benchkit::servers::{Cpus, Result, Server};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::ExitCode;

struct Load {
    name: &'static str,
    scenario: &'static str,
    payload: u32,
    window: u32,
    /// The least ratio of Signalbox to the server of this name.
    goal: (f64, &'static str),
}

const FAN_OUT: &str = "pubsub -S 100";
const PAIRS: &str = "pubsub -P 100 -S 100 -T 100";
const LOADS: [Load; 7] = [
    Load { name: "1 to 1, 16 B", scenario: "pubsub", payload: 16, window: 1_024, goal: (0.55, "topic") },
    Load { name: "1 to 1, 1 KiB", scenario: "pubsub", payload: 1_024, window: 1_024, goal: (0.9, "topic") },
    Load { name: "1 to 100, 16 B", scenario: FAN_OUT, payload: 16, window: 64, goal: (0.95, "topic") },
    Load { name: "1 to 100, 1 KiB", scenario: FAN_OUT, payload: 1_024, window: 64, goal: (0.95, "topic") },
    Load { name: "100 pairs, 16 B", scenario: PAIRS, payload: 16, window: 64, goal: (0.7, "topic") },
    Load { name: "100 pairs, 1 KiB", scenario: PAIRS, payload: 1_024, window: 64, goal: (0.8, "topic") },
    Load { name: "RPC, 16 B", scenario: "rpc", payload: 16, window: 256, goal: (1.6, "baseline") },
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match &arguments[..] {
        [flag, name, address, cpu] if flag == "--serve" => serve(name, address, cpu),
        _ => Settings::parse(arguments).and_then(|settings| run(&settings)),
    };
    done.inspect_err(|error| eprintln!("side_by_side: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn serve(name: &str, address: &str, cpu: &str) -> Result<()> {
    let (listener, cpu) = (TcpListener::bind(address)?, cpu.parse()?);
    // The default backlog is smaller than the number of connections that arrive at once.
    rustix::net::listen(&listener, 1_024)?;
    benchkit::servers::pin(cpu)?;
    match name {
        "bare" => Ok(benchkit::bare::relay(listener, cpu, None)?),
        "topic" => Ok(topic::relay(&listener)?),
        _ => Err("--serve bare|topic ADDRESS CPU".into()),
    }
}

fn run(settings: &Settings) -> Result<()> {
    let only = &settings.options.only;
    let mut names: Vec<_> = LOADS.iter().map(|load| load.name.to_owned()).collect();
    if names.iter().any(|name| name.contains(only)) {
        Bench::start(settings)?.run()?;
    }
    names.extend(layouts::names());
    if !names.iter().any(|name| name.contains(only)) {
        return Err(format!("--only {only}: the loads are {names:?}").into());
    }
    if settings.is_measured { layouts::run(settings) } else { layouts::smoke(settings) }
}

struct Settings {
    is_measured: bool,
    options: Options,
    cpus: Cpus,
    baseline: Option<PathBuf>,
    /// The chosen brokers that are installed, with their programs.
    peers: Vec<(&'static Peer, PathBuf)>,
}

impl Settings {
    fn parse(mut arguments: Vec<String>) -> Result<Self> {
        let is_measured = arguments.iter().any(|argument| argument == "--bench");
        let (baseline, names) = (take(&mut arguments, "--baseline")?, take(&mut arguments, "--peers")?);
        let options = if is_measured {
            Options::parse(&[vec!["--rounds".into(), "5".into()], arguments].concat())?
        } else {
            Options { rounds: 1, seconds: 0.02, only: String::new() }
        };
        let (all, mut peers) = (PEERS.map(|peer| peer.name).join(","), Vec::new());
        for name in names.as_ref().unwrap_or(&all).split(',').filter(|name| *name != "none") {
            let peer = PEERS.iter().find(|peer| peer.name == name || peer.program == name);
            let peer = peer.ok_or_else(|| format!("--peers {name}: choose none, or some of {all}"))?;
            match peer.find() {
                Some(program) => peers.push((peer, program)),
                None => println!("skipped side_by_side, {name}: {} is not on the PATH", peer.program),
            }
        }
        Ok(Self {
            is_measured,
            options,
            cpus: Cpus::allowed()?,
            baseline: baseline.map(PathBuf::from),
            peers,
        })
    }
}

struct Bench<'a> {
    is_measured: bool,
    options: &'a Options,
    cpus: Cpus,
    /// Signalbox comes first.
    servers: Vec<Server>,
}

impl<'a> Bench<'a> {
    fn start(settings: &'a Settings) -> Result<Self> {
        let cpus = settings.cpus;
        let mut servers = vec![Server::node("signalbox", &benchkit::servers::signalbox(), cpus)?];
        if let Some(binary) = &settings.baseline {
            servers.push(Server::node("baseline", binary, cpus)?);
        }
        servers.push(Server::relay("topic", "--peer=mqtt", cpus.server)?);
        servers.push(Server::relay("bare", "--relay", cpus.server)?);
        for (peer, program) in &settings.peers {
            servers.push(peer.start(program, cpus.server)?);
        }
        Ok(Self { is_measured: settings.is_measured, options: &settings.options, cpus, servers })
    }

    fn run(&self) -> Result<()> {
        let (Options { rounds, seconds, only }, Cpus { server, load }) = (self.options, self.cpus);
        if !self.is_measured {
            LOADS.iter().try_for_each(|load| self.rounds(load).map(drop))?;
            println!("side_by_side: {} servers lost no message", self.servers.len());
            return Ok(());
        }
        if cfg!(debug_assertions) {
            println!("warning: the relays are part of this bench, which is a debug build");
        }
        println!("servers on CPU {server}, load on CPU {load}; medians of {rounds} rounds of {seconds} s\n");
        println!("million messages per CPU-second of the server");
        let names = || self.servers.iter().map(|server| server.name.to_owned());
        println!("{}", row("load", names()));
        let mut ratios = vec![row("load", names().skip(1)) + "  goal"];
        for load in LOADS.iter().filter(|load| load.name.contains(only)) {
            let figures = self.rounds(load)?;
            let millions = |of: &Vec<f64>| (!of.is_empty()).then(|| median(of) / 1e6);
            println!("{}", row(load.name, figures.iter().map(|of| cell(millions(of), 3))));
            ratios.push(self.ratios(load, &figures));
        }
        println!("\nSignalbox divided by each of the others\n{}", ratios.join("\n"));
        Ok(())
    }

    /// The figure of each round, by server. Every round starts with another server.
    fn rounds(&self, load: &Load) -> Result<Vec<Vec<f64>>> {
        let mut figures = vec![Vec::new(); self.servers.len()];
        for round in 0..self.options.rounds {
            for (index, server) in self.servers.iter().enumerate().cycle().skip(round).take(figures.len()) {
                figures[index]
                    .extend(self.measure(load, server).map_err(|why| format!("{}: {why}", server.name))?);
            }
        }
        Ok(figures)
    }

    fn measure(&self, load: &Load, server: &Server) -> Result<Option<f64>> {
        let window = match server.name {
            "redis" if load.scenario == "rpc" => return Ok(None),
            _ if !self.is_measured => 4,
            // It would need a second to work off a full window.
            "crossbar" => load.window / 16,
            _ => load.window,
        };
        let line = format!("{} --payload {} --window {window} --patience 30s", load.scenario, load.payload);
        let arguments: Vec<_> = line.split(' ').chain(self.is_measured.then_some("--spin")).collect();
        let loadgen = Loadgen::on(self.cpus.load);
        let report = loadgen.run(&arguments, server.address, &server.extra, self.options.seconds)?;
        if self.is_measured && report["delivered"] == 0 {
            return Err("nothing arrived within the measurement: raise --seconds".into());
        }
        Figure::PerCpuSecond.of(&report).map(Some)
    }

    /// Uses the medians of each round's ratios, because the machine's speed drifts between rounds.
    fn ratios(&self, load: &Load, figures: &[Vec<f64>]) -> String {
        let ratio = |index: usize| {
            let ratios: Vec<_> = figures[0].iter().zip(&figures[index]).map(|(ours, of)| ours / of).collect();
            (!ratios.is_empty()).then(|| median(&ratios))
        };
        let (goal, against) = load.goal;
        let verdict = match self.servers.iter().position(|server| server.name == against).and_then(ratio) {
            Some(ratio) if ratio >= goal => "met",
            Some(_) => "MISSED",
            None => "not measured",
        };
        let cells = (1..figures.len()).map(|index| cell(ratio(index), 2));
        format!("{}  {goal} of {against}: {verdict}", row(load.name, cells))
    }
}

fn row(name: &str, cells: impl Iterator<Item = String>) -> String {
    cells.fold(format!("{name:<17}"), |row, cell| format!("{row}{cell:>10}"))
}

fn cell(figure: Option<f64>, decimals: usize) -> String {
    figure.map_or("–".into(), |figure| format!("{figure:.decimals$}"))
}

/// Removes an option from `arguments` and returns its value.
fn take(arguments: &mut Vec<String>, option: &str) -> Result<Option<String>> {
    let Some(at) = arguments.iter().position(|argument| argument == option) else { return Ok(None) };
    if arguments.get(at + 1).is_none_or(|value| value.starts_with("--")) {
        return Err(format!("{option} needs a value").into());
    }
    Ok(arguments.drain(at..at + 2).nth(1))
}
