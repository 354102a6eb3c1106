//! Sets a store aside that cannot be used, so that the next start makes a new one. Nothing is deleted.

use crate::lock::{CONTROL_LOCK, Lock};
use base::time::iso_8601;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Why a store is not set aside. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ResetError {
    #[error("the node runs; stop it first")]
    Runs(#[source] io::Error),
    #[error("there is no store in {}", .0.display())]
    Nothing(PathBuf),
    #[error("cannot set the store in {} aside", path.display())]
    Move { path: PathBuf, source: io::Error },
}

/// Renames the store of a data folder; returns its new name, which says when that was.
pub fn reset(data_dir: &Path, now: SystemTime) -> Result<PathBuf, ResetError> {
    let store = data_dir.join(FOLDER);
    if !store.exists() {
        return Err(ResetError::Nothing(data_dir.to_owned()));
    }
    let failed = |source| ResetError::Move { path: data_dir.to_owned(), source };
    let _lock = Lock::take(&data_dir.join(CONTROL_LOCK)).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => ResetError::Runs(error),
        _ => failed(error),
    })?;
    set_aside(data_dir, now).map_err(failed)
}

/// As [`reset`], for a caller that holds the lock.
pub(super) fn set_aside(data_dir: &Path, now: SystemTime) -> io::Result<PathBuf> {
    let aside = data_dir.join(format!("{}-{}", FOLDER, show(now)));
    if aside.exists() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    std::fs::rename(data_dir.join(FOLDER), &aside)?;
    // The name must survive as well.
    File::open(data_dir)?.sync_all()?;
    Ok(aside)
}

/// Makes the data folder if it is not there. Only its owner can open it.
pub fn make_data_dir(data_dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(data_dir)
}

/// Such as `20261218T064500Z`.
pub fn show(time: SystemTime) -> String {
    let ms = time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
    iso_8601(ms - ms % 1_000).replace(['-', ':'], "").replace(".000", "")
}

/// Of the store, in the data folder.
pub const FOLDER: &str = "store";

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_store_is_set_aside_under_a_name_that_says_when_and_only_while_nobody_uses_it() {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_795_000_000);
        assert!(matches!(reset(dir.path(), now), Err(ResetError::Nothing(_))));
        std::fs::create_dir(dir.path().join("store")).unwrap();
        std::fs::write(dir.path().join("store/data.mdb"), "x").unwrap();
        let lock = Lock::take(&dir.path().join(CONTROL_LOCK)).unwrap();
        assert!(matches!(reset(dir.path(), now), Err(ResetError::Runs(_))));
        drop(lock);
        let aside = reset(dir.path(), now).unwrap();
        assert_eq!(aside, dir.path().join("store-20261118T110640Z"));
        assert_eq!(std::fs::read(aside.join("data.mdb")).unwrap(), b"x");
        std::fs::create_dir(dir.path().join("store")).unwrap();
        assert!(matches!(reset(dir.path(), now), Err(ResetError::Move { .. })), "nothing is written over");
    }
}
