//! The objects of one node, owned by the store thread. The operations on them are in other files.
//!
//! ```text
//! worker ◀─ stage ◀─┬─ settle ◀─ stamps ◀─┐
//!                   ├─ collect ◀──────────┴─ upkeep
//!                   │     └──◀─ sync, scrub
//!                   └─ thread
//! ```
//! Invariants: the hash tree is that of the last commit; no actor gives a dot out twice.

use crate::conflict::{Conflict, Conflicts};
use crate::db::engine::{Engine, EngineError, Place};
use crate::db::error::StoreError;
use crate::db::identity::Identity;
use crate::db::open::{self, Loaded, Sources};
use crate::db::settings::Settings;
use crate::db::stats::Stats;
use crate::db::sums;
use crate::db::tombstones::Tombstones;
use crate::dvvset::Actor;
use crate::hlc::Hlc;
use crate::record::Object;
use crate::replica::hashtree::{HashTree, TreeKey};
use crate::replica::horizon::{Horizon, Pace};
use base::ids::NodeId;
use base::log_limiter::LogLimiter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tracing::error;

/// The store's thread drives it; a simulation can do so as well.
pub struct Worker {
    pub(super) engine: Box<dyn Engine>,
    pub(super) identity: Identity,
    pub(super) clock: Hlc,
    pub(super) key: TreeKey,
    pub(super) tree: HashTree,
    pub(super) sources: Sources,
    pub(super) horizon: Horizon,
    pub(super) tombstones: Tombstones,
    /// Limits the warnings of too many tombstones.
    pub(super) log_limiter: LogLimiter<1>,
    /// Objects with values that compete, and when that was noticed, milliseconds since 1970.
    pub(super) siblings: BTreeMap<Place, u64>,
    pub(super) conflicts: Conflicts,
    /// The peer of the current step, the objects it changed, and whether all were discarded.
    pub(super) peer: Option<NodeId>,
    pub(super) changed: Vec<Object>,
    pub(super) reset: bool,
    /// The identity is to be written with the next group.
    pub(super) identity_dirty: bool,
    /// See `stamps`: how far the clock of the cluster is ahead, and where to look on for stamps of the
    /// future.
    pub(super) cluster_ms: Option<i64>,
    pub(super) ahead_from: Option<Place>,
    /// The epoch with which this run began.
    pub(super) first_epoch: u64,
    /// The last stamp before the first contact with another node; none: there was none yet.
    pub(super) first_contact: Option<Hlc>,
    pub(super) poisoned: bool,
    pub(super) stats: Arc<Stats>,
}

/// Changed objects.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Changes {
    /// All objects were discarded because this node was stale. Exchanges bring them back.
    pub reset: bool,
    /// Objects that changed, after a reset if there was one.
    pub changed: Vec<Object>,
}

impl Worker {
    /// Reads and proves all that the engine holds.
    pub fn open(
        mut engine: Box<dyn Engine>,
        settings: &Settings,
        mut sources: Sources,
        stats: Arc<Stats>,
    ) -> Result<(Self, Loaded), EngineError> {
        let pace = Pace::of(settings.grace);
        let (identity, horizon) = open::identify(&mut *engine, pace, &mut sources, &stats)?;
        let key = TreeKey::of(&settings.secret);
        let scan = open::scan(&*engine, &key, &horizon, settings.tombstones_max, &stats)?;
        let differences = sums::settle(&mut *engine, &key, &scan.tree)?;
        if differences > 0 {
            error!(buckets = differences, "the hash tree disagreed with the records and is written anew");
            stats.sum_differences.fetch_add(differences as u64, Relaxed);
        }
        stats.epoch.store(identity.actor.epoch, Relaxed);
        stats.tombstones_max.store(settings.tombstones_max as u64, Relaxed);
        let mut worker = Self {
            engine,
            identity,
            clock: scan.hlc,
            key,
            tree: scan.tree,
            sources,
            horizon,
            tombstones: scan.tombstones,
            log_limiter: LogLimiter::new(1, Duration::from_secs(60)),
            siblings: scan.siblings,
            conflicts: Conflicts::default(),
            peer: None,
            changed: Vec::new(),
            reset: false,
            identity_dirty: true,
            cluster_ms: None,
            ahead_from: None,
            first_epoch: identity.actor.epoch,
            first_contact: None,
            poisoned: false,
            stats,
        };
        worker.follow_horizons();
        worker.measure();
        let versions_reserved = identity.versions_reserved;
        Ok((worker, Loaded { objects: scan.objects, corrupt: scan.corrupt, versions_reserved }))
    }

    /// The current identity for writes.
    pub fn actor(&self) -> Actor {
        self.identity.actor
    }

    /// The last conflicts, the oldest first.
    pub fn conflicts(&self) -> Vec<Conflict> {
        self.conflicts.list()
    }

    pub(super) fn take_changes(&mut self) -> Changes {
        Changes { reset: std::mem::take(&mut self.reset), changed: std::mem::take(&mut self.changed) }
    }

    /// Milliseconds since 1970, by the clock of the cluster as far as it is known. Never before a horizon:
    /// stamps cannot go below that, and would count as future ones.
    pub(super) fn wall_ms(&self) -> u64 {
        let clock_ms = (self.sources.wall_ms)().saturating_add_signed(self.cluster_ms.unwrap_or(0));
        self.horizon.horizons().iter().map(|horizon| horizon.wall_ms()).fold(clock_ms, u64::max)
    }

    /// Advances the clock past the horizons and the promise.
    pub(super) fn follow_horizons(&mut self) {
        let last = self.clock.max(self.horizon.promise());
        self.clock = self.horizon.horizons().iter().copied().fold(last, Hlc::max);
    }

    /// Handles a failed commit. After a failed flush, later ones may succeed without having written anything,
    /// so no further commit is tried.
    pub(super) fn commit_failed(&mut self, error: EngineError) -> StoreError {
        let cause = match error {
            EngineError::Full { map_bytes } => return StoreError::Full { map_bytes },
            EngineError::Broken(cause) => cause,
        };
        error!(
            %cause,
            "a commit failed: the store takes no more writes until the control plane is restarted"
        );
        self.poisoned = true;
        self.stats.poisoned.store(true, Relaxed);
        StoreError::Poisoned
    }

    pub(super) fn measure(&self) {
        let usage = self.engine.usage();
        self.stats.map_bytes.store(usage.map_bytes, Relaxed);
        self.stats.used_bytes.store(usage.used_bytes, Relaxed);
        self.stats.tombstones.store(self.tombstones.total() as u64, Relaxed);
        let fullest = self.tombstones.fullest().map_or(0, |(_, count)| count);
        self.stats.tombstones_fullest.store(fullest as u64, Relaxed);
        self.stats.siblings.store(self.siblings.len() as u64, Relaxed);
        let (digest, records) = self.tree.digest();
        self.stats.digest.store(digest, Relaxed);
        self.stats.records.store(records, Relaxed);
    }
}
