//! The collection horizon of each shard: tombstones before it can be deleted. Sans-IO.
//!
//! A node's *mark* of a shard is a stamp up to which it holds every member's writes. An exchange with equal
//! roots proves this for one peer, up to the stamp that the peer has *promised* never to go below again; the
//! mark is the minimum over all peers. The *horizon* is the minimum of all members' marks, alive or not, less
//! an allowance for clock errors and delayed messages. Every member holds the deletions before it, so no
//! deleted value can return: their tombstones leave the hash tree when the horizon is adopted, and the disk
//! later. A horizon is valid for all members, so nodes adopt the highest. It also stays a grace period behind
//! while tombstones are few. Safety does not depend on that; it spares restored disks from starting over.
//!
//! A node whose mark is before another's horizon was away for too long, was forgotten, or runs on a restored
//! disk. It may hold values that all others have deleted, so it is *stale*: it discards its objects and
//! fetches them again. A node that holds everything a peer holds takes over the peer's mark.
//!
//! Writes that no other node has seen cannot have been deleted elsewhere, so a new node keeps its objects
//! when it joins. The *bound* of a shard is a stamp before which nothing that the node holds was deleted
//! elsewhere: the time of the first exchange, or the lowest bound of the peers it took objects from (they may
//! be stale unknowingly), or the mark, if that is later. A restored disk may lack its first exchange, so
//! other nodes report since when they know the node. A node that has not synced all shards with any other yet
//! is *fresh* and computes no horizon.
//!
//! When a member is forgotten, the horizon advances without it. Its writes may still be spreading, so the
//! horizon waits until every mark is later than that.
//!
//! Invariants: horizons never decrease; marks and promises are stored before they are announced; a horizon is
//! computed from the marks of all members; marks stand still while a peer may know a member that this node
//! does not.

use crate::hlc::Hlc;
use crate::replica::announcement::{
    Announcement, Encoded, Received, Stamps, put_nodes, put_stamps, read_nodes, read_stamps,
};
use crate::replica::hashtree::SHARDS;
use base::binary::{RecordError, require, sealed, unsealed};
use base::ids::{NODES_MAX, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Horizon {
    own: NodeId,
    pace: Pace,
    kept: Kept,
    /// The stored part, which may be announced.
    stored: Announcement,
    /// By peer: the promise up to which this node holds everything the peer holds.
    synced: BTreeMap<NodeId, Stamps>,
    /// Marks announced by members.
    heard: BTreeMap<NodeId, Stamps>,
    /// Members whose lists of nodes differ from ours and have not come yet, and the one that was asked last.
    unlisted: BTreeSet<NodeId>,
    asked: Option<NodeId>,
    /// For a fresh node: the shards synced with each peer.
    first_syncs: BTreeMap<NodeId, u64>,
    /// Bounds of peers at the start of the last exchange with them.
    bounds: BTreeMap<NodeId, Stamps>,
    /// `kept` has unsaved changes.
    dirty: bool,
    /// Marks or horizons have changes to announce once stored.
    announce: bool,
    is_hurried: bool,
}

/// Time constants derived from the grace period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// How long deletions are remembered while there are few, milliseconds.
    pub grace_ms: u64,
    /// Allowance for clock errors and delayed messages.
    pub allowance_ms: u64,
    /// Promises, marks and horizons are multiples of this, so that nodes agree on them and store them rarely.
    pub quantum_ms: u64,
}

/// The stored state: see [`Kept::encode`].
#[derive(Clone, PartialEq, Eq, Debug)]
struct Kept {
    promise: Hlc,
    shared: Announcement,
    /// Horizons do not advance until all marks are later than this.
    held_until: Hlc,
    fresh: bool,
    /// Nothing held here was deleted elsewhere before this.
    unseen: Stamps,
    /// The greatest counter of this node in any deleted history.
    counter: u64,
}

/// See [`Horizon::checkpoint`].
pub struct Checkpoint {
    kept: Kept,
    dirty: bool,
    announce: bool,
}

/// This node was away for too long: see the module documentation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "shard {shard} is synced up to {mark_ms} ms, but deletions before {horizon_ms} ms are forgotten elsewhere"
)]
pub struct Stale {
    pub shard: usize,
    pub mark_ms: u64,
    pub horizon_ms: u64,
}

impl Pace {
    pub fn of(grace: Duration) -> Self {
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX / 2).max(1);
        Self {
            grace_ms,
            allowance_ms: grace_ms.min(ALLOWANCE_MS_MAX),
            quantum_ms: (grace_ms / QUANTA).clamp(1, QUANTUM_MS_MAX),
        }
    }
}

impl Horizon {
    /// `kept`: the last stored [`Horizon::row`]; none: the store is new.
    pub fn new(own: NodeId, pace: Pace, kept: Option<&[u8]>) -> Result<Self, RecordError> {
        let kept = kept.map_or_else(|| Ok(Kept::default()), Kept::decode)?;
        Ok(Self::of(own, pace, kept))
    }

    /// For a store whose row is damaged: its members are unknown.
    pub fn unknown(own: NodeId, pace: Pace) -> Self {
        let kept = Kept { fresh: false, unseen: [Hlc::default(); SHARDS], ..Kept::default() };
        Self { dirty: true, ..Self::of(own, pace, kept) }
    }

    fn of(own: NodeId, pace: Pace, kept: Kept) -> Self {
        Self {
            own,
            pace,
            stored: kept.shared.clone(),
            kept,
            synced: BTreeMap::new(),
            heard: BTreeMap::new(),
            unlisted: BTreeSet::new(),
            asked: None,
            first_syncs: BTreeMap::new(),
            bounds: BTreeMap::new(),
            dirty: false,
            announce: true,
            is_hurried: false,
        }
    }

    pub fn horizons(&self) -> &Stamps {
        &self.kept.shared.horizons
    }

    pub fn marks(&self) -> &Stamps {
        &self.kept.shared.marks
    }

    /// Stamps before which nothing held here was deleted elsewhere. `now`: the current stamp.
    pub fn bounds(&self, now: Hlc) -> Stamps {
        std::array::from_fn(|shard| self.kept.shared.marks[shard].max(self.kept.unseen[shard].min(now)))
    }

    /// All later stamps of this node are greater, after restarts too.
    pub fn promise(&self) -> Hlc {
        self.kept.promise
    }

    /// Lowers the promise after this node's clock was ahead.
    pub fn promise_less(&mut self, stamp: Hlc) {
        let promise = self.quantized(stamp);
        if promise < self.kept.promise {
            (self.kept.promise, self.dirty) = (promise, true);
        }
    }

    /// It has not fully synced with any other node yet.
    pub fn is_fresh(&self) -> bool {
        self.kept.fresh
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.kept.shared.members.contains_key(&node)
    }

    pub fn grace_ms(&self) -> u64 {
        self.pace.grace_ms
    }

    /// Other nodes whose marks count.
    pub fn members(&self) -> usize {
        self.kept.shared.members.len()
    }

    /// The counter that the first dot of this node follows: see
    /// [`Object::put`](crate::record::Object::put).
    pub fn counter(&self) -> u64 {
        self.kept.counter
    }

    /// Remembers the counter of a history that is about to be deleted.
    pub fn forgot_counter(&mut self, counter: u64) {
        if counter > self.kept.counter {
            self.kept.counter = counter;
            self.dirty = true;
        }
    }

    /// Adds a member. `now`: the current stamp.
    pub fn met(&mut self, node: NodeId, now: Hlc) {
        let is_new = node != self.own && !self.is_member(node);
        if is_new && self.kept.shared.members.len() < NODES_MAX {
            // Later than when it was forgotten, even if the clock was set back.
            let after = self.kept.shared.forgotten.get(&node).map_or(Hlc::default(), |since| since.next(0));
            self.kept.shared.members.insert(node, now.max(after));
            self.dirty = true;
        }
    }

    /// Forgets a member that will not come back. `now`: the current stamp. False: it was not a member.
    pub fn forget(&mut self, node: NodeId, now: Hlc) -> bool {
        // Later than when it became a member, even if the clock was set back.
        let since = self.kept.shared.members.get(&node).map_or(now, |met| now.max(met.next(0)));
        self.forget_since(node, since, now)
    }

    /// Forgets a node that another node forgot at `since`.
    fn forget_since(&mut self, node: NodeId, since: Hlc, now: Hlc) -> bool {
        let is_known = self.kept.shared.forgotten.get(&node).is_some_and(|known| *known >= since);
        let met_again = self.kept.shared.members.get(&node).is_some_and(|met| *met > since);
        if node == self.own || is_known || met_again {
            return false;
        }
        self.synced.remove(&node);
        self.heard.remove(&node);
        self.unlisted.remove(&node);
        self.bounds.remove(&node);
        self.kept.shared.forgotten.insert(node, since);
        if self.kept.shared.forgotten.len() > NODES_MAX {
            let oldest =
                self.kept.shared.forgotten.iter().min_by_key(|(_, since)| **since).map(|(node, _)| *node);
            oldest.map(|oldest| self.kept.shared.forgotten.remove(&oldest));
        }
        let until = Hlc::at(now.wall_ms().saturating_add(self.pace.allowance_ms));
        self.kept.held_until = self.kept.held_until.max(until);
        (self.dirty, self.announce) = (true, true);
        self.kept.shared.members.remove(&node).is_some()
    }

    /// An exchange with `peer` begins: from now on other nodes have seen the objects held here.
    pub fn begins(&mut self, peer: NodeId, bounds: &Stamps, now: Hlc) {
        (0..SHARDS).for_each(|shard| self.was_seen(shard, now));
        if self.is_member(peer) {
            self.bounds.insert(peer, *bounds);
        }
    }

    /// Objects of a shard are taken from `peer`. The change must be stored together with them.
    pub fn takes(&mut self, peer: NodeId, shard: usize) {
        let bound = self.bounds.get(&peer).map_or(Hlc::default(), |bounds| bounds[shard]);
        self.was_seen(shard, bound);
    }

    fn was_seen(&mut self, shard: usize, since: Hlc) {
        let unseen = &mut self.kept.unseen[shard];
        // Below the mark it has no effect.
        if since < *unseen && *unseen > self.kept.shared.marks[shard] {
            *unseen = since;
            self.dirty = true;
        }
    }

    /// This node holds everything that `peer` held in a shard when it had this promise and mark. Once all
    /// shards are synced with one peer the node is no longer fresh.
    pub fn synced(&mut self, peer: NodeId, shard: usize, promise: Hlc, mark: Hlc) {
        if mark > self.kept.shared.marks[shard] {
            self.kept.shared.marks[shard] = mark;
            (self.dirty, self.announce) = (true, true);
        }
        if self.kept.fresh {
            let shards = self.first_syncs.entry(peer).or_default();
            *shards |= 1 << shard;
            if *shards == u64::MAX {
                (self.kept.fresh, self.dirty) = (false, true);
                self.first_syncs.clear();
            }
        }
        if self.is_member(peer) {
            let stamps = self.synced.entry(peer).or_insert([Hlc::default(); SHARDS]);
            stamps[shard] = stamps[shard].max(promise);
        }
    }

    /// Takes a message of `peer`. The caller adopts its horizons. Returns messages with their receivers.
    pub fn receive(&mut self, peer: NodeId, received: &Received, now: Hlc) -> Vec<(NodeId, Vec<u8>)> {
        self.take_lists(peer, &received.announcement, now);
        let mut sends = Vec::new();
        if received.wants_answer {
            let is_known = received.digest == Some(self.stored.digest(self.own));
            let stored = &self.stored;
            sends.push((
                peer,
                if is_known { stored.brief(self.own, Some(peer), false) } else { stored.full() },
            ));
        }
        if received.digest.is_none_or(|digest| digest == self.kept.shared.digest(self.own)) {
            self.unlisted.remove(&peer);
            if self.is_member(peer) {
                self.heard.insert(peer, received.announcement.marks);
            }
        } else if self.is_member(peer) {
            self.unlisted.insert(peer);
        }
        // One at a time: the first answer usually makes the other lists equal to ours.
        if self.asked.is_none_or(|asked| !self.unlisted.contains(&asked)) {
            sends.extend(self.question());
        }
        sends
    }

    /// Asks the next member whose lists are missing. Call it from time to time too, since messages get lost.
    pub fn question(&mut self) -> Option<(NodeId, Vec<u8>)> {
        let later = self.unlisted.iter().find(|node| Some(**node) > self.asked);
        self.asked = later.or(self.unlisted.first()).copied();
        // Only stored marks may be announced, but the lists are compared with the latest ones.
        let Announcement { marks, horizons, .. } = self.stored;
        let latest = || Announcement { marks, horizons, ..self.kept.shared.clone() };
        self.asked.map(|to| (to, latest().brief(self.own, Some(to), true)))
    }

    fn take_lists(&mut self, peer: NodeId, announcement: &Announcement, now: Hlc) {
        self.met(peer, now);
        // A restored disk may not know that its node had joined before, but other nodes do.
        let known_since = match announcement.forgotten.contains_key(&self.own) {
            true => Some(Hlc::default()),
            false => announcement.members.get(&self.own).copied(),
        };
        if let Some(since) = known_since {
            (0..SHARDS).for_each(|shard| self.was_seen(shard, since));
        }
        for (node, since) in &announcement.forgotten {
            self.forget_since(*node, *since, now);
        }
        for (node, met) in &announcement.members {
            if self.kept.shared.forgotten.get(node).is_none_or(|since| since < met) {
                self.met(*node, *met);
            }
        }
    }

    /// Advances the promise and the marks. `last`: the greatest stamp issued or received.
    pub fn tick(&mut self, last: Hlc, wall_ms: u64) {
        let promise = self.quantized(last.max(Hlc::at(wall_ms)));
        if promise > self.kept.promise {
            self.kept.promise = promise;
            self.dirty = true;
        }
        if !self.has_marks() || !self.unlisted.is_empty() {
            return;
        }
        let synced = self.least_of_members(&self.synced).unwrap_or([self.kept.promise; SHARDS]);
        for (shard, synced) in synced.into_iter().enumerate() {
            let mark = self.quantized(synced);
            if mark > self.kept.shared.marks[shard] {
                self.kept.shared.marks[shard] = mark;
                (self.dirty, self.announce) = (true, true);
            }
        }
    }

    /// The highest horizon of each shard that the marks of all members allow.
    pub fn safe(&self) -> Stamps {
        let heard = self.least_of_members(&self.heard).unwrap_or(self.kept.shared.marks);
        std::array::from_fn(|shard| {
            let mark = heard[shard].min(self.kept.shared.marks[shard]);
            if mark < self.kept.held_until || !self.has_marks() {
                return self.kept.shared.horizons[shard];
            }
            let safe = Hlc::at(mark.wall_ms().saturating_sub(self.pace.allowance_ms));
            self.quantized(safe).max(self.kept.shared.horizons[shard])
        })
    }

    /// For each shard, the least stamp of all members; a member without stamps has 0. None: no members.
    fn least_of_members(&self, stamps: &BTreeMap<NodeId, Stamps>) -> Option<Stamps> {
        let all = self.kept.shared.members.keys().map(|node| stamps.get(node).unwrap_or(&[Hlc(0); SHARDS]));
        all.copied().reduce(|least, next| std::array::from_fn(|shard| least[shard].min(next[shard])))
    }

    /// The grace period of deletions before this stamp is over.
    pub fn expired(&self, wall_ms: u64) -> Hlc {
        self.quantized(Hlc::at(wall_ms.saturating_sub(self.pace.grace_ms)))
    }

    /// While tombstones crowd the store, promises and marks advance in short steps.
    pub fn hurry(&mut self, is_hurried: bool) {
        self.is_hurried = is_hurried;
    }

    /// The member that this node has not synced with for the longest time, if that exceeds the allowance.
    pub fn lagging(&self, wall_ms: u64) -> Option<NodeId> {
        let synced = |peer| self.synced.get(peer).and_then(|stamps| stamps.iter().min().copied());
        let members = self.kept.shared.members.keys();
        let (since, node) = members.map(|peer| (synced(peer).unwrap_or_default(), *peer)).min()?;
        (since.wall_ms().saturating_add(ALLOWANCE_MS_MAX) < wall_ms).then_some(node)
    }

    /// Without members there are no marks: a restored disk may simply not know them. The last node of a
    /// cluster takes that risk only when its store would otherwise fill up.
    fn has_marks(&self) -> bool {
        !self.kept.shared.members.is_empty() || (self.is_hurried && !self.kept.shared.forgotten.is_empty())
    }

    /// The shards whose horizon advances to `horizons`. `is_empty`: the store holds nothing.
    pub fn rises(&self, horizons: &Stamps, wall_ms: u64, is_empty: bool) -> Result<Vec<usize>, Stale> {
        let mut rising = Vec::new();
        for (shard, horizon) in horizons.iter().enumerate() {
            // A horizon in the future comes from a wrong clock.
            if *horizon <= self.kept.shared.horizons[shard] || horizon.check(wall_ms).is_err() {
                continue;
            }
            let mark = self.kept.shared.marks[shard];
            if *horizon > mark.max(self.kept.unseen[shard]) && !is_empty {
                return Err(Stale { shard, mark_ms: mark.wall_ms(), horizon_ms: horizon.wall_ms() });
            }
            rising.push(shard);
        }
        Ok(rising)
    }

    /// Adopts the horizon of a shard: see [`Horizon::rises`].
    pub fn adopt(&mut self, shard: usize, horizon: Hlc) {
        self.kept.shared.horizons[shard] = self.kept.shared.horizons[shard].max(horizon);
        // Holds for a node without objects or with none that others may have deleted; other nodes have passed
        // it already.
        self.kept.shared.marks[shard] = self.kept.shared.marks[shard].max(horizon);
        (self.dirty, self.announce) = (true, true);
    }

    /// The node has discarded its objects and takes over these horizons.
    pub fn begin_anew(&mut self, horizons: &Stamps) {
        self.synced.clear();
        self.kept.fresh = false;
        self.kept.unseen = [Hlc::default(); SHARDS];
        self.kept.shared.horizons =
            std::array::from_fn(|shard| self.kept.shared.horizons[shard].max(horizons[shard]));
        self.kept.shared.marks = self.kept.shared.horizons;
        (self.dirty, self.announce) = (true, true);
    }

    /// The row to store, if it has changed, in the transaction of the related changes. Call
    /// [`Horizon::stored`] afterwards.
    pub fn row(&self) -> Option<Vec<u8>> {
        self.dirty.then(|| self.kept.encode())
    }

    /// The state to go back to if a change cannot be stored.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint { kept: self.kept.clone(), dirty: self.dirty, announce: self.announce }
    }

    pub fn roll_back(&mut self, Checkpoint { kept, dirty, announce }: Checkpoint) {
        (self.kept, self.dirty, self.announce) = (kept, dirty, announce);
    }

    pub fn stored(&mut self) {
        self.dirty = false;
        self.stored = self.kept.shared.clone();
    }

    /// The announcement for all members; none: nothing new is stored.
    pub fn announcement(&mut self) -> Option<Encoded> {
        if !std::mem::take(&mut self.announce) {
            return None;
        }
        if self.dirty {
            self.announce = true;
            return None;
        }
        Some(self.stored.encoded(self.own, None))
    }

    /// The current announcement, for a node that has just connected.
    pub fn greeting(&self, to: NodeId) -> Encoded {
        self.stored.encoded(self.own, Some(to))
    }

    fn quantized(&self, stamp: Hlc) -> Hlc {
        let quantum_ms =
            self.pace.quantum_ms.min(if self.is_hurried { HURRIED_QUANTUM_MS } else { u64::MAX });
        Hlc::at(stamp.wall_ms() / quantum_ms * quantum_ms)
    }
}

impl Default for Kept {
    fn default() -> Self {
        Self {
            promise: Hlc::default(),
            shared: Announcement {
                marks: [Hlc::default(); SHARDS],
                horizons: [Hlc::default(); SHARDS],
                members: BTreeMap::new(),
                forgotten: BTreeMap::new(),
            },
            held_until: Hlc::default(),
            fresh: true,
            unseen: [Hlc(u64::MAX); SHARDS],
            counter: 0,
        }
    }
}

impl Kept {
    /// `"SBF" version u8 │ fresh u8 │ promise u64 │ held until u64 │ counter u64 │ 64 × mark u64
    /// │ 64 × horizon u64 │ 64 × unseen u64 │ members │ forgotten │ checksum [16]`, little-endian, with
    /// nodes as in an [announcement](super::announcement).
    fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.push(self.fresh.into());
        for number in [self.promise.0, self.held_until.0, self.counter] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put_stamps(&mut out, &self.shared.marks);
        put_stamps(&mut out, &self.shared.horizons);
        put_stamps(&mut out, &self.unseen);
        put_nodes(&mut out, &self.shared.members);
        put_nodes(&mut out, &self.shared.forgotten);
        sealed(out)
    }

    fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = unsealed(bytes, MAGIC)?;
        let fresh = reader.byte()? == 1;
        let (promise, held_until, counter) = (Hlc(reader.u64()?), Hlc(reader.u64()?), reader.u64()?);
        let (marks, horizons) = (read_stamps(&mut reader)?, read_stamps(&mut reader)?);
        let unseen = read_stamps(&mut reader)?;
        let (members, forgotten) = (read_nodes(&mut reader)?, read_nodes(&mut reader)?);
        require(reader.0.is_empty(), "bytes after the end")?;
        let shared = Announcement { marks, horizons, members, forgotten };
        Ok(Self { promise, shared, held_until, fresh, unseen, counter })
    }
}

/// "SBF" and the version of the form.
const MAGIC: [u8; 4] = *b"SBF\x02";
/// Largest allowance for clock errors and delayed messages.
const ALLOWANCE_MS_MAX: u64 = 300_000;
/// Quanta of one grace, and the longest one.
const QUANTA: u64 = 24;
const QUANTUM_MS_MAX: u64 = 3_600_000;
const HURRIED_QUANTUM_MS: u64 = 15_000;

#[cfg(test)]
mod tests;
