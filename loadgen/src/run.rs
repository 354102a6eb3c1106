//! Runs the worker threads through all phases, prints progress and measures the router.
//!
//! ```text
//! connect ─▶ (all ready) ─▶ warm up ─▶ measure ─▶ drain ─▶ goodbye
//! ```

use crate::cores::{self, Cores, Sampler};
use crate::io::{Clock, Driver, IoError, Target};
use crate::output;
use crate::process::{CpuUse, ProcessError, RouterProcesses};
use crate::tally::Tally;
use crate::workload::{Phases, Turn, Workload};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// The part of a run on one thread.
pub struct Part<W> {
    pub workload: W,
    pub plans: Vec<crate::client::ClientPlan>,
}

/// Durations of the phases and options of the threads.
#[derive(Clone, Debug)]
pub struct Timing {
    pub warmup: Duration,
    pub duration: Duration,
    /// Time without any arrival after which messages in flight count as lost.
    pub patience: Duration,
    /// Time between the last session and the first message, for targets that do not acknowledge everything.
    pub settle: Duration,
    /// CPUs to pin the threads to, in order; empty if they are not pinned.
    pub cpus: Vec<usize>,
    /// Never sleep while waiting.
    pub spin: bool,
    pub progress: bool,
    /// Collects figures by core.
    pub sampler: Option<Sampler>,
}

#[derive(Default, Debug)]
pub struct Outcome {
    pub tally: Tally,
    pub measured: Duration,
    pub delivered: u64,
    pub sent: u64,
    /// Time from the first connection until all sessions were ready.
    pub connecting: Duration,
    pub cpu: Option<CpuUse>,
    /// This program's own CPU time, which shows whether it was the bottleneck.
    pub own_cpu: Option<CpuUse>,
    /// The share of the time in which the busiest thread of this program had work.
    pub own_busy: Option<f64>,
    pub connecting_cpu: Option<CpuUse>,
    /// The router's memory (PSS) in bytes, before the first connection and with all connections.
    pub memory: Option<(u64, u64)>,
    /// Why CPU time or memory is missing.
    pub router_fault: Option<String>,
    pub cores: Option<Cores>,
}

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Io(#[from] IoError),
    #[error("{ready} of {connections} sessions were ready after {} s", CONNECT_TIME_OUT.as_secs())]
    Connecting { ready: usize, connections: usize },
    #[error("nothing arrived for {} s with {in_flight} messages in flight; {counts}", patience.as_secs_f64())]
    Stalled { in_flight: u64, patience: Duration, counts: String },
    #[error("cannot pin a thread to CPU {cpu}: {source}; allowed CPUs: {allowed}")]
    Pin { cpu: usize, allowed: &'static str, source: std::io::Error },
    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

/// State shared by the threads. Each worker updates its own counters once per turn.
struct Shared {
    timing: Timing,
    clock: Clock,
    /// Zero until all sessions are ready.
    start_ns: AtomicU64,
    /// The measurement has ended; workers start no new messages.
    stopped: AtomicBool,
    /// The first error of any thread, which ends the run.
    failure: OnceLock<RunError>,
    workers: Vec<Counters>,
}

#[derive(Default)]
#[repr(align(128))]
struct Counters {
    ready: AtomicUsize,
    all_ready: AtomicBool,
    sent: AtomicU64,
    delivered: AtomicU64,
    in_flight: AtomicU64,
    /// Time of the measurement spent in polls that neither sent nor received.
    idle_ns: AtomicU64,
}

impl Shared {
    fn fail(&self, error: RunError) {
        self.failure.get_or_init(|| error);
    }

    fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    fn sum(&self, counter: impl Fn(&Counters) -> &AtomicU64) -> u64 {
        self.workers.iter().map(|worker| counter(worker).load(Ordering::Relaxed)).sum()
    }
}

/// Runs each part on its own thread.
///
/// # Errors
/// Sessions could not be opened or ended early, or messages stopped arriving.
pub fn run<W: Workload>(
    parts: Vec<Part<W>>,
    target: &Target,
    timing: &Timing,
    router: Option<&RouterProcesses>,
) -> Result<Outcome, RunError> {
    let connections: usize = parts.iter().map(|part| part.plans.len()).sum();
    let shared = Shared {
        timing: timing.clone(),
        clock: Clock::start(),
        start_ns: AtomicU64::new(0),
        stopped: AtomicBool::new(false),
        failure: OnceLock::new(),
        workers: parts.iter().map(|_| Counters::default()).collect(),
    };
    if let Some(cpu) = timing.cpus.first() {
        // Keeps this thread off the router's CPUs, too. The workers are pinned individually.
        pin(*cpu)?;
    }
    let mut observer = Observer { router, outcome: Outcome::default() };
    let at_begin = (observer.cpu(), observer.memory());
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        let mut connections_before = 0;
        for (index, part) in parts.into_iter().enumerate() {
            let target = Target { connections_before, ..target.clone() };
            connections_before += part.plans.len();
            let shared = &shared;
            let work = move || work(index, part, target, shared).map_err(|error| shared.fail(error));
            match std::thread::Builder::new().name(format!("load-{index}")).spawn_scoped(scope, work) {
                Ok(thread) => threads.push(thread),
                Err(error) => return shared.fail(RunError::Thread(error)),
            }
        }
        observer.watch(connections, at_begin, &shared);
        for thread in threads {
            if let Ok(tally) = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                observer.outcome.tally.add(&tally);
            }
        }
    });
    let outcome = Outcome { own_busy: own_busy(&observer.outcome, &shared), ..observer.outcome };
    shared.failure.into_inner().map_or(Ok(outcome), Err)
}

/// A thread that spins always uses a whole CPU, so its idle polls count instead of its CPU time.
fn own_busy(observed: &Outcome, shared: &Shared) -> Option<f64> {
    let share = if shared.timing.spin {
        let idle_ns = shared.workers.iter().map(|worker| worker.idle_ns.load(Ordering::Relaxed)).min()?;
        1.0 - idle_ns as f64 / shared.timing.duration.as_nanos() as f64
    } else {
        let seconds = observed.own_cpu.as_ref()?.threads.iter().map(|thread| thread.seconds);
        seconds.fold(0.0, f64::max) / observed.measured.as_secs_f64()
    };
    share.is_finite().then(|| share.clamp(0.0, 1.0))
}

fn work(index: usize, part: Part<impl Workload>, target: Target, shared: &Shared) -> Result<Tally, RunError> {
    let (Part { mut workload, plans }, timing) = (part, &shared.timing);
    if !timing.cpus.is_empty() {
        pin(timing.cpus[index % timing.cpus.len()])?;
    }
    // By default the kernel may delay each wake-up by 50 µs.
    let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1));
    let counters = &shared.workers[index];
    let mut driver = Driver::new(shared.clock, target, plans)?;
    let phases = loop {
        if shared.has_failed() {
            return Ok(Tally::default());
        }
        let start_ns = shared.start_ns.load(Ordering::Acquire);
        if start_ns != 0 {
            let measure_ns = start_ns + timing.warmup.as_nanos() as u64;
            break Phases { start_ns, measure_ns, end_ns: measure_ns + timing.duration.as_nanos() as u64 };
        }
        driver.turn(shared.clock.now_ns() + BARRIER_POLL_NS, false, &mut workload)?;
        counters.ready.store(driver.ready(), Ordering::Relaxed);
        counters.all_ready.store(driver.all_ready(), Ordering::Release);
    };
    workload.start(phases);
    exchange(&mut driver, &mut workload, phases, shared, counters)?;
    let tally = workload.finish();
    driver.leave_all();
    let end_ns = shared.clock.now_ns() + GOODBYE_TIME_OUT.as_nanos() as u64;
    while !driver.all_gone() && shared.clock.now_ns() < end_ns {
        // An error after the measurement does not matter.
        if driver.turn(shared.clock.now_ns() + BARRIER_POLL_NS, false, &mut workload).is_err() {
            break;
        }
    }
    Ok(tally)
}

/// Sends until the run is stopped, then waits for messages in flight.
fn exchange(
    driver: &mut Driver,
    workload: &mut impl Workload,
    phases: Phases,
    shared: &Shared,
    counters: &Counters,
) -> Result<(), RunError> {
    let timing = &shared.timing;
    let patience_ns = timing.patience.as_nanos() as u64;
    let mut progress = (workload.tally().delivered, shared.clock.now_ns());
    let mut idle_since_ns: Option<u64> = None;
    loop {
        let now_ns = shared.clock.now_ns();
        if let Some(since_ns) = idle_since_ns {
            counters.idle_ns.fetch_add(now_ns - since_ns, Ordering::Relaxed);
        }
        let stopped = shared.stopped.load(Ordering::Acquire);
        let sending = now_ns >= phases.start_ns && !stopped;
        let sent = workload.tally().sent;
        let due_ns = workload.turn(Turn { now_ns, sending }, driver.outbox());
        let &Tally { delivered, in_flight, .. } = workload.tally();
        counters.sent.store(workload.tally().sent, Ordering::Relaxed);
        counters.delivered.store(delivered, Ordering::Relaxed);
        counters.in_flight.store(in_flight, Ordering::Relaxed);
        if stopped && in_flight == 0 || shared.has_failed() {
            return Ok(());
        }
        if delivered != progress.0 || in_flight == 0 {
            progress = (delivered, now_ns);
        } else if now_ns - progress.1 > patience_ns {
            return if stopped {
                Ok(())
            } else {
                Err(stalled(in_flight, timing.patience, workload.finish()))
            };
        }
        let deadline_ns = if timing.spin {
            now_ns
        } else if now_ns < phases.start_ns {
            phases.start_ns
        } else if now_ns < phases.end_ns {
            phases.end_ns.min(due_ns.unwrap_or(u64::MAX)).min(now_ns + FAILURE_POLL_NS)
        } else {
            due_ns.unwrap_or(u64::MAX).min(now_ns + BARRIER_POLL_NS)
        };
        let has_worked = driver.turn(deadline_ns, sending, workload)? || workload.tally().sent != sent;
        idle_since_ns = (!has_worked && phases.measures(now_ns)).then_some(now_ns);
    }
}

fn stalled(in_flight: u64, patience: Duration, tally: Tally) -> RunError {
    let fault = tally.first_fault.map(|fault| format!("; first fault: {fault}")).unwrap_or_default();
    let counts = format!(
        "{} sent, {} delivered, {} duplicated, {} reordered, {} refused{fault}",
        tally.sent, tally.delivered, tally.duplicated, tally.reordered, tally.refused
    );
    RunError::Stalled { in_flight, patience, counts }
}

fn pin(cpu: usize) -> Result<(), RunError> {
    // Read once, before the first call narrows the set.
    static ALLOWED: OnceLock<String> = OnceLock::new();
    let allowed = ALLOWED.get_or_init(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        list.unwrap_or("unknown").trim().into()
    });
    let failed = |source| RunError::Pin { cpu, allowed, source };
    if cpu >= rustix::thread::CpuSet::MAX_CPU {
        return Err(failed(std::io::ErrorKind::InvalidInput.into()));
    }
    let mut set = rustix::thread::CpuSet::new();
    set.set(cpu);
    rustix::thread::sched_setaffinity(None, &set).map_err(|error| failed(error.into()))
}

/// Reads the counters and measures the router, on the thread that started the workers.
struct Observer<'a> {
    router: Option<&'a RouterProcesses>,
    outcome: Outcome,
}

impl Observer<'_> {
    fn cpu(&mut self) -> Option<CpuUse> {
        let read = self.router?.cpu();
        self.note(read)
    }

    fn memory(&mut self) -> Option<u64> {
        let read = self.router?.memory_bytes();
        self.note(read)
    }

    fn note<T>(&mut self, read: Result<T, ProcessError>) -> Option<T> {
        read.map_err(|error| self.outcome.router_fault.get_or_insert_with(|| error.to_string()).len()).ok()
    }

    /// `at_begin`: the router's CPU time and memory before the first connection.
    fn watch(&mut self, connections: usize, at_begin: (Option<CpuUse>, Option<u64>), shared: &Shared) {
        let (clock, timing) = (shared.clock, &shared.timing);
        while !shared.workers.iter().all(|worker| worker.all_ready.load(Ordering::Acquire)) {
            if clock.now_ns() > CONNECT_TIME_OUT.as_nanos() as u64 {
                let ready = shared.workers.iter().map(|worker| worker.ready.load(Ordering::Relaxed)).sum();
                shared.fail(RunError::Connecting { ready, connections });
            }
            if shared.has_failed() {
                return;
            }
            std::thread::sleep(READY_POLL);
        }
        let since = |after: Option<CpuUse>, before: Option<CpuUse>| Some(after?.since(&before?));
        self.outcome.connecting = Duration::from_nanos(clock.now_ns());
        self.outcome.connecting_cpu = since(self.cpu(), at_begin.0);
        std::thread::sleep(timing.settle);
        self.outcome.memory = at_begin.1.zip(self.memory());
        if timing.progress {
            let seconds = self.outcome.connecting.as_secs_f64();
            output::note(format_args!("{connections} sessions ready after {seconds:.2} s"));
        }

        let start_ns = clock.now_ns() + START_LEAD_NS;
        shared.start_ns.store(start_ns, Ordering::Release);
        let measure_ns = start_ns + timing.warmup.as_nanos() as u64;
        let mut line = Progress { next_ns: start_ns + PROGRESS_PERIOD_NS, start_ns, last: None };
        let first_sample = timing.sampler.as_ref().map(|sampler| {
            line.until(measure_ns.saturating_sub(cores::LEAD.as_nanos() as u64), "warm up", shared);
            (sampler, sampler.sample())
        });
        line.until(measure_ns, "warm up", shared);
        let own = RouterProcesses::own();
        let own_before = own.cpu().ok();
        let (before, cpu_before) = (Counts::read(shared), self.cpu());
        // A slow sample must not shorten the measurement.
        line.until(before.now_ns + timing.duration.as_nanos() as u64, "measure", shared);
        let (after, cpu_after) = (Counts::read(shared), self.cpu());
        let own_after = own.cpu().ok();
        self.outcome.cores = first_sample.map(|(sampler, first)| sampler.finish(&first));
        // The load must last until the router's CPU time has been read.
        shared.stopped.store(true, Ordering::Release);
        self.outcome.measured = Duration::from_nanos(after.now_ns - before.now_ns);
        self.outcome.sent = after.sent - before.sent;
        self.outcome.delivered = after.delivered - before.delivered;
        self.outcome.cpu = since(cpu_after, cpu_before);
        self.outcome.own_cpu = since(own_after, own_before);
    }
}

#[derive(Clone, Copy)]
struct Counts {
    now_ns: u64,
    sent: u64,
    delivered: u64,
}

impl Counts {
    fn read(shared: &Shared) -> Self {
        Self {
            now_ns: shared.clock.now_ns(),
            sent: shared.sum(|worker| &worker.sent),
            delivered: shared.sum(|worker| &worker.delivered),
        }
    }
}

/// Prints a line to standard error every second.
struct Progress {
    start_ns: u64,
    next_ns: u64,
    last: Option<Counts>,
}

impl Progress {
    /// Sleeps until `end_ns` or until the run fails.
    fn until(&mut self, end_ns: u64, phase: &str, shared: &Shared) {
        loop {
            let now_ns = shared.clock.now_ns();
            if now_ns >= self.next_ns {
                self.next_ns += PROGRESS_PERIOD_NS;
                self.print(phase, shared);
            }
            if now_ns >= end_ns || shared.has_failed() {
                return;
            }
            let wake_ns = end_ns.min(self.next_ns).min(now_ns + FAILURE_POLL_NS);
            std::thread::sleep(Duration::from_nanos(wake_ns.saturating_sub(now_ns)));
        }
    }

    fn print(&mut self, phase: &str, shared: &Shared) {
        let now = Counts::read(shared);
        let last = self.last.replace(now).unwrap_or(Counts { now_ns: self.start_ns, sent: 0, delivered: 0 });
        if shared.timing.progress {
            let seconds = now.now_ns.saturating_sub(last.now_ns).max(1) as f64 / 1e9;
            output::note(format_args!(
                "{:5.0} s  {phase:8} {:>12.0} sent/s {:>12.0} delivered/s {:>9} in flight",
                now.now_ns.saturating_sub(self.start_ns) as f64 / 1e9,
                (now.sent - last.sent) as f64 / seconds,
                (now.delivered - last.delivered) as f64 / seconds,
                shared.sum(|worker| &worker.in_flight),
            ));
        }
    }
}

const CONNECT_TIME_OUT: Duration = Duration::from_secs(60);
const GOODBYE_TIME_OUT: Duration = Duration::from_secs(2);
const READY_POLL: Duration = Duration::from_millis(1);
const BARRIER_POLL_NS: u64 = 5_000_000;
const FAILURE_POLL_NS: u64 = 100_000_000;
const PROGRESS_PERIOD_NS: u64 = 1_000_000_000;
/// Gives all workers time to notice the start.
const START_LEAD_NS: u64 = 20_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{FakeRelay, FakeRouter, Fault};
    use crate::options::{Cli, Endpoint, Scenario};
    use crate::scenario;
    use clap::Parser;
    use codec::transport::Framing;
    use std::net::SocketAddr;

    /// Longer than any pause of the machine.
    const PATIENCE: Duration = Duration::from_secs(20);

    fn outcome(line: &str, framing: Framing, address: SocketAddr) -> Result<Outcome, RunError> {
        outcome_within(PATIENCE, line, framing, address)
    }

    fn outcome_within(
        patience: Duration,
        line: &str,
        framing: Framing,
        address: SocketAddr,
    ) -> Result<Outcome, RunError> {
        let line = std::iter::once("loadgen").chain(line.split(' '));
        let scenario = Cli::try_parse_from(line).unwrap().scenario().unwrap();
        let endpoint =
            Endpoint { framing, address, host: address.to_string(), path: "/ws".into(), tls: None };
        let target = scenario::target(64, &endpoint).unwrap();
        let timing = Timing {
            warmup: Duration::from_millis(20),
            duration: Duration::from_millis(200),
            patience,
            settle: Duration::ZERO,
            cpus: Vec::new(),
            spin: false,
            progress: false,
            sampler: None,
        };
        let this = RouterProcesses::own();
        match scenario {
            Scenario::Pubsub(options) => {
                run(scenario::pubsub(&options, &endpoint).unwrap(), &target, &timing, Some(&this))
            }
            Scenario::Rpc(options) => {
                run(scenario::rpc(&options, &endpoint).unwrap(), &target, &timing, Some(&this))
            }
            Scenario::Connect(options) => {
                run(scenario::connect(&options, &endpoint).unwrap(), &target, &timing, Some(&this))
            }
        }
    }

    fn clean(line: &str, framing: Framing) -> Outcome {
        let router = FakeRouter::start(framing, Fault::None);
        let outcome = outcome(line, framing, router.address).unwrap();
        assert!(outcome.tally.is_clean(), "{line}: {:?}", outcome.tally);
        assert!(outcome.tally.delivered > 0 && outcome.tally.sent > 0, "{line}");
        outcome
    }

    #[test]
    fn every_scenario_runs_clean_on_both_transports() {
        for framing in [Framing::RawSocket, Framing::WebSocket] {
            let outcome = clean("pubsub -P 2 -S 4 -T 2 --window 8 --threads 2", framing);
            assert!(outcome.tally.delivered == 2 * outcome.tally.sent);
            assert!(!outcome.tally.latency.is_empty());
            clean("pubsub --rate 2000 --acknowledge --publisher-serializer json", framing);
            let outcome = clean("rpc -C 3 -E 2 --window 4 --callee-serializer cbor", framing);
            assert_eq!(outcome.tally.delivered, outcome.tally.sent);
            clean("rpc --rate 1000 --payload 2000", framing);
            let outcome = clean("connect -N 6 --churn 200 --subscribe", framing);
            assert!(outcome.tally.delivered > 0);
            assert!(outcome.cpu.is_some() && outcome.memory.is_some(), "{:?}", outcome.router_fault);
        }
    }

    #[test]
    fn a_relay_moves_the_same_load() {
        for (line, members) in [
            ("pubsub --relay --window 16", 2),
            ("rpc --relay --window 4", 2),
            ("pubsub --relay -P 3 -S 6 -T 3 --rate 900", 9),
        ] {
            let relay = FakeRelay::start(members);
            let outcome = outcome(line, Framing::RawSocket, relay.address).unwrap();
            assert!(outcome.tally.is_clean(), "{line}: {:?}", outcome.tally);
            assert!(outcome.tally.delivered > 0, "{line}");
        }
    }

    #[test]
    fn lost_and_repeated_events_are_counted() {
        let router = FakeRouter::start(Framing::RawSocket, Fault::DropEvery(10));
        let tally = outcome("pubsub --window 16", Framing::RawSocket, router.address).unwrap().tally;
        assert!(tally.lost >= tally.sent / 10 && !tally.is_clean(), "{} of {}", tally.lost, tally.sent);
        let router = FakeRouter::start(Framing::RawSocket, Fault::RepeatEvery(10));
        let tally = outcome("pubsub --window 16", Framing::RawSocket, router.address).unwrap().tally;
        // The run ends once everything has arrived, so the last duplicate may come too late.
        assert!(tally.duplicated + 1 >= tally.sent / 10, "{} of {}", tally.duplicated, tally.sent);
        assert!(tally.duplicated > 0 && tally.lost == 0, "{} and {}", tally.duplicated, tally.lost);
    }

    #[test]
    fn changing_topics_are_checked_like_one() {
        let line = "pubsub -P 4 -S 4 -T 2 --topics-each 12 --window 8";
        let tally = clean(line, Framing::RawSocket).tally;
        assert_eq!(tally.delivered, 2 * tally.sent);
        let router = FakeRouter::start(Framing::RawSocket, Fault::RepeatEvery(3));
        let tally = outcome(line, Framing::RawSocket, router.address).unwrap().tally;
        assert!(tally.duplicated > 0 && tally.lost == 0, "{tally:?}");
    }

    #[test]
    fn a_router_that_delivers_nothing_is_detected() {
        let router = FakeRouter::start(Framing::RawSocket, Fault::DropEvery(1));
        let patience = Duration::from_millis(900);
        let error = outcome_within(patience, "pubsub --window 4", Framing::RawSocket, router.address);
        match error {
            // The run ended before the time limit.
            Ok(outcome) => assert_eq!(outcome.tally.lost, 4),
            Err(error) => assert!(matches!(error, RunError::Stalled { in_flight: 4, .. }), "{error}"),
        }
    }

    #[test]
    fn errors_say_why_a_session_ended() {
        let router = FakeRouter::start(Framing::WebSocket, Fault::Abort);
        let error = outcome("pubsub", Framing::WebSocket, router.address).unwrap_err();
        assert!(error.to_string().contains("wamp.error.no_such_realm"), "{error}");
        let router = FakeRouter::start(Framing::RawSocket, Fault::CloseAfter(40));
        let error = outcome("pubsub", Framing::RawSocket, router.address).unwrap_err();
        assert!(matches!(error, RunError::Io(_)), "{error}");
        let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let error = outcome("rpc", Framing::RawSocket, unused).unwrap_err();
        assert!(error.to_string().starts_with(&format!("cannot connect to {unused}")), "{error}");
    }

    #[test]
    fn refused_calls_are_counted_and_reported() {
        let router = FakeRouter::start(Framing::RawSocket, Fault::RefuseCalls);
        let tally = outcome("rpc --rate 500", Framing::RawSocket, router.address).unwrap().tally;
        assert_eq!((tally.refused, tally.lost), (tally.sent, 0));
        assert!(tally.first_fault.unwrap().contains("no_such_procedure"));
    }
}
