//! Publishes and calls in the name of a session.

use crate::service::frontends::Frontends;
use crate::service::held::Fate;
use crate::service::{Sessions, authorizer, procedures};
use crate::session::delivery;
use crate::session::features::Features;
use crate::session::options::{call_key, call_terms};
use crate::session::request::{Request, Verb};
use base::ids::RouteKind;
use base::limits::AUDIENCE_ENTRIES_MAX;
use base::uri::wamp;
use codec::wamp::message::{self, code};
use codec::wamp::{Dict, Payload, Plain};
use identity::Slot;
use model::metrics::Counter;
use router::broker::publish::{Batch, Publish};
use router::broker::retained::Retention;
use router::context::Violation;
use router::dealer::calls::{CallState, Called};
use router::mesh::{Caller, Terms};
use router::values::Calling;
use router::values::extra::{self, Extra, PublishOptions, Refused};
use router::values::options::{idempotency_key, passthru};

/// In a strict realm, using an unannounced feature is a violation.
pub(crate) fn unannounced(message: &str, feature: &str) -> Violation {
    Violation::new(format!("{message} asks for {feature}, which this client did not announce"))
}

impl<F: Frontends> Sessions<F> {
    /// Takes a publication or a call through all checks. `held` is its form for [`Frontends::release`].
    pub(crate) fn submit(&mut self, slot: Slot, held: &[u8], request: &Request<'_>) -> Result<(), Violation> {
        if !self.needs_check(slot) {
            return self.route(slot, request);
        }
        let code = request.verb.code();
        self.meta.traces.record_named(
            &mut self.router,
            slot,
            (message::name(code), Some(request.uri)),
            held.len(),
        );
        self.renew_rules(slot);
        if authorizer::holds_back(self, slot, (code, 0), held, || Fate::Unchecked)
            || !self.admit_request(slot, request)?
        {
            return Ok(());
        }
        authorizer::authorize(self, slot, held, request, None, Self::route)
    }

    /// Publishes or calls if the rules of the session allow it.
    #[inline]
    pub(crate) fn route(&mut self, slot: Slot, request: &Request<'_>) -> Result<(), Violation> {
        let Request { verb, id, options, uri, payload } = request;
        if self.needs_check(slot) && !self.allows(slot, request)? {
            return Ok(());
        }
        match verb {
            Verb::Publish => self.handle_publish(slot, *id, options, uri, payload),
            _ => self.handle_call(slot, *id, options, uri, payload),
        }
    }

    #[inline(always)]
    pub(crate) fn end_request(&mut self, slot: Slot, outcome: Result<(), Violation>) {
        if let Err(violation) = outcome {
            self.report_violation(slot, violation);
        }
        self.settle();
    }

    #[inline(always)]
    pub(crate) fn handle_publish(
        &mut self,
        slot: Slot,
        request: u64,
        options: &Dict<'_>,
        topic: &str,
        payload: &Payload<'_>,
    ) -> Result<(), Violation> {
        self.in_sequence(slot, "PUBLISH", request)?;
        self.publish(slot, request, options, topic, payload)
    }

    #[inline(always)]
    pub(super) fn publish(
        &mut self,
        slot: Slot,
        request: u64,
        options: &Dict<'_>,
        topic: &str,
        payload: &Payload<'_>,
    ) -> Result<(), Violation> {
        let is_guarded = self.is_guarded(slot);
        if is_guarded && !self.permits_publish(slot, request, options, topic) {
            return Ok(());
        }
        let mut asked = PublishOptions::read(options, self.session(slot).strict)?;
        let mut extra = Vec::new();
        if !asked.is_plain {
            match self.pack_extra(slot, request, &mut asked, options)? {
                Some(packed) => extra = packed,
                None => return Ok(()),
            }
        }
        let cx = &mut self.router.cx;
        let from = cx.clients.at(slot).serializer;
        let session = cx.clients.session(slot);
        let (realm, guess) = (session.realm, session.last_topic);
        let PublishOptions { acknowledge, exclude_me, retain, .. } = asked;
        let (request, mut near) = (acknowledge.then_some(request), guess);
        let Some(route) = cx.routes.topic_near(&mut cx.env, realm, topic, &mut near) else {
            Publish::refuse_topic(cx, slot, request, topic);
            return Ok(());
        };
        let retain = retain.map(|ttl| Retention { ttl, backdating: None });
        let publish =
            Publish { publisher: slot, realm, topic, route, extra: &extra, request, exclude_me, retain };
        self.router.broker.publish(
            cx,
            &publish,
            Batch::Events(from, &mut [Plain { id: 0, payload: *payload }]),
        );
        if is_guarded {
            self.note_use(slot, RouteKind::Topic, topic, near);
        } else if near != guess {
            cx.clients.session(slot).last_topic = near;
        }
        Ok(())
    }

    /// Packs the less common options of PUBLISH. `None` if the publication has been refused.
    #[cold]
    fn pack_extra(
        &mut self,
        slot: Slot,
        request: u64,
        asked: &mut PublishOptions,
        options: &Dict<'_>,
    ) -> Result<Option<Vec<u8>>, Violation> {
        let session = self.session(slot);
        let strict = session.strict;
        let may_pass_through = !strict || session.features.has(Features::PASSTHRU);
        let packed = extra::pack(options, &session.identity.disclosed(session.id), strict);
        let packed = match packed {
            Ok(packed) => packed,
            Err(Refused::BadOption(bad)) => return Err(bad.into()),
            Err(Refused::TooLong) => {
                self.count(Counter::LimitReached);
                if asked.acknowledge {
                    let text = format!("the lists of receivers may have {AUDIENCE_ENTRIES_MAX} entries");
                    let cx = &mut self.router.cx;
                    cx.clients.error(
                        &mut cx.env,
                        slot,
                        code::PUBLISH,
                        request,
                        wamp::INVALID_ARGUMENT,
                        &text,
                    );
                }
                return Ok(None);
            }
        };
        if !may_pass_through && Extra::parse(&packed).is_some_and(|extra| !extra.ppt.is_empty()) {
            return Err(unannounced("PUBLISH", "payload_passthru_mode"));
        }
        if asked.retain.is_some() {
            asked.retain = Some(extra::retained_ttl(options, strict)?);
        }
        let packed = delivery::pack(packed, asked, options, self.router.cx.env.unix_ms());
        if let (Err(text), true) = (&packed, asked.acknowledge) {
            let cx = &mut self.router.cx;
            cx.clients.error(&mut cx.env, slot, code::PUBLISH, request, wamp::INVALID_ARGUMENT, text);
        }
        Ok(packed.ok())
    }

    #[inline]
    pub(crate) fn handle_call(
        &mut self,
        slot: Slot,
        request: u64,
        options: &Dict<'_>,
        procedure: &str,
        payload: &Payload<'_>,
    ) -> Result<(), Violation> {
        let is_guarded = self.is_guarded(slot);
        if is_guarded && !self.permits_call(slot, request, options, procedure)? {
            return Ok(());
        }
        if !self.continues(slot, request) {
            self.in_sequence(slot, "CALL", request)?;
        }
        let from = self.conn(slot).serializer;
        let (mut terms, key, ppt) = self.read_call_options(slot, options)?;
        let cx = &mut self.router.cx;
        let owner = cx.clients.owner(cx.env.me, slot);
        terms.session = owner.session;
        let session = cx.clients.session(slot);
        let (realm, guess) = (session.realm, session.last_procedure);
        let mut who = std::mem::take(&mut self.caller);
        who.clear();
        if !session.identity.is_anonymous() {
            session.identity.disclosed(terms.session).pack(&mut who);
        }
        let caller = Caller { owner, request };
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

    /// Reads the options of CALL.
    #[inline]
    fn read_call_options(
        &mut self,
        slot: Slot,
        options: &Dict<'_>,
    ) -> Result<(Terms, u64, Vec<u8>), Violation> {
        if options.is_empty() {
            return Ok((Terms::default(), 0, Vec::new()));
        }
        let session = self.session(slot);
        let (strict, features) = (session.strict, session.features);
        let mut terms = call_terms(options, strict)?;
        if terms.timeout_ms > 0 {
            let time_max = self.router.cx.env.config.limits.call_timeout_max.as_millis();
            terms.timeout_ms = terms.timeout_ms.min(u32::try_from(time_max).unwrap_or(u32::MAX).max(1));
            terms.flags |= Terms::CEDES_TIME;
        }
        let (flags, key) = call_key(options, strict)?;
        terms.flags |= flags;
        let ppt = passthru(options, "CALL", strict)?;
        if strict && terms.is(Terms::PROGRESS) && !features.has(Features::CALLER_PROGRESSIVE_INVOCATIONS) {
            return Err(unannounced("CALL", "progressive_call_invocations"));
        }
        if strict && !ppt.is_empty() && !features.has(Features::PASSTHRU) {
            return Err(unannounced("CALL", "payload_passthru_mode"));
        }
        if ppt.is_empty() && self.conn(slot).is_hosted() {
            return Ok((terms, key, idempotency_key(options)));
        }
        Ok((terms, key, ppt))
    }

    /// Whether a CALL continues a call in progress, in which case it repeats that call's id.
    #[inline]
    fn continues(&mut self, slot: Slot, request: u64) -> bool {
        let session = self.session(slot);
        session.strict
            && matches!(
                self.router.dealer.state_of(slot, request),
                CallState::InParts | CallState::Unfinished
            )
    }

    /// Checks that request ids in a strict realm are 1, 2, 3 ... 2^53, 1 (WAMP, basic profile, "IDs").
    #[inline]
    pub(crate) fn in_sequence(&mut self, slot: Slot, message: &str, request: u64) -> Result<(), Violation> {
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
        let text = format!("{message}.Request is {request}, but the next id in sequence is {expected}");
        Err(Violation::new(text))
    }
}
