//! One table of rows in an LMDB file beside that of the objects, or in a backup.
//!
//! Such a file is separate because its rules differ: a failed commit is tried again, damage does not stop the
//! node, and a flush never waits behind objects. The first commit creates it. All functions block.

use crate::db::check::check;
use crate::db::engine::EngineError;
use crate::db::env::broken;
use crate::db::error::OpenError;
use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, MdbError, RwTxn, WithoutTls};
use model::process::chain;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tracing::error;

/// Keys and values, sorted by key.
pub type Records = Vec<(Vec<u8>, Vec<u8>)>;
pub(super) type Rows = Database<'static, Bytes, Bytes>;

/// The names of one kind of such a file.
#[derive(Clone, Copy, Debug)]
pub struct Names {
    /// In the store's folder.
    pub(super) file: &'static str,
    pub(super) table: &'static str,
    /// For the log.
    pub subject: &'static str,
}

#[derive(Debug)]
pub struct TableFile {
    folder: PathBuf,
    pub names: Names,
    /// Closed after a failed commit, because LMDB may refuse all later ones.
    table: Option<Table>,
    is_created: bool,
    was_damaged: bool,
}

impl TableFile {
    /// Reads the file in the store's `folder`. No records: it is damaged.
    pub(super) fn open(folder: &Path, names: Names) -> Result<(Self, Option<Records>), OpenError> {
        let path = folder.join(names.file);
        let failed = |source| OpenError::Engine { path: path.clone(), source };
        let file =
            Self { folder: folder.to_owned(), names, table: None, is_created: false, was_damaged: false };
        match File::options().read(true).write(true).open(&path) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok((file, Some(Records::new()))),
            Err(error) => return Err(failed(broken(error))),
        }
        let reason = match check(&path).map(|()| read(&path, names)) {
            Ok(Ok(records)) => return Ok((Self { is_created: true, ..file }, Some(records))),
            // A lack of memory or descriptors says nothing about the file.
            Ok(Err(heed::Error::Io(error))) => return Err(failed(broken(error))),
            Ok(Err(error)) => chain(&error),
            Err(damage) => chain(&damage),
        };
        error!(reason, path = %path.display(), "the {} cannot be read", names.subject);
        Ok((file, None))
    }

    /// Gives a damaged file a second name. The next commit replaces the first with a new file, and until then
    /// every start finds the damage again.
    pub fn set_aside(&mut self) {
        let (path, subject) = (self.path(), self.names.subject);
        let aside = path.with_extension("damaged");
        match remove_if_present(&aside).and_then(|()| std::fs::hard_link(&path, &aside)) {
            Ok(()) => error!(path = %aside.display(), "the damaged {subject} is set aside"),
            Err(error) => error!(%error, "cannot keep the damaged {subject}"),
        }
        (self.table, self.is_created, self.was_damaged) = (None, false, true);
    }

    /// Sets the file aside, and puts one with these records in its place.
    pub(super) fn rebuild(&mut self, records: &Records) -> Result<(), EngineError> {
        let begun = self.path().with_extension("begun");
        remove_if_present(&begun).map_err(broken)?;
        write_all(&begun, self.names, records).inspect_err(|_| _ = remove_if_present(&begun))?;
        self.set_aside();
        self.is_created = true;
        self.replace_with(&begun).map_err(broken)
    }

    pub fn was_damaged(&self) -> bool {
        self.was_damaged
    }

    /// Runs `write` in one flushed transaction. It may be repeated after an error.
    pub(super) fn commit(
        &mut self,
        write: impl Fn(&Rows, &mut RwTxn<'_>) -> heed::Result<()>,
    ) -> Result<(), EngineError> {
        let mut table = self.table.take().map_or_else(|| self.open_table(), Ok).map_err(broken)?;
        table.commit(write).map_err(broken)?;
        self.table = Some(table);
        Ok(())
    }

    /// All committed records.
    pub fn records(&self) -> Result<Records, EngineError> {
        match &self.table {
            Some(table) => table.read().map_err(broken),
            None if self.is_created => read(&self.path(), self.names).map_err(broken),
            None => Ok(Records::new()),
        }
    }

    fn path(&self) -> PathBuf {
        self.folder.join(self.names.file)
    }

    fn replace_with(&self, begun: &Path) -> io::Result<()> {
        std::fs::rename(begun, self.path())?;
        File::open(&self.folder)?.sync_all()
    }

    fn open_table(&mut self) -> heed::Result<Table> {
        let path = self.path();
        if !self.is_created {
            // Made under another name, so that a full disk or a crash leaves no damaged file.
            let begun = path.with_extension("begun");
            remove_if_present(&begun)?;
            drop(Table::open(&begun, self.names)?);
            self.replace_with(&begun)?;
            self.is_created = true;
        }
        // LMDB would replace a file that has vanished with an empty one.
        path.metadata()?;
        Table::open(&path, self.names)
    }
}

/// Replaces the table in a file that nobody uses, such as a backup. Its other tables stay.
pub fn write_all(file: &Path, names: Names, records: &Records) -> Result<(), EngineError> {
    let written = Table::open(file, names).map_err(broken)?.commit(|rows, txn| {
        rows.clear(txn)?;
        records.iter().try_for_each(|(key, value)| rows.put(txn, key, value))
    });
    written.map_err(broken)
}

/// As [`write_all`], keeping the records that the table has.
pub fn add(file: &Path, names: Names, records: &Records) -> Result<(), EngineError> {
    let put = |rows: &Rows, txn: &mut RwTxn<'_>| {
        records.iter().try_for_each(|(key, value)| rows.put(txn, key, value))
    };
    Table::open(file, names).map_err(broken)?.commit(put).map_err(broken)
}

/// As [`read_backup`], one record at a time.
pub fn walk_backup(
    backup: &Path,
    names: Names,
    mut take: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> Result<(), EngineError> {
    check(backup).map_err(broken)?;
    let Table { env, rows } = match Table::open_to_read(backup, names) {
        Err(heed::Error::Mdb(MdbError::NotFound)) => return Ok(()),
        table => table.map_err(broken)?,
    };
    let txn = env.read_txn().map_err(broken)?;
    let mut rows = rows.iter(&txn).map_err(broken)?;
    rows.try_for_each(|row| row.map_err(broken).and_then(|(key, value)| take(key, value).map_err(broken)))
}

/// The table's records in a backup; none if the backup is older than the table.
pub fn read_backup(backup: &Path, names: Names) -> Result<Records, EngineError> {
    let mut records = Records::new();
    walk_backup(backup, names, |key, value| {
        records.push((key.to_vec(), value.to_vec()));
        Ok(())
    })?;
    Ok(records)
}

/// The rows of an open file.
#[derive(Debug)]
struct Table {
    env: Env<WithoutTls>,
    rows: Rows,
}

impl Table {
    fn open(path: &Path, Names { table, .. }: Names) -> heed::Result<Self> {
        let env = open_env(path, EnvFlags::empty())?;
        let rows = env.create_databases_and_commit(env.write_txn()?, |opener, txn| -> heed::Result<_> {
            Ok(CommitOrAbort::<_, ()>::Commit(opener.create_database::<Bytes, Bytes>(txn, Some(table))?))
        });
        Ok(Self { rows: rows?.unwrap_commit(), env })
    }

    fn open_to_read(path: &Path, names: Names) -> heed::Result<Self> {
        let env = open_env(path, EnvFlags::READ_ONLY)?;
        let table = env.open_databases_and_commit(env.read_txn()?, |opener, txn| -> heed::Result<_> {
            let table = opener.open_database::<Bytes, Bytes>(txn, Some(names.table))?;
            Ok(CommitOrAbort::<_, ()>::Commit(table.ok_or(heed::Error::Mdb(MdbError::NotFound))?))
        });
        Ok(Self { rows: table?.unwrap_commit(), env })
    }

    fn commit(&mut self, write: impl Fn(&Rows, &mut RwTxn<'_>) -> heed::Result<()>) -> heed::Result<()> {
        loop {
            let result = self.env.write_txn().and_then(|mut txn| {
                write(&self.rows, &mut txn)?;
                txn.commit()
            });
            match result {
                Err(heed::Error::Mdb(MdbError::MapFull)) if self.env.info().map_size < MAP_BYTES_MAX => {
                    // SAFETY: no transaction is open: the one above is dropped, and `self` is exclusive.
                    unsafe { self.env.resize(self.env.info().map_size * 2) }?;
                }
                result => return result,
            }
        }
    }

    fn read(&self) -> heed::Result<Records> {
        let txn = self.env.read_txn()?;
        self.rows.iter(&txn)?.map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec()))).collect()
    }
}

/// The records of a file whose pages were checked.
fn read(path: &Path, names: Names) -> heed::Result<Records> {
    Table::open_to_read(path, names)?.read()
}

fn open_env(path: &Path, flags: EnvFlags) -> heed::Result<Env<WithoutTls>> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    let bytes = path.metadata().map_or(0, |file| file.len() as usize);
    options.max_dbs(1).map_size((2 * bytes).next_power_of_two().max(MAP_BYTES_START));
    // SAFETY: the lock of the data folder keeps other processes out, and this one has a single transaction at
    // a time, so LMDB needs no lock file. No flag weakens the flush.
    unsafe { options.flags(flags | EnvFlags::NO_SUB_DIR | EnvFlags::NO_LOCK).open(path) }
}

pub(super) fn remove_if_present(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Sizes of the memory map: address space, not disk.
const MAP_BYTES_START: usize = 16 << 20;
const MAP_BYTES_MAX: usize = 1 << 40;
