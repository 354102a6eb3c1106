//! Keeps the messages of a session in order while its subscriptions or registrations wait for other shards
//! and nodes.
//!
//! ```text
//! message ─▶ gate empty, and pipeline empty or of its kind? ─ yes ─▶ handled
//!                     └─ no ─▶ waits at the gate ─ on an answer ─▲
//! ```
//! A session with open requests is off the quick path, so other sessions pay nothing for this.

use crate::conn::pipelines::{Decided, Outcome, begins};
use crate::wamp::Sessions;
use crate::wamp::gates::{Fate, Held};
use base::ids::RouteKind;
use codec::wamp::message::code;
use codec::wamp::{Message, decode};
use router::context::{Tell, Violation};
use router::mesh::Owner;
use router::routes::spread::Waiting;

impl Sessions {
    /// Handles a request that begins or ends a subscription or registration.
    pub(super) fn pipelined(
        &mut self,
        slot: u32,
        (message, request): (&Message<'_>, u64),
        handle: impl FnOnce(&mut Self) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        self.in_sequence(slot, message.name(), request)?;
        self.router.cx.clients.pipelines.push(slot, message.code(), request);
        handle(self)?;
        if self.router.cx.clients.pipelines.has(slot) {
            self.router.cx.clients.session(slot).unrestricted_at = 0;
        }
        Ok(())
    }

    /// Holds a message back if it must wait for earlier ones. Returns whether it did.
    pub(super) fn waits_its_turn(&mut self, slot: u32, bytes: &[u8], message: &Message<'_>) -> bool {
        let request = match *message {
            Message::Subscribe { request, .. }
            | Message::Unsubscribe { request, .. }
            | Message::Register { request, .. }
            | Message::Unregister { request, .. } => request,
            // It belongs to the next session of the connection, if a GOODBYE waits.
            Message::Hello { .. } if self.finish_held(slot) => {
                self.message(slot, bytes);
                return true;
            }
            _ => 0,
        };
        self.holds_back(slot, (message.code(), request), bytes, || Fate::Unchecked)
    }

    /// As [`Sessions::waits_its_turn`], for a message of which only code and request id are known.
    pub(super) fn holds_back(
        &mut self,
        slot: u32,
        (code, request): (u64, u64),
        bytes: &[u8],
        fate: impl FnOnce() -> Fate,
    ) -> bool {
        let is_first = !self.gates.is_busy(slot);
        if is_first && self.router.cx.clients.pipelines.admits(slot, code, request) {
            return false;
        }
        // The authoriser may need this answer.
        if matches!(code, code::YIELD | code::ERROR) && self.has_authorizer(slot) {
            return false;
        }
        self.hold_back(slot, bytes, fate());
        if let Some(gate) = self.gates.get(slot).filter(|_| is_first) {
            gate.held.rotate_right(1);
            gate.next_in_line = Some((code, request));
        }
        true
    }

    fn has_authorizer(&mut self, slot: u32) -> bool {
        self.router.cx.clients.session(slot).approvals().is_some()
    }

    /// Sends the answers whose turn has come, and handles the messages that have waited for them.
    #[inline]
    pub(crate) fn advance_requests(&mut self) {
        if !self.router.cx.clients.pipelines.advanced.is_empty() {
            self.advance_pipelines();
        }
    }

    #[cold]
    fn advance_pipelines(&mut self) {
        while let Some(slot) = self.router.cx.clients.pipelines.advanced.pop() {
            while let Some(due) = self.router.cx.clients.pipelines.take_due(slot) {
                let owner = self.router.cx.clients.owner(self.router.cx.core.me, slot);
                self.answer_due(owner, due);
                self.settle();
            }
            let pipelines = &self.router.cx.clients.pipelines;
            let is_admitted = |&mut (code, request): &mut _| pipelines.admits(slot, code, request);
            if self.gates.get(slot).is_some_and(|gate| gate.next_in_line.take_if(is_admitted).is_some()) {
                self.gates.ready.push_back(slot);
                self.open_gates();
            } else {
                self.resume_quick_path(slot);
            }
        }
    }

    fn answer_due(&mut self, owner: Owner, Decided { code, request, outcome }: Decided) {
        let cx = &mut self.router.cx;
        match outcome {
            Outcome::Deferred(handle) if code == code::SUBSCRIBE => {
                self.router.broker.resume_subscribe(cx, handle, Waiting { owner, request });
            }
            Outcome::Deferred(token) => self.router.dealer.confirmed(cx, token),
            Outcome::Ended => {
                let kind = if code == code::UNSUBSCRIBE { RouteKind::Topic } else { RouteKind::Procedure };
                cx.tell(owner.slot, Tell::Ended { kind, request });
            }
            Outcome::Refused { uri, text } => {
                cx.clients.error(&mut cx.core, owner.slot, code, request, &uri, &text)
            }
        }
    }

    /// Returns a session to the quick path if nothing of it waits any more.
    pub(super) fn resume_quick_path(&mut self, slot: u32) {
        let clients = &mut self.router.cx.clients;
        if !clients.has_session(slot) || self.gates.is_busy(slot) || self.has_authorizer(slot) {
            return;
        }
        self.close_gate(slot);
        let session = self.router.cx.clients.session(slot);
        session.apply_rules(session.rules.clone(), session.rules_at);
        self.restrict_if_screened(slot);
    }

    /// Forgets the open requests of a session that has left broker and dealer.
    pub(super) fn drop_pipeline(&mut self, owner: Owner) {
        for decided in self.router.cx.clients.pipelines.remove(owner.slot) {
            if matches!(decided.outcome, Outcome::Deferred(_)) {
                self.answer_due(owner, decided);
            }
        }
    }

    /// Handles the messages that wait for answers now, since the connection ends: a client may subscribe,
    /// publish and close without reading. Returns whether that has ended the session.
    pub(crate) fn finish_held(&mut self, slot: u32) -> bool {
        let clients = &mut self.router.cx.clients;
        if !self.gates.is_busy(slot) || clients.is_mqtt(slot) || self.has_authorizer(slot) {
            return false;
        }
        let held = self.gates.get(slot).map(|gate| std::mem::take(&mut gate.held)).unwrap_or_default();
        self.close_gate(slot);
        let serializer = self.router.cx.clients.at(slot).serializer;
        for Held { bytes, fate } in held {
            let outcome = match (fate, decode(serializer, &bytes)) {
                (Fate::Unchecked, Ok(message)) if begins(message.code()).is_none() => {
                    let admitted = self.admit_request(slot, &message);
                    admitted.and_then(|is| if is { self.request(slot, &message) } else { Ok(()) })
                }
                _ => {
                    self.router.cx.clients.session(slot).may_skip_ids = true;
                    Ok(())
                }
            };
            self.end_request(slot, outcome);
            if !self.router.cx.clients.has_session(slot) {
                return true;
            }
        }
        false
    }
}
