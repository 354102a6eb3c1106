//! The goals for MQTT, in one interleaved run with mosquitto and rumqttd if they are on the `PATH`.
//!
//! docs/operating/loadgen.md has the options. Without `--bench`, a few messages of each kind go through
//! Signalbox.

use benchkit::loads::{Figure, Loadgen, Options, median, number};
use benchkit::servers::{Cpus, Result, Server};
use serde_json::Value;
use std::process::ExitCode;

/// One way to run a load. The first variant of a load is the base of the ratios.
struct Variant {
    name: &'static str,
    server: &'static str,
    options: &'static str,
    goal: Goal,
}

enum Goal {
    None,
    /// The base is at least this many times as quick.
    Behind(f64),
    /// It reaches at least this share of the base.
    Share(f64),
}

const fn own(name: &'static str, options: &'static str, goal: Goal) -> Variant {
    Variant { name, server: "signalbox", options, goal }
}

const fn peer(name: &'static str, factor: f64) -> Variant {
    Variant { name, server: name, options: "", goal: Goal::Behind(factor) }
}

const V311: &str = "--mqtt-version 3.1.1";
const BROKERS: &[Variant] = &[
    own("QoS 0", V311, Goal::None),
    peer("mosquitto", 10.0),
    peer("rumqttd", 4.0),
    own("QoS 1", "--mqtt-version 3.1.1 --qos 1", Goal::Share(0.5)),
];
const SESSIONS: &[Variant] = &[
    own("QoS 0", "", Goal::None),
    own("QoS 1", "--qos 1", Goal::Share(0.5)),
    own("QoS 2", "--qos 2", Goal::None),
    own("QoS 1, lasting", "--qos 1 --lasting", Goal::None),
    own("QoS 2, lasting", "--qos 2 --lasting", Goal::None),
];
/// Equal, but for the noise.
const FILTERS: &[Variant] = &[own("exact", "", Goal::None), own("wildcard", "--wildcard", Goal::Share(0.95))];

const LOADS: [(&str, &str, &[Variant]); 8] = [
    ("1 to 1, 16 B", "--payload 16", BROKERS),
    ("1 to 1, 1 KiB", "--payload 1024", BROKERS),
    ("1 to 100, 16 B", "-S 100 --window 64 --payload 16", BROKERS),
    ("1 to 100, 1 KiB", "-S 100 --window 64 --payload 1024", BROKERS),
    ("100 pairs, 16 B", "-P 100 -S 100 -T 100 --window 64 --payload 16", BROKERS),
    ("100 pairs, 1 KiB", "-P 100 -S 100 -T 100 --window 64 --payload 1024", BROKERS),
    ("MQTT 5, 100 pairs, 128 B", "-P 100 -S 100 -T 100 --window 64", SESSIONS),
    ("100,000 filters and topics", "-P 100 -S 100 -T 100 --window 64 --payload 16 --subtopics 1000", FILTERS),
];
const IDLE: &str = "idle sessions";
const IDLE_BYTES_MAX: f64 = 1_536.0;

fn main() -> ExitCode {
    run().inspect_err(|error| eprintln!("mqtt: {error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run() -> Result<()> {
    let (arguments, cpus) = (std::env::args().skip(1).collect::<Vec<_>>(), Cpus::allowed()?);
    if !arguments.iter().any(|argument| argument == "--bench") {
        let node = node(cpus)?;
        for variant in SESSIONS.iter().chain(FILTERS) {
            load(&node, &format!("pubsub --window 4 --subtopics 2 {}", variant.options), cpus, 0.02)?;
        }
        println!("mqtt: no message was lost");
        return Ok(());
    }
    let options = Options::parse(&arguments)?;
    let mut servers = vec![node(cpus)?];
    for peer in benchkit::peers::PEERS.iter().filter(|peer| BROKERS.iter().any(|it| it.server == peer.name)) {
        match peer.find() {
            Some(program) => servers.push(peer.start(&program, cpus.server)?),
            None => println!("skipped mqtt, {0}: {0} is not on the PATH", peer.program),
        }
    }
    println!("medians of {} rounds; million messages per CPU-second, and per second", options.rounds);
    for (name, line, variants) in LOADS.iter().filter(|(name, ..)| name.contains(&options.only)) {
        println!("{name}");
        let server = |variant: &Variant| servers.iter().find(|server| server.name == variant.server);
        let runs: Vec<_> = variants.iter().filter_map(|variant| Some((variant, server(variant)?))).collect();
        compare(line, &runs, &options, cpus)?;
    }
    if IDLE.contains(&options.only) { idle(cpus) } else { Ok(()) }
}

/// Every round starts with another variant. Ratios are taken within a round, because the machine drifts.
fn compare(line: &str, runs: &[(&Variant, &Server)], options: &Options, cpus: Cpus) -> Result<()> {
    let mut figures = vec![(Vec::new(), Vec::new()); runs.len()];
    for round in 0..options.rounds {
        for (index, (variant, server)) in runs.iter().enumerate().cycle().skip(round).take(runs.len()) {
            // The control plane stores the queues of persistent sessions, and shares the generator's CPU.
            let spin = if variant.options.contains("--lasting") { "" } else { "--spin" };
            let report =
                load(server, &format!("pubsub {line} {spin} {}", variant.options), cpus, options.seconds)?;
            figures[index].0.push(Figure::PerCpuSecond.of(&report)? / 1e6);
            figures[index].1.push(number(&report, "/delivered")? / options.seconds / 1e6);
        }
    }
    for ((variant, _), (by_cpu, by_clock)) in runs.iter().zip(&figures) {
        let share = median(&by_cpu.iter().zip(&figures[0].0).map(|(it, base)| it / base).collect::<Vec<_>>());
        let goal = match variant.goal {
            Goal::None => String::new(),
            Goal::Behind(goal) => {
                format!("{:.1} times behind, goal {goal}: {}", 1.0 / share, verdict(share * goal <= 1.0))
            }
            Goal::Share(goal) => format!("{share:.2} of the first, goal {goal}: {}", verdict(share >= goal)),
        };
        println!("  {:<16}{:>8.3}{:>8.3}  {goal}", variant.name, median(by_cpu), median(by_clock));
    }
    Ok(())
}

/// Each figure needs a fresh node, which has no freed memory to use again.
fn idle(cpus: Cpus) -> Result<()> {
    let bytes = |options: &str| {
        let report = load(&node(cpus)?, &format!("connect -N 15000 {options}"), cpus, 1.0)?;
        number(&report, "/connecting/memory_bytes_per_session")
    };
    let plain = bytes("")?;
    println!("{IDLE}: {plain:.0} B each, goal {IDLE_BYTES_MAX}: {}", verdict(plain <= IDLE_BYTES_MAX));
    for options in ["--subscribe", "--subscribe --wildcard", "--subscribe --lasting --qos 1"] {
        println!("  {:.0} B with {options}", bytes(options)?);
    }
    Ok(())
}

fn node(cpus: Cpus) -> Result<Server> {
    let mut node = Server::node_for("mqtt", "signalbox", &benchkit::servers::signalbox(), cpus)?;
    node.extra.push("--protocol=mqtt".into());
    Ok(node)
}

fn load(server: &Server, line: &str, cpus: Cpus, seconds: f64) -> Result<Value> {
    let arguments: Vec<_> = line.split_whitespace().chain(["--patience=30s"]).collect();
    let report = Loadgen::on(cpus.load).run(&arguments, server.address, &server.extra, seconds);
    report.map_err(|why| format!("{}: {why}", server.name).into())
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "MISSED" }
}
