//! Publishing: each shard and node with a subscriber gets the event once.

use crate::broker::Broker;
use crate::broker::deposits::Deposited;
use crate::context::RouterError;
use crate::context::{Clients, Context, Request};
use crate::env::nodes::NodeSet;
use crate::env::text::shorten;
use crate::mesh::Item;
use crate::routes::resolve::Resolved;
use crate::values::address::Address;
use crate::values::extra::Extra;
use crate::values::{Event, Publication, Published, RealmIndex};
use base::ids::{Match, RouteKind, ShardSet};
use codec::wamp::{OwnedValue, Payload, Plain, Serializer};
use identity::Slot;
use model::metrics::Counter;
use model::relay::Frame;
use std::time::Duration;

#[derive(Clone, Copy)]
pub struct Publish<'a> {
    pub realm: RealmIndex,
    pub topic: &'a str,
    /// Packed [`Extra`]: the receivers and details of the event; empty for most publications.
    pub extra: &'a [u8],
    pub from: Serializer,
    pub payload: Payload<'a>,
    pub acknowledge: bool,
    pub exclude_me: bool,
    /// Whether the topic retains the event, and for how long if the publisher sets a time.
    pub retain: Option<Option<Duration>>,
}

impl Broker {
    /// Handles a PUBLISH. `guess` is the likely place of the topic in the route cache.
    #[inline(always)]
    pub fn publish(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        request: u64,
        publish: &Publish<'_>,
        guess: &mut u32,
    ) {
        let Publish { realm, topic, extra, from, payload, acknowledge, exclude_me, retain } = *publish;
        let Some(at) = cx.routes.topic_near(&mut cx.env, realm, topic, guess) else {
            if acknowledge {
                let text = format!("topic {:?} cannot be published to", shorten(topic));
                cx.refuse(slot, Request::Publish, request, RouterError::InvalidUri, &text);
            }
            return;
        };
        cx.env.metrics.count(Counter::Publishes);
        let publication = cx.env.global_id();
        let resolved = cx.routes.cache.get(at);
        let remote = Remote::of(realm, resolved);
        if resolved.nodes_down > 0 {
            cx.env.metrics.add(Counter::DroppedNodeDown, resolved.nodes_down.into());
        }
        let mut stamped = if resolved.needs_stamp { self.stamp(&cx.env, extra) } else { Vec::new() };
        let has_groups = !resolved.groups.is_empty();
        if has_groups {
            self.share(cx, slot, (at, publication), publish);
        }
        let mut deposited = Deposited::No;
        if acknowledge || !extra.is_empty() {
            deposited = self.deposit(cx, (slot, request), (at, publication), publish, &mut stamped);
            if deposited == Deposited::Refused {
                return;
            }
        }
        let stamped = if stamped.is_empty() { extra } else { &stamped };
        let published = Published {
            topic,
            publication,
            extra: stamped,
            from,
            payload,
            encoded: None,
            is_acknowledged: acknowledge,
        };
        self.deliver(cx, at, &published, if exclude_me { slot } else { Slot::NONE });
        let wants_ack = acknowledge && deposited != Deposited::Untimed;
        let mut sent = remote.forward(cx, slot, &published, wants_ack);
        if acknowledge && has_groups && deposited != Deposited::Untimed {
            sent = self.await_members(cx, slot, (realm, publication), sent);
        }
        let is_awaited = acknowledge
            && self.await_acks(cx, slot, (request, publication), sent, retain.is_some(), deposited);
        if let Some(ttl) = retain {
            // Only a retained event excludes its publisher.
            let is_excluded = exclude_me && !published.delivery().is_retained_message();
            let except = if is_excluded { self.subscriber(slot).session } else { 0 };
            self.retain(cx, (slot, realm), &Published { extra, ..published }, except, ttl, is_awaited);
        }
    }

    /// Handles publications without options to one topic; their ids become those of the events. Returns
    /// false, with nothing done, if they must be published one by one.
    pub fn publish_burst(
        &mut self,
        cx: &mut Context<impl Clients>,
        (slot, from): (Slot, Serializer),
        (realm, topic): (RealmIndex, &str),
        burst: &mut [Plain<'_>],
        guess: &mut u32,
    ) -> bool {
        let Some(at) = cx.routes.topic_near(&mut cx.env, realm, topic, guess) else { return false };
        let resolved = cx.routes.cache.get(at);
        if resolved.needs_stamp
            || resolved.has_history
            || resolved.nodes_down > 0
            || !resolved.groups.is_empty()
        {
            return false;
        }
        let remote = Remote::of(realm, resolved);
        // A session with two matching subscriptions gets each event for both before the next.
        let only = if let [index] = resolved.topics[..] { self.topics.get(index as usize) } else { None };
        let only = only.filter(|it| it.policy == Match::Exact && it.holding == 0 && it.is_free(&cx.routes));
        let only = only.filter(|it| it.filtered.is_none());
        cx.env.metrics.add(Counter::Publishes, burst.len() as u64);
        cx.env.metrics.add(Counter::RouteCacheHits, burst.len() as u64 - 1);
        burst.iter_mut().for_each(|plain| plain.id = cx.env.global_id());
        let is_delivered = only.is_some();
        if let Some(only) = only {
            cx.clients.events(&mut cx.env, (only.id, from), burst, &only.subscribers, slot);
        }
        if is_delivered && remote.shards.is_empty() && remote.nodes.is_empty() {
            return true;
        }
        for &Plain { id: publication, payload } in &*burst {
            let published = Published::new(topic, publication, &[], from, payload);
            if !is_delivered {
                self.deliver(cx, at, &published, slot);
            }
            remote.forward(cx, slot, &published, false);
        }
        true
    }

    /// Delivers to the local subscribers of the cached route `at`, except the session in slot `except`.
    #[inline]
    fn deliver(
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
            self.stamps.follow(stamp, cx.env.unix_ms());
        }
        for topic in &topics {
            self.deliver_to(cx, *topic, published, extra.as_ref(), except);
        }
        if !self.gathered.receivers.is_empty() {
            self.send_gathered(cx, published, &published.delivery(), false);
        }
        if has_history {
            self.keep(&mut cx.env, &topics, published);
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
        let Some(topic) = self.topics.get(index as usize) else { return };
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
        let is_for_all = !is_for_some && topic.holding == 0 && topic.is_free(&cx.routes);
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
        let topic = &self.topics[index as usize];
        let chosen = resource_key.and_then(|key| topic.keys.chosen(key));
        let restricted = extra.filter(|extra| extra.is_restricted());
        let admits = |slot: &Slot| {
            let Some(subscriber) = self.subscribers.get(*slot) else { return false };
            *slot != except
                && restricted.is_none_or(|extra| {
                    extra.admits(subscriber.session, subscriber.who.name(), &subscriber.who.authrole)
                        && (!extra.is_for_members || self.memberships.admits(*slot, published.topic))
                })
                && chosen.is_none_or(|key| topic.keys.admits(*slot, key))
        };
        let mut slots: Vec<Slot> = topic.subscribers.iter().copied().filter(admits).collect();
        if !topic.is_free(&cx.routes) {
            slots.retain(|slot| self.may_get(cx, *slot, index, published.topic));
        }
        if self.topics[index as usize].holding > 0 {
            slots.retain(|slot| !self.hold_back(cx, *slot, index, published));
        }
        slots
    }

    pub(crate) fn publish_from_shard(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        published: &Published<'_>,
    ) {
        if let Some((address, published)) = Address::split(published) {
            self.receive_shared(cx, realm, address, &published);
        } else if let Some(at) = cx.routes.any_topic(&mut cx.env, realm, published.topic) {
            self.deliver(cx, at, published, Slot::NONE);
        }
    }

    /// Delivers a publication of another node here. `guess` is the likely place in the route cache.
    #[inline]
    pub(crate) fn publish_from_node(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        frame: &Frame<'_>,
        guess: &mut u32,
    ) {
        let version = cx.routes.version(realm);
        if cx.routes.cache.is_at(*guess, realm, RouteKind::Topic, frame.uri, version) {
            cx.env.metrics.count(Counter::RouteCacheHits);
        } else {
            let Some(at) = cx.routes.any_topic(&mut cx.env, realm, frame.uri) else { return };
            *guess = at as u32;
        }
        let at = *guess as usize;
        let shards = cx.routes.cache.get(at).shards;
        let published = Published {
            topic: frame.uri,
            publication: frame.id,
            extra: frame.extra,
            from: frame.serializer,
            payload: frame.payload,
            encoded: frame.event,
            is_acknowledged: frame.wants_ack,
        };
        self.deliver(cx, at, &published, Slot::NONE);
        pass_to_shards(cx, realm, shards, &published);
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
        let plain = Plain { id: cx.env.global_id(), payload: Payload { args: Some(args), kwargs: None } };
        for index in topics {
            let topic = &self.topics[index as usize];
            let named = (topic.policy != Match::Exact).then_some(uri);
            let event = Event { topic: named, ..Event::plain((topic.id, Serializer::Json), &plain) };
            let is_own =
                self.subscribers.get(slot).is_some_and(|own| own.subscriptions.contains_key(&topic.id));
            if is_own && self.wanted(slot, index).is_none() && self.may_get(cx, slot, index, uri) {
                cx.clients.event(&mut cx.env, &event, &[slot], Slot::NONE);
            }
        }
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
        let publication = cx.env.global_id();
        let nodes = cx.routes.cache.get(at).nodes;
        let published = Published::new(topic, publication, extra, from, payload);
        self.spread(cx, slot, (realm, at), nodes, &published);
    }

    /// Delivers an event of the cached route `at` on this node and on `nodes`.
    pub(super) fn spread(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        (realm, at): (RealmIndex, usize),
        nodes: NodeSet,
        published: &Published<'_>,
    ) {
        let remote = Remote { nodes, ..Remote::of(realm, cx.routes.cache.at(at)) };
        self.deliver(cx, at, published, Slot::NONE);
        remote.forward(cx, slot, published, false);
    }
}

/// The other shards and nodes with subscribers of a topic.
pub(super) struct Remote {
    realm: RealmIndex,
    shards: ShardSet,
    nodes: NodeSet,
    subscription: u64,
}

impl Remote {
    #[inline(always)]
    pub fn of(realm: RealmIndex, resolved: &Resolved) -> Self {
        Self { realm, shards: resolved.shards, nodes: resolved.nodes, subscription: resolved.subscription }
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
        pass_to_shards(cx, self.realm, self.shards, published);
        if self.nodes.is_empty() {
            return (self.nodes, None);
        }
        let realm = cx.routes.realms[self.realm].id;
        let event = Publication { realm, subscription: self.subscription, published, wants_ack };
        cx.relay.publish(&mut cx.env, slot, self.nodes, &event)
    }
}

#[inline]
pub(super) fn pass_to_shards(
    cx: &mut Context<impl Clients>,
    realm: RealmIndex,
    shards: ShardSet,
    published: &Published<'_>,
) {
    let realm = cx.routes.realms[realm].id;
    let Published { publication, from, payload, is_acknowledged, .. } = *published;
    for shard in shards.iter() {
        let batch = cx.env.mesh(shard);
        let topic = batch.put(published.topic.as_bytes());
        let extra = batch.put(published.extra);
        let (event, payload) = match published.encoded {
            Some(event) => {
                let (event, payload) = batch.put_event(from, event, payload);
                (Some(event), payload)
            }
            None => (None, batch.put_payload(from, payload)),
        };
        batch.push(Item::Publish { realm, topic, publication, extra, payload, event, is_acknowledged });
    }
}
