//! The object store on disk.
//!
//! One thread owns the LMDB environment ([`env`]). The rest of the process sends it requests over a bounded
//! channel and waits until they are durable ([`thread`]). Objects are stored in the format of
//! [`record`](crate::record).
//! ```text
//! put ─▶ bounded channel ─▶ store thread: group ─▶ one transaction, flushed ─▶ answer
//! ```
//! The first failed commit poisons the store: later changes are refused, and loaded objects stay in use.

pub mod backup;
mod check;
mod collect;
pub mod consensus_log;
pub mod engine;
mod env;
mod error;
mod fault;
mod identity;
pub mod inbox_file;
pub mod memory;
mod open;
pub mod partitions_table;
mod quarantine;
pub mod reset;
mod scrub;
mod settings;
mod settle;
pub mod stage;
mod stamps;
mod stats;
mod sums;
mod sync;
pub mod table_file;
pub mod task;
pub mod thread;
mod tombstones;
mod upkeep;
pub mod worker;

pub use collect::Heard;
pub use env::MapBytes;
pub use error::{OpenError, StoreError, advice};
pub use open::{Loaded, Sources};
pub use reset::FOLDER;
pub use settings::Settings;
pub use stats::{COMMIT_MS, Stats};
pub use sync::{Answered, Stepped};
pub use upkeep::Upkeep;
pub use worker::Changes;

use crate::conflict::Conflict;
use crate::db::env::{DATA_FILE, LmdbEngine};
use crate::db::error::ORDERS_MAX;
use crate::db::stage::Change;
use crate::db::task::{StoreDone, StoreTask};
use crate::db::thread::{Order, Request};
use crate::db::worker::Worker;
use crate::dvvset::Actor;
use crate::record::{Object, PLACE_BYTES};
use crate::value::Kind;
use base::ids::NodeId;
use crossbeam_channel::{Sender, TrySendError};
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::oneshot;
use tracing::{info, warn};

/// Access to the store thread.
#[derive(Clone, Debug)]
pub struct Store {
    orders: Sender<Order>,
    stats: Arc<Stats>,
    node: [u8; 16],
}

/// A store that was opened.
#[derive(Debug)]
pub struct Opened {
    pub store: Store,
    pub thread: StoreThread,
    pub loaded: Loaded,
}

/// Joins the store thread on drop. Every [`Store`] must have been dropped before.
#[derive(Debug)]
pub struct StoreThread(Option<JoinHandle<()>>);

impl Store {
    /// Opens or creates the store in `folder` and starts its thread. `map`: see [`MAP_BYTES`].
    pub fn open(folder: &Path, map: MapBytes, settings: &Settings) -> Result<Opened, OpenError> {
        std::fs::create_dir_all(folder)
            .map_err(|source| OpenError::Folder { path: folder.to_owned(), source })?;
        warn_if_full(folder);
        let file = folder.join(DATA_FILE);
        let failed = |source| OpenError::Engine { path: file.clone(), source };
        fault::watch(&file);
        fault::reads_map(true);
        let engine = LmdbEngine::open(folder, map).map_err(failed)?;
        let stats = Arc::new(Stats::default());
        let sources = Sources { wall_ms: Box::new(wall_ms), random: Box::new(random) };
        let (worker, loaded) =
            Worker::open(Box::new(engine), settings, sources, Arc::clone(&stats)).map_err(failed)?;
        fault::reads_map(false);
        let (actor, settings) = (worker.actor(), settings.clone());
        let (orders, queue) = crossbeam_channel::bounded(ORDERS_MAX);
        let thread = std::thread::Builder::new()
            .name("store".into())
            .spawn(move || {
                fault::reads_map(true);
                thread::run(worker, &settings, &queue);
            })
            .map_err(OpenError::Thread)?;
        let store = Self { orders, stats, node: actor.node };
        info!(%actor, objects = loaded.objects.len(), corrupt = loaded.corrupt.len(), "store opened");
        Ok(Opened { store, thread: StoreThread(Some(thread)), loaded })
    }

    /// Runs a task. Puts and merges share a commit with others.
    pub async fn perform(&self, task: StoreTask) -> StoreDone {
        let now = Instant::now();
        match task {
            StoreTask::Put { kind, key, bytes } => StoreDone::Put(self.put(kind, &key, bytes).await),
            StoreTask::Merge(object) => StoreDone::Merge(self.change(Change::Merge(object)).await),
            task => {
                let not_run = task.not_run();
                self.step(move |worker| task.perform(worker, now)).await.unwrap_or(not_run)
            }
        }
    }

    /// Reserves snapshot versions up to `up_to`.
    pub async fn reserve_versions(&self, up_to: u64) -> Result<(), StoreError> {
        self.change(Change::ReserveVersions { up_to }).await.map(drop)
    }

    /// Whether deletions are kept until this node has seen them.
    pub async fn is_member(&self, node: NodeId) -> Result<bool, StoreError> {
        self.step(move |worker| worker.is_member(node)).await
    }

    /// See [`Worker::forget`].
    pub async fn forget(&self, node: NodeId) -> Result<(), StoreError> {
        self.step(move |worker| worker.forget(node)).await
    }

    /// The last conflicts, the oldest first.
    pub async fn conflicts(&self) -> Result<Vec<Conflict>, StoreError> {
        self.step(|worker| worker.conflicts()).await
    }

    /// All objects. Read in slices, so concurrent changes may or may not be included.
    pub async fn objects(&self) -> Result<Vec<Object>, StoreError> {
        let (mut objects, mut from) = (Vec::new(), Some([0; PLACE_BYTES]));
        while let Some(at) = from {
            let (page, next) = self.step(move |worker| worker.page(&at)).await??;
            objects.extend(page);
            from = next;
        }
        Ok(objects)
    }

    /// Writes all that is committed to a new file that only its owner can read. Changes wait meanwhile.
    pub async fn back_up(&self, path: PathBuf) -> Result<(), StoreError> {
        let copied = self.step(move |worker| {
            let copy = || {
                let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
                let copied = worker.engine.copy_to(&file).map_err(io::Error::other);
                copied.and_then(|()| file.sync_all()).inspect_err(|_| _ = std::fs::remove_file(&path))
            };
            copy().map_err(|error: io::Error| StoreError::Copy(error.to_string()))
        });
        copied.await?
    }

    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// The current actor. Each start of a store has its own epoch.
    pub fn actor(&self) -> Actor {
        Actor { node: self.node, epoch: self.stats.epoch.load(Relaxed) }
    }

    /// Stores an object's value durably, or its deletion. Returns the record, for other nodes.
    async fn put(&self, kind: Kind, key: &str, bytes: Option<Vec<u8>>) -> Result<Vec<u8>, StoreError> {
        let object = self.change(Change::Put { kind, key: key.to_owned(), bytes }).await?;
        object.as_ref().map(Object::encode).ok_or(StoreError::Closed)
    }

    async fn change(&self, change: Change) -> Result<Option<Object>, StoreError> {
        let (reply, answer) = oneshot::channel();
        self.order(Order::Change(Request { change, reply }))?;
        answer.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Runs `step` on the store thread, between two groups.
    async fn step<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let (reply, answer) = oneshot::channel();
        // The caller may have stopped waiting.
        self.order(Order::Step(Box::new(move |worker| drop(reply.send(step(worker))))))?;
        answer.await.map_err(|_| StoreError::Closed)
    }

    fn order(&self, order: Order) -> Result<(), StoreError> {
        self.orders.try_send(order).map_err(|error| match error {
            TrySendError::Full(_) => StoreError::Busy,
            TrySendError::Disconnected(_) => StoreError::Closed,
        })
    }
}

impl Drop for StoreThread {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            // A panic in it has been reported by the panic hook.
            let _ = thread.join();
        }
    }
}

fn warn_if_full(folder: &Path) {
    if let Ok(disk) = rustix::fs::statvfs(folder) {
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free < FREE_BYTES_MIN {
            warn!(free, folder = %folder.display(), "the disk is nearly full; writes may be refused");
        }
    }
}

fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

fn random() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().1
}

/// Sizes of the store's memory map: address space, not disk.
pub const MAP_BYTES: MapBytes = MapBytes { start: 256 << 20, max: 64 << 30 };
/// Free disk space below which a warning is logged at start.
const FREE_BYTES_MIN: u64 = 64 << 20;

#[cfg(test)]
mod tests;
