//! Retained events of topics: passes them between the data plane and the store. Sans-IO.
//!
//! ```text
//! shard ─▶ put ─▶ waiting ─▶ store ─▶ other nodes
//!                             └─▶ stored ─▶ table ─▶ frames to the data plane
//! ```
//! The events of a topic are one object, named by a hash of realm and topic; only shards read its bytes, and
//! the latest publication wins. Queued puts of one topic are merged, and so are their waiters. Puts without a
//! waiter are held until the flush interval is over, or go with the next one that has a waiter. A put that
//! the store refuses is queued again, unless a later event of the topic has arrived. Expired events are
//! deleted by the node that stored them, or by any node a while later.
//!
//! Invariants: at most [`PUTS_MAX`] puts are under way; the table holds at most [`TOPICS_MAX`] topics; each
//! waiter is answered once, after the events are durable.

use crate::db::task::Token;
pub use crate::retained_object::RetainedObject;
use base::binary::RecordError;
use base::ids::{NodeId, RealmId, ShardId};
use model::uplink::{Down, RetainedTopic, STORED_FRAME_MAX, count_in_one_frame};
use std::collections::{BTreeMap, HashSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant};

/// Most puts under way: enough for one flush while the next is prepared.
pub const PUTS_MAX: usize = 512;
/// Most puts that are held for the flush interval.
const HELD_MAX: usize = 4_096;
/// Most topics in the table; further ones are stored but not used here.
pub const TOPICS_MAX: usize = 10_000_000;
/// How much later other nodes delete expired events, ms.
const OTHER_NODES_GRACE_MS: u64 = 600_000;
/// How often expired events are looked for, and in how many topics at a time.
const SWEEP_INTERVAL_MS: u64 = 10_000;
const SWEEP_TOPICS: usize = 4_096;

impl RetainedObject {
    fn is_expired(&self, wall_ms: u64, grace_ms: u64) -> bool {
        self.expires_ms > 0 && self.expires_ms.saturating_add(grace_ms) <= wall_ms
    }

    fn to_topic(&self, wall_ms: u64) -> RetainedTopic {
        RetainedTopic {
            realm: self.realm,
            topic: self.topic.clone(),
            age_ms: wall_ms.saturating_sub(self.put_ms),
            bytes: self.events.clone(),
        }
    }
}

/// The name of the object of a topic.
pub fn key(realm: RealmId, topic: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("signalbox 2026 retained events of a topic");
    hasher.update(&realm.0.to_le_bytes());
    hasher.update(topic.as_bytes());
    hasher.finalize().to_hex()[..32].to_owned()
}

/// Events to retain, sent by a shard of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Retain {
    pub topic: RetainedTopic,
    /// When the last event was published, milliseconds since 1970; none: now.
    pub published_ms: Option<u64>,
    /// From then on; 0: for ever.
    pub ttl_ms: u64,
    pub waiter: Option<Waiter>,
}

/// A shard that waits for the result of a put, and its request number.
pub type Waiter = (ShardId, u64);

/// A put, or with no bytes a deletion.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Put {
    pub name: String,
    pub bytes: Option<Vec<u8>>,
    waiters: Vec<Waiter>,
    /// Later events may exist: the put was refused before, or deletes expired events.
    is_late: bool,
    /// For the deletion of expired events: when those were put, and when they expired.
    deletes: Option<(u64, u64)>,
    /// [`RetainedObject::put_ms`]; 0 for a deletion.
    put_ms: u64,
    /// When the put expires itself; 0: never.
    expires_ms: u64,
}

impl Put {
    fn new(name: &str, bytes: Option<Vec<u8>>) -> Self {
        Self { name: name.to_owned(), bytes, ..Self::default() }
    }

    fn held(&self) -> Option<RetainedObject> {
        self.bytes.as_deref().and_then(|bytes| RetainedObject::decode(bytes).ok())
    }
}

#[derive(Debug)]
struct Row {
    held: RetainedObject,
    /// When this node learnt of it, by its own clock.
    arrived_ms: u64,
}

#[derive(Default, Debug)]
pub struct Retained {
    me: NodeId,
    table: BTreeMap<String, Row>,
    /// Changes not sent to the data plane yet; deleted topics are named.
    unsent: BTreeMap<String, Option<(RealmId, String)>>,
    /// Queued puts, by name.
    waiting: BTreeMap<String, Put>,
    /// The name taken last, for a fair rotation.
    last_taken: Option<String>,
    puts: BTreeMap<Token, Put>,
    /// Results to send to the data plane: request numbers by shard and outcome.
    answers: BTreeMap<(ShardId, Option<String>), Vec<u64>>,
    swept: Option<String>,
    sweep_at_ms: u64,
    flush_interval: Duration,
    flushed_at: Option<Instant>,
    /// All queued puts go to the store without delay.
    is_urgent: bool,
    /// The queued puts wait for the end of the flush interval.
    is_holding: bool,
}

impl Retained {
    pub fn new(me: NodeId) -> Self {
        Self { me, ..Self::default() }
    }

    pub const fn set_flush_interval(&mut self, interval: Duration) {
        self.flush_interval = interval;
    }

    /// Decides whether the queued puts are held, and returns until when. Without `may_hold` they never are.
    pub fn hold_puts(&mut self, now: Instant, may_hold: bool) -> Option<Instant> {
        if self.waiting.is_empty() {
            self.is_urgent = false;
            return None;
        }
        let may_hold = may_hold && !self.is_urgent && self.waiting.len() < HELD_MAX;
        let end = self.flushed_at.map(|at| at + self.flush_interval).filter(|end| may_hold && now < *end);
        self.is_holding = end.is_some();
        if !self.is_holding {
            (self.is_urgent, self.flushed_at) = (true, Some(now));
        }
        end
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Puts that are not stored yet.
    pub fn unstored(&self) -> usize {
        self.waiting.len() + self.puts.len()
    }

    /// A shard of this node retains events.
    pub fn put(&mut self, retain: Retain, wall_ms: u64) {
        let Retain { topic, published_ms, ttl_ms, waiter } = retain;
        let RetainedTopic { realm, topic, bytes: events, .. } = topic;
        let published_ms = published_ms.unwrap_or(wall_ms);
        let expires_ms = if ttl_ms == 0 { 0 } else { published_ms.saturating_add(ttl_ms) };
        let name = key(realm, &topic);
        if !self.table.contains_key(&name) && self.table.len() + self.waiting.len() >= TOPICS_MAX {
            let text = format!("the cluster retains events of {TOPICS_MAX} topics");
            return self.answer(waiter, Some(text));
        }
        let put_ms = published_ms.max(self.earliest_put_ms(&name, published_ms));
        let held = RetainedObject { realm, topic, node: self.me, put_ms, expires_ms, events };
        let waiters = waiter.into_iter().collect();
        self.wait(Put { waiters, put_ms, expires_ms, ..Put::new(&name, Some(held.encode())) });
    }

    /// A publication follows every value that was here before it, whatever the clocks of their nodes say.
    fn earliest_put_ms(&self, name: &str, published_ms: u64) -> u64 {
        let stored = match self.table.get(name) {
            Some(Row { held, .. }) if held.node == self.me => held.put_ms,
            Some(Row { held, arrived_ms }) if *arrived_ms <= published_ms => held.put_ms.saturating_add(1),
            _ => 0,
        };
        stored.max(self.waiting.get(name).map_or(0, |put| put.put_ms))
    }

    /// Queues a put, replacing an earlier one of the same topic.
    fn wait(&mut self, mut put: Put) {
        self.is_urgent |= !put.waiters.is_empty() || put.bytes.is_none();
        if let Some(before) = self.waiting.remove(&put.name) {
            put.waiters.extend(before.waiters);
        }
        self.waiting.insert(put.name.clone(), put);
    }

    /// Deletes the retained events of a removed realm.
    pub fn delete_realm(&mut self, realm: RealmId) {
        let puts = self.waiting.values().chain(self.puts.values());
        let puts = puts.filter(|put| put.held().is_some_and(|held| held.realm == realm));
        let stored = self.table.iter().filter(|(_, row)| row.held.realm == realm).map(|(name, _)| name);
        let gone: Vec<_> = stored.chain(puts.map(|put| &put.name)).map(|name| Put::new(name, None)).collect();
        gone.into_iter().for_each(|put| self.wait(put));
    }

    /// The next put, if fewer than [`PUTS_MAX`] are under way; [`Retained::began`] must follow.
    pub fn take_put(&mut self) -> Option<Put> {
        while self.puts.len() < PUTS_MAX && !self.is_holding {
            let after = self.last_taken.take().map_or(Unbounded, Excluded);
            let next =
                self.waiting.range((after, Unbounded)).next().or_else(|| self.waiting.first_key_value());
            let name = next?.0.clone();
            let put = self.waiting.remove(&name)?;
            self.last_taken = Some(name);
            self.is_urgent &= !self.waiting.is_empty();
            if !put.is_late || !self.is_outdated(&put) {
                return Some(put);
            }
            self.unsent.insert(put.name, None);
        }
        None
    }

    /// A later event of the topic is stored.
    fn is_outdated(&self, put: &Put) -> bool {
        let Some(Row { held: stored, .. }) = self.table.get(&put.name) else { return false };
        match put.bytes {
            Some(_) => stored.put_ms > put.put_ms,
            None => put.deletes.is_some_and(|times| (stored.put_ms, stored.expires_ms) != times),
        }
    }

    pub fn began(&mut self, token: Token, put: Put) {
        self.puts.insert(token, put);
    }

    /// Removes the put with this token; none: it is not a put of retained events.
    pub fn ended(&mut self, token: Token) -> Option<Put> {
        self.puts.remove(&token)
    }

    /// A put is durable.
    pub fn flushed(&mut self, put: Put) {
        self.answer(put.waiters, None);
    }

    /// Queues a failed put again, unless a later one of the topic is queued, under way or stored.
    pub fn retry(&mut self, mut put: Put, reason: &str) {
        self.answer(std::mem::take(&mut put.waiters), Some(reason.to_owned()));
        put.is_late = true;
        if self.is_outdated(&put) {
            self.unsent.insert(put.name, None);
        } else if !self.puts.values().any(|other| other.name == put.name) {
            self.waiting.entry(put.name.clone()).or_insert(put);
            self.is_urgent = true;
        }
    }

    /// A put failed permanently: sends the stored events to the data plane instead.
    pub fn give_up(&mut self, put: Put, reason: &str) {
        let held = put.held();
        self.answer(put.waiters, Some(reason.to_owned()));
        let gone = held.filter(|_| !self.table.contains_key(&put.name)).map(|held| (held.realm, held.topic));
        self.unsent.insert(put.name, gone);
    }

    fn answer(&mut self, waiters: impl IntoIterator<Item = Waiter>, refusal: Option<String>) {
        for (shard, number) in waiters {
            self.answers.entry((shard, refusal.clone())).or_default().push(number);
        }
    }

    /// Forgets all waiters: a newly linked data plane repeats its requests.
    pub fn forget_waiters(&mut self) {
        self.answers.clear();
        self.waiting.values_mut().chain(self.puts.values_mut()).for_each(|put| put.waiters.clear());
    }

    pub fn has_answer(&self) -> bool {
        !self.answers.is_empty()
    }

    /// The next frame about puts for the data plane.
    pub fn answer_frame(&mut self) -> Option<Down> {
        let ((shard, refusal), mut numbers) = self.answers.pop_first()?;
        if numbers.len() > STORED_FRAME_MAX {
            let rest = numbers.split_off(STORED_FRAME_MAX);
            self.answers.insert((shard, refusal.clone()), rest);
        }
        Some(Down::Stored { shard, numbers, refusal })
    }

    /// Takes the stored state of the object `name`; no bytes: it is deleted.
    ///
    /// # Errors
    /// The bytes cannot be read; nothing was changed.
    pub fn stored(&mut self, name: &str, bytes: Option<&[u8]>, wall_ms: u64) -> Result<(), RecordError> {
        let new = bytes.map(RetainedObject::decode).transpose()?;
        match new {
            None => {
                if let Some(Row { held: old, .. }) = self.table.remove(name)
                    && !self.has_later_put(name, 0)
                {
                    self.unsent.insert(name.to_owned(), Some((old.realm, old.topic)));
                }
            }
            Some(_) if !self.table.contains_key(name) && self.table.len() >= TOPICS_MAX => {}
            Some(held) => {
                if held.node == self.me || !self.has_later_put(name, held.put_ms) {
                    self.unsent.insert(name.to_owned(), None);
                }
                self.table.insert(name.to_owned(), Row { held, arrived_ms: wall_ms });
            }
        }
        Ok(())
    }

    /// Whether the data plane has unstored events that were published after this time. It keeps those, and
    /// receives the topic when their put completes.
    fn has_later_put(&self, name: &str, put_ms: u64) -> bool {
        let is_later = |put: &Put| put.put_ms > put_ms && put.name == name;
        self.waiting.get(name).is_some_and(is_later) || self.puts.values().any(is_later)
    }

    /// The store was emptied.
    pub fn reset(&mut self) {
        for (name, Row { held: old, .. }) in std::mem::take(&mut self.table) {
            self.unsent.insert(name, Some((old.realm, old.topic)));
        }
    }

    /// Marks all topics as unsent, for a new data plane.
    pub fn resend_all(&mut self) {
        self.is_urgent = true;
        self.unsent.retain(|_, gone| gone.is_some());
        self.unsent.extend(self.table.keys().map(|name| (name.clone(), None)));
    }

    /// Number of unsent topics.
    pub fn unsent(&self) -> usize {
        self.unsent.len()
    }

    /// The next frame for the data plane.
    pub fn frame(&mut self, wall_ms: u64) -> Option<Down> {
        let (held, mut topics) = (|name: &String| self.table.get(name).map(|row| &row.held), Vec::new());
        let topic_of = |name: &String, gone: &Option<(RealmId, String)>| match (gone, held(name)) {
            (_, Some(held)) if !held.is_expired(wall_ms, 0) => Some(held.to_topic(wall_ms)),
            (None, None) => None,
            (Some((realm, topic)), _) => Some(nothing((*realm, topic.clone()))),
            (None, Some(held)) => Some(nothing((held.realm, held.topic.clone()))),
        };
        let bytes = |(name, gone): (&String, &Option<(RealmId, String)>)| match held(name) {
            Some(held) => RetainedTopic::frame_bytes_max(held.topic.len(), held.events.len()),
            None => RetainedTopic::frame_bytes_max(gone.as_ref().map_or(0, |(_, topic)| topic.len()), 0),
        };
        while topics.is_empty() && !self.unsent.is_empty() {
            for _ in 0..count_in_one_frame(self.unsent.iter().map(bytes)) {
                let Some((name, gone)) = self.unsent.pop_first() else { break };
                topics.extend(topic_of(&name, &gone));
            }
        }
        (!topics.is_empty()).then_some(Down::Retained { topics })
    }

    /// Queues deletions of expired events. Returns when to call it again, milliseconds since 1970.
    pub fn sweep(&mut self, wall_ms: u64) -> u64 {
        if wall_ms < self.sweep_at_ms && self.sweep_at_ms - wall_ms <= SWEEP_INTERVAL_MS {
            return self.sweep_at_ms;
        }
        self.sweep_at_ms = wall_ms + SWEEP_INTERVAL_MS;
        // Bounds the queue while the store refuses everything.
        self.waiting.retain(|_, put| !put.is_late || put.expires_ms == 0 || put.expires_ms > wall_ms);
        let from = self.swept.take().map_or(Unbounded, Excluded);
        let under_way: HashSet<&String> = self.puts.values().map(|put| &put.name).collect();
        let mut looked_at = 0;
        for (name, Row { held, .. }) in self.table.range((from, Unbounded)).take(SWEEP_TOPICS) {
            looked_at += 1;
            let grace_ms = if held.node == self.me { 0 } else { OTHER_NODES_GRACE_MS };
            if held.is_expired(wall_ms, grace_ms) && !under_way.contains(name) {
                // Later events are not deleted.
                let deletes = Some((held.put_ms, held.expires_ms));
                let put = || Put { is_late: true, deletes, ..Put::new(name, None) };
                self.waiting.entry(name.clone()).or_insert_with(put);
            }
            if looked_at == SWEEP_TOPICS {
                self.swept = Some(name.clone());
            }
        }
        self.sweep_at_ms
    }
}

fn nothing((realm, topic): (RealmId, String)) -> RetainedTopic {
    RetainedTopic { realm, topic, age_ms: 0, bytes: Vec::new() }
}

#[cfg(test)]
mod tests;
