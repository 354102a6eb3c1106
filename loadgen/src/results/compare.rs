//! `loadgen compare`: tells which figures changed by more than their noise.
//!
//! The noise of a figure is the sum of the spreads of its rounds in both files. A few rounds are too few to
//! estimate a distribution, and this rule errs towards reporting no change.

use super::{Load, Results, number, percent};
use crate::options::OptionsError;
use crate::{Failure, output};
use clap::Args;
use std::collections::BTreeSet;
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
            output::line(format_args!("note: the {key} differs: {then:?} and {now:?}"))?;
        }
    }
    let (then, now) = (run_options(&before), run_options(&after));
    for (one, other, path) in [(&then, &now, &options.before), (&now, &then, &options.after)] {
        for option in one.difference(other).map(|option| option.escape_debug()) {
            output::line(format_args!("note: option only in {}: -{option}", path.display()))?;
        }
    }
    for (one, other, path) in [(&before, &after, &options.before), (&after, &before, &options.after)] {
        for load in one.loads.iter().filter(|load| same_load(other, load).is_none()) {
            output::line(format_args!("note: only in {}: {}", path.display(), load.workload.escape_debug()))?;
        }
    }
    let pairs: Vec<_> =
        before.loads.iter().filter_map(|load| Some((load, same_load(&after, load)?))).collect();
    if pairs.is_empty() {
        return Err(OptionsError("the files have no load in common".into()).into());
    }
    let mut regressions = 0;
    for (before, after) in pairs {
        regressions += compare_load(before, after, options.threshold / 100.0)?;
    }
    for load in after.loads.iter().filter(|load| !load.is_ok()) {
        output::line(format_args!("WORSE: faults in {}", load.workload.escape_debug()))?;
        regressions += 1;
    }
    output::line(format_args!("regressions: {regressions}"))?;
    Ok(regressions == 0)
}

/// The options that may affect the figures, each with its value and without its first dash.
fn run_options(results: &Results) -> BTreeSet<String> {
    let mut options = BTreeSet::new();
    for line in results.rounds().filter_map(|round| round["context"]["options"].as_str()) {
        options.extend(format!(" {line}").split(" -").skip(1).map(|option| option.replacen('=', " ", 1)));
    }
    options.retain(|option| {
        let name = option.trim_start_matches('-').split(' ').next().unwrap_or_default();
        !name.is_empty() && !IGNORED_OPTIONS.contains(&name)
    });
    options
}

fn same_load<'a>(results: &'a Results, load: &Load) -> Option<&'a Load> {
    results.loads.iter().find(|other| other.workload == load.workload)
}

/// Prints a line for each figure, and returns the number of regressions.
fn compare_load(before: &Load, after: &Load, threshold: f64) -> Result<usize, Failure> {
    output::line(before.workload.escape_debug())?;
    if !before.is_ok() {
        output::line("  note: the baseline had faults, so its figures may mislead")?;
    }
    if before.rounds.len().min(after.rounds.len()) < ROUNDS_MIN {
        output::line(format_args!("  note: fewer than {ROUNDS_MIN} rounds tell little about the noise"))?;
    }
    let mut regressions = 0;
    for (figure, then) in before.figures() {
        let Some(now) = after.summary(figure.pointer) else {
            output::line(format_args!("  {:<24} was not measured again", figure.name))?;
            continue;
        };
        if figure.pointer.ends_with("_cpu_second") && before.counts_whole_node() != after.counts_whole_node()
        {
            output::line(format_args!(
                "  {:<24} not judged: only one file counts the whole node",
                figure.name
            ))?;
            continue;
        }
        if then.median <= 0.0 {
            let (name, now) = (figure.name, number(now.median));
            output::line(format_args!("  {name:<24}{:>12} to {now:>12}  not judged: the baseline is 0", 0))?;
            continue;
        }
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
        output::line(format_args!(
            "  {name:<24}{then:>12} to {now:>12} {change:>+7.1} %  noise {noise:>7}  {verdict}"
        ))?;
    }
    Ok(regressions)
}

const IGNORED_OPTIONS: [&str; 8] = ["out", "json", "title", "commit", "rounds", "router-pid", "quiet", "q"];
const ROUNDS_MIN: usize = 3;
