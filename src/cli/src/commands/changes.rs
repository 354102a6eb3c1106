//! `signalbox reload` and `restart data`: changes of the configuration come into force.

use crate::commands::{Admin, OperatorError, Output, call, show};
use procedures::table::{ReloadConfig, RestartData, ShowStatus};
use procedures::types::{Leftovers, NeedsRestart, Reloaded, Setting, Status};
use serde_json::json;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

pub fn reload(admin: &Admin) -> Output {
    show(admin, ReloadConfig {}, show_reload)
}

/// The same, for operators who have renewed certificates.
pub fn tls_reload(admin: &Admin) -> Output {
    let head = "certificates, keys and authorities: new connections get those that the files have now";
    show(admin, ReloadConfig {}, |reloaded| format!("{head}\n{}", show_reload(reloaded)))
}

/// Returns when another data plane serves.
pub fn restart_data(admin: &Admin) -> Output {
    let (old, started) = (call(admin, RestartData {})?, Instant::now());
    let mut last = Status::default();
    while started.elapsed() < admin.config.timeouts.drain + START_MAX {
        match call(admin, ShowStatus {}) {
            Ok(status) => last = status,
            Err(OperatorError::NoNode { source, .. }) if source.kind() == ErrorKind::ConnectionRefused => {
                return Err(OperatorError::Refused("the node has stopped in the meantime".into()));
            }
            // The node may be too busy to answer for a moment.
            Err(_) => {}
        }
        if let Some(data) = last.data_plane.as_ref().filter(|data| last.ready && data.epoch != old.epoch) {
            let (pid, shards, seconds) = (data.pid, data.shards, started.elapsed().as_secs_f64());
            let text = format!("data plane {pid} serves with {shards} shards, after {seconds:.1} s\n");
            let result = json!({
                "pid": pid, "shards": shards, "seconds": seconds, "needs_restart": last.needs_restart,
            });
            return Ok(admin.output(&result, || text + &not_in_force(&last.needs_restart)));
        }
        std::thread::sleep(POLL);
    }
    Err(OperatorError::Refused(match last.data_plane {
        None if !old.supervised => {
            "the data plane has ended, and nothing has started another one; start it as you did \
             before, for example with `systemctl start signalbox-data`"
                .to_owned()
        }
        None => "the data plane has ended, and another one does not come up; the node's log says why".into(),
        Some(data) if data.epoch == old.epoch => {
            "the data plane has not ended in time; it still drains".into()
        }
        Some(_) => {
            format!("another data plane runs and does not serve yet: {}", json!(last.not_ready_because))
        }
    }))
}

fn show_reload(Reloaded { changed, needs_restart, note, no_longer_in_files }: Reloaded) -> String {
    let mut out = show_leftovers(no_longer_in_files);
    out.extend(changed.iter().map(|setting| format!("in force: {}\n", row(setting))));
    out += &not_in_force(&needs_restart);
    out.extend(note.map(|note| format!("only the control plane follows: {note}\n")));
    out
}

/// The first line, and what the security files no longer have.
fn show_leftovers(Leftovers { count, names, removed }: Leftovers) -> String {
    let are_kept = count > 0 && !removed;
    let state = if are_kept { "realms have more than it says" } else { "realms are as it says" };
    let mut out = format!("the configuration was read again; {state}\n");
    let label = if removed { "removed" } else { "no longer in the security files, but still in force" };
    out.extend(names.iter().map(|name| format!("{label}: {name}\n")));
    if count > names.len() {
        out += &format!("{label}: {} more\n", count - names.len());
    }
    if are_kept {
        out += "remove these by commands, or set security.remove_missing = true and reload\n";
    }
    out
}

fn not_in_force(pending: &NeedsRestart) -> String {
    needs_restart(pending).map(|text| format!("not in force: {text}\n")).collect()
}

/// Configured values that are not in use, with the command that applies them.
pub(super) fn needs_restart(pending: &NeedsRestart) -> impl Iterator<Item = String> {
    let NeedsRestart { data_plane: data, control_plane: control } = pending;
    let has = |list: &[Setting], setting: &Setting| list.iter().any(|it| it.key == setting.key);
    let only_data = data.iter().filter(move |it| !has(control, it)).map(|it| (it, "signalbox restart data"));
    let others = control.iter().map(move |it| {
        (it, if has(data, it) { "restart the whole node" } else { "restart the control plane" })
    });
    only_data.chain(others).map(|(setting, remedy)| format!("{} ({remedy})", row(setting)))
}

fn row(Setting { key, in_use, configured }: &Setting) -> String {
    format!("{key}: {configured}, was {in_use}")
}

/// How long a new data plane may take to serve, besides the drain of the old one: a service manager may wait
/// before it starts one.
const START_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_tells_what_is_in_force_and_what_is_not() {
        let change = |key: &str| json!([{ "key": key, "in_use": "1", "configured": "2" }]);
        let answer = json!({
            "changed": change("limits.uri_max"),
            "needs_restart": { "data_plane": change("cores"), "control_plane": change("admin.address") },
            "note": null,
        });
        assert_eq!(
            show_reload(serde_json::from_value(answer).unwrap()),
            "the configuration was read again; realms are as it says\n\
             in force: limits.uri_max: 2, was 1\n\
             not in force: cores: 2, was 1 (signalbox restart data)\n\
             not in force: admin.address: 2, was 1 (restart the control plane)\n"
        );
    }
}
