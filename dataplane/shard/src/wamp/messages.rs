//! Dispatches the messages of sessions and ends sessions.

use crate::conn::Phase;
use crate::mqtt::ending::reason_of;
use crate::wamp::Sessions;
use base::uri::wamp;
use codec::mqtt::Notice;
use codec::transport::FrameError;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Dict, Message, Payload, Plain, Serializer, Traffic, decode, take_traffic};
use model::metrics::Counter;
use model::uplink::Claim;
use router::context::Violation;
use router::dealer::calls::CallState;
use router::mesh::Owner;

/// Estimated cost of ending a session, not counting what it holds.
const END_SESSION_NS: usize = 12_000;

impl Sessions {
    /// Handles a framing error: aborts the session, then closes the connection with the transport's code.
    pub(crate) fn bad_frame(&mut self, slot: u32, error: &FrameError) {
        self.finish_held(slot);
        if matches!(self.router.cx.clients.at(slot).phase, Phase::Open | Phase::Login) {
            self.router.cx.core.metrics.count(Counter::ProtocolViolations);
            self.router.cx.clients.at(slot).note_violation();
            let text = error.to_string();
            self.queue_abort(slot, wamp::PROTOCOL_VIOLATION, &text, &text);
        }
        self.hang_up(slot, error.close_code());
    }

    #[inline]
    pub(crate) fn message(&mut self, slot: u32, bytes: &[u8]) {
        self.messages(slot, &[bytes]);
    }

    /// Handles the first message, or the burst that begins with it. Returns how many these are.
    #[inline]
    pub(crate) fn messages(&mut self, slot: u32, messages: &[&[u8]]) -> usize {
        let conn = self.router.cx.clients.at(slot);
        let (phase, serializer) = (conn.phase, conn.serializer);
        if phase == Phase::Open
            && !self.needs_check(slot)
            && let count @ 1.. = take_traffic(serializer, messages, Unrestricted { sessions: self, slot })
        {
            return count;
        }
        self.other_message(slot, phase, serializer, messages[0]);
        1
    }

    /// Handles any message in any phase.
    fn other_message(&mut self, slot: u32, phase: Phase, serializer: Serializer, bytes: &[u8]) {
        let message = match decode(serializer, bytes) {
            Ok(message) => message,
            Err(error) => return self.undecodable(slot, bytes, error),
        };
        self.router.cx.core.metrics.count(Counter::MessagesReceived);
        match phase {
            Phase::Open => {
                let outcome = match self.needs_check(slot) {
                    true => self.screened_arrival(slot, bytes, &message),
                    false => self.request(slot, &message),
                };
                self.end_request(slot, outcome);
            }
            Phase::Login => self.login_message(slot, &message),
            Phase::Resuming => self.violation(slot, "a message before WELCOME"),
            // After the router's GOODBYE everything but the client's is ignored.
            Phase::Leaving if matches!(message, Message::Goodbye { .. }) => self.hang_up(slot, 1000),
            _ => {}
        }
    }

    #[inline]
    pub(super) fn end_request(&mut self, slot: u32, outcome: Result<(), Violation>) {
        if let Err(violation) = outcome {
            self.report_violation(slot, violation);
        }
        self.settle();
    }

    fn login_message(&mut self, slot: u32, message: &Message<'_>) {
        let is_logging_in = self.router.cx.clients.at(slot).login.is_some();
        match message {
            Message::Hello { realm, details } if !is_logging_in => self.hello(slot, realm, details),
            Message::Abort { .. } => self.hang_up(slot, 1000),
            Message::Authenticate { signature, extra } if is_logging_in => {
                self.authenticate(slot, signature, extra);
            }
            other if is_logging_in => {
                self.violation(slot, &format!("{} where the login expects none", other.name()));
            }
            other => {
                let text = format!("{} before a session is established; HELLO must come first", other.name());
                self.violation(slot, &text);
            }
        }
    }

    /// Handles a message of an established session.
    #[inline]
    pub(super) fn request(&mut self, slot: u32, message: &Message<'_>) -> Result<(), Violation> {
        match message {
            Message::Publish { .. }
            | Message::Call { .. }
            | Message::Yield { .. }
            | Message::Error { .. }
                if self.needs_check(slot) && !self.allows(slot, message)? =>
            {
                Ok(())
            }
            Message::Publish { request, options, topic, payload } => {
                self.handle_publish(slot, *request, options, topic, payload)
            }
            Message::Call { request, options, procedure, payload } => {
                self.handle_call(slot, *request, options, procedure, payload)
            }
            Message::Yield { request, options, payload } => {
                self.handle_yield(slot, *request, options, payload)
            }
            Message::Error { kind, request, details, error, payload } => {
                self.handle_error(slot, (*kind, *request), details, error, payload)
            }
            other => self.rare_request(slot, other),
        }
    }

    fn rare_request(&mut self, slot: u32, message: &Message<'_>) -> Result<(), Violation> {
        if !self.allows(slot, message)? {
            return Ok(());
        }
        match message {
            Message::Subscribe { request, options, topic } => {
                self.pipelined(slot, (message, *request), |it| it.subscribe(slot, *request, options, topic))?;
            }
            Message::Unsubscribe { request, subscription } => {
                self.pipelined(slot, (message, *request), |it| {
                    it.router.broker.unsubscribe(&mut it.router.cx, slot, *request, *subscription);
                    Ok(())
                })?
            }
            Message::Register { request, options, procedure } => {
                self.pipelined(slot, (message, *request), |it| {
                    it.register(slot, *request, options, procedure)
                })?;
            }
            Message::Unregister { request, registration } => {
                self.pipelined(slot, (message, *request), |it| {
                    it.router.dealer.unregister(&mut it.router.cx, slot, *request, *registration);
                    Ok(())
                })?
            }
            Message::Goodbye { .. } => {
                self.end_session(slot);
                self.router.cx.clients.reply(&mut self.router.cx.core, slot, |serializer, out| {
                    encode::dict_uri(serializer, out, code::GOODBYE, &[], wamp::GOODBYE_AND_OUT);
                });
                self.await_reuse(slot);
            }
            Message::Abort { .. } => self.hang_up(slot, 1000),
            Message::Cancel { request, options } => self.cancel(slot, *request, options)?,
            Message::Hello { .. } => return Err(Violation::new("HELLO after the session was established")),
            other => {
                let text = format!("{} is not a message a client may send here", other.name());
                return Err(Violation::new(text));
            }
        }
        Ok(())
    }

    /// Whether a CALL continues a call in progress, in which case it repeats that call's id.
    #[inline]
    pub(crate) fn continues(&mut self, slot: u32, request: u64) -> bool {
        let session = self.router.cx.clients.session(slot);
        session.strict
            && matches!(
                self.router.dealer.state_of(slot, request),
                CallState::InParts | CallState::Unfinished
            )
    }

    /// Checks that request ids in a strict realm are 1, 2, 3 ... 2^53, 1 (WAMP, basic profile, "IDs").
    #[inline]
    pub(crate) fn in_sequence(&mut self, slot: u32, message: &str, request: u64) -> Result<(), Violation> {
        let session = self.router.cx.clients.session(slot);
        if !session.strict {
            return Ok(());
        }
        let may_skip_ids = std::mem::take(&mut session.may_skip_ids);
        let expected = if session.last_request == base::ids::ID_MAX { 1 } else { session.last_request + 1 };
        if request == expected || may_skip_ids && request > expected {
            session.last_request = request;
            return Ok(());
        }
        let text = format!("{message}.Request is {request}, but the next id in sequence is {expected}");
        Err(Violation::new(text))
    }

    /// Aborts the session with `wamp.error.protocol_violation`.
    pub(crate) fn violation(&mut self, slot: u32, text: &str) {
        self.router.cx.core.metrics.count(Counter::ProtocolViolations);
        self.router.cx.clients.at(slot).note_violation();
        self.abort(slot, wamp::PROTOCOL_VIOLATION, text);
    }

    pub(crate) fn report_violation(&mut self, slot: u32, Violation { text, is_tolerated }: Violation) {
        if !is_tolerated || self.router.cx.clients.session(slot).strict {
            self.violation(slot, &text);
        }
    }

    /// Sends ABORT, then closes the connection.
    pub(crate) fn abort(&mut self, slot: u32, reason: &str, message: &str) {
        self.abort_for(slot, reason, message, message);
    }

    /// Like [`Self::abort`], but logs a cause that the client must not learn.
    pub(super) fn abort_for(&mut self, slot: u32, reason: &str, message: &str, cause: &str) {
        self.queue_abort(slot, reason, message, cause);
        self.hang_up(slot, 1002);
    }

    fn queue_abort(&mut self, slot: u32, reason: &str, message: &str, cause: &str) {
        if self.router.cx.clients.is_mqtt(slot) {
            return self.queue_farewell(slot, Notice::new(reason_of(reason), message), cause);
        }
        self.router.cx.clients.refused(&self.router.cx.core, slot, &cause);
        self.end_session(slot);
        self.router.cx.clients.reply(&mut self.router.cx.core, slot, |serializer, out| {
            encode::dict_uri(serializer, out, code::ABORT, &[("message", Field::Str(message))], reason);
        });
    }

    /// Ends a session: its subscriptions, registrations and calls. The connection stays open.
    pub(crate) fn end_session(&mut self, slot: u32) {
        self.withdraw_question(slot);
        self.withdraw_login(slot);
        let Some(Some(conn)) = self.router.cx.clients.slots.get_mut(slot as usize) else { return };
        if conn.mqtt.is_some() {
            self.end_mqtt_session(slot);
        } else if conn.session.as_ref().is_some_and(|session| !session.testaments.is_empty()) {
            self.publish_testaments(slot, true);
        }
        let cx = &mut self.router.cx;
        if !cx.clients.has_session(slot) {
            return;
        }
        cx.clients.clear_detached(slot);
        let conn = cx.clients.at(slot);
        let Some(session) = conn.session.take() else { return };
        self.forget_user(&session);
        if self.router.cx.coordination.knows(session.id) {
            self.coordination_left(session.id);
        }
        self.limited.forget(slot);
        self.close_gate(slot);
        let cx = &mut self.router.cx;
        let conn = cx.clients.at(slot);
        // Makes event delivery check for a session, so that this one gets no events about its own end.
        conn.dropped = 1;
        conn.wants_trust_level = false;
        conn.keeps_events = false;
        // Not a pending login; the caller sets the final phase.
        conn.phase = Phase::Leaving;
        cx.clients.sessions -= 1;
        cx.routes.realms[session.realm as usize].sessions -= 1;
        cx.core.metrics.count(Counter::SessionsClosed);
        cx.clients.ids.remove(&session.id);
        cx.core.claims.push(Claim::Left { session: session.id }, &mut cx.core.metrics);
        if !session.silent {
            self.meta.left(&mut self.router, slot, (session.id, session.realm), &session.identity);
        }
        let cx = &mut self.router.cx;
        self.pushback.clear_congestion(cx, slot);
        self.router.dealer.leave(cx, slot, session.silent);
        self.router.broker.leave(cx, slot, session.silent);
        self.drop_pipeline(Owner { shard: self.router.cx.core.me, slot, session: session.id });
        self.router.cx.clients.at(slot).dropped = u32::from(self.is_leaving(slot));
        self.router.cx.core.budget.spend(END_SESSION_NS);
    }
}

/// The established session in `slot`, whose rules restrict none of these messages.
struct Unrestricted<'s> {
    sessions: &'s mut Sessions,
    slot: u32,
}

impl Traffic for Unrestricted<'_> {
    fn burst(self, code: u64, uri: &str, burst: &mut [Plain<'_>]) {
        self.sessions.burst(self.slot, code, uri, burst);
    }

    #[inline]
    fn publish(self, request: u64, options: &Dict<'_>, topic: &str, payload: &Payload<'_>) {
        let Self { sessions, slot } = self;
        sessions.router.cx.core.metrics.count(Counter::MessagesReceived);
        let outcome = sessions.handle_publish(slot, request, options, topic, payload);
        sessions.end_request(slot, outcome);
    }

    #[inline]
    fn call(self, request: u64, options: &Dict<'_>, procedure: &str, payload: &Payload<'_>) {
        let Self { sessions, slot } = self;
        sessions.router.cx.core.metrics.count(Counter::MessagesReceived);
        let outcome = sessions.handle_call(slot, request, options, procedure, payload);
        sessions.end_request(slot, outcome);
    }

    #[inline]
    fn answer(self, request: u64, options: &Dict<'_>, payload: &Payload<'_>) {
        let Self { sessions, slot } = self;
        sessions.router.cx.core.metrics.count(Counter::MessagesReceived);
        let outcome = sessions.handle_yield(slot, request, options, payload);
        sessions.end_request(slot, outcome);
    }
}
