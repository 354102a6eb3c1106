//! Replays retained events to a new subscription, ahead of its live ones (WAMP, advanced profile, "Event
//! Retention"; MQTT 5, 3.3.1.3).
//!
//! ```text
//! the client has room ─▶ a round of pages from the home shards ─▶ no page is left ─▶ in a cluster: linger
//!          ▲──────────────────────────┘
//! ```
//! A subscriber with options gets each page as it arrives, and its live messages wait in its connection. Its
//! subscription is confirmed after the first round, so a few retained messages follow the confirmation at
//! once. For any other subscriber the broker keeps the order itself: see [`order`].
//!
//! Other nodes lag, so a finished replay lingers and takes [`late`] values.
//!
//! Invariants: a session has at most one request under way, for the first subscription in its queue. A
//! topic's value is not replayed once the subscriber has a newer one.

mod late;
mod order;
mod search;

use crate::broker::gather::Gathered;
use crate::broker::kept::Kept;
use crate::broker::{Broker, Table};
use crate::context::{Clients, Context, Tell};
use crate::mesh::{Item, Owner, ReplayId, RetainedItem};
use crate::values::Published;
use crate::values::delivery::{Delivery, Receiver, Source};
use base::deadlines::Deadlines;
use base::ids::{Match, RouteKind, ShardId, ShardSet};
use identity::Slot;
use late::{LATE_TIME, Late};
use order::Held;
use search::{Search, ask_home};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::time::Instant;

/// The index of a topic, and the slot of a subscriber.
type Key = (u32, Slot);

#[derive(Debug, Default)]
pub(super) struct Replays {
    all: BTreeMap<Key, Replay>,
    queues: BTreeMap<Slot, PageQueue>,
    /// Sessions that waited for room and have been sent some of their queue.
    drained: Vec<Slot>,
    /// Finished replays, by the time until which they linger.
    lingering: Deadlines<Key>,
    late: VecDeque<Late>,
    /// Size of all `seen` sets.
    seen: usize,
    /// Memory of the live events that are held for all sessions.
    held_bytes: usize,
    /// As a home shard: the pages that subscribers have asked for.
    searches: VecDeque<Search>,
    /// As a home shard: until when subscribers may wait for late values.
    asked_until: Option<Instant>,
    gathered: Gathered,
}

/// The progress of one subscription.
#[derive(Debug, Default)]
struct Replay {
    /// Tells it from an earlier replay with the same key.
    number: u64,
    /// Names the latest request for a page; 0 before the first.
    token: u64,
    /// The home shards with pages left, and the last topic checked on the first of them.
    missing: ShardSet,
    after: Box<str>,
    /// The SUBSCRIBE to confirm.
    request: Option<u64>,
    seen: BTreeSet<Seen>,
    /// Set once it has finished: until when it lingers.
    until: Option<Instant>,
    /// `None` for a subscriber with options.
    held: Option<Held>,
}

/// Marks a retained event as outdated or already delivered, so the replay skips it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Seen {
    /// A newer value on the topic with this hash.
    Topic(u64),
    /// A publication that was replayed, or is held as a live event.
    Publication(u64),
    /// A publication that it got as a late value.
    Late(u64),
}

impl Seen {
    fn topic(cx: &Context<impl Clients>, topic: &str) -> Self {
        Self::Topic(cx.env.hasher.hash_one(topic))
    }
}

/// The subscriptions of a session that lack pages.
#[derive(Debug, Default)]
struct PageQueue {
    /// By the numbers of their replays, which is the order of arrival.
    topics: BTreeMap<u64, u32>,
    is_asking: bool,
    awaits_room: bool,
    /// Bytes found since the client last had room.
    round_bytes: usize,
    /// Another shard has found events in this round, so older live ones may still be on their way.
    needs_sync: bool,
    /// Shards that have yet to answer [`RetainedItem::Sync`].
    syncing: ShardSet,
}

impl Replays {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn len(&self) -> usize {
        self.all.len() + self.queues.len() + self.seen + self.held_bytes
    }

    /// Starts the replay for a subscriber of the topic at `index`, and confirms `request` after one round.
    pub(super) fn begin_replay(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        key @ (index, slot): Key,
        request: Option<u64>,
    ) {
        let topic = &table.topics[index as usize];
        let missing = match topic.policy {
            Match::Exact => {
                ShardSet::one(cx.routes.home(topic.realm, RouteKind::Topic, Match::Exact, &topic.uri))
            }
            Match::Prefix | Match::Wildcard => cx.env.others().with(cx.env.me),
        };
        // A repeated SUBSCRIBE keeps the live events that are held for the earlier one.
        let earlier = self.all.get_mut(&key).and_then(|replay| replay.held.as_mut()).map(Held::take_live);
        self.end_replay(cx, table, key);
        let held = table.wanted(slot, index).is_none().then(|| earlier.unwrap_or_default());
        let seen: BTreeSet<_> = held.iter().flat_map(Held::live_ids).map(Seen::Publication).collect();
        match held {
            Some(_) => table.topics[index as usize].holding += 1,
            None => cx.clients.expect_pages(&mut cx.env, slot, true),
        }
        self.seen += seen.len();
        let number = cx.env.token();
        self.all.insert(key, Replay { number, missing, request, seen, held, ..Replay::default() });
        self.queues.entry(slot).or_default().topics.insert(number, index);
        self.resume_pages(cx, table, slot);
        if self.all.get(&key).is_some_and(|replay| replay.token == 0) {
            self.confirm(cx, table, key);
        }
    }

    /// The replay that waits for the answers to a request.
    fn asking(&mut self, table: &mut Table, id: ReplayId) -> Option<(Key, &mut Replay)> {
        let key = (table.subscriber_of(id.owner)?.subscriptions.get(&id.subscription)?.topic, id.owner.slot);
        Some((key, self.all.get_mut(&key).filter(|replay| replay.token == id.token)?))
    }

    /// Takes an event that a home shard has found.
    fn take_found(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        (id, home): (ReplayId, ShardId),
        found: &Published<'_>,
    ) {
        let Some((key, replay)) = self.asking(table, id) else { return };
        let Published { topic, from, payload, .. } = *found;
        let is_held = replay.held.as_mut().map(|held| held.add_found(found)).is_some();
        if let Some(queue) = self.queues.get_mut(&key.1) {
            queue.round_bytes += MESSAGE_BYTES + payload.bytes_len();
            queue.needs_sync |= is_held && home != cx.env.me;
        }
        if is_held {
            return;
        }
        // An event can be retained without payload, but a retained message is never empty.
        let space = cx.routes.realms[table.topics[key.0 as usize].realm].rules.space();
        if payload.bytes_len() > EMPTY_BYTES_MAX
            || space.format(topic).bytes(from, payload, &mut Vec::new()).is_none_or(|bytes| !bytes.is_empty())
        {
            self.send_retained(cx, table, key, found, Seen::Publication);
        }
    }

    /// A shard has answered a request. `after` is the last topic that it checked, if a page follows.
    fn shard_answered(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        (id, shard): (ReplayId, ShardId),
        after: &str,
    ) {
        let slot = id.owner.slot;
        let Some(queue) = table.subscriber_of(id.owner).and(self.queues.get(&slot)) else { return };
        let (is_page, is_round_full) = (queue.syncing.is_empty(), queue.round_bytes >= ROUND_BYTES);
        if is_page && let Some((key, replay)) = self.asking(table, id) {
            replay.after = after.into();
            if after.is_empty() {
                replay.missing = replay.missing.without(shard);
            }
            if !replay.missing.is_empty() && after.is_empty() && !is_round_full {
                return self.ask_page(cx, table, key);
            }
            self.confirm(cx, table, key);
        }
        let Some(queue) = self.queues.get_mut(&slot) else { return };
        queue.syncing = queue.syncing.without(shard);
        if std::mem::take(&mut queue.needs_sync) {
            queue.syncing = cx.env.others();
            for shard in queue.syncing.iter() {
                cx.env.mesh(shard).push(Item::Retained(RetainedItem::Sync { id }));
            }
        }
        queue.is_asking = !queue.syncing.is_empty();
        self.resume_pages(cx, table, slot);
    }

    /// Goes on with the replays of a session as far as it has room.
    fn resume_pages(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, slot: Slot) {
        while let Some(queue) = self.queues.get_mut(&slot).filter(|it| !it.is_asking) {
            let Some(&index) = queue.topics.values().next() else {
                self.queues.remove(&slot);
                return cx.clients.expect_pages(&mut cx.env, slot, false);
            };
            let key = (index, slot);
            let replay = self.all.get_mut(&key).expect("a queue lists only running replays");
            if replay.missing.is_empty() && replay.held.as_ref().is_none_or(|held| !held.has_found()) {
                queue.topics.pop_first();
                self.finish_replay(cx, table, key);
            } else if !cx.clients.has_room(&cx.env, slot) {
                queue.awaits_room = replay.held.is_some();
                return;
            } else if let Some((topic, kept)) = replay.held.as_mut().and_then(Held::next_found) {
                self.send_retained(cx, table, key, &kept.published(&topic), Seen::Publication);
            } else {
                (queue.is_asking, queue.round_bytes) = (true, 0);
                self.ask_page(cx, table, key);
            }
        }
    }

    fn ask_page(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key @ (index, slot): Key) {
        let Some(replay) = self.all.get_mut(&key) else { return };
        let Some(home) = replay.missing.iter().next() else { return };
        replay.token = cx.env.token();
        let owner = Owner { shard: cx.env.me, slot, session: table.subscriber(slot).session };
        let id = ReplayId { owner, subscription: table.topics[index as usize].id, token: replay.token };
        self.searches.extend(ask_home(cx, table, home, (id, index), &replay.after));
    }

    fn confirm(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key @ (index, slot): Key) {
        if let Some(request) = self.all.get_mut(&key).and_then(|replay| replay.request.take()) {
            cx.tell(slot, Tell::Subscribed { request, subscription: table.topics[index as usize].id });
        }
    }

    fn finish_replay(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key: Key) {
        self.release_live(cx, table, key);
        match self.all.get_mut(&key) {
            Some(replay) if !cx.env.nodes.live().is_empty() => {
                self.lingering.insert(*replay.until.insert(cx.env.now + LATE_TIME), key);
            }
            _ => _ = self.remove_replay(table, key),
        }
    }

    /// Stops the replay of a subscription, and drops the events that are held for it.
    pub(super) fn end_replay(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key: Key) {
        self.confirm(cx, table, key);
        if let Some(number) = self.remove_replay(table, key)
            && let Some(queue) = self.queues.get_mut(&key.1)
        {
            queue.topics.remove(&number);
            self.resume_pages(cx, table, key.1);
        }
    }

    /// Forgets the pages that a session which has ended has not read.
    pub(super) fn cancel_pages(&mut self, table: &mut Table, slot: Slot) {
        for index in self.queues.remove(&slot).into_iter().flat_map(|queue| queue.topics.into_values()) {
            self.remove_replay(table, (index, slot));
        }
    }

    /// Returns the number of the replay, if there was one.
    fn remove_replay(&mut self, table: &mut Table, key @ (index, slot): Key) -> Option<u64> {
        let replay = self.all.remove(&key)?;
        self.lingering.reschedule(key, replay.until, None);
        self.seen -= replay.seen.len();
        if let Some(held) = replay.held {
            table.topics[index as usize].holding -= 1;
            table.subscriber(slot).held_bytes -= held.live_bytes();
            self.held_bytes -= held.live_bytes();
        }
        Some(replay.number)
    }

    /// Notes that the subscribers with options of a topic get a live message that is retained too.
    #[cold]
    pub(super) fn note_renewed(&mut self, cx: &Context<impl Clients>, index: u32, topic: &str) {
        let seen = Seen::topic(cx, topic);
        for (_, replay) in self.all.range_mut((index, Slot(0))..=(index, Slot::NONE)) {
            self.seen +=
                usize::from(replay.held.is_none() && self.seen < SEEN_MAX && replay.seen.insert(seen));
        }
    }

    /// Sends a retained event, unless the subscriber has it or a newer one.
    fn send_retained(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        key @ (index, slot): Key,
        found: &Published<'_>,
        seen_as: fn(u64) -> Seen,
    ) {
        let Some(replay) = self.all.get_mut(&key).filter(|replay| replay.lacks(cx, found)) else { return };
        if replay.held.is_some() {
            // Only the live copy from another node can still follow.
            let may_follow = !cx.env.nodes.live().is_empty() && self.seen < SEEN_MAX / 2;
            self.seen += usize::from(may_follow && replay.seen.insert(seen_as(found.publication)));
            order::send_event(cx, table, key, found, true);
        } else if table.may_get(cx, slot, index, found.topic)
            && let Some(wanted) = table.wanted(slot, index)
        {
            self.gathered.receivers.push(Receiver { slot, wanted });
            let delivery = Delivery { is_deposited: false, source: Source::default(), ..found.delivery() };
            self.gathered.send_event(cx, table.topics[index as usize].realm, found, &delivery, true);
        }
    }
}

impl Replay {
    /// Whether the subscriber has neither this retained event nor a newer one on its topic.
    fn lacks(&self, cx: &Context<impl Clients>, found: &Published<'_>) -> bool {
        let id = found.publication;
        let reasons = [Seen::topic(cx, found.topic), Seen::Publication(id), Seen::Late(id)];
        !reasons.iter().any(|seen| self.seen.contains(seen))
    }
}

impl Broker {
    /// Goes on with the pages of a subscriber with options that has room again.
    pub fn resume_pages(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        self.replays.resume_pages(cx, &mut self.table, slot);
    }

    /// Notes that queued bytes of a session were sent, so its replays may go on.
    #[inline]
    pub fn queue_drained(&mut self, slot: Slot) {
        let Replays { queues, drained, .. } = &mut self.replays;
        if !queues.is_empty() && queues.get_mut(&slot).is_some_and(|it| std::mem::take(&mut it.awaits_room)) {
            drained.push(slot);
        }
    }

    #[inline]
    pub fn has_replays(&self) -> bool {
        !self.replays.searches.is_empty() || !self.replays.drained.is_empty()
    }

    /// Searches and sends pages within the turn's budget.
    pub fn continue_replays(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent() {
            if let Some(search) = self.replays.searches.pop_front() {
                self.replays.search_page(cx, &mut self.table, &self.retained, search);
            } else if let Some(slot) = self.replays.drained.pop() {
                self.replays.resume_pages(cx, &mut self.table, slot);
            } else {
                break;
            }
        }
    }
}

/// An event with its topic.
type OwnedEvent = (Box<str>, Kept);

/// A round asks no further shard once it has found this much, each message counted with an overhead.
const ROUND_BYTES: usize = 32 << 10;
const MESSAGE_BYTES: usize = 128;
/// Longer arguments are not checked for standing for an empty payload.
const EMPTY_BYTES_MAX: usize = 64;
/// Limit on the `seen` sets of a shard; beyond it a subscriber may get a value twice.
const SEEN_MAX: usize = 1 << 20;
