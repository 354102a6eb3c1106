//! Results and errors on their way from callees to callers.

use crate::context::{Clients, Context, Sent, Violation};
use crate::dealer::calls::refuse_call;
use crate::dealer::own::is_own;
use crate::dealer::shared::is_shared;
use crate::dealer::{Call, Dealer};
use crate::error::RouterError;
use crate::mesh::{Caller, CancelMode, Item, Terms};
use crate::relay::Relay;
use crate::values::{Answer, Answering, Route};
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Slot;
use model::metrics::Counter;

impl Dealer {
    /// Handles a YIELD, or an ERROR for an INVOCATION.
    ///
    /// # Errors
    /// The client breaks the protocol.
    #[inline]
    pub fn answered(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        request: u64,
        answering: &Answering<'_>,
    ) -> Result<(), Violation> {
        if answering.kind != Answer::Progress {
            let name = if answering.kind == Answer::Result { "YIELD" } else { "ERROR" };
            if let Some(caller) = self.take_invocation(cx, slot, name, request)? {
                self.answer(cx, caller, answering);
            }
            return Ok(());
        }
        let party = self.party(slot);
        let Some(open) = party.invocations.get(&request) else {
            return party.late_answer("YIELD", request);
        };
        let caller = open.caller;
        if !open.progress {
            let text = format!("progressive YIELD for request {request}, which did not ask for progress");
            return Err(Violation::tolerated(text));
        }
        self.answer(cx, caller, answering);
        Ok(())
    }

    /// Closes an invocation answered by the message `name`. Returns the caller unless the call has ended.
    ///
    /// # Errors
    /// The client breaks the protocol.
    #[inline]
    pub fn take_invocation(
        &mut self,
        cx: &Context<impl Clients>,
        slot: Slot,
        name: &str,
        request: u64,
    ) -> Result<Option<Caller>, Violation> {
        let party = self.party(slot);
        let Some(open) = party.invocations.remove(&request) else {
            return party.late_answer(name, request).map(|()| None);
        };
        if open.caller.owner.shard != cx.env.me {
            self.foreign.remove(&open.caller);
        }
        Ok(Some(open.caller))
    }

    /// Answers a caller, wherever it is, with an ERROR of the router itself.
    pub fn answer_error(
        &mut self,
        cx: &mut Context<impl Clients>,
        caller: Caller,
        error: RouterError<&str>,
        text: &str,
    ) {
        // The chosen callee cannot take the call, but another one may.
        let error = if is_shared(caller) && error == RouterError::Unavailable {
            RouterError::NoAvailableCallee
        } else {
            error
        };
        cx.env.metrics.count(Counter::CallsFailed);
        let from = Serializer::MsgPack;
        let args = OwnedValue::list([text]).to_bytes(from);
        let payload = &Payload { args: Some(&args), kwargs: None };
        self.answer(cx, caller, &Answering { kind: Answer::Error(error), ppt: &[], from, payload });
    }

    /// Passes an answer on to the caller's shard.
    #[inline]
    pub fn answer(&mut self, cx: &mut Context<impl Clients>, caller: Caller, answering: &Answering<'_>) {
        if caller.owner.shard == cx.env.me {
            return self.answer_here(cx, caller, answering);
        }
        let feeder = cx.env.feeder;
        let batch = cx.env.mesh(caller.owner.shard);
        let ppt = batch.put(answering.ppt);
        let payload = batch.put_payload(answering.from, *answering.payload);
        let item = match answering.kind {
            Answer::Progress => Item::Result { caller, progress: true, ppt, payload, feeder },
            Answer::Result => Item::Result { caller, progress: false, ppt, payload, feeder },
            Answer::Error(error) => {
                let error = error.map(|uri| batch.put(uri.as_bytes()));
                Item::Error { caller, error, ppt, payload, feeder }
            }
        };
        batch.push(item);
    }

    /// Answers a call from a local session, a shared call, or another node. Skips callers that have left.
    #[inline]
    pub(crate) fn answer_here(
        &mut self,
        cx: &mut Context<impl Clients>,
        caller: Caller,
        answering: &Answering<'_>,
    ) {
        let (slot, request) = (caller.owner.slot, caller.request);
        let Some(party) = self.party_of(caller.owner) else {
            if is_shared(caller) {
                return self.shared_answered(cx, caller, answering);
            }
            if is_own(caller) {
                return self.own.answered(request, answering);
            }
            return cx.relay.answer(&mut cx.env, caller, answering);
        };
        let progress = answering.kind == Answer::Progress;
        if progress {
            let is_wanted =
                party.calls.get(&request).is_some_and(|call| call.terms.is(Terms::RECEIVE_PROGRESS));
            if !is_wanted || !self.may_go_on(cx, caller) {
                return;
            }
            // Each progressive result restarts the timeout.
            self.move_deadline(slot, request, |(_, time)| (cx.env.now + time, time));
        } else {
            let Some(call) = party.calls.remove(&request) else { return };
            self.call_ended(cx, (slot, request), &call, &answering.kind);
        }
        cx.env.metrics.count(Counter::Results);
        let (error, text) = match cx.clients.answer(&mut cx.env, slot, request, answering) {
            Sent::Yes | Sent::Full => return,
            Sent::TooLong(bytes_max) => {
                let text = format!("the answer is longer than the {bytes_max} bytes that this client takes");
                (RouterError::PayloadTooLarge, text)
            }
            Sent::Untranslatable => {
                let text = "the answer's payload cannot be said in this client's serializer";
                (RouterError::InvalidArgument, text.to_owned())
            }
        };
        if progress {
            self.give_up_call(cx, slot, request, CancelMode::KillNoWait, error, &text);
        } else {
            refuse_call(cx, slot, request, error, &text);
        }
    }

    /// Updates the counters and deadlines when a call of a local session ends.
    #[inline]
    pub(super) fn call_ended(
        &mut self,
        cx: &mut Context<impl Clients>,
        (slot, request): (Slot, u64),
        call: &Call,
        answer: &Answer<'_>,
    ) {
        self.open -= 1;
        if call.terms.is(Terms::RECEIVE_PROGRESS | Terms::WATCHED) {
            self.end_rare_call(cx, (slot, request), answer);
        }
        if let Some((at, token)) = call.deadline {
            self.deadlines.remove(at, token);
        }
        if call.terms.is(Terms::PROGRESS) {
            self.party(slot).put_unfinished(request);
        }
    }

    /// The route that a call took, wherever its caller is; `None` if it is no longer open.
    pub(crate) fn route_of(&mut self, cx: &mut Context<impl Clients>, caller: Caller) -> Option<Route> {
        if caller.owner.shard != cx.env.me {
            return self.foreign.get(&caller).copied();
        }
        self.route_here(&mut cx.relay, caller).copied()
    }

    /// Sets the route of a call that was held, or that the router itself answers.
    pub fn set_route(&mut self, cx: &mut Context<impl Clients>, caller: Caller, route: Route) {
        if caller.owner.shard == cx.env.me
            && let Some(known) = self.route_here(&mut cx.relay, caller)
        {
            *known = route;
        }
    }

    /// The route of an open call whose caller is on this shard, or reaches it from another node.
    fn route_here<'a>(&'a mut self, relay: &'a mut Relay, caller: Caller) -> Option<&'a mut Route> {
        if is_shared(caller) {
            Some(&mut self.shared.get(caller)?.route)
        } else if is_own(caller) {
            self.own.routes.get_mut(&caller.request)
        } else if let Some(party) = self.party_of(caller.owner) {
            Some(&mut party.calls.get_mut(&caller.request)?.route)
        } else {
            relay.route_mut(caller)
        }
    }
}

impl super::Party {
    /// Ignores an answer to a closed call. An id that was never sent is a protocol violation (WAMP, basic
    /// profile, "Protocol errors").
    #[cold]
    fn late_answer(&self, name: &str, request: u64) -> Result<(), Violation> {
        if request <= self.last_invocation {
            return Ok(());
        }
        let text = format!("{name} for request {request}, which is no INVOCATION of this session");
        Err(Violation::new(text))
    }
}
