//! The Raft group alone, replicating a counter. `CORE_SEEDS=n` runs n times as many seeds.

mod faults;
mod members;
mod world;

fn seeds(count: u64) -> std::ops::Range<u64> {
    0..count * std::env::var("CORE_SEEDS").map_or(1, |factor| factor.parse().expect("a number"))
}
