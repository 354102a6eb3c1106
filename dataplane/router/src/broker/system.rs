//! Delivers the router's messages below `$SYS`: presence events and statistics.
//!
//! Every client has presence topics of its own, and routing each would fill the route cache. Instead a shard
//! with subscribers holds [one route](TopicRoute::Presence) for the realm, and gets all its events. Nodes of
//! release 0.1.0 never hold that route, and no client can publish in the form in which the events travel.
//!
//! Invariants: only a pattern that begins with `$SYS` gets these messages; each message is checked against
//! the permissions of each receiver; the route is announced before that of the first subscription, so it is
//! in force when the subscription is confirmed.

use crate::broker::publish::{Remote, Sender};
use crate::broker::{Broker, Topic, routing};
use crate::context::{Change, Clients, Context};
use crate::env::nodes::NodeSet;
use crate::routes::Routes;
use crate::routes::released::{PRESENCE, TopicRoute};
use crate::values::delivery::{Delivery, Receiver, Run};
use crate::values::extra::Extra;
use crate::values::{Event, Published, RealmIndex};
use base::ids::{Match, RouteKind, ShardSet, route_id};
use base::pattern::overlap;
use base::uri::SYSTEM;
use codec::topics::Format;
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Slot;
use model::metrics::Counter;
use model::security::{Coverage, Permission};
use std::collections::{BTreeMap, BTreeSet};

/// For each realm, the number of local subscriptions that can match a presence event.
pub(super) type Watchers = BTreeMap<RealmIndex, usize>;
/// New subscribers that wait for the current statistics: the id of a subscription, and a slot.
pub(crate) type Newcomers = BTreeSet<(u64, Slot)>;

impl Topic {
    pub(super) fn watches_presence(&self) -> bool {
        self.may_match((Match::Wildcard, "$SYS.brokers..clients.."))
    }

    fn reads_statistics(&self) -> bool {
        self.may_match((Match::Prefix, "$SYS.broker.")) || self.may_match((Match::Exact, "$SYS.brokers"))
    }

    fn may_match(&self, pattern: (Match, &str)) -> bool {
        self.uri.starts_with(SYSTEM) && overlap((self.policy, &self.uri), pattern)
    }
}

impl Broker {
    /// Follows a topic that was just added.
    pub(super) fn add_watcher(&mut self, cx: &mut Context<impl Clients>, index: u32) {
        let topic = &self.table.topics[index as usize];
        if topic.watches_presence() {
            let count = self.watchers.entry(topic.realm).or_default();
            *count += 1;
            if *count == 1 {
                let token = cx.env.token();
                routing::announce(cx, topic.realm, TopicRoute::Presence, token);
            }
        }
    }

    /// Follows a topic that was just removed.
    pub(super) fn remove_watcher(&mut self, cx: &mut Context<impl Clients>, topic: &Topic) {
        if topic.watches_presence()
            && let Some(count) = self.watchers.get_mut(&topic.realm)
        {
            *count -= 1;
            if *count == 0 {
                self.watchers.remove(&topic.realm);
                routing::withdraw(cx, topic.realm, TopicRoute::Presence);
            }
        }
    }

    /// Has the statistics published to a topic from now on, and at once to `newcomer`.
    pub(super) fn add_reader(&self, cx: &mut Context<impl Clients>, index: u32, newcomer: Option<Slot>) {
        let topic = &self.table.topics[index as usize];
        if topic.reads_statistics() && !self.shared.is_member(index) {
            cx.changes.push_back(Change::Reading { realm: topic.realm, subscription: topic.id, newcomer });
        }
    }

    /// Keeps the time at which a client connected, for the event of its end.
    pub fn set_connected(&mut self, slot: Slot, unix_us: u64) {
        self.table.subscriber(slot).connected_us = unix_us.max(1).try_into().ok();
    }

    pub fn connected_us(&self, slot: Slot) -> Option<u64> {
        self.table.subscribers.get(slot)?.connected_us.map(u64::from)
    }

    /// Whether any shard or node has a subscriber to the presence events of a realm.
    pub fn is_presence_watched(&self, routes: &Routes, realm: RealmIndex) -> bool {
        self.watchers.contains_key(&realm)
            || routes.is_elsewhere(realm, (RouteKind::Topic, Match::Exact, PRESENCE))
    }

    /// Publishes an event about the client in `slot`, whose lanes keep its events in order.
    pub fn publish_presence(
        &mut self,
        cx: &mut Context<impl Clients>,
        (slot, realm): (Slot, RealmIndex),
        topic: &str,
        value: OwnedValue,
    ) {
        let Some(uri) = uri_of(cx, realm, topic) else { return };
        let (topic, args) = (format!("{PRESENCE}.{uri}"), arguments(value));
        let published = event_of(cx, &topic, &args);
        let (shards, nodes) = cx.routes.presence_watchers(realm);
        Remote::new(realm, shards, nodes).forward(cx, slot, &published, false);
        self.deliver_presence(cx, realm, &Published { topic: &uri, ..published });
    }

    /// Takes a publication of another shard or node whose topic has no route, as that of a presence event.
    #[cold]
    pub(super) fn receive_presence(
        &mut self,
        cx: &mut Context<impl Clients>,
        (sender, realm): (Sender, RealmIndex),
        published: &Published<'_>,
    ) {
        let Some(uri) = published.topic.strip_prefix(PRESENCE).and_then(|it| it.strip_prefix('.')) else {
            return;
        };
        let shards =
            if sender == Sender::Node { cx.routes.presence_watchers(realm).0 } else { ShardSet::EMPTY };
        Remote::new(realm, shards, NodeSet::EMPTY).forward(cx, Slot::NONE, published, false);
        self.deliver_presence(cx, realm, &Published { topic: uri, ..*published });
    }

    fn deliver_presence(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        published: &Published<'_>,
    ) {
        // Presence tells what the session meta API tells, and is switched off with it.
        let Some(audience) = cx.routes.realms[realm].rules.audience_of("wamp.session.on_join") else {
            return;
        };
        let mut receivers = Vec::new();
        for index in matching(cx, realm, published.topic) {
            receivers.push((index, self.table.topics[index as usize].subscribers.clone()));
        }
        self.send_system(cx, (realm, published), &audience, receivers, false);
        // Every shard chooses the same member, and the same one for all events of a client id.
        let client = published.topic.split('.').nth(4).unwrap_or_default();
        let state = &mut cx.routes.realms[realm];
        let weight = |id: u64| route_id(state.id, RouteKind::Topic, Match::Exact, &format!("{id} {client}"));
        let mut members = Vec::new();
        for id in state.groups.matching(published.topic) {
            let ring = state.groups.get(id).into_iter().flat_map(|it| it.ring(0, cx.routes.folded.live));
            let chosen = ring.map(|(member, _)| member.id).max_by_key(|id| weight(*id));
            members.extend(chosen.and_then(|id| self.table.index_of(realm, id)));
        }
        for index in members {
            let topic = &self.table.topics[index as usize];
            if topic.uri.starts_with(SYSTEM) {
                self.send_system(
                    cx,
                    (realm, published),
                    &audience,
                    vec![(index, topic.subscribers.clone())],
                    false,
                );
            }
        }
    }

    /// Sends a statistic to the subscribers of this shard: to all, or as a retained message to `newcomers`.
    pub(crate) fn publish_statistic(
        &self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        (topic, value): (&str, OwnedValue),
        newcomers: Option<&Newcomers>,
    ) {
        let Some(uri) = uri_of(cx, realm, topic) else { return };
        let receivers = matching(cx, realm, &uri).into_iter().map(|index| {
            let Topic { id, subscribers, .. } = &self.table.topics[index as usize];
            let Some(newcomers) = newcomers else { return (index, subscribers.clone()) };
            let slots = newcomers.range((*id, Slot(0))..=(*id, Slot::NONE)).map(|(_, slot)| *slot);
            (index, slots.filter(|slot| self.is_subscribed(*slot, *id)).collect())
        });
        let (receivers, args) = (receivers.collect(), arguments(value));
        let published = event_of(cx, &uri, &args);
        self.send_system(cx, (realm, &published), &[], receivers, newcomers.is_some());
    }

    /// Sends a message to those subscribers of each topic that may get it. MQTT clients get text or JSON,
    /// whatever the payload formats of the realm are.
    fn send_system(
        &self,
        cx: &mut Context<impl Clients>,
        (realm, published): (RealmIndex, &Published<'_>),
        audience: &[u8],
        candidates: Vec<(u32, Vec<Slot>)>,
        retained: bool,
    ) {
        let Published { topic: uri, publication, from, payload, .. } = *published;
        let (audience, mut receivers) =
            (Some(audience).filter(|it| !it.is_empty()).and_then(Extra::parse), Vec::new());
        for (index, mut slots) in candidates {
            cx.env.budget.spend(slots.len() * CHECK_NS);
            slots.retain(|&slot| {
                let Some(it) = self.table.subscribers.get(slot).filter(|it| !it.has_ended) else {
                    return false;
                };
                let is_allowed = audience
                    .as_ref()
                    .is_none_or(|all| all.admits(it.session, it.who.name(), &it.who.authrole))
                    && cx.coverage(slot, realm, Permission::Subscribe, (Match::Exact, uri))
                        == Coverage::Whole;
                let wanted = self.table.wanted(slot, index).filter(|_| is_allowed);
                receivers.extend(wanted.map(|wanted| Receiver { slot, wanted }));
                is_allowed && wanted.is_none()
            });
            if !slots.is_empty() {
                let Topic { id: subscription, policy, .. } = self.table.topics[index as usize];
                let (topic, extra, encoded) = ((policy != Match::Exact).then_some(uri), None, None);
                let event = Event {
                    subscription,
                    publication,
                    topic,
                    extra,
                    retained: false,
                    from,
                    payload,
                    encoded,
                };
                cx.clients.event(&mut cx.env, &event, &slots, Slot::NONE);
            }
        }
        if receivers.is_empty() {
            return;
        }
        receivers.sort_unstable_by_key(|receiver| receiver.slot);
        let (mut name, mut bytes) = (String::new(), Vec::new());
        let topic = cx.routes.realms[realm].rules.space().topic(uri, &mut name);
        match topic.zip(Format::Bytes.bytes(from, payload, &mut bytes)) {
            Some((topic, bytes)) => {
                let run = Run { topic, delivery: &Delivery::default(), payloads: &[bytes] };
                cx.clients.messages(&mut cx.env, &run, &receivers, retained);
            }
            None => cx.env.metrics.add(Counter::DroppedTranscode, receivers.len() as u64),
        }
    }
}

/// The local topics that get a message of the router.
fn matching(cx: &Context<impl Clients>, realm: RealmIndex, uri: &str) -> Vec<u32> {
    let mut found = Vec::new();
    cx.routes.realms[realm].topics.for_each_match(uri, |_, pattern, index| {
        found.extend(pattern.starts_with(SYSTEM).then_some(*index));
    });
    found
}

fn uri_of(cx: &Context<impl Clients>, realm: RealmIndex, topic: &str) -> Option<String> {
    cx.routes.realms[realm].rules.space().uri(topic, &mut String::new()).ok().map(str::to_owned)
}

fn arguments(only: OwnedValue) -> Vec<u8> {
    OwnedValue::List(vec![only]).to_bytes(Serializer::Json)
}

fn event_of<'a>(cx: &mut Context<impl Clients>, topic: &'a str, args: &'a [u8]) -> Published<'a> {
    Published::new(
        topic,
        cx.env.global_id(),
        &[],
        Serializer::Json,
        Payload { args: Some(args), kwargs: None },
    )
}

/// Estimated cost of checking a receiver.
const CHECK_NS: usize = 300;
