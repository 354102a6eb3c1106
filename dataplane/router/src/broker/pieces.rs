//! Retained events that are too long for one stored object.
//!
//! They are stored as pieces under hidden topics. Once those are durable, a head that names them replaces the
//! topic's own object, so a crash leaves the old events or the new ones. Pieces go when their head does.
//! ```text
//! TOPIC                 0 │ digest u64 │ count u8        releases without pieces refuse both forms
//! #piece DIGEST INDEX   0 │ topic │ 0 │ bytes
//! ```
//! Invariants: one topic is written at a time, and other updates wait for it; `bytes` is that of all pieces.

use crate::broker::kept::digest;
use crate::broker::storing::TopicUpdate;
use crate::uplink::Key;
use crate::values::RealmIndex;
use base::limits::{RETAINED_BYTES_MAX, URI_BYTES_MAX};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Pieces {
    /// Updates for the control plane.
    pub outbox: VecDeque<TopicUpdate>,
    /// A head, and the request numbers of its pieces that are not stored yet.
    writing: Option<(TopicUpdate, Vec<u64>)>,
    heads: BTreeMap<Key, Head>,
    /// By digest.
    sets: BTreeMap<u64, Set>,
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Head {
    digest: u64,
    count: u8,
}

#[derive(Debug)]
struct Set {
    key: Key,
    since: Instant,
    pieces: BTreeMap<u8, Vec<u8>>,
}

/// The digest of the whole, and the index of a piece.
pub(super) type PieceId = (u64, u8);

/// The piece that a hidden topic stands for.
pub(super) fn piece_id(name: &str) -> Option<PieceId> {
    let (digest, index) = name.strip_prefix(NAME)?.split_once(' ')?;
    Some((digest.parse().ok()?, index.parse().ok()?))
}

/// The topic and the bytes of a stored piece.
pub(super) fn read_piece(stored: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = stored.splitn(3, |byte| *byte == 0).skip(1);
    Some((str::from_utf8(parts.next()?).ok()?, parts.next()?))
}

impl Pieces {
    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Stores an update of at most [`PACKED_BYTES_MAX`] in pieces.
    pub fn write(&mut self, whole: TopicUpdate, mut open_request: impl FnMut() -> u64) {
        let (digest, mut numbers) = (digest(&whole.events), Vec::new());
        for (piece, index) in whole.events.chunks(PIECE_BYTES).zip(0..) {
            let (events, number) = ([&[0], whole.topic.as_bytes(), &[0], piece].concat(), open_request());
            self.outbox.push_back(TopicUpdate { topic: name((digest, index)), events, number, ..whole });
            numbers.push(number);
        }
        let events = [&[0][..], &digest.to_le_bytes(), &[numbers.len() as u8]].concat();
        self.writing = Some((TopicUpdate { events, ..whole }, numbers));
    }

    /// Takes an answer of the store. Returns the request that it answers: for a refused piece, the whole.
    pub fn answered(&mut self, number: u64, is_refused: bool) -> u64 {
        let ended = self.writing.take_if(|(_, missing)| {
            let is_piece = missing.contains(&number);
            missing.retain(|other| *other != number);
            is_piece && (is_refused || missing.is_empty())
        });
        match ended {
            Some((head, _)) if is_refused => return head.number,
            Some((head, _)) => self.outbox.push_back(head),
            None => {}
        }
        number
    }

    /// Gives up the current write: the control plane was replaced.
    pub fn abandon(&mut self) {
        self.writing = None;
    }

    /// Follows the stored object of a topic. Returns whether it is a head.
    pub fn follow(&mut self, key: &Key, stored: &[u8]) -> bool {
        let head = match <[u8; 10]>::try_from(stored) {
            Ok([0, digest @ .., count]) => Some(Head { digest: u64::from_le_bytes(digest), count }),
            _ => None,
        };
        if let Some(old) = self.heads.remove(key).filter(|old| Some(*old) != head) {
            self.outbox.extend((0..old.count).map(|index| deletion(key.0, (old.digest, index))));
        }
        self.heads.extend(head.map(|head| (key.clone(), head)));
        head.is_some()
    }

    /// Keeps a stored piece if there is room. Returns whether the head of its topic names it.
    pub fn add(&mut self, key: &Key, id: PieceId, piece: &[u8], now: Instant, bytes_max: usize) -> bool {
        let (digest, index) = id;
        self.remove(id);
        if !self.sets.contains_key(&digest) {
            self.delete_orphans(digest, now);
        }
        if self.bytes + piece.len() <= bytes_max {
            let new = || Set { key: key.clone(), since: now, pieces: BTreeMap::new() };
            self.sets.entry(digest).or_insert_with(new).pieces.insert(index, piece.to_vec());
            self.bytes += piece.len();
        }
        self.heads.get(key).is_some_and(|head| head.digest == digest)
    }

    pub fn remove(&mut self, (digest, index): PieceId) {
        let Some(set) = self.sets.get_mut(&digest) else { return };
        self.bytes -= set.pieces.remove(&index).map_or(0, |piece| piece.len());
        if set.pieces.is_empty() {
            self.sets.remove(&digest);
        }
    }

    /// The packed events of a topic, once its head and all its pieces have arrived.
    pub fn whole(&self, key: &Key) -> Option<Vec<u8>> {
        let head = self.heads.get(key)?;
        let set = self.sets.get(&head.digest).filter(|set| set.pieces.len() == usize::from(head.count))?;
        Some(set.pieces.values().map(Vec::as_slice).collect::<Vec<_>>().concat())
    }

    /// Deletes pieces whose head never came. Digests are random, so the sets after one are a fair sample.
    fn delete_orphans(&mut self, from: u64, now: Instant) {
        for (digest, set) in self.sets.range(from..).chain(self.sets.range(..from)).take(SAMPLE_SETS) {
            let is_named = self.heads.get(&set.key).is_some_and(|head| head.digest == *digest);
            if !is_named && set.since + ORPHAN_TIME < now {
                self.outbox.extend(set.pieces.keys().map(|index| deletion(set.key.0, (*digest, *index))));
            }
        }
    }
}

fn name((digest, index): PieceId) -> Box<str> {
    format!("{NAME}{digest} {index}").into()
}

fn deletion(realm: RealmIndex, id: PieceId) -> TopicUpdate {
    TopicUpdate { realm, topic: name(id), events: Vec::new(), age_ms: 0, ttl_ms: 1, number: 0 }
}

const NAME: &str = "#piece ";
const PIECE_BYTES: usize = RETAINED_BYTES_MAX - URI_BYTES_MAX - 2;
/// Most bytes of the packed events of a topic.
pub(super) const PACKED_BYTES_MAX: usize = 80 * PIECE_BYTES;
/// How long the head of stored pieces may take to arrive from another node.
const ORPHAN_TIME: Duration = Duration::from_secs(3_600);
const SAMPLE_SETS: usize = 4;
