//! Replays retained events to a new subscription, ahead of its live ones (WAMP, advanced profile, "Event
//! Retention"; MQTT 5, 3.3.1.3).
//!
//! ```text
//! ask the home shards ─▶ found events ─▶ all have answered ─▶ in a cluster: linger ─▶ done
//! ```
//! A subscriber with options has flow control. It reads one page at a time, whenever it has room, and its
//! live messages wait in its connection. Its subscription is confirmed after the first round of pages, so a
//! few retained messages follow the confirmation at once. A topic that a live message retains is skipped.
//!
//! Any other subscriber asks all home shards at once, and the broker holds its events until they have
//! answered. Older live events may then still be on their way from other shards. So every shard answers one
//! more message, which arrives behind them. An event that came both ways is delivered once, as a live one.
//!
//! Other nodes lag, so a finished replay lingers. It drops late live copies of the events that it has
//! replayed. A paged one takes values that were retained before their node knew of the subscription.
//!
//! Invariant: a session has at most one page under way, for the first subscription in its queue.

mod search;

use crate::broker::gather::Gathered;
use crate::broker::kept::Kept;
use crate::broker::retained::Retained;
use crate::broker::{Broker, Table};
use crate::context::{Clients, Context, Tell};
use crate::mesh::{Item, Owner, ReplayId, RetainedItem};
use crate::values::delivery::{Delivery, Receiver, Source};
use crate::values::extra::Extra;
use crate::values::{Event, Published, RealmIndex};
use base::deadlines::Deadlines;
use base::ids::{Match, RouteKind, ShardId, ShardSet};
use identity::Slot;
use model::metrics::Counter;
use search::{Search, ask_home};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

/// The index of a topic, and the slot of a subscriber.
type Key = (u32, Slot);

#[derive(Debug, Default)]
pub(super) struct Replays {
    all: BTreeMap<Key, Replay>,
    queues: BTreeMap<Slot, PageQueue>,
    /// Finished replays, by the time until which they linger.
    lingering: Deadlines<Key>,
    /// Size of the `seen` sets of all paged replays.
    renewed: usize,
    /// As a home shard: the searches that continue in later turns.
    searches: VecDeque<Search>,
    /// As a home shard: until when subscribers may wait for late values.
    asked_until: Option<Instant>,
    gathered: Gathered,
}

/// The progress of one subscription.
#[derive(Debug, Default)]
struct Replay {
    is_paged: bool,
    /// Names the latest request to other shards; 0 before the first.
    token: u64,
    /// Shards that have not finished answering.
    missing: ShardSet,
    /// The client has these already. If paged, the hashes of topics that live messages have retained;
    /// otherwise the ids of replayed publications.
    seen: BTreeSet<u64>,
    /// Set once it has finished: until when it lingers.
    until: Option<Instant>,
    /// If paged: the SUBSCRIBE to confirm, and the last topic checked on the first missing shard.
    request: Option<u64>,
    after: Box<str>,
    /// If not paged: held events with their topics, each marked as retained or live.
    held: Vec<(Box<str>, Kept, bool)>,
    /// Its part of the subscriber's `held_bytes`.
    held_bytes: usize,
    /// Other shards are asked, so all must be synced with once they have answered.
    needs_sync: bool,
}

/// The subscriptions of a session that lack pages.
#[derive(Debug, Default)]
struct PageQueue {
    topics: VecDeque<u32>,
    is_asking: bool,
    /// Bytes sent since the client last had room.
    round_bytes: usize,
}

impl Replays {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn len(&self) -> usize {
        self.all.len() + self.queues.len()
    }

    /// Whether this shard must [pass on](Replays::pass_late) the values that other nodes retain.
    pub fn expects_late(&self, now: Instant) -> bool {
        self.asked_until.is_some_and(|until| now < until)
    }

    /// Starts the replay for a subscriber of the topic at `index`. A paged one confirms `request`.
    pub(super) fn begin_replay(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        retained: &Retained,
        slot: Slot,
        index: u32,
        request: Option<u64>,
    ) {
        self.expire_replays(table, cx.env.now);
        let (key, topic, me) = ((index, slot), &table.topics[index as usize], cx.env.me);
        let missing = match topic.policy {
            Match::Exact => {
                ShardSet::one(cx.routes.home(topic.realm, RouteKind::Topic, Match::Exact, &topic.uri))
            }
            Match::Prefix | Match::Wildcard => cx.env.others().with(me),
        };
        if table.wanted(slot, index).is_some() {
            self.end_replay(cx, table, slot, index);
            self.all.insert(key, Replay { is_paged: true, missing, request, ..Replay::default() });
            self.queues.entry(slot).or_default().topics.push_back(index);
            cx.clients.expect_pages(&mut cx.env, slot, true);
            self.resume_pages(cx, table, slot);
            if self.all.get(&key).is_some_and(|replay| replay.token == 0) {
                self.confirm(cx, table, key);
            }
            return;
        }
        // A repeated SUBSCRIBE keeps the events that are held for the earlier one.
        table.topics[index as usize].holding += u32::from(!self.all.contains_key(&key));
        let replay = self.all.entry(key).or_default();
        self.lingering.reschedule(key, replay.until.take(), None);
        (replay.missing, replay.needs_sync) = (missing, missing != ShardSet::one(me));
        let id = self.next_request(cx, table, key);
        for home in missing.iter() {
            if let Some(search) = ask_home(cx, table, home, (id, index), None) {
                self.run_slice(cx, table, retained, search, true);
            }
        }
    }

    /// Names a new request of a replay, so that answers to earlier ones are ignored.
    fn next_request(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        key @ (index, slot): Key,
    ) -> ReplayId {
        let token = cx.env.token();
        self.all.entry(key).and_modify(|replay| replay.token = token);
        let owner = Owner { shard: cx.env.me, slot, session: table.subscriber(slot).session };
        ReplayId { owner, subscription: table.topics[index as usize].id, token }
    }

    /// The replay that waits for the answers to a request.
    fn asking(&mut self, table: &mut Table, id: ReplayId) -> Option<(Key, &mut Replay)> {
        let key = (table.subscriber_of(id.owner)?.subscriptions.get(&id.subscription)?.topic, id.owner.slot);
        Some((key, self.all.get_mut(&key).filter(|replay| replay.token == id.token)?))
    }

    /// Takes an event that a home shard has found. `is_current`: all earlier events were delivered here.
    fn take_found(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        id: ReplayId,
        found: &Published<'_>,
        is_current: bool,
    ) {
        let Some((key, replay)) = self.asking(table, id) else { return };
        // Held events are older, so it must not overtake them.
        if is_current && replay.held.is_empty() {
            replay.seen.insert(found.publication);
            return send_held(cx, table, key, found, true);
        }
        if !replay.is_paged {
            return self.hold(cx, table, key, found, true);
        }
        let Published { topic, from, payload, .. } = *found;
        self.queues.entry(key.1).and_modify(|it| it.round_bytes += MESSAGE_BYTES + payload.bytes_len());
        // An event can be retained without payload, but a retained message is never empty.
        let space = cx.routes.realms[table.topics[key.0 as usize].realm].rules.space();
        if payload.bytes_len() > EMPTY_BYTES_MAX
            || space.format(topic).bytes(from, payload, &mut Vec::new()).is_none_or(|bytes| !bytes.is_empty())
        {
            self.send_unless_renewed(cx, table, key, found);
        }
    }

    /// A shard has answered a request. `after` is the last topic that it checked, if a page follows.
    fn home_answered(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        id: ReplayId,
        home: ShardId,
        after: &str,
    ) {
        let slot = id.owner.slot;
        if table.subscriber_of(id.owner).is_none() {
            return;
        }
        let round_bytes = self.queues.get(&slot).map_or(0, |queue| queue.round_bytes);
        if let Some((key, replay)) = self.asking(table, id) {
            replay.after = after.into();
            if after.is_empty() {
                replay.missing = replay.missing.without(home);
            }
            if replay.missing.is_empty() && std::mem::take(&mut replay.needs_sync) {
                replay.missing = cx.env.others();
                for shard in replay.missing.iter() {
                    cx.env.mesh(shard).push(Item::Retained(RetainedItem::Sync { id }));
                }
            }
            let (is_finished, is_paged) = (replay.missing.is_empty(), replay.is_paged);
            if is_paged && !is_finished && after.is_empty() && round_bytes < ROUND_BYTES {
                return self.ask_page(cx, table, key);
            }
            self.confirm(cx, table, key);
            if is_finished {
                self.finish_replay(cx, table, key);
            }
        }
        if let Some(queue) = self.queues.get_mut(&slot) {
            queue.is_asking = false;
            self.resume_pages(cx, table, slot);
        }
    }

    /// Delivers the held events, retained ones first. In a cluster the replay then lingers.
    fn finish_replay(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key @ (index, slot): Key) {
        let Some(mut replay) = self.remove_replay(table, key) else { return };
        self.queues.entry(slot).and_modify(|queue| _ = queue.topics.pop_front());
        let (retained, live): (Vec<_>, Vec<_>) = replay.held.drain(..).partition(|(.., retained)| *retained);
        let live_ids: BTreeSet<u64> = live.iter().map(|(_, kept, _)| kept.publication).collect();
        for (topic, kept, _) in retained.iter().filter(|(_, kept, _)| !live_ids.contains(&kept.publication)) {
            send_held(cx, table, key, &kept.published(topic), true);
            replay.seen.insert(kept.publication);
        }
        for (topic, kept, _) in live.iter().filter(|(_, kept, _)| !replay.seen.contains(&kept.publication)) {
            send_held(cx, table, key, &kept.published(topic), false);
        }
        let held_bytes = if replay.is_paged { 0 } else { replay.seen.len() * HELD_EVENT_BYTES };
        let subscriber = table.subscriber(slot);
        let is_useful =
            replay.is_paged || held_bytes > 0 && subscriber.held_bytes + held_bytes <= HELD_BYTES_MAX;
        if is_useful && !cx.env.nodes.live().is_empty() {
            subscriber.held_bytes += held_bytes;
            table.topics[index as usize].holding += u32::from(!replay.is_paged);
            self.renewed += if replay.is_paged { replay.seen.len() } else { 0 };
            let until = cx.env.now + LATE_TIME;
            self.lingering.insert(until, key);
            self.all.insert(key, Replay { until: Some(until), held: Vec::new(), held_bytes, ..replay });
        }
        self.expire_replays(table, cx.env.now);
    }

    /// Stops the replay of a subscription, and drops the events that are held for it.
    pub(super) fn end_replay(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        slot: Slot,
        index: u32,
    ) {
        self.confirm(cx, table, (index, slot));
        if self.remove_replay(table, (index, slot)).is_some()
            && let Some(queue) = self.queues.get_mut(&slot)
        {
            queue.topics.retain(|other| *other != index);
            if queue.topics.is_empty() {
                self.resume_pages(cx, table, slot);
            }
        }
    }

    /// Forgets the pages that a session which has ended has not read.
    pub(super) fn cancel_pages(&mut self, table: &mut Table, slot: Slot) {
        for index in self.queues.remove(&slot).into_iter().flat_map(|queue| queue.topics) {
            self.remove_replay(table, (index, slot));
        }
    }

    fn remove_replay(&mut self, table: &mut Table, key @ (index, slot): Key) -> Option<Replay> {
        let replay = self.all.remove(&key)?;
        self.lingering.reschedule(key, replay.until, None);
        if replay.is_paged {
            self.renewed -= replay.seen.len();
        } else {
            table.topics[index as usize].holding -= 1;
            table.subscriber(slot).held_bytes -= replay.held_bytes;
        }
        Some(replay)
    }

    fn expire_replays(&mut self, table: &mut Table, now: Instant) {
        for _ in 0..EXPIRED_MAX {
            let Some((key, ())) = self.lingering.pop_due(now) else { break };
            self.remove_replay(table, key);
        }
    }

    /// Begins the next round of pages if the client has room.
    pub fn resume_pages(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, slot: Slot) {
        let Some(queue) = self.queues.get_mut(&slot).filter(|it| !it.is_asking) else { return };
        let Some(&index) = queue.topics.front() else {
            self.queues.remove(&slot);
            return cx.clients.expect_pages(&mut cx.env, slot, false);
        };
        if cx.clients.has_room(slot) {
            (queue.is_asking, queue.round_bytes) = (true, 0);
            self.ask_page(cx, table, (index, slot));
        }
    }

    fn ask_page(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key: Key) {
        let next = self.all.get(&key).and_then(|it| Some((it.missing.iter().next()?, it.after.clone())));
        if let Some((home, after)) = next {
            let id = self.next_request(cx, table, key);
            self.searches.extend(ask_home(cx, table, home, (id, key.0), Some(&after)));
        }
    }

    fn confirm(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key @ (index, slot): Key) {
        if let Some(request) = self.all.get_mut(&key).and_then(|replay| replay.request.take()) {
            cx.tell(slot, Tell::Subscribed { request, subscription: table.topics[index as usize].id });
        }
    }

    /// Holds a live event back if the subscriber still waits for retained ones, or drops it if it was among
    /// them. Returns false if it is to be delivered now.
    #[cold]
    pub(super) fn hold_back(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        key: Key,
        live: &Published<'_>,
    ) -> bool {
        let Some(replay) = self.all.get(&key).filter(|replay| !replay.is_paged) else { return false };
        match replay.until {
            None => self.hold(cx, table, key, live, false),
            Some(until) if until > cx.env.now => return replay.seen.contains(&live.publication),
            Some(_) => _ = self.remove_replay(table, key),
        }
        self.all.contains_key(&key)
    }

    fn hold(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        key: Key,
        event: &Published<'_>,
        retained: bool,
    ) {
        let bytes = HELD_EVENT_BYTES + event.topic.len() + event.extra.len() + event.payload.bytes_len();
        match table.subscribers.get_mut(key.1).zip(self.all.get_mut(&key)) {
            Some((subscriber, replay)) if subscriber.held_bytes + bytes <= HELD_BYTES_MAX => {
                replay.held.push((event.topic.into(), Kept::of(event, 0, None), retained));
                replay.held_bytes += bytes;
                subscriber.held_bytes += bytes;
            }
            _ => {
                cx.env.metrics.count(Counter::DroppedSlow);
                cx.tell(key.1, Tell::Missed(1));
            }
        }
    }

    /// Notes that the subscribers of a topic get a live message that is retained too.
    #[cold]
    pub(super) fn note_renewed(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        index: u32,
        topic: &str,
    ) {
        self.expire_replays(table, cx.env.now);
        let (Replays { all, renewed, .. }, hash) = (self, cx.env.hasher.hash_one(topic));
        for (_, replay) in all.range_mut((index, Slot(0))..=(index, Slot::NONE)) {
            *renewed += usize::from(replay.is_paged && *renewed < RENEWED_MAX && replay.seen.insert(hash));
        }
    }

    /// Sends a late value to the paged replays that are past its topic.
    fn take_late(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        (realm, home): (RealmIndex, ShardId),
        late: &Published<'_>,
    ) {
        if Extra::parse(late.extra).is_none_or(|extra| extra.is_restricted()) {
            return;
        }
        let lacks = |replay: &Replay| {
            let is_past = replay.missing.iter().next() == Some(home) && *late.topic <= *replay.after;
            let is_open = replay.is_paged && replay.until.is_none_or(|until| cx.env.now < until);
            is_open && (is_past || !replay.missing.contains(home))
        };
        let mut lacking = Vec::new();
        cx.routes.realms[realm].topics.for_each_match(late.topic, |_, _, &index| {
            let replays = self.all.range((index, Slot(0))..=(index, Slot::NONE));
            lacking.extend(replays.filter(|(_, replay)| lacks(replay)).map(|(key, _)| *key));
        });
        lacking.into_iter().for_each(|key| self.send_unless_renewed(cx, table, key, late));
    }

    fn send_unless_renewed(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        key @ (index, slot): Key,
        found: &Published<'_>,
    ) {
        let hash = cx.env.hasher.hash_one(found.topic);
        if self.all.get(&key).is_some_and(|replay| !replay.seen.contains(&hash))
            && table.may_get(cx, slot, index, found.topic)
            && let Some(wanted) = table.wanted(slot, index)
        {
            self.gathered.receivers.push(Receiver { slot, wanted });
            let delivery = Delivery { is_deposited: false, source: Source::default(), ..found.delivery() };
            self.gathered.send_event(cx, table.topics[index as usize].realm, found, &delivery, true);
        }
    }
}

impl Broker {
    /// Goes on with the pages of a client that has room again.
    pub fn resume_pages(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        self.replays.resume_pages(cx, &mut self.table, slot);
    }

    #[inline]
    pub fn has_searches(&self) -> bool {
        !self.replays.searches.is_empty()
    }

    /// Continues queued searches within the turn's budget.
    pub fn continue_searches(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent()
            && let Some(search) = self.replays.searches.pop_front()
        {
            self.replays.run_slice(cx, &mut self.table, &self.retained, search, false);
        }
    }
}

fn send_held(
    cx: &mut Context<impl Clients>,
    table: &Table,
    (index, slot): Key,
    held: &Published<'_>,
    retained: bool,
) {
    let Published { topic: uri, publication, extra, from, payload, .. } = *held;
    if table.may_get(cx, slot, index, uri)
        && let Some(extra) = &Extra::parse(extra)
    {
        let topic = &table.topics[index as usize];
        let (subscription, topic) = (topic.id, (topic.policy != Match::Exact).then_some(uri));
        let extra = Some(extra);
        let event = Event { subscription, publication, topic, extra, retained, from, payload, encoded: None };
        cx.clients.event(&mut cx.env, &event, &[slot], Slot::NONE);
    }
}

/// Limit on the bytes held back for one session; further events are dropped.
const HELD_BYTES_MAX: usize = 1 << 23;
/// Memory of a held event besides its bytes.
const HELD_EVENT_BYTES: usize = 64;
/// A round asks no further shard once it has sent this much, each message counted with an overhead.
const ROUND_BYTES: usize = 32 << 10;
const MESSAGE_BYTES: usize = 128;
/// Longer arguments are not checked for standing for an empty payload.
const EMPTY_BYTES_MAX: usize = 64;
/// How long a publication of another node may take to arrive, even through both stores.
const LATE_TIME: Duration = Duration::from_secs(10);
/// Limit on the renewed topics of a shard; beyond it a subscriber may get a value twice.
const RENEWED_MAX: usize = 1 << 20;
/// Most lingering replays that are dropped in one step.
const EXPIRED_MAX: usize = 64;
