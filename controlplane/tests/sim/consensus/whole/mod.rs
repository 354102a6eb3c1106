//! Seeded single-threaded simulation of 3 to 8 nodes inside and outside the Raft group, under the faults of
//! [`faults::Fault`].
//!
//! The histories of names, locks and keys must be linearizable, every call must be answered, and a running
//! holder must hear of its loss before another gets the lock. After healing, the Raft group must be complete,
//! everything released, and every node must serve and have the same state.
//!
//! To replay a seed or hunt with many: `CONSENSUS_SIM_SEEDS=7..8 cargo test --release -p controlplane
//! --test sim consensus::whole::clusters`.

mod checker;
mod clients;
mod faults;
mod network;
mod node;
mod run;
mod world;

use coordination::Call;
use faults::Fault;
use run::{run, run_short};
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::catch_unwind;

/// A defect that the harness plants around the machines, to show that the checks can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    DiskLiesAboutFlush,
    KeysAreReadLocally,
    NamesAreReadLocally,
    ConditionIsIgnored,
    TokenIsIgnored,
    UnknownPassesAsNotDone,
    HolderIsNotTold,
    SessionEndIsLost,
}

impl Bug {
    fn change(self, Call { procedure, kwargs, .. }: &mut Call) {
        match (self, procedure.as_str()) {
            (Self::KeysAreReadLocally, "kv.get") => kwargs.insert("consistency".into(), "local".into()),
            (Self::NamesAreReadLocally, "name.lookup") => kwargs.remove("consistency"),
            (Self::ConditionIsIgnored, "kv.put") => kwargs.remove("if_value"),
            (Self::TokenIsIgnored, "kv.put") => kwargs.remove("lock"),
            _ => None,
        };
    }
}

#[test]
fn clusters_stay_linearizable_and_recover() {
    let (mut tally, mut failed) = (BTreeMap::<String, u64>::new(), vec![]);
    for seed in seeds() {
        match catch_unwind(|| run(seed)).unwrap_or_else(|_| Err("a panic".to_owned())) {
            Ok(history) => {
                history.tally.into_iter().for_each(|(event, count)| *tally.entry(event).or_default() += count)
            }
            Err(error) => {
                println!("seed {seed}: {error}\n");
                failed.push(seed);
            }
        }
    }
    println!("{tally:?}");
    assert!(failed.is_empty(), "seeds {failed:?} failed; CONSENSUS_SIM_SEEDS=N..N+1 replays one");
    // A run in which nothing goes wrong proves nothing.
    if seeds().count() >= SEEDS.count() {
        let faults = Fault::PASSING.iter().chain(Fault::DESTRUCTIVE).map(|fault| format!("{fault:?}"));
        for event in faults.chain(OUTCOMES.iter().map(ToString::to_string)) {
            assert!(tally.contains_key(&event), "never happened: {event}");
        }
    }
}

#[test]
fn a_seed_replays_exactly() {
    let [first, second] = [(); 2].map(|()| run_short(1, Fault::Crash, 1, None).unwrap());
    assert!(first == second);
}

#[test]
fn planted_bugs_are_caught() {
    // To save time, each search starts at a seed that has caught its bug before.
    for (bug, fault, seconds, first_seed, verdict) in [
        (Bug::DiskLiesAboutFlush, Fault::PowerFailure, 3, 14, "is not linearizable"),
        (Bug::KeysAreReadLocally, Fault::Isolate, 5, 0, "is not linearizable"),
        (Bug::NamesAreReadLocally, Fault::Isolate, 5, 19, "is not linearizable"),
        (Bug::ConditionIsIgnored, Fault::Transfer, 1, 0, "is not linearizable"),
        (Bug::TokenIsIgnored, Fault::CrashControlPlane, 10, 0, "is not linearizable"),
        (Bug::UnknownPassesAsNotDone, Fault::SplitOneWay, 7, 10, "is not linearizable"),
        (Bug::HolderIsNotTold, Fault::Isolate, 7, 1, "was not told"),
        (Bug::SessionEndIsLost, Fault::Transfer, 1, 0, "was never released"),
    ] {
        // Raft's own assertions may notice a lying disk first. Only the checks' verdict counts.
        let is_caught = |seed: &u64| {
            let outcome = catch_unwind(|| run_short(*seed, fault, seconds, Some(bug)));
            matches!(outcome, Ok(Err(error)) if error.contains(verdict))
        };
        let seed = (first_seed..first_seed + BUG_SEEDS)
            .find(is_caught)
            .unwrap_or_else(|| panic!("{bug:?} survived {BUG_SEEDS} seeds"));
        println!("{bug:?}: caught with seed {seed}");
    }
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("CONSENSUS_SIM_SEEDS") else { return SEEDS };
    let (first, end) = text.split_once("..").expect("CONSENSUS_SIM_SEEDS=a..b");
    first.parse().expect("a number")..end.parse().expect("a number")
}

const SEEDS: Range<u64> = 0..4;
const BUG_SEEDS: u64 = 200;
const OUTCOMES: &[&str] = &[
    "kv.put ok",
    "kv.put conflict",
    "kv.put unavailable",
    "kv.transact ok",
    "name.register name_taken",
    "signalbox.lock.lost",
];
