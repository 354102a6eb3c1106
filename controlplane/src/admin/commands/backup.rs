//! `signalbox backup`: create asks the running node, verify and restore work on files.

use crate::admin::commands::orders::{Show, Wanted, perform};
use crate::admin::commands::{OperatorError, report, show_bytes};
use crate::consensus::{Consensus, Settings};
use crate::coordination::State;
use crate::io::driver::wall_us;
use crate::objects::store::backup::{self, BackupError, Summary};
use crate::objects::store::consensus_log::{Rows, read_backup};
use common::config::Config;
use common::ids::NodeId;
use common::process::chain;
use serde_json::json;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Instant, SystemTime};

/// `file`: where to put it; none: it stays in the node's folder for backups.
pub fn create(config: &Config, file: Option<&Path>) -> ExitCode {
    let create = || {
        let (args, kwargs) = (json!([]), json!({}));
        let wanted = Wanted { procedure: "backup.create", args, kwargs, show: Show::Fields, json: false };
        let made = perform(config, &wanted)?;
        let made = Path::new(made["file"].as_str().unwrap_or_default()).to_owned();
        let Some(file) = file else { return describe(&made) };
        let moved = move_file(&made, file);
        let error = |error| format!("{}: {error}; the backup is {}", file.display(), made.display());
        moved.map_err(|source| OperatorError::Refused(error(source)))?;
        describe(file)
    };
    report(create())
}

pub fn verify(file: &Path) -> ExitCode {
    report(describe(file))
}

/// `with_core`: the node becomes the only voter of a core with the state of the backup.
pub fn restore(config: &Config, file: &Path, with_core: bool) -> ExitCode {
    let log = with_core.then(|| revived_log(file)).transpose();
    let restored =
        log.and_then(|log| backup::restore(file, log, &config.data_dir, SystemTime::now()).map_err(refused));
    report(restored.map(|(summary, aside)| {
        let mut text = format!("restored: {}", show(&summary));
        if let Some(aside) = aside {
            text += &format!("the store that was there is now {}\n", aside.display());
        }
        if !with_core && read_backup(file).is_ok_and(|rows| !rows.is_empty()) {
            text += "locks and the raft store are not restored; if no other node has them, add --consensus\n";
        }
        text
    }))
}

fn revived_log(file: &Path) -> Result<Rows, OperatorError> {
    let core = read_core(file, &backup::verify(file).map_err(refused)?)?;
    core.revive(wall_us() / 1_000).ok_or_else(|| {
        let advice = "take the backup of a voter or standby";
        OperatorError::Refused(format!("{} has no consensus log; {advice}", file.display()))
    })
}

/// Checks the consensus log of a backup, which may be empty.
fn read_core(file: &Path, summary: &Summary) -> Result<Consensus<State>, OperatorError> {
    let rows = read_backup(file).map_err(|error| OperatorError::Refused(chain(&error)))?;
    let (now, node) = (Instant::now(), NodeId(summary.node.into_bytes()));
    let seed = uuid::Uuid::new_v4().as_u64_pair().0;
    let core = Consensus::new(now, node, Settings::default(), seed, rows, State::default());
    if core.status(now).counters.replicas_discarded > 0 {
        return Err(OperatorError::Refused(format!("the consensus log in {} is damaged", file.display())));
    }
    Ok(core)
}

fn describe(file: &Path) -> Result<String, OperatorError> {
    let summary = backup::verify(file).map_err(refused)?;
    let log = if read_core(file, &summary)?.has_replica() { "it has the consensus log\n" } else { "" };
    Ok(format!("{}: {}{log}", file.display(), show(&summary)))
}

fn show(summary: &Summary) -> String {
    format!("{} objects of node {}, {}\n", summary.objects, summary.node, show_bytes(summary.bytes))
}

fn refused(error: BackupError) -> OperatorError {
    OperatorError::Refused(chain(&error))
}

/// Also to another disk. Nothing is written over.
fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut new = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    io::copy(&mut File::open(from)?, &mut new)?;
    new.sync_all()?;
    std::fs::remove_file(from)
}
