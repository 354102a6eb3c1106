//! Publishes, calls, subscribes and registers in the name of a session.

use crate::conn::pipelines::Kind;
use crate::service::frontends::Frontends;
use crate::service::held::Held;
use crate::service::{Sessions, authorizer, procedures, spans};
use crate::session::request::{OwnedRequest, Request, Verb, name_of};
use base::ids::RouteKind;
use codec::wamp::Plain;
use identity::Slot;
use model::metrics::Counter;
use router::broker::publish::{Batch, Publish};
use router::broker::retained::Retention;
use router::broker::subscribe::Subscribe;
use router::context::Violation;
use router::dealer::bursts::Calls;
use router::dealer::calls::{CallState, Called};
use router::dealer::register::Register;
use router::error::RouterError;
use router::mesh::{Caller, Owner, Terms};
use router::spans::Traced;
use router::values::Calling;
use router::values::extra::PublishOptions;

impl<F: Frontends> Sessions<F> {
    /// Takes a request through all checks, for a front end that holds back no input of its own.
    pub(crate) fn submit(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        if !self.needs_check(slot) {
            return self.route(slot, request);
        }
        self.trace(slot, (name_of(request.verb), Some(request.uri)), request.bytes_len());
        self.renew_rules(slot);
        let held = || Held::Request { request: OwnedRequest::of(request), is_asked: false };
        if authorizer::holds_back(self, slot, Kind::Request(request.verb, request.id), held) {
            return Ok(());
        }
        self.screen(slot, request)
    }

    /// Notes a message, by its name and URI, if its session is traced.
    pub(crate) fn trace(&mut self, slot: Slot, message: (&'static str, Option<&str>), bytes: usize) {
        self.meta.traces.record_named(&self.router, slot, message, bytes);
    }

    /// Applies limits and the authorizer to a request whose turn has come, and routes it.
    pub(crate) fn screen(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        match self.admit_request(slot, request)? {
            true => authorizer::authorize(self, slot, request, None),
            false => Ok(()),
        }
    }

    /// Hands a request to broker or dealer if the rules of the session allow it.
    pub(crate) fn route(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        let is_plain = matches!(request.verb, Verb::Publish | Verb::Call) && !self.needs_check(slot);
        match request.verb {
            _ if !is_plain && !self.allows(slot, request)? => Ok(()),
            _ if !is_plain && self.session(slot).lacks_disclosure(request) => {
                request.disclosed(|request| self.route(slot, request))
            }
            Verb::Publish | Verb::Call if !is_plain && super::observing::is_sampled(self, slot) => {
                super::observing::route_sampled(self, slot, request)
            }
            Verb::Publish => self.handle_publish(slot, request),
            Verb::Call => self.handle_call(slot, request),
            verb => self.pipelined(slot, (verb, request.id), |it| it.hold_route(slot, request)),
        }
    }

    /// Handles a request that begins or ends a subscription or registration. A session with such requests
    /// open is off the fast path, so that its other messages wait for them.
    pub(crate) fn pipelined(
        &mut self,
        slot: Slot,
        (verb, request): (Verb, u64),
        handle: impl FnOnce(&mut Self) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        self.in_sequence(slot, verb, request)?;
        self.router.cx.clients.pipelines.push(slot, verb, request);
        handle(self)?;
        if self.router.cx.clients.pipelines.has(slot) {
            self.session(slot).unrestricted_at = 0;
        }
        Ok(())
    }

    /// Subscribes or registers.
    fn hold_route(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        let session = self.session(slot);
        let (realm, strict, is_bridge) = (session.realm, session.strict, session.identity.is_bridge());
        let (policy, is_register) = (request.policy(strict)?, request.verb == Verb::Register);
        let of_name = if is_register { self.router.dealer.names.unalias(slot, request.uri) } else { None };
        let uri = of_name.as_deref().unwrap_or(request.uri);
        let kind = if is_register { RouteKind::Procedure } else { RouteKind::Topic };
        if !self.permits_holding(slot, request.id, kind, (policy, uri)) {
            return Ok(());
        }
        if is_register {
            let wanted =
                Register { realm, policy, uri, options: request.register_options(strict)?, is_bridge };
            self.router.dealer.register(&mut self.router.cx, slot, request.id, &wanted);
        } else {
            let (get_retained, node_key) = request.subscribe_options(strict)?;
            // The gateway and the test client take MQTT filters.
            let (may_be_filter, shared, options) = (is_bridge || self.conn(slot).is_hosted(), None, None);
            let wanted =
                Subscribe { realm, policy, uri, may_be_filter, get_retained, node_key, shared, options };
            self.router.broker.subscribe(&mut self.router.cx, slot, request.id, &wanted);
        }
        Ok(())
    }

    #[inline(always)]
    pub(crate) fn end_request(&mut self, slot: Slot, outcome: Result<(), Violation>) {
        if let Err(violation) = outcome {
            self.report_violation(slot, violation);
        }
        self.settle();
    }

    #[inline(always)]
    pub(crate) fn handle_publish(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        self.in_sequence(slot, Verb::Publish, request.id)?;
        self.publish(slot, request)
    }

    #[inline(always)]
    pub(super) fn publish(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        let Request { id, uri: topic, payload, .. } = *request;
        let is_guarded = self.is_guarded(slot);
        if is_guarded && let Err(refusal) = self.permit(slot, RouteKind::Topic, request) {
            self.count(Counter::ForbiddenPublishes);
            self.send_refusal(slot, *request, refusal);
            return Ok(());
        }
        let mut asked = request.publish_options(self.session(slot).strict)?;
        let mut extra = Vec::new();
        if !asked.is_plain || self.router.cx.is_due(Traced::Publication) {
            let cx = &mut self.router.cx;
            match request.publish_extra(cx.clients.session(slot), &mut cx.env, &mut asked)? {
                Ok(packed) => {
                    extra = spans::trace_publication(&mut self.router, slot, *request, asked, packed)
                }
                Err(text) => {
                    self.send_refusal(slot, *request, (RouterError::InvalidArgument, text));
                    return Ok(());
                }
            }
        }
        let cx = &mut self.router.cx;
        let from = cx.clients.at(slot).serializer;
        let session = cx.clients.session(slot);
        let (realm, guess) = (session.realm, session.last_topic);
        let PublishOptions { acknowledge, exclude_me, retain, .. } = asked;
        let (request, mut near) = (acknowledge.then_some(id), guess);
        let Some(route) = cx.routes.topic_near(&mut cx.env, realm, topic, &mut near) else {
            Publish::refuse_topic(cx, slot, request, topic);
            return Ok(());
        };
        let retain = retain.map(|ttl| Retention { ttl, backdating: None });
        let publish =
            Publish { publisher: slot, realm, topic, route, extra: &extra, request, exclude_me, retain };
        self.router.broker.publish(cx, &publish, Batch::Event(from, *payload));
        if is_guarded {
            self.note_use(slot, RouteKind::Topic, topic, near);
        } else if near != guess {
            cx.clients.session(slot).last_topic = near;
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn handle_call(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        let Request { id, uri: procedure, payload, .. } = *request;
        let is_guarded = self.is_guarded(slot);
        if is_guarded && let Err(refusal) = self.permit(slot, RouteKind::Procedure, request) {
            if self.router.dealer.state_of(slot, id) != CallState::Unfinished {
                self.count(Counter::ForbiddenCalls);
            }
            return self.refuse_call(slot, (id, request.has_more_parts()), refusal);
        }
        if !self.continues(slot, id) {
            self.in_sequence(slot, Verb::Call, id)?;
        }
        let (mut terms, key, ppt) = if request.has_options() || self.router.cx.is_due(Traced::Call) {
            let cx = &mut self.router.cx;
            let is_hosted = cx.clients.at(slot).is_hosted();
            let options = request.call_options(cx.clients.session(slot), &cx.env, is_hosted)?;
            match options.0.is(Terms::WATCHED) || self.router.cx.is_due(Traced::Call) {
                true => spans::trace_call(&mut self.router, slot, *request, options),
                false => options,
            }
        } else {
            (Terms::default(), 0, Vec::new())
        };
        let cx = &mut self.router.cx;
        let from = cx.clients.at(slot).serializer;
        let owner = cx.clients.owner(cx.env.me, slot);
        terms.session = owner.session;
        let session = cx.clients.session(slot);
        let (realm, guess) = (session.realm, session.last_procedure);
        let who = self.take_who(owner);
        let cx = &mut self.router.cx;
        let caller = Caller { owner, request: id };
        let calling = Calling { caller, terms, key, who: &who, ppt: &ppt, from, payload };
        let mut near = guess;
        let called = self.router.dealer.call(cx, realm, procedure, &calling, &mut near);
        if is_guarded {
            self.note_use(slot, RouteKind::Procedure, procedure, near);
        } else if near != guess {
            cx.clients.session(slot).last_procedure = near;
        }
        if called? == Called::Router
            && let Some(route) = procedures::call_router(self, slot, procedure, &calling)
        {
            self.router.dealer.set_route(&mut self.router.cx, calling.caller, route);
        }
        self.caller = who;
        Ok(())
    }

    /// Handles all calls of a burst, or none.
    pub(crate) fn handle_calls(&mut self, slot: Slot, burst: &mut [Plain<'_>]) -> bool {
        let procedure = burst[0].uri;
        if !self.may_use(slot, RouteKind::Procedure, procedure) {
            return false;
        }
        let (from, session) = (self.conn(slot).serializer, self.session(slot));
        let (realm, mut near) = (session.realm, session.last_procedure);
        let owner = self.router.cx.clients.owner(self.router.cx.env.me, slot);
        let who = self.take_who(owner);
        let calls = Calls { owner, who: &who, from, realm, procedure };
        let is_done = self.router.dealer.call_burst(&mut self.router.cx, &calls, burst, &mut near);
        self.caller = who;
        if is_done {
            self.note_use(slot, RouteKind::Procedure, procedure, near);
        }
        is_done
    }

    /// Packs what may be disclosed about a caller. The buffer belongs back in `self.caller`.
    #[inline(always)]
    fn take_who(&mut self, owner: Owner) -> Vec<u8> {
        let mut who = std::mem::take(&mut self.caller);
        who.clear();
        let identity = &self.session(owner.slot).identity;
        if !identity.is_implied() {
            identity.disclosed(owner.session).pack(&mut who);
        }
        who
    }

    /// Whether a CALL continues a call in progress, in which case it repeats that call's id.
    #[inline]
    fn continues(&mut self, slot: Slot, request: u64) -> bool {
        let is_open = |state| matches!(state, CallState::InParts | CallState::Unfinished);
        self.session(slot).strict && is_open(self.router.dealer.state_of(slot, request))
    }

    /// Checks that request ids in a strict realm are 1, 2, 3 ... 2^53, 1 (WAMP, basic profile, "IDs").
    #[inline]
    pub(crate) fn in_sequence(&mut self, slot: Slot, verb: Verb, request: u64) -> Result<(), Violation> {
        let session = self.session(slot);
        if !session.strict {
            return Ok(());
        }
        let may_skip_ids = std::mem::take(&mut session.may_skip_ids);
        let expected = if session.last_request == base::ids::ID_MAX { 1 } else { session.last_request + 1 };
        if request == expected || may_skip_ids && request > expected {
            session.last_request = request;
            return Ok(());
        }
        let text =
            format!("{}.Request is {request}, but the next id in sequence is {expected}", name_of(verb));
        Err(Violation::new(text))
    }
}
