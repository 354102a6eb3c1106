//! Converts the requests of WAMP sessions for broker and dealer.

use crate::session::features::Features;
use crate::wamp::options::{self, call_key, call_terms, cancel_mode, is_progress, register_options};
use crate::wamp::{Sessions, for_mqtt};
use base::ids::RouteKind;
use base::limits::AUDIENCE_ENTRIES_MAX;
use base::uri::{UriRule, is_valid, wamp};
use codec::wamp::message::code;
use codec::wamp::{Dict, Payload};
use model::features::Feature;
use model::metrics::Counter;
use router::broker::publish::Publish;
use router::broker::subscribe::Subscribe;
use router::context::Violation;
use router::dealer::calls::Called;
use router::dealer::register::Register;
use router::mesh::{Caller, Terms};
use router::values::extra::{self, Extra, PublishOptions, Refused};
use router::values::options::idempotency_key;
use router::values::options::passthru;
use router::values::{Answer, Answering, Calling};

/// In a strict realm, using an unannounced feature is a violation.
fn unannounced(message: &str, feature: &str) -> Violation {
    Violation::new(format!("{message} asks for {feature}, which this client did not announce"))
}

impl Sessions {
    #[inline(always)]
    pub(crate) fn handle_publish(
        &mut self,
        slot: u32,
        request: u64,
        options: &Dict<'_>,
        topic: &str,
        payload: &Payload<'_>,
    ) -> Result<(), Violation> {
        self.in_sequence(slot, "PUBLISH", request)?;
        self.publish(slot, request, options, topic, payload)
    }

    #[inline(always)]
    pub(crate) fn publish(
        &mut self,
        slot: u32,
        request: u64,
        options: &Dict<'_>,
        topic: &str,
        payload: &Payload<'_>,
    ) -> Result<(), Violation> {
        let is_guarded = self.is_guarded(slot);
        if is_guarded && !self.permits_publish(slot, request, options, topic) {
            return Ok(());
        }
        let mut asked = PublishOptions::read(options, self.router.cx.clients.session(slot).strict)?;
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
        let extra = &extra;
        let publish =
            Publish { realm, topic, extra, from, payload: *payload, acknowledge, exclude_me, retain };
        let mut near = guess;
        self.router.broker.publish(cx, slot, request, &publish, &mut near);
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
        slot: u32,
        request: u64,
        asked: &mut PublishOptions,
        options: &Dict<'_>,
    ) -> Result<Option<Vec<u8>>, Violation> {
        let session = self.router.cx.clients.session(slot);
        let strict = session.strict;
        let may_pass_through = !strict || session.features.has(Features::PASSTHRU);
        let packed = extra::pack(options, &session.identity.disclosed(session.id), strict);
        let packed = match packed {
            Ok(packed) => packed,
            Err(Refused::BadOption(bad)) => return Err(bad.into()),
            Err(Refused::TooLong) => {
                self.router.cx.core.metrics.count(Counter::LimitReached);
                if asked.acknowledge {
                    let text = format!("the lists of receivers may have {AUDIENCE_ENTRIES_MAX} entries");
                    self.router.cx.clients.error(
                        &mut self.router.cx.core,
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
        let packed = for_mqtt::pack(packed, asked, options, self.router.cx.core.unix_ms());
        if let (Err(text), true) = (&packed, asked.acknowledge) {
            self.router.cx.clients.error(
                &mut self.router.cx.core,
                slot,
                code::PUBLISH,
                request,
                wamp::INVALID_ARGUMENT,
                text,
            );
        }
        Ok(packed.ok())
    }

    pub(crate) fn subscribe(
        &mut self,
        slot: u32,
        request: u64,
        options: &Dict<'_>,
        uri: &str,
    ) -> Result<(), Violation> {
        let session = self.router.cx.clients.session(slot);
        let (realm, strict) = (session.realm, session.strict);
        let policy = options::policy(options, "SUBSCRIBE", strict)?;
        if !self.permits_holding(slot, request, RouteKind::Topic, (policy, uri)) {
            return Ok(());
        }
        let wanted = Subscribe {
            realm,
            policy,
            uri,
            get_retained: options::get_retained(options, strict)?,
            node_key: options::node_key(options, strict)?,
            shared: None,
            options: None,
        };
        self.router.broker.subscribe(&mut self.router.cx, slot, request, &wanted);
        Ok(())
    }

    pub(crate) fn register(
        &mut self,
        slot: u32,
        request: u64,
        options: &Dict<'_>,
        uri: &str,
    ) -> Result<(), Violation> {
        let session = self.router.cx.clients.session(slot);
        let (realm, strict) = (session.realm, session.strict);
        let policy = options::policy(options, "REGISTER", strict)?;
        let of_name = self.router.dealer.names.unalias(slot, uri);
        let uri = of_name.as_deref().unwrap_or(uri);
        if !self.permits_holding(slot, request, RouteKind::Procedure, (policy, uri)) {
            return Ok(());
        }
        let is_bridge = self.router.cx.clients.session(slot).identity.is_bridge();
        let wanted = Register { realm, policy, uri, options: register_options(options, strict)?, is_bridge };
        self.router.dealer.register(&mut self.router.cx, slot, request, &wanted);
        Ok(())
    }

    #[inline]
    pub(crate) fn handle_call(
        &mut self,
        slot: u32,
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
        let from = self.router.cx.clients.at(slot).serializer;
        let (mut terms, key, ppt) = self.read_call_options(slot, options)?;
        let cx = &mut self.router.cx;
        let owner = cx.clients.owner(cx.core.me, slot);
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
            && let Some(route) = self.call_router(slot, procedure, &calling)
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
        slot: u32,
        options: &Dict<'_>,
    ) -> Result<(Terms, u64, Vec<u8>), Violation> {
        if options.is_empty() {
            return Ok((Terms::default(), 0, Vec::new()));
        }
        let session = self.router.cx.clients.session(slot);
        let (strict, features) = (session.strict, session.features);
        let mut terms = call_terms(options, strict)?;
        if terms.timeout_ms > 0 {
            let time_max = self.router.cx.core.config.limits.call_timeout_max.as_millis();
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
        if ppt.is_empty() && self.router.cx.clients.at(slot).is_hosted() {
            return Ok((terms, key, idempotency_key(options)));
        }
        Ok((terms, key, ppt))
    }

    /// Ignored if the call has ended; in a strict realm a violation if there never was such a call.
    pub(crate) fn cancel(&mut self, slot: u32, request: u64, options: &Dict<'_>) -> Result<(), Violation> {
        let session = self.router.cx.clients.session(slot);
        let (strict, is_unknown) = (session.strict, request > session.last_request && !session.may_skip_ids);
        let mode = cancel_mode(options, strict)?;
        let caller = Caller { owner: self.router.cx.clients.owner(self.router.cx.core.me, slot), request };
        if !self.router.dealer.cancel(&mut self.router.cx, caller, mode) && strict && is_unknown {
            let text = format!("CANCEL for request {request}, which is no CALL of this session");
            return Err(Violation::new(text));
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn handle_yield(
        &mut self,
        slot: u32,
        request: u64,
        options: &Dict<'_>,
        payload: &Payload<'_>,
    ) -> Result<(), Violation> {
        let (mut kind, mut ppt) = (Answer::Result, Vec::new());
        if !options.is_empty() {
            let session = self.router.cx.clients.session(slot);
            ppt = passthru(options, "YIELD", session.strict)?;
            if session.strict && !ppt.is_empty() && !session.features.has(Features::PASSTHRU) {
                return Err(unannounced("YIELD", "payload_passthru_mode"));
            }
            if is_progress(options, session.strict)? {
                kind = Answer::Progress;
            }
        }
        let from = self.router.cx.clients.at(slot).serializer;
        let answering = Answering { kind, ppt: &ppt, from, payload };
        self.router.dealer.answered(&mut self.router.cx, slot, request, &answering)
    }

    /// ERROR, which clients may only send in answer to an INVOCATION.
    pub(crate) fn handle_error(
        &mut self,
        slot: u32,
        (kind, request): (u64, u64),
        details: &Dict<'_>,
        uri: &str,
        payload: &Payload<'_>,
    ) -> Result<(), Violation> {
        if kind != code::INVOCATION {
            let text = format!("ERROR.REQUEST.Type is {kind}; a client may only answer an INVOCATION (68)");
            return Err(Violation::new(text));
        }
        let ppt = passthru(details, "ERROR", self.router.cx.clients.session(slot).strict)?;
        let uri = match uri {
            wamp::UNAVAILABLE => self.unavailable(slot),
            // An invalid URI would make the caller end its session over another client's mistake.
            uri if !is_valid(uri, UriRule::Loose) => wamp::INVALID_URI,
            uri => uri,
        };
        let from = self.router.cx.clients.at(slot).serializer;
        let answering = Answering { kind: Answer::Error(uri), ppt: &ppt, from, payload };
        self.router.dealer.answered(&mut self.router.cx, slot, request, &answering)
    }

    /// The error URI for a callee's `wamp.error.unavailable`, which allows the call to go to another callee
    /// (WAMP, advanced profile, "Call Re-Routing"). If the callee did not announce this in a strict realm, or
    /// the feature is off, it is an error like any other.
    fn unavailable(&mut self, slot: u32) -> &'static str {
        let session = self.router.cx.clients.session(slot);
        let unannounced = session.strict && !session.features.has(Features::CALLEE_REROUTE);
        if unannounced || session.rules.off.has(Feature::CallReroute) {
            return wamp::UNAVAILABLE;
        }
        wamp::NO_AVAILABLE_CALLEE
    }
}
