//! Simulates large clusters: they form, idle, take one more node, spread a subscription, lose a tenth of
//! their members and heal. Prints the simulated time of each phase, and what an average node sends in it.
//!
//! `cargo bench -p cluster --bench many_nodes --profile release [-- 50 500]` takes the numbers of nodes.
//! Without `--bench` it only checks that a small cluster gets through all phases.
//!
//! Each node has the real membership, coordinator and store, with default settings. Links are queues:
//! their handshakes and pings are not counted, and neither are the relay and the partitions.

mod node;
mod world;

use std::time::Duration;
use world::World;

fn main() {
    let sizes: Vec<usize> = std::env::args().filter_map(|arg| arg.parse().ok()).collect();
    let is_bench = std::env::args().any(|arg| arg == "--bench");
    let default = if is_bench { vec![50, 500] } else { vec![20] };
    for size in if sizes.is_empty() { default } else { sizes } {
        println!("{size} nodes{:32}seconds  messages a node  KiB a node", "");
        run(size);
    }
}

fn run(size: usize) {
    let (mut world, last) = (World::new(size), size - 1);
    let lost = || (0..size).skip(5).step_by(10);
    phase(&mut world, "all but one start within 2 s", |world| {
        for at in 0..last {
            world.start(at);
            world.advance(Duration::from_secs(2) / size as u32);
        }
        world.until(World::is_formed)
    });
    phase(&mut world, "they settle", |world| world.advance(SETTLING));
    phase(&mut world, "idle", |world| world.advance(IDLE));
    phase(&mut world, "one more joins", |world| {
        world.start(last);
        world.until(World::is_formed)
    });
    phase(&mut world, "they settle", |world| world.advance(IDLE));
    phase(&mut world, "a subscription reaches all", |world| {
        world.subscribe(last);
        world.until(|world| world.all_route_to(last))
    });
    phase(&mut world, "a tenth crash, and all notice", |world| {
        lost().for_each(|at| world.crash(at));
        world.until(World::is_formed)
    });
    phase(&mut world, "they return, and have the route", |world| {
        lost().for_each(|at| world.start(at));
        world.until(|world| world.is_formed() && world.all_route_to(last))
    });
    assert_eq!(world.false_deaths, 0);
}

fn phase(world: &mut World, name: &str, work: impl FnOnce(&mut World)) {
    let began = world.now;
    work(world);
    let (sent, nodes) = (std::mem::take(&mut world.sent), world.running() as f64);
    let (messages, bytes) = sent.values().fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1));
    let kib = |bytes: u64| bytes as f64 / 1_024.0 / nodes;
    let parts: Vec<_> = sent.iter().map(|(name, part)| format!("{name} {:.1}", kib(part.1))).collect();
    let (seconds, messages) = ((world.now - began).as_secs_f64(), messages as f64 / nodes);
    println!("  {name:38} {seconds:7.2} {messages:16.1} {:11.1}  ({})", kib(bytes), parts.join(", "));
}

const SETTLING: Duration = Duration::from_secs(20);
const IDLE: Duration = Duration::from_secs(10);
