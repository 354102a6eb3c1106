//! Keeps the messages of a session in order while its subscriptions or registrations wait for other shards
//! and nodes.
//!
//! ```text
//! message ─▶ nothing held, and pipeline empty or of its kind? ─ yes ─▶ handled
//!                     └─ no ─▶ is held back ─ on an answer ─▲
//! ```
//! A session with open requests is off the quick path, so other sessions pay nothing for this.

use crate::conn::conns::Conns;
use crate::conn::pipelines::{Decided, Outcome, begins};
use crate::service::frontends::Frontends;
use crate::service::held::{Fate, Held};
use crate::service::{Sessions, authorizer};
use crate::session::request::Request;
use crate::wamp::messages;
use base::ids::RouteKind;
use codec::wamp::message::{self, code};
use codec::wamp::{Message, decode};
use identity::Slot;
use router::Router;
use router::context::{Tell, Violation};
use router::mesh::Owner;
use router::routes::spread::Waiting;

/// Handles a request that begins or ends a subscription or registration.
pub(super) fn pipelined<F: Frontends>(
    sessions: &mut Sessions<F>,
    slot: Slot,
    (code, request): (u64, u64),
    handle: impl FnOnce(&mut Sessions<F>) -> Result<(), Violation>,
) -> Result<(), Violation> {
    sessions.in_sequence(slot, message::name(code), request)?;
    sessions.router.cx.clients.pipelines.push(slot, code, request);
    handle(sessions)?;
    if sessions.router.cx.clients.pipelines.has(slot) {
        sessions.session(slot).unrestricted_at = 0;
    }
    Ok(())
}

/// Holds a message back if it must wait for earlier ones. Returns whether it did.
pub(super) fn waits_its_turn(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    bytes: &[u8],
    message: &Message<'_>,
) -> bool {
    let request = match *message {
        Message::Subscribe { request, .. }
        | Message::Unsubscribe { request, .. }
        | Message::Register { request, .. }
        | Message::Unregister { request, .. } => request,
        // It belongs to the next session of the connection, if a GOODBYE waits.
        Message::Hello { .. } if sessions.finish_held(slot) => {
            messages::handle_message(sessions, slot, bytes);
            return true;
        }
        _ => 0,
    };
    authorizer::holds_back(sessions, slot, (message.code(), request), bytes, || Fate::Unchecked)
}

/// Sends the answers whose turn has come, and handles the messages that have waited for them.
#[inline]
pub(crate) fn advance_requests(sessions: &mut Sessions<impl Frontends>) {
    if !sessions.router.cx.clients.pipelines.advanced.is_empty() {
        advance_pipelines(sessions);
    }
}

#[cold]
fn advance_pipelines(sessions: &mut Sessions<impl Frontends>) {
    while let Some(slot) = sessions.router.cx.clients.pipelines.advanced.pop() {
        while let Some(due) = sessions.router.cx.clients.pipelines.take_due(slot) {
            let owner = sessions.router.cx.clients.owner(sessions.router.cx.env.me, slot);
            answer_due(&mut sessions.router, owner, due);
            sessions.settle();
        }
        authorizer::pipeline_advanced(sessions, slot);
    }
}

fn answer_due(router: &mut Router<Conns>, owner: Owner, Decided { code, request, outcome }: Decided) {
    let cx = &mut router.cx;
    match outcome {
        Outcome::Deferred(handle) if code == code::SUBSCRIBE => {
            router.broker.resume_subscribe(cx, handle, Waiting { owner, request });
        }
        Outcome::Deferred(token) => router.dealer.confirmed(cx, token),
        Outcome::Ended => {
            let kind = if code == code::UNSUBSCRIBE { RouteKind::Topic } else { RouteKind::Procedure };
            cx.tell(owner.slot, Tell::Ended { kind, request });
        }
        Outcome::Refused { uri, text } => {
            cx.clients.error(&mut cx.env, owner.slot, code, request, &uri, &text)
        }
    }
}

/// Forgets the open requests of a session that has left broker and dealer.
pub(crate) fn drop_pipeline(router: &mut Router<Conns>, owner: Owner) {
    for decided in router.cx.clients.pipelines.remove(owner.slot) {
        if matches!(decided.outcome, Outcome::Deferred(_)) {
            answer_due(router, owner, decided);
        }
    }
}

/// Handles the messages that wait for answers now, since the connection ends: a client may subscribe,
/// publish and close without reading. Returns whether that has ended the session.
pub(crate) fn finish_held(sessions: &mut Sessions<impl Frontends>, slot: Slot) -> bool {
    let held = authorizer::take_held(sessions, slot);
    let serializer = sessions.conn(slot).serializer;
    for Held { bytes, fate } in held {
        let outcome = match (fate, decode(serializer, &bytes)) {
            (Fate::Unchecked, Ok(message)) if begins(message.code()).is_none() => {
                let admitted = Request::of(&message).map_or(Ok(true), |it| sessions.admit_request(slot, &it));
                admitted.and_then(|is| {
                    if is { messages::session_message(sessions, slot, &message) } else { Ok(()) }
                })
            }
            _ => {
                sessions.session(slot).may_skip_ids = true;
                Ok(())
            }
        };
        sessions.end_request(slot, outcome);
        if !sessions.router.cx.clients.has_session(slot) {
            return true;
        }
    }
    false
}
