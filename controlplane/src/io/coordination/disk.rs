//! Commits the writes of the consensus core on another thread, one at a time.

use crate::consensus::Write;
use crate::objects::store::COMMIT_MS;
use crate::objects::store::consensus_log::ConsensusLog;
use crate::objects::store::engine::EngineError;
use common::process::chain;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::{error, info};

pub struct Disk {
    /// Shared with backups.
    log: Arc<Mutex<ConsensusLog>>,
    commit: Option<Commit>,
    stats: DiskStats,
}

struct Commit {
    number: u64,
    started: Instant,
    result: JoinHandle<Result<(), EngineError>>,
}

#[derive(Clone, Default, Debug)]
pub struct DiskStats {
    /// The log was set aside at this start.
    pub was_damaged: bool,
    /// The error of the last commit, if it failed.
    pub error: Option<String>,
    /// Commits by the bounds of [`COMMIT_MS`], then the slower ones.
    pub commit_buckets: [u64; COMMIT_MS.len() + 1],
    pub commit_time: Duration,
}

impl Disk {
    pub fn new(log: ConsensusLog) -> Self {
        let stats = DiskStats { was_damaged: log.was_damaged(), ..DiskStats::default() };
        Self { log: Arc::new(Mutex::new(log)), commit: None, stats }
    }

    pub fn write(&mut self, write: Write) {
        assert!(self.commit.is_none(), "the core has one write out at a time");
        let (log, number) = (self.log(), write.number);
        let result = spawn_blocking(move || log.blocking_lock().commit(&write.remove, &write.put));
        self.commit = Some(Commit { number, started: Instant::now(), result });
    }

    /// The number of the next write that ends, and whether it was flushed. Cancel-safe.
    pub async fn written(&mut self) -> (u64, bool) {
        let Some(commit) = &mut self.commit else { return std::future::pending().await };
        let result =
            (&mut commit.result).await.unwrap_or_else(|error| Err(EngineError::Broken(error.into())));
        let (number, took) = (commit.number, commit.started.elapsed());
        self.commit = None;
        self.stats.commit_buckets[COMMIT_MS.partition_point(|ms| Duration::from_millis(*ms) < took)] += 1;
        self.stats.commit_time += took;
        let error = result.err().map(|error| chain(&error));
        match (&self.stats.error, &error) {
            (None, Some(error)) => error!(error, "cannot write the consensus log; trying again"),
            (Some(_), None) => info!("the consensus log can be written again"),
            _ => {}
        }
        self.stats.error = error;
        (number, self.stats.error.is_none())
    }

    pub fn log(&self) -> Arc<Mutex<ConsensusLog>> {
        Arc::clone(&self.log)
    }

    pub fn stats(&self) -> &DiskStats {
        &self.stats
    }
}
