//! `loadgen report`: runs a set of loads or reads saved results, and writes them as JSON and as a page.

use super::{Load, Results, number, page};
use crate::options::{Common, OptionsError, Scenario};
use crate::{Failure, context, measure, output, write_file};
use clap::{Args, ValueEnum};
use std::collections::HashSet;
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug)]
#[command(mut_arg("json", |json| json.hide(true)), mut_arg("by_core", |flag| flag.hide(true)))]
pub struct ReportOptions {
    /// Saved results of --json or of report, instead of a run. Results of one workload become its rounds.
    #[arg(conflicts_with_all = ["set", "rounds"])]
    files: Vec<PathBuf>,
    /// The loads to run.
    #[arg(long, value_enum, default_value_t = Set::Standard)]
    set: Set,
    /// How often each load runs; the loads take turns.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Write NAME.json and NAME.html.
    #[arg(long, value_name = "NAME", default_value = "loadgen-report")]
    out: String,
    /// The heading of the page.
    #[arg(long)]
    title: Option<String>,
    /// The commit of the router [default for a run: that of the working directory].
    #[arg(long)]
    commit: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Set {
    /// Events among 16 pairs.
    Quick,
    /// Idle sessions, 1 to 1, 1 to 100, 100 pairs, and calls.
    Standard,
    /// 1 to 1, 1 to 100 and 100 pairs with 16 B and 1 KiB, and calls.
    Throughput,
    /// Events and calls at fixed rates.
    Latency,
}

impl Set {
    fn scenarios(self, common: &Common) -> Vec<Scenario> {
        let lines: &[&str] = match self {
            Self::Quick => &["pubsub -P 16 -S 16 -T 16 --window 64"],
            Self::Standard => &[
                "connect -N 1000 --subscribe",
                "pubsub",
                "pubsub -S 100 --window 64",
                "pubsub -P 100 -S 100 -T 100 --window 64",
                "rpc --window 256",
            ],
            Self::Throughput => &[
                "pubsub --payload 16",
                "pubsub --payload 1024",
                "pubsub -S 100 --window 64 --payload 16",
                "pubsub -S 100 --window 64 --payload 1024",
                "pubsub -P 100 -S 100 -T 100 --window 64 --payload 16",
                "pubsub -P 100 -S 100 -T 100 --window 64 --payload 1024",
                "rpc --window 256 --payload 16",
            ],
            Self::Latency => &[
                "pubsub --rate 2000",
                "pubsub -S 100 --rate 200",
                "pubsub -P 100 -S 100 -T 100 --rate 30000",
                "rpc --rate 10000",
            ],
        };
        let common = Common { by_core: true, quiet: true, ..common.clone() };
        lines.iter().map(|line| Scenario::of_line(line, common.clone())).collect()
    }
}

/// Returns whether there were no faults.
pub fn report(options: &ReportOptions) -> Result<bool, Failure> {
    let [json, html] = file_names(&options.out);
    check_paths(options, Path::new(&json))?;
    let save = |results: &mut Results| {
        results.title = options.title.clone().or(results.title.take());
        results.commit = options.commit.clone().or(results.commit.take());
        save(results, &options.out)
    };
    let results = if options.files.is_empty() {
        run(options, save)?
    } else {
        let mut results = read(&options.files)?;
        save(&mut results)?;
        results
    };
    for load in &results.loads {
        output::line(load.workload.escape_debug())?;
        for (figure, summary) in load.figures() {
            let (median, spread) = (number(summary.median), summary.show_spread());
            output::line(format_args!("  {:<24}{median:>13}  spread {spread}", figure.name))?;
        }
        for warning in page::warnings(load) {
            output::line(format_args!("  warning: {}", warning.replace(char::is_control, " ")))?;
        }
    }
    output::line(format_args!("wrote {json} and {html}"))?;
    Ok(results.loads.iter().all(Load::is_ok))
}

/// Finds mistakes before the loads run, and before a saved result is overwritten.
fn check_paths(options: &ReportOptions, json: &Path) -> Result<(), OptionsError> {
    let is_input =
        |json: PathBuf| options.files.iter().any(|file| file.canonicalize().is_ok_and(|file| file == json));
    let why = if options.common.json.is_some() {
        "report takes saved results as plain arguments, and --out names its files: leave out --json".into()
    } else if json.canonicalize().is_ok_and(is_input) {
        format!("the report would overwrite its input {}: choose another --out", json.display())
    } else {
        return check_folder(&options.out);
    };
    Err(OptionsError(why))
}

/// The files that `--out` names: the JSON and the page.
pub(super) fn file_names(out: &str) -> [String; 2] {
    let name = out.trim_end_matches(".html").trim_end_matches(".json");
    [format!("{name}.json"), format!("{name}.html")]
}

pub(super) fn check_folder(out: &str) -> Result<(), OptionsError> {
    let [json, _] = file_names(out);
    let exists = Path::new(&json).with_file_name(".").is_dir();
    if exists { Ok(()) } else { Err(OptionsError(format!("--out {out}: no such folder"))) }
}

pub(super) fn save(results: &Results, out: &str) -> Result<(), Failure> {
    let [json, html] = file_names(out);
    replace_file(&json, &serde_json::to_string_pretty(results)?)?;
    replace_file(&html, &page::render(results))
}

/// Writes atomically, so an interruption leaves the earlier rounds readable.
fn replace_file(path: &str, text: &str) -> Result<(), Failure> {
    let temporary = format!("{path}.tmp");
    write_file(&temporary, text)?;
    std::fs::rename(&temporary, path).map_err(|source| Failure::Write { path: path.into(), source })
}

fn read(files: &[PathBuf]) -> Result<Results, Failure> {
    let (mut results, mut seen) = (Results::default(), HashSet::new());
    for file in files {
        if seen.insert(file.canonicalize().unwrap_or_else(|_| file.clone())) {
            results.merge(Results::read(file)?);
        } else {
            output::note(format_args!("loadgen: {} is repeated and counts once", file.display()));
        }
    }
    Ok(results)
}

fn run(
    options: &ReportOptions,
    save: impl Fn(&mut Results) -> Result<(), Failure>,
) -> Result<Results, Failure> {
    let mut results = Results { commit: context::commit(), ..Results::default() };
    let scenarios = options.set.scenarios(&options.common);
    for round in 1..=options.rounds {
        for scenario in &scenarios {
            let report = measure(scenario)?;
            if !options.common.quiet {
                output::note(format_args!("round {round} of {}: {}", options.rounds, report.workload));
            }
            results.add(serde_json::to_value(report)?);
            save(&mut results)?;
        }
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Cli;
    use clap::Parser;

    #[test]
    fn every_load_of_every_set_takes_the_users_options() {
        let common = Cli::parse_from(["loadgen", "--realm", "other"]).default;
        for mut scenario in Set::value_variants().iter().flat_map(|set| set.scenarios(&common)) {
            let common = scenario.common_mut();
            assert!(common.realm == "other" && common.by_core);
        }
    }
}
