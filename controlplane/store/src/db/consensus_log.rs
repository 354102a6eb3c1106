//! The disk of the Raft group: numbered rows in a [`TableFile`].
//!
//! The rows hold log, vote and snapshot, each with a checksum that the Raft group checks.

use crate::db::engine::EngineError;
use crate::db::error::OpenError;
use crate::db::table_file::{self, Names, Records, TableFile};
use std::collections::BTreeMap;
use std::ops::Bound::Included;
use std::ops::RangeInclusive;
use std::path::Path;

pub type Rows = BTreeMap<u64, Vec<u8>>;

/// Reads the log in the store's `folder`.
pub fn open(folder: &Path) -> Result<(TableFile, Rows), OpenError> {
    TableFile::open(folder, NAMES).map(|(file, records)| (file, rows_of(records)))
}

/// Removes rows and then puts rows, in one flushed transaction.
pub fn commit(
    file: &mut TableFile,
    remove: &[RangeInclusive<u64>],
    put: &[(u64, Vec<u8>)],
) -> Result<(), EngineError> {
    file.commit(|rows, txn| {
        for range in remove {
            let (first, last) = (range.start().to_be_bytes(), range.end().to_be_bytes());
            rows.delete_range(txn, &(Included(&first[..]), Included(&last[..])))?;
        }
        put.iter().try_for_each(|(number, bytes)| rows.put(txn, &number.to_be_bytes(), bytes))
    })
}

/// The rows of a backup; none if it is older than the Raft group.
pub fn read_backup(backup: &Path) -> Result<Rows, EngineError> {
    table_file::read_backup(backup, NAMES).map(Some).map(rows_of)
}

pub fn records_of(rows: Rows) -> Records {
    rows.into_iter().map(|(number, bytes)| (number.to_be_bytes().to_vec(), bytes)).collect()
}

/// Damage gives one row that fails its checksum, so that the Raft group does not take the node for a new one.
fn rows_of(records: Option<Records>) -> Rows {
    let row = |(key, bytes): (Vec<u8>, _)| Some((u64::from_be_bytes(key.try_into().ok()?), bytes));
    let rows = records.and_then(|records| records.into_iter().map(row).collect());
    rows.unwrap_or_else(|| Rows::from([(0, vec![])]))
}

pub const NAMES: Names = Names { file: "consensus.mdb", table: "consensus", subject: "consensus log" };
