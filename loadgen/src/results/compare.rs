//! `loadgen compare`: tells which figures changed by more than their noise.
//!
//! The noise of a figure is the sum of the spreads of its rounds in both files. A few rounds are too few to
//! estimate a distribution, and this rule errs towards reporting no change.

use super::{Load, Results, number, percent};
use crate::Failure;
use crate::options::OptionsError;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct CompareOptions {
    /// The JSON of a report or of one run.
    before: PathBuf,
    /// The same loads after the change.
    after: PathBuf,
    /// Smaller changes count as noise, however steady the rounds are.
    #[arg(long, value_name = "PERCENT", default_value_t = 5.0)]
    threshold: f64,
}

/// Prints the comparison. Returns whether there was no regression.
pub fn compare(options: &CompareOptions) -> Result<bool, Failure> {
    if !(0.0..f64::INFINITY).contains(&options.threshold) {
        return Err(OptionsError("--threshold must be 0 or more".into()).into());
    }
    let (before, after) = (Results::read(&options.before)?, Results::read(&options.after)?);
    for key in ["host", "kernel", "processor"] {
        let (then, now) = (before.context(key), after.context(key));
        if then != now {
            println!("note: the {key} differs: {then:?} and {now:?}");
        }
    }
    for (one, other, path) in [(&before, &after, &options.before), (&after, &before, &options.after)] {
        for load in one.loads.iter().filter(|load| same_load(other, load).is_none()) {
            println!("note: only in {}: {}", path.display(), load.workload.escape_debug());
        }
    }
    let pairs: Vec<_> =
        before.loads.iter().filter_map(|load| Some((load, same_load(&after, load)?))).collect();
    if pairs.is_empty() {
        return Err(OptionsError("the files have no load in common".into()).into());
    }
    let mut regressions = 0;
    for (before, after) in pairs {
        regressions += compare_load(before, after, options.threshold / 100.0);
    }
    for load in after.loads.iter().filter(|load| !load.is_ok()) {
        println!("WORSE: faults in {}", load.workload.escape_debug());
        regressions += 1;
    }
    println!("regressions: {regressions}");
    Ok(regressions == 0)
}

fn same_load<'a>(results: &'a Results, load: &Load) -> Option<&'a Load> {
    results.loads.iter().find(|other| other.workload == load.workload)
}

/// Prints a line for each figure, and returns the number of regressions.
fn compare_load(before: &Load, after: &Load, threshold: f64) -> usize {
    println!("{}", before.workload.escape_debug());
    if before.rounds.len().min(after.rounds.len()) < ROUNDS_MIN {
        println!("  note: fewer than {ROUNDS_MIN} rounds tell little about the noise");
    }
    let mut regressions = 0;
    for (figure, then) in before.figures().filter(|(_, then)| then.median > 0.0) {
        let Some(now) = after.summary(figure.pointer) else {
            println!("  {:<24} was not measured again", figure.name);
            continue;
        };
        let change = now.median / then.median - 1.0;
        let noise = threshold.max((then.spread + now.spread) / then.median);
        let verdict = if change.abs() <= noise {
            "within the noise"
        } else if (change > 0.0) == figure.more_is_better {
            "better"
        } else {
            regressions += 1;
            "WORSE"
        };
        let (name, then, now) = (figure.name, number(then.median), number(now.median));
        let (change, noise) = (change * 100.0, percent(noise));
        println!("  {name:<24}{then:>12} to {now:>12} {change:>+7.1} %  noise {noise:>7}  {verdict}");
    }
    regressions
}

const ROUNDS_MIN: usize = 3;
