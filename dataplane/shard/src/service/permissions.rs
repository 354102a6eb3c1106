//! Permissions of publishers, callers, subscribers and callees.

use crate::conn::outbound::Outbound;
use crate::feed::RealmPolicy;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::rules::is_set;
use base::ids::{Match, RouteKind};
use codec::wamp::message::code;
use codec::wamp::{Dict, OwnedValue};
use identity::Slot;
use model::metrics::Counter;
use model::names::is_name_procedure;
use model::security::{Coverage, Permission};
use router::context::{Request, RouterError, Violation};
use router::dealer::calls::CallState;
use router::error::{Refused, refuse};
use router::meta::procedures::Arguments;
use router::rights::forbidden;

impl<F: Frontends> Sessions<F> {
    /// Puts the permissions of a realm in force. The realm itself may come later.
    pub(crate) fn take_policy(&mut self, policy: &RealmPolicy) {
        self.rotations.follow(policy);
        let routes = &mut self.router.cx.routes;
        let index = routes.realm_of(policy.realm);
        let realm = &mut routes.realms[index];
        realm.needs_login = policy.needs_login;
        if std::mem::replace(&mut realm.limits, policy.limits) != policy.limits {
            realm.rules.renew();
            self.limited.recount(self.router.cx.clients.slots.len());
        }
        if realm.rights.are_open() && policy.policy.is_none() {
            return;
        }
        let authorizer = realm.rights.authorizer().cloned();
        realm.rights.set(policy.policy.clone());
        if realm.rights.authorizer() != authorizer.as_ref() {
            self.holds.outdate_realm(index);
        }
        // Each session gets its new rights before its next message.
        realm.rules.renew();
        self.router.broker.recheck_all();
        self.router.dealer.recheck_all();
    }

    /// Whether the session in a slot has to be checked at all.
    #[inline]
    pub(crate) fn is_guarded(&mut self, slot: Slot) -> bool {
        self.session(slot).rights.is_some()
    }

    /// Whether a session may publish to a topic or call a procedure. For the last one that it used, this is a
    /// comparison. For others it is a look-up in the route cache, which the message would need anyway.
    #[inline]
    pub(crate) fn may_use(&mut self, slot: Slot, kind: RouteKind, uri: &str) -> bool {
        let cx = &mut self.router.cx;
        let session = cx.clients.session(slot);
        let (last, noted, permission) = match kind {
            RouteKind::Topic => (&mut session.last_topic, &mut session.may_publish, Permission::Publish),
            RouteKind::Procedure => (&mut session.last_procedure, &mut session.may_call, Permission::Call),
        };
        let cache = &cx.routes.cache;
        if *noted == cache.filling && cache.names(*last, session.realm, kind, uri) {
            return true;
        }
        let Some(rights) = &session.rights else { return true };
        if let Some(at) = cache.find_allowed(session.realm, kind, uri, rights.number) {
            (*last, *noted) = (at, cache.filling);
            return true;
        }
        rights.allows(permission, uri)
    }

    /// Remembers the place in the route cache of a URI that the session may use.
    #[inline]
    pub(crate) fn note_use(&mut self, slot: Slot, kind: RouteKind, uri: &str, at: u32) {
        let cx = &mut self.router.cx;
        let session = cx.clients.session(slot);
        let (last, noted) = match kind {
            RouteKind::Topic => (&mut session.last_topic, &mut session.may_publish),
            RouteKind::Procedure => (&mut session.last_procedure, &mut session.may_call),
        };
        let cache = &mut cx.routes.cache;
        if (*last, *noted) == (at, cache.filling) {
            return;
        }
        let is_known = cache.names(at, session.realm, kind, uri);
        (*last, *noted) = (at, if is_known { cache.filling } else { 0 });
        if let Some(rights) = session.rights.as_ref().filter(|_| is_known) {
            cache.allow(at, rights.number);
        }
    }

    /// Whether a session may publish like this. If not, it has been answered where it wants an answer.
    #[inline]
    pub(super) fn permits_publish(
        &mut self,
        slot: Slot,
        request: u64,
        options: &Dict<'_>,
        topic: &str,
    ) -> bool {
        if !self.may_use(slot, RouteKind::Topic, topic) {
            self.refuse_publish(
                slot,
                request,
                options,
                RouterError::NotAuthorized,
                &forbidden("publish to", topic),
            );
            return false;
        }
        if !options.is_empty()
            && is_set(options, "disclose_me")
            && !self.may_disclose(slot, Permission::DisclosePublisher, topic)
        {
            let (error, text) = undisclosed(topic);
            self.refuse_publish(slot, request, options, error, &text);
            return false;
        }
        true
    }

    #[cold]
    fn refuse_publish(
        &mut self,
        slot: Slot,
        request: u64,
        options: &Dict<'_>,
        error: RouterError,
        text: &str,
    ) {
        self.count(Counter::ForbiddenPublishes);
        if is_set(options, "acknowledge") {
            self.router.cx.clients.error(
                &mut self.router.cx.env,
                slot,
                code::PUBLISH,
                request,
                error.uri(),
                text,
            );
        }
    }

    /// Whether a session may call a procedure like this. If not, the call has been answered.
    ///
    /// # Errors
    /// The client breaks the protocol.
    #[inline]
    pub(super) fn permits_call(
        &mut self,
        slot: Slot,
        request: u64,
        options: &Dict<'_>,
        procedure: &str,
    ) -> Result<bool, Violation> {
        // The router checks calls of its own procedures when it has read their arguments.
        if !self.may_use(slot, RouteKind::Procedure, procedure)
            && (!procedure.starts_with("wamp.") || is_name_procedure(procedure))
        {
            return self.refuse_forbidden_call(
                slot,
                request,
                options,
                RouterError::NotAuthorized,
                &forbidden("call", procedure),
            );
        }
        if !options.is_empty()
            && is_set(options, "disclose_me")
            && !self.may_disclose(slot, Permission::DiscloseCaller, procedure)
        {
            let (error, text) = undisclosed(procedure);
            return self.refuse_forbidden_call(slot, request, options, error, &text);
        }
        Ok(true)
    }

    #[cold]
    fn refuse_forbidden_call(
        &mut self,
        slot: Slot,
        request: u64,
        options: &Dict<'_>,
        error: RouterError,
        text: &str,
    ) -> Result<bool, Violation> {
        if self.router.dealer.state_of(slot, request) != CallState::Unfinished {
            self.count(Counter::ForbiddenCalls);
        }
        self.refuse_call(slot, (request, is_set(options, "progress")), error, text)?;
        Ok(false)
    }

    #[cold]
    fn may_disclose(&mut self, slot: Slot, permission: Permission, uri: &str) -> bool {
        let rights = &self.session(slot).rights;
        rights.as_ref().is_none_or(|rights| rights.allows(permission, uri))
    }

    /// Checks a call of one of the router's procedures. Each session may ask about itself.
    ///
    /// # Errors
    /// The session may not call it.
    pub(super) fn permit_router_call(
        &mut self,
        slot: Slot,
        procedure: &str,
        given: &Arguments,
    ) -> Result<(), Refused> {
        let session = self.session(slot);
        let Some(rights) = &session.rights else { return Ok(()) };
        let is_about_itself = procedure == "wamp.session.get"
            && given.at(0).and_then(OwnedValue::as_whole) == Some(session.id)
            && !rights.denies(Permission::Call, procedure);
        if is_about_itself || rights.allows(Permission::Call, procedure) {
            return Ok(());
        }
        self.count(Counter::ForbiddenCalls);
        refuse(RouterError::NotAuthorized, forbidden("call", procedure))
    }

    /// Gives a session the rights that follow from its identity, whose groups have changed. They hold at
    /// once; what the session may not hold any more is revoked in slices.
    pub(super) fn groups_changed(&mut self, slot: Slot) {
        let cx = &mut self.router.cx;
        let session = cx.clients.session(slot);
        let rights = cx.routes.realms[session.realm].rights.of(&session.identity);
        session.set_rights(rights);
        self.router.broker.recheck(slot);
        self.router.dealer.recheck(slot);
    }

    /// Drops events that were kept for a detached session and that it may not get any more.
    pub(crate) fn drop_forbidden_events(&mut self, slot: Slot, kept: &mut Outbound) {
        let (cx, broker) = (&mut self.router.cx, &self.router.broker);
        let conn = cx.clients.at(slot);
        let form = (conn.framing, conn.serializer);
        let realm = cx.clients.session(slot).realm;
        if cx.routes.realms[realm].rights.are_open() {
            return;
        }
        kept.retain_events(form, |subscription, topic| broker.may_get_kept(cx, slot, subscription, topic));
    }

    /// Whether a session may subscribe or register. If not, it has been answered. If a denial cuts into a
    /// subscription, its events are checked one by one, but a registration must be allowed as a whole.
    pub(crate) fn permits_holding(
        &mut self,
        slot: Slot,
        request: u64,
        kind: RouteKind,
        (policy, uri): (Match, &str),
    ) -> bool {
        let cx = &mut self.router.cx;
        let realm = cx.clients.session(slot).realm;
        let (permission, least, action) = match kind {
            RouteKind::Topic => (Permission::Subscribe, Coverage::Part, "subscribe to"),
            RouteKind::Procedure => (Permission::Register, Coverage::Whole, "register"),
        };
        let coverage = cx.coverage(slot, realm, permission, (policy, uri));
        if coverage == Coverage::Whole || coverage == least {
            return true;
        }
        let (what, counter) = match kind {
            RouteKind::Topic => (Request::Subscribe, Counter::ForbiddenSubscribes),
            RouteKind::Procedure => (Request::Register, Counter::ForbiddenRegisters),
        };
        cx.env.metrics.count(counter);
        cx.refuse(slot, what, request, RouterError::NotAuthorized, &forbidden(action, uri));
        false
    }
}

fn undisclosed(uri: &str) -> Refused {
    (RouterError::DisclosureRefused, forbidden("disclose itself to", uri))
}

#[cfg(test)]
mod tests;
