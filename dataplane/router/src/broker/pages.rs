//! Delivery of retained messages to new subscriptions with options: all of them, at the client's pace.
//!
//! ```text
//! ask a home shard ─▶ a page ─▶ its next page, or the next shard ─▶ done ─▶ in a cluster: late values
//!        ▲── the client has room ──┘
//! ```
//! The subscription is confirmed after the first round, so a few retained messages follow SUBACK at once.
//! Live messages wait in the client's backlog for the last page; a topic that they retain anew is skipped.
//!
//! A value that another node retained just before it learnt of the subscription is neither live nor stored
//! here yet. So for a while home shards pass on such late values, and the subscriber ends with the last one.
//!
//! Invariant: a client has at most one page under way, for the first subscription in its line.

use crate::broker::Broker;
use crate::broker::kept::Recipient;
use crate::broker::scans::{ReplayId, Scan};
use crate::context::{Clients, Context, Tell};
use crate::mesh::{Item, Owner};
use crate::values::delivery::{Delivery, Receiver, Source};
use crate::values::extra::Extra;
use crate::values::{Published, RealmIndex};
use base::deadlines::Deadlines;
use base::ids::{Match, RouteKind, ShardId, ShardSet};
use identity::Slot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Pages {
    /// By topic index and slot.
    readers: BTreeMap<(u32, Slot), Reader>,
    /// By slot.
    lines: BTreeMap<Slot, Line>,
    /// Readers that only wait for late values, by the end of that time.
    lingering: Deadlines<(u32, Slot)>,
    /// Size of all `renewed` sets.
    renewed: usize,
    /// As a home shard: until when subscribers may wait for late values.
    asked_until: Option<Instant>,
}

/// The progress of one subscription.
#[derive(Debug, Default)]
struct Reader {
    /// Names the page that it waits for.
    token: u64,
    /// The request to confirm.
    request: Option<u64>,
    /// Shards that are not read to their end, and the last topic checked on the first of them.
    homes: ShardSet,
    after: Box<str>,
    /// Hashes of topics whose retained message came as a live one.
    renewed: BTreeSet<u64>,
    until: Option<Instant>,
}

/// The subscriptions of a client that lack pages.
#[derive(Debug, Default)]
struct Line {
    topics: VecDeque<u32>,
    is_asking: bool,
    /// Bytes sent since the client last had room.
    round_bytes: usize,
}

impl Pages {
    pub fn is_empty(&self) -> bool {
        self.readers.is_empty()
    }

    fn remove(&mut self, index: u32, slot: Slot) -> Option<Reader> {
        let reader = self.readers.remove(&(index, slot))?;
        self.renewed -= reader.renewed.len();
        if let Some(until) = reader.until {
            self.lingering.remove(until, (index, slot));
        }
        Some(reader)
    }

    fn expire(&mut self, now: Instant) {
        for _ in 0..EXPIRED_MAX {
            let Some(&(index, slot)) = self.lingering.peek_due(now) else {
                break;
            };
            self.remove(index, slot);
        }
    }
}

impl Broker {
    /// Starts to send the retained messages of a subscription, and confirms `request`.
    pub(super) fn begin_pages(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        index: u32,
        request: Option<u64>,
    ) {
        self.pages.expire(cx.env.now);
        self.end_pages(cx, slot, index);
        let topic = &self.topics[index as usize];
        let homes = match topic.policy {
            Match::Exact => {
                ShardSet::EMPTY.with(cx.routes.home(topic.realm, RouteKind::Topic, Match::Exact, &topic.uri))
            }
            Match::Prefix | Match::Wildcard => cx.env.others().with(cx.env.me),
        };
        self.pages.readers.insert((index, slot), Reader { request, homes, ..Reader::default() });
        self.pages.lines.entry(slot).or_default().topics.push_back(index);
        cx.clients.expect_pages(&mut cx.env, slot, true);
        self.resume_pages(cx, slot);
        if self.pages.readers.get(&(index, slot)).is_some_and(|reader| reader.token == 0) {
            self.confirm(cx, slot, index);
        }
    }

    /// Stops the retained messages of a subscription.
    pub(super) fn end_pages(&mut self, cx: &mut Context<impl Clients>, slot: Slot, index: u32) {
        self.confirm(cx, slot, index);
        if self.pages.remove(index, slot).is_some()
            && let Some(line) = self.pages.lines.get_mut(&slot)
        {
            line.topics.retain(|other| *other != index);
            if line.topics.is_empty() && !line.is_asking {
                self.end_line(cx, slot);
            }
        }
    }

    fn end_line(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        self.pages.lines.remove(&slot);
        cx.clients.expect_pages(&mut cx.env, slot, false);
    }

    /// Forgets the line of a session that has ended.
    pub(super) fn drop_line(&mut self, slot: Slot) {
        for index in self.pages.lines.remove(&slot).into_iter().flat_map(|line| line.topics) {
            self.pages.remove(index, slot);
        }
    }

    /// Begins the next round if the client has room.
    pub fn resume_pages(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        let Some(line) = self.pages.lines.get_mut(&slot).filter(|line| !line.is_asking) else { return };
        match line.topics.front().copied() {
            None => self.end_line(cx, slot),
            Some(index) if cx.clients.has_room(slot) => {
                (line.is_asking, line.round_bytes) = (true, 0);
                self.ask_page(cx, slot, index);
            }
            Some(_) => {}
        }
    }

    fn confirm(&mut self, cx: &mut Context<impl Clients>, slot: Slot, index: u32) {
        if let Some(request) = self.pages.readers.get_mut(&(index, slot)).and_then(|it| it.request.take()) {
            cx.tell(slot, Tell::Subscribed { request, subscription: self.topics[index as usize].id });
        }
    }

    fn ask_page(&mut self, cx: &mut Context<impl Clients>, slot: Slot, index: u32) {
        let Some(reader) = self.pages.readers.get_mut(&(index, slot)) else { return };
        let Some((home, subscriber)) = reader.homes.iter().next().zip(self.subscribers.get(slot)) else {
            return;
        };
        let (topic, who, session) = (&self.topics[index as usize], &subscriber.who, subscriber.session);
        reader.token = cx.env.token();
        let (owner, token, subscription) =
            (Owner { shard: cx.env.me, slot, session }, reader.token, topic.id);
        if home == cx.env.me {
            let to = Recipient { session, user: who.name(), authrole: &who.authrole };
            let scan = Scan::new((topic.realm, topic.policy, &topic.uri), &to).page(&reader.after);
            return self.retained.scans.push_back(((owner, token, subscription), scan));
        }
        let (realm, policy) = (cx.routes.realms[topic.realm].id, topic.policy);
        let batch = cx.env.mesh(home);
        let [uri, authid, authrole, after] = [&*topic.uri, &*who.authid, &*who.authrole, &*reader.after]
            .map(|text| batch.put(text.as_bytes()));
        let page = Some(after);
        batch.push(Item::RetainedAsk {
            owner,
            token,
            subscription,
            realm,
            policy,
            uri,
            authid,
            is_stored: who.name().is_stored,
            authrole,
            page,
        });
    }

    /// The topic of a subscription that waits for this page.
    fn asking(&mut self, (owner, token, subscription): ReplayId) -> Option<u32> {
        let index = self.subscriber_of(owner)?.subscriptions.get(&subscription)?.topic;
        (self.pages.readers.get(&(index, owner.slot))?.token == token).then_some(index)
    }

    /// Sends one message of a page, if it belongs to one.
    pub(super) fn take_paged(
        &mut self,
        cx: &mut Context<impl Clients>,
        id: ReplayId,
        published: &Published<'_>,
    ) {
        let Some(index) = self.asking(id) else { return };
        if let Some(line) = self.pages.lines.get_mut(&id.0.slot) {
            line.round_bytes += MESSAGE_BYTES + published.payload.bytes_len();
        }
        // An event can be retained without payload, but a retained message is never empty.
        let space = cx.routes.realms[self.topics[index as usize].realm].rules.space();
        let Published { topic, from, payload, .. } = *published;
        if payload.bytes_len() > EMPTY_BYTES_MAX
            || space.format(topic).bytes(from, payload, &mut Vec::new()).is_none_or(|bytes| !bytes.is_empty())
        {
            self.send_unless_renewed(cx, id.0.slot, index, published);
        }
    }

    /// Ends a page as its home shard. `after` is the last topic checked, or empty if no page follows.
    pub(super) fn finish_page(&mut self, cx: &mut Context<impl Clients>, id: ReplayId, after: &str) {
        let (owner, token, subscription) = id;
        self.pages.asked_until = Some(cx.env.now + LATE_TIME);
        if owner.shard == cx.env.me {
            return self.page_ended(cx, id, owner.shard, after);
        }
        let batch = cx.env.mesh(owner.shard);
        let after = batch.put(after.as_bytes());
        batch.push(Item::PageEnd { owner, token, subscription, after });
    }

    pub(crate) fn page_ended(
        &mut self,
        cx: &mut Context<impl Clients>,
        id: ReplayId,
        home: ShardId,
        after: &str,
    ) {
        let (slot, is_there, index) = (id.0.slot, self.subscriber_of(id.0).is_some(), self.asking(id));
        let Some(line) = self.pages.lines.get_mut(&slot).filter(|_| is_there) else { return };
        line.is_asking = false;
        if let Some(index) = index
            && let Some(reader) = self.pages.readers.get_mut(&(index, slot))
        {
            reader.after = after.into();
            if after.is_empty() {
                reader.homes = reader.homes.without(home);
            }
            if reader.homes.is_empty() {
                line.topics.pop_front();
                let time = if cx.env.nodes.live().is_empty() { Duration::ZERO } else { LATE_TIME };
                self.pages.lingering.insert(*reader.until.insert(cx.env.now + time), (index, slot));
            } else if after.is_empty() && line.round_bytes < ROUND_BYTES {
                line.is_asking = true;
                return self.ask_page(cx, slot, index);
            }
            self.confirm(cx, slot, index);
            self.pages.expire(cx.env.now);
        }
        self.resume_pages(cx, slot);
    }

    /// Notes that the subscribers of a topic get a live message that is retained too.
    #[cold]
    pub(super) fn note_renewed(&mut self, now: Instant, index: u32, topic: &str) {
        let (pages, hash) = (&mut self.pages, self.hasher.hash_one(topic));
        pages.expire(now);
        for (_, reader) in pages.readers.range_mut((index, Slot(0))..=(index, Slot::NONE)) {
            pages.renewed += usize::from(pages.renewed < RENEWED_MAX && reader.renewed.insert(hash));
        }
    }

    /// Whether this shard must [pass on](Broker::pass_late) the values that other nodes retain.
    pub(super) fn expects_late(&self, now: Instant) -> bool {
        self.pages.asked_until.is_some_and(|until| now < until)
    }

    pub(super) fn pass_late(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        published: &Published<'_>,
    ) {
        let Some(at) = cx.routes.any_topic(&mut cx.env, realm, published.topic) else { return };
        for shard in cx.routes.cache.get(at).shards.iter() {
            let (realm, batch) = (cx.routes.realms[realm].id, cx.env.mesh(shard));
            let (topic, extra) = (batch.put(published.topic.as_bytes()), batch.put(published.extra));
            let payload = batch.put_payload(published.from, published.payload);
            batch.push(Item::RetainedLate { realm, topic, extra, payload });
        }
        self.take_late(cx, (realm, cx.env.me), published);
    }

    /// Sends a late value to the recent subscribers whose pages are past its topic.
    pub(crate) fn take_late(
        &mut self,
        cx: &mut Context<impl Clients>,
        (realm, home): (RealmIndex, ShardId),
        published: &Published<'_>,
    ) {
        if Extra::parse(published.extra).is_none_or(|extra| extra.is_restricted()) {
            return;
        }
        let lacks = |reader: &Reader| {
            let is_past = reader.homes.iter().next() == Some(home) && *published.topic <= *reader.after;
            (is_past || !reader.homes.contains(home)) && reader.until.is_none_or(|until| cx.env.now < until)
        };
        let mut lacking = Vec::new();
        cx.routes.realms[realm].topics.for_each_match(published.topic, |_, _, &index| {
            let readers = self.pages.readers.range((index, Slot(0))..=(index, Slot::NONE));
            lacking.extend(readers.filter(|(_, reader)| lacks(reader)).map(|(key, _)| *key));
        });
        for (index, slot) in lacking {
            self.send_unless_renewed(cx, slot, index, published);
        }
    }

    fn send_unless_renewed(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        index: u32,
        published: &Published<'_>,
    ) {
        let hash = self.hasher.hash_one(published.topic);
        if self.pages.readers.get(&(index, slot)).is_some_and(|reader| !reader.renewed.contains(&hash))
            && self.may_get(cx, slot, index, published.topic)
            && let Some(wanted) = self.wanted(slot, index)
        {
            self.gathered.receivers.push(Receiver { slot, wanted });
            let delivery =
                Delivery { is_deposited: false, source: Source::default(), ..published.delivery() };
            self.send_gathered(cx, published, &delivery, true);
        }
    }
}

/// A round asks no further shard once it has sent this much, each message counted with an overhead.
const ROUND_BYTES: usize = 32 << 10;
const MESSAGE_BYTES: usize = 128;
/// Longer arguments are not checked for standing for an empty payload.
const EMPTY_BYTES_MAX: usize = 64;
/// How long a retained value may take from another node's shard through both stores.
const LATE_TIME: Duration = Duration::from_secs(10);
/// Limit on the renewed topics of a shard; beyond it a subscriber may get a value twice.
const RENEWED_MAX: usize = 1 << 20;
/// Most readers that are dropped in one step.
const EXPIRED_MAX: usize = 64;
