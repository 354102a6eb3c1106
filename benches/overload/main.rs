//! Measures the throughput of an overloaded shard, and the latency of calls on it.
//!
//! The peak is the best goodput of publishers that keep to a window. In the flood they write whatever their
//! sockets take. TCP holds them back, so the bench prints both what they can write without a router and what
//! the sockets took. docs/operating/loadgen.md has the options. Without `--bench` it only checks that events
//! and calls get through a small flood.

mod flood;

use benchkit::loads::{Figure, Loadgen, Options, median, number};
use benchkit::servers::{Cpus, Result, Server};
use flood::{Flood, PAYLOAD_BYTES, Rates};
use std::process::ExitCode;

const PAIRS: usize = 64;
const WINDOWS: [usize; 3] = [64, 256, 1_024];
const CALLS_PER_SECOND: f64 = 500.0;
const OFFER_MIN: f64 = 10.0;
const GOODPUT_MIN: f64 = 0.8;
const CALLER_P99_MS_MAX: f64 = 10.0;
/// Subscribers answer no pings, so a phase must end before the router gives up on them.
const SECONDS_MAX: f64 = 20.0;

fn main() -> ExitCode {
    run()
        .inspect_err(|error| eprintln!("overload: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run() -> Result<()> {
    let (arguments, cpus): (Vec<String>, _) = (std::env::args().skip(1).collect(), Cpus::allowed()?);
    if !arguments.iter().any(|argument| argument == "--bench") {
        Bench { cpus, pairs: 2, topics: 2, seconds: 0.05, nice: 0 }.round(&WINDOWS[..1])?;
        println!("overload: events and calls get through a flood");
        return Ok(());
    }
    let Options { rounds, seconds, only } = Options::parse(&arguments)?;
    if !only.is_empty() || !(0.0..=SECONDS_MAX).contains(&seconds) {
        return Err(format!("the options are --rounds, and --seconds up to {SECONDS_MAX}").into());
    }
    println!(
        "router on CPU {}, load on CPU {}; {PAIRS} pairs, {PAYLOAD_BYTES} B; \
         medians of {rounds} rounds of {seconds} s",
        cpus.server, cpus.load
    );
    for (topics, title) in [(2, "two topics in turn"), (1, "one topic, so bursts")] {
        println!("\n== {title}");
        let bench = Bench { cpus, pairs: PAIRS, topics, seconds, nice: 10 };
        print(&(0..rounds).map(|_| bench.round(&WINDOWS)).collect::<Result<Vec<_>>>()?);
    }
    Ok(())
}

struct Bench {
    cpus: Cpus,
    pairs: usize,
    /// Topics of each publisher.
    topics: usize,
    seconds: f64,
    /// Lowers the priority of the flood, so that the caller does not wait for the CPU that they share.
    nice: i32,
}

struct Round {
    /// Messages per second that the publishers write without a router.
    offer: f64,
    peak: Phase,
    flood: Phase,
}

struct Phase {
    rates: Rates,
    router_cpus: f64,
    caller_p99_ms: f64,
}

impl Bench {
    fn round(&self, windows: &[usize]) -> Result<Round> {
        let offer = self
            .on_load_cpu(|| Flood::direct(self.pairs)?.run(None, |time| time.as_secs_f64() > self.seconds))?;
        let phases = windows.iter().map(|window| self.phase(Some(*window))).collect::<Result<Vec<_>>>()?;
        let peak = phases.into_iter().max_by(|one, two| one.rates.delivered.total_cmp(&two.rates.delivered));
        Ok(Round { offer: offer.delivered, peak: peak.expect("there is a window"), flood: self.phase(None)? })
    }

    /// Each phase has a new node, so it inherits no backlog.
    fn phase(&self, window: Option<usize>) -> Result<Phase> {
        let node = Server::node("signalbox", &benchkit::servers::signalbox(), self.cpus)?;
        let mut flood = Flood::through(node.address, self.pairs, self.topics)?;
        // Fills the buffers of the sockets.
        self.on_load_cpu(|| flood.run(window, |time| time.as_secs_f64() > self.seconds.min(0.5)))?;
        std::thread::scope(|scope| {
            let caller = scope.spawn(|| {
                let load = ["rpc", &format!("--rate={CALLS_PER_SECOND}"), "--payload=16", "--patience=60s"];
                let report = Loadgen::on(self.cpus.load).run(&load, node.address, &node.extra, self.seconds);
                report.map_err(|error| error.to_string())
            });
            let rates = self.on_load_cpu(|| flood.run(window, |_| caller.is_finished()))?;
            let report = caller.join().expect("the caller does not panic")?;
            Ok(Phase {
                rates,
                router_cpus: number(&report, "/router/cpus")?,
                caller_p99_ms: self.p99_ms(&report)?,
            })
        })
    }

    /// Results that arrive after the measurement are not in the percentiles, so a starved caller would look
    /// fast. Its p99 is infinite instead.
    fn p99_ms(&self, report: &serde_json::Value) -> Result<f64> {
        let is_starved = number(report, "/latency_us/count")? <= 0.9 * CALLS_PER_SECOND * self.seconds;
        Ok(if is_starved { f64::INFINITY } else { Figure::P99.of(report)? / 1e3 })
    }

    /// Uses a thread of its own, because child processes would inherit its CPU and its priority.
    fn on_load_cpu(&self, publish: impl FnOnce() -> Result<Rates> + Send) -> Result<Rates> {
        let work = || -> Result<Rates> {
            benchkit::servers::pin(self.cpus.load)?;
            rustix::process::nice(self.nice)?;
            publish()
        };
        let rates = std::thread::scope(|scope| scope.spawn(|| work().map_err(|why| why.to_string())).join());
        Ok(rates.expect("the flood does not panic")?)
    }
}

fn print(rounds: &[Round]) {
    let of = |figure: &dyn Fn(&Round) -> f64| median(&rounds.iter().map(figure).collect::<Vec<_>>());
    println!("{:<28}{:>12}{:>12}", "", "peak", "flood");
    let row = |name: &str, figure: fn(&Phase) -> f64| {
        let (peak, flood) = (of(&|round| figure(&round.peak)), of(&|round| figure(&round.flood)));
        println!("{name:<28}{peak:>12.3}{flood:>12.3}");
    };
    row("sockets took, million/s", |phase| phase.rates.written / 1e6);
    row("goodput, million/s", |phase| phase.rates.delivered / 1e6);
    row("CPUs used by the router", |phase| phase.router_cpus);
    row("caller's p99, ms", |phase| phase.caller_p99_ms);
    let offer = of(&|round| round.offer / round.peak.rates.delivered);
    let goodput = of(&|round| round.flood.rates.delivered / round.peak.rates.delivered);
    let p99 = of(&|round| round.flood.caller_p99_ms);
    println!("\nwithout a router the publishers write {:.1} million/s", of(&|round| round.offer / 1e6));
    for (name, figure, sign, goal, is_met) in [
        ("that offer / peak", offer, '≥', OFFER_MIN, offer >= OFFER_MIN),
        ("goodput / peak", goodput, '≥', GOODPUT_MIN, goodput >= GOODPUT_MIN),
        ("caller's p99, ms", p99, '<', CALLER_P99_MS_MAX, p99 < CALLER_P99_MS_MAX),
    ] {
        println!("{name:<28}{figure:>12.2}  goal {sign} {goal}: {}", if is_met { "met" } else { "MISSED" });
    }
}
