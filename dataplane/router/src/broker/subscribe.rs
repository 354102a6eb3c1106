//! Subscribing and unsubscribing. A SUBSCRIBE is answered once all shards and nodes route to this one.
//!
//! A subscription with options waits only for the shards. The whole request then waits for the nodes once.

use crate::broker::gather::Filtered;
use crate::broker::keys::{Keys, NODE_KEYS_MAX};
use crate::broker::shared::members::Joining;
use crate::broker::{Asked, Broker, Subscribed, Subscriber, Topic, routing};
use crate::context::{Change, Clients, Context, Gone, Request, Tell};
use crate::env::text::shorten;
use crate::error::RouterError;
use crate::mesh::Owner;
use crate::rights::forbidden;
use crate::routes::released::TopicRoute;
use crate::routes::spread::{RouteAcks, Waiting};
use crate::routes::{creation_topics, endings};
use crate::values::RealmIndex;
use crate::values::delivery::Wanted;
use base::ids::{Match, RouteKind, ShardId, route_id};
use base::uri::{is_valid_filter, is_valid_pattern};
use identity::Slot;
use model::metrics::Counter;
use model::security::{Coverage, Permission};
use std::collections::BTreeSet;

/// Cost of removing a subscription.
const GIVE_UP_NS: usize = 3_000;

#[derive(Clone, Copy, Debug)]
pub struct Subscribe<'a> {
    pub realm: RealmIndex,
    pub policy: Match,
    pub uri: &'a str,
    /// It may be the pattern of an MQTT filter.
    pub may_be_filter: bool,
    pub get_retained: bool,
    /// Node key, see [`super::keys`].
    pub node_key: Option<u64>,
    /// Set for a subscriber of messages; replaces the options with which it holds the topic.
    pub options: Option<Wanted>,
    pub shared: Option<Joining<'a>>,
}

impl Broker {
    /// Handles a SUBSCRIBE (WAMP, basic profile, "Subscribing and Unsubscribing").
    pub fn subscribe(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        request: u64,
        wanted: &Subscribe<'_>,
    ) {
        let Subscribe { realm, policy, uri, may_be_filter, get_retained, node_key, options, shared } =
            *wanted;
        let refuse = |cx: &mut Context<_>, error, text: &str| {
            cx.refuse(slot, Request::Subscribe, request, error, text);
        };
        let is_valid = if may_be_filter { is_valid_filter } else { is_valid_pattern };
        if !is_valid(uri, policy, cx.routes.uri_rule(realm)) {
            let text = format!("{:?} is not a valid {} topic", shorten(uri), policy.name());
            return refuse(cx, RouterError::InvalidUri, &text);
        }
        let known = match shared {
            Some(joining) => {
                self.table.subscriber(slot).subscriptions.get(&joining.member.id).map(|held| held.topic)
            }
            None => cx.routes.realms[realm].topics.get(policy, uri).copied(),
        };
        let replaces = known.is_some_and(|topic| self.table.wanted(slot, topic).is_some());
        let subscriber = self.table.subscriber(slot);
        let subscriptions_max = subscriber.subscriptions_max;
        if !replaces && subscriber.subscriptions.len() + subscriber.pending >= subscriptions_max as usize {
            cx.env.metrics.count(Counter::LimitReached);
            let text = format!("this session may hold {subscriptions_max} subscriptions");
            return refuse(cx, RouterError::Unavailable, &text);
        }
        let topic = match shared {
            Some(joining) => self.add_member(cx, (slot, request), wanted, joining, known),
            None => known.or_else(|| Some(self.new_topic(cx, realm, policy, uri))),
        };
        let Some(topic) = topic else { return };
        let id = self.table.topics[topic as usize].id;
        let subscriber = self.table.subscriber(slot);
        if subscriber.subscriptions.get(&id).is_some_and(|held| held.topic != topic) {
            cx.env.metrics.count(Counter::IdCollisions);
            self.drop_topic_if_unused(cx, topic);
            let text = "its subscription id belongs to another subscription of this session";
            return refuse(cx, RouterError::Unavailable, text);
        }
        let owner = Owner { shard: cx.env.me, slot, session: subscriber.session };
        let waiting = Waiting { owner, request };
        if get_retained || node_key.is_some() || options.is_some() {
            subscriber.asked.push(Asked { request, get_retained, node_key, options });
        }
        let asks = known.is_none() && shared.is_none() && cx.must_ask_holders(realm, RouteKind::Topic);
        let token = self.table.topics[topic as usize].route_acks.token;
        let mut awaits_nodes = !cx.relay.is_confirmed(token);
        if options.is_some() && std::mem::take(&mut awaits_nodes) {
            let unconfirmed = &mut self.table.subscriber(slot).unconfirmed;
            *unconfirmed = token.max(*unconfirmed);
        }
        self.table.subscriber(slot).pending += 1;
        let route_acks = &mut self.table.topics[topic as usize].route_acks;
        if asks {
            route_acks.missing = route_acks.missing.with(cx.env.me);
        }
        if route_acks.missing.is_empty() && !awaits_nodes {
            self.subscribed(cx, topic, waiting);
            return self.drop_topic_if_unused(cx, topic);
        }
        route_acks.waiting.push(waiting);
        self.awaited.insert(token, topic);
        if asks {
            let about = self.table.topics[topic as usize].about();
            cx.changes.push_back(Change::Begun { about, token });
        }
    }

    pub(super) fn new_topic(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        policy: Match,
        uri: &str,
    ) -> u32 {
        let realm_id = cx.routes.realms[realm].id;
        let index =
            self.add_topic(cx, realm, route_id(realm_id, RouteKind::Topic, policy, uri), (policy, uri));
        let topic = &mut self.table.topics[index as usize];
        topic.is_first = !cx.routes.is_elsewhere(realm, (RouteKind::Topic, policy, uri));
        cx.routes.changing(realm).topics.insert(policy, uri, index);
        routing::announce(cx, realm, TopicRoute::Subscription(policy, uri), topic.route_acks.token);
        index
    }

    /// Adds a topic that has no route yet.
    pub(super) fn add_topic(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        id: u64,
        (policy, uri): (Match, &str),
    ) -> u32 {
        let token = cx.env.token();
        let topic = Topic {
            id,
            realm,
            policy,
            uri: uri.into(),
            created_ms: cx.env.unix_ms(),
            is_first: true,
            kept: false,
            keys: Keys::default(),
            subscribers: Vec::new(),
            filtered: None,
            holding: 0,
            checked_at: cx.routes.realms[realm].rights.version,
            partly_denied: BTreeSet::new(),
            route_acks: RouteAcks { missing: cx.env.others(), token, waiting: Vec::new() },
            deferred: 0,
        };
        let index = self.table.topics.insert(topic) as u32;
        self.table.ids.insert(id, index);
        self.add_watcher(cx, index);
        if !cx.env.others().is_empty() {
            self.awaited.insert(token, index);
        }
        index
    }

    /// A shard has acknowledged the route for `token`, or this shard has found out whether others hold the
    /// subscription. Returns false if no topic waits for the token.
    pub fn acknowledged(&mut self, cx: &mut Context<impl Clients>, token: u64, from: ShardId) -> bool {
        let Some(topic) = self.awaited.get(&token).copied() else { return false };
        let route_acks = &mut self.table.topics[topic as usize].route_acks;
        route_acks.missing = route_acks.missing.without(from);
        self.answer_waiting(cx, topic);
        true
    }

    /// The other nodes have confirmed the route for `token`, or are not waited for any more.
    pub fn confirmed(&mut self, cx: &mut Context<impl Clients>, token: u64) {
        if let Some(topic) = self.awaited.get(&token) {
            self.answer_waiting(cx, *topic);
        }
        while let Some(&(_, slot, session)) = self.confirming.first().filter(|(first, ..)| *first == token) {
            self.confirming.pop_first();
            if self.table.subscriber_of(Owner { shard: cx.env.me, slot, session }).is_some() {
                cx.tell(slot, Tell::Subscribed { request: 0, subscription: 0 });
            }
        }
    }

    /// Whether a subscriber with options must wait for other nodes. If so, [`Tell::Subscribed`] follows.
    pub fn awaits_nodes(&mut self, cx: &Context<impl Clients>, slot: Slot) -> bool {
        let subscriber = self.table.subscriber(slot);
        let (token, session) = (std::mem::take(&mut subscriber.unconfirmed), subscriber.session);
        !cx.relay.is_confirmed(token) && self.confirming.insert((token, slot, session))
    }

    /// Answers the SUBSCRIBEs of a topic that have all their acknowledgements.
    fn answer_waiting(&mut self, cx: &mut Context<impl Clients>, topic: u32) {
        let route_acks = &mut self.table.topics[topic as usize].route_acks;
        if !route_acks.missing.is_empty() {
            return;
        }
        let (token, mut ready) = (route_acks.token, std::mem::take(&mut route_acks.waiting));
        if cx.relay.is_confirmed(token) {
            self.awaited.remove(&token);
        } else {
            let has_options = |slot| {
                let subscriber: Option<&Subscriber> = self.table.subscribers.get(slot);
                subscriber.and_then(|it| it.asked.first()).is_some_and(|asked| asked.options.is_some())
            };
            route_acks.waiting = ready.extract_if(.., |waiting| !has_options(waiting.owner.slot)).collect();
        }
        ready.into_iter().for_each(|waiting| self.subscribed(cx, topic, waiting));
        self.drop_topic_if_unused(cx, topic);
    }

    /// Answers a SUBSCRIBE that was deferred with this handle, or forgets it if its session has ended.
    pub fn resume_subscribe(&mut self, cx: &mut Context<impl Clients>, handle: u64, waiting: Waiting) {
        let topic = handle as u32;
        self.table.topics[topic as usize].deferred -= 1;
        self.subscribed(cx, topic, waiting);
        self.drop_topic_if_unused(cx, topic);
    }

    /// Stores whether the subscription that waits for `token` is the first one in the cluster.
    pub(crate) fn set_first(&mut self, token: u64, is_first: bool) {
        if let Some(topic) = self.awaited.get(&token) {
            self.table.topics[*topic as usize].is_first = is_first;
        }
    }

    /// Answers a SUBSCRIBE once everybody routes the topic here.
    fn subscribed(&mut self, cx: &mut Context<impl Clients>, topic: u32, waiting: Waiting) {
        let Waiting { owner, request } = waiting;
        let slot = owner.slot;
        let state = &mut self.table.topics[topic as usize];
        let subscription = state.id;
        let subscriber = self.table.subscribers.get_mut(slot);
        let Some(subscriber) =
            subscriber.filter(|subscriber| subscriber.session == owner.session && !subscriber.has_ended)
        else {
            return;
        };
        if cx.clients.defers(slot, request, topic.into()) {
            state.deferred += 1;
            return;
        }
        subscriber.pending -= 1;
        let session = subscriber.session;
        let at = subscriber.asked.iter().position(|asked| asked.request == request);
        let asked = at.map(|at| subscriber.asked.swap_remove(at));
        if subscriber.asked.is_empty() {
            subscriber.asked = Vec::new();
        }
        let key = asked.and_then(|asked| asked.node_key);
        if key.is_some_and(|key| state.keys.is_full_for(key)) {
            // The topic stays: other subscribers hold it with their keys.
            cx.env.metrics.count(Counter::LimitReached);
            let text = format!("a subscription may have {NODE_KEYS_MAX} node keys on each shard");
            return cx.refuse(slot, Request::Subscribe, request, RouterError::Unavailable, &text);
        }
        let added = !subscriber.subscriptions.contains_key(&subscription);
        if added || key.is_some() {
            // The permissions may have changed since the request.
            let coverage = cx.coverage(slot, state.realm, Permission::Subscribe, (state.policy, &state.uri));
            match coverage.for_subscriber(key.is_some() || self.shared.is_member(topic)) {
                Coverage::Whole => {}
                Coverage::Part | Coverage::Wider => _ = state.partly_denied.insert(slot),
                Coverage::None => {
                    let text = forbidden("subscribe to", &state.uri);
                    return cx.refuse(slot, Request::Subscribe, request, RouterError::NotAuthorized, &text);
                }
            }
        }
        if added {
            let place = state.subscribers.len() as u32;
            subscriber.subscriptions.insert(subscription, Subscribed { topic, place });
            state.subscribers.push(slot);
            self.subscriptions += 1;
        }
        if let Some(held) = subscriber.subscriptions.get(&subscription).filter(|held| held.topic == topic) {
            let wanted = asked.and_then(|asked| asked.options);
            Filtered::set(&mut state.filtered, held.place, state.subscribers.len(), wanted);
        }
        let has_options = asked.is_some_and(|asked| asked.get_retained && asked.options.is_some());
        if !has_options {
            cx.tell(slot, Tell::Subscribed { request, subscription });
        }
        if added {
            let created = std::mem::take(&mut state.is_first).then_some((state.created_ms, ""));
            if cx.routes.is_any_heard(state.realm, creation_topics(RouteKind::Topic)) {
                cx.changes.push_back(Change::Held { about: state.about(), session, slot, created });
            }
        }
        if key.is_some() || !state.keys.is_empty() {
            self.set_node_key(cx, topic, slot, key);
        }
        let wants_values = asked.is_none_or(|asked| asked.get_retained || asked.options.is_none());
        self.add_reader(cx, topic, wants_values.then_some(slot));
        if asked.is_some_and(|asked| asked.get_retained) {
            self.replays.begin_replay(cx, &mut self.table, (topic, slot), has_options.then_some(request));
            if !has_options {
                // Few retained events follow SUBSCRIBED at once, ahead of the answers to later requests.
                self.continue_replays(cx);
            }
        }
    }

    /// Delivers the retained messages of a subscription that was made without them.
    pub fn replay_subscription(&mut self, cx: &mut Context<impl Clients>, slot: Slot, subscription: u64) {
        if let Some(held) =
            self.table.subscribers.get(slot).and_then(|it| it.subscriptions.get(&subscription))
        {
            let index = held.topic;
            self.add_reader(cx, index, Some(slot));
            self.replays.begin_replay(cx, &mut self.table, (index, slot), None);
        }
    }

    pub fn unsubscribe(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        request: u64,
        subscription: u64,
    ) {
        let subscriber = self.table.subscriber(slot);
        let owner = Owner { shard: cx.env.me, slot, session: subscriber.session };
        match subscriber.subscriptions.remove(&subscription) {
            Some(held) => {
                let notify = cx.routes.is_any_heard(subscriber.realm, endings(RouteKind::Topic));
                self.remove_subscriber(cx, held, Some(Waiting { owner, request }), notify);
            }
            None => {
                let text = format!("this session holds no subscription {subscription}");
                cx.refuse(slot, Request::Unsubscribe, request, RouterError::NoSuchSubscription, &text);
            }
        }
    }

    /// Revokes a subscription (WAMP, advanced profile, "Subscription Revocation"). False: there is none.
    pub fn revoke(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        subscription: u64,
        reason: RouterError<&str>,
    ) -> bool {
        let subscriber = self.table.subscriber(slot);
        let Some(held) = subscriber.subscriptions.remove(&subscription) else { return false };
        let notify = cx.routes.is_any_heard(subscriber.realm, endings(RouteKind::Topic));
        self.remove_subscriber(cx, held, None, notify);
        cx.env.metrics.count(Counter::SubscriptionsRevoked);
        cx.tell(slot, Tell::Unsubscribed { subscription, reason });
        true
    }

    /// Removes a subscriber from a topic; its session must have dropped the subscription before. `waiting` is
    /// the UNSUBSCRIBE to answer. `notify`: there are subscribers for the meta events.
    fn remove_subscriber(
        &mut self,
        cx: &mut Context<impl Clients>,
        Subscribed { topic, place }: Subscribed,
        waiting: Option<Waiting>,
        notify: bool,
    ) {
        let state = &mut self.table.topics[topic as usize];
        let id = state.id;
        let slot = state.subscribers.swap_remove(place as usize);
        Filtered::remove(&mut state.filtered, place);
        if !state.partly_denied.is_empty() {
            state.partly_denied.remove(&slot);
        }
        let has_keys = !state.keys.is_empty();
        let last = state.subscribers.is_empty() && !state.kept;
        self.subscriptions -= 1;
        if let Some(moved) = state.subscribers.get(place as usize).copied()
            && let Some(subscribed) = self.table.subscriber(moved).subscriptions.get_mut(&id)
        {
            subscribed.place = place;
        }
        if !self.replays.is_empty() {
            self.replays.end_replay(cx, &mut self.table, (topic, slot));
        }
        if has_keys {
            self.set_node_key(cx, topic, slot, None);
        }
        let subscriber = self.table.subscribers.get(slot).filter(|subscriber| notify && !subscriber.silent);
        let about = || self.table.topics[topic as usize].about();
        let gone = subscriber.map(|subscriber| Gone { about: about(), session: subscriber.session, slot });
        self.drop_topic_if_unused(cx, topic);
        if let Some(gone) = gone {
            cx.changes.push_back(Change::Lost { gone: gone.clone(), sole: false });
            cx.changes.push_back(Change::GivenUp { gone, last, waiting });
        } else if let Some(Waiting { request, .. }) = waiting {
            cx.tell(slot, Tell::Ended { kind: RouteKind::Topic, request });
        }
    }

    pub(super) fn drop_topic_if_unused(&mut self, cx: &mut Context<impl Clients>, topic: u32) {
        let state = &self.table.topics[topic as usize];
        let is_awaited = state.deferred > 0 || !state.route_acks.waiting.is_empty();
        if state.kept || !state.subscribers.is_empty() || is_awaited {
            return;
        }
        let state = self.table.topics.remove(topic as usize);
        self.table.ids.remove(state.id, topic);
        self.awaited.remove(&state.route_acks.token);
        self.remove_watcher(cx, &state);
        if !self.shared.remove_member(cx, topic, &state) {
            cx.routes.changing(state.realm).topics.remove(state.policy, &state.uri);
            routing::withdraw(cx, state.realm, TopicRoute::Subscription(state.policy, &state.uri));
        }
    }

    /// Ends a session and removes subscriptions within the turn's budget. `silent`: no meta events.
    pub fn leave(&mut self, cx: &mut Context<impl Clients>, slot: Slot, silent: bool) {
        let Some(subscriber) = self.table.subscribers.get_mut(slot) else { return };
        (subscriber.has_ended, subscriber.silent) = (true, silent);
        let subscriptions = subscriber.subscriptions.keys().copied().collect();
        self.replays.cancel_pages(&mut self.table, slot);
        self.unmark_all(cx, slot);
        self.give_up(cx, slot, subscriptions, false);
    }

    /// Whether the session in a slot has ended but still holds subscriptions.
    pub fn is_leaving(&self, slot: Slot) -> bool {
        self.table.subscribers.get(slot).is_some_and(|subscriber| subscriber.has_ended)
    }

    pub fn continue_leaving(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent()
            && let Some((slot, subscriptions)) = self.leaving.pop_front()
        {
            if self.give_up(cx, slot, subscriptions, false) {
                cx.left.push(slot);
            }
        }
    }

    /// Removes the remaining subscriptions at once, because another session needs the slot.
    pub fn finish_leaving(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        let Some(place) = self.leaving.iter().position(|(other, _)| *other == slot) else { return };
        let (_, subscriptions) = self.leaving.remove(place).unwrap_or_default();
        self.give_up(cx, slot, subscriptions, true);
        cx.left.push(slot);
    }

    /// Removes subscriptions: `all` of those `left`, or as many as the budget allows. Returns true if the
    /// session is gone; otherwise the rest is queued.
    fn give_up(&mut self, cx: &mut Context<impl Clients>, slot: Slot, mut left: Vec<u64>, all: bool) -> bool {
        // Ask once: each removed topic invalidates the cached routes of the realm.
        let notify = cx.routes.is_any_heard(self.table.subscriber(slot).realm, endings(RouteKind::Topic));
        while (all || !cx.env.budget.is_spent())
            && let Some(subscription) = left.pop()
        {
            if let Some(held) = self.table.subscriber(slot).subscriptions.remove(&subscription) {
                self.remove_subscriber(cx, held, None, notify);
            }
            cx.env.budget.spend(GIVE_UP_NS);
        }
        if left.is_empty() {
            return self.table.subscribers.remove(slot).is_some();
        }
        self.leaving.push_back((slot, left));
        false
    }
}
