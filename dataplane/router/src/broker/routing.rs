//! Tells the other shards, the other nodes and the control plane which topics this shard wants.

use crate::broker::Broker;
use crate::context::{Clients, Context};
use crate::routes::Routes;
use crate::routes::released::TopicRoute;
use crate::routes::spread;
use crate::values::RealmIndex;
use base::ids::RouteKind;
use model::uplink::Claim;

/// Shards and nodes acknowledge the route with `token`.
pub(super) fn announce(cx: &mut Context<impl Clients>, realm: RealmIndex, route: TopicRoute<'_>, token: u64) {
    let (realm, kind, (policy, uri)) = (cx.routes.realms[realm].id, RouteKind::Topic, route.encode());
    let claim = Claim::Routed { realm, kind, policy, uri: uri.clone() };
    spread::announce(&mut cx.env, &mut cx.relay, claim, (realm, kind, policy, &uri), token);
}

pub(super) fn withdraw(cx: &mut Context<impl Clients>, realm: RealmIndex, route: TopicRoute<'_>) {
    let (realm, (policy, uri)) = (cx.routes.realms[realm].id, route.encode());
    spread::withdraw_confirmed(&mut cx.env, &mut cx.relay, (realm, RouteKind::Topic, policy, &uri), None);
}

impl Broker {
    /// All indexes of topics are below this number.
    pub(crate) fn topics_len(&self) -> usize {
        self.table.topics.capacity()
    }

    /// The claims for the topic at an index, if there is one.
    pub(crate) fn topic_claims(&self, routes: &Routes, index: usize) -> Vec<Claim> {
        let Some(topic) = self.table.topics.get(index) else { return Vec::new() };
        let entry = self.shared.entry(index as u32, topic);
        let own = entry.map_or(TopicRoute::Subscription(topic.policy, &topic.uri), TopicRoute::Member);
        let keys = topic.keys.announced().map(|key| TopicRoute::NodeKey(topic.id, key));
        let (realm, kind) = (routes.realms[topic.realm].id, RouteKind::Topic);
        let presence = topic.watches_presence().then_some(TopicRoute::Presence);
        let all = [own].into_iter().chain(keys).chain(presence).map(TopicRoute::encode);
        all.map(|(policy, uri)| Claim::Routed { realm, kind, policy, uri }).collect()
    }
}
