//! The collection of deletions on the store: see `replica::horizon`.

use crate::db::engine::{Place, Write};
use crate::db::error::StoreError;
use crate::db::tombstones::Tombstones;
use crate::db::worker::{Changes, Worker};
use crate::db::{quarantine, sums};
use crate::hlc::Hlc;
use crate::record::Object;
use crate::replica::announcement::Stamps;
use crate::replica::announcement::{Encoded, Received};
use crate::replica::hashtree::{Digest, HashTree, SHARDS, bucket_of};
use crate::replica::horizon::Stale;
use base::binary::RecordError;
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use tracing::{error, info, warn};

/// The result of an announcement.
#[derive(Debug)]
pub struct Heard {
    pub changes: Changes,
    /// Announcements to send, with their receivers.
    pub sends: Vec<(NodeId, Vec<u8>)>,
}

impl Worker {
    /// The announcement for a node that has just connected.
    pub fn announcement(&mut self, to: NodeId) -> Encoded {
        self.note_contact();
        self.store_horizon();
        self.horizon.greeting(to)
    }

    /// Takes another node's announcement.
    pub fn heard(&mut self, peer: NodeId, announcement: &[u8]) -> Result<Heard, RecordError> {
        let received = Received::decode(announcement)?;
        self.note_contact();
        let sends = self.horizon.receive(peer, &received, self.stamp_now());
        // A stale node logs the reason itself.
        let _ = self.adopt_horizons(&received.announcement.horizons);
        Ok(Heard { changes: self.take_changes(), sends })
    }

    /// Adds members. They stay members until they are forgotten.
    pub fn members(&mut self, nodes: &[NodeId]) {
        let now = self.stamp_now();
        nodes.iter().for_each(|node| self.horizon.met(*node, now));
        self.store_horizon();
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.horizon.is_member(node)
    }

    /// Forgets a node. If it comes back, it may be stale.
    pub fn forget(&mut self, node: NodeId) {
        if self.horizon.forget(node, self.stamp_now()) {
            info!(%node, "forgotten: deletions it has not seen may be forgotten too");
        }
        self.store_horizon();
    }

    /// Adopts higher horizons. A stale node discards its objects.
    pub(super) fn adopt_horizons(&mut self, horizons: &Stamps) -> Result<(), Stale> {
        let wall_ms = self.wall_ms();
        match self.horizon.rises(horizons, wall_ms, self.is_empty()) {
            Ok(rising) => {
                self.raise(&rising, horizons);
                Ok(())
            }
            Err(stale) => {
                error!(%stale, "this node was away for too long; it gives up what it holds and gets it anew");
                let near = |horizon: &Hlc| horizon.check(wall_ms).map_or(Hlc::default(), |()| *horizon);
                self.discard_all(&std::array::from_fn(|shard| near(&horizons[shard])));
                Err(stale)
            }
        }
    }

    /// Advances marks and horizons, and deletes a slice of the tombstones that are due. True: more are due.
    pub(super) fn collect(&mut self) -> bool {
        if self.poisoned {
            return false;
        }
        let wall_ms = self.wall_ms();
        self.horizon.hurry(self.tombstones.is_crowded());
        let before = self.horizon.checkpoint();
        self.horizon.tick(self.clock, wall_ms);
        if !self.horizon.is_fresh() {
            let horizons = self.due(wall_ms, &self.horizon.safe().map(|safe| safe.min(Hlc::at(wall_ms))));
            // Its own horizon never makes a node stale.
            if let Ok(rising) = self.horizon.rises(&horizons, wall_ms, false) {
                self.raise(&rising, &horizons);
            }
        }
        if self.horizon.row().is_some() && !self.store_horizon() {
            // Unsaved marks must not be announced.
            self.horizon.roll_back(before);
        }
        self.follow_horizons();
        // A node that never had members needs no horizon: its deleted values exist nowhere else.
        let is_alone = self.horizon.is_fresh() && self.horizon.members() == 0;
        let limits =
            if is_alone { self.due(wall_ms, &[Hlc(u64::MAX); SHARDS]) } else { *self.horizon.horizons() };
        let purged = self.purge(&limits);
        self.warn_of_tombstones(wall_ms);
        self.measure();
        purged >= PURGE_MAX
    }

    /// For each shard, the stamp below which its tombstones are due, and not after `safe`. One slice in all,
    /// so that neither this node nor those that adopt its horizons hold up writes for long.
    fn due(&self, wall_ms: u64, safe: &Stamps) -> Stamps {
        let (expired, mut room) = (self.horizon.expired(wall_ms), PURGE_MAX);
        std::array::from_fn(|shard| {
            let due = self.tombstones.due(shard, expired, room).min(safe[shard]);
            room -= self.tombstones.between(shard, Hlc::default(), due).take(room).count();
            due
        })
    }

    fn warn_of_tombstones(&mut self, wall_ms: u64) {
        let max = self.tombstones.max();
        let Some((kind, deletions)) = self.tombstones.fullest().filter(|(_, count)| *count > max / 4) else {
            return;
        };
        if self.log_limiter.admit(Instant::now(), 0).is_none() {
            return;
        }
        let remedy = match self.horizon.lagging(wall_ms) {
            Some(node) => {
                format!("node {node} has not confirmed them: bring it back, upgrade it or forget it")
            }
            None => "they come faster than they can be forgotten: raise aae.tombstones_max".to_owned(),
        };
        let kind = kind.name();
        warn!(kind, deletions, max, "deletions pile up, and new objects are refused at the bound; {remedy}");
    }

    /// The deletions between the old horizons and the new ones leave the tree, in one transaction with the
    /// horizons.
    fn raise(&mut self, rising: &[usize], horizons: &Stamps) {
        if rising.is_empty() {
            return;
        }
        let mut digests = BTreeMap::<u16, Digest>::new();
        for &shard in rising {
            let (old, new) = (self.horizon.horizons()[shard], horizons[shard]);
            for (_, place) in self.tombstones.between(shard, old, new) {
                let Ok(Some(record)) = self.engine.get(&place) else { continue };
                if sums::sound(&place, &record).is_some() {
                    let bucket = bucket_of(&place);
                    let digest = digests.entry(bucket).or_insert_with(|| self.tree.bucket(bucket));
                    digest.remove(self.key.hash(&place, &record));
                }
            }
        }
        let before = self.horizon.checkpoint();
        rising.iter().for_each(|shard| self.horizon.adopt(*shard, horizons[*shard]));
        if !self.try_commit(vec![], digests) {
            self.horizon.roll_back(before);
        }
        self.follow_horizons();
    }

    /// Deletes a bounded number of tombstones before `limits`, and returns how many.
    fn purge(&mut self, limits: &Stamps) -> usize {
        let dead =
            (0..SHARDS).flat_map(|shard| self.tombstones.between(shard, Hlc::default(), limits[shard]));
        let dead: Vec<(Hlc, Place)> = dead.take(PURGE_MAX).collect();
        if dead.is_empty() {
            return 0;
        }
        let (mut writes, mut digests) = (Vec::new(), BTreeMap::<u16, Digest>::new());
        let before = self.horizon.checkpoint();
        for (_, place) in &dead {
            let Ok(Some(record)) = self.engine.get(place) else { continue };
            writes.push(Write::Gone { place: *place });
            let Some((_, object)) = sums::sound(place, &record) else { continue };
            let own =
                object.clock.entries().iter().filter(|entry| entry.actor.node == self.identity.actor.node);
            self.horizon.forgot_counter(own.map(|entry| entry.counter).max().unwrap_or(0));
            if self.counts(place, &object) {
                let bucket = bucket_of(place);
                let digest = digests.entry(bucket).or_insert_with(|| self.tree.bucket(bucket));
                digest.remove(self.key.hash(place, &record));
            }
        }
        if !self.try_commit(writes, digests) {
            self.horizon.roll_back(before);
            return 0;
        }
        dead.iter().for_each(|(stamp, place)| self.tombstones.remove(*place, *stamp));
        self.stats.purged.fetch_add(dead.len() as u64, Relaxed);
        dead.len()
    }

    /// Records the first contact with another node, which may learn of writes from now on.
    pub(super) fn note_contact(&mut self) {
        self.first_contact.get_or_insert(self.clock);
    }

    /// Whether an object was written since the start and before the first contact, so no other node can have
    /// deleted it.
    fn is_unshared(&self, object: &Object) -> bool {
        let (node, first_contact) = (self.identity.actor.node, self.first_contact.unwrap_or(Hlc(u64::MAX)));
        object.clock.entries().iter().filter(|entry| !entry.values.is_empty()).all(|entry| {
            let is_ours = entry.actor.node == node && entry.actor.epoch >= self.first_epoch;
            is_ours && entry.values.iter().all(|value| value.hlc <= first_contact)
        })
    }

    /// Quarantines the objects that only this node may have, then discards all but the unshared objects.
    fn discard_all(&mut self, horizons: &Stamps) {
        let wall_ms = self.wall_ms();
        let own = NodeId(self.identity.actor.node);
        let mut unshared = Vec::new();
        let walked = self.engine.walk(&[], &mut |at, record| {
            let found = sums::sound(at, record).filter(|(_, object)| self.is_unshared(object));
            unshared.extend(found.map(|(place, object)| (place, object, record.to_vec())));
            ControlFlow::Continue(())
        });
        let aside = walked
            .and_then(|()| quarantine::set_aside(&mut *self.engine, own, self.horizon.marks(), wall_ms));
        if let Err(error) = aside {
            return error!(%error, "what only this node knows cannot be set aside; it keeps what it holds");
        }
        let (horizon, actor) = (self.horizon.clone(), self.identity.actor);
        self.begin_epoch(0);
        self.horizon.begin_anew(horizons);
        let mut writes = vec![Write::Clear, sums::key_row(&self.key)];
        let (mut tree, mut tombstones) = (HashTree::default(), Tombstones::new(self.tombstones.max()));
        let mut digests = BTreeMap::<u16, Digest>::new();
        for (place, object, record) in &unshared {
            if self.counts(place, object) {
                digests.entry(bucket_of(place)).or_default().add(self.key.hash(place, record));
            }
            Tombstones::stamp(object)
                .into_iter()
                .for_each(|stamp| tombstones.add(*place, stamp, object.kind));
            writes.push(Write::Object { place: *place, record: record.clone() });
        }
        digests.iter().for_each(|(bucket, digest)| tree.set(*bucket, *digest));
        if !self.try_commit(writes, digests) {
            (self.horizon, self.identity.actor) = (horizon, actor);
            return;
        }
        (self.tree, self.tombstones) = (tree, tombstones);
        self.siblings.clear();
        self.changed = unshared.into_iter().map(|(_, object, _)| object).collect();
        self.reset = true;
        self.stats.resets.fetch_add(1, Relaxed);
        self.follow_horizons();
        self.measure();
    }

    /// The current stamp, without issuing it.
    pub(super) fn stamp_now(&self) -> Hlc {
        self.clock.max(Hlc::at(self.wall_ms()))
    }

    fn is_empty(&self) -> bool {
        self.tombstones.total() == 0 && self.tree.roots().iter().all(|root| root.count == 0)
    }

    /// Stores changes of the horizon. False: it failed.
    fn store_horizon(&mut self) -> bool {
        self.try_commit(vec![], BTreeMap::new())
    }

    fn try_commit(&mut self, writes: Vec<Write>, digests: BTreeMap<u16, Digest>) -> bool {
        let result = self.commit_all(writes, digests);
        if let Err(StoreError::Full { .. }) = result {
            warn!("no room to move the collection horizon on");
        }
        result.is_ok()
    }
}

/// Most tombstones deleted at a time.
const PURGE_MAX: usize = 2_048;
