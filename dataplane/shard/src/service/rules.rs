//! Applies the rules of realms and roles to incoming messages.

use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::Session;
use crate::session::features::Features;
use crate::session::request::{Request, Verb};
use crate::session::rules::{call_features, is_set, publish_features, register_features, subscribe_features};
use base::ids::RouteKind;
use codec::wamp::message;
use identity::Slot;
use model::metrics::Counter;
use model::rules::{Bound, Bounds};
use router::context::Violation;
use router::dealer::calls::{CallState, repeated_call};
use router::error::RouterError;
use router::mesh::CancelMode;
use router::rules::SessionRules;
use router::values::RealmIndex;
use std::rc::Rc;

impl<F: Frontends> Sessions<F> {
    /// The rules of a role in a realm and their version.
    pub(super) fn rules_of(&mut self, realm: RealmIndex, role: &str) -> (Rc<SessionRules>, u32) {
        let rules = &mut self.router.cx.routes.realms[realm].rules;
        (rules.of_role(role, || Bounds::of(&self.router.cx.env.config.limits)), rules.version)
    }

    /// Whether PUBLISH, CALL, YIELD and ERROR of a session must be checked.
    #[inline]
    pub(crate) fn needs_check(&mut self, slot: Slot) -> bool {
        let Session { realm, unrestricted_at, .. } = *self.session(slot);
        unrestricted_at != self.router.cx.routes.realms[realm].rules.version
    }

    /// Applies changed rules to a session.
    pub(crate) fn renew_rules(&mut self, slot: Slot) {
        let session = self.router.cx.clients.session(slot);
        let (realm, held) = (session.realm, session.rules_at);
        if held == self.router.cx.routes.realms[realm].rules.version {
            return;
        }
        let identity = session.identity.clone();
        let (rules, version) = self.rules_of(realm, &identity.authrole);
        let session = self.router.cx.clients.session(slot);
        session.apply_rules(rules, version);
        session.renew_rights(&mut self.router.cx.routes.realms[realm].rights);
        let wants_trust_level = session.features.has(Features::SUBSCRIBER_TRUST);
        self.router.cx.clients.at(slot).wants_trust_level = wants_trust_level;
        self.set_abilities(slot);
        self.count_session(slot, realm, &identity);
        self.restrict_if_screened(slot);
    }

    /// Takes a session off the quick path if each of its requests must be counted, authorised or traced.
    pub(super) fn restrict_if_screened(&mut self, slot: Slot) {
        let is_asked = self.router.cx.clients.session(slot).approvals().is_some();
        let is_traced = self.meta.traces.screens(self.router.cx.clients.session(slot).id);
        let waits = self.holds.is_busy(slot) || self.router.cx.clients.pipelines.has(slot);
        if is_asked || is_traced || waits || self.rates(slot) != [0; 3] {
            self.router.cx.clients.session(slot).unrestricted_at = 0;
        }
    }

    /// Tells broker and dealer what the session in a slot can and may do now.
    pub(crate) fn set_abilities(&mut self, slot: Slot) {
        let session = self.session(slot);
        let (abilities, subscriptions) =
            (session.abilities(), session.rules.bounds.get(Bound::Subscriptions));
        self.router.dealer.set_abilities(slot, abilities);
        self.router.broker.set_subscriptions_max(slot, subscriptions);
    }

    /// Answers a request with an error if its client expects an answer. It has still used its id.
    pub(crate) fn refuse_request(
        &mut self,
        slot: Slot,
        (code, request): (u64, u64),
        is_answered: bool,
        error: RouterError,
        text: &str,
    ) -> Result<(), Violation> {
        self.in_sequence(slot, message::name(code), request)?;
        if is_answered {
            self.router.cx.clients.error(&mut self.router.cx.env, slot, code, request, error.uri(), text);
        }
        Ok(())
    }

    /// Refuses a new CALL, or ends the call that it continues. `more`: further parts follow.
    pub(crate) fn refuse_call(
        &mut self,
        slot: Slot,
        (request, more): (u64, bool),
        error: RouterError,
        text: &str,
    ) -> Result<(), Violation> {
        match self.router.dealer.state_of(slot, request) {
            CallState::New => {
                self.in_sequence(slot, "CALL", request)?;
                self.router.dealer.refuse_new_call(&mut self.router.cx, slot, (request, more), error, text);
            }
            CallState::InParts => {
                let (cx, mode) = (&mut self.router.cx, CancelMode::KillNoWait);
                self.router.dealer.give_up_call(cx, slot, request, mode, error, text);
            }
            // Its caller has an error already.
            CallState::Unfinished => self.router.dealer.drop_continuation(slot, request, more),
            CallState::Whole => return Err(repeated_call(request)),
        }
        Ok(())
    }

    pub(crate) fn count_refusal(&mut self, error: RouterError) {
        self.count(match error {
            RouterError::PayloadTooLarge | RouterError::InvalidUri => Counter::LimitReached,
            _ => Counter::FeaturesRefused,
        });
    }

    /// Whether the session's rules allow a request. If not, it has been answered where possible.
    #[cold]
    pub(crate) fn allows(&mut self, slot: Slot, request: &Request<'_>) -> Result<bool, Violation> {
        self.renew_rules(slot);
        let Request { verb, id, ref options, uri, payload } = *request;
        let rules = &self.session(slot).rules;
        let refusal = match verb {
            Verb::Publish => rules.refusal(publish_features(options), uri, payload),
            Verb::Call => rules.refusal(call_features(options), uri, payload),
            // Patterns that also match other topics are accepted, but bring no events of a closed API.
            Verb::Subscribe => rules
                .api_refusal(uri, RouteKind::Topic)
                .or_else(|| rules.refusal(subscribe_features(options), uri, payload)),
            Verb::Register => rules.refusal(register_features(options), uri, payload),
        };
        let Some((error, text)) = refusal else { return Ok(true) };
        let is_allowed = verb == Verb::Call
            && match self.router.dealer.state_of(slot, id) {
                CallState::New => false,
                CallState::Unfinished => true,
                // A further part of an accepted call ends the call only if it is too long.
                CallState::InParts | CallState::Whole => error != RouterError::PayloadTooLarge,
            };
        if !is_allowed {
            self.count_refusal(error);
            self.refuse_any(slot, request, error, &text)?;
        }
        Ok(is_allowed)
    }

    pub(super) fn refuse_any(
        &mut self,
        slot: Slot,
        request: &Request<'_>,
        error: RouterError,
        text: &str,
    ) -> Result<(), Violation> {
        let Request { verb, id, ref options, .. } = *request;
        if verb == Verb::Call {
            return self.refuse_call(slot, (id, is_set(options, "progress")), error, text);
        }
        let is_answered = verb != Verb::Publish || is_set(options, "acknowledge");
        self.refuse_request(slot, (verb.code(), id), is_answered, error, text)
    }
}
