//! The commands that speak to a running node over its admin endpoint, and their plain text output.

mod admin;
pub mod apis;
pub mod backup;
pub mod changes;
pub mod cluster;
pub mod consensus;
pub mod contexts;
mod import;
pub mod orders;
pub mod partitions;
pub mod rebalance;
mod retained;
pub mod sessions;
mod top;

pub use admin::Admin;
pub use orders::{Show, Wanted, order};
pub use top::top;

use admin::{call, send, show};
use local::security_files;
use model::config::{Config, RealmConfig};
use model::process::chain;
use model::roles::Roles;
use procedures::Procedure;
use procedures::table::{ListRealms, LoadSecurity, PutRealm, RemoveRealm, ShowStatus};
use procedures::types::{RealmChange, RealmSettings, Status};
use serde::Serialize;
use serde_json::{Value, json};
use std::error::Error;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::SystemTime;
use store::db;

/// The text that a command prints at its end.
pub type Output = Result<String, OperatorError>;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    #[error("no node answers on {address} ({source}); {advice}")]
    NoNode { address: String, source: io::Error, advice: &'static str },
    #[error("the control plane of {folder} is away; the data plane serves its clients. Start the node again")]
    DataPlaneAlone { folder: String },
    #[error("what answers on {address} is not a Signalbox node: {reason}")]
    NotANode { address: String, reason: String },
    #[error("{0}")]
    Refused(String),
    #[error("cannot write standard output: {0}")]
    Output(io::Error),
}

/// `signalbox status`
pub fn status(admin: &Admin) -> Output {
    show(admin, ShowStatus {}, show_status)
}

/// `signalbox realm add`
pub fn realm_add(admin: &Admin, realm: crate::grammar::RealmArgs) -> Output {
    let realm = RealmConfig::try_from(realm).map_err(|error| OperatorError::Refused(error.to_string()))?;
    let settings = json!(RealmSettings::from(&realm));
    show(admin, PutRealm { realm: realm.name, settings }, |change| changed("added", change))
}

/// `signalbox realm load`
pub fn realm_load(admin: &Admin, files: &[PathBuf]) -> Output {
    let realms =
        security_files::read(files, &admin.config).map_err(refused)?.into_iter().map(|one| one.realm);
    show(admin, LoadSecurity { realms: realms.collect() }, |loaded| {
        format!("realms loaded: {}, objects changed: {}\n", loaded.realms, loaded.changed)
    })
}

/// `signalbox realm list`
pub fn realm_list(admin: &Admin) -> Output {
    let realms = &send(admin, ListRealms::default().request())?["realms"];
    let is_set = |key: &str| realms.as_array().is_some_and(|all| all.iter().any(|it| !it[key].is_null()));
    let columns: Vec<_> =
        REALMS.iter().chain(TRAFFIC.iter().filter(|(_, key)| is_set(key))).copied().collect();
    Ok(admin.output(realms, || table(&columns, realms)))
}

/// `signalbox realm remove`
pub fn realm_remove(admin: &Admin, realm: String) -> Output {
    show(admin, RemoveRealm { realm, force: None }, |change| changed("removed", change))
}

/// `signalbox store reset`: for a node that is stopped.
pub fn store_reset(config: &Config, json: bool) -> Output {
    let aside = db::reset::reset(&config.data_dir, SystemTime::now()).map_err(refused)?;
    let aside = aside.display().to_string();
    let text = || format!("the store is now {aside}; the next start makes a new one\n");
    Ok(output(json, &json!({ "old_store": aside }), text))
}

/// `signalbox version`
pub fn version(json: bool) -> String {
    let version = env!("CARGO_PKG_VERSION");
    output(json, &json!({ "version": version }), || format!("signalbox {version}\n"))
}

/// A result as JSON, or else as text.
pub fn output(json: bool, value: &impl Serialize, text: impl FnOnce() -> String) -> String {
    if json { format!("{:#}\n", json!(value)) } else { text() }
}

pub fn refused(error: impl Error) -> OperatorError {
    OperatorError::Refused(chain(&error))
}

/// Writes to standard output. False: the reader went away, which is no failure of the command.
pub fn write_out(text: &str) -> Result<bool, OperatorError> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(OperatorError::Output(error)),
    }
}

fn changed(done: &str, RealmChange { name, note, warnings, .. }: RealmChange) -> String {
    warnings.iter().flatten().for_each(|text| crate::print_message(&format!("warning: {text}")));
    match note {
        None => format!("realm {name} {done}; in force on all shards\n"),
        Some(note) => format!("realm {name} {done}: {note}\n"),
    }
}

/// A list of objects as a table: titles and keys.
fn table(columns: &[(&str, &str)], rows: &Value) -> String {
    let rows = rows.as_array().map(Vec::as_slice).unwrap_or_default();
    let mut cells: Vec<Vec<String>> = vec![columns.iter().map(|(title, _)| (*title).to_owned()).collect()];
    cells.extend(rows.iter().map(|row| columns.iter().map(|(_, key)| orders::cell(&row[key])).collect()));
    lines(&cells)
}

/// A table whose columns line up.
fn lines(table: &[Vec<String>]) -> String {
    let count = table.first().map_or(0, Vec::len);
    let width = |column: usize| table.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..count).map(width).collect();
    let mut out = String::new();
    for row in table {
        let cells: Vec<_> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}", width = *width)).collect();
        let _ = writeln!(out, "{}", cells.join("  ").trim_end());
    }
    out
}

fn show_status(status: Status) -> String {
    let Status { control_plane: control, snapshot, store, .. } = status;
    let mut out = String::new();
    let mut line = |name: &str, text: String| _ = writeln!(out, "{name:<14} {text}");
    line("version", status.version);
    line("ready", status.not_ready_because.map_or("yes".into(), |reason| format!("no: {reason}")));
    line("uptime", show_seconds(status.uptime_seconds));
    line("data folder", status.data_dir);
    line("roles", show_roles(&status.roles));
    if !status.tags.is_empty() {
        line("tags", status.tags.join(","));
    }
    let memory = show_bytes(control.memory_bytes.unwrap_or(0));
    line("control plane", format!("pid {}, {memory}, CPUs {}", control.pid, json!(control.cpus)));
    if let Some(data) = status.data_plane {
        let (memory, linked) =
            (show_bytes(data.memory_bytes.unwrap_or(0)), show_seconds(data.linked_seconds));
        line("data plane", format!("pid {}, {memory}, linked for {linked}", data.pid));
        line("shards", format!("{} on CPUs {}", data.shards, json!(data.cpus)));
        data.listeners.iter().for_each(|it| line("listener", format!("{} {}", it.transport, it.address)));
        line("connections", data.connections.to_string());
    } else {
        line("data plane", "none".into());
    }
    status.warnings.iter().for_each(|it| line("warning", format!("{}: {}", it.subject, it.text)));
    line("realms", status.realms_total.to_string());
    line("sessions", status.sessions.to_string());
    line("routes", status.routes.to_string());
    let taken = snapshot.taken.map_or("none".into(), |version| version.to_string());
    line("snapshot", format!("{taken} in use, {} refused", snapshot.refused));
    let state = match store.corrupt_records {
        _ if store.poisoned => "takes no writes after a failed commit; restart the control plane".to_owned(),
        0 => "in order".to_owned(),
        corrupt => format!("{corrupt} damaged records"),
    };
    line("store", format!("{state}, {} used", show_bytes(store.used_bytes)));
    changes::needs_restart(&status.needs_restart).for_each(|text| line("not in force", text));
    out
}

fn show_roles(roles: &[String]) -> String {
    match roles {
        [] => "seed".to_owned(),
        _ if *roles == Roles::NAMES => "all".to_owned(),
        _ => roles.join(","),
    }
}

fn show_seconds(seconds: u64) -> String {
    match (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0, seconds) => format!("{seconds}s"),
        (0, 0, minutes, seconds) => format!("{minutes}m {seconds}s"),
        (0, hours, minutes, _) => format!("{hours}h {minutes}m"),
        (days, hours, _, _) => format!("{days}d {hours}h"),
    }
}

fn show_bytes(bytes: u64) -> String {
    match bytes {
        0..1_024 => format!("{bytes} B"),
        1_024..1_048_576 => format!("{:.1} KiB", bytes as f64 / 1_024.0),
        _ => format!("{:.1} MiB", bytes as f64 / 1_048_576.0),
    }
}

const REALMS: &[(&str, &str)] = &[
    ("REALM", "name"),
    ("DEGREE", "degree"),
    ("URI", "uri"),
    ("ANONYMOUS", "anonymous"),
    ("ORIGIN", "origin"),
    ("SESSIONS", "sessions"),
];
/// Shown only if a realm has them.
const TRAFFIC: &[(&str, &str)] = &[("NODE TAG", "node_tag"), ("PREFER LOCAL", "prefer_local")];
/// The realm of the default configuration.
pub const DEFAULT_REALM: &str = "realm1";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_lines_up() {
        let realms = json!([{
            "name": "realm1", "degree": "compatible", "uri": "loose",
            "anonymous": "loopback", "origin": "config",
            "sessions": 3,
        }]);
        let expected = "REALM   DEGREE      URI    ANONYMOUS  ORIGIN  SESSIONS\n\
            realm1  compatible  loose  loopback   config  3\n";
        assert_eq!(table(REALMS, &realms), expected);
    }

    #[test]
    fn times_and_sizes_read_well() {
        assert_eq!(show_seconds(59), "59s");
        assert_eq!(show_seconds(3_700), "1h 1m");
        assert_eq!(show_seconds(90_000), "1d 1h");
        assert_eq!(show_bytes(2_048), "2.0 KiB");
    }

    #[test]
    fn a_node_that_is_down_gives_a_clear_error() {
        // A port that was free a moment ago.
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut config = Config::default();
        config.admin.address = port;
        let error = status(&Admin::new(config, Default::default(), false, true)).unwrap_err();
        assert!(error.to_string().contains("no node answers on 127.0.0.1:"), "{error}");
    }
}
