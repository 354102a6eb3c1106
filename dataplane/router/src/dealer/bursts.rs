//! Bursts of calls and results between two sessions of this node. All others go one by one.
//!
//! A burst for another shard crosses as single items. `dispatch/bursts.rs` gathers them again.

use crate::context::{Clients, Context};
use crate::dealer::calls::{ROUTER, is_order};
use crate::dealer::{Call, Dealer, Invoked, Party};
use crate::env::ShardEnv;
use crate::mesh::{CallSpan, Caller, Item, Owner, Span, Terms};
use crate::routes::resolve::Callee;
use crate::values::{RealmIndex, Route};
use base::ids::{ID_MAX, RealmId, ShardId};
use codec::wamp::{Plain, Serializer};
use identity::Slot;
use model::metrics::Counter;

/// The caller and the procedure of a burst of calls.
#[derive(Clone, Copy)]
pub struct Calls<'a> {
    pub owner: Owner,
    /// Packed details that may be disclosed about the caller.
    pub who: &'a [u8],
    pub from: Serializer,
    pub realm: RealmIndex,
    pub procedure: &'a str,
}

impl Dealer {
    /// Handles calls without options of one procedure; their ids may change. Returns false, with nothing
    /// done, if they must be handled one by one.
    pub fn call_burst(
        &mut self,
        cx: &mut Context<impl Clients>,
        calls: &Calls<'_>,
        burst: &mut [Plain<'_>],
        guess: &mut u32,
    ) -> bool {
        let Calls { owner, from, realm, procedure, .. } = *calls;
        if !cx.env.config.limits.call_timeout.is_zero()
            || procedure.starts_with(ROUTER)
            || is_order(cx, realm, procedure)
        {
            return false;
        }
        let may_call = || self.parties.get(owner.slot).is_some_and(|party| party.may_call(burst));
        match cx.routes.callee_near(&mut cx.env, realm, procedure, guess) {
            Some(Callee::Local(index)) if may_call() => {
                let Some((slot, first)) = self.next_invocation(cx, index, from, burst) else { return false };
                self.open_calls(owner, burst, |at| Route::Here { slot, invocation: first + at });
                self.invoke_all(cx, index, owner, burst);
            }
            Some(Callee::Remote(shard)) if may_call() => {
                self.open_calls(owner, burst, |_| Route::Shard(shard));
                pass_calls(&mut cx.env, (shard, cx.routes.realms[realm].id), calls, burst);
            }
            _ => return false,
        }
        cx.env.metrics.add(Counter::Calls, burst.len() as u64);
        cx.env.metrics.add(Counter::RouteCacheHits, burst.len() as u64 - 1);
        true
    }

    /// As [`Dealer::call_burst`], for the calls of a session of another shard.
    pub(crate) fn call_burst_from_shard(
        &mut self,
        cx: &mut Context<impl Clients>,
        calls: &Calls<'_>,
        burst: &mut [Plain<'_>],
    ) -> bool {
        let Calls { owner, from, realm, procedure, .. } = *calls;
        let Some((Callee::Local(index), _)) = cx.routes.callee(&mut cx.env, realm, procedure) else {
            return false;
        };
        let Some((slot, first)) = self.next_invocation(cx, index, from, burst) else { return false };
        for (plain, invocation) in burst.iter().zip(first..) {
            self.foreign.insert(Caller { owner, request: plain.id }, Route::Here { slot, invocation });
        }
        self.invoke_all(cx, index, owner, burst);
        cx.env.metrics.add(Counter::RouteCacheHits, burst.len() as u64 - 1);
        true
    }

    /// The callee of a local procedure and the id of its next invocation, if it takes the burst as it is.
    #[inline]
    fn next_invocation(
        &self,
        cx: &mut Context<impl Clients>,
        index: u32,
        from: Serializer,
        burst: &[Plain<'_>],
    ) -> Option<(Slot, u64)> {
        let procedure = &self.procedures[index as usize];
        let callee = self.parties.get(procedure.callee)?;
        let is_usual = !procedure.detailed
            && procedure.route_acks.missing.is_empty()
            && procedure.checked_at == cx.routes.realms[procedure.key.realm].rights.version
            && !callee.has_ended
            && callee.abilities.is_attached
            && callee.invocations.len() + burst.len() <= callee.abilities.invocations_max as usize
            && callee.last_invocation + burst.len() as u64 <= ID_MAX
            && cx.clients.takes_burst(&cx.env, procedure.callee, from, burst);
        is_usual.then(|| (procedure.callee, callee.last_invocation + 1))
    }

    /// Notes the calls of a local session. `route` gives the route of each by its place in the burst.
    #[inline]
    fn open_calls(&mut self, owner: Owner, burst: &[Plain<'_>], route: impl Fn(u64) -> Route) {
        let (party, terms) = (self.party(owner.slot), plain_terms(owner));
        for (plain, at) in burst.iter().zip(0..) {
            let call = Call { route: route(at), terms, deadline: None, timed_by_callee: false, procedure: 0 };
            party.calls.insert(plain.id, call);
        }
        self.open += burst.len() as u64;
    }

    /// Sends calls that [`Dealer::next_invocation`] has allowed. Their ids become those of the invocations.
    #[inline]
    fn invoke_all(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        owner: Owner,
        burst: &mut [Plain<'_>],
    ) {
        let procedure = &self.procedures[index as usize];
        let (slot, registration) = (procedure.callee, procedure.key.id);
        let callee = self.party(slot);
        for (plain, invocation) in burst.iter_mut().zip(callee.last_invocation + 1..) {
            let caller = Caller { owner, request: std::mem::replace(&mut plain.id, invocation) };
            callee
                .invocations
                .insert(invocation, Invoked { caller, registration, progress: false, parts: None });
        }
        callee.last_invocation += burst.len() as u64;
        cx.clients.send_burst(&mut cx.env, slot, Some(registration), burst);
    }

    /// Handles the first results without options of a callee, and returns how many. Their ids may change.
    pub fn answer_burst(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        from: Serializer,
        burst: &mut [Plain<'_>],
    ) -> usize {
        let mut done = 0;
        loop {
            done += self.pass_results(&mut cx.env, slot, from, &burst[done..]);
            let count = self.answer_caller(cx, slot, from, &mut burst[done..]);
            done += count;
            // Results for callers in turn are cheaper one by one.
            if count < 2 {
                return done;
            }
        }
    }

    /// As [`Dealer::answer_burst`], as long as the callers are on other shards.
    #[inline]
    fn pass_results(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        from: Serializer,
        burst: &[Plain<'_>],
    ) -> usize {
        let Some(callee) = self.parties.get_mut(slot) else { return 0 };
        let (mut count, feeder) = (0, env.feeder);
        while let Some(plain) = burst.get(count)
            && let Some(&Invoked { caller, .. }) = callee.invocations.get(&plain.id)
            && caller.owner.shard != env.me
        {
            callee.invocations.remove(&plain.id);
            self.foreign.remove(&caller);
            let batch = env.mesh(caller.owner.shard);
            let payload = batch.put_payload(from, plain.payload);
            batch.push(Item::Result { caller, progress: false, ppt: Span::EMPTY, payload, feeder });
            count += 1;
        }
        count
    }

    /// As [`Dealer::answer_burst`], as long as the caller is the same session of this shard.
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
        if !self.takes_results(cx, owner, from, burst) {
            return 0;
        }
        let Some([caller, callee]) = self.parties.get_both([owner.slot, slot]) else { return 0 };
        let mut count = 0;
        while let Some(plain) = burst.get_mut(count)
            && let Some(&Invoked { caller: Caller { owner: of, request }, .. }) =
                callee.invocations.get(&plain.id)
            && of == owner
            && caller.close_plain_call(request)
        {
            callee.invocations.remove(&plain.id);
            plain.id = request;
            count += 1;
        }
        self.send_results(cx, owner, &burst[..count])
    }

    /// Handles the first results that another shard has sent for one caller, and returns how many. Their ids
    /// are those of the calls.
    pub(crate) fn answer_burst_from_shard(
        &mut self,
        cx: &mut Context<impl Clients>,
        owner: Owner,
        from: Serializer,
        burst: &[Plain<'_>],
    ) -> usize {
        if !self.takes_results(cx, owner, from, burst) {
            return 0;
        }
        let caller = self.party(owner.slot);
        let count = burst.iter().take_while(|plain| caller.close_plain_call(plain.id)).count();
        self.send_results(cx, owner, &burst[..count])
    }

    #[inline]
    fn takes_results(
        &mut self,
        cx: &mut Context<impl Clients>,
        owner: Owner,
        from: Serializer,
        burst: &[Plain<'_>],
    ) -> bool {
        self.party_of(owner).is_some() && cx.clients.takes_burst(&cx.env, owner.slot, from, burst)
    }

    /// Sends the results of calls that were just closed. Returns their number.
    #[inline]
    fn send_results(&mut self, cx: &mut Context<impl Clients>, owner: Owner, results: &[Plain<'_>]) -> usize {
        if !results.is_empty() {
            self.open -= results.len() as u64;
            cx.env.metrics.add(Counter::Results, results.len() as u64);
            cx.clients.send_burst(&mut cx.env, owner.slot, None, results);
        }
        results.len()
    }
}

impl Party {
    /// Whether these are all new calls, within the session's limit.
    #[inline]
    fn may_call(&self, burst: &[Plain<'_>]) -> bool {
        self.unfinished.is_empty()
            && self.calls.len() + burst.len() <= self.abilities.calls_max as usize
            && burst.is_sorted_by(|one, next| one.id < next.id)
            && burst.iter().all(|plain| self.calls.get(&plain.id).is_none())
    }

    /// Forgets an open call, if it has no options.
    #[inline(always)]
    fn close_plain_call(&mut self, request: u64) -> bool {
        self.calls.get(&request).is_some_and(|call| call.terms.flags == 0 && call.deadline.is_none())
            && self.calls.remove(&request).is_some()
    }
}

/// Sends calls to their callee's shard. They share one span for the procedure, which marks them as a burst.
fn pass_calls(
    env: &mut ShardEnv,
    (shard, realm): (ShardId, RealmId),
    calls: &Calls<'_>,
    burst: &[Plain<'_>],
) {
    env.metrics.add(Counter::MeshMessages, burst.len() as u64 - 1);
    let (batch, terms) = (env.mesh(shard), plain_terms(calls.owner));
    let (procedure, who) = (batch.put(calls.procedure.as_bytes()), batch.put(calls.who));
    for plain in burst {
        let payload = batch.put_payload(calls.from, plain.payload);
        let call = CallSpan { procedure, who, ppt: Span::EMPTY, payload };
        let caller = Caller { owner: calls.owner, request: plain.id };
        batch.push(Item::Call { realm, caller, terms, call, forwarded: false });
    }
}

#[inline]
fn plain_terms(owner: Owner) -> Terms {
    Terms { session: owner.session, ..Terms::default() }
}
