//! The end of a connection, by the client or by the router.

use crate::conn::conns::Conns;
use crate::conn::mqtt::{Stage, log, outbox};
use crate::mqtt::persistent::attach;
use crate::mqtt::{WithMqtt, authenticating, client_of, connect, outranked, takeover, wills};
use crate::service::frontends::End;
use crate::service::joining::SHUTTING_DOWN;
use crate::service::{Sessions, presence};
use crate::session::errors::Cause;
use codec::mqtt::{Connack, Error, Notice, Packet, Reason};
use identity::Slot;
use router::context::Context;
use router::sessions::Claimed;

const TOO_FULL: &str = "this node has more clients than others; connect again";

/// Tells the client why its connection ends, as far as its version allows, and closes it.
pub(super) fn close(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, reason: Reason, words: &str) {
    end_with(sessions, slot, Notice::new(reason, words), words);
}

/// Ends a connection of a node that stops or is too full, and names another server if there is one.
pub(crate) fn redirect(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, is_stop: bool) {
    let (reason, words) = if is_stop {
        (Reason::SERVER_SHUTTING_DOWN, SHUTTING_DOWN)
    } else {
        (Reason::USE_ANOTHER_SERVER, TOO_FULL)
    };
    let notice = with_redirect(sessions, Notice::new(reason, words));
    end_with(sessions, slot, notice, words);
}

/// Names the server of `mqtt.redirect`, if there is one.
fn with_redirect(sessions: &Sessions<impl WithMqtt>, mut notice: Notice) -> Notice {
    let server = &sessions.router.cx.clients.config.mqtt.redirect;
    if !server.is_empty() {
        notice.reason = Reason::USE_ANOTHER_SERVER;
        notice.properties.server_reference = Some(server.clone());
    }
    notice
}

/// `cause` is for the operator.
pub(super) fn end_with(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, notice: Notice, cause: &str) {
    if client_of(sessions, slot).stage != Stage::Ended {
        queue_farewell(sessions, slot, notice, cause);
        sessions.hang_up(slot, 1000);
    }
}

/// Ends the session, if any, and queues the last packet.
fn queue_farewell(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, notice: Notice, cause: &str) {
    let cx = &mut sessions.router.cx;
    let mqtt = cx.clients.mqtt(slot);
    let (stage, version) = (mqtt.stage, mqtt.version);
    match stage {
        Stage::Connect | Stage::Login => cx.clients.refused(&cx.env, slot, &cause),
        Stage::Claim | Stage::Attach => {
            let claimed = claimed_by_session(&mut sessions.router.cx, slot).unwrap_or_default();
            sessions.router.cx.clients.refused_as(&sessions.router.cx.env, slot, claimed, &cause);
        }
        Stage::Connected => log::end(&mut cx.clients, &cx.env, slot, notice.reason, cause),
        Stage::Ended => {}
    }
    presence::note_reason(sessions, slot, presence_reason(notice.reason));
    sessions.end_session(slot);
    let packet = match stage {
        Stage::Login | Stage::Claim | Stage::Attach => match refusal(notice, version.is_v5()) {
            Some(connack) => Packet::Connack(connack),
            None => return,
        },
        Stage::Connected if version.is_v5() => Packet::Disconnect(notice),
        Stage::Connect | Stage::Connected | Stage::Ended => return,
    };
    sessions.router.cx.clients.send_packet(&mut sessions.router.cx.env, slot, &packet);
}

fn claimed_by_session(cx: &mut Context<Conns>, slot: Slot) -> Option<Claimed> {
    let realm = &cx.routes.realms[cx.clients.at(slot).session.as_ref()?.realm];
    Some(Claimed { realm: realm.settings.as_ref()?.name.to_string(), authid: connect::user_of(cx, slot) })
}

/// Handles the client's DISCONNECT (MQTT 5, 3.14).
pub(super) fn handle_disconnect(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    notice: &Notice,
) -> Result<(), Error> {
    let expiry_max_s = connect::session_expiry_max_s(&sessions.router.cx);
    let mqtt = client_of(sessions, slot);
    match notice.properties.session_expiry {
        Some(1..) if mqtt.session_expiry_s == 0 && expiry_max_s > 0 => {
            return Err(Error::protocol("DISCONNECT may set a session expiry only if CONNECT had one"));
        }
        Some(seconds) => mqtt.session_expiry_s = seconds.min(expiry_max_s),
        None => {}
    }
    if notice.reason == Reason::SUCCESS {
        mqtt.will = None;
    }
    presence::note_reason(sessions, slot, presence::Reason::Normal);
    sessions.hang_up(slot, 1000);
    Ok(())
}

/// The first step of every end of a connection.
pub(crate) fn leave_session(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let clients = &mut sessions.router.cx.clients;
    let mqtt = clients.mqtt(slot);
    let stage = std::mem::replace(&mut mqtt.stage, Stage::Ended);
    if stage == Stage::Ended {
        return;
    }
    mqtt.input = None;
    let round = mqtt.greeting.take().map_or(0, |greeting| greeting.round);
    if stage != Stage::Connected {
        mqtt.will = None;
    }
    // Closing a socket with unread input would discard the last packet.
    clients.wake_input(slot);
    if clients.has_session(slot) {
        takeover::give_up_claim(sessions, slot, round);
        outranked::end_barrier(sessions, slot);
        hand_over(sessions, slot);
        sessions.frontends.mqtt().outranked.forget(slot);
        outbox::end_flow(&mut sessions.router.cx.clients, &mut sessions.router.cx.env, slot);
    }
}

/// Ends a connection for a reason of the session service.
pub(crate) fn end(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, end: End<'_>) {
    presence::note_reason(sessions, slot, presence::Reason::of(end));
    match end {
        End::Abort { cause, message, logged } => {
            let notice = notice_of(sessions, cause, message);
            queue_farewell(sessions, slot, notice, logged);
        }
        End::Leave { cause, message } => {
            let words = if message.is_empty() { cause.uri() } else { message };
            let notice = notice_of(sessions, cause, words);
            end_with(sessions, slot, notice, words);
        }
        End::LoginRefused { refusal, message } => authenticating::refuse(sessions, slot, refusal, message),
        End::Expired(message) => close(sessions, slot, Reason::MAXIMUM_CONNECT_TIME, message),
        End::Revoked(message) => close(sessions, slot, Reason::NOT_AUTHORIZED, message),
        End::Slow(message) => {
            let cx = &mut sessions.router.cx;
            cx.clients.discard_queue(&mut cx.env, slot);
            close(sessions, slot, Reason::QUOTA_EXCEEDED, message);
        }
    }
}

/// Runs once at the end of a connection, while its session still exists.
fn hand_over(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let sent = outbox::sent_tokens(&mut sessions.router.cx.clients, slot);
    sessions.router.broker.hand_on(&mut sessions.router.cx, slot, &sent);
    attach::detach_session(sessions, slot);
    if let Some(will) = client_of(sessions, slot).will.take() {
        wills::publish_will(sessions, slot, &will);
    }
}

fn notice_of(sessions: &Sessions<impl WithMqtt>, cause: Cause<'_>, words: &str) -> Notice {
    let notice = Notice::new(reason_of(cause), words);
    if cause == Cause::WrongNode { with_redirect(sessions, notice) } else { notice }
}

const fn reason_of(cause: Cause<'_>) -> Reason {
    match cause {
        Cause::Violation => Reason::PROTOCOL_ERROR,
        Cause::Unavailable | Cause::SessionLimit => Reason::QUOTA_EXCEEDED,
        Cause::NotAuthorized => Reason::NOT_AUTHORIZED,
        Cause::ShuttingDown => Reason::SERVER_SHUTTING_DOWN,
        Cause::WrongNode => Reason::USE_ANOTHER_SERVER,
        _ => Reason::ADMINISTRATIVE_ACTION,
    }
}

const fn presence_reason(reason: Reason) -> presence::Reason {
    match reason {
        Reason::SESSION_TAKEN_OVER => presence::Reason::TakenOver,
        Reason::KEEP_ALIVE_TIMEOUT => presence::Reason::Silent,
        Reason::ADMINISTRATIVE_ACTION => presence::Reason::Kicked,
        Reason::NOT_AUTHORIZED | Reason::BANNED => presence::Reason::NotAuthorized,
        Reason::QUOTA_EXCEEDED | Reason::CONNECTION_RATE_EXCEEDED => presence::Reason::OverQuota,
        Reason::SERVER_SHUTTING_DOWN => presence::Reason::Shutdown,
        Reason::USE_ANOTHER_SERVER => presence::Reason::Redirected,
        Reason::SERVER_BUSY | Reason::SERVER_UNAVAILABLE => presence::Reason::Unavailable,
        _ => presence::Reason::Violation,
    }
}

/// The CONNACK for a client that ends before it was accepted. MQTT 3 has none for a broken CONNECT.
fn refusal(Notice { reason, properties }: Notice, is_v5: bool) -> Option<Connack> {
    let reason = match reason {
        Reason::MALFORMED_PACKET | Reason::PROTOCOL_ERROR | Reason::TOPIC_NAME_INVALID if !is_v5 => {
            return None;
        }
        Reason::SERVER_SHUTTING_DOWN | Reason::ADMINISTRATIVE_ACTION | Reason::SESSION_TAKEN_OVER => {
            Reason::SERVER_UNAVAILABLE
        }
        Reason::MAXIMUM_CONNECT_TIME => Reason::NOT_AUTHORIZED,
        other => other,
    };
    Some(Connack { session_present: false, reason, properties })
}
