//! The spans of MQTT messages. Their user properties are never changed (MQTT 5, 3.3.2.3.7), but a message
//! that starts a trace gains a `traceparent`.

use crate::conn::conns::Conns;
use codec::trace::Context as TraceContext;
use identity::Slot;
use router::Router;
use router::context::Context;
use router::mesh::{Caller, Terms};
use router::spans::{Sender, Traced};
use router::values::RealmIndex;
use router::values::delivery::{Message, PROPERTIES_BYTES_MAX};
use router::values::properties::{context_of, has_parent, with_context};
use std::borrow::Cow;

/// Records the span of a message, if it gets one. Then it returns the properties to publish it with.
#[inline(never)]
pub(super) fn trace_message<'a>(
    Router { cx, broker, .. }: &mut Router<Conns>,
    slot: Slot,
    (realm, uri): (RealmIndex, &str),
    message: &Message<'a>,
) -> Option<Cow<'a, [u8]>> {
    let properties = message.delivery.properties;
    if properties.is_empty() && !cx.is_due(Traced::Publication) {
        return None;
    }
    let context = context_of(properties);
    if context.is_none() && has_parent(properties) {
        return None;
    }
    let admitted = cx.spans.sample(&mut cx.env, Traced::Publication, context.as_ref())?;
    let session = cx.clients.session(slot).id;
    broker.trace_publication(cx, admitted, (PROTOCOL, session), realm, (uri, message.topic));
    let with_root = || {
        let id = admitted.id;
        with_context(properties, &TraceContext { id, parent: &id.text(), state: "" })
    };
    let started = context.is_none().then(with_root).filter(|it| it.len() <= PROPERTIES_BYTES_MAX);
    Some(started.map_or(Cow::Borrowed(properties), Cow::Owned))
}

/// Begins the span of a request's call, if it gets one. Returns the call's attributes.
pub(super) fn trace_request(
    cx: &mut Context<Conns>,
    caller: Caller,
    (realm, uri): (RealmIndex, &str),
    properties: &[u8],
    terms: &mut Terms,
) -> Vec<u8> {
    let from = (caller, Sender::of(&cx.routes, realm, (PROTOCOL, caller.owner.session)));
    cx.spans.begin_call(&mut cx.env, from, uri, context_of(properties), (terms, Vec::new()))
}

const PROTOCOL: &str = "mqtt";
