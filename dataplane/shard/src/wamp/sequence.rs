//! Keeps the messages of a session in order while its subscriptions or registrations wait for other shards
//! and nodes.
//!
//! ```text
//! message ─▶ nothing held, and pipeline empty or of its kind? ─ yes ─▶ handled
//!                     └─ no ─▶ is held back ─ on an answer ─▲
//! ```
//! A session with open requests is off the quick path, so other sessions pay nothing for this.

use crate::conn::conns::Conns;
use crate::conn::pipelines::{Decided, Kind, Outcome, begins};
use crate::service::frontends::Frontends;
use crate::service::held::{Fate, Held};
use crate::service::{Sessions, authorizer};
use crate::session::request::{Request, Verb};
use crate::wamp::{clients, messages};
use base::ids::RouteKind;
use codec::wamp::message::code;
use codec::wamp::{Message, decode};
use identity::Slot;
use router::Router;
use router::context::Tell;
use router::mesh::Owner;
use router::routes::spread::Waiting;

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
    holds_back(sessions, slot, (message.code(), request), bytes, || Fate::Unchecked)
}

/// As [`waits_its_turn`], for a message of which only code and request id are known.
pub(super) fn holds_back(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    (code, request): (u64, u64),
    bytes: &[u8],
    fate: impl FnOnce() -> Fate,
) -> bool {
    // The authorizer may need this answer.
    if matches!(code, code::YIELD | code::ERROR) && authorizer::has_authorizer(&mut sessions.router.cx, slot)
    {
        return false;
    }
    let kind = clients::request_of(code).map_or(Kind::Other, |verb| Kind::Request(verb, request));
    authorizer::holds_back(sessions, slot, kind, || Held::Input(bytes.to_vec(), fate()))
}

/// Sends the answers whose turn has come, and handles the messages that have waited for them.
#[inline]
pub(crate) fn advance_requests(sessions: &mut Sessions<impl Frontends>) {
    while let Some(slot) = sessions.router.cx.clients.pipelines.take_advanced() {
        advance_pipeline(sessions, slot);
    }
}

#[cold]
fn advance_pipeline(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    while let Some(due) = sessions.router.cx.clients.pipelines.take_due(slot) {
        let owner = sessions.router.cx.clients.owner(sessions.router.cx.env.me, slot);
        answer_due(&mut sessions.router, owner, due);
        sessions.settle();
    }
    authorizer::pipeline_advanced(sessions, slot);
}

fn answer_due(router: &mut Router<Conns>, owner: Owner, Decided { verb, request, outcome }: Decided) {
    let cx = &mut router.cx;
    match outcome {
        Outcome::Deferred(handle) if verb == Verb::Subscribe => {
            router.broker.resume_subscribe(cx, handle, Waiting { owner, request });
        }
        Outcome::Deferred(token) => router.dealer.confirmed(cx, token),
        Outcome::Ended => {
            let kind = if verb == Verb::Unsubscribe { RouteKind::Topic } else { RouteKind::Procedure };
            cx.tell(owner.slot, Tell::Ended { kind, request });
        }
        Outcome::Refused(error, text) => cx.refuse(owner.slot, verb, request, error.borrowed(), &text),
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
    for held in held {
        let message = match &held {
            Held::Input(bytes, Fate::Unchecked) => decode(serializer, bytes).ok(),
            _ => None,
        };
        let outcome = match message {
            Some(message) if clients::request_of(message.code()).and_then(begins).is_none() => {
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
