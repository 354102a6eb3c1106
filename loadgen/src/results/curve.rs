//! `loadgen curve`: throughput against the number of cores, on nodes that it starts itself.

use super::collect::{check_folder, file_names, save};
use super::{DASH, Load, NODE_CORES, Results, Summary, number, page};
use crate::launch::{self, Addresses, Node};
use crate::options::{Cli, OptionsError, ProtocolName, Scenario, parse_duration};
use crate::placement::{Cpus, Placement, list};
use crate::{Failure, measure, output, scenario};
use clap::{Args, Parser, ValueEnum, value_parser};
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
pub struct CurveOptions {
    /// Numbers of cores to measure, such as 1,2,4,6 [default: 1, 2, 4 and so on, up to half of the CPUs].
    #[arg(long, value_delimiter = ',', value_name = "COUNTS")]
    cores: Vec<usize>,
    /// The load for each core of the node.
    #[arg(long, value_enum, default_value_t = LoadName::Pairs)]
    load: LoadName,
    #[arg(long, value_enum, default_value_t = ProtocolName::Wamp)]
    protocol: ProtocolName,
    /// Size of the payload in bytes.
    #[arg(long, default_value_t = 128)]
    payload: usize,
    /// How often each number of cores runs; they take turns.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Duration of each measurement, for example 10s or 500ms.
    #[arg(long, default_value = "3s", value_parser = parse_duration)]
    duration: Duration,
    /// Duration of the same load before each measurement.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    warmup: Duration,
    /// The router's executable [default: the one beside loadgen, or else on the PATH].
    #[arg(long, value_name = "FILE")]
    signalbox: Option<PathBuf>,
    /// Also write NAME.json and NAME.html, as report does.
    #[arg(long, value_name = "NAME")]
    out: Option<String>,
    /// Print no progress to standard error.
    #[arg(long, short)]
    quiet: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LoadName {
    /// 16 publishers with 100 topics and a wildcard subscriber each, 256 in flight.
    Pairs,
    /// 4 publishers with 100 topics each, 16 in flight, and 200 wildcard subscribers.
    FanOut,
    /// 1,000 publishers with 20 topics each, 1 in flight, and 2 wildcard subscribers.
    Devices,
    /// 16 callers with a callee each, 64 in flight.
    Calls,
}

impl LoadName {
    /// The load grows with the node, so that every shard has connections and work.
    fn line(self, cores: usize) -> String {
        let pubsub = |publishers: usize, subscribers: usize, groups: usize, topics: u32, window: u32| {
            let [publishers, subscribers, groups] =
                [publishers, subscribers, groups].map(|each| each * cores);
            format!(
                "pubsub -P {publishers} -S {subscribers} -T {groups} --topics-each {topics} --window {window}"
            )
        };
        match self {
            Self::Pairs => pubsub(16, 16, 16, 100, 256),
            Self::FanOut => pubsub(4, 200, 1, 100, 16),
            Self::Devices => pubsub(1_000, 2, 1, 20, 1),
            Self::Calls => format!("rpc -C {0} -E {0} --window 64", 16 * cores),
        }
    }

    /// How many threads can share the load.
    fn threads_max(self, cores: usize) -> usize {
        match self {
            Self::Pairs | Self::Calls => 16 * cores,
            Self::FanOut | Self::Devices => cores,
        }
    }
}

/// Returns whether there were no faults.
pub fn curve(options: &CurveOptions) -> Result<bool, Failure> {
    let cpus = Cpus::allowed().map_err(Failure::Cpus)?;
    let placements: Vec<_> = options.counts(&cpus)?.into_iter().map(|count| cpus.place(count)).collect();
    scenario::check_payload(options.payload)?;
    options.out.as_deref().map(check_folder).transpose()?;
    let mut results = Results { title: Some(TITLE.into()), ..Results::default() };
    for round in 1..=options.rounds {
        for placement in &placements {
            if !options.quiet {
                let (rounds, node, load) = (options.rounds, list(&placement.node), list(&placement.load));
                output::note(format_args!("round {round} of {rounds}: node on CPUs {node}, load on {load}"));
            }
            results.add(options.run(placement)?);
            options.out.as_deref().map(|out| save(&results, out)).transpose()?;
        }
    }
    output::line(draw(&results))?;
    if let Some([json, html]) = options.out.as_deref().map(file_names) {
        output::line(format_args!("wrote {json} and {html}"))?;
    }
    Ok(results.loads.iter().all(Load::is_ok))
}

impl CurveOptions {
    fn counts(&self, cpus: &Cpus) -> Result<Vec<usize>, OptionsError> {
        let mut counts = if self.cores.is_empty() { cpus.steps() } else { self.cores.clone() };
        counts.sort_unstable();
        counts.dedup();
        let max = cpus.count().min(base::ids::SHARDS_MAX);
        if counts.iter().any(|count| !(1..=max).contains(count)) {
            return Err(OptionsError(format!("--cores takes numbers of cores, here from 1 to {max}")));
        }
        Ok(counts)
    }

    /// One round on a fresh node.
    fn run(&self, placement: &Placement) -> Result<Value, Failure> {
        let transport = if self.protocol == ProtocolName::Mqtt { "mqtt" } else { "rawsocket" };
        let program = self.signalbox.clone().unwrap_or_else(launch::signalbox);
        let mut node = Node::start(&program, transport, placement)?;
        let scenario = self.scenario(placement, &node.await_ready()?);
        // A run pins the thread that starts it, and the next node would inherit that.
        let report = std::thread::scope(|scope| scope.spawn(|| measure(&scenario)).join());
        let report = report.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let (cores, mut round) = (placement.node.len(), serde_json::to_value(&report)?);
        round["workload"] = format!("{}: {}", page::cores(cores as f64), report.workload).into();
        round["node"] = serde_json::json!({"cores": cores, "shares_cpus": placement.is_shared});
        Ok(round)
    }

    fn scenario(&self, placement: &Placement, Addresses { admin, listener }: &Addresses) -> Scenario {
        let cores = placement.node.len();
        let line = format!("loadgen {} --payload {}", self.load.line(cores), self.payload);
        let mut scenario = Cli::parse_from(line.split(' ')).scenario().expect("the line names a scenario");
        let common = scenario.common_mut();
        (common.address, common.admin) = (Some(listener.clone()), admin.clone());
        (common.duration, common.warmup, common.patience) = (self.duration, self.warmup, PATIENCE);
        (common.protocol, common.by_core, common.quiet) = (Some(self.protocol), self.out.is_some(), true);
        (common.pin, common.spin) = (placement.load.clone(), !placement.is_shared);
        common.threads = placement.load.len().min(self.load.threads_max(cores)) as u32;
        scenario
    }
}

/// The table, the curve and the warnings.
fn draw(results: &Results) -> String {
    let median = |load: &Load, pointer| load.summary(pointer).map(|summary| summary.median);
    let point = |load| (median(load, NODE_CORES).unwrap_or(1.0), median(load, RATE).unwrap_or(0.0));
    let points: Vec<(f64, f64)> = results.loads.iter().map(point).collect();
    let (first_cores, first_rate) = points.first().copied().unwrap_or((1.0, 0.0));
    let linear = |cores: f64| first_rate * cores / first_cores;
    let full = points.iter().map(|(cores, rate)| linear(*cores).max(*rate)).fold(1.0, f64::max);
    let (mut table, mut curve, mut warnings) = (vec![row(HEADS.map(String::from))], Vec::new(), Vec::new());
    for (load, (cores, rate)) in results.loads.iter().zip(points) {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| DASH.into());
        table.push(row([
            number(cores),
            number(rate),
            or_dash(load.summary(RATE).map(Summary::show_spread)),
            or_dash((first_rate > 0.0).then(|| format!("{:.2}", rate / first_rate))),
            or_dash(median(load, "/router/messages_per_cpu_second").map(number)),
            or_dash(median(load, "/router/cpus").map(|cpus| format!("{cpus:.2}"))),
        ]));
        let [bar, ideal] = [rate, linear(cores)].map(|rate| (rate / full * COLUMNS).round() as usize);
        curve.push(format!("{cores:>5} |{:.<ideal$}", "#".repeat(bar)));
        let warning = |text: String| format!("warning, {}: {text}", page::cores(cores));
        warnings.extend(page::warnings(load).into_iter().map(warning));
    }
    let names = results.loads.iter().map(|load| load.workload.clone()).collect();
    curve.insert(0, "cores |# messages per second; . if they grew in proportion to the cores".into());
    let parts: [Vec<String>; 4] = [names, table, curve, warnings];
    parts.iter().filter(|part| !part.is_empty()).map(|part| part.join("\n")).collect::<Vec<_>>().join("\n\n")
}

fn row([cores, rate, spread, speed_up, per_cpu, busy]: [String; 6]) -> String {
    format!("{cores:>5}{rate:>14}{spread:>13}{speed_up:>10}{per_cpu:>16}{busy:>11}")
}

const TITLE: &str = "Signalbox: throughput against the number of cores";
const HEADS: [&str; 6] = ["cores", "messages/s", "spread", "speed-up", "per CPU-second", "CPUs used"];
const RATE: &str = "/delivered_per_second";
/// Length of the longest bar.
const COLUMNS: f64 = 60.0;
const PATIENCE: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Command;
    use serde_json::json;

    #[test]
    fn the_curve_shows_the_distance_to_linear_growth() {
        let mut results = Results::default();
        for (cores, rate) in [(1, 1_000), (2, 1_900), (4, 3_000)] {
            let node = json!({"cores": cores, "shares_cpus": cores == 4});
            let name = cores.to_string();
            results.add(json!({"workload": name, "ok": true, "delivered_per_second": rate, "node": node}));
        }
        let text = draw(&results);
        let [one, four] = [15, 45].map(|length| "#".repeat(length));
        let parts = [format!("    1 |{one}\n"), format!("    4 |{four}{}\n", ".".repeat(15)), "1.90".into()];
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        assert_eq!(text.matches("warning").count(), 1, "{text}");
        assert!(text.contains("warning, 4 cores: the load shared"), "{text}");
        assert!(page::render(&results).contains("Messages per second by the node's cores"));
    }

    #[test]
    fn every_load_is_valid_in_both_protocols() {
        let placement = Placement { node: vec![0], load: vec![1, 2], is_shared: false };
        let addresses = Addresses { admin: "127.0.0.1:1".into(), listener: "127.0.0.1:2".into() };
        for load in ["pairs", "fan-out", "devices", "calls"] {
            for protocol in ["wamp", "mqtt"] {
                let cli = Cli::parse_from(["loadgen", "curve", "--load", load, "--protocol", protocol]);
                let Some(Command::Curve(options)) = cli.command else { panic!() };
                let mut scenario = options.scenario(&placement, &addresses);
                let common = scenario.common_mut();
                let (endpoint, threads) = (common.endpoint().unwrap(), common.threads as usize);
                let parts = match &scenario {
                    Scenario::Pubsub(options) => scenario::pubsub(options, &endpoint).unwrap().len(),
                    Scenario::Rpc(options) => scenario::rpc(options, &endpoint).unwrap().len(),
                    Scenario::Connect(_) => panic!(),
                };
                assert_eq!(parts, threads, "{load}");
            }
        }
    }
}
