//! Bursts of calls and results between two sessions of this shard. All others go one by one.

use crate::context::{Clients, Context};
use crate::dealer::calls::{ROUTER, is_order};
use crate::dealer::{Call, Dealer, Invoked};
use crate::mesh::{Caller, Owner, Terms};
use crate::routes::resolve::Callee;
use crate::values::{RealmIndex, Route};
use base::ids::ID_MAX;
use codec::wamp::{Plain, Serializer};
use identity::Slot;
use model::metrics::Counter;

impl Dealer {
    /// Handles calls without options of one procedure; their ids become those of the invocations. Returns
    /// false, with nothing done, if they must be handled one by one.
    pub fn call_burst(
        &mut self,
        cx: &mut Context<impl Clients>,
        (slot, from): (Slot, Serializer),
        (realm, uri): (RealmIndex, &str),
        burst: &mut [Plain<'_>],
        guess: &mut u32,
    ) -> bool {
        if !cx.env.config.limits.call_timeout.is_zero() || uri.starts_with(ROUTER) || is_order(cx, realm, uri)
        {
            return false;
        }
        let Some(Callee::Local(index)) = cx.routes.callee_near(&mut cx.env, realm, uri, guess) else {
            return false;
        };
        let procedure = &self.procedures[index as usize];
        let Some([caller, callee]) = self.parties.get_both([slot, procedure.callee]) else { return false };
        let is_usual = !procedure.detailed
            && procedure.route_acks.missing.is_empty()
            && procedure.checked_at == cx.routes.realms[realm].rights.version
            && !callee.has_ended
            && callee.abilities.is_attached
            && callee.invocations.len() + burst.len() <= callee.abilities.invocations_max as usize
            && callee.last_invocation + burst.len() as u64 <= ID_MAX
            && caller.unfinished.is_empty()
            && caller.calls.len() + burst.len() <= caller.abilities.calls_max as usize
            && burst.is_sorted_by(|one, next| one.id < next.id)
            && burst.iter().all(|plain| caller.calls.get(&plain.id).is_none());
        if !is_usual || !cx.clients.takes_burst(&cx.env, procedure.callee, from, burst) {
            return false;
        }
        let owner = Owner { shard: cx.env.me, slot, session: caller.session };
        let (terms, registration) = (Terms { session: owner.session, ..Terms::default() }, procedure.key.id);
        for (plain, invocation) in burst.iter_mut().zip(callee.last_invocation + 1..) {
            let request = std::mem::replace(&mut plain.id, invocation);
            let route = Route::Here { slot: procedure.callee, invocation };
            caller
                .calls
                .insert(request, Call { route, terms, deadline: None, timed_by_callee: false, procedure: 0 });
            let caller = Caller { owner, request };
            callee
                .invocations
                .insert(invocation, Invoked { caller, registration, progress: false, parts: None });
        }
        let count = burst.len() as u64;
        callee.last_invocation += count;
        self.open += count;
        cx.env.metrics.add(Counter::Calls, count);
        cx.env.metrics.add(Counter::RouteCacheHits, count - 1);
        cx.clients.send_burst(&mut cx.env, procedure.callee, Some(registration), burst);
        true
    }

    /// Handles the first results without options of a callee, and returns how many. Their ids become those of
    /// the calls.
    pub fn answer_burst(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        from: Serializer,
        burst: &mut [Plain<'_>],
    ) -> usize {
        let mut done = 0;
        loop {
            let count = self.answer_caller(cx, slot, from, &mut burst[done..]);
            done += count;
            // Results for callers in turn are cheaper one by one.
            if count < 2 {
                return done;
            }
        }
    }

    /// As [`Dealer::answer_burst`], as long as the caller is the same.
    fn answer_caller(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        from: Serializer,
        burst: &mut [Plain<'_>],
    ) -> usize {
        let first = burst.first().and_then(|first| self.party(slot).invocations.get(&first.id));
        let Some(owner) = first.map(|open| open.caller.owner).filter(|it| it.shard == cx.env.me) else {
            return 0;
        };
        let Some([caller, callee]) = self.parties.get_both([owner.slot, slot]) else { return 0 };
        if caller.session != owner.session
            || caller.has_ended
            || !cx.clients.takes_burst(&cx.env, owner.slot, from, burst)
        {
            return 0;
        }
        let mut count = 0;
        while let Some(plain) = burst.get_mut(count)
            && let Some(&Invoked { caller: Caller { owner: of, request }, .. }) =
                callee.invocations.get(&plain.id)
            && of == owner
            && caller.calls.get(&request).is_some_and(|call| call.terms.flags == 0 && call.deadline.is_none())
        {
            callee.invocations.remove(&plain.id);
            caller.calls.remove(&request);
            plain.id = request;
            count += 1;
        }
        if count > 0 {
            self.open -= count as u64;
            cx.env.metrics.add(Counter::Results, count as u64);
            cx.clients.send_burst(&mut cx.env, owner.slot, None, &burst[..count]);
        }
        count
    }
}
