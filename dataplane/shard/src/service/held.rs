//! The messages of sessions that wait for the authorizer or for answers to earlier requests, and the
//! authorizer's cached verdicts.
//!
//! Invariants: messages leave a hold queue in the order in which they came. A hold queue that holds any
//! either waits or is listed as ready.

use crate::conn::pipelines::Kind;
use crate::session::request::OwnedRequest;
use codec::wamp::OwnedValue;
use identity::Slot;
use router::error::Refused;
use router::rights::approvals::Action;
use router::values::RealmIndex;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

#[derive(Debug, Default)]
pub(super) struct HoldQueues {
    by_slot: BTreeMap<Slot, HoldQueue>,
    /// Slots whose hold queues have work to do.
    pub(super) ready: VecDeque<Slot>,
    /// The slot whose oldest message is being handled, ahead of the others.
    pub(super) releasing: Option<Slot>,
}

#[derive(Debug, Default)]
pub(super) struct HoldQueue {
    realm: RealmIndex,
    pub held: VecDeque<Held>,
    pub held_bytes: usize,
    /// Approvals to ask about again, before any message.
    pub reviews: Vec<Action>,
    pub is_asking: bool,
    /// The oldest message, while it waits for the answers to earlier requests.
    pub next_in_line: Option<Kind>,
    /// The verdict on the last review, or without one on the oldest message.
    pub verdict: Option<Verdict>,
    /// The authorizer or the session's identity has changed since the last verdict.
    pub is_outdated: bool,
    /// A review has taken an approval away, and what the session holds has not been checked since.
    pub has_losses: bool,
    /// Its client is not read.
    pub is_paused: bool,
    /// When unused approvals were last dropped.
    pub swept_at: Option<Instant>,
    cache: BTreeMap<Action, (Verdict, Instant)>,
    cache_bytes: usize,
}

#[derive(Debug)]
pub(crate) enum Held {
    /// Bytes that only their front end can read.
    Input(Vec<u8>, Fate),
    /// `is_asked`: see [`Fate::Asked`].
    Request { request: Box<OwnedRequest>, is_asked: bool },
}

/// The next step for a held message.
#[derive(Debug)]
pub(crate) enum Fate {
    /// Everything: it has only waited for its turn.
    Unchecked,
    /// It has been counted against the limits, and needs the verdict.
    Asked,
    /// It cannot be read and gets this error in its turn.
    Refused(Refused),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The authorizer's answer.
    Given { allow: bool, disclose: bool, cache: bool },
    /// The authorizer raised an error, or its answer cannot be read.
    Failed,
    /// It gave no answer.
    Absent,
}

impl Verdict {
    pub fn read(answer: &OwnedValue) -> Self {
        let flag = |key| answer.get(key).and_then(OwnedValue::as_bool);
        let (disclose, cache) = (flag("disclose") == Some(true), flag("cache") == Some(true));
        let allow = answer.as_bool().or(flag("allow"));
        allow.map_or(Self::Failed, |allow| Self::Given { allow, disclose, cache })
    }
}

impl HoldQueues {
    pub(super) fn get(&mut self, slot: Slot) -> Option<&mut HoldQueue> {
        self.by_slot.get_mut(&slot)
    }

    pub(super) fn get_or_make(&mut self, slot: Slot, realm: RealmIndex) -> &mut HoldQueue {
        self.by_slot.entry(slot).or_insert_with(|| HoldQueue { realm, ..HoldQueue::default() })
    }

    pub(super) fn remove(&mut self, slot: Slot) -> Option<HoldQueue> {
        self.by_slot.remove(&slot)
    }

    /// Whether a new message of this session must wait.
    pub fn is_busy(&self, slot: Slot) -> bool {
        self.releasing != Some(slot) && self.by_slot.get(&slot).is_some_and(HoldQueue::is_busy)
    }

    pub fn outdate(&mut self, slot: Slot) {
        if let Some(queue) = self.get(slot) {
            queue.is_outdated = true;
            self.ready.push_back(slot);
        }
    }

    pub fn outdate_realm(&mut self, realm: RealmIndex) {
        for (slot, queue) in self.by_slot.iter_mut().filter(|(_, queue)| queue.realm == realm) {
            queue.is_outdated = true;
            self.ready.push_back(*slot);
        }
    }

    pub fn len(&self) -> usize {
        self.by_slot.len()
    }
}

impl HoldQueue {
    pub fn waits(&self) -> bool {
        self.is_asking || self.next_in_line.is_some()
    }

    pub fn is_busy(&self) -> bool {
        self.is_outdated || !self.held.is_empty() || !self.reviews.is_empty()
    }

    pub fn cached(&self, action: &Action, now: Instant) -> Option<Verdict> {
        self.cache.get(action).filter(|(_, until)| now < *until).map(|(verdict, _)| *verdict)
    }

    pub fn cache(&mut self, action: Action, verdict: Verdict, until: Instant) {
        let bytes = action.uri.len() + action.options.len() + ENTRY_BYTES;
        if self.cache_bytes + bytes > CACHE_BYTES_MAX {
            self.clear_cache();
        }
        if self.cache.insert(action, (verdict, until)).is_none() {
            self.cache_bytes += bytes;
        }
    }

    pub fn clear_cache(&mut self) {
        (self.cache, self.cache_bytes) = (BTreeMap::new(), 0);
    }
}

impl Held {
    pub fn size(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Input(bytes, _) => bytes.len(),
                Self::Request { request, .. } => request.bytes_len(),
            }
    }
}

/// A session's cache is emptied at this size, which is about a thousand verdicts.
const CACHE_BYTES_MAX: usize = 128 << 10;
const ENTRY_BYTES: usize = 96;
