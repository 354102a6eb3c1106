//! Passes on the trace contexts in the options of publications and calls, and begins their spans.

use crate::conn::conns::Conns;
use crate::session::request::Request;
use codec::trace::{Context as TraceContext, WAMP_PARENT, WAMP_STATE};
use codec::wamp::Value;
use identity::Slot;
use model::metrics::Counter;
use router::Router;
use router::context::Context;
use router::dealer::calls::CallState;
use router::env::ShardEnv;
use router::mesh::{Caller, Terms};
use router::spans::{Sender, Traced};
use router::values::delivery::{Delivery, PROPERTIES_BYTES_MAX, Qos};
use router::values::extra::{self, PublishOptions};
use router::values::properties::{context_of, has_parent, with_context};

/// Adds the context of a publication to its packed options, and records its span if it gets one.
#[cold]
pub(super) fn trace_publication(
    Router { cx, broker, .. }: &mut Router<Conns>,
    slot: Slot,
    request: Request<'_>,
    asked: PublishOptions,
    packed: Vec<u8>,
) -> Vec<u8> {
    if !asked.has_context && !cx.env.config.spans.is_on() {
        return packed;
    }
    let qos = if asked.acknowledge { Qos::One } else { Qos::Zero };
    let delivery =
        extra::delivery(&packed).unwrap_or(Delivery { qos, is_from_wamp: true, ..Delivery::default() });
    // User properties in the option `_mqtt` are passed on as they are.
    let (is_in_properties, texts) = (has_parent(delivery.properties), texts_of(&request));
    let context =
        if is_in_properties { context_of(delivery.properties) } else { checked(&mut cx.env, &texts) };
    if is_in_properties && context.is_none() {
        return packed;
    }
    let admitted = cx.spans.sample(&mut cx.env, Traced::Publication, context.as_ref());
    if let Some(admitted) = admitted {
        let (sender, realm) = (sender_of(cx, slot), cx.clients.session(slot).realm);
        broker.trace_publication(cx, admitted, sender, realm, (request.uri, request.uri));
    }
    let properties = match (context, admitted) {
        (Some(context), _) if !is_in_properties => with_context(delivery.properties, &context),
        (None, Some(root)) => with_context(
            delivery.properties,
            &TraceContext { id: root.id, parent: &root.id.text(), state: "" },
        ),
        _ => return packed,
    };
    if packed.len() - delivery.properties.len() + properties.len() > PROPERTIES_BYTES_MAX {
        cx.env.metrics.count(Counter::TraceContextsDropped);
        return packed;
    }
    let (has_only_context, mut out) = (delivery.properties.is_empty(), Vec::new());
    extra::with_delivery(
        &packed,
        &Delivery { properties: &properties, has_only_context, ..delivery },
        &mut out,
    );
    out
}

/// Adds the context for the callee to the terms, key and attributes of a call, and begins its span if it
/// gets one. In the given terms, [`Terms::WATCHED`] means that the call has the option.
#[cold]
pub(super) fn trace_call(
    Router { cx, dealer, .. }: &mut Router<Conns>,
    slot: Slot,
    request: Request<'_>,
    (mut terms, key, attributes): (Terms, u64, Vec<u8>),
) -> (Terms, u64, Vec<u8>) {
    terms.flags &= !Terms::WATCHED;
    if dealer.state_of(slot, request.id) != CallState::New {
        return (terms, key, attributes);
    }
    let texts = texts_of(&request);
    let context = checked(&mut cx.env, &texts);
    let caller = Caller { owner: cx.clients.owner(cx.env.me, slot), request: request.id };
    let (sender, realm) = (sender_of(cx, slot), cx.clients.session(slot).realm);
    let from = (caller, Sender::of(&cx.routes, realm, sender));
    let attributes = cx.spans.begin_call(&mut cx.env, from, request.uri, context, (&mut terms, attributes));
    (terms, key, attributes)
}

/// The protocol and the id of a session that does not speak MQTT.
fn sender_of(cx: &mut Context<Conns>, slot: Slot) -> (&'static str, u64) {
    let protocol = if cx.clients.at(slot).is_hosted() { "http" } else { "wamp" };
    (protocol, cx.clients.session(slot).id)
}

fn texts_of<'a>(request: &Request<'a>) -> [Option<Value<'a>>; 2] {
    [WAMP_PARENT, WAMP_STATE].map(|key| request.original_options().get(key))
}

/// Counts a context that is not passed on whole. No request is refused for its context.
fn checked<'t>(env: &mut ShardEnv, [parent, state]: &'t [Option<Value<'_>>; 2]) -> Option<TraceContext<'t>> {
    let (parent, state) =
        (parent.as_ref()?.as_str(), state.as_ref().and_then(Value::as_str).unwrap_or_default());
    let context = parent.and_then(|parent| TraceContext::new(parent, state));
    if !context.is_some_and(|context| context.has_whole(state)) {
        env.metrics.count(Counter::TraceContextsDropped);
    }
    context
}
