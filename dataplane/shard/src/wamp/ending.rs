//! Tells a client with ABORT or GOODBYE why its session ends.

use crate::conn::Phase;
use crate::conn::conns::Conns;
use crate::service::Sessions;
use crate::service::endings::GOODBYE_TIME;
use crate::service::frontends::{End, Frontends};
use crate::service::presence::{self, Reason};
use crate::session::errors::Cause;
use base::uri::wamp;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use identity::Slot;
use router::context::Context;

/// The close code of a connection whose client should connect to another node.
const GOING_AWAY: u16 = 1_001;

pub(crate) fn end(sessions: &mut Sessions<impl Frontends>, slot: Slot, end: End<'_>) {
    presence::note_reason(sessions, slot, Reason::of(end));
    match end {
        End::Abort { cause, message, logged } => {
            sessions.router.cx.clients.refused(&sessions.router.cx.env, slot, &logged);
            sessions.end_session(slot);
            let details = [("message", Field::Str(message))];
            sessions.router.cx.clients.reply(&mut sessions.router.cx.env, slot, |serializer, out| {
                encode::dict_uri(serializer, out, code::ABORT, &details, cause.uri());
            });
        }
        // Common clients never reconnect after GOODBYE, but do so when the connection just closes.
        End::Leave { cause: Cause::WrongNode, .. } if !sessions.session(slot).strict => {
            sessions.hang_up(slot, GOING_AWAY);
        }
        End::Leave { cause, message } => say_goodbye(sessions, slot, cause.uri(), message),
        End::LoginRefused { refusal, message } => sessions.close_login(slot, refusal, message),
        End::Expired(message) | End::Revoked(message) => {
            say_goodbye(sessions, slot, wamp::KILLED, message);
            sessions.set_deadline(slot, GOODBYE_TIME);
        }
        End::Slow(message) => {
            sessions.end_session(slot);
            sessions.router.cx.clients.discard_queue(&mut sessions.router.cx.env, slot);
            push_goodbye(&mut sessions.router.cx, slot, wamp::KILLED, message);
            sessions.hang_up(slot, 1008);
        }
    }
}

/// Ends the session with GOODBYE and waits for the client's answer.
fn say_goodbye(sessions: &mut Sessions<impl Frontends>, slot: Slot, reason: &str, message: &str) {
    sessions.end_session(slot);
    push_goodbye(&mut sessions.router.cx, slot, reason, message);
    let conn = sessions.conn(slot);
    conn.phase = Phase::Leaving;
    if conn.has_no_client() {
        // No client is connected that could answer.
        sessions.hang_up(slot, 1000);
    }
}

/// Queues a GOODBYE, with details only if `message` is not empty.
pub(super) fn push_goodbye(cx: &mut Context<Conns>, slot: Slot, reason: &str, message: &str) {
    let details = [("message", Field::Str(message))];
    let details = if message.is_empty() { &[] } else { &details[..] };
    cx.clients.reply(&mut cx.env, slot, |serializer, out| {
        encode::dict_uri(serializer, out, code::GOODBYE, details, reason);
    });
}
