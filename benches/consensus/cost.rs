//! The cost of the Raft group to a cluster that makes no calls to it.

use crate::Size;
use crate::nodes::{acquire, leader, with_consensus, without_consensus};
use benchkit::loads::{Figure, LOADS, Loadgen, median};
use benchkit::servers::{Cpus, Result};
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::{Client, Node, Wire};

pub fn idle(off: &[Node], on: &[Node], size: &Size) {
    let time = Duration::from_secs_f64(if size.is_full { size.seconds * 10.0 } else { size.seconds });
    compare_idle("3 nodes", off, on, time);

    let count = if size.is_full { 300 } else { 3 };
    let join = |nodes: &[Node]| -> Vec<_> {
        nodes.iter().cycle().take(count).map(|node| Client::join(node, Wire::PLAIN)).collect()
    };
    let (_sessions, mut holders) = (join(off), join(on));
    for (number, holder) in holders.iter_mut().enumerate() {
        acquire(holder, &format!("idle{number}"));
    }
    compare_idle(&format!("3 nodes, {count} locks held"), off, on, time);

    if size.is_full {
        compare_idle(
            "3 voters and 9 other nodes",
            &without_consensus(12).nodes,
            &with_consensus(12).nodes,
            time,
        );
    }
}

/// Measures both clusters over the same time.
fn compare_idle(name: &str, off: &[Node], on: &[Node], time: Duration) {
    let leader = leader(on);
    // Lets the work of starting die down.
    sleep(time / 3);
    let nodes = || off.iter().chain(on);
    let (before, began): (Vec<_>, _) = (nodes().map(cpu_seconds).collect(), Instant::now());
    sleep(time);
    let percent = |(node, before)| (cpu_seconds(node) - before) * 100.0 / began.elapsed().as_secs_f64();
    let mut without: Vec<f64> = nodes().zip(before).map(percent).collect();
    let mut with = without.split_off(off.len());
    let (without, leader, others) = (median(&without), with.remove(leader), median(&with));
    println!(
        "idle, {name}: a node takes {without:.3} % of a CPU with the core off; \
         the leader {:+.3}, others {:+.3}; wanted under +0.2",
        leader - without,
        others - without
    );
}

/// The CPU time of all threads of both planes.
fn cpu_seconds(node: &Node) -> f64 {
    let seconds = |pid: u32| {
        let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
        // SAFETY: each call writes only to the local variable that it is given.
        let is_read = unsafe {
            libc::clock_getcpuclockid(pid.cast_signed(), &mut clock) == 0
                && libc::clock_gettime(clock, &mut time) == 0
        };
        assert!(is_read, "process {pid} has no CPU clock");
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    };
    seconds(node.control_pid()) + seconds(node.data_pid().expect("the data plane runs"))
}

/// Prints the median of each round's ratio, because the machine's speed drifts.
pub fn routing(off: &[Node], on: &[Node], size: &Size) -> Result<()> {
    let (loadgen, leader) = (Loadgen::on(Cpus::allowed()?.load), leader(on));
    for load in if size.is_full { LOADS } else { &LOADS[..1] } {
        let measure = |node: &Node| {
            let extra = [format!("--router-pid={}", node.data_pid().ok_or("no data plane runs")?)];
            let report = loadgen.run(load.arguments, node.address(Wire::PLAIN), &extra, size.seconds)?;
            // A short run on a busy machine may have no figure.
            load.figure.of(&report).or_else(|error| if size.is_full { Err(error) } else { Ok(f64::NAN) })
        };
        let mut rounds = vec![];
        for _ in 0..size.rounds {
            let (without, with) = (measure(&off[leader])?, measure(&on[leader])?);
            rounds.push([without, with, with / without]);
        }
        let [without, with, ratio] =
            [0, 1, 2].map(|at| median(&rounds.iter().map(|round| round[at]).collect::<Vec<_>>()));
        let unit = if load.figure == Figure::PerCpuSecond { "/CPU-s" } else { "us" };
        println!("routing, {}: off {without:.0} {unit}, on {with:.0} {unit}, ratio {ratio:.2}", load.name);
    }
    Ok(())
}
