//! Copies of the whole store: made while it is in use, checked, and put back.
//!
//! A backup is one file in the store's own format. A node that starts from it begins a new epoch, as at every
//! start, so its new writes are not mistaken for ones that other nodes already have. The consensus log and
//! the MQTT sessions are further tables in it, restored only on request: a voter with an old log would have
//! forgotten its later promises, and old queues would deliver messages again.

use crate::db::engine::{Engine, EngineError, Row};
use crate::db::env::{DATA_FILE, LmdbEngine};
use crate::db::identity::Identity;
use crate::db::reset::{self, FOLDER};
use crate::db::table_file::{self, Names, Records};
use crate::db::{inbox_file, partitions_table};
use crate::lock::{CONTROL_LOCK, DATA_LOCK, Lock};
use crate::record::{Object, place};
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// A summary of a backup's contents.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    /// The node that it was made on.
    pub node: uuid::Uuid,
    pub objects: usize,
    pub bytes: u64,
}

/// Why a backup cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("cannot use {}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} is no sound backup", path.display())]
    Unsound { path: PathBuf, source: EngineError },
    #[error("{} is damaged: {damaged} of its {objects} objects cannot be read", path.display())]
    Damaged { path: PathBuf, damaged: usize, objects: usize },
    #[error("{} is no backup of a node", .0.display())]
    Foreign(PathBuf),
    #[error("the node runs; stop both its planes first")]
    Runs,
}

/// Reads every object of a backup.
pub fn verify(path: &Path) -> Result<Summary, BackupError> {
    let file_error = |source| BackupError::File { path: path.to_owned(), source };
    let bytes = File::open(path).and_then(|file| file.metadata()).map_err(file_error)?.len();
    let unsound = |source| BackupError::Unsound { path: path.to_owned(), source };
    let engine = LmdbEngine::open_copy(path).map_err(unsound)?;
    let identity = engine.meta(Row::Identity).map_err(unsound)?;
    let identity = identity.and_then(|bytes| Identity::decode(&bytes).ok());
    let identity = identity.ok_or_else(|| BackupError::Foreign(path.to_owned()))?;
    let (mut objects, mut damaged) = (0, 0);
    let mut look = |key: &[u8], record: &[u8]| {
        let is_sound = Object::decode(record).is_ok_and(|object| place(object.kind, &object.key) == key);
        objects += 1;
        damaged += usize::from(!is_sound);
        ControlFlow::Continue(())
    };
    engine.walk(&[], &mut look).map_err(unsound)?;
    if damaged > 0 {
        return Err(BackupError::Damaged { path: path.to_owned(), damaged, objects });
    }
    Ok(Summary { node: uuid::Uuid::from_bytes(identity.actor.node), objects, bytes })
}

/// Puts a backup in the place of a stopped node's store. Returns where the old store is now, if there was
/// one. `tables`: the further files that the node starts with. `write_log` may fill the folder of the
/// partitions.
pub fn restore(
    path: &Path,
    tables: &[(Names, Records)],
    write_log: impl FnOnce(&Path) -> io::Result<()>,
    data_dir: &Path,
    now: SystemTime,
) -> Result<(Summary, Option<PathBuf>), BackupError> {
    let summary = verify(path)?;
    let folder_error = |source| BackupError::File { path: data_dir.to_owned(), source };
    reset::make_data_dir(data_dir).map_err(folder_error)?;
    let lock = |name| {
        Lock::take(&data_dir.join(name)).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => BackupError::Runs,
            _ => folder_error(error),
        })
    };
    let _locks = (lock(CONTROL_LOCK)?, lock(DATA_LOCK)?);
    let (begun, store) = (data_dir.join(RESTORED_FOLDER), data_dir.join(FOLDER));
    let place = || {
        if begun.exists() {
            std::fs::remove_dir_all(&begun)?;
        }
        std::fs::create_dir(&begun)?;
        // A backup may have become one that can only be read, or that everybody can read.
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(begun.join(DATA_FILE))?;
        io::copy(&mut File::open(path)?, &mut file)?;
        // Frees the pages of queued messages, which no node reads from this file.
        for names in [inbox_file::NAMES, partitions_table::NAMES] {
            table_file::write_all(&begun.join(DATA_FILE), names, &vec![]).map_err(io::Error::other)?;
        }
        let log = begun.join(partitions_table::FOLDER);
        write_log(&log)?;
        for (names, records) in tables {
            table_file::write_all(&begun.join(names.file), *names, records).map_err(io::Error::other)?;
        }
        // Root restores for the user that runs the node.
        let owner = data_dir.metadata()?;
        if file.metadata()?.uid() == 0 && owner.uid() != 0 {
            let (user, group) = (Some(owner.uid()), Some(owner.gid()));
            fchown(&file, user, group)?;
            for entry in std::fs::read_dir(&begun)?.chain(std::fs::read_dir(&log).into_iter().flatten()) {
                lchown(entry?.path(), user, group)?;
            }
            for name in [RESTORED_FOLDER, CONTROL_LOCK, DATA_LOCK] {
                lchown(data_dir.join(name), user, group)?;
            }
        }
        file.sync_all()?;
        File::open(&begun)?.sync_all()?;
        let aside = if store.exists() { Some(reset::set_aside(data_dir, now)?) } else { None };
        std::fs::rename(&begun, &store)?;
        File::open(data_dir)?.sync_all()?;
        Ok(aside)
    };
    Ok((summary, place().map_err(folder_error)?))
}

/// Where a restored store is made, in the data folder.
const RESTORED_FOLDER: &str = "store.restored";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_backup_is_refused_before_anything_changes() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a");
        for bytes in [&b""[..], b"nonsense", &[0; 9_000]] {
            std::fs::write(&file, bytes).unwrap();
            assert!(restore(&file, &[], |_| Ok(()), &dir.path().join("data"), SystemTime::now()).is_err());
        }
        assert!(verify(&dir.path().join("none")).is_err());
        assert!(!dir.path().join("data").exists());
    }
}
