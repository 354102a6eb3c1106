//! Retained events (WAMP, advanced profile, "Event Retention"), stored at the home shard of their topic.
//!
//! A topic retains its last event without restrictions and the restricted ones published after it. A
//! subscriber gets the most recent event that admits it. All events of a topic are packed into one value for
//! the control plane, which stores it and replicates it to the other nodes; the value
//! that was published last wins.
//!
//! Invariants: the list of a topic is never empty, and only its first event may be unrestricted; `bytes` is
//! the sum over all events; `levels` counts exactly the topics; a packed topic has at most
//! [`PACKED_BYTES_MAX`].

pub(crate) mod listing;
mod updates;

use crate::broker::kept::{Kept, PACK_BYTES, Recipient, digest, pack, ttl_ms};
use crate::broker::levels::{Levels, skip_to};
use crate::broker::pieces::{PACKED_BYTES_MAX, Pieces};
use crate::broker::storing::{Storing, TopicUpdate};
use crate::env::ShardEnv;
use crate::env::timers::TICK;
use crate::uplink::{Channel, Key, Waiter, Waiting};
use crate::values::RealmIndex;
use base::ids::{Match, ShardId};
use base::limits::RETAINED_BYTES_MAX;
use base::pattern::literal_head;
use base::uri::matches;
use model::uplink::Class;
use model::uplink::RetainedTopic;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Limit on the updates of a topic whose echoes are recognised.
const ECHOES_MAX: usize = 1_024;
/// A search skips ahead after this many misses, since that costs more than a step.
const MISSES_MAX: usize = 8;
/// Limit on restricted events of a topic; the oldest goes first.
const RESTRICTED_MAX: usize = 8;
/// How many topics are checked for expired events on each put.
const SWEEP_TOPICS: usize = 4;
/// Memory of a topic besides the bytes of its events.
const TOPIC_BYTES: usize = 256;
/// Most time by which a publication of one shard overtakes that of another on the way to their home shard.
const OVERTAKING_MS_MAX: u64 = 1_000;

const TOO_LONG: &str = "it is longer than limits.retained_event_max allows";
const TOO_MANY: &str = "limits.retained_max is reached";
const NO_MEMORY: &str = "limits.retained_memory_max is reached";

/// The limit that a refusal ends with, if any. Publishing the event again would meet the same limit.
pub(super) fn reached_limit(refusal: &str) -> Option<&'static str> {
    [TOO_LONG, TOO_MANY, NO_MEMORY].into_iter().find(|limit| refusal.ends_with(limit))
}

/// How a topic retains a publication.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    /// `None`: the configured time applies.
    pub ttl: Option<Duration>,
    pub backdating: Option<Backdating>,
}

/// Makes a publication of an ending connection count as older than those of the client's next connection.
#[derive(Clone, Copy, Debug)]
pub struct Backdating {
    /// It counts as published at this time at the latest, in milliseconds since 1970.
    pub latest_ms: u64,
    /// How much earlier still it counts against the values of other nodes.
    pub ticks: u16,
}

/// The shard that has received a publication, and when, in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub shard: ShardId,
    pub published_ms: u64,
    /// How much earlier it counts against the values of other nodes. Only wills are backdated.
    pub backdated_ticks: u16,
}

impl Origin {
    fn age_ms(self, unix_ms: u64) -> u64 {
        let backdated_ms = u64::from(self.backdated_ticks) * TICK.as_millis() as u64;
        unix_ms.saturating_sub(self.published_ms) + backdated_ms
    }
}

/// Limits on what a shard retains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    pub topics: usize,
    pub bytes: usize,
    pub(crate) event_bytes: usize,
}

impl Bounds {
    fn of(env: &ShardEnv) -> Self {
        let (limits, shards) = (&env.config.limits, env.config.shards);
        Self {
            topics: share_of(limits.retained_max as usize, shards),
            bytes: limits.retained_memory_max as usize / shards,
            event_bytes: limits.retained_event_max as usize,
        }
    }
}

/// The topics that a shard must take so that its node holds `topics`. Hashing spreads them unevenly, so it
/// gets six standard deviations on top of an even share, but at most a quarter.
fn share_of(topics: usize, shards: usize) -> usize {
    let even = topics.div_ceil(shards);
    if shards == 1 { even } else { even + (6 * even.isqrt()).min(even / 4) }
}

/// The retained events of a shard, by realm and topic.
#[derive(Debug, Default)]
pub struct Retained {
    topics: BTreeMap<Key, Topic>,
    bytes: usize,
    /// Updates for the control plane.
    pub(crate) storing: Storing,
    pub(super) pieces: Pieces,
    levels: Levels,
    /// When a refusal was last logged.
    warned_at: Option<Instant>,
    /// Digests of the updates that the control plane has yet to send back, oldest first.
    echoes: BTreeMap<Key, VecDeque<u64>>,
    /// Where the sweep for expired events continues.
    swept: Option<Key>,
    /// Updates from the control plane, each with the number of its topics applied so far.
    arrivals: VecDeque<(Arc<[RetainedTopic]>, usize)>,
    /// Position of the search for unconfirmed topics, which are sent to the control plane again.
    resend_from: Option<Bound<Key>>,
}

#[derive(Debug, Default)]
struct Topic {
    /// In the order of publication.
    events: Vec<Kept>,
    /// The last change here, until the control plane sends the topic back.
    unconfirmed: Option<Origin>,
}

impl Topic {
    fn bytes(&self) -> usize {
        TOPIC_BYTES + self.events.iter().map(Kept::bytes).sum::<usize>()
    }
}

impl Retained {
    pub fn len(&self) -> usize {
        self.topics.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the topic has an event for everybody that another shard received later. Shards have a queue
    /// each to this one, so the first value of a new connection may arrive before the will of the old one.
    fn has_overtaken(&self, (realm, topic): (RealmIndex, &str), origin: Origin) -> bool {
        let Some(held) = self.topics.get(&(realm, topic.into())) else { return false };
        let is_later = |last: Origin| {
            let lead_ms = last.published_ms.saturating_sub(origin.published_ms);
            last.shard != origin.shard && (1..=OVERTAKING_MS_MAX).contains(&lead_ms)
        };
        held.unconfirmed.is_some_and(is_later) && held.events.last().is_some_and(|kept| !kept.is_restricted())
    }

    /// Retains an event published on this node. `waiting` is the publisher that waits until it is stored.
    ///
    /// # Errors
    /// A limit is reached; nothing was changed.
    pub fn put(
        &mut self,
        (realm, topic): (RealmIndex, &str),
        (kept, origin): (Kept, Origin),
        waiting: Option<Waiting>,
        now: Instant,
        bounds: Bounds,
    ) -> Result<(), &'static str> {
        self.sweep(now);
        let (new_bytes, key) = (kept.bytes(), (realm, Box::from(topic)));
        let before = self.topics.get(&key).map_or(0, Topic::bytes);
        let (is_new, freed) = (before == 0, if kept.is_restricted() { 0 } else { before });
        if kept.payload().bytes_len() > bounds.event_bytes || new_bytes + PACK_BYTES > PACKED_BYTES_MAX {
            return Err(TOO_LONG);
        }
        if is_new && self.topics.len() >= bounds.topics {
            return Err(TOO_MANY);
        }
        if self.bytes - freed + new_bytes + TOPIC_BYTES > bounds.bytes && (freed == 0 || !kept.clears()) {
            return Err(NO_MEMORY);
        }
        if is_new {
            self.levels.add(realm, topic);
        }
        let topic = self.topics.entry(key.clone()).or_default();
        if kept.is_restricted() {
            topic.events.retain(|kept| kept.is_live(now));
        } else {
            topic.events.clear();
        }
        topic.events.push(kept);
        while topic.events.len() > RESTRICTED_MAX + 1
            || topic.events.iter().map(Kept::bytes).sum::<usize>() + PACK_BYTES > PACKED_BYTES_MAX
        {
            // Keep the unrestricted event as long as restricted ones can go.
            let oldest = usize::from(topic.events.len() > 2 && !topic.events[0].is_restricted());
            topic.events.remove(oldest);
        }
        topic.unconfirmed = Some(origin);
        self.bytes = self.bytes + topic.bytes() - before;
        self.storing.put(key, waiting);
        Ok(())
    }

    /// Replaces a topic's events; an empty list removes it. Returns false if a limit is reached; the topic
    /// then keeps its events.
    pub fn replace(&mut self, realm: RealmIndex, topic: &str, events: Vec<Kept>, bounds: Bounds) -> bool {
        let key: Key = (realm, topic.into());
        // A local change that is not sent yet wins; it will come back from the control plane.
        if self.storing.is_pending(&key) {
            return true;
        }
        let old_bytes = self.topics.get(&key).map_or(0, Topic::bytes);
        if events.is_empty() {
            self.remove(&key);
            return true;
        }
        let new = Topic { events, unconfirmed: None };
        let (is_new, bytes) = (old_bytes == 0, self.bytes - old_bytes + new.bytes());
        // Events that take no more room than the old ones fit even if a limit was lowered.
        if is_new && self.topics.len() >= bounds.topics || bytes > bounds.bytes.max(self.bytes) {
            // The control plane has later events than these, so it must not get them again.
            if let Some(old) = self.topics.get_mut(&key) {
                old.unconfirmed = None;
            }
            return false;
        }
        self.bytes = bytes;
        if is_new {
            self.levels.add(realm, topic);
        }
        self.topics.insert(key, new);
        true
    }

    fn remove(&mut self, key: &Key) {
        if let Some(topic) = self.topics.remove(key) {
            self.bytes -= topic.bytes();
            self.levels.remove(key.0, &key.1);
            self.echoes.remove(key);
        }
    }

    fn latest(&self, key: &Key, now: Instant) -> Option<&Kept> {
        self.topics.get(key)?.events.iter().rfind(|kept| kept.is_live(now))
    }

    /// Whether stored events are an update of this shard that a later one is about to replace.
    fn is_outdated_echo(&mut self, key: &Key, packed: &[u8]) -> bool {
        let Some(echoes) = self.echoes.get_mut(key) else { return false };
        let digest = digest(packed);
        let Some(at) = echoes.iter().rposition(|sent| *sent == digest) else { return false };
        echoes.drain(..=at);
        let is_outdated = !echoes.is_empty();
        if !is_outdated {
            self.echoes.remove(key);
        }
        is_outdated
    }

    /// Whether updates wait for the store to confirm pieces.
    pub fn is_writing(&self) -> bool {
        self.pieces.is_writing()
    }

    /// Whether an update may be due. Each turn asks this.
    #[inline]
    pub(crate) fn has_updates(&self) -> bool {
        !self.pieces.outbox.is_empty() || self.storing.has_pending()
    }

    /// Starts resending the changes that the control plane has not confirmed.
    pub(crate) fn resend_unconfirmed(&mut self) {
        self.pieces.abandon();
        self.resend_from = Some(Bound::Unbounded);
    }

    /// Queues unconfirmed topics among the next `topics` ones.
    fn queue_unconfirmed(&mut self, topics: usize) {
        let Some(from) = self.resend_from.take() else { return };
        let mut last = None;
        for (key, topic) in self.topics.range((from, Bound::Unbounded)).take(topics) {
            last = Some(key);
            if topic.unconfirmed.is_some() {
                self.storing.put(key.clone(), None);
            }
        }
        self.resend_from = last.cloned().map(Bound::Excluded);
    }

    /// Whether updates from the control plane, or unconfirmed topics, remain for later turns.
    pub fn has_arrivals(&self) -> bool {
        !self.arrivals.is_empty() || self.resend_from.is_some()
    }

    pub fn forget(&mut self, realm: RealmIndex) {
        let of_realm = (realm, Box::from(""))..(RealmIndex(realm.0 + 1), Box::from(""));
        let keys: Vec<Key> = self.topics.range(of_realm).map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.remove(&key);
            self.storing.forget(&key);
        }
    }

    /// Iterates over candidate topics after `after`, in order. Each comes with the most recent event that
    /// `who` may get, if the topic matches.
    pub fn matching<'a>(
        &'a self,
        pattern: (RealmIndex, Match, &'a str),
        after: Option<&str>,
        who: &'a Recipient<'a>,
        now: Instant,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Kept>)> {
        self.candidates(pattern, after).map(move |(topic, held)| {
            (
                topic,
                held.and_then(|held| held.events.iter().rfind(|kept| kept.is_live(now) && kept.admits(who))),
            )
        })
    }

    /// The topics after `after` that a search must check. Those that match come with their events.
    fn candidates<'a>(
        &'a self,
        (realm, policy, uri): (RealmIndex, Match, &'a str),
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Topic>)> + use<'a> {
        // The common prefix of all matching topics.
        let literal = literal_head(policy, uri);
        let first = match after {
            Some(after) => Bound::Excluded((realm, Box::from(after))),
            None => Bound::Included((realm, Box::from(literal))),
        };
        let may_match = policy != Match::Wildcard || self.levels.may_match(realm, uri);
        let (mut rest, mut misses) = (self.topics.range((first, Bound::Unbounded)), 0);
        std::iter::from_fn(move || {
            let ((of, topic), held) = rest.next().filter(|_| may_match)?;
            if *of != realm || !topic.starts_with(literal) || policy == Match::Exact && **topic != *uri {
                return None;
            }
            if policy != Match::Wildcard || matches(uri, policy, topic) {
                return Some((&**topic, Some(held)));
            }
            misses += 1;
            if misses % MISSES_MAX == 0
                && let Some(next) = skip_to(uri, topic)
            {
                rest = self.topics.range((realm, next.into())..);
            }
            Some((&**topic, None))
        })
    }

    pub(crate) fn next_update(
        &mut self,
        control: &mut Channel,
        now: Instant,
        unix_ms: u64,
    ) -> Option<TopicUpdate> {
        loop {
            if !self.pieces.outbox.is_empty() || self.pieces.is_writing() {
                return self.pieces.outbox.pop_front();
            }
            // Topics that are gone have expired, or their realm was removed.
            let (key, waiting) = self.storing.next()?;
            if let Some(topic) = self.topics.get(&key) {
                let age_ms = topic.unconfirmed.map_or(0, |last| last.age_ms(unix_ms));
                let (events, ttl_ms) = (pack(&topic.events, now, age_ms), ttl_ms(&topic.events, now, age_ms));
                let number = self.storing.add_request(control, now, &key, waiting);
                let echoes = self.echoes.entry(key.clone()).or_default();
                if echoes.len() == ECHOES_MAX {
                    echoes.pop_front();
                }
                echoes.push_back(digest(&events));
                let update = TopicUpdate { realm: key.0, topic: key.1, events, age_ms, ttl_ms, number };
                if update.events.len() <= RETAINED_BYTES_MAX {
                    return Some(update);
                }
                self.pieces.write(update, || control.open(now, Class::Internal, Waiter::StorePiece));
            }
        }
    }

    /// Removes expired events of a few topics.
    fn sweep(&mut self, now: Instant) {
        let from = self.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
        let keys: Vec<Key> = self
            .topics
            .range((from, Bound::Unbounded))
            .take(SWEEP_TOPICS)
            .map(|(key, _)| key.clone())
            .collect();
        self.swept = keys.last().filter(|_| keys.len() == SWEEP_TOPICS).cloned();
        for key in keys {
            let Some(topic) = self.topics.get_mut(&key) else { continue };
            // The mark of a cleared topic stays until the store has it.
            if topic.unconfirmed.is_some() && topic.events.iter().any(Kept::clears) {
                continue;
            }
            let before = topic.bytes();
            topic.events.retain(|kept| kept.is_live(now));
            self.bytes = self.bytes + topic.bytes() - before;
            if topic.events.is_empty() {
                self.storing.forget(&key);
                self.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::kept::unpack;
    use codec::wamp::Serializer;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const BOUNDS: Bounds = Bounds { topics: 100, bytes: 1 << 20, event_bytes: 1 << 16 };
    const ANYBODY: Recipient<'static> = Recipient {
        session: 5,
        user: identity::UserName { authid: "5", is_stored: false },
        authrole: "anonymous",
    };

    fn kept(publication: u64, eligible: Option<u64>) -> Kept {
        // Flags of a list of eligible sessions, one entry.
        let extra: Vec<u8> =
            eligible.map_or_else(Vec::new, |session| [&[8, 0, 1, 0][..], &session.to_le_bytes()].concat());
        Kept {
            publication,
            except: 0,
            until: None,
            serializer: Serializer::Json,
            extra: extra.into(),
            args: Some(Box::from(&b"[1]"[..])),
            kwargs: None,
        }
    }

    fn put(
        retained: &mut Retained,
        topic: (RealmIndex, &str),
        kept: Kept,
        now: Instant,
        bounds: Bounds,
    ) -> bool {
        retained
            .put(
                topic,
                (kept, Origin { shard: ShardId(0), published_ms: 0, backdated_ticks: 0 }),
                None,
                now,
                bounds,
            )
            .is_ok()
    }

    fn found(
        retained: &Retained,
        policy: Match,
        uri: &str,
        who: &Recipient<'_>,
        now: Instant,
    ) -> Vec<(String, u64)> {
        let found = retained.matching((RealmIndex(1), policy, uri), None, who, now);
        found.filter_map(|(topic, kept)| Some((topic.to_owned(), kept?.publication))).collect()
    }

    #[test]
    fn subscribers_get_the_latest_event_that_admits_them() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        let get = |retained: &Retained, session| {
            let who = Recipient { session, ..ANYBODY };
            found(retained, Match::Exact, "a.b", &who, now).first().map(|(_, publication)| *publication)
        };
        put(&mut retained, (RealmIndex(1), "a.b"), kept(1, Some(7)), now, BOUNDS);
        assert_eq!((get(&retained, 7), get(&retained, 5)), (Some(1), None));
        put(&mut retained, (RealmIndex(1), "a.b"), kept(2, None), now, BOUNDS);
        put(&mut retained, (RealmIndex(1), "a.b"), kept(3, Some(7)), now, BOUNDS);
        assert_eq!((get(&retained, 7), get(&retained, 5)), (Some(3), Some(2)));
        for publication in 10..30 {
            put(&mut retained, (RealmIndex(1), "a.b"), kept(publication, Some(8)), now, BOUNDS);
        }
        assert_eq!(
            (get(&retained, 8), get(&retained, 5)),
            (Some(29), Some(2)),
            "the unrestricted event stays"
        );
        put(&mut retained, (RealmIndex(1), "a.b"), Kept { except: 5, ..kept(40, None) }, now, BOUNDS);
        assert_eq!((get(&retained, 8), get(&retained, 5)), (Some(40), None), "its publisher is excluded");
    }

    #[test]
    fn topics_are_found_by_every_policy() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        for (publication, topic) in (1..).zip(["a.b", "a.b.c", "a.x.c", "ab.b.c", "b"]) {
            put(&mut retained, (RealmIndex(1), topic), kept(publication, None), now, BOUNDS);
        }
        put(&mut retained, (RealmIndex(2), "a.b"), kept(9, None), now, BOUNDS);
        let all = |policy, uri: &str| -> Vec<String> {
            found(&retained, policy, uri, &ANYBODY, now).into_iter().map(|(topic, _)| topic).collect()
        };
        assert_eq!(all(Match::Exact, "a.b"), ["a.b"]);
        assert_eq!(all(Match::Exact, "a"), [""; 0]);
        assert_eq!(all(Match::Prefix, "a.b"), ["a.b", "a.b.c"]);
        assert_eq!(all(Match::Prefix, "").len(), 5);
        assert_eq!(all(Match::Wildcard, "a..c"), ["a.b.c", "a.x.c"]);
        assert_eq!(all(Match::Wildcard, ".b.c"), ["a.b.c", "ab.b.c"]);
        assert_eq!(all(Match::Wildcard, "a."), ["a.b"]);
        retained.forget(RealmIndex(1));
        assert_eq!((retained.len(), retained.bytes() > 0), (1, true));
        retained.forget(RealmIndex(2));
        assert_eq!((retained.len(), retained.bytes()), (0, 0));
    }

    #[test]
    fn retained_events_are_limited_and_expire() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        let few = Bounds { topics: 2, bytes: 2_000, event_bytes: 3 };
        assert!(
            put(&mut retained, (RealmIndex(1), "a"), kept(1, None), now, few)
                && put(&mut retained, (RealmIndex(1), "b"), kept(2, None), now, few)
        );
        assert!(!put(&mut retained, (RealmIndex(1), "c"), kept(3, None), now, few), "a third topic");
        assert!(put(&mut retained, (RealmIndex(1), "b"), kept(4, None), now, few), "no new topic");
        let long = Kept { args: Some(Box::from(&b"[10]"[..])), ..kept(5, None) };
        assert!(!put(&mut retained, (RealmIndex(1), "a"), long, now, few), "too long");
        let until = Some(now + Duration::from_secs(1));
        put(&mut retained, (RealmIndex(1), "a"), Kept { until, ..kept(6, None) }, now, few);
        let later = now + Duration::from_secs(1);
        assert_eq!(found(&retained, Match::Exact, "a", &ANYBODY, later), []);
        assert!(put(&mut retained, (RealmIndex(1), "b"), kept(7, None), later, few));
        assert_eq!(retained.len(), 1, "the expired topic is removed");
    }

    #[test]
    fn an_expired_topic_leaves_no_update_behind() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        put(
            &mut retained,
            (RealmIndex(1), "a"),
            Kept { until: Some(now + TICK), ..kept(1, None) },
            now,
            BOUNDS,
        );
        assert!(retained.has_updates());
        retained.sweep(now + 2 * TICK);
        assert!(!retained.has_updates());
    }

    #[test]
    fn cluster_updates_replace_events_without_pending_changes() {
        let (mut here, mut there, now) = (Retained::default(), Retained::default(), Instant::now());
        put(&mut here, (RealmIndex(1), "a"), kept(1, None), now, BOUNDS);
        let TopicUpdate { realm, topic, events: bytes, ttl_ms, number, .. } =
            here.next_update(&mut Channel::default(), now, 0).unwrap();
        assert_eq!((realm, &*topic, ttl_ms, number), (RealmIndex(1), "a", 0, 0));
        assert!(there.replace(RealmIndex(1), "a", unpack(&bytes, 50, now).unwrap(), BOUNDS));
        assert_eq!(found(&there, Match::Exact, "a", &ANYBODY, now), [("a".to_owned(), 1)]);
        put(&mut there, (RealmIndex(1), "a"), kept(2, None), now, BOUNDS);
        there.replace(RealmIndex(1), "a", unpack(&bytes, 50, now).unwrap(), BOUNDS);
        assert_eq!(found(&there, Match::Exact, "a", &ANYBODY, now), [("a".to_owned(), 2)], "pending");
        assert!(
            there.next_update(&mut Channel::default(), now, 0).is_some()
                && there.next_update(&mut Channel::default(), now, 0).is_none()
        );
        there.resend_unconfirmed();
        assert!(there.has_arrivals() && there.next_update(&mut Channel::default(), now, 0).is_none());
        there.queue_unconfirmed(1);
        assert!(there.next_update(&mut Channel::default(), now, 0).is_some(), "it is unconfirmed");
        there.replace(RealmIndex(1), "a", Vec::new(), BOUNDS);
        assert_eq!((there.len(), there.bytes()), (0, 0));
    }

    #[test]
    fn a_topic_keeps_its_events_if_later_ones_do_not_fit() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        assert!(retained.replace(RealmIndex(1), "a", vec![kept(1, None)], BOUNDS));
        let full = Bounds { topics: 1, bytes: retained.bytes(), ..BOUNDS };
        assert!(!retained.replace(RealmIndex(1), "a", vec![kept(2, None), kept(3, Some(7))], full));
        assert!(!retained.replace(RealmIndex(1), "b", vec![kept(4, None)], full), "a second topic");
        assert_eq!(found(&retained, Match::Prefix, "", &ANYBODY, now), [("a".to_owned(), 1)]);
        assert!(retained.replace(
            RealmIndex(1),
            "a",
            vec![kept(5, None)],
            Bounds { topics: 0, bytes: 0, ..BOUNDS }
        ));
        assert_eq!(
            (found(&retained, Match::Exact, "a", &ANYBODY, now).len(), retained.bytes()),
            (1, full.bytes)
        );
    }

    #[test]
    fn an_update_has_the_age_of_its_publication_and_keeps_its_end() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        let (until, origin) = (
            Some(now + Duration::from_secs(3)),
            Origin { shard: ShardId(1), published_ms: 500, backdated_ticks: 0 },
        );
        retained
            .put((RealmIndex(1), "a"), (Kept { until, ..kept(1, None) }, origin), None, now, BOUNDS)
            .unwrap();
        let earlier = |shard| {
            retained.has_overtaken(
                (RealmIndex(1), "a"),
                Origin { shard: ShardId(shard), published_ms: 499, ..origin },
            )
        };
        assert_eq!([earlier(0), earlier(1)], [true, false], "one shard's publications are in order");
        let update = retained.next_update(&mut Channel::default(), now, 700).unwrap();
        assert_eq!((update.age_ms, update.ttl_ms), (200, 3_200));
        assert_eq!(unpack(&update.events, update.age_ms, now).unwrap()[0].until, until);
    }

    #[test]
    fn the_default_limits_hold_a_million_readings() {
        let limits = model::config::Config::default().limits;
        let reading = Kept { extra: [0; 40].into(), args: Some([0; 200].into()), ..kept(1, None) };
        let bytes = Topic { events: vec![reading], unconfirmed: None }.bytes();
        assert!(bytes as u64 * u64::from(limits.retained_max) <= limits.retained_memory_max);
        for shards in [2, 7, 64] {
            let (mut rng, mut held) = (fastrand::Rng::with_seed(1), vec![0; shards]);
            (0..limits.retained_max).for_each(|_| held[rng.usize(..shards)] += 1);
            assert!(held.iter().all(|held| *held <= share_of(limits.retained_max as usize, shards)));
        }
    }

    proptest! {
        #[test]
        fn packed_topics_round_trip(
            publications in vec((any::<u64>(), any::<Option<u64>>(), 0u64..9_000), 0..5),
            age_ms in 0u64..9_000,
        ) {
            let now = Instant::now();
            let events: Vec<_> = publications.iter().map(|(publication, eligible, ttl)| Kept {
                until: (*ttl > 0).then(|| now + Duration::from_millis(*ttl)),
                ..kept(*publication, *eligible)
            }).collect();
            let packed = pack(&events, now, 0);
            let live = |kept: &&Kept| kept.is_live(now + Duration::from_millis(age_ms));
            let expected: Vec<_> = events.iter().filter(live).map(|kept| kept.publication).collect();
            let unpacked = unpack(&packed, age_ms, now).unwrap();
            prop_assert_eq!(unpacked.iter().map(|kept| kept.publication).collect::<Vec<_>>(), expected);
            for cut in 0..packed.len() {
                prop_assert!(unpack(&packed[..cut], age_ms, now).is_none());
            }
        }

        #[test]
        fn unpacking_any_bytes_does_not_panic(bytes in vec(any::<u8>(), 0..80)) {
            let _ = unpack(&bytes, 0, Instant::now());
        }
    }
}
