//! Bursts: messages of one session that came together and have no options.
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
use router::routes::series::SeriesRoutes;
use router::spans::Traced;

pub(super) fn handle_burst(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    code: u64,
    mut burst: &mut [Plain<'_>],
) {
    sessions.router.cx.env.metrics.add(Counter::MessagesReceived, burst.len() as u64);
    if is_due(sessions, code) {
        let done = start_traces(sessions, slot, code, burst);
        burst = &mut burst[done..];
        if burst.is_empty() {
            return;
        }
    }
    let cx = &mut sessions.router.cx;
    let from = cx.clients.at(slot).serializer;
    let done = match code {
        code::PUBLISH => request_burst(sessions, slot, burst, publish_burst),
        code::CALL => request_burst(sessions, slot, burst, call_burst),
        _ => sessions.router.dealer.answer_burst(cx, slot, from, burst),
    };
    let options = &Dict::empty(from);
    for Plain { id, uri, payload } in &burst[done..] {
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

#[inline(always)]
fn is_due(sessions: &Sessions<impl Frontends>, code: u64) -> bool {
    match code {
        code::PUBLISH => sessions.router.cx.is_due(Traced::Publication),
        code::CALL => sessions.router.cx.is_due(Traced::Call),
        _ => false,
    }
}

/// Handles the first requests one by one, as long as they start traces. Returns how many are done with.
#[cold]
fn start_traces(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    code: u64,
    burst: &[Plain<'_>],
) -> usize {
    let options = &Dict::empty(sessions.conn(slot).serializer);
    for (done, Plain { id, uri, payload }) in burst.iter().enumerate() {
        if !is_due(sessions, code) {
            return done;
        }
        let outcome = match code {
            code::CALL => sessions.handle_call(slot, &Request::new(Verb::Call, *id, options, uri, payload)),
            _ => sessions.handle_publish(slot, &Request::new(Verb::Publish, *id, options, uri, payload)),
        };
        sessions.end_request(slot, outcome);
        if !sessions.router.cx.clients.has_session(slot) {
            break;
        }
    }
    burst.len()
}

/// Returns how many of the first requests `handle` has handled.
#[inline(always)]
fn request_burst<F: Frontends>(
    sessions: &mut Sessions<F>,
    slot: Slot,
    burst: &mut [Plain<'_>],
    handle: impl FnOnce(&mut Sessions<F>, Slot, &mut [Plain<'_>]) -> usize,
) -> usize {
    let session = sessions.session(slot);
    let (strict, last) = (session.strict, session.last_request);
    if strict && (session.may_skip_ids || burst.iter().zip(last + 1..).any(|(plain, id)| plain.id != id)) {
        return 0;
    }
    let done = handle(sessions, slot, burst);
    if strict {
        sessions.session(slot).last_request += done as u64;
    }
    done
}

/// Publishes one series after the other, up to a topic that is refused.
fn publish_burst(sessions: &mut Sessions<impl Frontends>, slot: Slot, burst: &mut [Plain<'_>]) -> usize {
    let (from, session) = (sessions.conn(slot).serializer, sessions.session(slot));
    let (realm, rights) = (session.realm, session.rights.as_ref().map(|rights| rights.number));
    let (mut done, mut near, mut routes) = (0, session.last_topic, SeriesRoutes::new());
    while let Some(&Plain { uri, payload, .. }) = burst.get(done)
        && (rights.is_none() || sessions.may_use(slot, RouteKind::Topic, uri))
        && let cx = &mut sessions.router.cx
        && let Some(route) = cx.routes.topic_near(&mut cx.env, realm, uri, &mut near)
    {
        let next = cx.routes.series(realm, near, rights, &burst[done..], &mut routes);
        let batch = match &mut burst[done..][..routes.len()] {
            [_] => Batch::Event(from, payload),
            series => Batch::Events(from, series, &routes),
        };
        sessions.router.broker.publish(cx, &Publish::new(slot, realm, uri, route), batch);
        done += routes.len();
        if rights.is_some() || done == burst.len() {
            sessions.note_use(slot, RouteKind::Topic, uri, near);
        }
        near = next.unwrap_or(near);
    }
    done
}

fn call_burst(sessions: &mut Sessions<impl Frontends>, slot: Slot, burst: &mut [Plain<'_>]) -> usize {
    if sessions.handle_calls(slot, burst) { burst.len() } else { 0 }
}
