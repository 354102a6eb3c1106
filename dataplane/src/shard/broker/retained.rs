//! Retained events (WAMP, advanced profile, "Event Retention"), stored at the home shard of their topic.
//!
//! A topic retains its last event without restrictions and the restricted ones published after it. A
//! subscriber gets the most recent event that admits it. All events of a topic are packed into one value for
//! the control plane, which stores it and replicates it to the other nodes; the latest value wins.
//!
//! Invariants: the list of a topic is never empty, and only its first event may be unrestricted; `bytes` is
//! the sum over all events; a packed topic fits a frame of the uplink.

use crate::feed::FeedUp;
use crate::mesh::Item;
use crate::shard::broker::Broker;
use crate::shard::broker::scans::{ReplayId, Scan};
use crate::shard::broker::storing::{Key, Storing, Waiting};
use crate::shard::context::{Clients, Context};
use crate::shard::core::Core;
use crate::shard::values::Published;
use crate::shard::values::extra::Extra;
use common::ids::{Match, RealmId, RouteKind, ShardId};
use common::limits::RETAINED_BYTES_MAX;
use common::metrics::Counter;
use common::pattern::literal_head;
use common::uplink::RetainedTopic;
use common::uri::matches;
use common::wamp::{Payload, Serializer};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Limit on restricted events of a topic; the oldest goes first.
const RESTRICTED_MAX: usize = 8;
/// How many topics are checked for expired events on each put.
const SWEEP_TOPICS: usize = 4;
/// Cost of applying a topic from the control plane, besides a nanosecond per byte, and of checking one.
const TAKE_NS: usize = 1_000;
const LOOK_NS: usize = 50;
/// Memory of a topic besides the bytes of its events.
const TOPIC_BYTES: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Kept {
    pub publication: u64,
    /// The publisher's session if it is excluded, else 0.
    pub except: u64,
    pub until: Option<Instant>,
    pub serializer: Serializer,
    /// Packed [`Extra`]: the receivers and details of the event.
    pub extra: Box<[u8]>,
    pub args: Option<Box<[u8]>>,
    pub kwargs: Option<Box<[u8]>>,
}

impl Kept {
    pub fn of(published: &Published<'_>, except: u64, until: Option<Instant>) -> Self {
        let Published { publication, from, payload, .. } = *published;
        let (args, kwargs) = (payload.args.map(Into::into), payload.kwargs.map(Into::into));
        Self { publication, except, until, serializer: from, extra: published.extra.into(), args, kwargs }
    }

    pub fn payload(&self) -> Payload<'_> {
        Payload { args: self.args.as_deref(), kwargs: self.kwargs.as_deref() }
    }

    fn bytes(&self) -> usize {
        HEAD_BYTES + self.extra.len() + self.payload().bytes_len()
    }

    fn is_restricted(&self) -> bool {
        Extra::parse(&self.extra).is_some_and(|extra| extra.is_restricted())
    }

    fn is_live(&self, now: Instant) -> bool {
        self.until.is_none_or(|until| until > now)
    }

    /// Whether a subscriber may get it.
    fn admits(&self, who: &Recipient<'_>) -> bool {
        self.except != who.session
            && (self.extra.is_empty()
                || Extra::parse(&self.extra)
                    .is_some_and(|extra| extra.admits(who.session, who.authid, who.authrole)))
    }
}

/// The subscriber that asks for retained events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recipient<'a> {
    pub session: u64,
    pub authid: &'a str,
    pub authrole: &'a str,
}

/// Limits on what a shard retains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bounds {
    pub topics: usize,
    pub bytes: usize,
    pub event_bytes: usize,
}

impl Bounds {
    fn of(core: &Core) -> Self {
        let (limits, shards) = (&core.config.limits, core.config.shards);
        Self {
            topics: (limits.retained_max as usize).div_ceil(shards),
            bytes: limits.retained_memory_max as usize / shards,
            event_bytes: limits.retained_event_max as usize,
        }
    }
}

/// The retained events of a shard, by realm and topic.
#[derive(Debug, Default)]
pub(crate) struct Retained {
    topics: BTreeMap<Key, Topic>,
    bytes: usize,
    /// Updates for the control plane.
    pub storing: Storing,
    /// Where the sweep for expired events continues.
    swept: Option<Key>,
    /// Searches for subscribers that continue in later turns.
    pub scans: VecDeque<(ReplayId, Scan)>,
    /// Updates from the control plane, each with the number of its topics applied so far.
    arrivals: VecDeque<(Arc<[RetainedTopic]>, usize)>,
    /// Position of the search for unconfirmed topics, which are sent to the control plane again.
    resend_from: Option<Bound<Key>>,
}

#[derive(Debug)]
pub(crate) struct TopicUpdate {
    pub realm: u32,
    pub topic: Box<str>,
    /// All events of the topic, packed.
    pub events: Vec<u8>,
    /// Time until the last of them expires; 0 if one never does.
    pub ttl_ms: u64,
    /// Request number for the answer; 0 if none is needed.
    pub number: u64,
}

#[derive(Debug, Default)]
struct Topic {
    /// In the order of publication.
    events: Vec<Kept>,
    /// The control plane has not sent this topic back since it was changed here.
    unconfirmed: bool,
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

    /// Retains an event published on this node. `waiting` is the publisher that waits until it is stored.
    ///
    /// # Errors
    /// A limit is reached; nothing was changed.
    pub fn put(
        &mut self,
        (realm, topic): (u32, &str),
        kept: Kept,
        waiting: Option<Waiting>,
        now: Instant,
        bounds: Bounds,
    ) -> Result<(), &'static str> {
        self.sweep(now);
        let (new_bytes, key) = (kept.bytes(), (realm, Box::from(topic)));
        let is_new = !self.topics.contains_key(&key);
        if kept.payload().bytes_len() > bounds.event_bytes || new_bytes + PACK_BYTES > RETAINED_BYTES_MAX {
            return Err("it is longer than limits.retained_event_max allows");
        }
        if is_new && self.topics.len() >= bounds.topics {
            return Err("limits.retained_max is reached");
        }
        if self.bytes + new_bytes + TOPIC_BYTES > bounds.bytes {
            return Err("limits.retained_memory_max is reached");
        }
        let topic = self.topics.entry(key.clone()).or_default();
        let before = if is_new { 0 } else { topic.bytes() };
        if kept.is_restricted() {
            topic.events.retain(|kept| kept.is_live(now));
        } else {
            topic.events.clear();
        }
        topic.events.push(kept);
        while topic.events.len() > RESTRICTED_MAX + 1
            || topic.events.iter().map(Kept::bytes).sum::<usize>() + PACK_BYTES > RETAINED_BYTES_MAX
        {
            // Keep the unrestricted event as long as restricted ones can go.
            let oldest = usize::from(topic.events.len() > 2 && !topic.events[0].is_restricted());
            topic.events.remove(oldest);
        }
        topic.unconfirmed = true;
        self.bytes = self.bytes + topic.bytes() - before;
        self.storing.put(key, waiting);
        Ok(())
    }

    /// Replaces a topic's events; an empty list removes it. Returns false if a limit is reached; the topic
    /// then keeps its events.
    pub fn replace(&mut self, realm: u32, topic: &str, events: Vec<Kept>, bounds: Bounds) -> bool {
        let key: Key = (realm, topic.into());
        // A local change that is not sent yet wins; it will come back from the control plane.
        if self.storing.is_pending(&key) {
            return true;
        }
        let old_bytes = self.topics.get(&key).map_or(0, Topic::bytes);
        if events.is_empty() {
            self.topics.remove(&key);
            self.bytes -= old_bytes;
            return true;
        }
        let new = Topic { events, unconfirmed: false };
        let (is_new, bytes) = (old_bytes == 0, self.bytes - old_bytes + new.bytes());
        // Events that take no more room than the old ones fit even if a limit was lowered.
        if is_new && self.topics.len() >= bounds.topics || bytes > bounds.bytes.max(self.bytes) {
            // The control plane has later events than these, so it must not get them again.
            if let Some(old) = self.topics.get_mut(&key) {
                old.unconfirmed = false;
            }
            return false;
        }
        self.bytes = bytes;
        self.topics.insert(key, new);
        true
    }

    /// Starts sending the control plane again what it may have missed.
    pub fn resend_unconfirmed(&mut self) {
        self.storing.resend();
        self.resend_from = Some(Bound::Unbounded);
    }

    /// Queues unconfirmed topics among the next `topics` ones.
    fn queue_unconfirmed(&mut self, topics: usize) {
        let Some(from) = self.resend_from.take() else { return };
        let mut last = None;
        for (key, topic) in self.topics.range((from, Bound::Unbounded)).take(topics) {
            last = Some(key);
            if topic.unconfirmed {
                self.storing.put(key.clone(), None);
            }
        }
        self.resend_from = last.cloned().map(Bound::Excluded);
    }

    /// Whether updates from the control plane, or unconfirmed topics, remain for later turns.
    pub fn has_arrivals(&self) -> bool {
        !self.arrivals.is_empty() || self.resend_from.is_some()
    }

    pub fn forget(&mut self, realm: u32) {
        let of_realm = (realm, Box::from(""))..(realm + 1, Box::from(""));
        let keys: Vec<Key> = self.topics.range(of_realm).map(|(key, _)| key.clone()).collect();
        for key in keys {
            if let Some(topic) = self.topics.remove(&key) {
                self.bytes -= topic.bytes();
            }
            self.storing.forget(&key);
        }
    }

    /// Iterates over candidate topics after `after`, in order. Each comes with the most recent event that
    /// `who` may get, if the topic matches.
    pub fn matching<'a>(
        &'a self,
        (realm, policy, uri): (u32, Match, &'a str),
        after: Option<&str>,
        who: &'a Recipient<'a>,
        now: Instant,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Kept>)> {
        // The common prefix of all matching topics.
        let literal = literal_head(policy, uri);
        let first = match after {
            Some(after) => Bound::Excluded((realm, Box::from(after))),
            None => Bound::Included((realm, Box::from(literal))),
        };
        self.topics
            .range((first, Bound::Unbounded))
            .take_while(move |((of, topic), _)| *of == realm && topic.starts_with(literal))
            .take_while(move |((_, topic), _)| policy != Match::Exact || **topic == *uri)
            .map(move |((_, topic), held)| {
                let is_match = policy != Match::Wildcard || matches(uri, policy, topic);
                let mut events = held.events.iter().rev().filter(|kept| is_match && kept.is_live(now));
                (&**topic, events.find(|kept| kept.admits(who)))
            })
    }

    pub fn next_update(&mut self, now: Instant) -> Option<TopicUpdate> {
        loop {
            // Topics that are gone have expired, or their realm was removed.
            let (key, waiting) = self.storing.next()?;
            if let Some(topic) = self.topics.get(&key) {
                let (events, ttl_ms) = (pack(&topic.events, now), ttl_ms(&topic.events, now));
                let number = self.storing.add_request(&key, waiting);
                return Some(TopicUpdate { realm: key.0, topic: key.1, events, ttl_ms, number });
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
            let before = topic.bytes();
            topic.events.retain(|kept| kept.is_live(now));
            if topic.events.is_empty() {
                self.topics.remove(&key);
                self.bytes -= before;
            } else {
                self.bytes = self.bytes + topic.bytes() - before;
            }
        }
    }
}

/// Packed event: `publication u64 │ except u64 │ ttl_ms u64 │ serializer u8 │ 3 × length u32 │ extra │ args │
/// kwargs`, where the length `ABSENT` stands for a missing part. Packed topic: `count u8 │ events`.
const HEAD_BYTES: usize = 8 * 3 + 1 + 3 * 4;
const PACK_BYTES: usize = 1;
const ABSENT: u32 = u32::MAX;

fn remaining_ms(until: Option<Instant>, now: Instant) -> u64 {
    until.map_or(0, |until| (until.saturating_duration_since(now).as_millis() as u64).max(1))
}

fn ttl_ms(events: &[Kept], now: Instant) -> u64 {
    let each = || events.iter().map(|kept| remaining_ms(kept.until, now));
    if each().any(|ttl| ttl == 0) { 0 } else { each().max().unwrap_or(0) }
}

fn pack(events: &[Kept], now: Instant) -> Vec<u8> {
    let mut out = vec![events.len() as u8];
    for kept in events {
        for number in [kept.publication, kept.except, remaining_ms(kept.until, now)] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.push(kept.serializer.index() as u8);
        let parts = [Some(&*kept.extra), kept.args.as_deref(), kept.kwargs.as_deref()];
        for part in parts {
            out.extend_from_slice(&part.map_or(ABSENT, |part| part.len() as u32).to_le_bytes());
        }
        parts.into_iter().flatten().for_each(|part| out.extend_from_slice(part));
    }
    out
}

/// Unpacks a topic's unexpired events, packed `age_ms` ago on any node; `None` if malformed.
fn unpack(mut from: &[u8], age_ms: u64, now: Instant) -> Option<Vec<Kept>> {
    fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
        let (taken, rest) = from.split_first_chunk::<N>()?;
        *from = rest;
        Some(*taken)
    }
    let from = &mut from;
    let [count] = take(from)?;
    let mut events = Vec::new();
    for _ in 0..count {
        let mut number = || take(from).map(u64::from_le_bytes);
        let (publication, except, ttl) = (number()?, number()?, number()?);
        let [serializer] = take(from)?;
        let mut length = || take(from).map(u32::from_le_bytes);
        let lengths = [length()?, length()?, length()?];
        let mut part = |length: u32| {
            if length == ABSENT {
                return Some(None);
            }
            let (part, rest) = from.split_at_checked(length as usize)?;
            *from = rest;
            Some(Some(Box::<[u8]>::from(part)))
        };
        let (extra, args, kwargs) =
            (part(lengths[0])?.unwrap_or_default(), part(lengths[1])?, part(lengths[2])?);
        Extra::parse(&extra)?;
        let serializer = *Serializer::ALL.get(usize::from(serializer))?;
        let until = match ttl {
            0 => None,
            ttl => match ttl.checked_sub(age_ms).filter(|left| *left > 0) {
                Some(left) => now.checked_add(Duration::from_millis(left)),
                None => continue,
            },
        };
        events.push(Kept { publication, except, until, serializer, extra, args, kwargs });
    }
    from.is_empty().then_some(events)
}

impl Broker {
    /// Sends a publication of this node to the home shard of its topic. Without `ttl` the configured time
    /// applies. `is_awaited`: the publisher waits until the event is stored.
    pub fn retain(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: u32,
        published: &Published<'_>,
        except: u64,
        ttl: Option<Duration>,
        is_awaited: bool,
    ) {
        let ttl = ttl.unwrap_or(cx.core.config.limits.retained_ttl);
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let home = cx.routes.home(realm, RouteKind::Topic, Match::Exact, published.topic);
        if home == cx.core.me {
            return self.retain_here(cx, realm, published, except, ttl_ms, is_awaited.then_some(cx.core.me));
        }
        let realm = cx.routes.realms[realm as usize].id;
        let batch = cx.core.mesh(home);
        let topic = batch.put(published.topic.as_bytes());
        let extra = batch.put(published.extra);
        let payload = batch.put_payload(published.from, published.payload);
        batch.push(Item::Retain {
            realm,
            topic,
            publication: published.publication,
            except,
            ttl_ms,
            is_awaited,
            extra,
            payload,
        });
    }

    /// Retains an event as the home shard. `awaits` is the shard whose publisher waits for the store.
    pub fn retain_here(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: u32,
        published: &Published<'_>,
        except: u64,
        ttl_ms: u64,
        awaits: Option<ShardId>,
    ) {
        let until = (ttl_ms > 0).then(|| cx.core.now.checked_add(Duration::from_millis(ttl_ms))).flatten();
        let kept = Kept::of(published, except, until);
        let (now, bounds) = (cx.core.now, Bounds::of(&cx.core));
        let mut waiting = awaits.map(|shard| Waiting { shard, publication: published.publication });
        if let Some(waiting) = waiting.take_if(|_| !self.retained.storing.has_room()) {
            self.report_stored(cx, waiting, Some("too many events wait for the store"));
        }
        match self.retained.put((realm, published.topic), kept, waiting, now, bounds) {
            Ok(()) => cx.core.metrics.count(Counter::EventsRetained),
            Err(reason) => {
                cx.core.metrics.count(Counter::RetainedRefused);
                waiting.into_iter().for_each(|waiting| self.report_stored(cx, waiting, Some(reason)));
            }
        }
    }

    pub fn take_retained(&mut self, cx: &mut Context<impl Clients>, topics: Arc<[RetainedTopic]>) {
        self.retained.arrivals.push_back((topics, 0));
        self.take_arrivals(cx);
    }

    /// Applies updates from the control plane, then looks for unconfirmed topics, within the budget.
    pub fn take_arrivals(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.core.budget.is_spent()
            && let Some((topics, taken)) = self.retained.arrivals.pop_front()
        {
            let Some(topic) = topics.get(taken) else { continue };
            cx.core.budget.spend(TAKE_NS + topic.bytes.len());
            self.take_topic(cx, topic);
            self.retained.arrivals.push_front((topics, taken + 1));
        }
        if !cx.core.budget.is_spent() && self.retained.resend_from.is_some() {
            let steps = cx.core.budget.steps(LOOK_NS);
            self.retained.queue_unconfirmed(steps);
            cx.core.budget.spend(steps * LOOK_NS);
        }
    }

    fn take_topic(&mut self, cx: &mut Context<impl Clients>, topic: &RetainedTopic) {
        let realm = cx.routes.realm_of(topic.realm);
        if cx.routes.home(realm, RouteKind::Topic, Match::Exact, &topic.topic) != cx.core.me {
            return;
        }
        let events = match topic.bytes.is_empty() {
            true => Some(Vec::new()),
            false => unpack(&topic.bytes, topic.age_ms, cx.core.now),
        };
        let bounds = Bounds::of(&cx.core);
        if !events.is_some_and(|events| self.retained.replace(realm, &topic.topic, events, bounds)) {
            cx.core.metrics.count(Counter::RetainedRefused);
        }
    }

    pub fn next_retained_update(&mut self, cx: &Context<impl Clients>) -> Option<FeedUp> {
        let TopicUpdate { realm, topic, events, ttl_ms, number } = self.retained.next_update(cx.core.now)?;
        let realm: RealmId = cx.routes.realms[realm as usize].id;
        let topic = RetainedTopic { realm, topic: topic.into(), age_ms: 0, bytes: events };
        Some(FeedUp::Retain { shard: cx.core.me, number, topic, ttl_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const BOUNDS: Bounds = Bounds { topics: 100, bytes: 1 << 20, event_bytes: 1 << 16 };
    const ANYBODY: Recipient<'static> = Recipient { session: 5, authid: "5", authrole: "anonymous" };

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

    fn put(retained: &mut Retained, topic: (u32, &str), kept: Kept, now: Instant, bounds: Bounds) -> bool {
        retained.put(topic, kept, None, now, bounds).is_ok()
    }

    fn found(
        retained: &Retained,
        policy: Match,
        uri: &str,
        who: &Recipient<'_>,
        now: Instant,
    ) -> Vec<(String, u64)> {
        let found = retained.matching((1, policy, uri), None, who, now);
        found.filter_map(|(topic, kept)| Some((topic.to_owned(), kept?.publication))).collect()
    }

    #[test]
    fn subscribers_get_the_latest_event_that_admits_them() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        let get = |retained: &Retained, session| {
            let who = Recipient { session, ..ANYBODY };
            found(retained, Match::Exact, "a.b", &who, now).first().map(|(_, publication)| *publication)
        };
        put(&mut retained, (1, "a.b"), kept(1, Some(7)), now, BOUNDS);
        assert_eq!((get(&retained, 7), get(&retained, 5)), (Some(1), None));
        put(&mut retained, (1, "a.b"), kept(2, None), now, BOUNDS);
        put(&mut retained, (1, "a.b"), kept(3, Some(7)), now, BOUNDS);
        assert_eq!((get(&retained, 7), get(&retained, 5)), (Some(3), Some(2)));
        for publication in 10..30 {
            put(&mut retained, (1, "a.b"), kept(publication, Some(8)), now, BOUNDS);
        }
        assert_eq!(
            (get(&retained, 8), get(&retained, 5)),
            (Some(29), Some(2)),
            "the unrestricted event stays"
        );
        put(&mut retained, (1, "a.b"), Kept { except: 5, ..kept(40, None) }, now, BOUNDS);
        assert_eq!((get(&retained, 8), get(&retained, 5)), (Some(40), None), "its publisher is excluded");
    }

    #[test]
    fn topics_are_found_by_every_policy() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        for (publication, topic) in (1..).zip(["a.b", "a.b.c", "a.x.c", "ab.b.c", "b"]) {
            put(&mut retained, (1, topic), kept(publication, None), now, BOUNDS);
        }
        put(&mut retained, (2, "a.b"), kept(9, None), now, BOUNDS);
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
        retained.forget(1);
        assert_eq!((retained.len(), retained.bytes() > 0), (1, true));
        retained.forget(2);
        assert_eq!((retained.len(), retained.bytes()), (0, 0));
    }

    #[test]
    fn retained_events_are_limited_and_expire() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        let few = Bounds { topics: 2, bytes: 2_000, event_bytes: 3 };
        assert!(
            put(&mut retained, (1, "a"), kept(1, None), now, few)
                && put(&mut retained, (1, "b"), kept(2, None), now, few)
        );
        assert!(!put(&mut retained, (1, "c"), kept(3, None), now, few), "a third topic");
        assert!(put(&mut retained, (1, "b"), kept(4, None), now, few), "no new topic");
        let long = Kept { args: Some(Box::from(&b"[10]"[..])), ..kept(5, None) };
        assert!(!put(&mut retained, (1, "a"), long, now, few), "too long");
        let until = Some(now + Duration::from_secs(1));
        put(&mut retained, (1, "a"), Kept { until, ..kept(6, None) }, now, few);
        let later = now + Duration::from_secs(1);
        assert_eq!(found(&retained, Match::Exact, "a", &ANYBODY, later), []);
        assert!(put(&mut retained, (1, "b"), kept(7, None), later, few));
        assert_eq!(retained.len(), 1, "the expired topic is removed");
    }

    #[test]
    fn cluster_updates_replace_events_without_pending_changes() {
        let (mut here, mut there, now) = (Retained::default(), Retained::default(), Instant::now());
        put(&mut here, (1, "a"), kept(1, None), now, BOUNDS);
        let TopicUpdate { realm, topic, events: bytes, ttl_ms, number } = here.next_update(now).unwrap();
        assert_eq!((realm, &*topic, ttl_ms, number), (1, "a", 0, 0));
        assert!(there.replace(1, "a", unpack(&bytes, 50, now).unwrap(), BOUNDS));
        assert_eq!(found(&there, Match::Exact, "a", &ANYBODY, now), [("a".to_owned(), 1)]);
        put(&mut there, (1, "a"), kept(2, None), now, BOUNDS);
        there.replace(1, "a", unpack(&bytes, 50, now).unwrap(), BOUNDS);
        assert_eq!(found(&there, Match::Exact, "a", &ANYBODY, now), [("a".to_owned(), 2)], "pending");
        assert!(there.next_update(now).is_some() && there.next_update(now).is_none());
        there.resend_unconfirmed();
        assert!(there.has_arrivals() && there.next_update(now).is_none());
        there.queue_unconfirmed(1);
        assert!(there.next_update(now).is_some(), "it is unconfirmed");
        there.replace(1, "a", Vec::new(), BOUNDS);
        assert_eq!((there.len(), there.bytes()), (0, 0));
    }

    #[test]
    fn a_topic_keeps_its_events_if_later_ones_do_not_fit() {
        let (mut retained, now) = (Retained::default(), Instant::now());
        assert!(retained.replace(1, "a", vec![kept(1, None)], BOUNDS));
        let full = Bounds { topics: 1, bytes: retained.bytes(), ..BOUNDS };
        assert!(!retained.replace(1, "a", vec![kept(2, None), kept(3, Some(7))], full));
        assert!(!retained.replace(1, "b", vec![kept(4, None)], full), "a second topic");
        assert_eq!(found(&retained, Match::Prefix, "", &ANYBODY, now), [("a".to_owned(), 1)]);
        assert!(retained.replace(1, "a", vec![kept(5, None)], Bounds { topics: 0, bytes: 0, ..BOUNDS }));
        assert_eq!(
            (found(&retained, Match::Exact, "a", &ANYBODY, now).len(), retained.bytes()),
            (1, full.bytes)
        );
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
            let packed = pack(&events, now);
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
