//! Calls to shared registrations, at the shard that chooses the callee.
//!
//! This shard is a proxy: the callee sees it as the caller, so answers, cancellation and timeouts work as
//! usual. It keeps a call as long as it may be rerouted (WAMP, advanced profile, "Call Re-Routing").
//!
//! Invariants: every entry has a waiting caller; one callee at a time has the call, and none gets it twice.

pub(super) mod kept;

use super::groups::may_prefer_local;
use super::node_choice;
use crate::context::{Clients, Context};
use crate::dealer::Dealer;
use crate::dealer::calls::CALLEE_LEFT;
use crate::dealer::cancel::Cancel;
use crate::dealer::members::{Key, Picked};
use crate::dealer::node_choice::Host;
use crate::error::RouterError;
use crate::mesh::{Caller, CancelMode, Item, Owner, Terms};
use crate::routes::resolve::Sharer;
use crate::values::{Answer, Answering, Calling, RealmIndex, Route};
use codec::wamp::Payload;
use fastrand::Rng;
use identity::Slot;
use kept::{CallCopies, CallCopy};
use model::metrics::Counter;
use slab::Slab;

#[derive(Debug, Default)]
pub(super) struct Shared {
    calls: Slab<SharedCall>,
    last_serial: u64,
    copies: CallCopies,
}

#[derive(Debug)]
pub(super) struct SharedCall {
    /// The caller that the callee sees: the index of this entry, and a number that no other entry has.
    proxy: Caller,
    pub caller: Caller,
    /// Index of the group, or [`NO_GROUP`] if only other nodes have callees.
    group: u32,
    registration: u64,
    realm: RealmIndex,
    with: Target,
    pub route: Route,
    /// Numbers of the callees and nodes that could not take it.
    tried: Vec<u64>,
    /// A copy for rerouting.
    kept: Option<CallCopy>,
    /// The call is being sent: an error now means that the callee refused it.
    is_passing: bool,
    /// A callee or node refused it.
    is_refused: bool,
    /// The callee enforces the timeout.
    pub is_timed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Target {
    Nobody,
    Member(Picked),
    /// Another node, which chooses one of its callees.
    Node(u16),
}

/// Marks the number of a node; callees have smaller numbers.
const NODE: u64 = 1 << 63;

impl Target {
    fn number(self) -> u64 {
        match self {
            Self::Nobody => 0,
            Self::Member(picked) => picked.number,
            Self::Node(node) => NODE | u64::from(node),
        }
    }

    /// Whether the error means that the call was not taken, so that another callee may get it.
    fn may_reroute(self, error: RouterError<&str>) -> bool {
        // `Unavailable` from a node: all its callees are at their limits.
        error == RouterError::NoAvailableCallee
            || error == RouterError::Unavailable && matches!(self, Self::Node(_))
    }
}

pub(super) const NO_GROUP: u32 = u32::MAX;
/// Slot number that marks a caller as an entry of [`Shared`].
const SHARED_SLOT: Slot = Slot::NONE;
/// Limit on attempts to place one call.
const TRIES_MAX: usize = 32;

/// Whether the caller is an entry of [`Shared`].
#[inline]
pub(super) fn is_shared(caller: Caller) -> bool {
    caller.owner.slot == SHARED_SLOT
}

impl Shared {
    pub fn len(&self) -> usize {
        self.calls.len()
    }

    pub fn kept_bytes(&self) -> usize {
        self.copies.bytes()
    }

    pub fn get(&mut self, proxy: Caller) -> Option<&mut SharedCall> {
        self.calls.get_mut(proxy.request as usize).filter(|call| call.proxy == proxy)
    }

    fn of_caller(&mut self, at: u32, caller: Caller) -> Option<&mut SharedCall> {
        self.calls.get_mut(at as usize).filter(|call| call.caller == caller)
    }

    /// Drops the copy of a call that is not rerouted any more.
    #[inline]
    fn drop_kept(&mut self, at: u32) {
        if let Some(kept) = self.calls.get_mut(at as usize).and_then(|call| call.kept.take()) {
            self.copies.give_back(kept);
        }
    }
}

impl Dealer {
    /// Handles a call to a group of this shard. Returns its route, or `None` if it was answered.
    pub(super) fn call_group(
        &mut self,
        cx: &mut Context<impl Clients>,
        group: u32,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let Some(held) = self.groups.get(group as usize) else {
            return self.fail(cx, calling, RouterError::NoSuchProcedure, CALLEE_LEFT);
        };
        if !held.route_acks.missing.is_empty() {
            return self.hold_call(cx, Route::HeldByGroup(group), uri, calling);
        }
        self.begin_shared(cx, (group, held.key.id, held.key.realm), uri, calling)
    }

    /// Handles a call to a group, or with [`NO_GROUP`] to callees on other nodes. Returns its route, or
    /// `None` if it was answered.
    pub(super) fn begin_shared(
        &mut self,
        cx: &mut Context<impl Clients>,
        (group, registration, realm): (u32, u64, RealmIndex),
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let caller = calling.caller;
        self.shared.last_serial += 1;
        let owner = Owner { shard: cx.env.me, slot: SHARED_SLOT, session: self.shared.last_serial };
        let at = self.shared.calls.vacant_key();
        let proxy = Caller { owner, request: at as u64 };
        self.shared.calls.insert(SharedCall {
            proxy,
            caller,
            group,
            registration,
            realm,
            with: Target::Nobody,
            route: Route::Nowhere,
            tried: Vec::new(),
            kept: None,
            is_passing: false,
            is_refused: false,
            is_timed: false,
        });
        if !self.pass_shared(cx, proxy, uri, calling) {
            return None;
        }
        let route = Route::Shared(at as u32);
        if caller.owner.shard != cx.env.me {
            self.foreign.insert(caller, route);
        }
        Some(route)
    }

    /// Passes a call to the next callee that takes it. Returns false if there was none; it is answered then.
    fn pass_shared(
        &mut self,
        cx: &mut Context<impl Clients>,
        proxy: Caller,
        uri: &str,
        calling: &Calling<'_>,
    ) -> bool {
        let proxied = Calling { caller: proxy, ..*calling };
        loop {
            let Some((target, may_reroute)) = self.choose(cx, proxy, uri, calling) else {
                self.no_callee_left(cx, proxy);
                return false;
            };
            let Some(call) = self.shared.get(proxy) else { return false };
            (call.with, call.is_passing) = (target, true);
            let (group, registration, realm) = (call.group, call.registration, call.realm);
            let route = match target {
                Target::Member(picked) => {
                    let terms = Terms { flags: calling.terms.flags & !Terms::CHOICE, ..calling.terms };
                    self.pass_to_member(cx, (group, picked), registration, uri, &Calling { terms, ..proxied })
                }
                // The home shard there chooses among its callees.
                Target::Node(node) => self.call_node(cx, node, realm, uri, &proxied),
                Target::Nobody => None,
            };
            let Shared { calls, copies, .. } = &mut self.shared;
            let Some(call) = calls.get_mut(proxy.request as usize).filter(|call| call.proxy == proxy) else {
                return false;
            };
            call.is_passing = false;
            let Some(route) = route else {
                self.next_callee(cx, proxy);
                continue;
            };
            call.route = route;
            if may_reroute {
                call.kept = copies.keep(uri, calling);
            }
            return true;
        }
    }

    /// Chooses the next callee or node. The flag tells whether another one could follow.
    fn choose(
        &mut self,
        cx: &mut Context<impl Clients>,
        proxy: Caller,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<(Target, bool)> {
        let call = self.shared.get(proxy)?;
        if call.tried.len() >= TRIES_MAX {
            return None;
        }
        let (group_at, realm, registration) = (call.group, call.realm, call.registration);
        let tried = call.tried.clone();
        let bound = calling.terms.is(Terms::PARTITION);
        // Without a key, all calls of a caller go to the same callee.
        let hash = if calling.terms.is(Terms::KEYED) { calling.key } else { calling.terms.session };
        let key = Key { hash, bound };
        let group = self.groups.get(group_at as usize).filter(|group| group.key.id == registration);
        let realms = &cx.routes.realms;
        let is_ruled = |invoke| realms[realm].rules.traffic().prefer_local && may_prefer_local(invoke);
        let here = group.map(|group| {
            let share = group.share();
            (share, !bound && (group.prefer_local || is_ruled(share.invoke)))
        });
        let goes_on =
            |candidates: usize| candidates > tried.len() + 1 && !bound && !calling.terms.is(Terms::PROGRESS);
        let members = group.map_or(0, |group| group.members.len());
        let stays = calling.terms.is(Terms::STAYS) || cx.routes.folded.live.is_empty();
        if let Some((_, prefers)) = here
            && (stays || prefers)
            && let Some(target) = self.choose_member(&mut cx.env.rng, group_at, key, &tried)
        {
            return Some((target, goes_on(members) || !stays && goes_on(usize::MAX)));
        }
        if stays {
            return None;
        }
        let (sharers, turn) = cx.routes.sharers_of(&mut cx.env, realm, uri);
        let epoch = |node| cx.env.nodes.get(node).map_or(0, |node| node.epoch.0);
        let host = |it: &Sharer| Host { node: Some(it.node), epoch: epoch(it.node), share: it.share };
        let mut hosts: Vec<Host> = sharers.iter().map(host).collect();
        let invoke = here.map(|(share, _)| share).or(hosts.first().map(|host| host.share))?.invoke;
        hosts.retain(|host| host.share.invoke == invoke);
        let candidates = members + hosts.len();
        if let Some((share, _)) = here {
            hosts.push(Host { node: None, epoch: cx.env.config.epoch.0, share });
        }
        if !bound {
            hosts.retain(|host| !host.node.is_some_and(|node| tried.contains(&Target::Node(node).number())));
        }
        if cx.routes.realms[realm].rules.traffic().prefer_local && may_prefer_local(invoke) && !bound {
            let is_near = |host: &Host| host.node.is_some_and(|node| cx.env.nodes.is_near(node));
            let has_near = hosts.iter().any(is_near);
            hosts.retain(|host| !has_near || is_near(host));
        }
        loop {
            let place = node_choice::choose(invoke, key, &hosts, turn, &mut cx.env.rng)?;
            let target = match hosts[place].node {
                Some(node) if tried.contains(&Target::Node(node).number()) => None,
                Some(node) => Some(Target::Node(node)),
                None => self.choose_member(&mut cx.env.rng, group_at, key, &tried),
            };
            if target.is_some() || bound {
                return target.map(|target| (target, goes_on(candidates)));
            }
            hosts.swap_remove(place);
        }
    }

    #[inline]
    fn choose_member(&mut self, rng: &mut Rng, group: u32, key: Key, tried: &[u64]) -> Option<Target> {
        let members = &mut self.groups.get_mut(group as usize)?.members;
        let picked = members.pick(key, tried, rng)?;
        members.take(picked);
        Some(Target::Member(picked))
    }

    fn pass_to_member(
        &mut self,
        cx: &mut Context<impl Clients>,
        (group, picked): (u32, Picked),
        registration: u64,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let callee = picked.owner;
        if callee.shard == cx.env.me {
            let index = self.registered(callee, registration, picked.procedure);
            if let Some(index) = index.filter(|index| *index != picked.procedure) {
                self.groups[group as usize].members.learn(picked, index);
            }
            return self.invoke_registered(cx, index, uri, calling);
        }
        let Calling { caller, terms, .. } = *calling;
        let batch = cx.env.mesh(callee.shard);
        let (call, session) = (calling.put(uri, batch), batch.put_callee(callee.slot, callee.session));
        batch.push(Item::Invoke { registration, callee: session, caller, terms, call });
        Some(Route::Shard(callee.shard))
    }

    /// The index of a shared registration of a local callee; `guess` is its likely value.
    #[inline]
    pub(crate) fn registered(&mut self, callee: Owner, registration: u64, guess: u32) -> Option<u32> {
        self.party_of(callee)?;
        let held = self.procedures.get(guess as usize);
        let index = match held.filter(|held| held.key.id == registration && held.callee == callee.slot) {
            Some(_) => Some(guess),
            None => self.party_of(callee)?.registrations.get(&registration).copied(),
        };
        index.filter(|index| self.procedures[*index as usize].is_shared())
    }

    /// Sends a call to the callee that the home shard of a shared registration chose.
    pub(crate) fn invoke_registered(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: Option<u32>,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        match index {
            Some(index) => self.invoke(cx, index, uri, calling),
            // The callee never got the call, so another one may.
            None => self.fail(cx, calling, RouterError::NoAvailableCallee, CALLEE_LEFT),
        }
    }

    /// Marks the current callee or node as tried after it refused the call.
    fn next_callee(&mut self, cx: &mut Context<impl Clients>, proxy: Caller) {
        let Some(call) = self.shared.get(proxy) else { return };
        call.tried.push(call.with.number());
        let (group, with) = (call.group, std::mem::replace(&mut call.with, Target::Nobody));
        let (caller, was_timed) = (call.caller, std::mem::take(&mut call.is_timed));
        self.release_member(group, with);
        if was_timed {
            // The next callee may not enforce the timeout.
            self.cede_time(cx, caller, false);
        }
    }

    /// Decrements the open calls of a callee of a group after an answer or a cancellation.
    fn release_member(&mut self, group: u32, with: Target) {
        if let Target::Member(Picked { number, place, .. }) = with
            && let Some(group) = self.groups.get_mut(group as usize)
        {
            group.members.release(number, place);
        }
    }

    fn no_callee_left(&mut self, cx: &mut Context<impl Clients>, proxy: Caller) {
        if self.shared.get(proxy).is_none() {
            return;
        }
        let Some(call) = self.end_shared(cx, proxy.request as u32) else { return };
        let (error, text) = if !call.is_refused {
            cx.env.metrics.count(Counter::LimitReached);
            (RouterError::Unavailable, "every callee has as many calls as it takes")
        } else {
            (RouterError::NoAvailableCallee, "no callee could take the call")
        };
        self.answer_error(cx, call.caller, error, text);
    }

    /// Removes a call that was answered or canceled.
    fn end_shared(&mut self, cx: &mut Context<impl Clients>, at: u32) -> Option<SharedCall> {
        self.shared.drop_kept(at);
        let call = self.shared.calls.try_remove(at as usize)?;
        self.release_member(call.group, call.with);
        if call.caller.owner.shard != cx.env.me {
            self.foreign.remove(&call.caller);
        }
        Some(call)
    }

    /// Handles an answer to a shared call: forwards it, or reroutes the call.
    pub(super) fn shared_answered(
        &mut self,
        cx: &mut Context<impl Clients>,
        proxy: Caller,
        answering: &Answering<'_>,
    ) {
        let at = proxy.request as u32;
        let Some(call) = self.shared.get(proxy) else { return };
        let caller = call.caller;
        match answering.kind {
            Answer::Progress => {
                self.shared.drop_kept(at);
                self.answer(cx, caller, answering);
            }
            Answer::Error(RouterError::NoAvailableCallee) if call.is_passing => call.is_refused = true,
            Answer::Error(error) if call.kept.is_some() && call.with.may_reroute(error) => {
                call.is_refused |= error == RouterError::NoAvailableCallee;
                let Some(kept) = call.kept.take() else { return };
                cx.env.metrics.count(Counter::CallsRerouted);
                self.next_callee(cx, proxy);
                let mut payload = Payload::default();
                let (uri, calling) = kept.calling(caller, &mut payload);
                self.pass_shared(cx, proxy, uri, &calling);
                self.shared.copies.give_back(kept);
            }
            Answer::Result | Answer::Error(_) => {
                self.end_shared(cx, at);
                self.answer(cx, caller, answering);
            }
        }
    }

    /// Sends a continuation of a shared call, which can no longer be rerouted.
    pub(super) fn continue_shared(&mut self, cx: &mut Context<impl Clients>, at: u32, calling: &Calling<'_>) {
        let Some(call) = self.shared.of_caller(at, calling.caller) else { return };
        let (route, proxy) = (call.route, call.proxy);
        self.shared.drop_kept(at);
        self.continue_on(cx, route, &Calling { caller: proxy, ..*calling });
    }

    pub(super) fn cancel_shared(&mut self, cx: &mut Context<impl Clients>, at: u32, cancel: Cancel) {
        let Some(call) = self.shared.of_caller(at, cancel.caller) else { return };
        let (route, proxy) = (call.route, call.proxy);
        if cancel.mode == CancelMode::Kill {
            self.shared.drop_kept(at);
        } else {
            self.end_shared(cx, at);
        }
        self.cancel_route(cx, route, Cancel { caller: proxy, ..cancel });
    }
}
