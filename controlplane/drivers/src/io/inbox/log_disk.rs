//! The disk of the partitions' log: the thread that flushes it, and its free space.

use crate::io::disk::DiskStats;
use crate::io::placement;
use partitions::log::{Flush, Folder, SEGMENT_BYTES};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tracing::{info, warn};

pub struct LogDisk {
    /// Exists before the log's own folder does.
    parent: PathBuf,
    segment_bytes: u64,
    jobs: Sender<Job>,
    results: mpsc::UnboundedReceiver<(io::Result<()>, Duration)>,
    pub stats: DiskStats,
    is_short_of_room: bool,
    measured_at: Instant,
    /// Written since then. None: not measured yet.
    flushed_bytes: Option<u64>,
}

enum Job {
    Flush(Flush),
    Bind(Vec<u32>),
}

impl LogDisk {
    pub fn start(path: &Path) -> io::Result<Self> {
        let (parent, mut folder) = (path.parent().unwrap_or(path).to_owned(), Folder::new(path));
        let ((jobs, queued), (report, results)) = (channel(), mpsc::unbounded_channel());
        std::thread::Builder::new().name("partitions-log".to_owned()).spawn(move || {
            for job in queued {
                let began = Instant::now();
                match job {
                    Job::Flush(flush) => _ = report.send((flush.run(&mut folder), began.elapsed())),
                    Job::Bind(cpus) => _ = placement::bind(&cpus),
                }
            }
        })?;
        let size = space(&parent).map_or(u64::MAX, |(size, _)| size);
        let (segment_bytes, measured_at) =
            ((size / SEGMENTS_MIN).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES), Instant::now());
        let (stats, is_short_of_room, flushed_bytes) = Default::default();
        Ok(Self { parent, segment_bytes, jobs, results, stats, is_short_of_room, measured_at, flushed_bytes })
    }

    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    pub fn bind(&self, cpus: Vec<u32>) {
        self.ask(Job::Bind(cpus));
    }

    pub fn begin(&mut self, flush: Flush) {
        self.flushed_bytes = self.flushed_bytes.map(|bytes| bytes + flush.bytes());
        self.ask(Job::Flush(flush));
    }

    fn ask(&self, job: Job) {
        self.jobs.send(job).expect("the thread of the log runs while it has a sender");
    }

    /// Cancel-safe.
    pub async fn flushed(&mut self) -> io::Result<()> {
        let (result, took) =
            self.results.recv().await.expect("the thread of the log runs while it has a sender");
        self.stats.count(took);
        result
    }

    pub fn try_flushed(&mut self) -> Option<io::Result<()>> {
        let (result, took) = self.results.try_recv().ok()?;
        self.stats.count(took);
        Some(result)
    }

    /// Whether the rest of the disk is needed to acknowledge messages and to free their space.
    pub fn is_short_of_room(&mut self, now: Instant) -> bool {
        let is_outdated =
            |bytes| bytes > self.segment_bytes / 4 || self.deadline().is_some_and(|at| at <= now);
        if self.flushed_bytes.is_none_or(is_outdated) {
            (self.measured_at, self.flushed_bytes) = (now, Some(0));
            let is_short =
                space(&self.parent).is_some_and(|(_, free)| free < SEGMENTS_SPARED * self.segment_bytes);
            match (std::mem::replace(&mut self.is_short_of_room, is_short), is_short) {
                (false, true) => warn!(
                    "the disk is nearly full; this node gives up leading partitions, or refuses messages"
                ),
                (true, false) => info!("the disk has room for partitions again"),
                _ => {}
            }
        }
        self.is_short_of_room
    }

    pub fn has_room_for(&self, bytes: u64) -> bool {
        space(&self.parent).is_none_or(|(_, free)| free >= bytes + SEGMENTS_SPARED * self.segment_bytes)
    }

    pub fn deadline(&self) -> Option<Instant> {
        (self.is_short_of_room || self.flushed_bytes != Some(0)).then_some(self.measured_at + MEASURE_PERIOD)
    }
}

/// The size of a file system, and the bytes that this user may still write. None: it does not say.
fn space(path: &Path) -> Option<(u64, u64)> {
    let it = rustix::fs::statvfs(path).ok().filter(|it| it.f_blocks > 0)?;
    Some((it.f_blocks.saturating_mul(it.f_frsize), it.f_bavail.saturating_mul(it.f_frsize)))
}

/// A small disk gets smaller segments.
const SEGMENTS_MIN: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
const SEGMENTS_SPARED: u64 = 3;
const MEASURE_PERIOD: Duration = Duration::from_millis(250);
