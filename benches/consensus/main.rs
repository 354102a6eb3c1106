//! Measures the Raft group on real nodes, on loopback and with default timing.
//!
//! `cargo bench --bench consensus` runs these parts:
//! - `failover`: from `kill -9` of the leader to the next acknowledged write;
//! - `locks`: locked sections a second, on many locks and on one;
//! - `names`: from the request to register a name until every node finds it;
//! - `idle`: CPU time at rest, with consensus off and on, with more nodes and with many holders;
//! - `routing`: the loads of `relay_limit` on the leader, against a cluster without consensus.
//!
//! Options: `-- --only PART`, `-- --trials N`, `-- --rounds N`, `-- --seconds S`. `SIGNALBOX_BIN` names
//! another executable. The logs are flushed to the disk of `TMPDIR`. Without `--bench` each part runs once,
//! small, as a test.

mod cost;
mod failover;
mod nodes;
mod services;

use benchkit::loads::Options;
use std::cell::LazyCell;
use std::time::Duration;

struct Size {
    is_full: bool,
    trials: usize,
    rounds: usize,
    seconds: f64,
}

fn main() -> benchkit::servers::Result<()> {
    let (size, only) = options(std::env::args().skip(1).collect())?;
    let wants = |part: &str| part.contains(&only);
    if !PARTS.into_iter().any(wants) {
        return Err(format!("--only takes one of {PARTS:?}").into());
    }
    if wants("failover") {
        failover::run(&size);
    }
    let (on, off) =
        (LazyCell::new(|| nodes::with_consensus(3)), LazyCell::new(|| nodes::without_consensus(3)));
    if wants("locks") {
        services::locks(&on.nodes, &size);
    }
    if wants("names") {
        services::names(&on.nodes, &size);
    }
    if wants("idle") {
        cost::idle(&off.nodes, &on.nodes, &size);
    }
    if wants("routing") {
        cost::routing(&off.nodes, &on.nodes, &size)?;
    }
    Ok(())
}

fn options(mut arguments: Vec<String>) -> benchkit::servers::Result<(Size, String)> {
    if !arguments.iter().any(|argument| argument == "--bench") {
        return Ok((Size { is_full: false, trials: 1, rounds: 1, seconds: 0.1 }, String::new()));
    }
    let mut trials = 100;
    if let Some(at) = arguments.iter().position(|argument| argument == "--trials") {
        trials = arguments.get(at + 1).ok_or("--trials needs a value")?.parse::<usize>()?.max(1);
        arguments.drain(at..at + 2);
    }
    arguments.splice(..0, ["--seconds", "1"].map(str::to_owned));
    let Options { rounds, seconds, only } = Options::parse(&arguments)?;
    Ok((Size { is_full: true, trials, rounds, seconds }, only))
}

fn print_times(name: &str, mut times: Vec<Duration>, wanted: Duration) {
    times.sort();
    let [p50, p99, longest] = [50, 99, 100].map(|percent| times[(times.len() * percent).div_ceil(100) - 1]);
    let (within, count) = (times.partition_point(|time| *time <= wanted), times.len());
    println!(
        "{name}: p50 {p50:.1?}, p99 {p99:.1?}, longest {longest:.1?}; {within} of {count} within {wanted:?}"
    );
}

const PARTS: [&str; 5] = ["failover", "locks", "names", "idle", "routing"];
