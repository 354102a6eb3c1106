//! Canceled calls: by CANCEL, by a timeout, or because the caller leaves (WAMP, advanced profile, "Call
//! Canceling", "Call Timeouts"; basic profile, "Caller Leaving").
//!
//! The caller's shard decides and answers. The callee's shard, found by the call's route, informs the callee.

use crate::context::{Change, Clients, Context, Tell};
use crate::dealer::Dealer;
use crate::dealer::calls::refuse_call;
use crate::dealer::shared::is_shared;
use crate::env::ShardEnv;
use crate::error::RouterError;
use crate::mesh::{Caller, CancelMode, Item, Owner};
use crate::values::{Answer, Route};
use identity::Slot;
use model::metrics::Counter;
use std::time::{Duration, Instant};

/// Cost of ending a call.
pub(super) const END_CALL_NS: usize = 2_000;
/// Extra time for a callee that enforces the timeout itself, in case it never answers.
pub(super) const CALLEE_GRACE: Duration = Duration::from_secs(5);

/// The end of a call before it is answered.
#[derive(Clone, Copy, Debug)]
pub struct Cancel {
    pub caller: Caller,
    pub mode: CancelMode,
    /// The time of the call is over.
    pub timeout: bool,
}

impl Dealer {
    /// Handles a CANCEL. Returns false if the session has no such call.
    pub fn cancel(&mut self, cx: &mut Context<impl Clients>, caller: Caller, mode: CancelMode) -> bool {
        let slot = caller.owner.slot;
        let Some(call) = self.party(slot).calls.get(&caller.request).copied() else { return false };
        if mode == CancelMode::Kill {
            self.cancel_route(cx, call.route, Cancel { caller, mode, timeout: false });
        } else {
            self.give_up_call(cx, slot, caller.request, mode, RouterError::Canceled, "the call was canceled");
        }
        true
    }

    /// Ends an open call with an error and cancels it at the callee according to `mode`.
    pub fn give_up_call(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        request: u64,
        mode: CancelMode,
        error: RouterError<&str>,
        text: &str,
    ) {
        let party = self.party(slot);
        let owner = Owner { shard: cx.env.me, slot, session: party.session };
        let Some(call) = party.calls.remove(&request) else { return };
        self.call_ended(cx, (slot, request), &call, &Answer::Error(error));
        refuse_call(cx, slot, request, error, text);
        let cancel =
            Cancel { caller: Caller { owner, request }, mode, timeout: error == RouterError::Timeout };
        self.cancel_route(cx, call.route, cancel);
    }

    /// Ends all open calls of a session with an error. Returns their number.
    pub fn give_up_calls(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        error: RouterError<&str>,
        text: &str,
    ) -> usize {
        let requests = self.party(slot).calls.ids();
        for request in &requests {
            self.give_up_call(cx, slot, *request, CancelMode::KillNoWait, error, text);
        }
        requests.len()
    }

    pub(crate) fn cancel_route(&mut self, cx: &mut Context<impl Clients>, route: Route, cancel: Cancel) {
        let Cancel { caller, mode, timeout } = cancel;
        match route {
            Route::Here { slot, invocation } => {
                if self.open_call(slot, invocation, caller).is_none() {
                    return;
                }
                let party = self.party(slot);
                let interrupts = mode != CancelMode::Skip && party.abilities.is_interruptible;
                let interrupt = Tell::Interrupt { request: invocation, mode, timeout };
                if interrupts && mode == CancelMode::Kill {
                    return cx.tell(slot, interrupt);
                }
                // Do not wait for a callee that cannot be interrupted. Its late answer is dropped.
                party.invocations.remove(&invocation);
                self.foreign.remove(&caller);
                if interrupts {
                    cx.tell(slot, interrupt);
                }
            }
            Route::Held(_) | Route::HeldByGroup(_) => {
                self.foreign.remove(&caller);
                let held = self.held(route).into_iter();
                let held = held.flat_map(|held| held.extract_if(.., |(other, _)| *other == caller));
                self.held_bytes -= held.map(|(_, call)| call.bytes()).sum::<usize>();
            }
            Route::Shared(at) => return self.cancel_shared(cx, at, cancel),
            Route::Shard(shard) => return cx.env.mesh(shard).push(Item::Cancel { caller, mode, timeout }),
            Route::Lane { at, id } => return cx.relay.cancel(&mut cx.env, at, id, mode, timeout),
            Route::Asked(token) => cx.changes.push_back(Change::QueryCancelled(token)),
            Route::Control(id) => cx.env.control.cancel(id),
            Route::Nowhere => return,
        }
        // The mode `kill` waits for the call to end.
        if mode == CancelMode::Kill {
            self.answer_error(cx, caller, RouterError::Canceled, "the call was canceled");
        }
    }

    /// Sets a new call's deadline: the caller's timeout up to the maximum, else the default.
    #[inline]
    pub(super) fn new_deadline(
        &mut self,
        env: &mut ShardEnv,
        caller: Caller,
        timeout_ms: u32,
    ) -> Option<(Instant, u64)> {
        let limits = &env.config.limits;
        if timeout_ms == 0 && limits.call_timeout.is_zero() {
            return None;
        }
        let wanted = Duration::from_millis(timeout_ms.into());
        let wanted = if timeout_ms == 0 { limits.call_timeout } else { wanted };
        let time = wanted.min(limits.call_timeout_max);
        let deadline = (env.now + time, env.token());
        self.deadlines.insert_with(deadline.0, deadline.1, (caller, time));
        Some(deadline)
    }

    /// Records whether the callee enforces a call's timeout (WAMP, advanced profile, "Callee-Initiated
    /// Timeouts"), at the caller's shard. It no longer does if the call went to another callee.
    pub(crate) fn cede_time(&mut self, cx: &mut Context<impl Clients>, caller: Caller, to_callee: bool) {
        let shard = caller.owner.shard;
        if shard != cx.env.me {
            return cx.env.mesh(shard).push(Item::TimeCeded { caller, to_callee });
        }
        if is_shared(caller) {
            let Some(call) = self.shared.get(caller) else { return };
            call.is_timed = to_callee;
            let caller = call.caller;
            return self.cede_time(cx, caller, to_callee);
        }
        let Some(party) = self.party_of(caller.owner) else {
            return cx.relay.cede_time(&mut cx.env, caller, to_callee);
        };
        let Some(call) = party.calls.get_mut(&caller.request) else { return };
        if std::mem::replace(&mut call.timed_by_callee, to_callee) == to_callee {
            return;
        }
        self.move_deadline(caller.owner.slot, caller.request, |(at, time)| match to_callee {
            true => (at + CALLEE_GRACE, time + CALLEE_GRACE),
            false => (at - CALLEE_GRACE, time - CALLEE_GRACE),
        });
    }

    /// Changes the deadline of a call and the time by which each progressive result extends it.
    pub(super) fn move_deadline(
        &mut self,
        slot: Slot,
        request: u64,
        change: impl FnOnce((Instant, Duration)) -> (Instant, Duration),
    ) {
        let call = self.parties.get_mut(slot).and_then(|party| party.calls.get_mut(&request));
        let Some((at, token)) = call.and_then(|call| call.deadline.as_mut()) else { return };
        let Some((caller, mut time)) = self.deadlines.remove(*at, *token) else { return };
        (*at, time) = change((*at, time));
        self.deadlines.insert_with(*at, *token, (caller, time));
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    pub fn end_late_calls(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent() {
            cx.env.budget.spend(END_CALL_NS);
            let Some((_, (caller, _))) = self.deadlines.pop_due(cx.env.now) else { return };
            if self.party_of(caller.owner).is_none() {
                continue;
            }
            cx.env.metrics.count(Counter::CallsTimedOut);
            let (slot, request) = (caller.owner.slot, caller.request);
            let text = "the call took longer than it may";
            self.give_up_call(cx, slot, request, CancelMode::KillNoWait, RouterError::Timeout, text);
        }
    }
}
