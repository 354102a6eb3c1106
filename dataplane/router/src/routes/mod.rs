//! Routes: which sessions of this shard, other shards and other nodes want an event or take a call.
//!
//! ```text
//! (realm, URI) ─▶ cache ─ miss ─▶ resolve: this shard's routes, provisional routes, overlay, snapshot
//! ```

pub(crate) mod cache;
pub(crate) mod changes;
pub mod groups;
pub(crate) mod ids;
pub mod overlay;
pub mod persistent;
pub(crate) mod precedence;
pub(crate) mod provisional;
pub mod realm;
pub(crate) mod released;
pub mod resolve;
pub mod series;
pub mod spread;

use crate::env::ShardEnv;
use crate::env::nodes::NodeSet;
use crate::routes::changes::Changes;
use crate::values::RealmIndex;
use base::ids::{Match, RealmId, RouteKind, ShardId, ShardSet, route_id};
use base::uri::{UriRule, is_reserved, is_system, is_valid};
use cache::Cache;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use model::coordination::TOPICS;
use model::metrics::Counter;
use persistent::Interests;
use provisional::Sweeper;
use realm::Realm;
use released::{PRESENCE, TopicRoute};
use resolve::{
    Callee, Folded, Resolved, Sharer, elsewhere, for_each_remote, resolve_procedure, resolve_topic,
};

/// The cache has routes to the router's own topics under another realm, since clients cannot publish to them.
const fn router_topics(realm: RealmIndex) -> RealmIndex {
    RealmIndex(realm.0 | 1 << 31)
}

/// Meta event topics for the first holder of a subscription or registration, and for each holder.
pub(crate) const fn creation_topics(kind: RouteKind) -> [&'static str; 2] {
    match kind {
        RouteKind::Topic => ["wamp.subscription.on_create", "wamp.subscription.on_subscribe"],
        RouteKind::Procedure => ["wamp.registration.on_create", "wamp.registration.on_register"],
    }
}

/// Meta event topics for each holder that gives it up, and for the last one.
pub const fn endings(kind: RouteKind) -> [&'static str; 2] {
    match kind {
        RouteKind::Topic => ["wamp.subscription.on_unsubscribe", "wamp.subscription.on_delete"],
        RouteKind::Procedure => ["wamp.registration.on_unregister", "wamp.registration.on_delete"],
    }
}

#[derive(Debug)]
pub struct Routes {
    me: ShardId,
    shards: usize,
    pub realms: Vec<Realm>,
    index: HashMap<RealmId, RealmIndex, RandomState>,
    /// The routes of the snapshot in use.
    pub folded: Folded,
    pub changes: Changes,
    /// Increases with each change that may affect cached routes of all realms.
    pub generation: u64,
    pub cache: Cache,
    pub interests: Interests,
    sweeper: Sweeper,
}

impl Routes {
    pub fn new(env: &ShardEnv) -> Self {
        Self {
            me: env.me,
            shards: env.config.shards,
            realms: Vec::new(),
            index: HashMap::with_hasher(env.hasher.clone()),
            folded: Folded::default(),
            changes: Changes::default(),
            generation: 0,
            interests: Interests::default(),
            sweeper: Sweeper::default(),
            cache: Cache::new(env.hasher.clone()),
        }
    }

    /// The index of a realm, which never changes.
    #[inline]
    pub fn find(&self, id: RealmId) -> Option<RealmIndex> {
        self.index.get(&id).copied()
    }

    /// The index of a realm. Adds the realm if another shard knows it before its snapshot arrives here.
    pub fn realm_of(&mut self, id: RealmId) -> RealmIndex {
        if let Some(index) = self.index.get(&id) {
            return *index;
        }
        let index = RealmIndex(self.realms.len() as u32);
        self.realms.push(Realm::new(id));
        self.index.insert(id, index);
        index
    }

    /// The index of the `nth` realm, for work that goes through all realms in slices.
    pub fn nth(&self, nth: usize) -> Option<RealmIndex> {
        (nth < self.realms.len()).then_some(RealmIndex(nth as u32))
    }

    /// The home shard of a route, which manages its registrations or stores its events.
    pub(crate) fn home(&self, realm: RealmIndex, kind: RouteKind, policy: Match, uri: &str) -> ShardId {
        let id = route_id(self.realms[realm].id, kind, policy, uri);
        ShardId((id % self.shards as u64) as u8)
    }

    pub fn uri_rule(&self, realm: RealmIndex) -> UriRule {
        let settings = self.realms[realm].settings.as_ref();
        settings.map_or_else(Default::default, |settings| settings.uri_rule)
    }

    /// The version that a cached route must have. It is the sum of two numbers that only grow.
    #[inline]
    pub fn version(&self, realm: RealmIndex) -> u64 {
        self.realms[realm].version + self.generation
    }

    /// Invalidates cached routes after another shard or node has changed a route.
    pub fn changed(&mut self, realm: RealmIndex, kind: RouteKind, policy: Match, uri: &str) {
        match policy {
            Match::Exact => {
                self.cache.forget(realm, kind, uri);
                self.follow_member(realm, uri);
                if is_reserved(uri) {
                    self.cache.forget(router_topics(realm), kind, uri);
                }
            }
            Match::Prefix | Match::Wildcard => _ = self.changing(realm),
        }
    }

    /// Whether another shard or a live node is known to have this route.
    pub(crate) fn is_elsewhere(&self, realm: RealmIndex, route: (RouteKind, Match, &str)) -> bool {
        let found = elsewhere(&self.realms[realm], &self.folded, route);
        !found.nodes.is_empty() || !found.shards.without(self.me).is_empty()
    }

    /// The cached route of a topic, or `None` if sessions cannot publish to it.
    #[inline]
    pub fn topic(&mut self, env: &mut ShardEnv, realm: RealmIndex, topic: &str) -> Option<usize> {
        self.find_or_resolve(env, (realm, RouteKind::Topic, topic), resolve_topic)
    }

    /// Like [`Routes::topic`], but checks the index `guess` first.
    #[inline(always)]
    pub fn topic_near(
        &mut self,
        env: &mut ShardEnv,
        realm: RealmIndex,
        topic: &str,
        guess: &mut u32,
    ) -> Option<usize> {
        if self.cache.is_at(*guess, realm, RouteKind::Topic, topic, self.version(realm)) {
            env.metrics.count(Counter::RouteCacheHits);
        } else {
            *guess = self.topic(env, realm, topic)? as u32;
        }
        Some(*guess as usize)
    }

    /// Like [`Routes::topic_near`], but includes the router's own topics.
    #[inline(always)]
    pub(crate) fn any_topic(
        &mut self,
        env: &mut ShardEnv,
        realm: RealmIndex,
        topic: &str,
        guess: &mut u32,
    ) -> Option<usize> {
        let found = self.topic_near(env, realm, topic, guess);
        found.or_else(|| is_reserved(topic).then(|| self.router_topic(realm, topic)))
    }

    /// The cached route of one of the router's own topics.
    fn router_topic(&mut self, realm: RealmIndex, topic: &str) -> usize {
        let (key, version) = (router_topics(realm), self.version(realm));
        if let Some(at) = self.cache.find(key, RouteKind::Topic, topic, version) {
            return at;
        }
        let resolved = resolve_topic(&self.realms[realm], &self.folded, self.me, topic);
        self.cache.put(key, RouteKind::Topic, topic, version, resolved)
    }

    /// The cached route of one of the router's own topics, if it has subscribers.
    pub(crate) fn subscribed_router_topic(&mut self, realm: RealmIndex, topic: &str) -> Option<usize> {
        let at = self.router_topic(realm, topic);
        let Resolved { topics, shards, nodes, .. } = self.cache.at(at);
        (!topics.is_empty() || !shards.is_empty() || !nodes.is_empty()).then_some(at)
    }

    /// Whether one of these [`creation_topics`] or [`endings`] has subscribers.
    pub(crate) fn is_any_heard(&mut self, realm: RealmIndex, topics: [&str; 2]) -> bool {
        topics.into_iter().any(|topic| self.subscribed_router_topic(realm, topic).is_some())
    }

    /// The other live nodes with members of a group of sessions.
    pub(crate) fn nodes_of_group(&self, realm: RealmIndex, group: &str) -> NodeSet {
        let (policy, uri) = TopicRoute::Group(group).encode();
        elsewhere(&self.realms[realm], &self.folded, (RouteKind::Topic, policy, &uri)).nodes
    }

    /// The other shards and live nodes with subscribers to presence events.
    pub(crate) fn presence_watchers(&self, realm: RealmIndex) -> (ShardSet, NodeSet) {
        let found = elsewhere(&self.realms[realm], &self.folded, (RouteKind::Topic, Match::Exact, PRESENCE));
        (found.shards.without(self.me), found.nodes)
    }

    /// The other live nodes with exactly this registration.
    pub(crate) fn holders(&self, realm: RealmIndex, policy: Match, uri: &str) -> NodeSet {
        elsewhere(&self.realms[realm], &self.folded, (RouteKind::Procedure, policy, uri)).nodes
    }

    /// Those of [`Routes::holders`] whose callees share it, by ascending node.
    pub(crate) fn sharers(&self, realm: RealmIndex, policy: Match, uri: &str) -> Vec<Sharer> {
        resolve::sharers(&self.realms[realm], &self.folded, policy, uri)
    }

    /// The node keys of a subscription on other shards and live nodes, some of them twice.
    pub(crate) fn node_keys(&self, realm: RealmIndex, subscription: u64) -> Vec<u64> {
        let (mut keys, (_, any)) = (Vec::new(), TopicRoute::NodeKey(subscription, u64::MAX).encode());
        for_each_remote(&self.realms[realm], &self.folded, RouteKind::Topic, &any, |_, pattern, from| {
            let nodes = from.nodes.intersection(self.folded.live);
            if let Some(TopicRoute::NodeKey(_, key)) = TopicRoute::decode(pattern)
                && (!from.shards.without(self.me).is_empty() || !nodes.is_empty())
            {
                keys.push(key);
            }
        });
        keys
    }

    /// A realm whose local topics or procedures are about to change, which invalidates its cached routes.
    pub(crate) fn changing(&mut self, realm: RealmIndex) -> &mut Realm {
        let realm = &mut self.realms[realm];
        realm.version += 1;
        realm
    }

    /// The callee of a procedure and the index of its cached route, or `None` if the URI is invalid.
    #[inline]
    pub fn callee(
        &mut self,
        env: &mut ShardEnv,
        realm: RealmIndex,
        procedure: &str,
    ) -> Option<(Callee, usize)> {
        let at = self.find_or_resolve(env, (realm, RouteKind::Procedure, procedure), resolve_procedure)?;
        Some((self.cache.get(at).callee, at))
    }

    /// Like [`Routes::callee`], but checks the index `guess` first.
    #[inline]
    pub(crate) fn callee_near(
        &mut self,
        env: &mut ShardEnv,
        realm: RealmIndex,
        uri: &str,
        guess: &mut u32,
    ) -> Option<Callee> {
        if self.cache.is_at(*guess, realm, RouteKind::Procedure, uri, self.version(realm)) {
            env.metrics.count(Counter::RouteCacheHits);
            return Some(self.cache.get(*guess as usize).callee);
        }
        let (callee, at) = self.callee(env, realm, uri)?;
        *guess = at as u32;
        Some(callee)
    }

    /// The other nodes whose callees share a procedure, and the number of earlier requests for them.
    pub(crate) fn sharers_of(
        &mut self,
        env: &mut ShardEnv,
        realm: RealmIndex,
        procedure: &str,
    ) -> (Vec<Sharer>, u32) {
        let Some((_, at)) = self.callee(env, realm, procedure) else { return (Vec::new(), 0) };
        let resolved = self.cache.get(at);
        resolved.turn = resolved.turn.wrapping_add(1);
        (resolved.sharers.clone(), resolved.turn)
    }

    #[inline]
    fn find_or_resolve(
        &mut self,
        env: &mut ShardEnv,
        (realm, kind, uri): (RealmIndex, RouteKind, &str),
        resolve: fn(&Realm, &Folded, ShardId, &str) -> Resolved,
    ) -> Option<usize> {
        let version = self.version(realm);
        if let Some(at) = self.cache.find(realm, kind, uri, version) {
            env.metrics.count(Counter::RouteCacheHits);
            return Some(at);
        }
        self.resolve_anew(env, (realm, kind, uri), resolve)
    }

    #[inline(never)]
    fn resolve_anew(
        &mut self,
        env: &mut ShardEnv,
        (realm, kind, uri): (RealmIndex, RouteKind, &str),
        resolve: fn(&Realm, &Folded, ShardId, &str) -> Resolved,
    ) -> Option<usize> {
        // Only the router publishes to its own topics.
        if kind == RouteKind::Topic && (is_reserved(uri) || is_system(uri) || TOPICS.contains(&uri))
            || !is_valid(uri, self.uri_rule(realm))
        {
            return None;
        }
        env.metrics.count(Counter::RouteCacheMisses);
        let resolved = resolve(&self.realms[realm], &self.folded, self.me, uri);
        self.cache.fit(self.folded.len());
        Some(self.cache.put(realm, kind, uri, self.version(realm), resolved))
    }
}
