//! Prepares changes for a commit: each reads the object, or its state within the group, and computes the new
//! record and hash-tree sums.

use crate::db::engine::{EngineError, Place, Row, Write};
use crate::db::error::StoreError;
use crate::db::identity::next_epoch;
use crate::db::open::SIBLINGS_WATCHED_MAX;
use crate::db::sums;
use crate::db::tombstones::Tombstones;
use crate::db::worker::Worker;
use crate::hlc::Hlc;
use crate::realm::{self, Settings};
use crate::record::{Merged, Object, ObjectError, place};
use crate::replica::hashtree::{Digest, Hashed, bucket_of};
use crate::value::{Kind, Value};
use crate::{conflict, document, entry, retained_object};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use tracing::{error, warn};

/// A change of the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// `None` deletes.
    Put {
        kind: Kind,
        key: String,
        bytes: Option<Vec<u8>>,
    },
    /// Another node's object.
    Merge(Object),
    ReserveVersions {
        up_to: u64,
    },
}

/// Uncommitted records of a group, by place.
pub(super) type Overlay = HashMap<Place, Staged>;

pub(super) struct Staged {
    kind: Kind,
    record: Vec<u8>,
    before: Before,
    /// The stamp of the deletion that was there, and that of the one that is now.
    tombstone_before: Option<Hlc>,
    tombstone: Option<Hlc>,
    /// The new hash for the tree.
    sum: Option<Hashed>,
    competes: bool,
}

/// The hash-tree entry of the record that is replaced.
#[derive(Clone, Copy)]
enum Before {
    Nothing,
    Hash(Hashed),
    /// Unknown, because the record is damaged.
    Unknown,
}

impl Worker {
    /// Adds a change to the group. Returns the changed object, if any. On error the group is unchanged.
    pub(super) fn apply(
        &mut self,
        change: &Change,
        overlay: &mut Overlay,
    ) -> Result<Option<Object>, StoreError> {
        let wall_ms = self.wall_ms();
        match change {
            Change::ReserveVersions { up_to } => {
                self.identity.versions_reserved = self.identity.versions_reserved.max(*up_to);
                self.identity_dirty = true;
                Ok(None)
            }
            Change::Put { kind, key, bytes } => self.change_object(*kind, key, overlay, |worker, object| {
                worker.put_value(object, bytes.as_deref(), wall_ms).map(|()| true)
            }),
            Change::Merge(theirs) => {
                if let Err(error) = theirs.last().check(wall_ms) {
                    self.stats.future.fetch_add(1, Relaxed);
                    warn!(kind = ?theirs.kind, key = theirs.key, %error, "another node's object is refused");
                    return Err(error.into());
                }
                self.change_object(theirs.kind, &theirs.key, overlay, |worker, object| {
                    worker.merge_value(object, theirs, wall_ms)
                })
            }
        }
    }

    /// Overwrites all known values of an object.
    fn put_value(
        &mut self,
        object: &mut Object,
        bytes: Option<&[u8]>,
        wall_ms: u64,
    ) -> Result<(), StoreError> {
        let is_new = object.values().next().is_none();
        if is_new && bytes.is_some() && self.tombstones.is_full(object.kind) {
            return Err(StoreError::Tombstones);
        }
        if let (Kind::Entry, Some(put)) = (object.kind, bytes) {
            let after = entry::after_put(put, object.resolved().and_then(|value| value.bytes));
            return self.write(object, |_, _| after, wall_ms);
        }
        if let (Kind::Retained, Some(put)) = (object.kind, bytes)
            && let Some(stored) = object.resolved().and_then(|value| value.bytes)
            && retained_object::yields_to(put, &stored)
        {
            return self.write(object, |_, _| Some(stored), wall_ms);
        }
        let changes = object.kind.is_document() && bytes.is_some_and(document::is_change)
            || object.kind == Kind::Realm && bytes == Some(realm::SECURE);
        if changes && object.resolved().is_none_or(|value| value.bytes.is_none()) {
            return Err(ObjectError::Gone.into());
        }
        // A node that was away for longer takes over what the others hold.
        let forgotten = Hlc::at(wall_ms.saturating_sub(2 * self.horizon.grace_ms()));
        let stamp = |object: &Object, hlc| {
            bytes.map(|bytes| match object.kind {
                Kind::Realm => realm::stamped(bytes, realm_settings(object, hlc), hlc),
                kind if !kind.is_document() => bytes.to_vec(),
                _ => {
                    let before = object.resolved().and_then(|value| value.bytes);
                    document::stamped(bytes, before.as_deref(), hlc, forgotten)
                }
            })
        };
        self.write(object, stamp, wall_ms)
    }

    /// Overwrites all known values of an object. `bytes`: what to write at a stamp.
    pub(super) fn write(
        &mut self,
        object: &mut Object,
        bytes: impl FnOnce(&Object, Hlc) -> Option<Vec<u8>>,
        wall_ms: u64,
    ) -> Result<(), StoreError> {
        if let Some(later) = object.clock.outlived(self.identity.actor) {
            self.begin_epoch(later);
        }
        let mut clock = self.clock;
        let hlc = clock.tick(wall_ms);
        let bytes = bytes(object, hlc);
        object.put(self.identity.actor, self.horizon.counter(), Value { hlc, bytes })?;
        self.clock = clock;
        Ok(())
    }

    /// True if it changed anything.
    fn merge_value(
        &mut self,
        object: &mut Object,
        theirs: &Object,
        wall_ms: u64,
    ) -> Result<bool, StoreError> {
        let place = place(theirs.kind, &theirs.key);
        if object.values().next().is_none() && !self.counts(&place, theirs) {
            // A deletion that is no longer needed.
            return Ok(false);
        }
        let clashes = object.clock.clashes(&theirs.clock);
        if clashes > 0 {
            let (kind, key) = (object.kind, &object.key);
            error!(?kind, key, clashes, "two values were written under one dot: a store was used twice");
            self.stats.clashes.fetch_add(clashes as u64, Relaxed);
        }
        if object.kind.is_document() && object.overflows(theirs) {
            // A value that is given up could be a right that was taken away.
            object.clock = object.clock.sync(&theirs.clock);
            self.clock.observe(theirs.last(), wall_ms)?;
            let used = object.resolved().and_then(|value| value.bytes);
            let bytes = |_: &Object, stamp| used.map(|bytes| document::not_after(bytes, stamp));
            return self.write(object, bytes, wall_ms).map(|()| true);
        }
        let before = object.clone();
        let merged = match object.merge(theirs) {
            // This cannot be resolved automatically: another node holds an object that this one cannot.
            Err(error @ ObjectError::Bytes) => {
                let (kind, key) = (theirs.kind, &theirs.key);
                error!(?kind, key, %error, "an object of another node is too large");
                return Err(error.into());
            }
            merged => merged?,
        };
        if merged == Merged::Truncated {
            warn!(kind = ?object.kind, key = object.key, "values that competed were given up");
        }
        self.clock.observe(theirs.last(), wall_ms)?;
        if merged == Merged::Known {
            return Ok(false);
        }
        if let Some(rule) = self.conflicts.note(&before, object, wall_ms) {
            self.stats.conflicts[rule as usize].fetch_add(1, Relaxed);
            let values = object.values().count();
            if values > SIBLINGS_USUAL {
                warn!(kind = ?object.kind, key = object.key, values, "many values of one object compete");
            }
        }
        Ok(true)
    }

    /// Reads an object, changes it and stages it if `change` says that it was changed.
    pub(super) fn change_object(
        &mut self,
        kind: Kind,
        key: &str,
        overlay: &mut Overlay,
        change: impl FnOnce(&mut Self, &mut Object) -> Result<bool, StoreError>,
    ) -> Result<Option<Object>, StoreError> {
        let place = place(kind, key);
        let current = match overlay.get(&place) {
            Some(staged) => Some(staged.record.clone()),
            None => self.engine.get(&place).map_err(|error| StoreError::Read(error.to_string()))?,
        };
        let (mut object, is_damaged) = self.current(kind, key, current.as_deref());
        let (tombstone_before, counted) = (Tombstones::stamp(&object), self.counts(&place, &object));
        if !change(self, &mut object)? {
            return Ok(None);
        }
        let record = object.encode();
        let sum = self.counts(&place, &object).then(|| self.key.hash(&place, &record));
        let (tombstone, competes) = (Tombstones::stamp(&object), conflict::competes(&object));
        let before = match current {
            _ if is_damaged => Before::Unknown,
            Some(current) if counted => Before::Hash(self.key.hash(&place, &current)),
            _ => Before::Nothing,
        };
        // The commit replaces the record on disk, not one that was staged earlier.
        let (before, tombstone_before) =
            overlay.get(&place).map_or((before, tombstone_before), |it| (it.before, it.tombstone_before));
        overlay.insert(place, Staged { kind, record, before, tombstone_before, tombstone, sum, competes });
        Ok(Some(object))
    }

    /// Whether the hash tree has a record: all but deletions below the horizon.
    pub(super) fn counts(&self, place: &Place, object: &Object) -> bool {
        sums::counts(self.horizon.horizons(), place, object)
    }

    /// Decodes the stored object, and tells whether it was damaged. A damaged history is lost, so this node
    /// begins a new epoch, whose dots are unused.
    fn current(&mut self, kind: Kind, key: &str, record: Option<&[u8]>) -> (Object, bool) {
        let Some(record) = record else { return (Object::new(kind, key), false) };
        match Object::decode(record) {
            Ok(object) if object.kind == kind && object.key == key => (object, false),
            other => {
                let reason =
                    other.err().map_or("it is another object's".to_owned(), |error| error.to_string());
                error!(?kind, key, reason, "a damaged record is overwritten");
                self.stats.corrupt.fetch_add(1, Relaxed);
                self.begin_epoch(0);
                (Object::new(kind, key), true)
            }
        }
    }

    /// Begins a new epoch, later than `known`, with unused dots.
    pub(super) fn begin_epoch(&mut self, known: u64) {
        let last = self.identity.actor.epoch.max(known);
        self.identity.actor.epoch = next_epoch(last, (self.sources.wall_ms)(), (self.sources.random)());
        self.stats.epoch.store(self.identity.actor.epoch, Relaxed);
        self.identity_dirty = true;
    }

    pub(super) fn commit(&mut self, overlay: Overlay) -> Result<(), StoreError> {
        let digests = self.digests(&overlay).map_err(|error| self.commit_failed(error))?;
        let mut writes = Vec::with_capacity(overlay.len() + digests.len() + 2);
        let mut after = Vec::with_capacity(overlay.len());
        for (place, staged) in overlay {
            after.push((place, staged.kind, staged.tombstone_before, staged.tombstone, staged.competes));
            writes.push(Write::Object { place, record: staged.record });
        }
        self.commit_all(writes, digests)?;
        let wall_ms = self.wall_ms();
        for (place, kind, tombstone_before, tombstone, competes) in after {
            tombstone_before.into_iter().for_each(|stamp| self.tombstones.remove(place, stamp));
            tombstone.into_iter().for_each(|stamp| self.tombstones.add(place, stamp, kind));
            if !competes {
                self.siblings.remove(&place);
            } else if self.siblings.len() < SIBLINGS_WATCHED_MAX {
                self.siblings.entry(place).or_insert(wall_ms);
            }
        }
        self.measure();
        Ok(())
    }

    /// Commits `writes` together with changed digests, identity and horizon. On success the tree has
    /// `digests`.
    pub(super) fn commit_all(
        &mut self,
        mut writes: Vec<Write>,
        digests: BTreeMap<u16, Digest>,
    ) -> Result<(), StoreError> {
        if self.poisoned {
            return Err(StoreError::Poisoned);
        }
        writes.extend(digests.iter().map(|(bucket, digest)| sums::row(*bucket, *digest)));
        if self.identity_dirty {
            writes.push(Write::Meta { row: Row::Identity, bytes: self.identity.encode() });
        }
        writes.extend(self.horizon.row().map(|bytes| Write::Meta { row: Row::Horizon, bytes }));
        if writes.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        self.engine.commit(&writes).map_err(|error| self.commit_failed(error))?;
        self.stats.committed(started.elapsed());
        self.identity_dirty = false;
        self.horizon.stored();
        digests.into_iter().for_each(|(bucket, digest)| self.tree.set(bucket, digest));
        Ok(())
    }

    /// The buckets as they will be when the group is committed.
    fn digests(&self, overlay: &Overlay) -> Result<BTreeMap<u16, Digest>, EngineError> {
        let mut digests = BTreeMap::new();
        let mut unknown = BTreeSet::new();
        for (place, staged) in overlay {
            let bucket = bucket_of(place);
            let digest = digests.entry(bucket).or_insert_with(|| self.tree.bucket(bucket));
            match staged.before {
                Before::Nothing => {}
                Before::Hash(hash) => digest.remove(hash),
                Before::Unknown => {
                    unknown.insert(bucket);
                }
            }
            staged.sum.into_iter().for_each(|sum| digest.add(sum));
        }
        for bucket in unknown {
            let others = |at: &Place, object: &Object| !overlay.contains_key(at) && self.counts(at, object);
            let fresh = sums::recompute(&*self.engine, &self.key, (bucket, bucket), others)?;
            let mut digest = fresh.get(&bucket).copied().unwrap_or_default();
            let staged = overlay.iter().filter(|(place, _)| bucket_of(place) == bucket);
            staged.filter_map(|(_, staged)| staged.sum).for_each(|sum| digest.add(sum));
            digests.insert(bucket, digest);
        }
        Ok(digests)
    }
}

/// The current settings of a realm that is about to be written at `stamp`.
fn realm_settings(object: &Object, stamp: Hlc) -> Option<Settings> {
    let value = object.resolved()?;
    Settings::decode(value.bytes.as_deref()?, value.hlc).ok().map(|settings| settings.not_after(stamp))
}

/// Competing values beyond which a warning is logged.
const SIBLINGS_USUAL: usize = 3;
