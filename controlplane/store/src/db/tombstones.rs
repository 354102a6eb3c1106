//! An index of tombstones by shard and stamp, and the bounds of their number. Pure.

use crate::db::engine::Place;
use crate::hlc::Hlc;
use crate::record::Object;
use crate::replica::hashtree::{SHARDS, bucket_of, shard_of};
use crate::value::Kind;
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct Tombstones {
    shards: Vec<BTreeMap<(Hlc, Place), Kind>>,
    counts: BTreeMap<Kind, usize>,
    /// `aae.tombstones_max`
    max: usize,
}

impl Tombstones {
    pub fn new(max: usize) -> Self {
        Self { shards: vec![BTreeMap::new(); SHARDS], counts: BTreeMap::new(), max }
    }

    /// The stamp of a deleted object; none: it is not deleted.
    pub fn stamp(object: &Object) -> Option<Hlc> {
        (object.is_tombstone() && object.values().next().is_some()).then(|| object.last())
    }

    pub fn add(&mut self, place: Place, stamp: Hlc, kind: Kind) {
        if self.shards[shard_of(bucket_of(&place))].insert((stamp, place), kind).is_none() {
            *self.counts.entry(kind).or_default() += 1;
        }
    }

    pub fn remove(&mut self, place: Place, stamp: Hlc) {
        if let Some(kind) = self.shards[shard_of(bucket_of(&place))].remove(&(stamp, place)) {
            self.counts.entry(kind).and_modify(|count| *count -= 1);
        }
    }

    /// Deletions of a shard with stamps from `from` on and below `horizon`.
    pub fn between(&self, shard: usize, from: Hlc, horizon: Hlc) -> impl Iterator<Item = (Hlc, Place)> {
        let (first, end) = ((from, [0; 32]), (horizon.max(from), [0; 32]));
        self.shards[shard].range(first..end).map(|(key, _)| *key)
    }

    /// The stamp below which a shard's tombstones are due: those before `expired`, and the oldest of a
    /// crowded shard. It stops after `most` of them.
    pub fn due(&self, shard: usize, expired: Hlc, most: usize) -> Hlc {
        let stamps = || self.shards[shard].keys().map(|(stamp, _)| *stamp);
        let after = |count: usize| match count.checked_sub(1).and_then(|last| stamps().nth(last)) {
            Some(last) => last.next(0),
            None => Hlc::default(),
        };
        let early = after(self.excess(shard).min(most));
        let has_more = stamps().take_while(|stamp| *stamp < expired).nth(most).is_some();
        if has_more { after(most) } else { expired.max(early) }
    }

    /// Some shard has more than it keeps for the whole grace period.
    pub fn is_crowded(&self) -> bool {
        (0..SHARDS).any(|shard| self.excess(shard) > 0)
    }

    /// New objects of this kind are refused. Deletions are always accepted.
    pub fn is_full(&self, kind: Kind) -> bool {
        self.counts.get(&kind).is_some_and(|count| *count >= self.max)
    }

    /// The kind with the most tombstones, and their number.
    pub fn fullest(&self) -> Option<(Kind, usize)> {
        self.counts.iter().map(|(kind, count)| (*kind, *count)).max_by_key(|(_, count)| *count)
    }

    pub fn total(&self) -> usize {
        self.counts.values().sum()
    }

    pub fn max(&self) -> usize {
        self.max
    }

    fn excess(&self, shard: usize) -> usize {
        self.shards[shard].len().saturating_sub(self.max / KEPT_DIVISOR / SHARDS)
    }
}

/// The store keeps this part of `aae.tombstones_max` for the whole grace period.
const KEPT_DIVISOR: usize = 32;
