//! The disk of the consensus core: numbered rows in an LMDB file beside that of the objects.
//!
//! The rows hold log, vote and snapshot, each with a checksum that the core checks. The file is separate
//! because the rules differ: a failed commit is tried again, damage does not stop the node, and a flush never
//! waits behind objects. The first commit creates it. All functions block.

use crate::objects::store::check::check;
use crate::objects::store::engine::EngineError;
use crate::objects::store::env::broken;
use crate::objects::store::error::OpenError;
use common::process::chain;
use heed::byteorder::BigEndian;
use heed::types::{Bytes, U64};
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, MdbError, WithoutTls};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use tracing::error;

pub type Rows = BTreeMap<u64, Vec<u8>>;

#[derive(Debug)]
pub struct ConsensusLog {
    folder: PathBuf,
    /// Closed after a failed commit, because LMDB may refuse all later ones.
    table: Option<Table>,
    is_created: bool,
    was_damaged: bool,
}

impl ConsensusLog {
    /// Reads the log in the store's `folder`. A damaged file gives one row that fails its checksum, so that
    /// the core does not take the node for a new one.
    pub fn open(folder: &Path) -> Result<(Self, Rows), OpenError> {
        let path = folder.join(FILE);
        let failed = |source| OpenError::Engine { path: path.clone(), source };
        let log = Self { folder: folder.to_owned(), table: None, is_created: false, was_damaged: false };
        match File::options().read(true).write(true).open(&path) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok((log, Rows::new())),
            Err(error) => return Err(failed(broken(error))),
        }
        let reason = match check(&path).map(|()| read(&path)) {
            Ok(Ok(rows)) => return Ok((Self { is_created: true, ..log }, rows)),
            // A lack of memory or descriptors says nothing about the file.
            Ok(Err(heed::Error::Io(error))) => return Err(failed(broken(error))),
            Ok(Err(error)) => chain(&error),
            Err(damage) => chain(&damage),
        };
        error!(reason, path = %path.display(), "the consensus log cannot be read");
        Ok((log, Rows::from([(0, vec![])])))
    }

    /// Gives a damaged file a second name. The next commit replaces the first with a new file, and until then
    /// every start finds the damage again.
    pub fn set_aside(&mut self) {
        let path = self.folder.join(FILE);
        let aside = path.with_extension("damaged");
        match remove_if_present(&aside).and_then(|()| std::fs::hard_link(&path, &aside)) {
            Ok(()) => error!(path = %aside.display(), "the damaged consensus log is set aside"),
            Err(error) => error!(%error, "cannot keep the damaged consensus log"),
        }
        (self.table, self.is_created, self.was_damaged) = (None, false, true);
    }

    pub fn was_damaged(&self) -> bool {
        self.was_damaged
    }

    /// Removes rows and then puts rows, in one flushed transaction. It may be repeated after an error.
    pub fn commit(
        &mut self,
        remove: &[RangeInclusive<u64>],
        put: &[(u64, Vec<u8>)],
    ) -> Result<(), EngineError> {
        let mut table = self.table.take().map_or_else(|| self.open_table(), Ok).map_err(broken)?;
        table.commit(remove, put).map_err(broken)?;
        self.table = Some(table);
        Ok(())
    }

    /// All committed rows.
    pub fn rows(&self) -> Result<Rows, EngineError> {
        match &self.table {
            Some(table) => table.read().map_err(broken),
            None if self.is_created => read(&self.folder.join(FILE)).map_err(broken),
            None => Ok(Rows::new()),
        }
    }

    fn open_table(&mut self) -> heed::Result<Table> {
        let path = self.folder.join(FILE);
        if !self.is_created {
            // Made under another name, so that a full disk or a crash leaves no damaged file.
            let begun = path.with_extension("begun");
            remove_if_present(&begun)?;
            drop(Table::open(&begun)?);
            std::fs::rename(&begun, &path)?;
            File::open(&self.folder)?.sync_all()?;
            self.is_created = true;
        }
        // LMDB would replace a file that has vanished with an empty one.
        path.metadata()?;
        Table::open(&path)
    }
}

/// Replaces the rows of a file that nobody uses, such as a backup. Its other tables stay.
pub fn write_all(file: &Path, rows: Rows) -> Result<(), EngineError> {
    Table::open(file).and_then(|mut table| table.commit(&[ALL], &Vec::from_iter(rows))).map_err(broken)
}

/// The rows of a backup; none if it is older than the consensus core.
pub fn read_backup(backup: &Path) -> Result<Rows, EngineError> {
    check(backup).map_err(broken)?;
    match read(backup) {
        Err(heed::Error::Mdb(MdbError::NotFound)) => Ok(Rows::new()),
        rows => rows.map_err(broken),
    }
}

/// The rows of an open file.
#[derive(Debug)]
struct Table {
    env: Env<WithoutTls>,
    rows: Database<'static, Number, Bytes>,
}

type Number = U64<BigEndian>;

impl Table {
    fn open(path: &Path) -> heed::Result<Self> {
        let env = open_env(path, EnvFlags::empty())?;
        let rows = env.create_databases_and_commit(env.write_txn()?, |opener, txn| -> heed::Result<_> {
            Ok(CommitOrAbort::<_, ()>::Commit(opener.create_database::<Number, Bytes>(txn, Some(TABLE))?))
        });
        Ok(Self { rows: rows?.unwrap_commit(), env })
    }

    fn commit(&mut self, remove: &[RangeInclusive<u64>], put: &[(u64, Vec<u8>)]) -> heed::Result<()> {
        loop {
            match self.write(remove, put) {
                Err(heed::Error::Mdb(MdbError::MapFull)) if self.env.info().map_size < MAP_BYTES_MAX => {
                    // SAFETY: no transaction is open: `write` has dropped its own, and `self` is exclusive.
                    unsafe { self.env.resize(self.env.info().map_size * 2) }?;
                }
                result => return result,
            }
        }
    }

    fn read(&self) -> heed::Result<Rows> {
        let txn = self.env.read_txn()?;
        self.rows.iter(&txn)?.map(|row| row.map(|(number, bytes)| (number, bytes.to_vec()))).collect()
    }

    fn write(&self, remove: &[RangeInclusive<u64>], put: &[(u64, Vec<u8>)]) -> heed::Result<()> {
        let mut txn = self.env.write_txn()?;
        for range in remove {
            self.rows.delete_range(&mut txn, range)?;
        }
        for (number, bytes) in put {
            self.rows.put(&mut txn, number, bytes)?;
        }
        txn.commit()
    }
}

/// The rows of a file whose pages were checked.
fn read(path: &Path) -> heed::Result<Rows> {
    let env = open_env(path, EnvFlags::READ_ONLY)?;
    let table = env.open_databases_and_commit(env.read_txn()?, |opener, txn| -> heed::Result<_> {
        let table = opener.open_database::<Number, Bytes>(txn, Some(TABLE))?;
        Ok(CommitOrAbort::<_, ()>::Commit(table.ok_or(heed::Error::Mdb(MdbError::NotFound))?))
    });
    Table { rows: table?.unwrap_commit(), env }.read()
}

fn open_env(path: &Path, flags: EnvFlags) -> heed::Result<Env<WithoutTls>> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    let bytes = path.metadata().map_or(0, |file| file.len() as usize);
    options.max_dbs(1).map_size(bytes.next_power_of_two().max(MAP_BYTES_START));
    // SAFETY: the lock of the data folder keeps other processes out, and this one has a single transaction at
    // a time, so LMDB needs no lock file. No flag weakens the flush.
    unsafe { options.flags(flags | EnvFlags::NO_SUB_DIR | EnvFlags::NO_LOCK).open(path) }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// In the store's folder.
pub(super) const FILE: &str = "consensus.mdb";
const TABLE: &str = "consensus";
const ALL: RangeInclusive<u64> = 0..=u64::MAX;
/// Sizes of the memory map: address space, not disk.
const MAP_BYTES_START: usize = 16 << 20;
const MAP_BYTES_MAX: usize = 64 << 30;
