//! Permissions of publishers, callers, subscribers and callees.

use crate::conn::outbound::Outbound;
use crate::feed::RealmPolicy;
use crate::service::frontends::Frontends;
use crate::service::{Sessions, authorizer};
use crate::session::request::{Request, Verb};
use base::ids::{Match, RouteKind};
use codec::wamp::OwnedValue;
use identity::Slot;
use model::metrics::Counter;
use model::names::is_name_procedure;
use model::security::{Coverage, Permission};
use router::error::{Refused, RouterError, refuse};
use router::meta::procedures::Arguments;
use router::rights::forbidden;
use router::sessions::SessionTable;

impl<F: Frontends> Sessions<F> {
    /// Puts the permissions of a realm in force. The realm itself may come later.
    pub(crate) fn take_policy(&mut self, policy: &RealmPolicy) {
        self.rotations.follow(policy);
        let routes = &mut self.router.cx.routes;
        let index = routes.realm_of(policy.realm);
        let realm = &mut routes.realms[index];
        realm.needs_login = policy.needs_login;
        realm.rules.set_options(&policy.wamp);
        if std::mem::replace(&mut realm.limits, policy.limits) != policy.limits {
            realm.rules.renew();
            self.limited.recount(self.router.cx.clients.slots_len());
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

    /// Checks that a session may publish or call like this.
    #[inline]
    pub(super) fn permit(
        &mut self,
        slot: Slot,
        kind: RouteKind,
        request: &Request<'_>,
    ) -> Result<(), Refused> {
        let uri = request.uri;
        let (action, disclosure) = match kind {
            RouteKind::Topic => ("publish to", Permission::DisclosePublisher),
            RouteKind::Procedure => ("call", Permission::DiscloseCaller),
        };
        // The router checks calls of its own procedures when it has read their arguments.
        let is_checked_later =
            || kind == RouteKind::Procedure && uri.starts_with("wamp.") && !is_name_procedure(uri);
        if !self.may_use(slot, kind, uri) && !is_checked_later() {
            return Err((RouterError::NotAuthorized, forbidden(action, uri)));
        }
        if request.discloses()
            && self.session(slot).rights.as_ref().is_some_and(|it| !it.allows(disclosure, uri))
        {
            return Err((RouterError::DisclosureRefused, forbidden("disclose itself to", uri)));
        }
        Ok(())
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
        let realm = cx.clients.session(slot).realm;
        cx.clients.assign_rights(slot, &mut cx.routes.realms[realm].rights);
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
        let (verb, permission, least) = match kind {
            RouteKind::Topic => (Verb::Subscribe, Permission::Subscribe, Coverage::Wider),
            RouteKind::Procedure => (Verb::Register, Permission::Register, Coverage::Whole),
        };
        if cx.coverage(slot, realm, permission, (policy, uri)) >= least {
            return true;
        }
        let (action, counter) = authorizer::describe(permission);
        cx.env.metrics.count(counter);
        cx.refuse(slot, verb, request, RouterError::NotAuthorized, &forbidden(action, uri));
        false
    }
}

#[cfg(test)]
mod tests;
