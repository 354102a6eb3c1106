//! Sessions that outlive their connections. The inbox of the control plane keeps them; a shard serves their
//! clients while they are connected.
//!
//! ```text
//! CONNECT ─▶ open a line ─▶ restore the filters ─▶ CONNACK ─▶ deliveries, requests ─▶ close the line
//! ```
//! Invariant: a client gets no PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK or UNSUBACK for a step that a restart
//! of the node would undo.

pub(super) mod attach;
pub(super) mod filters;
pub(super) mod guards;
pub(super) mod queue;
mod stored_wills;

use crate::conn::mqtt::{Stage, answers, outbox};
use crate::mqtt::client_ids::Name;
use crate::mqtt::{WithMqtt, client_of, ending, takeover};
use crate::service::Sessions;
use codec::mqtt::Reason;
use identity::Slot;
use model::inbox::{Down, Filter, Reason as Cause, Up};
use router::env::lines::Continuation;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Persistent {
    /// By slot.
    restoring: BTreeMap<Slot, Restoring>,
    /// Kept for its memory.
    topic: String,
}

/// A session whose filters are being checked, before its CONNACK.
#[derive(Debug)]
struct Restoring {
    is_present: bool,
    filters: Vec<Filter>,
    /// Deliveries that came meanwhile, at most a window of them.
    early: Vec<Down>,
    has_long_backlog: bool,
}

/// Closes the lines that the inbox has not opened. Opened later, such a line could take the session from a
/// newer connection on another node.
pub(crate) fn inbox_lost(sessions: &mut Sessions<impl WithMqtt>) {
    sessions.router.cx.env.lines.is_available = false;
    sessions.router.cx.env.lines.wants_returns = false;
    for line in sessions.router.cx.env.lines.unopened() {
        line_closed(sessions, line, Cause::Interrupted);
    }
    sessions.resume_depositors();
}

pub(crate) fn take_inbox_packet(sessions: &mut Sessions<impl WithMqtt>, packet: &[u8]) {
    let cx = &mut sessions.router.cx;
    if cx.env.lines.channel.receive(packet) {
        cx.routes.begin_interests();
        cx.env.lines.greet(cx.env.config.epoch.0);
    }
    while let Some(down) = sessions.router.cx.env.lines.channel.next_message() {
        take_down(sessions, down);
        sessions.settle();
    }
    if !sessions.router.cx.env.lines.is_crowded() {
        sessions.resume_depositors();
    }
    guards::guard_waiting(sessions);
}

fn take_down(sessions: &mut Sessions<impl WithMqtt>, down: Down) {
    let cx = &mut sessions.router.cx;
    match down {
        Down::Interest(interest, exists) => cx.routes.take_interest(interest, exists),
        Down::Sync(number) => {
            cx.routes.end_interests();
            cx.env.lines.channel.send(&Up::Synced(number));
        }
        Down::Opened { connection, opened } => {
            if let Some(slot) = cx.env.lines.opened(connection) {
                attach::restore_session(sessions, slot, *opened);
            } else if let Some((slot, _)) = cx.env.lines.guarded(connection) {
                guards::stop_waiting(sessions, slot);
            }
        }
        Down::Available(is_available) => cx.env.lines.set_available(is_available),
        Down::WantsReturns => cx.env.lines.wants_returns = true,
        Down::Done { connection, number } => line_answered(sessions, connection, number, None),
        Down::Refused { connection, number } => {
            line_answered(sessions, connection, number.saturating_sub(1), None);
            line_answered(sessions, connection, number, Some(OVER_QUOTA));
        }
        Down::Deliver { connection, ref delivery } => {
            queue::take_queued(sessions, connection, delivery.sequence, down)
        }
        Down::Release { connection, sequence, .. } => {
            queue::take_queued(sessions, connection, sequence, down)
        }
        Down::Backlog { connection, is_long } => {
            let Some(slot) = cx.env.lines.note_member(connection) else { return };
            match sessions.frontends.mqtt().persistent.restoring.get_mut(&slot) {
                Some(restoring) => restoring.has_long_backlog = is_long,
                None => sessions.router.broker.set_backlog(cx, slot, is_long),
            }
        }
        Down::Closed { connection, reason } => line_closed(sessions, connection, reason),
        Down::Hand { ticket, realm, group: None, messages } => {
            stored_wills::publish_wills(sessions, ticket, realm, &messages)
        }
        Down::Hand { ticket, realm, group: Some(name), messages } => {
            let outcomes = sessions.router.broker.serve_queue(cx, realm, &name, &messages);
            cx.env.lines.channel.send(&Up::Handed { ticket, outcomes });
        }
    }
}

/// Takes the steps that waited for the requests up to `number`.
fn line_answered(sessions: &mut Sessions<impl WithMqtt>, line: u64, number: u64, refusal: Option<&str>) {
    while let Some(continuation) = sessions.router.cx.env.lines.next_answered(line, number) {
        take_continuation(sessions, sessions.router.cx.env.lines.slot(line), continuation, refusal);
    }
}

fn take_continuation(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Option<Slot>,
    continuation: Continuation,
    refusal: Option<&str>,
) {
    let cx = &mut sessions.router.cx;
    match (continuation, slot) {
        (Continuation::Publication(id), _) => sessions.router.broker.report_deposited(cx, id, refusal),
        (Continuation::Wills { ticket, count }, _) => {
            stored_wills::report_wills(&mut sessions.router.cx, ticket, count)
        }
        (Continuation::Route(token), _) => _ = sessions.router.broker.acknowledged(cx, token, cx.env.me),
        (Continuation::Successor(name), _) => takeover::will_stored(sessions, Name(name)),
        (Continuation::Nothing, _) | (_, None) => {}
        (Continuation::Owed(request), Some(slot)) => {
            answers::answer_owed(&mut cx.clients, &mut cx.env, slot, request, Ok(()))
        }
        (Continuation::Release(id), Some(slot)) => {
            outbox::resend_release(&mut cx.clients, &mut cx.env, slot, id)
        }
        (Continuation::Filters, Some(slot)) => filters::filters_stored(sessions, slot, refusal.is_none()),
    }
}

/// Ends the client of a line. It gets no answers to its open packets, so it repeats them when it is back.
fn line_closed(sessions: &mut Sessions<impl WithMqtt>, line: u64, cause: Cause) {
    let lines = &mut sessions.router.cx.env.lines;
    let (slot, guarded, continuations) = (lines.slot(line), lines.guarded(line), lines.remove(line));
    if let Some(guarded) = guarded {
        guards::guard_closed(sessions, guarded, cause);
    }
    if let Some(slot) = slot {
        let mqtt = client_of(sessions, slot);
        let reason = match cause {
            Cause::TakenOver => Reason::SESSION_TAKEN_OVER,
            Cause::Removed | Cause::Moved => Reason::ADMINISTRATIVE_ACTION,
            Cause::TooMany => Reason::QUOTA_EXCEEDED,
            // DISCONNECT has no code for an unavailable server.
            _ if mqtt.stage == Stage::Connected => Reason::SERVER_BUSY,
            _ => Reason::SERVER_UNAVAILABLE,
        };
        // The inbox publishes the will.
        mqtt.will = None;
        ending::close(sessions, slot, reason, &cause.to_string());
    }
    for continuation in continuations {
        match continuation {
            Continuation::Wills { ticket, .. } => {
                stored_wills::report_wills(&mut sessions.router.cx, ticket, 0)
            }
            _ => take_continuation(sessions, None, continuation, Some(&cause.to_string())),
        }
    }
}

const OVER_QUOTA: &str = "a subscriber's queue is full, or its partition has no room or no majority";
