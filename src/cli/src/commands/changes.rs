//! `signalbox reload` and `restart data`: changes of the configuration come into force.

use crate::commands::{OperatorError, call, report};
use model::config::Config;
use procedures::table::{ReloadConfig, RestartData, ShowStatus};
use serde_json::Value;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// `signalbox reload`
pub fn reload(config: &Config) -> ExitCode {
    report(call(config, ReloadConfig {}).map(|answer| show_reload(&answer)))
}

/// `signalbox tls reload`: the same, for those who have renewed certificates.
pub fn tls_reload(config: &Config) -> ExitCode {
    let answer = call(config, ReloadConfig {});
    report(answer.map(|answer| {
        format!(
            "certificates, keys and authorities: new connections get those that the files have now\n{}",
            show_reload(&answer)
        )
    }))
}

/// `signalbox restart data`: returns when another data plane serves.
pub fn restart_data(config: &Config) -> ExitCode {
    report(restart(config))
}

fn restart(config: &Config) -> Result<String, OperatorError> {
    let asked = call(config, RestartData {})?;
    let (old, started) = (&asked["epoch"], Instant::now());
    let until = started + config.timeouts.drain + START_MAX;
    let mut last = Value::Null;
    while Instant::now() < until {
        // The node may be too busy to answer for a moment.
        if let Ok(status) = call(config, ShowStatus {}) {
            let data = &status["data_plane"];
            if status["ready"] == true && data["epoch"].is_string() && data["epoch"] != *old {
                let (pid, shards) = (&data["pid"], &data["shards"]);
                let seconds = started.elapsed().as_secs_f64();
                let mut text =
                    format!("data plane {pid} serves with {shards} shards, after {seconds:.1} s\n");
                needs_restart(&status["needs_restart"])
                    .iter()
                    .for_each(|line| text += &format!("not in force: {line}\n"));
                return Ok(text);
            }
            last = status;
        }
        std::thread::sleep(POLL);
    }
    Err(OperatorError::Refused(match (&last["data_plane"], asked["supervised"].as_bool()) {
        (Value::Null, Some(false)) => {
            "the data plane has ended, and nothing has started another one; start it as you did \
             before, for example with `systemctl start signalbox-data`"
                .to_owned()
        }
        (Value::Null, _) => {
            "the data plane has ended, and another one does not come up; the node's log says why".to_owned()
        }
        (data, _) if data["epoch"] == *old => {
            "the data plane has not ended in time; it still drains".to_owned()
        }
        _ => format!("another data plane runs and does not serve yet: {}", last["not_ready_because"]),
    }))
}

fn show_reload(answer: &Value) -> String {
    let mut out = show_leftovers(&answer["no_longer_in_files"]);
    for change in rows(&answer["changed"]) {
        out += &format!("in force: {change}\n");
    }
    for text in needs_restart(&answer["needs_restart"]) {
        out += &format!("not in force: {text}\n");
    }
    if let Some(note) = answer["note"].as_str() {
        out += &format!("only the control plane follows: {note}\n");
    }
    out
}

/// The first line, and what the security files no longer have.
fn show_leftovers(leftovers: &Value) -> String {
    let (count, are_removed) = (leftovers["count"].as_u64().unwrap_or(0), leftovers["removed"] == true);
    let are_kept = count > 0 && !are_removed;
    let state = if are_kept { "realms have more than it says" } else { "realms are as it says" };
    let mut out = format!("the configuration was read again; {state}\n");
    let label = if are_removed { "removed" } else { "no longer in the security files, but still in force" };
    let names = leftovers["names"].as_array().map(Vec::as_slice).unwrap_or_default();
    for name in names.iter().filter_map(Value::as_str) {
        out += &format!("{label}: {name}\n");
    }
    if count > names.len() as u64 {
        out += &format!("{label}: {} more\n", count - names.len() as u64);
    }
    if are_kept {
        out += "remove these by commands, or set security.remove_missing = true and reload\n";
    }
    out
}

/// Configured values that are not in use, with the command that applies them.
pub(super) fn needs_restart(value: &Value) -> Vec<String> {
    let data = rows(&value["data_plane"]).into_iter().map(|row| format!("{row} (signalbox restart data)"));
    let control =
        rows(&value["control_plane"]).into_iter().map(|row| format!("{row} (restart the control plane)"));
    data.chain(control).collect()
}

fn rows(changes: &Value) -> Vec<String> {
    let text = |change: &Value, key: &str| change[key].as_str().unwrap_or("?").to_owned();
    let row = |change| {
        format!("{}: {}, was {}", text(change, "key"), text(change, "configured"), text(change, "in_use"))
    };
    changes.as_array().map(Vec::as_slice).unwrap_or_default().iter().map(row).collect()
}

/// How long a new data plane may take to serve, besides the drain of the old one: a service manager may wait
/// before it starts one.
const START_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_reload_tells_what_is_in_force_and_what_is_not() {
        let change = |key: &str| json!([{ "key": key, "in_use": "1", "configured": "2" }]);
        let answer = json!({
            "changed": change("limits.uri_max"),
            "needs_restart": { "data_plane": change("cores"), "control_plane": change("admin.address") },
            "note": null,
        });
        assert_eq!(
            show_reload(&answer),
            "the configuration was read again; realms are as it says\n\
             in force: limits.uri_max: 2, was 1\n\
             not in force: cores: 2, was 1 (signalbox restart data)\n\
             not in force: admin.address: 2, was 1 (restart the control plane)\n"
        );
    }
}
