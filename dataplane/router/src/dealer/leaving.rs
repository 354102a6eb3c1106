//! Ended sessions that still hold registrations.
//!
//! A session may hold thousands, and each must be announced as gone to shards and control plane, so this is
//! done in slices. Meanwhile the session gets no calls, and others can take its registrations.

use crate::context::{Clients, Context};
use crate::dealer::Dealer;
use crate::dealer::calls::CALLEE_LEFT;
use crate::dealer::lost::LostCalls;
use crate::error::RouterError;
use crate::mesh::{Item, Owner, Terms};
use crate::values::Answer;
use identity::Slot;
use std::collections::{HashSet, VecDeque};

/// Cost of removing a registration.
const GIVE_UP_NS: usize = 3_000;

#[derive(Debug, Default)]
pub(super) struct Leaving {
    /// Ended sessions of this shard: slot and remaining registration ids.
    here: VecDeque<(Slot, Vec<u64>)>,
    /// Session ids of those on other shards.
    elsewhere: HashSet<u64>,
}

impl Leaving {
    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        !self.here.is_empty() || !self.elsewhere.is_empty()
    }
}

impl Dealer {
    /// Ends a session: cancels calls, removes registrations within the budget. `silent`: no meta events.
    pub fn leave(&mut self, cx: &mut Context<impl Clients>, slot: Slot, silent: bool) {
        let Some(party) = self.parties.get_mut(slot) else { return };
        (party.has_ended, party.silent) = (true, silent);
        self.names.leave(slot);
        let owner = Owner { shard: cx.env.me, slot, session: party.session };
        let invocations: Vec<_> = party.invocations.drain().map(|(_, open)| open.caller).collect();
        let calls: Vec<_> = party.calls.drain().collect();
        for (request, _) in calls.iter().filter(|(_, call)| call.terms.is(Terms::RECEIVE_PROGRESS)) {
            self.streams.remove(&(owner.session, *request));
        }
        for (request, _) in calls.iter().filter(|(_, call)| call.terms.is(Terms::WATCHED)) {
            cx.spans.end_call(&mut cx.env, slot, *request, Answer::Error(RouterError::Canceled));
        }
        let mut registrations: Vec<u64> = party.registrations.keys().copied().collect();
        invocations.iter().for_each(|caller| _ = self.foreign.remove(caller));
        let unanswered = LostCalls::Callee(invocations.into_iter(), RouterError::Canceled, CALLEE_LEFT);
        self.lose_calls(cx, unanswered);
        self.lose_calls(cx, LostCalls::Caller(owner, calls.into_iter()));
        self.give_up(cx, slot, &mut registrations, false);
        if registrations.is_empty() {
            self.parties.remove(slot);
            return;
        }
        self.leaving.here.push_back((slot, registrations));
        tell_leaving(cx, owner.session, false);
    }

    /// Whether the session in a slot has ended but still holds registrations.
    pub fn is_leaving(&self, slot: Slot) -> bool {
        self.parties.get(slot).is_some_and(|party| party.has_ended)
    }

    pub fn has_leaving(&self) -> bool {
        !self.leaving.here.is_empty()
    }

    pub fn continue_leaving(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent()
            && let Some((slot, mut registrations)) = self.leaving.here.pop_front()
        {
            self.give_up(cx, slot, &mut registrations, false);
            if registrations.is_empty() {
                self.left(cx, slot);
            } else {
                self.leaving.here.push_back((slot, registrations));
            }
        }
    }

    /// Removes the remaining registrations at once, because another session needs the slot.
    pub fn finish_leaving(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        let Some(place) = self.leaving.here.iter().position(|(other, _)| *other == slot) else { return };
        let (_, mut registrations) = self.leaving.here.remove(place).unwrap_or_default();
        self.give_up(cx, slot, &mut registrations, true);
        self.left(cx, slot);
    }

    fn left(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        if let Some(party) = self.parties.remove(slot) {
            tell_leaving(cx, party.session, true);
            cx.left.push(slot);
        }
    }

    /// Removes registrations: `all` of those `left`, or as many as the budget allows.
    fn give_up(&mut self, cx: &mut Context<impl Clients>, slot: Slot, left: &mut Vec<u64>, all: bool) {
        while (all || !cx.env.budget.is_spent())
            && let Some(registration) = left.pop()
        {
            // Another session may have taken it over meanwhile.
            if let Some(procedure) = self.party(slot).registrations.remove(&registration) {
                self.remove_procedure(cx, procedure, None, false);
            }
            cx.env.budget.spend(GIVE_UP_NS);
        }
    }

    /// A session of another shard has ended but still holds registrations, until it is `over`.
    pub(crate) fn session_leaves_elsewhere(&mut self, session: u64, over: bool) {
        if over {
            self.leaving.elsewhere.remove(&session);
        } else {
            self.leaving.elsewhere.insert(session);
        }
    }

    pub(super) fn has_ended(&mut self, cx: &Context<impl Clients>, owner: Owner) -> bool {
        if owner.shard == cx.env.me {
            self.party_of(owner).is_none()
        } else {
            self.leaving.elsewhere.contains(&owner.session)
        }
    }
}

/// Tells the other shards that a session has ended, or that its last registration is gone (`over`). Any of
/// them may be the home of its registrations.
fn tell_leaving(cx: &mut Context<impl Clients>, session: u64, over: bool) {
    for shard in cx.env.others().iter() {
        cx.env.mesh(shard).push(Item::Leaving { session, over });
    }
}
