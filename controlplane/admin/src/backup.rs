//! Backups of the store of a running node. They are written to one folder in the data folder, so whoever may
//! ask for them by network cannot choose which file is written.

use base::uri::wamp;
use drivers::io::coordination::CoordinationHandle;
use drivers::io::inbox::InboxHandle;
use model::security::order::Reply;
use procedures::Page;
use procedures::types::Backup;
use std::path::Path;
use std::time::SystemTime;
use store::db::{Store, reset};

pub async fn create(
    store: &Store,
    coordination: &CoordinationHandle,
    inbox: &InboxHandle,
    data_dir: &Path,
) -> Result<Backup, Reply> {
    let folder = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).join(FOLDER);
    let failed = |error: String| Reply::failed(wamp::UNAVAILABLE, error);
    reset::make_data_dir(&folder).map_err(|error| failed(error.to_string()))?;
    let file = folder.join(format!("{}.{SUFFIX}", reset::show(SystemTime::now())));
    store.back_up(file.clone()).await.map_err(|error| failed(error.to_string()))?;
    if let Err(error) = coordination.back_up(file.clone()).await.and(inbox.back_up(file.clone()).await) {
        let _ = std::fs::remove_file(&file);
        return Err(failed(error.to_string()));
    }
    Ok(show(&file))
}

pub fn list(data_dir: &Path, page: &Page) -> Vec<Backup> {
    let Ok(entries) = std::fs::read_dir(data_dir.join(FOLDER)) else { return Vec::new() };
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|suffix| suffix == SUFFIX));
    files.sort();
    page.select_all(files.iter().map(|file| (file.to_string_lossy(), file.as_path()))).map(show).collect()
}

fn show(file: &Path) -> Backup {
    Backup { file: file.display().to_string(), bytes: std::fs::metadata(file).map_or(0, |file| file.len()) }
}

/// In the data folder.
const FOLDER: &str = "backups";
const SUFFIX: &str = "backup";
