//! Sessions that outlive their connections. The inbox of the control plane keeps them; a shard serves their
//! clients while they are connected.
//!
//! ```text
//! CONNECT ─▶ open a line ─▶ restore the filters ─▶ CONNACK ─▶ deliveries, requests ─▶ close the line
//! ```
//! Invariant: a client gets no PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK or UNSUBACK for a step that a restart
//! of the node would undo.

mod attach;
mod filters;
mod queue;
mod wills;

use crate::conn::mqtt::Stage;
use crate::feed::InboxNews;
use crate::mqtt::client_ids::Name;
use crate::wamp::Sessions;
use codec::mqtt::Reason;
use model::inbox::{Down, Filter, Reason as Cause, Up};
use router::core::inbox::Change;
use router::core::lines::Sequel;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Lasting {
    /// By slot.
    restoring: BTreeMap<u32, Restoring>,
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
}

impl Sessions {
    pub(crate) fn take_inbox_news(&mut self, news: InboxNews) {
        let cx = &mut self.router.cx;
        match cx.core.lines.channel.take(news) {
            Some(Change::Linked) => {
                cx.routes.begin_interests();
                cx.core.lines.greet(cx.core.config.epoch.0);
            }
            // Opened later, such a line could take the session from a newer connection on another node.
            Some(Change::Unlinked) => {
                cx.core
                    .lines
                    .unopened()
                    .into_iter()
                    .for_each(|line| self.line_closed(line, Cause::Interrupted));
            }
            None => {}
        }
        while let Some(down) = self.router.cx.core.lines.channel.next_message() {
            self.take_down(down);
            self.settle();
        }
        if !self.router.cx.core.lines.is_crowded() {
            self.pushback.resume_depositors(&mut self.router.cx);
        }
    }

    fn take_down(&mut self, down: Down) {
        let cx = &mut self.router.cx;
        match down {
            Down::Interest(interest, exists) => cx.routes.take_interest(interest, exists),
            Down::Sync(number) => {
                cx.routes.end_interests();
                cx.core.lines.channel.send(&Up::Synced(number));
            }
            Down::Opened { connection, opened } => {
                if let Some(slot) = cx.core.lines.opened(connection) {
                    self.restore_session(slot, *opened);
                }
            }
            Down::Done { connection, number } => self.line_answered(connection, number, None),
            Down::Refused { connection, number } => {
                self.line_answered(connection, number.saturating_sub(1), None);
                self.line_answered(connection, number, Some(OVER_QUOTA));
            }
            Down::Deliver { connection, ref delivery } => {
                self.take_queued(connection, delivery.sequence, down)
            }
            Down::Release { connection, sequence, .. } => self.take_queued(connection, sequence, down),
            Down::Closed { connection, reason } => self.line_closed(connection, reason),
            Down::Hand { ticket, realm, group: None, messages } => {
                self.publish_wills(ticket, realm, &messages)
            }
            Down::Hand { ticket, realm, group: Some(name), messages } => {
                let outcomes = self.router.broker.serve_queue(cx, realm, &name, &messages);
                cx.core.lines.channel.send(&Up::Handed { ticket, outcomes });
            }
        }
    }

    /// Takes the steps that waited for the requests up to `number`.
    fn line_answered(&mut self, line: u64, number: u64, refusal: Option<&str>) {
        while let Some(sequel) = self.router.cx.core.lines.next_answered(line, number) {
            self.take_sequel(self.router.cx.core.lines.slot(line), sequel, refusal);
        }
    }

    fn take_sequel(&mut self, slot: Option<u32>, sequel: Sequel, refusal: Option<&str>) {
        let cx = &mut self.router.cx;
        match (sequel, slot) {
            (Sequel::Publication(id), _) => self.router.broker.report_deposited(cx, id, refusal),
            (Sequel::Wills { ticket, count }, _) => self.report_wills(ticket, count),
            (Sequel::Route(token), _) => _ = self.router.broker.acknowledged(cx, token, cx.core.me),
            (Sequel::Successor(name), _) => self.will_stored(Name(name)),
            (Sequel::Nothing, _) | (_, None) => {}
            (Sequel::Owed(request), Some(slot)) => {
                cx.clients.answer_owed(&mut cx.core, slot, request, Ok(()))
            }
            (Sequel::Release(id), Some(slot)) => cx.clients.resend_release(&mut cx.core, slot, id),
            (Sequel::Filters, Some(slot)) => self.filters_stored(slot, refusal.is_none()),
        }
    }

    /// Ends the client of a line. It gets no answers to its open packets, so it repeats them when it is back.
    fn line_closed(&mut self, line: u64, cause: Cause) {
        let lines = &mut self.router.cx.core.lines;
        let (slot, sequels) = (lines.slot(line), lines.remove(line));
        if let Some(slot) = slot {
            let mqtt = self.router.cx.clients.mqtt(slot);
            let reason = match cause {
                Cause::TakenOver => Reason::SESSION_TAKEN_OVER,
                Cause::Removed => Reason::ADMINISTRATIVE_ACTION,
                Cause::TooMany => Reason::QUOTA_EXCEEDED,
                // DISCONNECT has no code for an unavailable server.
                _ if mqtt.stage == Stage::Connected => Reason::SERVER_BUSY,
                _ => Reason::SERVER_UNAVAILABLE,
            };
            // The inbox publishes the will.
            mqtt.will = None;
            self.end_mqtt(slot, reason, &cause.to_string());
        }
        for sequel in sequels {
            match sequel {
                Sequel::Wills { ticket, .. } => self.report_wills(ticket, 0),
                _ => self.take_sequel(None, sequel, Some(&cause.to_string())),
            }
        }
    }
}

const OVER_QUOTA: &str = "a subscriber's queue is full, or the node has no room for more messages";
