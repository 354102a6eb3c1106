//! Meta events, published by the shard where a change happens to every shard and node with a subscriber.
//!
//! Clients cannot publish to the router's topics. Without subscribers, an event costs one route look-up.
//! [`super::changes`] decides when to publish `on_create` and `on_delete`.

use crate::context::{About, Clients, Gone};
use crate::dispatch::Router;
use crate::meta::Meta;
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
    /// Publishes `on_join` for a session that was just welcomed.
    pub fn joined(&mut self, router: &mut Router<impl SessionTable>, slot: Slot) {
        let topic = "wamp.session.on_join";
        let realm = router.cx.clients.joined(slot).realm;
        if router.cx.routes.subscribed_router_topic(realm, topic).is_none() {
            return;
        }
        let details = router.cx.clients.describe(slot).into();
        announce(router, slot, realm, topic, vec![details]);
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
        let mut args = vec![session.into()];
        if !router.cx.routes.realms[realm].rules.has_crossbar_events() {
            args.extend([identity.shown_authid(), &*identity.authrole].map(OwnedValue::from));
        }
        announce(router, slot, realm, topic, args);
    }
}

/// Publishes to a topic of the router, for sessions that may use the meta API.
fn announce(
    router: &mut Router<impl Clients>,
    slot: Slot,
    realm: RealmIndex,
    topic: &str,
    args: Vec<OwnedValue>,
) {
    if let Some(extra) = router.cx.routes.realms[realm].rules.audience_of(topic) {
        router.broker.announce(&mut router.cx, slot, (realm, topic), &extra, args, None);
    }
}

/// Publishes an event whose arguments are a session and `route`, which is the id or the details of its route.
pub(super) fn publish_holder(
    router: &mut Router<impl Clients>,
    holder: &Gone,
    topic: &str,
    route: OwnedValue,
) {
    let Gone { about: About { kind, realm, ref uri, .. }, session, slot } = *holder;
    let named = (if kind == RouteKind::Topic { "topic" } else { "procedure" }, &**uri);
    let rules = &router.cx.routes.realms[realm].rules;
    if let Some(extra) = rules.audience_of(topic) {
        let (args, named) = (vec![session.into(), route], (!rules.has_crossbar_events()).then_some(named));
        router.broker.announce(&mut router.cx, slot, (realm, topic), &extra, args, named);
    }
}
