//! Applies the rules of realms and roles to incoming messages.

use crate::service::frontends::Frontends;
use crate::service::observing::SAMPLED;
use crate::service::{Sessions, observing};
use crate::session::Session;
use crate::session::request::{Request, Verb};
use base::ids::RouteKind;
use identity::Slot;
use model::metrics::Counter;
use model::rules::{Bound, Bounds};
use router::Router;
use router::context::Violation;
use router::dealer::calls::{CallState, repeated_call};
use router::error::{Refused, RouterError};
use router::mesh::CancelMode;
use router::rules::SessionRules;
use router::values::RealmIndex;
use std::rc::Rc;

/// Flipped in [`Session::unrestricted_at`] if only rate limits restrict the session. So they add no
/// comparison to the messages of other sessions, and whatever resets that field ends this state too.
const METERED: u32 = 1 << 31;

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

    /// Whether a session that [needs checks](Self::needs_check) needs only those of rate limits.
    #[inline]
    pub(crate) fn is_metered(&mut self, slot: Slot) -> bool {
        let Session { realm, unrestricted_at, .. } = *self.session(slot);
        unrestricted_at != 0 && unrestricted_at ^ METERED == self.router.cx.routes.realms[realm].rules.version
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
        self.router.cx.clients.renew_rights(slot, &mut self.router.cx.routes.realms[realm].rights);
        self.conn(slot).follow_features();
        self.set_abilities(slot);
        self.count_session(slot, realm, &identity);
        self.restrict_if_screened(slot);
    }

    /// Takes a session off the quick path if each of its requests must be counted, authorised or traced.
    pub(super) fn restrict_if_screened(&mut self, slot: Slot) {
        let is_asked = self.router.cx.clients.session(slot).approvals().is_some();
        let is_traced = self.meta.traces.screens(self.router.cx.clients.session(slot).id);
        let waits = self.holds.is_busy(slot) || self.router.cx.clients.pipelines.has(slot);
        let realm = self.session(slot).realm;
        let (has_rates, is_sampled) = (self.rates(realm) != [0; 3], observing::is_sampled(self, slot));
        let session = self.session(slot);
        if is_asked || is_traced || waits {
            session.unrestricted_at = 0;
        } else if (has_rates || is_sampled) && session.unrestricted_at != 0 {
            session.unrestricted_at = session.rules_at ^ if is_sampled { SAMPLED } else { METERED };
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
    pub(super) fn refuse(
        &mut self,
        slot: Slot,
        request: &Request<'_>,
        refusal: Refused,
    ) -> Result<(), Violation> {
        observing::count_refused(self, slot, (request.verb, request.uri), request.payload.bytes_len());
        if request.verb == Verb::Call {
            return self.refuse_call(slot, (request.id, request.has_more_parts()), refusal);
        }
        self.in_sequence(slot, request.verb, request.id)?;
        self.send_refusal(slot, *request, refusal);
        Ok(())
    }

    #[cold]
    pub(super) fn send_refusal(&mut self, slot: Slot, request: Request<'_>, (error, text): Refused) {
        if request.wants_answer() {
            self.router.cx.refuse(slot, request.verb, request.id, error, &text);
        }
    }

    /// Refuses a new call, or ends the call that it continues. `more`: further parts follow.
    #[cold]
    pub(crate) fn refuse_call(
        &mut self,
        slot: Slot,
        (request, more): (u64, bool),
        (error, text): Refused,
    ) -> Result<(), Violation> {
        let state = self.router.dealer.state_of(slot, request);
        if state == CallState::New {
            self.in_sequence(slot, Verb::Call, request)?;
        }
        let Router { cx, dealer, .. } = &mut self.router;
        match state {
            // The dealer has to drop the other parts.
            CallState::New if more => dealer.refuse_new_call(cx, slot, (request, more), error, &text),
            CallState::New => {
                cx.env.metrics.count(Counter::CallsFailed);
                cx.refuse(slot, Verb::Call, request, error, &text);
            }
            CallState::InParts => {
                dealer.give_up_call(cx, slot, request, CancelMode::KillNoWait, error, &text)
            }
            // Its caller has an error already.
            CallState::Unfinished => dealer.drop_continuation(slot, request, more),
            CallState::Whole => return Err(repeated_call(request)),
        }
        Ok(())
    }

    /// Counts a refusal by the rules of a session.
    pub(crate) fn count_refusal(&mut self, error: RouterError) {
        self.count(match error {
            RouterError::PayloadTooLarge | RouterError::InvalidUri => Counter::LimitReached,
            _ => Counter::FeaturesRefused,
        });
    }

    /// Whether the session's rules allow a request. If not, it has been answered where possible.
    #[cold]
    pub(super) fn allows(&mut self, slot: Slot, request: &Request<'_>) -> Result<bool, Violation> {
        self.renew_rules(slot);
        let Request { verb, id, uri, payload, .. } = *request;
        let rules = &self.session(slot).rules;
        // Patterns that also match other topics are accepted, but bring no events of a closed API.
        let closed = if verb == Verb::Subscribe { rules.api_refusal(uri, RouteKind::Topic) } else { None };
        let Some((error, text)) = closed.or_else(|| rules.refusal(request.features(), uri, *payload)) else {
            return Ok(true);
        };
        let is_allowed = verb == Verb::Call
            && match self.router.dealer.state_of(slot, id) {
                CallState::New => false,
                CallState::Unfinished => true,
                // A further part of an accepted call ends the call only if it is too long.
                CallState::InParts | CallState::Whole => error != RouterError::PayloadTooLarge,
            };
        if !is_allowed {
            self.count_refusal(error);
            self.refuse(slot, request, (error, text))?;
        }
        Ok(is_allowed)
    }
}
