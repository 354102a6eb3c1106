//! `signalbox backup`: create asks the running node, verify and restore work on files.

use crate::commands::orders::perform;
use crate::commands::{Admin, OperatorError, Output, output, refused, show_bytes};
use base::ids::NodeId;
use consensus::{Consensus, Settings};
use coordination::State;
use local::clock::wall_us;
use model::config::Config;
use mqtt_legacy::Inbox;
use mqtt_store::Partition;
use partitions::Restore;
use partitions::log::Folder;
use procedures::Procedure;
use procedures::table::BackupCreate;
use serde_json::{Value, json};
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Instant, SystemTime};
use store::db::backup::{self, Summary};
use store::db::consensus_log::{self, Rows, read_backup};
use store::db::table_file::{self, Records};
use store::db::{inbox_file, partitions_table};

/// `file`: where to put it; none: it stays in the node's folder for backups.
pub fn create(admin: &Admin, file: Option<&Path>) -> Output {
    if file.is_some() && !admin.is_local() {
        let text = "a backup stays on its node's machine; leave out the file, or run the command there";
        return Err(OperatorError::Refused(text.into()));
    }
    let made = perform(admin, &BackupCreate {}.request())?;
    let made = Path::new(made["file"].as_str().unwrap_or_default()).to_owned();
    if !admin.is_local() {
        let text = || format!("the backup is {} on the node's machine\n", made.display());
        return Ok(admin.output(&json!({ "file": made.to_string_lossy() }), text));
    }
    let Some(file) = file else { return verify(&made, admin.json) };
    let moved = move_file(&made, file);
    let error = |error| format!("{}: {error}; the backup is {}", file.display(), made.display());
    moved.map_err(|source| OperatorError::Refused(error(source)))?;
    verify(file, admin.json)
}

/// `with_consensus`: the node becomes the only voter of a core with the state of the backup.
/// `with_mqtt`: it gets the backup's MQTT sessions.
pub fn restore(config: &Config, file: &Path, with_consensus: bool, with_mqtt: bool, json: bool) -> Output {
    let mut tables = Vec::new();
    if with_consensus {
        tables.push((consensus_log::NAMES, consensus_log::records_of(revived_log(file)?)));
    }
    if with_mqtt {
        tables.extend(
            Some((inbox_file::NAMES, read_sessions(file)?)).filter(|(_, records)| !records.is_empty()),
        );
    }
    let write_log = |folder: &Path| {
        let node = NodeId(backup::verify(file).map_err(io::Error::other)?.node.into_bytes());
        read_partitions(file, Some(folder))?.finish(node)
    };
    let write_log = |folder: &Path| if with_mqtt { write_log(folder) } else { Ok(()) };
    let restored = backup::restore(file, &tables, write_log, &config.data_dir, SystemTime::now());
    let (summary, aside) = restored.map_err(refused)?;
    let mut text = format!("restored: {}", show(&summary));
    if let Some(aside) = &aside {
        text += &format!("the store that was there is now {}\n", aside.display());
    }
    if !with_consensus && read_backup(file).is_ok_and(|rows| !rows.is_empty()) {
        text += "locks and the raft store are not restored; if no other node has them, add --consensus\n";
    }
    match describe_sessions(file, &summary).unwrap_or_default() {
        sessions if with_mqtt || sessions.is_empty() => text += &sessions,
        _ => text += "MQTT sessions are not restored; to have them as they were then, add --mqtt\n",
    }
    let mut result = describe(file, &summary);
    result["old_store"] = aside.map(|aside| aside.display().to_string()).into();
    Ok(output(json, &result, || text))
}

fn revived_log(file: &Path) -> Result<Rows, OperatorError> {
    let core = read_consensus(file, &backup::verify(file).map_err(refused)?)?;
    core.revive(wall_us() / 1_000).ok_or_else(|| {
        let advice = "take the backup of a voter or standby";
        OperatorError::Refused(format!("{} has no consensus log; {advice}", file.display()))
    })
}

/// Checks the consensus log of a backup, which may be empty.
fn read_consensus(file: &Path, summary: &Summary) -> Result<Consensus<State>, OperatorError> {
    let rows = read_backup(file).map_err(refused)?;
    let (now, node) = (Instant::now(), NodeId(summary.node.into_bytes()));
    let seed = uuid::Uuid::new_v4().as_u64_pair().0;
    let core = Consensus::new(now, node, Settings::default(), seed, rows, State::default());
    if core.status(now).counters.replicas_discarded > 0 {
        return Err(OperatorError::Refused(format!("the consensus log in {} is damaged", file.display())));
    }
    Ok(core)
}

/// Checks the partitions of a backup, and writes them to `folder` if that is given.
fn read_partitions(file: &Path, folder: Option<&Path>) -> io::Result<Restore<Partition>> {
    let disk = folder.map(|folder| Box::new(Folder::new(folder)) as _);
    let mut restore = Restore::new(disk, wall_us() / 1_000, uuid::Uuid::new_v4().as_u64_pair().0)?;
    let walked =
        table_file::walk_backup(file, partitions_table::NAMES, |key, value| restore.take(key, value));
    walked.map(|()| restore).map_err(io::Error::other)
}

/// Checks the MQTT sessions that a backup has in the form of release 0.1.0.
fn read_sessions(file: &Path) -> Result<Records, OperatorError> {
    let mut records = table_file::read_backup(file, inbox_file::NAMES).map_err(refused)?;
    if inbox_file::drop_damaged(&mut records) > 0 {
        return Err(OperatorError::Refused(format!("MQTT sessions in {} are damaged", file.display())));
    }
    Ok(records)
}

/// Empty if the backup has none.
fn describe_sessions(file: &Path, summary: &Summary) -> Output {
    let (node, records) =
        (NodeId(summary.node.into_bytes()), inbox_file::without_checksums(read_sessions(file)?));
    let owned =
        Inbox::new(wall_us() / 1_000, node, 0, mqtt_store::Settings::default(), records).status().owned;
    let damaged =
        |error| OperatorError::Refused(format!("MQTT sessions in {} are damaged: {error}", file.display()));
    let partitions = read_partitions(file, None).map_err(damaged)?;
    let sessions =
        owned + partitions.machines().map(|partition| partition.session_count() as u64).sum::<u64>();
    Ok(match partitions.coverage() {
        (has, all) if has < all => {
            format!("MQTT sessions: {sessions}, in {has} of the cluster's {all} partitions\n")
        }
        _ if sessions == 0 => String::new(),
        _ => format!("MQTT sessions: {sessions}\n"),
    })
}

pub fn verify(file: &Path, json: bool) -> Output {
    let summary = backup::verify(file).map_err(refused)?;
    let log = if read_consensus(file, &summary)?.has_replica() { "it has the consensus log\n" } else { "" };
    let sessions = describe_sessions(file, &summary)?;
    let mut result = describe(file, &summary);
    result["has_consensus_log"] = (!log.is_empty()).into();
    Ok(output(json, &result, || format!("{}: {}{log}{sessions}", file.display(), show(&summary))))
}

fn describe(file: &Path, summary: &Summary) -> Value {
    let (file, node) = (file.to_string_lossy(), summary.node.to_string());
    json!({ "file": file, "node": node, "objects": summary.objects, "bytes": summary.bytes })
}

fn show(summary: &Summary) -> String {
    format!("{} objects of node {}, {}\n", summary.objects, summary.node, show_bytes(summary.bytes))
}

/// Also to another disk. Nothing is written over.
fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut new = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    io::copy(&mut File::open(from)?, &mut new)?;
    new.sync_all()?;
    std::fs::remove_file(from)
}
