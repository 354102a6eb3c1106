//! The spans of publications: one on the publisher's node, and one on each other node that gets it.

use crate::broker::Broker;
use crate::context::{Clients, Context};
use crate::spans::{Admitted, Sender, Spans, cut};
use crate::values::properties::context_of;
use crate::values::{Published, RealmIndex, extra};
use base::uri::wamp;
use codec::otlp::Kind;
use codec::otlp::Value::{Number, Text};
use std::time::Duration;

impl Broker {
    /// Records the span of a publication; a `session` of 0 is on another node. `topic` is `uri` as the
    /// sender wrote it.
    pub fn trace_publication(
        &self,
        cx: &mut Context<impl Clients>,
        admitted: Admitted<'_>,
        (protocol, session): (&'static str, u64),
        realm: RealmIndex,
        (uri, topic): (&str, &str),
    ) {
        let route = cx.routes.topic(&mut cx.env, realm, uri).map(|at| cx.routes.cache.at(at));
        let subscribers =
            |index: &u32| self.table.topics.get(*index as usize).map_or(0, |it| it.subscribers.len());
        let [sessions, shards, nodes] = route.map_or([0; 3], |route| {
            [route.topics.iter().map(subscribers).sum(), route.shards.len(), route.nodes.get().len()]
        });
        let is_remote = session == 0;
        let (name, operation, kind) = if is_remote {
            ("deliver", "process", Kind::Consumer)
        } else {
            ("publish", "send", Kind::Producer)
        };
        let attributes = [
            ("messaging.system", Text("signalbox")),
            ("messaging.operation.name", Text(name)),
            ("messaging.operation.type", Text(operation)),
            ("messaging.destination.name", Text(cut(topic))),
            ("signalbox.receivers.sessions", Number(sessions as u64)),
            ("signalbox.receivers.shards", Number(shards as u64)),
            ("signalbox.receivers.nodes", Number(if is_remote { 0 } else { nodes as u64 })),
        ];
        let error = if route.is_some() { "" } else { wamp::INVALID_URI };
        let sender = Sender::of(&cx.routes, realm, (protocol, session));
        cx.spans.record(&mut cx.env, (admitted, sender), (name, kind, Duration::ZERO), &attributes, error);
    }

    /// Records the span of another node's publication, if it gets one.
    #[inline(never)]
    pub(crate) fn trace_delivery(
        &self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        published: &Published<'_>,
    ) {
        let Some(delivery) = extra::delivery(published.extra) else { return };
        let context = context_of(delivery.properties);
        let Some(admitted) = context.and_then(|context| Spans::follow(&mut cx.env, &context)) else { return };
        let (uri, mut name) = (published.topic, String::new());
        let of_mqtt = cx.routes.realms[realm].rules.space().topic(uri, &mut name);
        let topic = of_mqtt.filter(|_| !delivery.is_from_wamp).unwrap_or(uri);
        self.trace_publication(cx, admitted, ("", 0), realm, (uri, topic));
    }
}
