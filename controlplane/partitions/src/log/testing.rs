//! A disk that fills, fails flushes as Linux does, tears unflushed writes and flips bits.

use crate::log::{Disk, Segment};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

const SECTOR_BYTES: usize = 64;

#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<State>>);

pub struct State {
    pub files: BTreeMap<Segment, File>,
    /// Files that return after a power loss, since their removal is not durable.
    removed: Vec<(Segment, File)>,
    rng: fastrand::Rng,
    /// The chance that a write or a flush fails.
    pub failures: f64,
    /// A planted fault: flushes report success and do nothing.
    pub skips_flushes: bool,
    pub flushes: usize,
    pub written_bytes: usize,
    pub read_bytes: usize,
}

#[derive(Clone, Default)]
pub struct File {
    pub cached: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
}

impl SimDisk {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            files: BTreeMap::new(),
            removed: Vec::new(),
            rng: fastrand::Rng::with_seed(seed),
            failures: 0.0,
            skips_flushes: false,
            flushes: 0,
            written_bytes: 0,
            read_bytes: 0,
        })))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no test goes on after a panic")
    }

    /// Another disk with the present contents.
    pub fn copy(&self) -> Self {
        let copy = Self::new(0);
        copy.state().files.clone_from(&self.state().files);
        copy
    }

    pub fn lose_power(&self) {
        let State { files, removed, rng, .. } = &mut *self.state();
        files.extend(removed.drain(..).filter(|_| rng.bool()));
        for file in files.values_mut().filter(|file| file.cached != file.durable) {
            let share = [0.0, 0.5, 0.9, 1.0][rng.usize(..4)];
            file.write_back(|| rng.f64() < share);
            file.cached.clone_from(&file.durable);
        }
    }

    /// Flips a bit of the byte with this number, counted over all files.
    pub fn flip(&self, mut byte: usize) {
        for file in self.state().files.values_mut() {
            if byte < file.cached.len() {
                file.cached[byte] ^= 4;
                file.durable.get_mut(byte).into_iter().for_each(|byte| *byte ^= 4);
                return;
            }
            byte -= file.cached.len();
        }
    }

    pub fn bytes(&self) -> usize {
        self.state().files.values().map(|file| file.cached.len()).sum()
    }
}

impl File {
    /// Marks all sectors as clean, and stores those that `reaches_disk` picks.
    fn write_back(&mut self, mut reaches_disk: impl FnMut() -> bool) {
        for start in std::mem::take(&mut self.dirty).into_iter().map(|sector| sector * SECTOR_BYTES) {
            let end = self.cached.len().min(start + SECTOR_BYTES);
            if start < end && reaches_disk() {
                self.durable.resize(self.durable.len().max(end), 0);
                self.durable[start..end].copy_from_slice(&self.cached[start..end]);
            }
        }
    }
}

impl State {
    fn fails(&mut self) -> bool {
        self.rng.f64() < self.failures
    }

    fn file(&mut self, segment: Segment) -> io::Result<&mut File> {
        self.files.get_mut(&segment).ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Disk for SimDisk {
    fn list(&mut self) -> io::Result<Vec<(Segment, u64)>> {
        Ok(self
            .state()
            .files
            .iter()
            .rev()
            .map(|(segment, file)| (*segment, file.cached.len() as u64))
            .collect())
    }

    fn create(&mut self, segment: Segment) -> io::Result<()> {
        let mut state = self.state();
        if state.fails() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.files.entry(segment).or_default();
        state.removed.clear();
        Ok(())
    }

    fn read(&mut self, segment: Segment, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let mut state = self.state();
        state.read_bytes += into.len();
        let bytes = state.file(segment)?.cached.get(offset as usize..offset as usize + into.len());
        into.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write(&mut self, segment: Segment, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        let fails = state.fails();
        let (start, length) =
            (offset as usize, if fails { state.rng.usize(..=bytes.len()) } else { bytes.len() });
        state.written_bytes += length;
        let file = state.file(segment)?;
        file.cached.resize(file.cached.len().max(start + length), 0);
        file.cached[start..start + length].copy_from_slice(&bytes[..length]);
        file.dirty.extend(start / SECTOR_BYTES..(start + length).div_ceil(SECTOR_BYTES));
        if fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn truncate(&mut self, segment: Segment, bytes: u64) -> io::Result<()> {
        self.state().file(segment)?.cached.truncate(bytes as usize);
        Ok(())
    }

    fn flush(&mut self, segment: Segment) -> io::Result<()> {
        let mut state = self.state();
        state.flushes += 1;
        let (fails, is_skipped, mut rng) = (state.fails(), state.skips_flushes, state.rng.fork());
        let file = state.file(segment)?;
        if !is_skipped {
            file.write_back(|| !fails || rng.bool());
        }
        if fails {
            return Err(io::Error::other("the flush has failed"));
        }
        file.durable.truncate(file.cached.len());
        Ok(())
    }

    fn remove(&mut self, segment: Segment) -> io::Result<()> {
        let mut state = self.state();
        let file = state.files.remove(&segment);
        state.removed.extend(file.map(|file| (segment, file)));
        Ok(())
    }
}
