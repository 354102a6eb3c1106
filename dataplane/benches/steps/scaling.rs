//! `-- --shards`: how the instructions of all shards together grow with their number.
//!
//! It counts no kernel and no cache misses, and it is not part of the gate.

use crate::cluster::Layout;
use crate::crossing::{Reach, calls, connects, events, messages, subscribes};
use crate::{Step, instructions_each};

/// Name, messages of a step, and a function that builds the step.
type Case = (&'static str, usize, fn(Layout, usize) -> Step);

const CASES: [Case; 8] = [
    ("delivery", 1, |layout, count| events(layout, Reach::NextShard, count)),
    ("delivery-topics", 100, |layout, count| events(layout, Reach::NextShard, count)),
    ("delivery-scattered", 100, |layout, count| events(layout, Reach::AllOthers, count)),
    ("delivery-mqtt", 100, messages),
    ("call", 1, calls),
    ("call-burst", 64, calls),
    ("connect", 1, |layout, _| connects(layout)),
    ("subscribe", 1, |layout, _| subscribes(layout)),
];
const SHARDS: [usize; 3] = [2, 8, 32];
/// The highest ratio to 2 shards that counts as constant.
const RATIO_MAX: f64 = 1.5;

/// The messages of a step and the step, for a name such as `connect@32`.
pub fn step(name: &str) -> Option<(usize, Step)> {
    let (name, shards) = name.split_once('@')?;
    let (_, messages, make) = CASES.iter().find(|case| case.0 == name)?;
    Some((*messages, make(Layout { nodes: 1, shards: shards.parse().ok()? }, *messages)))
}

/// Prints the cases whose name contains `only`.
pub fn print(only: &str) {
    let heads = SHARDS.map(|shards| format!("{:>18}", format!("{shards} shards"))).concat();
    println!("instructions a message, and their ratio to {} shards\n{:<20}{heads}", SHARDS[0], "");
    for (name, messages, _) in CASES.iter().filter(|case| case.0.contains(only)) {
        let counts = SHARDS.map(|shards| instructions_each(&format!("{name}@{shards}"), *messages));
        let ratio = |count: u64| count as f64 / counts[0] as f64;
        let cells = counts.map(|count| format!("{count:>11} {:>6.2}", ratio(count))).concat();
        let verdict = if counts.iter().all(|count| ratio(*count) <= RATIO_MAX) { "within" } else { "ABOVE" };
        println!("{name:<20}{cells}  {verdict} {RATIO_MAX}");
    }
}
