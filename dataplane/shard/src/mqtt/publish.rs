//! Publishes the messages of MQTT clients.
//!
//! A message with QoS 2 is published when it arrives, and its id is kept until PUBREL (MQTT 5, 4.3.3).
//! Invariant: clients get from a run what they would get if its messages were handled one by one.

use crate::conn::conns::Conns;
use crate::conn::mqtt::window::{first_ack, puback};
use crate::conn::mqtt::{answers, log};
use crate::mqtt::persistent::queue;
use crate::mqtt::reading::{Parts, Received};
use crate::mqtt::screening::{self, Passage, Screened, Turn};
use crate::mqtt::{WithMqtt, input, requests, series, spans};
use crate::service::{Sessions, observing};
use crate::session::request::Verb;
use arrayvec::ArrayVec;
use base::ids::{Match, RouteKind};
use codec::mqtt::{Ack, Error, Frame, Kind, Publish, Qos, Reason};
use codec::wamp::BURST_MAX;
use identity::Slot;
use model::metrics::Counter;
use router::Router;
use router::broker::publish::{Batch, Publish as Publication};
use router::broker::retained::{Backdating, Retention};
use router::context::{Context, Request};
use router::env::text::shorten;
use router::rights::forbidden;
use router::values::delivery::{Message, PROPERTIES_BYTES_MAX, Run, Short, Source};
use router::values::extra::{pack_publisher, with_delivery};
use router::values::{Published, RealmIndex};
use std::time::Duration;

/// Buffers reused from message to message.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    parts: Parts,
    uri: String,
}

/// Handles a PUBLISH, and takes from `rest` those that form a run with it.
///
/// # Errors
/// The connection must end.
pub(super) fn handle_message(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    frame: Frame<'_>,
    rest: &mut &[u8],
    turn: Turn,
) -> Result<(), Error> {
    let cx = &mut sessions.router.cx;
    let feeder = cx.env.feeder_of(cx.clients.at(slot).id);
    let alias_max = cx.clients.config.mqtt.topic_aliases_max;
    let client = cx.clients.mqtt(slot);
    client.flow.published = cx.env.tick;
    let publish = Publish::read(frame, client.version)?;
    let mut scratch = sessions.frontends.mqtt().scratch.take().unwrap_or_default();
    let mut received =
        Received::read((&cx.env, alias_max), &mut client.flow, (frame, &publish), &mut scratch.parts)?;
    cx.env.metrics.add(RECEIVED[publish.qos as usize], matches!(turn, Turn::First).into());
    if publish.qos != Qos::Zero {
        received.message.delivery.source = Source::new(cx.env.config.epoch.0, feeder);
    }
    if publish.qos == Qos::Zero
        || client.flow.owes_nothing()
        || is_new(&mut sessions.router.cx, slot, &publish)?
    {
        let routed = match received.is_request {
            true => requests::route_request(sessions, slot, &received, turn, &mut scratch.uri).map(|()| 0),
            false => route_message(sessions, slot, &received, rest, turn, &mut scratch.uri),
        };
        match routed {
            Ok(used) => *rest = &rest[used..],
            Err(error) => {
                refuse_packet(&mut sessions.router.cx, slot, &publish, received.message.topic, error)?
            }
        }
    }
    sessions.frontends.mqtt().scratch = Some(scratch);
    Ok(())
}

/// Whether a message with an id is to be published. A repetition is only acknowledged.
fn is_new(cx: &mut Context<Conns>, slot: Slot, publish: &Publish<'_>) -> Result<bool, Error> {
    let receive_max = cx.clients.config.mqtt.receive_max;
    let client = cx.clients.mqtt(slot);
    let busy = client.flow.busy();
    if publish.qos == Qos::Two && busy.unreleased.contains(&publish.id) {
        acknowledge(cx, slot, Kind::Pubrec, publish.id, Ok(()));
        return Ok(false);
    }
    // A client that is owed acknowledgements is only slowed down: without them it would send the same
    // messages again on its next connection.
    if client.version.is_v5() && busy.answers.len() == 0 && busy.unreleased.len() >= receive_max.into() {
        let words = format!("at most {receive_max} messages may await their acknowledgement");
        return Err(Error::new(Reason::RECEIVE_MAXIMUM_EXCEEDED, words));
    }
    Ok(true)
}

/// Returns the bytes of `rest` that were published with the message.
///
/// # Errors
/// The message is refused.
#[inline(always)]
pub(super) fn route_message(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    received: &Received<'_>,
    rest: &[u8],
    turn: Turn,
    uri: &mut String,
) -> Result<usize, Error> {
    received.check()?;
    let Message { topic, ref delivery, payload } = received.message;
    let realm = sessions.session(slot).realm;
    let uri = uri_of(&sessions.router.cx, realm, topic, uri)?;
    let (mut passage, mut rest) = (Passage::ByGrants, rest);
    if sessions.needs_check(slot) {
        if matches!(turn, Turn::First) && sessions.is_metered(slot) {
            return route_metered(sessions, slot, received, rest, (realm, uri));
        }
        if observing::is_sampled(sessions, slot) {
            return route_sampled(sessions, slot, received, rest, turn, (realm, uri));
        }
        let (retain, frame) = (delivery.retain, Some(received.frame));
        let request = Screened { what: Request::Publish, policy: Match::Exact, uri, retain, payload, frame };
        (passage, rest) = (screening::screen(sessions, slot, &request, turn)?, &[]);
    }
    if passage == Passage::Waits {
        return Ok(0);
    }
    route_passed::<false>(sessions, slot, received, rest, (realm, uri), passage)
}

/// As [`route_message`], for a session whose traffic is sampled.
#[inline(never)]
fn route_sampled(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    received: &Received<'_>,
    rest: &[u8],
    turn: Turn,
    topic @ (_, uri): (RealmIndex, &str),
) -> Result<usize, Error> {
    let (retain, payload) = (received.message.delivery.retain, received.message.payload);
    let routed = if matches!(turn, Turn::First) && observing::is_only_sampled(sessions, slot) {
        route_metered(sessions, slot, received, rest, topic)
    } else {
        let frame = Some(received.frame);
        let request = Screened { what: Request::Publish, policy: Match::Exact, uri, retain, payload, frame };
        match screening::screen(sessions, slot, &request, turn) {
            Ok(Passage::Waits) => return Ok(0),
            passage => passage.and_then(|it| route_passed::<false>(sessions, slot, received, &[], topic, it)),
        }
    };
    match routed {
        Ok(used) => super::sampling::count_published(sessions, slot, received, topic, &rest[..used]),
        Err(_) => observing::count_refused(sessions, slot, (Verb::Publish, uri), payload.len()),
    }
    routed
}

/// As [`route_message`], for a session that only rate limits restrict.
#[inline(never)]
fn route_metered(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    received: &Received<'_>,
    rest: &[u8],
    topic: (RealmIndex, &str),
) -> Result<usize, Error> {
    if let Some(words) = sessions.spend_request(slot) {
        return Err(Error::new(Reason::QUOTA_EXCEEDED, words));
    }
    route_passed::<true>(sessions, slot, received, rest, topic, Passage::ByGrants)
}

/// Routes a message that limits, rules and the authorizer have let pass. `IS_METERED`: the rest of its run
/// must still be counted against rate limits.
#[inline(always)]
fn route_passed<const IS_METERED: bool>(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    received: &Received<'_>,
    rest: &[u8],
    (realm, uri): (RealmIndex, &str),
    passage: Passage,
) -> Result<usize, Error> {
    let delivery = &received.message.delivery;
    let route = find_route(sessions, slot, (realm, uri), passage)? as usize;
    let disclose = passage == Passage::Approved { disclose: true };
    if sessions.router.cx.env.config.spans.is_on()
        && let Some(properties) =
            spans::trace_message(&mut sessions.router, slot, (realm, uri), &received.message)
    {
        let publish = Publication::new(slot, realm, uri, route);
        return publish_alone(sessions, publish, &received.with_properties(&properties), disclose)
            .map(|()| 0);
    }
    let cx = &mut sessions.router.cx;
    let is_prompt = match delivery.qos {
        Qos::Zero => true,
        Qos::One => cx.clients.mqtt(slot).flow.owes_nothing() && !cx.routes.cache.at(route).delays_acks(),
        Qos::Two => false,
    };
    let publish = Publication::new(slot, realm, uri, route);
    if is_prompt && !delivery.retain && !disclose {
        return Ok(publish_run::<IS_METERED>(sessions, &publish, received, rest));
    }

    publish_alone(sessions, publish, received, disclose).map(|()| 0)
}

/// Publishes a message that is retained or traced, discloses its publisher, or is acknowledged by the broker.
#[inline(never)]
fn publish_alone(
    sessions: &mut Sessions<impl WithMqtt>,
    publish: Publication<'_>,
    received: &Received<'_>,
    disclose: bool,
) -> Result<(), Error> {
    let (slot, delivery) = (publish.publisher, &received.message.delivery);
    let backdating = sessions.frontends.mqtt().outranked.backdating(slot);
    if delivery.retain && sessions.router.broker.acks.is_store_failing() {
        check_repeat(&mut sessions.router, &publish, received, backdating)?;
    }
    let cx = &mut sessions.router.cx;
    if delivery.qos == Qos::Two {
        cx.clients.mqtt(slot).flow.busy().unreleased.insert(received.id);
    }
    let request = (delivery.qos != Qos::Zero)
        .then(|| answers::owe(&mut cx.clients, slot, first_ack(delivery.qos), received.id));
    let session = cx.clients.session(slot);
    let extra = &if disclose { pack_publisher(&session.identity.disclosed(session.id)) } else { Vec::new() };
    submit(&mut sessions.router, Publication { extra, request, ..publish }, &received.message, backdating);
    if request.is_some() {
        bound_answers(&mut sessions.router.cx, slot);
    }
    Ok(())
}

/// Refuses a repeated retained message of MQTT 3 before it is delivered, while the store fails. Such a
/// client repeats it until it is stored. The store still gets it, to show when it works again.
#[cold]
fn check_repeat(
    router: &mut Router<Conns>,
    publish: &Publication<'_>,
    received: &Received<'_>,
    backdating: Option<Backdating>,
) -> Result<(), Error> {
    let (Publication { publisher: slot, realm, topic: uri, .. }, cx) = (*publish, &mut router.cx);
    let (version, Message { delivery, payload, .. }) = (cx.clients.mqtt(slot).version, &received.message);
    if version.is_v5() || delivery.qos == Qos::Zero || !Publish::read(received.frame, version)?.dup {
        return Ok(());
    }
    let (mut extra, mut args) = (Vec::new(), Vec::new());
    with_delivery(&[], delivery, &mut extra);
    let format = cx.routes.realms[realm].rules.space().format(uri);
    let (from, payload) = format.payload(payload, &mut args);
    let published = Published::new(uri, cx.env.global_id(), &extra, from, payload);
    router.broker.retain(cx, realm, &published, Retention { ttl: None, backdating }, 0, true);
    cx.env.metrics.count(Counter::RetainedUnstored);
    let words = "retained messages cannot be stored now; check the control plane and its disk";
    Err(Error::new(Reason::QUOTA_EXCEEDED, words))
}

#[inline]
pub(super) fn uri_of<'u>(
    cx: &Context<Conns>,
    realm: RealmIndex,
    topic: &str,
    uri: &'u mut String,
) -> Result<&'u str, Error> {
    let space = cx.routes.realms[realm].rules.space();
    space.uri(topic, uri).map_err(|error| Error::new(Reason::TOPIC_NAME_INVALID, error.to_string()))
}

/// The place of a URI in the route cache, if the session may publish to it.
#[inline]
fn find_route(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    (realm, uri): (RealmIndex, &str),
    passage: Passage,
) -> Result<u32, Error> {
    let is_guarded = passage == Passage::ByGrants && sessions.is_guarded(slot);
    if is_guarded && !sessions.may_use(slot, RouteKind::Topic, uri) {
        sessions.count(Counter::ForbiddenPublishes);
        return Err(Error::new(Reason::NOT_AUTHORIZED, forbidden("publish to", uri)));
    }
    let cx = &mut sessions.router.cx;
    let session = cx.clients.session(slot);
    let mut near = session.last_topic;
    if cx.routes.topic_near(&mut cx.env, realm, uri, &mut near).is_none() {
        let words = format!("this realm allows no publications to {:?}", shorten(uri));
        return Err(Error::new(Reason::TOPIC_NAME_INVALID, words));
    }
    if is_guarded {
        sessions.note_use(slot, RouteKind::Topic, uri, near);
    } else {
        (session.last_topic, session.may_publish) = (near, 0);
    }
    Ok(near)
}

/// Publishes and acknowledges a message with those like it. Returns their bytes in `following`.
#[inline(always)]
fn publish_run<'a, const IS_METERED: bool>(
    sessions: &mut Sessions<impl WithMqtt>,
    publish: &Publication<'_>,
    received: &Received<'a>,
    following: &'a [u8],
) -> usize {
    let slot = publish.publisher;
    let Message { topic, ref delivery, payload } = received.message;
    let packet_max = sessions.router.cx.clients.listener(slot).message_max as usize;
    let mut payloads = ArrayVec::new();
    let mut acks = ArrayVec::<_, BURST_MAX>::new();
    payloads.push(payload);
    acks.push(puback(received.id));
    let mut rest = following;
    received.take_run(&mut rest, packet_max, &mut payloads, |id| acks.push(puback(id)));
    if payloads.len() == 1
        && following.first() == Some(&series::PLAIN_PUBLISH)
        && delivery.is_plain()
        && let used @ 1.. =
            series::publish_series(sessions, publish, Short { topic, payload }, following, IS_METERED)
    {
        return used;
    }
    if IS_METERED && payloads.len() > 1 {
        let admitted = 1 + sessions.admit_burst(slot, (Verb::Publish, publish.topic), payloads.len() - 1);
        if admitted < payloads.len() {
            payloads.truncate(admitted);
            acks.truncate(admitted);
            rest = skip_packets(following, admitted - 1, packet_max);
        }
    }
    let Router { cx, broker, .. } = &mut sessions.router;
    let more = payloads.len() as u64 - 1;
    cx.env.metrics.add(Counter::MessagesReceived, more);
    cx.env.metrics.add(RECEIVED[delivery.qos as usize], more);
    let run = Run { topic, delivery, payloads: &payloads };
    broker.publish(cx, publish, Batch::Messages(&run));
    if delivery.qos != Qos::Zero {
        cx.clients.push_packet(&mut cx.env, slot, |out| out.extend_from_slice(acks.as_flattened()));
        cx.env.metrics.add(Counter::MessagesSent, more);
    }
    following.len() - rest.len()
}

/// The bytes behind the first `count` packets of a run.
#[cold]
pub(super) fn skip_packets(run: &[u8], count: usize, packet_max: usize) -> &[u8] {
    (0..count).fold(run, |rest, _| {
        let (_, length) = Frame::read(rest, packet_max).ok().flatten().expect("a run has whole packets");
        &rest[length..]
    })
}

/// Publishes one message, and has it retained if it asks for that.
fn submit(
    router: &mut Router<Conns>,
    publish: Publication<'_>,
    message: &Message<'_>,
    backdating: Option<Backdating>,
) {
    let (cx, delivery) = (&mut router.cx, &message.delivery);
    let lifetime = || Duration::from_millis(delivery.expires_ms.saturating_sub(cx.env.unix_ms()).max(1));
    let retain =
        delivery.retain.then(|| Retention { ttl: (delivery.expires_ms != 0).then(lifetime), backdating });
    router.broker.publish(cx, &Publication { retain, ..publish }, Batch::Messages(&message.as_run()));
}

/// Publishes a message without checks or an answer. `slot` is [`Slot::NONE`] if its session has ended.
pub(super) fn publish_unasked(
    router: &mut Router<Conns>,
    (slot, realm): (Slot, RealmIndex),
    message: &Message<'_>,
    backdating: Option<Backdating>,
) {
    match uri_of(&router.cx, realm, message.topic, &mut String::new()) {
        Ok(uri) if message.delivery.properties.len() <= PROPERTIES_BYTES_MAX => {
            if let Some(route) = router.cx.routes.topic(&mut router.cx.env, realm, uri) {
                submit(router, Publication::new(slot, realm, uri, route), message, backdating);
            }
        }
        _ => router.cx.env.metrics.count(Counter::LimitReached),
    }
}

/// Answers a message that is not published. With QoS 0 there is no answer, so a fault of the message
/// itself ends the connection.
#[cold]
fn refuse_packet(
    cx: &mut Context<Conns>,
    slot: Slot,
    publish: &Publish<'_>,
    topic: &str,
    error: Error,
) -> Result<(), Error> {
    log::refused_message(&mut cx.clients, &cx.env, slot, Some(topic), &error);
    match (publish.qos, error.reason) {
        (Qos::Zero, Reason::NOT_AUTHORIZED | Reason::QUOTA_EXCEEDED | Reason::UNSPECIFIED_ERROR) => {}
        (Qos::Zero, _) | (_, Reason::RETAIN_NOT_SUPPORTED) => return Err(error),
        (qos, _) => acknowledge(cx, slot, first_ack(qos), publish.id, Err(error)),
    }
    Ok(())
}

pub(super) fn handle_release(cx: &mut Context<Conns>, slot: Slot, frame: Frame<'_>) -> Result<(), Error> {
    let client = cx.clients.mqtt(slot);
    let id = Ack::read(frame, client.version)?.id;
    let is_known = client.flow.busy().unreleased.remove(&id);
    if is_known && let Some(line) = cx.env.lines.of_slot(slot) {
        queue::store_release(cx, slot, line, id);
        return Ok(());
    }
    let outcome = if is_known { Ok(()) } else { Err(Error::new(Reason::PACKET_ID_NOT_FOUND, "")) };
    acknowledge(cx, slot, Kind::Pubcomp, id, outcome);
    Ok(())
}

/// Sends an acknowledgement behind those that are owed.
pub(super) fn acknowledge(
    cx: &mut Context<Conns>,
    slot: Slot,
    kind: Kind,
    id: u16,
    outcome: Result<(), Error>,
) {
    let request = answers::owe(&mut cx.clients, slot, kind, id);
    answers::answer_owed(&mut cx.clients, &mut cx.env, slot, request, outcome);
    bound_answers(cx, slot);
}

/// Has the packets of a client wait while it is owed too many acknowledgements.
pub(super) fn bound_answers(cx: &mut Context<Conns>, slot: Slot) {
    let receive_max = cx.clients.config.mqtt.receive_max;
    let answers = &mut cx.clients.mqtt(slot).flow.busy().answers;
    if answers.len() > receive_max.into() && !answers.holds_input {
        answers.holds_input = true;
        input::hold(cx, slot);
    }
}

/// By QoS.
const RECEIVED: [Counter; 3] = [Counter::MqttReceived0, Counter::MqttReceived1, Counter::MqttReceived2];
