//! Dispatches the packets that carry messages and subscriptions, and the broker's answers to them.

use crate::conn::conns::Conns;
use crate::conn::mqtt::flow::Notice;
use crate::conn::mqtt::{answers, log, outbox};
use crate::mqtt::persistent::queue;
use crate::mqtt::screening::Turn;
use crate::mqtt::{WithMqtt, ending, input, publish, requests, subscribe};
use crate::service::Sessions;
use codec::mqtt::{Ack, Error, Frame, Kind, Reason};
use identity::Slot;
use model::metrics::Counter;
use router::context::{Context, Request, Tell};
use router::env::ShardEnv;
use router::error::RouterError;

/// Handles a packet and those at the start of `bytes` behind it that are like it. `bytes` begins with the
/// packet, which has `length` bytes. Returns the bytes that it has used.
#[inline]
pub(super) fn handle_traffic(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    bytes: &[u8],
    frame: Frame<'_>,
    length: usize,
) -> usize {
    sessions.count(Counter::MessagesReceived);
    let mut rest = &bytes[length..];
    let outcome = match frame.kind() {
        Kind::Publish => publish::handle_message(sessions, slot, frame, &mut rest, Turn::First),
        Kind::Pubrel => publish::handle_release(&mut sessions.router.cx, slot, frame),
        Kind::Subscribe | Kind::Unsubscribe => subscribe::handle_filters(sessions, slot, frame, &mut rest),
        _ => match outbox::take_pubacks(&mut sessions.router.cx.clients, slot, bytes) {
            0 => handle_ack(&mut sessions.router.cx, slot, frame),
            count => {
                rest = &bytes[count * length..];
                let cx = &mut sessions.router.cx;
                cx.env.metrics.add(Counter::MessagesReceived, count as u64 - 1);
                outbox::refill(&mut cx.clients, &mut cx.env, slot);
                Ok(())
            }
        },
    };
    end_packet(sessions, slot, outcome);
    bytes.len() - rest.len()
}

fn handle_ack(cx: &mut Context<Conns>, slot: Slot, frame: Frame<'_>) -> Result<(), Error> {
    let ack = Ack::read(frame, cx.clients.mqtt(slot).version)?;
    outbox::take_ack(&mut cx.clients, &mut cx.env, slot, ack)?;
    outbox::refill(&mut cx.clients, &mut cx.env, slot);
    Ok(())
}

#[inline]
pub(super) fn end_packet(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, outcome: Result<(), Error>) {
    if let Err(error) = outcome {
        input::bad_packet(sessions, slot, &error);
    }
    take_notices(sessions);
}

#[inline]
pub(crate) fn take_notices(sessions: &mut Sessions<impl WithMqtt>) {
    while !sessions.router.cx.clients.post.notices.is_empty() {
        take_each_notice(sessions);
    }
}

#[inline(never)]
fn take_each_notice(sessions: &mut Sessions<impl WithMqtt>) {
    let mut notices = std::mem::take(&mut sessions.router.cx.clients.post.notices);
    for (id, notice) in notices.drain(..) {
        if sessions.router.cx.clients.get(id).is_some_and(|conn| conn.session.is_some()) {
            flow_notice(sessions, id.slot, notice);
            sessions.settle();
        }
    }
    notices.append(&mut sessions.router.cx.clients.post.notices);
    sessions.router.cx.clients.post.notices = notices;
}

fn flow_notice(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, notice: Notice) {
    let cx = &mut sessions.router.cx;
    match notice {
        Notice::Room => sessions.router.broker.resume_pages(cx, slot),
        Notice::Response(response) => requests::respond(&mut sessions.router, slot, &response),
        Notice::Filter => {
            input::release(cx, slot);
            subscribe::continue_filters(sessions, slot, Turn::First);
        }
        Notice::Ended { token } => sessions.router.broker.drop_copy(cx, slot, token),
        Notice::Answered => input::release(cx, slot),
        Notice::Stored { id, step } => queue::store_step(sessions, slot, id, step),
        Notice::Refused(it) => log::refused_filter(&mut cx.clients, &cx.env, slot, &it.0, &it.1),
        Notice::Fault(error) => ending::close(sessions, slot, error.reason, &error.words),
    }
}

/// [`Clients::tell`](router::context::Clients::tell) for an MQTT client.
#[inline(never)]
pub(crate) fn tell(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, message: Tell<'_>) {
    match message {
        Tell::Published { request, .. } => answers::answer_owed(conns, env, slot, request, Ok(())),
        Tell::Refused { what: what @ Request::Publish, request, error: cause, text } => {
            let error = error_of(what, cause, text);
            log::refused_message(conns, env, slot, None, &error);
            // The message was delivered. Without an acknowledgement, a client that cannot be told of the
            // limit would have it delivered again at each reconnect.
            let is_settled = !conns.mqtt(slot).version.is_v5() && cause == RouterError::RetainLimit;
            answers::answer_owed(conns, env, slot, request, if is_settled { Ok(()) } else { Err(error) });
        }
        Tell::Refused { what: Request::Call, request, error, text } => {
            requests::fail(conns, slot, request, error, text);
        }
        Tell::Subscribed { .. } | Tell::Ended { .. } => decide_filter(conns, slot, Ok(())),
        Tell::Refused { what: what @ (Request::Subscribe | Request::Unsubscribe), error, text, .. } => {
            decide_filter(conns, slot, Err(error_of(what, error, text)));
        }
        // MQTT has no packet for this. The client learns which one it was when it subscribes again.
        Tell::Unsubscribed { reason, .. } => {
            let words = format!("a subscription was revoked ({})", reason.uri());
            outbox::notify(conns, slot, Notice::Fault(Error::new(Reason::NOT_AUTHORIZED, words)));
        }
        _ => {}
    }
}

/// Records the outcome of the current filter of a client.
pub(super) fn decide_filter(conns: &mut Conns, slot: Slot, outcome: Result<(), Error>) {
    let Some(filters) = &mut conns.mqtt(slot).flow.filters else { return };
    let refusal = outcome.as_ref().err().filter(|error| error.reason.is_error());
    let refused = filters.current().zip(refusal).map(|(asked, error)| (asked.filter.clone(), error.clone()));
    filters.decide(outcome);
    let awaits_broker = std::mem::take(&mut filters.awaits_broker);
    if let Some(refused) = refused {
        outbox::notify(conns, slot, Notice::Refused(Box::new(refused)));
    }
    if awaits_broker {
        outbox::notify(conns, slot, Notice::Filter);
    }
}

pub(super) fn error_of(what: Request, error: RouterError<&str>, text: &str) -> Error {
    let reason = match error {
        RouterError::NoSuchSubscription => return Error::new(Reason::NO_SUBSCRIPTION_EXISTED, ""),
        RouterError::NotAuthorized => Reason::NOT_AUTHORIZED,
        RouterError::InvalidUri if matches!(what, Request::Publish | Request::Call) => {
            Reason::TOPIC_NAME_INVALID
        }
        RouterError::InvalidUri => Reason::TOPIC_FILTER_INVALID,
        RouterError::FeatureNotSupported if what == Request::Publish => Reason::RETAIN_NOT_SUPPORTED,
        RouterError::FeatureNotSupported => Reason::WILDCARDS_NOT_SUPPORTED,
        RouterError::Unavailable
        | RouterError::RetainLimit
        | RouterError::RateLimited
        | RouterError::PayloadTooLarge => Reason::QUOTA_EXCEEDED,
        _ => Reason::UNSPECIFIED_ERROR,
    };
    Error::new(reason, text.to_owned())
}
