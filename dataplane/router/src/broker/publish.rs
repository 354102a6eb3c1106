//! The publish path. Each shard and node with a subscriber gets a publication once.
//!
//! ```text
//! a session's batch ─▶ count ─▶ stamp ─▶ shared groups ─▶ inbox ─▶ deliver ─▶ forward ─▶ acks ─▶ retain
//!                     events of other shards, of other nodes and of the router ─┘
//! ```
//! Invariant: clients get from a batch what they would get if its messages were published one by one.

use crate::broker::Broker;
use crate::broker::deposits::Deposited;
use crate::broker::retained::Retention;
use crate::context::{Clients, Context, Request};
use crate::env::nodes::NodeSet;
use crate::env::text::shorten;
use crate::error::RouterError;
use crate::mesh::Item;
use crate::routes::resolve::Resolved;
use crate::values::delivery::{Qos, Run, Short};
use crate::values::extra::{Extra, with_delivery};
use crate::values::{Event, Events, Publication, Published, RealmIndex};
use base::ids::{Match, ShardSet};
use codec::wamp::{OwnedValue, Payload, Plain, Serializer};
use identity::Slot;
use model::metrics::Counter;

/// The options of a batch, and the topic of its first message.
#[derive(Clone, Copy)]
pub struct Publish<'a> {
    /// [`Slot::NONE`] if the session has ended.
    pub publisher: Slot,
    pub realm: RealmIndex,
    pub topic: &'a str,
    /// The topic's place in the route cache, from [`Routes::topic_near`](crate::routes::Routes::topic_near).
    pub route: usize,
    /// Packed [`Extra`]: the receivers and details of the event; empty for most publications.
    pub extra: &'a [u8],
    /// The request to answer, if the publisher wants an acknowledgement. The batch then has one message.
    pub request: Option<u64>,
    pub exclude_me: bool,
    pub retain: Option<Retention>,
}

/// One message or more, in the form in which they were received.
pub enum Batch<'a, 'b> {
    Event(Serializer, Payload<'a>),
    /// A series, with the route of each event. The broker replaces their ids with publication ids.
    Events(Serializer, &'b mut [Plain<'a>], &'b [u32]),
    Messages(&'b Run<'a>),
    /// With the route of each message.
    Series(&'b [Short<'a>], &'b [u32]),
}

/// The source of a forwarded publication.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// It has sent the publication to all other shards and nodes too.
    Shard,
    /// It has sent the publication to this shard only, which passes it on within the node.
    Node,
}

impl<'a> Publish<'a> {
    /// A publication without options.
    #[inline]
    pub fn new(publisher: Slot, realm: RealmIndex, topic: &'a str, route: usize) -> Self {
        Self { publisher, realm, topic, route, extra: &[], request: None, exclude_me: true, retain: None }
    }

    /// Answers a publication whose topic has no route, if it wants an answer.
    #[cold]
    pub fn refuse_topic(cx: &mut Context<impl Clients>, slot: Slot, request: Option<u64>, topic: &str) {
        if let Some(request) = request {
            let text = format!("topic {:?} cannot be published to", shorten(topic));
            cx.refuse(slot, Request::Publish, request, RouterError::InvalidUri, &text);
        }
    }

    /// Whether the only stages with work to do are delivering and forwarding.
    #[inline(always)]
    fn is_plain(&self, route: &Resolved) -> bool {
        let has_options = !self.extra.is_empty() || self.request.is_some() || self.retain.is_some();
        !has_options && route.is_plain()
    }

    #[inline(always)]
    pub(super) fn except(&self) -> Slot {
        if self.exclude_me { self.publisher } else { Slot::NONE }
    }
}

impl Broker {
    /// Publishes the messages of a session. Local subscribers get the batch as a whole if they all take it in
    /// the form that it has. Otherwise each message takes all stages before the next.
    #[inline(always)]
    pub fn publish(&mut self, cx: &mut Context<impl Clients>, publish: &Publish<'_>, batch: Batch<'_, '_>) {
        let count = match &batch {
            Batch::Event(..) => 1,
            Batch::Events(.., routes) | Batch::Series(_, routes) => routes.len(),
            Batch::Messages(run) => run.payloads.len(),
        } as u64;
        let route = cx.routes.cache.at(publish.route);
        cx.env.metrics.add(Counter::Publishes, count);
        cx.env.metrics.add(Counter::RouteCacheHits, count - 1);
        if route.nodes_down > 0 {
            cx.env.metrics.add(Counter::DroppedNodeDown, count * u64::from(route.nodes_down));
        }
        let is_local = route.shards.is_empty() && route.nodes.is_empty();
        match batch {
            Batch::Event(from, payload) => {
                let published =
                    Published::new(publish.topic, cx.env.global_id(), publish.extra, from, payload);
                self.publish_one(cx, publish, published, false);
            }
            Batch::Events(from, events, routes) => self.publish_events(cx, publish, (from, events), routes),
            Batch::Series(series, routes) => self.publish_series(cx, publish, series, routes),
            Batch::Messages(run) => {
                let is_delivered = self.deliver_messages(cx, publish, run);
                if !is_delivered || !is_local {
                    self.publish_as_events(cx, publish, run, is_delivered);
                }
            }
        }
    }

    /// Delivers plain messages together if all local subscribers take messages and need no check.
    #[inline(always)]
    fn deliver_messages(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        run: &Run<'_>,
    ) -> bool {
        let route = cx.routes.cache.at(publish.route);
        let is_deposited = route.has_persistent
            && (run.delivery.qos != Qos::Zero
                || cx.env.lines.follows_deposits(publish.publisher, publish.topic));
        let is_gathered = !is_deposited && self.gather_all(cx, publish);
        self.gathered.send(cx, run, false);
        is_gathered
    }

    /// Gathers the local subscribers of a plain publication, if all take messages and need no check.
    #[inline(always)]
    pub(super) fn gather_all(&mut self, cx: &Context<impl Clients>, publish: &Publish<'_>) -> bool {
        let route = cx.routes.cache.at(publish.route);
        let takes_run = |index: &u32| {
            let topic = self.table.topics.get(*index as usize);
            topic.is_some_and(|it| it.takes_messages() && it.takes_all(&cx.routes))
        };
        if !publish.is_plain(route) || !route.topics.iter().all(takes_run) {
            return false;
        }
        for index in &route.topics {
            self.gathered.add_all(&self.table.topics[*index as usize], publish.except());
        }
        true
    }

    /// Turns messages into events, the form in which they are stored, forwarded and sent to WAMP clients.
    #[inline(never)]
    pub(super) fn publish_as_events(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        run: &Run<'_>,
        is_delivered: bool,
    ) {
        let format = cx.routes.realms[publish.realm].rules.space().format(publish.topic);
        let (mut extra, mut args) = (cx.env.pool.buffer(), cx.env.pool.buffer());
        with_delivery(publish.extra, run.delivery, &mut extra);
        for bytes in run.payloads {
            let ((from, payload), id) = (format.payload(bytes, &mut args), cx.env.global_id());
            self.publish_one(
                cx,
                publish,
                Published::new(publish.topic, id, &extra, from, payload),
                is_delivered,
            );
        }
        cx.env.pool.put_back(args);
        cx.env.pool.put_back(extra);
    }

    /// Takes one message through the stages. `is_delivered`: it is plain, and local subscribers have it.
    #[inline(always)]
    pub(super) fn publish_one(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        mut published: Published<'_>,
        is_delivered: bool,
    ) {
        let Publish { publisher, realm, route: at, request, .. } = *publish;
        let route = cx.routes.cache.at(at);
        let (remote, has_groups) = (Remote::of(realm, route), !route.groups.is_empty());
        let has_persistent = route.has_persistent;
        if is_delivered {
            remote.forward(cx, publisher, &published, false);
            return;
        }
        published.is_acknowledged = request.is_some();
        let mut marked =
            if route.needs_stamp { self.histories.stamp(&cx.env, published.extra) } else { Vec::new() };
        if has_groups {
            self.shared.share(cx, &self.table, publish, published);
        }
        let mut deposited = Deposited::No;
        let has_options = request.is_some() || !published.extra.is_empty();
        if has_persistent || has_options && (has_groups || cx.env.lines.clients() > 0) {
            deposited = self.deposit(cx, publish, published, &mut marked);
            if deposited == Deposited::Refused {
                return;
            }
        }
        let live =
            Published { extra: if marked.is_empty() { published.extra } else { &marked }, ..published };
        self.deliver(cx, at, &live, publish.except());
        let wants_ack = request.is_some() && deposited != Deposited::Untimed;
        let mut sent = remote.forward(cx, publisher, &live, wants_ack);
        if wants_ack && has_groups {
            sent = self.shared.await_members(cx, publish, live.publication, sent);
        }
        let is_awaited = request.is_some_and(|request| {
            let ids = (request, live.publication);
            self.await_acks(cx, publisher, ids, sent, publish.retain.is_some(), deposited)
        });
        if let Some(retention) = publish.retain {
            // Only a retained event excludes its publisher.
            let is_excluded = publish.exclude_me && !published.delivery().is_retained_message();
            let except = if is_excluded {
                self.table.subscribers.get(publisher).map_or(0, |it| it.session)
            } else {
                0
            };
            self.retain(cx, realm, &published, retention, except, is_awaited);
        }
    }

    /// Takes a publication of another shard or node. `guess` is the topic's likely place in the route cache.
    #[inline(always)]
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context<impl Clients>,
        sender: Sender,
        realm: RealmIndex,
        published: &Published<'_>,
        guess: &mut u32,
    ) {
        let Some(at) = cx.routes.any_topic(&mut cx.env, realm, published.topic, guess) else {
            return self.receive_presence(cx, (sender, realm), published);
        };
        self.deliver(cx, at, published, Slot::NONE);
        Remote::onward(sender, realm, cx.routes.cache.at(at)).forward(cx, Slot::NONE, published, false);
    }

    /// Publishes an event of the router over the lanes of the session in `slot`. `extra` names the receivers.
    pub fn announce(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        (realm, topic): (RealmIndex, &str),
        extra: &[u8],
        args: Vec<OwnedValue>,
        named: Option<(&str, &str)>,
    ) {
        let Some(at) = cx.routes.subscribed_router_topic(realm, topic) else { return };
        let from = Serializer::MsgPack;
        let args = OwnedValue::List(args).to_bytes(from);
        let kwargs = named.map(|entry| OwnedValue::dict([entry]).to_bytes(from));
        let payload = Payload { args: Some(&args), kwargs: kwargs.as_deref() };
        cx.env.metrics.count(Counter::MetaEvents);
        let published = Published::new(topic, cx.env.global_id(), extra, from, payload);
        self.deliver(cx, at, &published, Slot::NONE);
        Remote::of(realm, cx.routes.cache.at(at)).forward(cx, slot, &published, false);
    }

    /// Delivers to the local subscribers of the cached route `at`, except the session in slot `except`.
    #[inline]
    pub(super) fn deliver(
        &mut self,
        cx: &mut Context<impl Clients>,
        at: usize,
        published: &Published<'_>,
        except: Slot,
    ) {
        let resolved = cx.routes.cache.get(at);
        if resolved.topics.is_empty() {
            return;
        }
        let (topics, has_history) = (std::mem::take(&mut resolved.topics), resolved.has_history);
        let extra = if published.extra.is_empty() { None } else { Extra::parse(published.extra) };
        if let Some(stamp) = extra.as_ref().and_then(|extra| extra.stamp) {
            self.histories.follow(&cx.env, stamp);
        }
        for topic in &topics {
            self.deliver_to(cx, *topic, published, extra.as_ref(), except);
        }
        if !self.gathered.receivers.is_empty() {
            let realm = self.table.subscriber(self.gathered.receivers[0].slot).realm;
            self.gathered.send_event(cx, realm, published, &published.delivery(), false);
        }
        if has_history {
            self.histories.keep(&mut cx.env, &topics, published);
        }
        cx.routes.cache.get(at).topics = topics;
    }

    #[inline]
    fn deliver_to(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        published: &Published<'_>,
        extra: Option<&Extra<'_>>,
        except: Slot,
    ) {
        let Some(topic) = self.table.topics.get(index as usize) else { return };
        let is_exact = topic.policy == Match::Exact;
        let event = Event {
            subscription: topic.id,
            publication: published.publication,
            topic: (!is_exact).then_some(published.topic),
            extra,
            retained: false,
            from: published.from,
            payload: published.payload,
            encoded: published.encoded.filter(|_| is_exact),
        };
        let is_for_some = extra.is_some_and(|extra| extra.is_restricted() || extra.resource_key.is_some());
        let is_for_all = !is_for_some && topic.takes_all(&cx.routes);
        if topic.filtered.is_some() {
            return self.gather(cx, index, (published, &event), is_for_all, except);
        }
        if is_for_all {
            return cx.clients.event(&mut cx.env, &event, &topic.subscribers, except);
        }
        let slots = self.receivers(cx, index, published, extra, except);
        cx.clients.event(&mut cx.env, &event, &slots, Slot::NONE);
    }

    /// The subscribers of a topic that get a restricted event, or one that some of them hold back.
    #[cold]
    pub(super) fn receivers(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        published: &Published<'_>,
        extra: Option<&Extra<'_>>,
        except: Slot,
    ) -> Vec<Slot> {
        let resource_key = extra.and_then(|extra| extra.resource_key);
        if resource_key.is_some() {
            self.refresh_keys(&cx.routes, index);
        }
        let topic = &self.table.topics[index as usize];
        let chosen = resource_key.and_then(|key| topic.keys.chosen(key));
        let restricted = extra.filter(|extra| extra.is_restricted());
        let admits = |slot: &Slot| {
            let Some(subscriber) = self.table.subscribers.get(*slot) else { return false };
            *slot != except
                && restricted.is_none_or(|extra| {
                    extra.admits(subscriber.session, subscriber.who.name(), &subscriber.who.authrole)
                        && (!extra.is_for_members || self.memberships.admits(*slot, published.topic))
                })
                && chosen.is_none_or(|key| topic.keys.admits(*slot, key))
        };
        let mut slots: Vec<Slot> = topic.subscribers.iter().copied().filter(admits).collect();
        if !topic.is_unrestricted(&cx.routes) {
            slots.retain(|slot| self.table.may_get(cx, *slot, index, published.topic));
        }
        if self.table.topics[index as usize].holding > 0 {
            slots.retain(|slot| !self.replays.hold_back(cx, &mut self.table, (index, *slot), published));
        }
        slots
    }

    /// Sends an event of the router to the matching subscriptions of one session. `args` is a list in JSON.
    pub fn notify(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        (realm, uri): (RealmIndex, &str),
        args: &[u8],
    ) {
        let mut topics = Vec::new();
        cx.routes.realms[realm].topics.for_each_match(uri, |_, _, index| topics.push(*index));
        let payload = Payload { args: Some(args), kwargs: None };
        let events = &[Plain { id: cx.env.global_id(), uri, payload }];
        for index in topics {
            let topic = &self.table.topics[index as usize];
            let (subscription, is_pattern) = (topic.id, topic.policy != Match::Exact);
            let events = Events { subscription, is_pattern, from: Serializer::Json, events };
            let is_own =
                self.table.subscribers.get(slot).is_some_and(|own| own.subscriptions.contains_key(&topic.id));
            if is_own && self.table.wanted(slot, index).is_none() && self.table.may_get(cx, slot, index, uri)
            {
                events.each().for_each(|event| cx.clients.event(&mut cx.env, &event, &[slot], Slot::NONE));
            }
        }
    }
}

/// The other shards and nodes with subscribers of a topic.
pub(super) struct Remote {
    realm: RealmIndex,
    shards: ShardSet,
    pub nodes: NodeSet,
    pub subscription: u64,
}

impl Remote {
    pub fn new(realm: RealmIndex, shards: ShardSet, nodes: NodeSet) -> Self {
        Self { realm, shards, nodes, subscription: 0 }
    }

    #[inline(always)]
    pub fn of(realm: RealmIndex, resolved: &Resolved) -> Self {
        Self {
            realm,
            shards: resolved.shards,
            nodes: resolved.nodes.get(),
            subscription: resolved.subscription,
        }
    }

    /// Those to which a forwarded publication is passed on.
    #[inline(always)]
    pub fn onward(sender: Sender, realm: RealmIndex, resolved: &Resolved) -> Self {
        let shards = if sender == Sender::Node { resolved.shards } else { ShardSet::EMPTY };
        Self { realm, shards, nodes: NodeSet::EMPTY, subscription: 0 }
    }

    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty() && self.nodes.is_empty()
    }

    /// Sends each of them a publication. Returns the nodes that took it, and one that refused it.
    #[inline(always)]
    pub fn forward(
        &self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        published: &Published<'_>,
        wants_ack: bool,
    ) -> (NodeSet, Option<u16>) {
        for shard in self.shards.iter() {
            if published.payload.bytes_len() >= SHARED_BYTES_MIN && self.shards.iter().nth(1).is_some() {
                share_with_shards(cx, (self.realm, self.shards), *published);
                break;
            }
            let (realm, batch) = (cx.routes.realms[self.realm].id, cx.env.mesh(shard));
            let published = published.put(batch);
            batch.push(Item::Publish { realm, published });
        }
        if self.nodes.is_empty() {
            return (self.nodes, None);
        }
        let realm = cx.routes.realms[self.realm].id;
        let event = Publication { realm, subscription: self.subscription, published, wants_ack };
        cx.relay.publish(&mut cx.env, slot, self.nodes, &event)
    }
}

/// Sends a publication to several shards with one copy of its payload.
#[inline(never)]
fn share_with_shards(
    cx: &mut Context<impl Clients>,
    (realm, shards): (RealmIndex, ShardSet),
    published: Published<'_>,
) {
    let Payload { args, kwargs } = published.payload;
    let shared = cx.env.pool.share_copy([args.unwrap_or_default(), kwargs.unwrap_or_default()]);
    for shard in shards.iter() {
        let (realm, batch) = (cx.routes.realms[realm].id, cx.env.mesh(shard));
        let published = published.put_shared(batch, &shared);
        batch.push(Item::Publish { realm, published });
    }
}

/// Smaller payloads are copied for each shard, because all their CPUs would write one reference count.
const SHARED_BYTES_MIN: usize = 4 << 10;
