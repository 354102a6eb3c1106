//! Series: consecutive publications without options whose topics have the same receivers. They are delivered
//! together, whether they come from a session, another shard or another node.

use crate::broker::Broker;
use crate::broker::publish::{Publish, Remote, Sender};
use crate::context::{Clients, Context};
use crate::routes::series::SeriesRoutes;
use crate::values::delivery::{Delivery, Run, Short};
use crate::values::{Events, Published, RealmIndex};
use arrayvec::ArrayVec;
use base::ids::Match;
use codec::topics::only_binary;
use codec::wamp::{BURST_MAX, Plain, Serializer};
use identity::Slot;

impl Broker {
    /// Publishes the events of a session. `routes` has the route of each.
    #[inline(never)]
    pub(super) fn publish_events(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        (from, events): (Serializer, &mut [Plain<'_>]),
        routes: &[u32],
    ) {
        events.iter_mut().for_each(|event| event.id = cx.env.global_id());
        let is_delivered = self.deliver_events(cx, publish, from, events);
        let mut remote = Remote::of(publish.realm, cx.routes.cache.at(publish.route));
        if is_delivered && remote.is_empty() {
            return;
        }
        for (&Plain { id, uri: topic, payload }, &route) in events.iter().zip(routes) {
            let (route, published) = (route as usize, Published::new(topic, id, &[], from, payload));
            if is_delivered {
                remote.subscription = cx.routes.cache.at(route).subscription;
                remote.forward(cx, publish.publisher, &published, false);
            } else {
                self.publish_one(cx, &Publish { topic, route, ..*publish }, published, false);
            }
        }
    }

    /// Publishes the messages of a session. `routes` has the route of each.
    #[inline(never)]
    pub(super) fn publish_series(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        series: &[Short<'_>],
        routes: &[u32],
    ) {
        let is_delivered = self.gather_all(cx, publish);
        self.gathered.send_series(cx, series);
        let mut remote = Remote::of(publish.realm, cx.routes.cache.at(publish.route));
        if is_delivered && remote.is_empty() {
            return;
        }
        let (mut uri, mut args) = (std::mem::take(&mut self.gathered.names), cx.env.pool.buffer());
        for (&Short { topic, payload }, &route) in series.iter().zip(routes) {
            let route = route as usize;
            cx.routes.cache.uri(route).clone_into(&mut uri);
            if is_delivered {
                let format = cx.routes.realms[publish.realm].rules.space().format(&uri);
                let (from, payload) = format.payload(payload, &mut args);
                let published = Published::new(&uri, cx.env.global_id(), &[], from, payload);
                remote.subscription = cx.routes.cache.at(route).subscription;
                remote.forward(cx, publish.publisher, &published, false);
            } else {
                let run = Run { topic, delivery: &Delivery::default(), payloads: &[payload] };
                self.publish_as_events(cx, &Publish { topic: &uri, route, ..*publish }, &run, false);
            }
        }
        cx.env.pool.put_back(args);
        self.gathered.names = uri;
    }

    /// Takes events without options from another shard or node. Their payloads have the same parts.
    pub(crate) fn receive_events(
        &mut self,
        cx: &mut Context<impl Clients>,
        (sender, realm): (Sender, RealmIndex),
        from: Serializer,
        mut events: &[Plain<'_>],
    ) {
        let (mut guess, mut routes) = (u32::MAX, SeriesRoutes::new());
        while let Some(first) = events.first() {
            let route = cx.routes.topic_near(&mut cx.env, realm, first.uri, &mut guess);
            let next = route.and_then(|_| cx.routes.series(realm, guess, None, events, &mut routes));
            let count = route.map_or(1, |_| routes.len());
            let (series, publish) =
                (&events[..count], Publish::new(Slot::NONE, realm, first.uri, guess as usize));
            let is_delivered = count > 1 && self.deliver_events(cx, &publish, from, series);
            let onward =
                is_delivered.then(|| Remote::onward(sender, realm, cx.routes.cache.at(publish.route)));
            for (at, &Plain { id, uri, payload }) in series.iter().enumerate() {
                let published = Published::new(uri, id, &[], from, payload);
                match &onward {
                    Some(onward) if onward.is_empty() => break,
                    Some(onward) => _ = onward.forward(cx, Slot::NONE, &published, false),
                    None => {
                        let guess = &mut routes.get(at).copied().unwrap_or(guess);
                        self.receive(cx, sender, realm, &published, guess);
                    }
                }
            }
            (events, guess) = (&events[count..], next.unwrap_or(guess));
        }
    }

    /// Delivers a series together, if its local subscribers need no check and all take the same form. Those
    /// of events must hold one subscription: with two, a session gets each event for both before the next.
    fn deliver_events(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        from: Serializer,
        events: &[Plain<'_>],
    ) -> bool {
        let route = cx.routes.cache.at(publish.route);
        let is_deposited =
            route.has_persistent && cx.env.lines.follows_deposits(publish.publisher, publish.topic);
        if is_deposited || !route.is_plain() {
            return false;
        }
        if let [index] = route.topics[..]
            && let Some(topic) = self.table.topics.get(index as usize)
            && topic.filtered.is_none()
            && topic.takes_all(&cx.routes)
        {
            let events =
                Events { subscription: topic.id, is_pattern: topic.policy != Match::Exact, from, events };
            cx.clients.events(&mut cx.env, &events, &topic.subscribers, publish.except());
            return true;
        }
        route.topics.is_empty() || self.deliver_as_messages(cx, publish, from, events)
    }

    /// Delivers events that began as messages of bytes to subscribers of such messages.
    fn deliver_as_messages(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        from: Serializer,
        events: &[Plain<'_>],
    ) -> bool {
        if only_binary(from, events[0].payload).is_none() || !self.gather_all(cx, publish) {
            return false;
        }
        let (space, mut names) =
            (cx.routes.realms[publish.realm].rules.space(), std::mem::take(&mut self.gathered.names));
        let mut parts = ArrayVec::<_, BURST_MAX>::new();
        names.clear();
        for Plain { uri, payload, .. } in events {
            let start = names.len();
            let Some(payload) = only_binary(from, *payload) else { break };
            let Some(topic) = space.topic(uri, &mut self.gathered.topic) else { break };
            names.push_str(topic);
            parts.push((start..names.len(), payload));
        }
        let is_whole = parts.len() == events.len();
        if is_whole {
            let mut series = ArrayVec::<_, BURST_MAX>::new();
            series.extend(parts.drain(..).map(|(name, payload)| Short { topic: &names[name], payload }));
            self.gathered.send_series(cx, &series);
        }
        self.gathered.receivers.clear();
        self.gathered.names = names;
        is_whole
    }
}
