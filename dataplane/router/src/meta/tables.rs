//! This shard's subscriptions and registrations, in one form for both.

use crate::broker::Topic;
use crate::dealer::Procedure;
use crate::dispatch::Router;
use crate::meta::query::RouteInfo;
use crate::values::RealmIndex;
use base::ids::{Match, RouteKind};
use identity::Slot;

/// A topic with its subscribers, or the registration of one callee.
pub(super) struct LocalRoute<'a> {
    pub policy: Match,
    pub uri: &'a str,
    created_ms: u64,
    /// Invocation policy; empty for a topic.
    pub invoke: &'static str,
    pub holders: &'a [Slot],
    /// An MQTT client is among the holders.
    pub is_mqtt: bool,
}

impl<'a> LocalRoute<'a> {
    pub fn of_topic(topic: &'a Topic) -> Self {
        let Topic { policy, created_ms, .. } = *topic;
        let (holders, is_mqtt) = (&topic.subscribers, topic.has_options());
        Self { policy, uri: &topic.uri, created_ms, invoke: "", holders, is_mqtt }
    }

    fn of_procedure(held: &'a Procedure) -> Self {
        let (invoke, holders) = (held.options.wish.invoke.name(), std::slice::from_ref(&held.callee));
        let (policy, created_ms) = (held.key.policy, held.created_ms);
        Self { policy, uri: &held.key.uri, created_ms, invoke, holders, is_mqtt: false }
    }

    pub fn info(&self) -> RouteInfo {
        let Self { policy, uri, created_ms, invoke, .. } = *self;
        RouteInfo { policy, uri: uri.to_owned(), created_ms, invoke: invoke.to_owned() }
    }
}

impl<C> Router<C> {
    /// The route at an index of the broker's or the dealer's table, if it belongs to this realm.
    pub(super) fn route_at(&self, kind: RouteKind, realm: RealmIndex, index: u32) -> Option<LocalRoute<'_>> {
        match kind {
            RouteKind::Topic => self.broker.listed(realm, index).map(LocalRoute::of_topic),
            RouteKind::Procedure => self.dealer.listed(realm, index).map(LocalRoute::of_procedure),
        }
    }

    pub(super) fn routes_of(&self, kind: RouteKind, realm: RealmIndex, id: u64) -> Vec<LocalRoute<'_>> {
        match kind {
            RouteKind::Topic => Vec::from_iter(self.broker.of_id(realm, id).map(LocalRoute::of_topic)),
            RouteKind::Procedure => self.dealer.of_id(realm, id).map(LocalRoute::of_procedure).collect(),
        }
    }

    pub(super) fn is_holder(&self, kind: RouteKind, slot: Slot, id: u64) -> bool {
        match kind {
            RouteKind::Topic => self.broker.is_subscribed(slot, id),
            RouteKind::Procedure => self.dealer.is_callee(slot, id),
        }
    }
}
