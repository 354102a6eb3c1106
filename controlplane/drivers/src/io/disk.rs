//! Commits writes to a [`TableFile`] on another thread, one at a time.

use model::process::chain;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::db::engine::EngineError;
use store::db::table_file::{self, TableFile};
use store::db::{COMMIT_MS, StoreError};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::{error, info};

/// `W` describes a write.
pub struct Disk<W> {
    /// Shared with backups.
    file: Arc<Mutex<TableFile>>,
    subject: &'static str,
    apply: Apply<W>,
    commit: Option<Commit<W>>,
    stats: DiskStats,
}

type Apply<W> = fn(&mut TableFile, &W) -> Result<(), EngineError>;

struct Commit<W> {
    write: Arc<W>,
    started: Instant,
    result: JoinHandle<Result<(), EngineError>>,
}

#[derive(Clone, Default, Debug)]
pub struct DiskStats {
    /// The file was set aside at this start.
    pub was_damaged: bool,
    /// The error of the last commit, if it failed.
    pub error: Option<String>,
    /// Commits by the bounds of [`COMMIT_MS`], then the slower ones.
    pub commit_buckets: [u64; COMMIT_MS.len() + 1],
    pub commit_time: Duration,
}

impl DiskStats {
    pub fn count(&mut self, took: Duration) {
        self.commit_buckets[COMMIT_MS.partition_point(|ms| Duration::from_millis(*ms) < took)] += 1;
        self.commit_time += took;
    }
}

impl<W: Send + Sync + 'static> Disk<W> {
    pub fn new(file: TableFile, apply: Apply<W>) -> Self {
        let stats = DiskStats { was_damaged: file.was_damaged(), ..DiskStats::default() };
        Self { subject: file.names.subject, file: Arc::new(Mutex::new(file)), apply, commit: None, stats }
    }

    pub fn write(&mut self, write: Arc<W>) {
        assert!(self.is_idle(), "machines have one write out at a time");
        let (file, apply, shared) = (Arc::clone(&self.file), self.apply, Arc::clone(&write));
        let result = spawn_blocking(move || apply(&mut file.blocking_lock(), &shared));
        self.commit = Some(Commit { write, started: Instant::now(), result });
    }

    pub fn is_idle(&self) -> bool {
        self.commit.is_none()
    }

    /// The next write that ends, and whether it was flushed. Cancel-safe.
    pub async fn written(&mut self) -> (Arc<W>, bool) {
        let Some(commit) = &mut self.commit else { return std::future::pending().await };
        let result =
            (&mut commit.result).await.unwrap_or_else(|error| Err(EngineError::Broken(error.into())));
        let (write, took) = (Arc::clone(&commit.write), commit.started.elapsed());
        self.commit = None;
        self.stats.count(took);
        let error = result.err().map(|error| chain(&error));
        match (&self.stats.error, &error) {
            (None, Some(error)) => error!(error, "cannot write the {}; trying again", self.subject),
            (Some(_), None) => info!("the {} can be written again", self.subject),
            _ => {}
        }
        self.stats.error = error;
        (write, self.stats.error.is_none())
    }

    /// Adds the table to a backup of the objects. Commits wait only while it is read.
    pub fn back_up(&self, backup: PathBuf) -> impl Future<Output = Result<(), StoreError>> + use<W> {
        let file = Arc::clone(&self.file);
        let copied = spawn_blocking(move || {
            let file = file.blocking_lock();
            let (names, records) = (file.names, file.records()?);
            drop(file);
            table_file::write_all(&backup, names, &records)
        });
        async {
            copied.await.map_err(|_| StoreError::Closed)?.map_err(|error| StoreError::Copy(chain(&error)))
        }
    }

    pub fn stats(&self) -> &DiskStats {
        &self.stats
    }
}
