//! Bursts: messages of one session that came together and differ only in id and payload.
//!
//! Invariant: clients get what they would get if the messages were handled one by one. They are, wherever
//! anything is unusual.

use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::request::{Request, Verb};
use crate::wamp::requests;
use base::ids::RouteKind;
use codec::wamp::message::code;
use codec::wamp::{Dict, Plain};
use identity::Slot;
use model::metrics::Counter;
use router::broker::publish::{Batch, Publish};

pub(super) fn handle_burst(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    code: u64,
    uri: &str,
    burst: &mut [Plain<'_>],
) {
    let cx = &mut sessions.router.cx;
    cx.env.metrics.add(Counter::MessagesReceived, burst.len() as u64);
    let from = cx.clients.at(slot).serializer;
    let done = match code {
        code::PUBLISH => request_burst(sessions, slot, RouteKind::Topic, uri, burst),
        code::CALL => request_burst(sessions, slot, RouteKind::Procedure, uri, burst),
        _ => sessions.router.dealer.answer_burst(cx, slot, from, burst),
    };
    let options = &Dict::empty(from);
    for Plain { id, payload } in &burst[done..] {
        if !sessions.router.cx.clients.has_session(slot) {
            return;
        }
        let outcome = match code {
            code::PUBLISH => {
                sessions.handle_publish(slot, &Request::new(Verb::Publish, *id, options, uri, payload))
            }
            code::CALL => sessions.handle_call(slot, &Request::new(Verb::Call, *id, options, uri, payload)),
            _ => requests::handle_yield(&mut sessions.router, slot, *id, options, payload),
        };
        sessions.end_request(slot, outcome);
    }
    sessions.settle();
}

/// Returns how many requests were handled: all or none.
fn request_burst(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    kind: RouteKind,
    uri: &str,
    burst: &mut [Plain<'_>],
) -> usize {
    if !sessions.may_use(slot, kind, uri) {
        return 0;
    }
    let cx = &mut sessions.router.cx;
    let from = cx.clients.at(slot).serializer;
    let session = cx.clients.session(slot);
    let (realm, strict, last) = (session.realm, session.strict, session.last_request);
    if strict && (session.may_skip_ids || burst.iter().zip(last + 1..).any(|(plain, id)| plain.id != id)) {
        return 0;
    }
    let mut near = if kind == RouteKind::Topic { session.last_topic } else { session.last_procedure };
    let is_done = match kind {
        RouteKind::Topic => {
            let Some(route) = cx.routes.topic_near(&mut cx.env, realm, uri, &mut near) else { return 0 };
            let publish = Publish::new(slot, realm, uri, route);
            sessions.router.broker.publish(cx, &publish, Batch::Events(from, burst));
            true
        }
        RouteKind::Procedure => {
            sessions.router.dealer.call_burst(cx, (slot, from), (realm, uri), burst, &mut near)
        }
    };
    if !is_done {
        return 0;
    }
    if strict {
        cx.clients.session(slot).last_request += burst.len() as u64;
    }
    sessions.note_use(slot, kind, uri, near);
    burst.len()
}
