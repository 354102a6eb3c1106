//! Measures how soon an idle node serves the first message after a pause, and its CPU use while idle.
//!
//! `cargo bench --bench quiet` starts a node with one shard. It prints the median and 99th percentile of the
//! time for one event and one call, first without pauses and then after pauses of different lengths. It also
//! prints the CPU time and wake-ups per second of an idle node. Option: `-- --tries N`. Without `--bench` it
//! only checks that everything works. Both clients run on one thread, which sleeps as long as the node does.
//! A plain echo thread shows how much of the difference is due to the machine.

use serde_json::json;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};
use testkit::{Client, Node, Setup, Wire};

const SILENCES: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(1), Duration::from_millis(10), Duration::from_secs(1)];
/// Number of tries without a pause for each try after a pause.
const BUSY_TRIES: usize = 50;
const TOPIC: &str = "com.example.topic";
const PROCEDURE: &str = "com.example.procedure";

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let measure = args.iter().any(|arg| arg == "--bench");
    let tries = args.iter().position(|arg| arg == "--tries").and_then(|at| args.get(at + 1)?.parse().ok());
    let tries: usize = tries.unwrap_or(if measure { 40 } else { 1 });
    let silences = if measure { &SILENCES[..] } else { &SILENCES[..3] };

    let cores = Setup::default().cores.split(',').next().expect("a CPU").to_owned();
    let node = Node::with(Setup { cores, ..Setup::default() });
    let (mut first, mut second) = (Client::join(&node, Wire::PLAIN), Client::join(&node, Wire::PLAIN));
    second.subscribe(TOPIC);
    second.register(PROCEDURE);
    let mut event = || {
        first.publish(TOPIC, &json!([1]));
        second.event();
    };
    print("event", silences, tries, &mut event);
    let mut call = || {
        let request = first.request(json!([48, 0, {}, PROCEDURE, [1]]));
        let invocation = second.invocation();
        second.send(&json!([70, invocation[1], {}, [1]]));
        assert_eq!(first.reply(request)[0], 50);
    };
    print("call", silences, tries, &mut call);
    print("bare echo", silences, tries, &mut bare_echo());
    idle(&node, if measure { Duration::from_secs(10) } else { Duration::from_millis(200) });
}

fn print(name: &str, silences: &[Duration], tries: usize, act: &mut dyn FnMut()) {
    // Warm up: routes and caches are created on first use.
    (0..tries).for_each(|_| act());
    for silence in silences {
        let tries = if silence.is_zero() { tries * BUSY_TRIES } else { tries };
        let mut times: Vec<Duration> = (0..tries)
            .map(|_| {
                if !silence.is_zero() {
                    std::thread::sleep(*silence);
                }
                let began = Instant::now();
                act();
                began.elapsed()
            })
            .collect();
        times.sort();
        let us = |share: f64| times[((tries as f64 * share) as usize).min(tries - 1)].as_secs_f64() * 1e6;
        println!("{name:<10} after {silence:>5?}: p50 {:>6.0} µs, p99 {:>6.0} µs", us(0.5), us(0.99));
    }
}

/// Sends a byte to a thread that returns it.
fn bare_echo() -> impl FnMut() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut client = TcpStream::connect(listener.local_addr().expect("bound")).expect("connected");
    let (mut server, _) = listener.accept().expect("accepted");
    client.set_nodelay(true).expect("an option");
    server.set_nodelay(true).expect("an option");
    std::thread::spawn(move || {
        let mut byte = [0];
        while server.read_exact(&mut byte).and_then(|()| server.write_all(&byte)).is_ok() {}
    });
    move || {
        client.write_all(&[1]).expect("written");
        client.read_exact(&mut [0]).expect("echoed");
    }
}

/// CPU time and number of wake-ups of threads since they started.
#[derive(Clone, Copy, Default)]
struct Used {
    cpu: Duration,
    wakes: u64,
}

fn idle(node: &Node, time: Duration) {
    let pids = [node.data_pid().expect("the data plane runs"), node.control_pid()];
    let used = || [used(pids[0], "shard-"), used(pids[0], ""), used(pids[1], "")];
    let before = used();
    std::thread::sleep(time);
    let names = ["its shard", "the data plane", "the control plane"];
    for ((name, before), after) in names.iter().zip(before).zip(used()) {
        let (cpu, wakes) = ((after.cpu - before.cpu).as_secs_f64(), (after.wakes - before.wakes) as f64);
        let seconds = time.as_secs_f64();
        println!(
            "idle, {name:<17}: {:>6.0} µs of CPU and {:>4.1} wake-ups a second",
            cpu * 1e6 / seconds,
            wakes / seconds
        );
    }
}

/// Adds up the threads of a process whose names begin with `name`.
fn used(pid: u32, name: &str) -> Used {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process is running");
    let mut all = Used::default();
    for task in tasks {
        let path = task.expect("a thread").path();
        let read = |file: &str| std::fs::read_to_string(path.join(file)).unwrap_or_default();
        if !read("comm").starts_with(name) {
            continue;
        }
        // proc_pid_schedstat(5): the first number is the CPU time in nanoseconds.
        let cpu = read("schedstat").split(' ').next().and_then(|ns| ns.parse().ok()).unwrap_or(0);
        let status = read("status");
        let wakes = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        all.cpu += Duration::from_nanos(cpu);
        all.wakes += wakes.and_then(|wakes| wakes.trim().parse::<u64>().ok()).unwrap_or(0);
    }
    all
}
