//! Backups of the store of a running node. They are written to one folder in the data folder, so whoever may
//! ask for them by network cannot choose which file is written.

use base::uri::wamp;
use drivers::io::coordination::CoordinationHandle;
use drivers::io::inbox::InboxHandle;
use model::security::order::Reply;
use procedures::Page;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use store::db::{Store, reset};

pub async fn create(
    store: &Store,
    coordination: &CoordinationHandle,
    inbox: &InboxHandle,
    data_dir: &Path,
) -> Result<Value, Reply> {
    let folder = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).join(FOLDER);
    let failed = |error: String| Reply::failed(wamp::UNAVAILABLE, error);
    reset::make_data_dir(&folder).map_err(|error| failed(error.to_string()))?;
    let file = folder.join(format!("{}.{SUFFIX}", reset::show(SystemTime::now())));
    store.back_up(file.clone()).await.map_err(|error| failed(error.to_string()))?;
    if let Err(error) = coordination.back_up(file.clone()).await.and(inbox.back_up(file.clone()).await) {
        let _ = std::fs::remove_file(&file);
        return Err(failed(error.to_string()));
    }
    let bytes = std::fs::metadata(&file).map_or(0, |file| file.len());
    Ok(json!({ "file": file, "bytes": bytes }))
}

pub fn list(data_dir: &Path, page: &Page) -> Vec<Value> {
    let Ok(entries) = std::fs::read_dir(data_dir.join(FOLDER)) else { return Vec::new() };
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|suffix| suffix == SUFFIX));
    files.sort();
    let bytes = |file: &PathBuf| std::fs::metadata(file).map_or(0, |file| file.len());
    let show = |file: &PathBuf| json!({ "file": file, "bytes": bytes(file) });
    page.select_all(files.iter().map(|file| (file.to_string_lossy(), file))).map(show).collect()
}

/// In the data folder.
const FOLDER: &str = "backups";
const SUFFIX: &str = "backup";
