//! The segment files of a log, and the only code of this crate that does IO.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A segment file. Both numbers are in its name, so damage to its contents cannot hide them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Segment {
    /// The position in the log of its first byte.
    pub start: u64,
    /// A secret in each checksum of a record's head, so that no payload can pass for a record.
    pub salt: u32,
}

pub trait Disk {
    /// The segments with their lengths, in any order.
    fn list(&mut self) -> io::Result<Vec<(Segment, u64)>>;
    /// Creates a segment unless it exists. Its name is durable on return.
    fn create(&mut self, segment: Segment) -> io::Result<()>;
    fn read(&mut self, segment: Segment, offset: u64, into: &mut [u8]) -> io::Result<()>;
    fn write(&mut self, segment: Segment, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn truncate(&mut self, segment: Segment, bytes: u64) -> io::Result<()>;
    /// Makes the writes to a segment durable. After a failure they must be repeated: Linux may have marked
    /// their pages as clean.
    fn flush(&mut self, segment: Segment) -> io::Result<()>;
    fn remove(&mut self, segment: Segment) -> io::Result<()>;
}

impl Disk for Box<dyn Disk + Send> {
    fn list(&mut self) -> io::Result<Vec<(Segment, u64)>> {
        (**self).list()
    }

    fn create(&mut self, segment: Segment) -> io::Result<()> {
        (**self).create(segment)
    }

    fn read(&mut self, segment: Segment, offset: u64, into: &mut [u8]) -> io::Result<()> {
        (**self).read(segment, offset, into)
    }

    fn write(&mut self, segment: Segment, offset: u64, bytes: &[u8]) -> io::Result<()> {
        (**self).write(segment, offset, bytes)
    }

    fn truncate(&mut self, segment: Segment, bytes: u64) -> io::Result<()> {
        (**self).truncate(segment, bytes)
    }

    fn flush(&mut self, segment: Segment) -> io::Result<()> {
        (**self).flush(segment)
    }

    fn remove(&mut self, segment: Segment) -> io::Result<()> {
        (**self).remove(segment)
    }
}

/// A folder of segment files. Its owner must keep other processes out of it.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    open: BTreeMap<Segment, File>,
}

const OPEN_FILES_MAX: usize = 64;

impl Folder {
    /// The folder is made with its first segment.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), open: BTreeMap::new() }
    }

    fn path_of(&self, Segment { start, salt }: Segment) -> PathBuf {
        self.path.join(format!("{start:016x}-{salt:08x}.log"))
    }

    fn file(&mut self, segment: Segment) -> io::Result<&File> {
        if !self.open.contains_key(&segment) {
            // The newest segment stays open, so its descriptor reports the errors of its writes.
            if self.open.len() >= OPEN_FILES_MAX {
                self.open.pop_first();
            }
            self.open.insert(segment, File::options().read(true).write(true).open(self.path_of(segment))?);
        }
        Ok(&self.open[&segment])
    }
}

fn segment_named(name: &str) -> Option<Segment> {
    let (start, salt) = name.strip_suffix(".log")?.split_once('-')?;
    Some(Segment { start: u64::from_str_radix(start, 16).ok()?, salt: u32::from_str_radix(salt, 16).ok()? })
}

impl Disk for Folder {
    fn list(&mut self) -> io::Result<Vec<(Segment, u64)>> {
        let mut all = Vec::new();
        if !self.path.try_exists()? {
            return Ok(all);
        }
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let segment = entry.file_name().to_str().and_then(segment_named);
            if let Some(segment) = segment.filter(|segment| self.path_of(*segment) == entry.path()) {
                all.push((segment, entry.metadata()?.len()));
            }
        }
        Ok(all)
    }

    fn create(&mut self, segment: Segment) -> io::Result<()> {
        // Another handle may delete the earlier segments, whose space must then return.
        self.open.clear();
        if !self.path.is_dir() {
            fs::DirBuilder::new().mode(0o700).create(&self.path)?;
        }
        File::open(self.path.join(".."))?.sync_all()?;
        File::options().write(true).create(true).truncate(false).mode(0o600).open(self.path_of(segment))?;
        File::open(&self.path)?.sync_all()
    }

    fn read(&mut self, segment: Segment, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.file(segment)?.read_exact_at(into, offset)
    }

    fn write(&mut self, segment: Segment, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file(segment)?.write_all_at(bytes, offset)
    }

    fn truncate(&mut self, segment: Segment, bytes: u64) -> io::Result<()> {
        self.file(segment)?.set_len(bytes)
    }

    fn flush(&mut self, segment: Segment) -> io::Result<()> {
        self.file(segment)?.sync_data()
    }

    fn remove(&mut self, segment: Segment) -> io::Result<()> {
        self.open.remove(&segment);
        match fs::remove_file(self.path_of(segment)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
