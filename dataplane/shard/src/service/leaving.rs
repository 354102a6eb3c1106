//! Ends sessions and connections. The slot of an ended session stays occupied until the session has left all
//! tables of broker and dealer.

use crate::conn::Phase;
use crate::service::frontends::{End, Frontends};
use crate::service::procedures::testaments;
use crate::service::{Sessions, authorizer, presence, questions, users};
use crate::session::errors::Cause;
use codec::transport::FrameError;
use identity::Slot;
use model::metrics::Counter;
use model::uplink::Claim;
use router::context::Violation;
use router::mesh::Owner;

/// Estimated cost of ending a session, not counting what it holds.
const END_SESSION_NS: usize = 12_000;

impl<F: Frontends> Sessions<F> {
    /// Ends the session, if any, removes the connection and closes its socket.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.finish_held(slot);
        self.end_session(slot);
        let (is_leaving, cx) = (self.is_leaving(slot), &mut self.router.cx);
        if is_leaving {
            return cx.clients.abandon(&mut cx.env, slot);
        }
        cx.clients.remove(&mut cx.env, slot);
        self.pushback.clear_congestion(cx, slot);
        self.pushback.forget(slot);
    }

    /// Ends the session, if any, and closes the connection after its queue has been sent.
    pub(crate) fn hang_up(&mut self, slot: Slot, close_code: u16) {
        self.finish_held(slot);
        self.end_session(slot);
        self.router.cx.clients.close(&mut self.router.cx.env, slot, close_code);
    }

    /// Ends the session in an orderly way. The caller sets the deadline for the client's answer.
    pub(crate) fn leave(&mut self, slot: Slot, cause: Cause<'_>, message: &str) {
        F::end(self, slot, End::Leave { cause, message });
    }

    /// Disconnects a client that reads too slowly.
    pub(crate) fn end_slow(&mut self, slot: Slot) {
        let conn = self.conn(slot);
        if matches!(conn.phase, Phase::Flushing | Phase::Lingering) {
            return;
        }
        let text = format!("receiver too slow: {} bytes were queued", conn.queued_bytes());
        self.count(Counter::KilledSlow);
        F::end(self, slot, End::Slow(&text));
    }

    /// Handles a framing error: aborts the session, then closes the connection with the transport's code.
    pub(crate) fn bad_frame(&mut self, slot: Slot, error: &FrameError) {
        self.finish_held(slot);
        if matches!(self.conn(slot).phase, Phase::Open | Phase::Login) {
            self.count(Counter::ProtocolViolations);
            self.conn(slot).note_violation();
            let text = error.to_string();
            F::end(self, slot, End::Abort { cause: Cause::Violation, message: &text, logged: &text });
        }
        self.hang_up(slot, error.close_code());
    }

    /// Aborts the session of a client that breaks its protocol.
    pub(crate) fn violation(&mut self, slot: Slot, text: &str) {
        self.count(Counter::ProtocolViolations);
        self.conn(slot).note_violation();
        self.abort(slot, Cause::Violation, text);
    }

    pub(super) fn report_violation(&mut self, slot: Slot, Violation { text, is_tolerated }: Violation) {
        if !is_tolerated || self.session(slot).strict {
            self.violation(slot, &text);
        }
    }

    /// Tells the client of a fault, then closes the connection.
    pub(crate) fn abort(&mut self, slot: Slot, cause: Cause<'_>, message: &str) {
        self.abort_for(slot, cause, message, message);
    }

    /// Like [`Self::abort`], but logs a text that the client must not learn.
    pub(super) fn abort_for(&mut self, slot: Slot, cause: Cause<'_>, message: &str, logged: &str) {
        if cause == Cause::WrongNode {
            self.count(Counter::WrongNodeLogins);
        }
        F::end(self, slot, End::Abort { cause, message, logged });
        self.hang_up(slot, 1002);
    }

    /// Ends a session: its subscriptions, registrations and calls. The connection stays open.
    pub(crate) fn end_session(&mut self, slot: Slot) {
        questions::withdraw_question(self, slot);
        questions::withdraw_login(self, slot);
        let Some(conn) = self.router.cx.clients.find(slot) else { return };
        if conn.session.as_ref().is_some_and(|session| !session.testaments.is_empty()) {
            testaments::publish_testaments(self, slot, true);
        } else {
            F::ending(self, slot);
        }
        let Some(session) = self.router.cx.clients.take_session(slot) else { return };
        users::forget_user(self, &session);
        if self.router.cx.coordination.knows(session.id) {
            self.router.cx.coordination.session_ended(&mut self.router.cx.env.control, session.id);
        }
        self.limited.forget(slot);
        authorizer::close_queue(self, slot);
        let cx = &mut self.router.cx;
        cx.routes.realms[session.realm].sessions -= 1;
        cx.routes.realms[session.realm].movable -= u32::from(session.is_movable);
        cx.env.lines.forget_deposited(slot);
        cx.env.metrics.count(Counter::SessionsClosed);
        cx.env.claims.push(Claim::Left { session: session.id }, &mut cx.env.metrics);
        if !session.silent {
            self.meta.left(&mut self.router, slot, (session.id, session.realm), &session.identity);
        }
        let cx = &mut self.router.cx;
        self.pushback.clear_congestion(cx, slot);
        let connected_us = self.router.broker.connected_us(slot);
        self.router.dealer.leave(cx, slot, session.silent);
        self.router.broker.leave(cx, slot, session.silent);
        if let Some(order) = connected_us {
            presence::disconnected(self, slot, &session, order);
        }
        F::ended(self, Owner { shard: self.router.cx.env.me, slot, session: session.id });
        if !self.is_leaving(slot) {
            self.conn(slot).forget_losses();
        }
        self.spend(END_SESSION_NS);
    }

    /// Whether the last session in a slot still holds subscriptions or registrations.
    fn is_leaving(&self, slot: Slot) -> bool {
        self.router.dealer.is_leaving(slot) || self.router.broker.is_leaving(slot)
    }

    /// Removes everything the last session held, because a new session begins on its connection.
    pub(crate) fn finish_leaving(&mut self, slot: Slot) {
        self.router.dealer.finish_leaving(&mut self.router.cx, slot);
        self.router.broker.finish_leaving(&mut self.router.cx, slot);
        self.free_slots();
    }

    /// Frees slots whose sessions have left all tables.
    #[cold]
    pub(crate) fn free_slots(&mut self) {
        while let Some(slot) = self.router.cx.left.pop() {
            if !self.is_leaving(slot) && self.router.cx.clients.find(slot).is_some() {
                self.conn(slot).forget_losses();
                if self.conn(slot).is_gone() {
                    self.forget(slot);
                }
            }
        }
    }

    /// Has the front end handle held messages at once. Returns whether that has ended the session.
    pub(crate) fn finish_held(&mut self, slot: Slot) -> bool {
        self.holds.is_busy(slot)
            && !authorizer::has_authorizer(&mut self.router.cx, slot)
            && F::finish_held(self, slot)
    }
}
