//! Meta events, published by the shard where a change happens to every shard and node with a subscriber.
//!
//! Clients cannot publish to the router's topics. Without subscribers, an event costs one route look-up.
//! [`super::changes`] decides when to publish `on_create` and `on_delete`.

use crate::context::{About, Gone};
use crate::dispatch::Router;
use crate::meta::Meta;
use crate::meta::procedures::route_details;
use crate::meta::query::RouteInfo;
use crate::routes::creation_topics;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::RouteKind;
use codec::wamp::OwnedValue;
use identity::{Identity, Slot};

/// Identifies a subscription or registration, whoever holds it: kind, realm, id.
pub(super) type Key = (RouteKind, RealmIndex, u64);

impl About {
    pub(super) const fn key(&self) -> Key {
        (self.kind, self.realm, self.id)
    }
}

impl Meta {
    /// Publishes to a topic of the router, for sessions that may use the meta API.
    fn announce(
        &mut self,
        router: &mut Router<impl SessionTable>,
        slot: Slot,
        realm: RealmIndex,
        topic: &str,
        args: Vec<OwnedValue>,
        named: Option<(&str, &str)>,
    ) {
        if let Some(extra) = router.cx.routes.realms[realm].rules.audience_of(topic) {
            router.broker.announce(&mut router.cx, slot, (realm, topic), &extra, args, named);
        }
    }

    /// Publishes `on_join` for a session that was just welcomed.
    pub fn joined(&mut self, router: &mut Router<impl SessionTable>, slot: Slot) {
        let topic = "wamp.session.on_join";
        let realm = router.cx.clients.joined(slot).realm;
        if router.cx.routes.subscribed_router_topic(realm, topic).is_none() {
            return;
        }
        let details = router.cx.clients.describe(slot).into();
        self.announce(router, slot, realm, topic, vec![details], None);
    }

    /// Publishes `on_leave` for a session that ends, before it loses its subscriptions and registrations.
    pub fn left(
        &mut self,
        router: &mut Router<impl SessionTable>,
        slot: Slot,
        (session, realm): (u64, RealmIndex),
        identity: &Identity,
    ) {
        let topic = "wamp.session.on_leave";
        if router.cx.routes.subscribed_router_topic(realm, topic).is_none() {
            return;
        }
        let args = vec![session.into(), (*identity.authid).into(), (*identity.authrole).into()];
        self.announce(router, slot, realm, topic, args, None);
    }

    /// Publishes that a session is the first holder since `created`: the time, and the invocation policy.
    pub(super) fn publish_first(
        &mut self,
        router: &mut Router<impl SessionTable>,
        held: &Gone,
        created: (u64, &'static str),
    ) {
        let Gone { about, session, slot } = held;
        let (policy, uri, invoke) = (about.policy, about.uri.to_string(), created.1.to_owned());
        let details =
            route_details(about.kind, about.id, &RouteInfo { policy, uri, created_ms: created.0, invoke });
        let (args, named) = (vec![(*session).into(), details], Some((key(about.kind), &*about.uri)));
        self.announce(router, *slot, about.realm, creation_topics(about.kind)[0], args, named);
    }

    /// Publishes to `topic` that a session holds a subscription or registration, or no longer does.
    pub(super) fn publish_holder(
        &mut self,
        router: &mut Router<impl SessionTable>,
        holder: &Gone,
        topic: &str,
    ) {
        let Gone { about, session, slot } = holder;
        let args = vec![(*session).into(), about.id.into()];
        self.announce(router, *slot, about.realm, topic, args, Some((key(about.kind), &*about.uri)));
    }
}

const fn key(kind: RouteKind) -> &'static str {
    match kind {
        RouteKind::Topic => "topic",
        RouteKind::Procedure => "procedure",
    }
}
