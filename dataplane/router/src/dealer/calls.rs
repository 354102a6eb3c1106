//! Calls on their way from callers to callees. [`super::answers`] is the way back.

use crate::context::{Clients, Context, Invocation, Request, Sent, Tell, Violation};
use crate::dealer::own::is_own;
use crate::dealer::rechecks::Stream;
use crate::dealer::shared::kept::CallCopy;
use crate::dealer::shared::{NO_GROUP, is_shared};
use crate::dealer::{Call, Dealer, Invoked, Party};
use crate::env::ShardEnv;
use crate::env::text::shorten;
use crate::error::{Refused, RouterError};
use crate::mesh::{Batch, CallSpan, Caller, Item, Terms};
use crate::relay::lanes::Queued;
use crate::routes::resolve::Callee;
use crate::values::details::Details;
use crate::values::options::is_passthru;
use crate::values::{Abilities, Answer, Calling, RealmIndex, Route};
use base::ids::{ID_MAX, Match, ShardId};
use base::uri::order_name;
use codec::wamp::Payload;
use identity::Slot;
use model::coordination::Procedure;
use model::metrics::Counter;
use model::names::is_name_procedure;
use std::hash::BuildHasher;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Via {
    /// Directly from the caller's shard.
    Shard,
    /// From another shard that is not the caller's, or that acts for another node.
    Forwarded,
    /// From another node; it must stay in this one.
    Node,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Called {
    /// The call was passed on or answered.
    Done,
    /// The call is open, and the router itself must answer it.
    Router,
}

/// How the request id of a CALL relates to earlier calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallState {
    New,
    /// It continues an open progressive call.
    InParts,
    /// It repeats the id of an open call that is not progressive.
    Whole,
    /// It continues a progressive call that has ended.
    Unfinished,
}

/// Prefix of the router's own procedures.
pub(super) const ROUTER: &str = "wamp.";
pub(crate) const CALLEE_LEFT: &str = "the callee has left";
/// Limits on held calls: their number for one registration, and their bytes for the whole shard.
const HELD_CALLS_MAX: usize = 8_192;
const HELD_BYTES_MAX: usize = 16 << 20;

/// Whether the control plane answers these calls. Realms without rules may have such procedures of their own.
#[inline]
pub(super) fn is_order(cx: &Context<impl Clients>, realm: RealmIndex, procedure: &str) -> bool {
    !cx.routes.realms[realm].rights.are_open() && order_name(procedure).is_some()
}

impl Dealer {
    /// Handles a CALL, new or progressive. `guess` is the procedure's likely place in the route cache.
    ///
    /// # Errors
    /// The client breaks the protocol.
    #[inline]
    pub fn call(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        procedure: &str,
        calling: &Calling<'_>,
        guess: &mut u32,
    ) -> Result<Called, Violation> {
        let (slot, request, terms) = (calling.caller.owner.slot, calling.caller.request, calling.terms);
        let in_parts = terms.is(Terms::PROGRESS);
        let party = self.party(slot);
        if !party.unfinished.is_empty() && party.take_unfinished(request, in_parts) {
            // The call has ended, and its caller already gets an error.
            return Ok(Called::Done);
        }
        if let Some(call) = party.calls.get(&request).copied() {
            if !call.terms.is(Terms::PROGRESS) {
                return Err(repeated_call(request));
            }
            if call.procedure != self.hasher.hash_one(procedure) {
                // WAMP, advanced profile, "Verification of CALL Request IDs": a CALL continues the call with
                // the same request id and procedure, so this one continues none.
                let text = format!("CALL {request} names another procedure than the call that it continues");
                return Err(Violation::tolerated(text));
            }
            self.continue_call(cx, slot, &Calling { who: &[], ppt: &[], ..*calling });
            return Ok(Called::Done);
        }
        let calls_max = party.abilities.calls_max;
        if party.calls.len() >= calls_max as usize {
            cx.env.metrics.count(Counter::LimitReached);
            let text = format!("{calls_max} calls of this session wait for an answer already");
            self.refuse_new_call(cx, slot, (request, in_parts), RouterError::Unavailable, &text);
            return Ok(Called::Done);
        }
        if terms.is(Terms::PARTITION) && !terms.is(Terms::KEYED) {
            let text = "CALL.Options.runmode \"partition\" needs a routing key, CALL.Options.rkey";
            self.refuse_new_call(cx, slot, (request, in_parts), RouterError::InvalidArgument, text);
            return Ok(Called::Done);
        }
        let named = if in_parts { self.hasher.hash_one(procedure) } else { 0 };
        let deadline = self.new_deadline(&mut cx.env, calling.caller, terms.timeout_ms);
        let call = Call { route: Route::Nowhere, terms, deadline, timed_by_callee: false, procedure: named };
        self.party(slot).calls.insert(request, call);
        if terms.is(Terms::RECEIVE_PROGRESS) {
            let stream = Stream { realm, procedure: procedure.into() };
            self.streams.insert((calling.caller.owner.session, request), stream);
        }
        self.open += 1;
        cx.env.metrics.count(Counter::Calls);
        if procedure.starts_with(ROUTER) || is_order(cx, realm, procedure) {
            if is_name_procedure(procedure) {
                self.call_name(cx, realm, procedure, calling);
                return Ok(Called::Done);
            }
            return Ok(Called::Router);
        }
        let callee = cx.routes.callee_near(&mut cx.env, realm, procedure, guess);
        // In realms without rules, a client's registration comes before the router's procedure.
        if matches!(callee, Some(Callee::Nobody)) && Procedure::of(procedure).is_some() {
            return Ok(Called::Router);
        }
        if let Some(route) = self.call_callee(cx, realm, procedure, callee, calling)
            && let Some(call) = self.party(slot).calls.get_mut(&request)
        {
            call.route = route;
        }
        Ok(Called::Done)
    }

    #[inline]
    pub fn state_of(&self, slot: Slot, request: u64) -> CallState {
        let Some(party) = self.parties.get(slot) else { return CallState::New };
        match party.calls.get(&request).map(|call| call.terms.is(Terms::PROGRESS)) {
            _ if party.unfinished.contains(&request) => CallState::Unfinished,
            Some(true) => CallState::InParts,
            Some(false) => CallState::Whole,
            None => CallState::New,
        }
    }

    /// Drops a CALL that continues an ended call. `more`: further ones follow.
    pub fn drop_continuation(&mut self, slot: Slot, request: u64, more: bool) {
        self.party(slot).take_unfinished(request, more);
    }

    /// Passes a call to a callee, wherever it is. Returns its route, or `None` if it was answered.
    #[inline(always)]
    pub(super) fn call_callee(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        procedure: &str,
        callee: Option<Callee>,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        match callee {
            Some(Callee::Local(index)) => self.invoke(cx, index, procedure, calling),
            Some(Callee::Group(index)) => self.call_group(cx, index, procedure, calling),
            Some(Callee::Remote(shard)) => Some(pass_call(cx, shard, realm, procedure, calling, false)),
            Some(Callee::Node(node)) => self.call_node(cx, node, realm, procedure, calling),
            Some(Callee::Nodes) => self.begin_shared(cx, (NO_GROUP, 0, realm), procedure, calling),
            Some(Callee::Nobody) => {
                let text = format!("no callee has registered {procedure}");
                self.fail(cx, calling, RouterError::NoSuchProcedure, &text)
            }
            None => {
                let text = format!("{:?} is not a valid procedure", shorten(procedure));
                self.fail(cx, calling, RouterError::InvalidUri, &text)
            }
        }
    }

    /// Answers a call with an error, so that it gets no route.
    #[cold]
    pub(super) fn fail(
        &mut self,
        cx: &mut Context<impl Clients>,
        calling: &Calling<'_>,
        error: RouterError,
        text: &str,
    ) -> Option<Route> {
        self.answer_error(cx, calling.caller, error, text);
        None
    }

    /// Passes a call to another node. Returns its route, or `None` if it was answered.
    pub(super) fn call_node(
        &mut self,
        cx: &mut Context<impl Clients>,
        node: u16,
        realm: RealmIndex,
        procedure: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let realm = cx.routes.realms[realm].id;
        let outcome = cx.relay.call(&mut cx.env, node, realm, procedure, calling);
        outcome.map_err(|outcome| self.refuse_unsent(cx, calling.caller, outcome)).ok()
    }

    /// Answers a call that could not be sent to another node.
    #[cold]
    fn refuse_unsent(&mut self, cx: &mut Context<impl Clients>, caller: Caller, outcome: Queued) {
        cx.env.metrics.count(Counter::RelayCallsRefused);
        let text = match outcome {
            Queued::Full => "the queue to the callee's node is full",
            _ => "the callee's node cannot be reached",
        };
        self.answer_error(cx, caller, RouterError::Unavailable, text);
    }

    /// Refuses a new call. `in_parts`: further CALLs of it follow and must be dropped.
    pub fn refuse_new_call(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        (request, in_parts): (u64, bool),
        error: RouterError<&str>,
        text: &str,
    ) {
        if in_parts {
            self.party(slot).put_unfinished(request);
        }
        refuse_call(cx, slot, request, error, text);
    }

    /// Handles a call that another shard or node routed here. If its callee has just moved to another shard,
    /// the call follows, once. Returns its route, or `None` if it was answered.
    pub(crate) fn call_from_elsewhere(
        &mut self,
        cx: &mut Context<impl Clients>,
        callee: Option<Callee>,
        realm: RealmIndex,
        procedure: &str,
        calling: &Calling<'_>,
        via: Via,
    ) -> Option<Route> {
        match callee {
            Some(Callee::Local(index)) => self.invoke(cx, index, procedure, calling),
            Some(Callee::Group(index)) => {
                let stays = if via == Via::Shard { 0 } else { Terms::STAYS };
                let terms = Terms { flags: calling.terms.flags | stays, ..calling.terms };
                self.call_group(cx, index, procedure, &Calling { terms, ..*calling })
            }
            Some(Callee::Remote(shard)) if via != Via::Forwarded => {
                Some(pass_call(cx, shard, realm, procedure, calling, true))
            }
            _ => self.fail(cx, calling, RouterError::NoSuchProcedure, CALLEE_LEFT),
        }
    }

    /// Sends a call to the callee of a local procedure. Returns `None` if it was answered instead.
    #[inline]
    pub(super) fn invoke(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let Calling { caller, terms, from, payload, .. } = *calling;
        let procedure = &self.procedures[index as usize];
        if !procedure.route_acks.missing.is_empty() {
            return self.hold_call(cx, Route::Held(index), uri, calling);
        }
        let (slot, registration) = (procedure.callee, procedure.key.id);
        let is_plain = !procedure.detailed && terms.is_plain() && calling.ppt.is_empty();
        let party = self.parties.get_mut(slot).expect("a callee has a party");
        if party.has_ended
            || procedure.checked_at != cx.routes.realms[procedure.key.realm].rights.version
                && !self.may_serve(cx, index)
        {
            return self.call_instead(cx, index, uri, calling);
        }
        let party = self.party(slot);
        if party.invocations.len() >= party.abilities.invocations_max as usize
            || !party.abilities.is_attached
            || !is_plain && missing_feature(party.abilities, calling).is_some()
        {
            let (error, text) = party.refusal(&mut cx.env, calling);
            return self.fail(cx, calling, error, &text);
        }
        let request = if party.last_invocation == ID_MAX { 1 } else { party.last_invocation + 1 };
        let progress = terms.is(Terms::RECEIVE_PROGRESS) && party.abilities.gives_progress;
        let more = terms.is(Terms::PROGRESS);
        let details = (!is_plain).then(|| self.details(index, uri, progress, calling));
        let invocation = Invocation { request, registration, details, more, from, payload };
        let sent = cx.clients.invocation(&mut cx.env, slot, &invocation);
        if sent != Sent::Yes {
            let (error, text) = unsent(sent);
            return self.fail(cx, calling, error, &text);
        }
        let parts = details.filter(|_| more).map(|details| details.keep());
        let party = self.party(slot);
        party.last_invocation = request;
        party.invocations.insert(request, Invoked { caller, registration, progress, parts });
        let route = Route::Here { slot, invocation: request };
        if caller.owner.shard != cx.env.me {
            self.foreign.insert(caller, route);
        }
        if details.is_some_and(|details| details.timeout_ms > 0) && terms.is(Terms::CEDES_TIME) {
            self.cede_time(cx, caller, true);
        }
        Some(route)
    }

    /// Routes a call whose callee had to be removed. Returns `None` if it was answered.
    pub(super) fn route_again(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let owner = calling.caller.owner;
        let callee = cx.routes.callee(&mut cx.env, realm, uri).map(|(callee, _)| callee);
        if owner.shard == cx.env.me && (is_own(calling.caller) || self.party_of(owner).is_some()) {
            return self.call_callee(cx, realm, uri, callee, calling);
        }
        self.call_from_elsewhere(cx, callee, realm, uri, calling, Via::Shard)
    }

    /// Holds a call until the registration that `route` names is answered.
    #[cold]
    pub(super) fn hold_call(
        &mut self,
        cx: &mut Context<impl Clients>,
        route: Route,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let caller = calling.caller;
        let bytes_left = HELD_BYTES_MAX.saturating_sub(self.held_bytes);
        let call = CallCopy::new(uri, calling, Vec::new());
        let bytes = call.bytes();
        let held = self.held(route).filter(|held| held.len() < HELD_CALLS_MAX && bytes <= bytes_left);
        let Some(held) = held else {
            cx.env.metrics.count(Counter::LimitReached);
            return self.fail(cx, calling, RouterError::Unavailable, "the callee is still being registered");
        };
        held.push((caller, call));
        self.held_bytes += bytes;
        if caller.owner.shard != cx.env.me {
            self.foreign.insert(caller, route);
        }
        Some(route)
    }

    /// The calls held at `route`.
    pub(super) fn held(&mut self, route: Route) -> Option<&mut Vec<(Caller, CallCopy)>> {
        match route {
            Route::Held(index) => Some(&mut self.procedures.get_mut(index as usize)?.held),
            Route::HeldByGroup(index) => Some(&mut self.groups.get_mut(index as usize)?.held),
            _ => None,
        }
    }

    /// Sends the calls held for a registration, in order, except those that were canceled.
    pub(super) fn release_held(&mut self, cx: &mut Context<impl Clients>, held: Vec<(Caller, CallCopy)>) {
        for (caller, call) in held {
            self.held_bytes -= call.bytes();
            let mut payload = Payload::default();
            let (uri, calling) = call.calling(caller, &mut payload);
            let Some(route) = self.route_of(cx, caller) else { continue };
            let (Route::Held(index) | Route::HeldByGroup(index)) = route else {
                self.continue_on(cx, route, &calling);
                continue;
            };
            self.foreign.remove(&caller);
            let route = match route {
                Route::Held(_) => self.invoke(cx, index, uri, &calling),
                _ => self.call_group(cx, index, uri, &calling),
            };
            route.into_iter().for_each(|route| self.set_route(cx, caller, route));
        }
    }

    /// Fails the calls held for a registration that ends before it is acknowledged.
    pub(super) fn fail_held(&mut self, cx: &mut Context<impl Clients>, held: Vec<(Caller, CallCopy)>) {
        for (caller, call) in held {
            self.held_bytes -= call.bytes();
            self.foreign.remove(&caller);
            let error =
                if is_shared(caller) { RouterError::NoAvailableCallee } else { RouterError::NoSuchProcedure };
            self.answer_error(cx, caller, error, CALLEE_LEFT);
        }
    }

    #[cold]
    fn details<'a>(&self, index: u32, uri: &'a str, progress: bool, calling: &Calling<'a>) -> Details<'a> {
        let procedure = &self.procedures[index as usize];
        let terms = calling.terms;
        let is_named = procedure.options.disclose_caller || terms.is(Terms::DISCLOSE);
        Details {
            procedure: (procedure.key.policy != Match::Exact).then_some(uri),
            receive_progress: progress,
            trustlevel: self.parties.get(procedure.callee).is_some_and(|party| party.abilities.wants_trust),
            timeout_ms: if procedure.options.forward_timeout { terms.timeout_ms } else { 0 },
            caller: is_named.then_some((terms.session, calling.who)),
            ppt: calling.ppt,
        }
    }

    /// Continues an open call (WAMP, advanced profile, "Progressive Call Invocations").
    #[cold]
    fn continue_call(&mut self, cx: &mut Context<impl Clients>, slot: Slot, calling: &Calling<'_>) {
        let Some(call) = self.party(slot).calls.get_mut(&calling.caller.request) else { return };
        if !calling.terms.is(Terms::PROGRESS) {
            call.terms.flags &= !Terms::PROGRESS;
        }
        let (route, wanted) = (call.route, call.terms);
        // The options of the first CALL apply to all.
        let kept = wanted.flags & !(Terms::PROGRESS | Terms::CHOICE | Terms::WATCHED);
        let terms = Terms { flags: kept | calling.terms.flags & Terms::PROGRESS, ..wanted };
        self.continue_on(cx, route, &Calling { terms, ..*calling });
    }

    pub(crate) fn continue_on(
        &mut self,
        cx: &mut Context<impl Clients>,
        route: Route,
        calling: &Calling<'_>,
    ) {
        match route {
            Route::Here { slot, invocation: request } => {
                // Another INVOCATION with the same id. If there is no room for it, the call ends.
                let more = calling.terms.is(Terms::PROGRESS);
                let Some(open) = self.open_call(slot, request, calling.caller) else { return };
                let registration = open.registration;
                let Some(parts) = open.parts.take() else { return };
                let (details, from, payload) = (Some(parts.details()), calling.from, calling.payload);
                let invocation = Invocation { request, registration, details, more, from, payload };
                let sent = cx.clients.invocation(&mut cx.env, slot, &invocation);
                if more && let Some(open) = self.party(slot).invocations.get_mut(&request) {
                    open.parts = Some(parts);
                }
                if sent != Sent::Yes {
                    self.cancel_lost(cx, route, calling.caller);
                    let (error, text) = unsent(sent);
                    self.fail(cx, calling, error, &text);
                }
            }
            Route::Held(_) | Route::HeldByGroup(_) => {
                self.hold_call(cx, route, "", calling);
            }
            Route::Shared(at) => self.continue_shared(cx, at, calling),
            Route::Shard(shard) => {
                let batch = cx.env.mesh(shard);
                let call = calling.put("", batch);
                batch.push(Item::CallMore { caller: calling.caller, terms: calling.terms, call });
            }
            Route::Lane { at, id } => {
                if let Err(outcome) = cx.relay.continue_call(&mut cx.env, at, id, calling) {
                    self.refuse_unsent(cx, calling.caller, outcome);
                }
            }
            Route::Nowhere | Route::Asked(_) | Route::Control(_) => {}
        }
    }

    /// An open invocation, if it belongs to this caller.
    pub(super) fn open_call(&mut self, slot: Slot, invocation: u64, caller: Caller) -> Option<&mut Invoked> {
        let party = self.parties.get_mut(slot)?;
        party.invocations.get_mut(&invocation).filter(|open| open.caller == caller)
    }
}

impl Party {
    /// Why this callee cannot take a call. If others share the registration, `Unavailable` makes the call go
    /// to one of them.
    #[cold]
    fn refusal(&self, env: &mut ShardEnv, calling: &Calling<'_>) -> Refused {
        let max = self.abilities.invocations_max;
        if !self.abilities.is_attached {
            let text = "the callee has lost its connection and may come back".to_owned();
            let shared = is_shared(calling.caller);
            return (if shared { RouterError::Unavailable } else { RouterError::SessionUnattached }, text);
        }
        if self.invocations.len() >= max as usize {
            env.metrics.count(Counter::LimitReached);
            return (RouterError::Unavailable, format!("the callee has {max} invocations to answer already"));
        }
        let feature = missing_feature(self.abilities, calling).unwrap_or_default();
        (RouterError::FeatureNotSupported, format!("the callee did not announce {feature}"))
    }
}

/// The error for an INVOCATION that could not be sent.
#[cold]
fn unsent(sent: Sent) -> Refused {
    match sent {
        Sent::TooLong(max) => (
            RouterError::PayloadTooLarge,
            format!("the call is longer than the {max} bytes that the callee takes"),
        ),
        Sent::Untranslatable => {
            (RouterError::InvalidArgument, "the payload cannot be said in the callee's serializer".into())
        }
        Sent::Yes | Sent::Full => {
            (RouterError::Unavailable, "the callee is too slow: its queue is full".into())
        }
    }
}

/// A feature that the call uses and the callee does not support.
#[cold]
fn missing_feature(abilities: Abilities, calling: &Calling<'_>) -> Option<&'static str> {
    if calling.terms.is(Terms::PROGRESS) && !abilities.takes_parts {
        return Some("progressive call invocations");
    }
    (is_passthru(calling.ppt) && !abilities.takes_passthru).then_some("payload passthru mode")
}

impl Calling<'_> {
    /// Copies the call into a batch for another shard.
    #[inline(always)]
    pub(super) fn put(&self, procedure: &str, batch: &mut Batch) -> CallSpan {
        CallSpan {
            procedure: batch.put(procedure.as_bytes()),
            who: batch.put(self.who),
            ppt: batch.put_attributes(self.terms, self.key, self.ppt),
            payload: batch.put_payload(self.from, *self.payload),
        }
    }
}

pub fn repeated_call(request: u64) -> Violation {
    Violation::new(format!("CALL.Request {request} is the id of a call that is not yet answered"))
}

pub(super) fn refuse_call(
    cx: &mut Context<impl Clients>,
    slot: Slot,
    request: u64,
    error: RouterError<&str>,
    text: &str,
) {
    cx.env.metrics.count(Counter::CallsFailed);
    cx.spans.end_call(&mut cx.env, slot, request, Answer::Error(error));
    cx.tell(slot, Tell::Refused { what: Request::Call, request, error, text });
}

fn pass_call(
    cx: &mut Context<impl Clients>,
    shard: ShardId,
    realm: RealmIndex,
    procedure: &str,
    calling: &Calling<'_>,
    forwarded: bool,
) -> Route {
    let realm = cx.routes.realms[realm].id;
    let batch = cx.env.mesh(shard);
    let call = calling.put(procedure, batch);
    batch.push(Item::Call { realm, caller: calling.caller, terms: calling.terms, call, forwarded });
    Route::Shard(shard)
}
