//! WAMP procedures answer MQTT requests (MQTT 5, 4.10).
//!
//! ```text
//! PUBLISH with a response topic ─┬─▶ CALL, if its URI is registered ─▶ result or error ─▶ response topic
//!                                └─▶ subscribers, as any message
//! ```
//! The call and the publication are permitted separately, and either is enough for an acknowledgement.
//!
//! Invariant: a response reaches others only if the grants let the requester publish to its topic.

use crate::conn::conns::Conns;
use crate::conn::mqtt::calls::{Calls, Progress, Reply};
use crate::conn::mqtt::flow::Notice;
use crate::conn::mqtt::outbox;
use crate::conn::mqtt::window::first_ack;
use crate::mqtt::reading::Received;
use crate::mqtt::screening::{self, Passage, Screened, Turn};
use crate::mqtt::{WithMqtt, client_of, publish, spans};
use crate::service::{Sessions, observing};
use base::ids::Match;
use base::uri::order_name;
use codec::mqtt::{self, Error, Properties, PublishProperties, Qos, Reason};
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Slot;
use model::metrics::Counter;
use model::security::{Coverage, Permission};
use router::Router;
use router::context::{Clients, Context, Request, Sent};
use router::error::RouterError;
use router::mesh::{Caller, Terms};
use router::rights::forbidden;
use router::routes::resolve::Callee;
use router::values::delivery::{Delivery, Message};
use router::values::{Answer, Answering, Calling, RealmIndex};
use std::time::Duration;

/// Handles a message with a response topic.
///
/// # Errors
/// The message is refused.
#[inline(never)]
pub(super) fn route_request(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    received: &Received<'_>,
    mut turn: Turn,
    buffer: &mut String,
) -> Result<(), Error> {
    received.check()?;
    let realm = sessions.session(slot).realm;
    let uri = publish::uri_of(&sessions.router.cx, realm, received.message.topic, buffer)?;
    let mut progress = match turn {
        Turn::First if has_callee(&mut sessions.router.cx, realm, uri) => Progress::Asked,
        Turn::First => Progress::NoCall,
        Turn::Again(_) => calls_of(&mut sessions.router.cx.clients, slot).progress,
    };
    if progress == Progress::Asked {
        let (outcome, cx) = (try_call(sessions, slot, (realm, uri), received, turn), &mut sessions.router.cx);
        progress = match outcome {
            // Another MQTT client may answer instead.
            Err(it) if it.reason == Reason::NOT_AUTHORIZED && is_heard(cx, realm, uri) => Progress::NoCall,
            outcome => outcome?,
        };
        turn = Turn::Again(None);
    }
    calls_of(&mut sessions.router.cx.clients, slot).progress = progress;
    if progress == Progress::Asked {
        return Ok(());
    }
    let qos = received.message.delivery.qos;
    match publish::route_message(sessions, slot, received, &[], turn, buffer) {
        Err(error) if progress == Progress::NoCall => return Err(error),
        Err(_) if qos != Qos::Zero => {
            let unreleased = &mut client_of(sessions, slot).flow.busy().unreleased;
            unreleased.extend((qos == Qos::Two).then_some(received.id));
            publish::acknowledge(&mut sessions.router.cx, slot, first_ack(qos), received.id, Ok(()));
        }
        _ => {}
    }
    Ok(())
}

/// The router's own procedures are not for MQTT clients.
fn has_callee(cx: &mut Context<Conns>, realm: RealmIndex, uri: &str) -> bool {
    let callee = cx.routes.callee(&mut cx.env, realm, uri);
    order_name(uri).is_none() && callee.is_some_and(|(callee, _)| callee != Callee::Nobody)
}

fn is_heard(cx: &mut Context<Conns>, realm: RealmIndex, uri: &str) -> bool {
    cx.routes.topic(&mut cx.env, realm, uri).is_some_and(|at| cx.routes.cache.at(at).has_receivers())
}

fn is_granted(cx: &mut Context<Conns>, slot: Slot, permission: Permission, uri: &str) -> bool {
    let realm = cx.clients.session(slot).realm;
    cx.coverage(slot, realm, permission, (Match::Exact, uri)) == Coverage::Whole
}

fn try_call(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    (realm, uri): (RealmIndex, &str),
    received: &Received<'_>,
    turn: Turn,
) -> Result<Progress, Error> {
    let Message { ref delivery, payload, .. } = received.message;
    let frame = Some(received.frame);
    let request = Screened { what: Request::Call, policy: Match::Exact, uri, retain: false, payload, frame };
    let passage = match sessions.needs_check(slot) {
        true => screening::screen(sessions, slot, &request, turn)?,
        false => Passage::ByGrants,
    };
    let flags = match passage {
        Passage::Waits => return Ok(Progress::Asked),
        Passage::ByGrants if !is_granted(&mut sessions.router.cx, slot, Permission::Call, uri) => {
            sessions.count(Counter::ForbiddenCalls);
            return Err(Error::new(Reason::NOT_AUTHORIZED, forbidden("call", uri)));
        }
        Passage::Approved { disclose: true } => Terms::DISCLOSE,
        _ => 0,
    };
    let reply = reply_for(&mut sessions.router, slot, (realm, uri), delivery)?;
    let cx = &mut sessions.router.cx;
    let (mut args, mut who) = (Vec::new(), Vec::new());
    let (from, payload) = reply.format.payload(payload, &mut args);
    let Some(request) = calls_of(&mut cx.clients, slot).open(reply) else {
        cx.env.metrics.count(Counter::LimitReached);
        return Err(Error::new(Reason::QUOTA_EXCEEDED, "too many requests wait for their responses"));
    };
    let time = match delivery.expires_ms {
        0 => RESPONSE_TIME,
        expires_ms => Duration::from_millis(expires_ms.saturating_sub(cx.env.unix_ms())),
    };
    let timeout_ms =
        time.min(cx.env.config.limits.call_timeout_max).as_millis().max(1).try_into().unwrap_or(u32::MAX);
    let owner = cx.clients.owner(cx.env.me, slot);
    let identity = &cx.clients.session(slot).identity;
    if !identity.is_anonymous() {
        identity.disclosed(owner.session).pack(&mut who);
    }
    let (caller, mut terms) =
        (Caller { owner, request }, Terms { session: owner.session, timeout_ms, flags });
    let ppt = &spans::trace_request(cx, caller, (realm, uri), delivery.properties, &mut terms);
    let calling = Calling { caller, terms, key: 0, who: &who, ppt, from, payload: &payload };
    let call = |it: &mut Sessions<_>| it.router.dealer.call(&mut it.router.cx, realm, uri, &calling, &mut 0);
    let called = match observing::is_sampled(sessions, slot) {
        true => observing::call_sampled(sessions, slot, (uri, &[request], payload.bytes_len()), call),
        false => call(sessions),
    };
    called.map(|_| Progress::Called).map_err(|violation| Error::protocol(violation.text))
}

fn reply_for(
    router: &mut Router<Conns>,
    slot: Slot,
    (realm, uri): (RealmIndex, &str),
    delivery: &Delivery<'_>,
) -> Result<Reply, Error> {
    let properties = PublishProperties::read(delivery.properties)?;
    let (topic, mut target) = (properties.response_topic.unwrap_or_default(), String::new());
    let target = publish::uri_of(&router.cx, realm, topic, &mut target)?;
    let cx = &mut router.cx;
    if cx.routes.topic(&mut cx.env, realm, target).is_none() {
        return Err(Error::new(Reason::TOPIC_NAME_INVALID, "this realm does not allow the response topic"));
    }
    if !is_granted(&mut router.cx, slot, Permission::Publish, target)
        && router.broker.own_receivers(&mut router.cx, slot, (realm, target)).is_empty()
    {
        let words = "subscribe to the response topic first: this session may not publish to it";
        return Err(Error::new(Reason::NOT_AUTHORIZED, words));
    }
    Ok(Reply {
        topic: topic.to_owned(),
        correlation_data: properties.correlation_data.map(<[u8]>::to_vec),
        qos: delivery.qos,
        format: router.cx.routes.realms[realm].rules.space().format(uri),
    })
}

/// Publishes the response to a request of the client in `slot`, or sends it to that client alone.
pub(super) fn respond(router: &mut Router<Conns>, slot: Slot, response: &mqtt::Message) {
    let (realm, mut uri) = (router.cx.clients.session(slot).realm, String::new());
    let Ok(uri) = publish::uri_of(&router.cx, realm, &response.topic, &mut uri) else { return };
    let properties = response.properties.encode();
    let delivery = Delivery { qos: response.qos, properties: &properties, ..Delivery::default() };
    let message = Message { topic: &response.topic, delivery, payload: &response.payload };
    if is_granted(&mut router.cx, slot, Permission::Publish, uri) {
        publish::publish_unasked(router, (Slot::NONE, realm), &message, None);
    } else {
        let cx = &mut router.cx;
        let receivers = router.broker.own_receivers(cx, slot, (realm, uri));
        cx.clients.messages(&mut cx.env, &message.as_run(), &receivers, false);
    }
}

fn calls_of(conns: &mut Conns, slot: Slot) -> &mut Calls {
    conns.mqtt(slot).flow.calls.get_or_insert_default()
}

/// Turns the answer to a call of an MQTT client into its response.
#[cold]
pub(crate) fn answer(conns: &mut Conns, slot: Slot, request: u64, answering: &Answering<'_>) -> Sent {
    let (calls, mut out) = (calls_of(conns, slot), Vec::new());
    let Some(Reply { format, .. }) = calls.get(request) else { return Sent::Yes };
    let Some(payload) = format.bytes(answering.from, *answering.payload, &mut out) else {
        return Sent::Untranslatable;
    };
    let user = match answering.kind {
        Answer::Progress => return Sent::Yes,
        Answer::Result => Vec::new(),
        Answer::Error(error) => vec![(ERROR_PROPERTY.to_owned(), error.uri().to_owned())],
    };
    if let Some(Reply { topic, correlation_data, qos, .. }) = calls.close(request) {
        let properties = Properties { correlation_data, user, ..Properties::default() };
        let response = mqtt::Message { properties, ..mqtt::Message::new(&topic, payload, qos) };
        outbox::notify(conns, slot, Notice::Response(Box::new(response)));
    }
    Sent::Yes
}

/// Responds with an error of the router.
pub(super) fn fail(conns: &mut Conns, slot: Slot, request: u64, error: RouterError<&str>, text: &str) {
    let (from, args) = (Serializer::Json, OwnedValue::list([text]).to_bytes(Serializer::Json));
    let payload = &Payload { args: Some(&args), kwargs: None };
    answer(conns, slot, request, &Answering { kind: Answer::Error(error), ppt: &[], from, payload });
}

/// How long a request without a message expiry waits for its procedure.
const RESPONSE_TIME: Duration = Duration::from_secs(30);
/// The user property of a response that holds the URI of an error.
const ERROR_PROPERTY: &str = "wamp_error";
