//! The load generator of Signalbox. It has its own event loop and uses the codecs of `common`, but no WAMP
//! library.
//!
//! ```text
//! options ▶ scenario ▶ run ▶ io ◀▶ client (sessions, no IO)
//!                            │◀▶ pubsub | rpc | idle (workloads, no IO) ▶ senders, template, window, checker
//!                            └▶ process (the router's CPU and memory), cores ▶ report ▶ results
//! ```

mod blob;
mod checker;
mod client;
mod connections;
mod context;
mod cores;
#[cfg(test)]
mod fake;
mod idle;
mod io;
mod launch;
mod mqtt;
mod node;
mod options;
mod outbox;
mod output;
mod peer;
mod placement;
mod process;
mod pubsub;
mod report;
mod results;
mod rpc;
mod run;
mod scenario;
mod schedule;
mod senders;
mod status;
mod tally;
mod template;
mod tls;
mod topics;
mod window;
mod workload;

use clap::Parser;
use codec::transport::Framing;
use options::{
    Cli, Command, Common, ConnectOptions, Endpoint, Load, OptionsError, PeerName, PubSubOptions, RouterPid,
    RpcOptions, Scenario,
};
use process::{Process, RouterProcesses};
use report::Report;
use run::{Part, RunError, Timing};
use std::process::ExitCode;
use std::time::Duration;
use workload::Workload;

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Options(#[from] OptionsError),
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Status(#[from] status::StatusError),
    #[error(transparent)]
    Launch(#[from] launch::LaunchError),
    #[error("cannot find the CPUs of this process: {0}")]
    Cpus(#[source] std::io::Error),
    #[error("cannot write {path}: {source}")]
    Write { path: String, source: std::io::Error },
    #[error("cannot encode the result: {0}")]
    Json(#[from] serde_json::Error),
}

/// Runs the command line.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    if cli.command.is_none() && cli.default.pin.is_empty() && !cli.default.quiet {
        output::note(PINNING);
    }
    let done = match cli.command {
        // The workload of published results.
        None => execute(Scenario::of_line("pubsub", cli.default)),
        Some(Command::Run(scenario)) => execute(scenario),
        Some(Command::Report(options)) => results::collect::report(&options),
        Some(Command::Compare(options)) => results::compare::compare(&options),
        Some(Command::Curve(options)) => results::curve::curve(&options),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_FAULTS),
        Err(error) => {
            output::note(format_args!("loadgen: {error}"));
            ExitCode::from(if matches!(error, Failure::Options(_)) { EXIT_OPTIONS } else { EXIT_FAULTS })
        }
    }
}

const PINNING: &str = "\
For figures that you can repeat, give the router and the load a core each:
  router  signalbox run --cores 0
  load    loadgen --pin 1 --spin
loadgen --help lists other loads, and reports with charts.
";
const EXIT_FAULTS: u8 = 1;
const EXIT_OPTIONS: u8 = 2;

/// Runs a scenario and prints the report. Returns whether there were no faults.
fn execute(mut scenario: Scenario) -> Result<bool, Failure> {
    let json = scenario.common_mut().json.take();
    let report = measure(&scenario)?;
    match json.as_deref() {
        Some("-") => output::line(serde_json::to_string_pretty(&report)?)?,
        Some(path) => {
            write_file(path, &serde_json::to_string_pretty(&report)?)?;
            output::line(&report)?;
        }
        None => output::line(&report)?,
    }
    Ok(report.ok)
}

fn measure(scenario: &Scenario) -> Result<Report, Failure> {
    match scenario {
        Scenario::Pubsub(options) => {
            let PubSubOptions { publishers, subscribers, topics, load, common, .. } = options;
            let endpoint = common.endpoint()?;
            let how = describe(load, common, &endpoint);
            let mut what = format!("pubsub {publishers} to {subscribers} on {topics} topics, {how}");
            what.extend(options.topics_each.map(|count| format!(", topics for each publisher: {count}")));
            what.extend(options.publisher_serializer.map(|name| format!(", publishers {name:?}")));
            what.extend(options.acknowledge.then_some(", acknowledged"));
            let parts = scenario::pubsub(options, &endpoint)?;
            measure_parts("pubsub", "events", what, parts, &endpoint, common, Some(load))
        }
        Scenario::Rpc(options) => {
            let RpcOptions { callers, callees, load, common, .. } = options;
            let endpoint = common.endpoint()?;
            let how = describe(load, common, &endpoint);
            let mut what = format!("rpc {callers} callers, {callees} callees, {how}");
            what.extend(options.callee_serializer.map(|name| format!(", callees {name:?}")));
            let parts = scenario::rpc(options, &endpoint)?;
            measure_parts("rpc", "results", what, parts, &endpoint, common, Some(load))
        }
        Scenario::Connect(options) => {
            let ConnectOptions { sessions, churn, common, .. } = options;
            let endpoint = common.endpoint()?;
            let mut how = describe_transport(common, &endpoint);
            how.extend(options.subscribe.then_some(", one subscription each"));
            let what = format!("connect {sessions} sessions, {how}, {churn} renewed/s");
            let parts = scenario::connect(options, &endpoint)?;
            measure_parts("connect", "renewals", what, parts, &endpoint, common, None)
        }
    }
}

fn measure_parts<W: Workload>(
    scenario: &'static str,
    unit: &'static str,
    what: String,
    parts: Vec<Part<W>>,
    endpoint: &Endpoint,
    common: &Common,
    load: Option<&Load>,
) -> Result<Report, Failure> {
    let sessions = scenario::connections(&parts);
    let target = scenario::target(sessions, endpoint)?;
    if let Some(note) = scenario::thread_note(common, parts.len()) {
        output::note(format_args!("loadgen: {note}"));
    }
    let relay = load.is_some_and(|load| load.relay);
    let is_node = !relay && load.is_none_or(|load| load.peer.is_none());
    let router = find_router(common, is_node)?;
    let sampler = cores::Sampler { admin: is_node.then(|| common.admin.clone()), router: router.clone() };
    let timing = Timing {
        warmup: if common.by_core { common.warmup.max(cores::WARMUP_MIN) } else { common.warmup },
        duration: common.duration,
        patience: common.patience,
        settle: match common.far_address {
            Some(_) => FAR_SETTLE,
            None if relay => RELAY_SETTLE,
            None => Duration::ZERO,
        },
        cpus: common.pin.clone(),
        spin: common.spin,
        progress: !common.quiet,
        sampler: common.by_core.then_some(sampler),
    };
    let is_from_admin = router.is_some() && matches!(common.router_pid, None | Some(RouterPid::Auto));
    let received = is_from_admin.then(|| status::messages_received(&common.admin)).flatten();
    let mut outcome = run::run(parts, &target, &timing, router.as_ref())?;
    if received.is_some_and(|before| status::stayed_idle(&common.admin, before)) {
        (outcome.cpu, outcome.connecting_cpu, outcome.memory) = (None, None, None);
        let advice = "give --admin the address of the node under load";
        outcome.router_fault =
            Some(format!("the node at {} received none of the load: {advice}", common.admin));
    }
    let pid = router.map(|router| router.pid());
    Ok(Report::new(scenario, unit, report::with_singulars(&what), sessions, pid, &outcome))
}

/// The router's processes. Unless `--router-pid` is given, a missing answer of the node is only a warning.
fn find_router(common: &Common, is_node: bool) -> Result<Option<RouterProcesses>, Failure> {
    let named = |name, pids: &[u32]| pids.iter().map(|&pid| Process { name, pid }).collect::<Vec<_>>();
    let mut processes = match &common.router_pid {
        Some(RouterPid::Pids(pids)) => named("router", pids),
        Some(RouterPid::Auto) => node::processes(&common.admin)?,
        Some(RouterPid::None) => Vec::new(),
        None if !is_node => Vec::new(),
        None => node::processes(&common.admin)
            .inspect_err(|error| output::note(format_args!("loadgen: cannot measure the router: {error}")))
            .unwrap_or_default(),
    };
    if !processes.is_empty() {
        processes.extend(named("far router", &common.far_router_pid));
    }
    Ok(RouterProcesses::new(processes))
}

fn write_file(path: &str, text: &str) -> Result<(), Failure> {
    std::fs::write(path, format!("{text}\n")).map_err(|source| Failure::Write { path: path.into(), source })
}

fn describe(load: &Load, common: &Common, endpoint: &Endpoint) -> String {
    let pace = match load.rate {
        Some(rate) => format!("{rate}/s"),
        None => format!("{} in flight each", load.window),
    };
    let transport = match load.peer {
        Some(PeerName::Mqtt) if common.mqtt != Default::default() => common.mqtt.describe(true),
        Some(protocol) => format!("{protocol:?}"),
        None if load.relay => "bare relay".into(),
        None => describe_transport(common, endpoint),
    };
    format!("{} B, {transport}, {pace}", load.payload)
}

fn describe_transport(common: &Common, endpoint: &Endpoint) -> String {
    let transport = match endpoint.framing {
        Framing::RawSocket if common.is_mqtt() => "TCP",
        Framing::RawSocket => "RawSocket",
        _ => "WebSocket",
    };
    let tls = if endpoint.tls.is_some() { " over TLS" } else { "" };
    if common.is_mqtt() {
        return format!("{transport}{tls} {}", common.mqtt.describe(false));
    }
    format!("{transport}{tls} {:?}", common.serializer)
}

/// Subscriptions and registrations take a moment to reach the other node.
const FAR_SETTLE: Duration = Duration::from_secs(1);
/// A relay does not acknowledge connections, so it gets some time to register them.
const RELAY_SETTLE: Duration = Duration::from_millis(200);
