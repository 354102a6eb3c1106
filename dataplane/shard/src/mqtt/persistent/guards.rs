//! Stores the wills of clean sessions, so that the inbox can publish them if this node dies.
//!
//! CONNACK waits a moment for that: the will of an earlier connection on a dead node then comes first. A
//! clean session never depends on the inbox. Without it, the will is stored later.

use crate::conn::conns::Conns;
use crate::conn::mqtt::Stage;
use crate::mqtt::persistent::{attach, stored_wills};
use crate::mqtt::{WithMqtt, client_of, connect, ending};
use crate::service::Sessions;
use codec::mqtt::Reason;
use identity::Slot;
use model::inbox::{Open, Reason as Cause, Up, WILL_GUARD, client_key};
use router::context::Context;
use std::time::Duration;

/// Accepts a client with a clean session, once its will is stored.
pub(super) fn accept_guarded(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    if guard(sessions, slot) {
        sessions.set_deadline(slot, STORING_TIME_MAX);
    } else {
        report_return(&mut sessions.router.cx, slot);
        connect::accept(sessions, slot, false);
    }
}

/// For a client that opens no guard now. The will that it has left on a dead node must not follow its
/// messages.
pub(super) fn report_return(cx: &mut Context<Conns>, slot: Slot) {
    if cx.env.lines.wants_returns && cx.env.lines.channel.has_room() {
        let realm = cx.routes.realms[cx.clients.session(slot).realm].id;
        let key = client_key(realm, &[WILL_GUARD, &attach::stored_name(cx, slot)].concat());
        cx.env.lines.channel.send(&Up::Returned(key));
    }
}

/// Returns whether it has sent a will to the inbox.
fn guard(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) -> bool {
    let cx = &mut sessions.router.cx;
    let Some(will) = cx.clients.mqtt(slot).will.as_deref().map(stored_wills::stored) else { return false };
    let is_sent = cx.env.lines.is_available && cx.env.lines.has_room_to_spare();
    let open = is_sent.then(|| Open {
        realm: cx.routes.realms[cx.clients.session(slot).realm].id,
        client: [WILL_GUARD, &attach::stored_name(cx, slot)].concat(),
        user: connect::user_of(cx, slot),
        clean_start: cx.clients.mqtt(slot).stage == Stage::Attach,
        expiry_s: 0,
        window: 0,
        will: Some(will),
    });
    cx.env.lines.guard(slot, open);
    is_sent
}

/// The answers to these bring the next call.
pub(super) fn guard_waiting(sessions: &mut Sessions<impl WithMqtt>) {
    while let Some(slot) = sessions.router.cx.env.lines.next_unguarded() {
        guard(sessions, slot);
    }
}

/// Sends CONNACK if it waits for a will to be stored.
pub(crate) fn stop_waiting(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    if client_of(sessions, slot).stage == Stage::Attach && sessions.router.cx.env.lines.is_guarded(slot) {
        connect::accept(sessions, slot, false);
    }
}

/// A stored will that is gone has been published, so its client must not stay connected.
pub(super) fn guard_closed(
    sessions: &mut Sessions<impl WithMqtt>,
    (slot, was_stored): (Slot, bool),
    cause: Cause,
) {
    if was_stored && cause == Cause::Interrupted {
        client_of(sessions, slot).will = None;
        let words = "the cluster lost contact with this node and has published the will; connect again";
        ending::close(sessions, slot, Reason::SERVER_BUSY, words);
    } else {
        stop_waiting(sessions, slot);
    }
}

const STORING_TIME_MAX: Duration = Duration::from_millis(500);
