//! Encodes the broker's and dealer's values as messages.

use crate::conn::conns::Conns;
use crate::conn::pipelines::Outcome;
use crate::conn::queues::{Class, Queued};
use crate::session::features::Features;
use base::ids::RouteKind;
use base::uri::wamp;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Burst, OwnedValue, Payload, Plain, Serializer};
use identity::{Disclosed, Slot};
use router::context::{Invocation, Request, Sent, Tell};
use router::env::ShardEnv;
use router::values::details::Details;
use router::values::options::unpacked;
use router::values::{Answer, Answering, TRUST};

#[inline]
pub(crate) fn invocation(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, call: &Invocation<'_>) -> Sent {
    let Invocation { request, registration, ref details, more, from, payload } = *call;
    let mut send = |fields: &[(&str, Field<'_>)]| {
        pass_payload(conns, env, slot, Class::Invocation, from, payload, |to, out, payload| {
            encode::invocation(to, out, request, registration, fields, *payload);
        })
    };
    match details {
        None => send(&[]),
        Some(details) => with_details(details, more, send),
    }
}

#[inline]
pub(crate) fn answer(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    request: u64,
    answering: &Answering<'_>,
) -> Sent {
    let Answering { kind, ppt, from, payload } = *answering;
    let mut details = Vec::new();
    if !ppt.is_empty() || kind == Answer::Progress {
        details.extend(unpacked(ppt));
        details.extend((kind == Answer::Progress).then_some(("progress", Field::Bool(true))));
    }
    pass_payload(conns, env, slot, Class::Reply, from, payload, |to, out, payload| match kind {
        Answer::Progress | Answer::Result => encode::result(to, out, request, &details, *payload),
        Answer::Error(error) => encode::error(to, out, code::CALL, request, &details, error.uri(), *payload),
    })
}

#[inline]
pub(crate) fn send_burst(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    registration: Option<u64>,
    messages: &[Plain<'_>],
) {
    let code = if registration.is_some() { code::INVOCATION } else { code::RESULT };
    let serializer = conns.at(slot).serializer;
    conns.push_burst(
        env,
        slot,
        &Burst { serializer, code, before: None, after: registration, names_topics: false, messages },
    );
}

#[inline]
pub(crate) fn tell(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, message: Tell<'_>) {
    match message {
        Tell::Ended { request, .. } if conns.pipelines.keeps(slot, request, || Outcome::Ended) => return,
        Tell::Subscribed { request, .. } | Tell::Registered { request, .. } | Tell::Ended { request, .. } => {
            conns.pipelines.answered(slot, request);
        }
        _ => {}
    }
    let mut ids = |code, ids: &[u64]| {
        conns.reply(env, slot, |serializer, out| encode::ids(serializer, out, code, ids));
    };
    match message {
        Tell::Subscribed { request, subscription } => ids(code::SUBSCRIBED, &[request, subscription]),
        Tell::Registered { request, registration } => ids(code::REGISTERED, &[request, registration]),
        Tell::Published { request, publication } => ids(code::PUBLISHED, &[request, publication]),
        Tell::Ended { kind: RouteKind::Topic, request } => ids(code::UNSUBSCRIBED, &[request]),
        Tell::Ended { kind: RouteKind::Procedure, request } => ids(code::UNREGISTERED, &[request]),
        Tell::Refused { what, request, error, text } => {
            if !conns.pipelines.keeps_refusal(slot, (what, request), error, text) {
                push_error(conns, env, slot, (what, request), error.uri(), text);
            }
        }
        Tell::Unsubscribed { subscription, reason } => {
            if conns.session(slot).features.has(Features::SUBSCRIBER_REVOCATION) {
                let details =
                    [("subscription", Field::UInt(subscription)), ("reason", Field::Str(reason.uri()))];
                conns.reply(env, slot, |serializer, out| {
                    encode::id_dict(serializer, out, code::UNSUBSCRIBED, 0, &details);
                });
            }
        }
        // `reason` must be a URI, because clients end their sessions over anything else.
        Tell::Unregistered { registration, reason, message } => {
            if conns.session(slot).features.has(Features::CALLEE_REVOCATION) {
                let details = [
                    ("registration", Field::UInt(registration)),
                    ("reason", Field::Str(reason.uri())),
                    ("message", Field::Str(message)),
                ];
                let details = if message.is_empty() { &details[..2] } else { &details[..] };
                conns.reply(env, slot, |serializer, out| {
                    encode::id_dict(serializer, out, code::UNREGISTERED, 0, details);
                });
            }
        }
        Tell::Interrupt { request, mode, timeout } => {
            let reason = if timeout { wamp::TIMEOUT } else { wamp::CANCELED };
            let options = [("mode", Field::Str(mode.name())), ("reason", Field::Str(reason))];
            conns.push(env, slot, Class::Invocation, |serializer, out| {
                encode::id_dict(serializer, out, code::INTERRUPT, request, &options);
            });
        }
    }
}

/// Queues a message, transcoding its payload for the receiver if necessary. `write` is not an `FnOnce`,
/// because moving it would copy what it captures.
#[inline]
fn pass_payload(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    class: Class,
    from: Serializer,
    payload: &Payload<'_>,
    write: impl Fn(Serializer, &mut Vec<u8>, &Payload<'_>),
) -> Sent {
    let to = conns.at(slot).serializer;
    let queued = if to == from {
        conns.push(env, slot, class, |to, out| write(to, out, payload))
    } else {
        let mut transcoded = std::mem::take(conns.scratch.payload(to));
        transcoded.reset();
        let queued = match transcoded.fill(from, to, *payload) {
            Some(payload) => conns.push(env, slot, class, |to, out| write(to, out, &payload)),
            None => Queued::Untranslatable,
        };
        env.budget.spend(transcoded.take_cost());
        transcoded.reset();
        *conns.scratch.payload(to) = transcoded;
        queued
    };
    match queued {
        Queued::Yes => Sent::Yes,
        Queued::Full | Queued::Overflow => Sent::Full,
        Queued::TooLarge => Sent::TooLong(conns.at(slot).peer_message_max),
        Queued::Untranslatable => Sent::Untranslatable,
    }
}

/// Queues an ERROR for a request, with `text` as its argument unless that is too long for the client.
fn push_error(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    (what, request): (Request, u64),
    uri: &str,
    text: &str,
) {
    let args = OwnedValue::list([text]).to_bytes(conns.at(slot).serializer);
    for args in [Some(&args[..]), None] {
        let queued = conns.push(env, slot, Class::Reply, |serializer, out| {
            encode::error(serializer, out, code_of(what), request, &[], uri, Payload { args, kwargs: None });
        });
        if queued != Queued::TooLarge {
            return;
        }
    }
}

const fn code_of(request: Request) -> u64 {
    match request {
        Request::Publish => code::PUBLISH,
        Request::Subscribe => code::SUBSCRIBE,
        Request::Unsubscribe => code::UNSUBSCRIBE,
        Request::Register => code::REGISTER,
        Request::Unregister => code::UNREGISTER,
        Request::Call => code::CALL,
    }
}

/// The request that has this message code.
pub(super) fn request_of(code: u64) -> Option<Request> {
    use Request::*;
    [Publish, Call, Subscribe, Unsubscribe, Register, Unregister].into_iter().find(|it| code_of(*it) == code)
}

/// Calls `send` with INVOCATION.Details. `more`: further parts follow.
fn with_details<T>(told: &Details<'_>, more: bool, send: impl FnOnce(&[(&str, Field<'_>)]) -> T) -> T {
    let mut details = Vec::new();
    details.extend(told.procedure.map(|procedure| ("procedure", Field::Str(procedure))));
    details.extend(told.receive_progress.then_some(("receive_progress", Field::Bool(true))));
    details.extend(more.then_some(("progress", Field::Bool(true))));
    // Callers are anonymous, so nothing is known about them.
    details.extend(told.trustlevel.then_some(TRUST));
    details.extend((told.timeout_ms > 0).then_some(("timeout", Field::UInt(told.timeout_ms.into()))));
    let disclosed = told.caller.map(|(session, who)| Disclosed::of_caller(session, who));
    if let Some(disclosed) = &disclosed {
        details.extend(disclosed.fields(identity::CALLER));
    }
    details.extend(unpacked(told.ppt));
    send(&details)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invocations_have_the_requested_details() {
        let all = Details {
            procedure: Some("a.b"),
            receive_progress: true,
            trustlevel: true,
            timeout_ms: 5,
            caller: Some((7, &[])),
            ppt: &[1, 0, b'x', 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        };
        let names = |told: &Details<'_>, more| {
            with_details(told, more, |details| {
                details.iter().map(|(key, _)| key.to_string()).collect::<Vec<_>>()
            })
        };
        let keys = ["procedure", "receive_progress", "progress", "trustlevel", "timeout"];
        let keys = keys.into_iter().chain(identity::CALLER).chain(["ppt_scheme"]);
        assert_eq!(names(&all, true), keys.collect::<Vec<_>>());
        let none = Details {
            procedure: None,
            receive_progress: false,
            trustlevel: false,
            timeout_ms: 0,
            caller: None,
            ppt: &[],
        };
        assert_eq!(names(&none, false), [""; 0]);
    }
}
