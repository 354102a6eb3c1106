//! The persistent MQTT sessions of release 0.1.0: records in a [`TableFile`]. Each value ends with a checksum
//! of the record.

use crate::db::engine::EngineError;
use crate::db::env::broken;
use crate::db::error::OpenError;
use crate::db::table_file::{Names, Records, TableFile, remove_if_present};
use model::process::chain;
use std::fs::File;
use std::io;
use std::path::Path;
use tracing::error;

/// Reads the file in the store's `folder`, and counts its damaged records. A file with any damage is set
/// aside, and a new one gets the sound records: a damaged key could mislead the search for others.
pub fn open(folder: &Path) -> Result<(TableFile, Records, usize), OpenError> {
    let (mut file, records) = TableFile::open(folder, NAMES)?;
    let is_unreadable = records.is_none();
    let mut records = records.unwrap_or_default();
    let damaged = drop_damaged(&mut records);
    if is_unreadable {
        file.set_aside();
    } else if damaged > 0 {
        error!(damaged, sound = records.len(), "records of MQTT sessions are damaged and left out");
        if let Err(error) = file.rebuild(&records) {
            error!(error = chain(&error), "the damaged {} stays in use", NAMES.subject);
        }
    }
    Ok((file, without_checksums(records), damaged))
}

pub fn exists(folder: &Path) -> bool {
    folder.join(NAMES.file).exists()
}

/// Renames the file, if there is one, so that no later start serves from it.
pub fn freeze(folder: &Path) -> Result<(), OpenError> {
    let path = folder.join(NAMES.file);
    let rename =
        || std::fs::rename(&path, folder.join(FROZEN.file)).and_then(|()| File::open(folder)?.sync_all());
    if exists(folder) {
        rename().map_err(|error| OpenError::Engine { path, source: broken(error) })
    } else {
        Ok(())
    }
}

/// The sound records of a renamed file, if there is one, and the number of damaged ones.
pub fn read_frozen(folder: &Path) -> Result<Option<(Records, usize)>, OpenError> {
    if !folder.join(FROZEN.file).exists() {
        return Ok(None);
    }
    let (mut file, records) = TableFile::open(folder, FROZEN)?;
    let mut records = records.unwrap_or_else(|| {
        file.set_aside();
        Records::new()
    });
    let damaged = drop_damaged(&mut records);
    Ok(Some((without_checksums(records), damaged)))
}

pub fn remove_frozen(folder: &Path) -> io::Result<()> {
    remove_if_present(&folder.join(FROZEN.file))?;
    File::open(folder)?.sync_all()
}

/// Puts records, and deletes those without a value, in one flushed transaction.
pub fn commit(file: &mut TableFile, changes: &[(Vec<u8>, Option<Vec<u8>>)]) -> Result<(), EngineError> {
    file.commit(|rows, txn| {
        changes.iter().try_for_each(|(key, value)| match value {
            Some(value) => rows.put(txn, key, &[&value[..], &checksum(key, value)].concat()),
            None => rows.delete(txn, key).map(drop),
        })
    })
}

/// Returns how many records it has dropped.
pub fn drop_damaged(records: &mut Records) -> usize {
    let count = records.len();
    records.retain(|(key, value)| {
        value.split_last_chunk().is_some_and(|(value, sum)| *sum == checksum(key, value))
    });
    count - records.len()
}

pub fn without_checksums(mut records: Records) -> Records {
    for (_, value) in &mut records {
        value.truncate(value.len().saturating_sub(CHECKSUM_BYTES));
    }
    records
}

fn checksum(key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash = blake3::Hasher::new().update(&[key.len() as u8]).update(key).update(value).finalize();
    *hash.as_bytes().first_chunk().expect("a hash is longer than a checksum")
}

pub const NAMES: Names = Names { file: "mqtt.mdb", table: "mqtt", subject: "file of MQTT sessions" };
const FROZEN: Names = Names { file: "mqtt-migrating.mdb", ..NAMES };
const CHECKSUM_BYTES: usize = 8;
