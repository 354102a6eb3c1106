//! Resolves URIs to receivers from local tables, overlay and snapshot.
//!
//! ```text
//! (realm, URI) ─▶ cache ─miss─▶ local topics | procedures
//!                               provisional routes, straight from other nodes
//!                               overlay   updates of other shards and nodes since the snapshot
//!                               snapshot  routes from the control plane
//! ```
//! Invariants: this shard's own routes come only from its local tables; an overlay update is ignored only if
//! the snapshot in use covers its claim or change; only live nodes are returned.

use crate::env::nodes::{NodeSet, Nodes, SmallNodeSet};
use crate::routes::groups::GroupId;
use crate::routes::overlay::{Overlay, Source, Sources, Updates};
use crate::routes::precedence::{Precedence, precedence};
use crate::routes::realm::Realm;
use crate::uplink::SharedSnapshot;
use base::ids::{BootEpoch, Match, RealmId, RouteKind, ShardId, ShardSet, route_id};
use base::uri::is_reserved;
use base::uri::matches;
use model::share::Share;
use model::snapshot::RouteView;

/// The routes of the snapshot in use, if it belongs to this process, and the set of live nodes.
#[derive(Debug, Default)]
pub struct Folded {
    snapshot: Option<SharedSnapshot>,
    /// Index in this shard of each node of the snapshot; `None` if there are too many nodes.
    indexes: Vec<Option<u16>>,
    /// Number of the last route change of other nodes that the snapshot covers.
    nodes_folded: u64,
    /// For each node, the number of the change that removed all its routes, or 0.
    ends: Vec<u64>,
    /// For each node, the last change before it got its index from another one, or 0.
    before: Vec<u64>,
    /// Nodes whose routes were removed by a change that the snapshot does not cover.
    ended: NodeSet,
    /// The nodes that requests may be sent to.
    pub live: NodeSet,
    /// Any topic may have a persistent subscriber.
    pub(super) stores_all: bool,
}

impl Folded {
    /// Applies the routes of a newer snapshot. Returns false and changes nothing if they belong to another
    /// process, or lack known claims, as after a restart of the control plane. `changes_before` and
    /// `changes_last` are [`super::changes::Changes::span`].
    pub fn take(
        &mut self,
        snapshot: &SharedSnapshot,
        (epoch, shards): (BootEpoch, usize),
        nodes: &mut Nodes,
        (changes_before, changes_last): (u64, u64),
    ) -> bool {
        let covers = |old: &SharedSnapshot| {
            (0..shards).all(|shard| snapshot.claims_folded(shard) >= old.claims_folded(shard))
        };
        let fits = snapshot.epoch() == epoch && self.snapshot.as_ref().is_none_or(covers);
        if fits {
            self.snapshot = Some(snapshot.clone());
            self.indexes = snapshot.nodes().map(|node| nodes.index(node)).collect();
            for index in nodes.take_reused() {
                self.reuse(index, changes_last);
                // With more nodes than indexes, the snapshot itself may use one twice. The last node has it.
                let last = self.indexes.iter().rposition(|other| *other == Some(index));
                self.forget(index, last);
            }
            self.nodes_folded = changes_before.saturating_add(snapshot.nodes_folded());
            self.find_ended();
        }
        fits
    }

    /// Handles change `seq`: all routes of a node are removed.
    pub fn end(&mut self, node: u16, seq: u64) {
        let at = usize::from(node);
        if self.ends.len() <= at {
            self.ends.resize(at + 1, 0);
        }
        self.ends[at] = self.ends[at].max(seq);
        self.find_ended();
    }

    /// Handles an index that belongs to another node since change `last`.
    pub(crate) fn index_reused(&mut self, index: u16, last: u64) {
        self.reuse(index, last);
        self.forget(index, None);
    }

    fn reuse(&mut self, index: u16, last: u64) {
        let at = usize::from(index);
        if self.before.len() <= at {
            self.before.resize(at + 1, 0);
        }
        self.before[at] = last;
        if let Some(end) = self.ends.get_mut(at) {
            *end = 0;
        }
        self.find_ended();
    }

    /// Removes an index from the snapshot's nodes, except at position `but`.
    fn forget(&mut self, index: u16, but: Option<usize>) {
        for (place, other) in self.indexes.iter_mut().enumerate() {
            if *other == Some(index) && Some(place) != but {
                *other = None;
            }
        }
    }

    fn find_ended(&mut self) {
        self.ended = NodeSet::EMPTY;
        for (node, end) in (0..).zip(&self.ends) {
            if *end > self.nodes_folded {
                self.ended.insert(node);
            }
        }
    }

    pub fn len(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.routes_len())
    }

    /// Whether an update counts because the snapshot does not cover it.
    #[inline]
    pub fn lacks(&self, source: Source, seq: u64) -> bool {
        match source {
            Source::Shard(shard) => {
                seq > self.snapshot.as_ref().map_or(0, |snapshot| snapshot.claims_folded(shard.index()))
            }
            Source::Node(node) => {
                let of = |numbers: &[u64]| numbers.get(usize::from(node)).copied().unwrap_or(0);
                seq > self.nodes_folded && seq > of(&self.ends) && seq > of(&self.before)
            }
        }
    }

    /// Shards and nodes with exactly this route.
    pub(crate) fn exactly(&self, realm: RealmId, kind: RouteKind, policy: Match, uri: &str) -> Sources {
        let route = self.snapshot.as_ref().and_then(|snapshot| snapshot.get(realm, kind, policy, uri));
        route.map_or_else(Sources::default, |route| self.sources(&route))
    }

    /// The exact topic that follows `uri` in the order of bytes.
    pub(crate) fn topic_after(&self, realm: RealmId, uri: &str) -> Option<&str> {
        self.snapshot.as_ref()?.topic_after(realm, uri)
    }

    /// How the callees of each node share exactly this procedure.
    fn shares(&self, realm: RealmId, policy: Match, uri: &str) -> impl Iterator<Item = (u16, Share)> {
        let known = self.snapshot.iter().flat_map(move |snapshot| snapshot.shares(realm, policy, uri));
        known.filter_map(|(node, share)| Some((self.indexes.get(usize::from(node)).copied()??, share)))
    }

    fn sources(&self, route: &RouteView<'_>) -> Sources {
        let mut nodes = NodeSet::EMPTY;
        for index in route.nodes.iter() {
            if let Some(Some(node)) = self.indexes.get(usize::from(index)) {
                nodes.insert(*node);
            }
        }
        Sources { shards: route.shards, nodes: nodes.minus(self.ended) }
    }

    fn for_each_match<'a>(
        &'a self,
        realm: RealmId,
        kind: RouteKind,
        uri: &str,
        mut found: impl FnMut(Match, &'a str, Sources),
    ) {
        if let Some(snapshot) = &self.snapshot {
            snapshot.for_each_match(realm, kind, uri, |route| {
                found(route.policy, route.uri, self.sources(&route));
            });
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Callee {
    /// A callee of this shard, by index of the dealer's procedures.
    Local(u32),
    /// A group whose callee this shard chooses.
    Group(u32),
    Remote(ShardId),
    Node(u16),
    /// One of several nodes whose callees share the procedure.
    Nodes,
    #[default]
    Nobody,
}

impl Callee {
    fn nearness(self) -> u8 {
        match self {
            Self::Local(_) | Self::Group(_) => 3,
            Self::Remote(_) => 2,
            Self::Node(_) | Self::Nodes => 1,
            Self::Nobody => 0,
        }
    }
}

#[derive(Default, Debug)]
pub struct Resolved {
    pub topics: Vec<u32>,
    /// This shard keeps the history of one of them.
    pub(crate) has_history: bool,
    /// Some shard keeps the event in a history, so it needs a stamp.
    pub(crate) needs_stamp: bool,
    /// Some persistent MQTT session wants its messages of QoS 1 and 2 stored.
    pub(crate) has_persistent: bool,
    pub shards: ShardSet,
    /// Other live nodes with subscribers.
    pub nodes: SmallNodeSet,
    /// Number of nodes with subscribers that are down.
    pub(crate) nodes_down: u16,
    /// The id of exact subscriptions to this topic if there are such nodes, else 0.
    pub subscription: u64,
    /// Shared subscriptions, of which one member each gets the event.
    pub groups: Box<[GroupId]>,
    pub callee: Callee,
    /// Other live nodes whose callees share the procedure.
    pub(crate) sharers: Vec<Sharer>,
    /// Counts calls, to choose nodes in turn.
    pub turn: u32,
}

impl Resolved {
    /// Whether an acknowledgement may have to wait for the inbox or for other nodes.
    #[inline]
    pub fn delays_acks(&self) -> bool {
        self.has_persistent || !self.nodes.is_empty() || !self.groups.is_empty()
    }

    pub fn has_receivers(&self) -> bool {
        !self.topics.is_empty()
            || !self.shards.is_empty()
            || !self.nodes.is_empty()
            || self.has_persistent
            || !self.groups.is_empty()
    }
}

/// A node whose callees share a procedure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sharer {
    pub node: u16,
    pub share: Share,
}

/// Finds all receivers of events for `uri`.
pub(crate) fn resolve_topic(realm: &Realm, folded: &Folded, me: ShardId, uri: &str) -> Resolved {
    let mut topics = Vec::new();
    realm.topics.for_each_match(uri, |_, _, topic| topics.push(*topic));
    let (mut shards, mut nodes) = (ShardSet::EMPTY, NodeSet::EMPTY);
    for_each_remote(realm, folded, RouteKind::Topic, uri, |_, _, found| {
        shards = shards.union(found.shards);
        nodes = nodes.union(found.nodes);
    });
    let nodes_down = nodes.minus(folded.live).len() as u16;
    let nodes = nodes.intersection(folded.live);
    let exact = || route_id(realm.id, RouteKind::Topic, Match::Exact, uri);
    let has_history = topics.iter().any(|topic| realm.kept.contains(topic));
    let mut histories = realm.settings.iter().flat_map(|settings| &settings.histories);
    let needs_stamp = histories.any(|history| matches(&history.uri, history.policy, uri));
    let mut has_persistent = folded.stores_all;
    if !realm.persistent.is_empty() {
        realm.persistent.for_each_match(uri, |_, _, _| has_persistent = true);
    }
    Resolved {
        topics,
        has_persistent,
        has_history,
        needs_stamp,
        shards: shards.without(me),
        nodes: SmallNodeSet::new(nodes),
        nodes_down,
        subscription: if nodes.is_empty() { 0 } else { exact() },
        groups: realm.groups.matching(uri),
        ..Resolved::default()
    }
}

/// Calls `found` for each matching route of other shards and nodes, for some of them twice.
pub(super) fn for_each_remote<'a>(
    realm: &'a Realm,
    folded: &'a Folded,
    kind: RouteKind,
    uri: &str,
    mut found: impl FnMut(Match, &'a str, Sources),
) {
    // These are the newest, so they come first: of two nodes with a procedure, the first gets the call.
    realm.provisional.for_each_match(kind, uri, |policy, pattern, nodes| {
        found(policy, pattern, Sources { shards: ShardSet::EMPTY, nodes });
    });
    let overlay = realm.overlay.kind(kind);
    folded.for_each_match(realm.id, kind, uri, |policy, pattern, held| {
        found(policy, pattern, still_wanted(held, overlay.get(policy, pattern), folded));
    });
    overlay.for_each_match(uri, |policy, pattern, updates| {
        found(policy, pattern, updates.sources(folded, true))
    });
}

/// The sources of a snapshot route without those that have removed it since.
fn still_wanted(held: Sources, updates: Option<&Updates>, folded: &Folded) -> Sources {
    let Some(updates) = updates else { return held };
    let gone = updates.sources(folded, false);
    Sources { shards: held.shards.minus(gone.shards), nodes: held.nodes.minus(gone.nodes) }
}

/// Finds the callee for `uri`: exact match, else the longest prefix, else the wildcard whose literal runs are
/// longest from the left (WAMP, advanced profile, "Pattern-based Registrations"). For the same pattern, local
/// callees come before those of other shards, and these before other nodes.
pub(crate) fn resolve_procedure<'a>(
    realm: &'a Realm,
    folded: &'a Folded,
    me: ShardId,
    uri: &str,
) -> Resolved {
    let mut best: Option<(Precedence, Callee, (Match, &'a str))> = None;
    let mut offer = |policy: Match, pattern: &'a str, callee: Callee| {
        // No client's pattern may catch the calls for an absent bridge.
        if policy != Match::Exact && is_reserved(uri) {
            return;
        }
        let offered = (precedence(policy, pattern), callee, (policy, pattern));
        let better = |best: &(Precedence, Callee, _)| {
            offered.0.cmp(&best.0).then(offered.1.nearness().cmp(&best.1.nearness())).is_gt()
        };
        if best.as_ref().is_none_or(better) {
            best = Some(offered);
        }
    };
    realm.procedures.for_each_match(uri, |policy, pattern, callee| offer(policy, pattern, *callee));
    for_each_remote(realm, folded, RouteKind::Procedure, uri, |policy, pattern, sources| {
        if let Some(shard) = sources.shards.without(me).iter().next() {
            offer(policy, pattern, Callee::Remote(shard));
        } else if let Some(node) = sources.nodes.intersection(folded.live).iter().next() {
            offer(policy, pattern, Callee::Node(node));
        }
    });
    let (mut callee, mut sharing) = (Callee::Nobody, Vec::new());
    if let Some((_, best, (policy, pattern))) = best {
        callee = best;
        if matches!(callee, Callee::Group(_) | Callee::Node(_)) && !folded.live.is_empty() {
            sharing = sharers(realm, folded, policy, pattern);
            let withdrawn = realm.provisional.withdrawn(policy, pattern);
            sharing.retain(|sharer| !withdrawn.contains(sharer.node));
            if let (Callee::Node(node), Some(other)) = (callee, sharing.first())
                && withdrawn.contains(node)
            {
                callee = Callee::Node(other.node);
            }
        }
        if matches!(callee, Callee::Node(_)) && sharing.len() > 1 {
            callee = Callee::Nodes;
        }
    }
    Resolved { callee, sharers: sharing, ..Resolved::default() }
}

/// Other shards and live nodes with exactly this route.
pub(super) fn elsewhere(realm: &Realm, folded: &Folded, route: (RouteKind, Match, &str)) -> Sources {
    let found = holders(realm, folded, route);
    Sources { nodes: found.nodes.intersection(folded.live), ..found }
}

/// As [`elsewhere`], with the nodes that are down.
pub(super) fn holders(realm: &Realm, folded: &Folded, route: (RouteKind, Match, &str)) -> Sources {
    let listed = listed_holders((realm.id, &realm.overlay), folded, route);
    Sources { nodes: listed.nodes.union(realm.provisional.nodes(route)), ..listed }
}

/// As [`holders`], without provisional routes.
pub(super) fn listed_holders(
    (realm, overlay): (RealmId, &Overlay),
    folded: &Folded,
    (kind, policy, uri): (RouteKind, Match, &str),
) -> Sources {
    let updates = overlay.kind(kind).get(policy, uri);
    let held = still_wanted(folded.exactly(realm, kind, policy, uri), updates, folded);
    let known = updates.map_or_else(Sources::default, |updates| updates.sources(folded, true));
    Sources { shards: held.shards.union(known.shards), nodes: held.nodes.union(known.nodes) }
}

/// The other live nodes with exactly this procedure whose callees share it, ascending.
pub(crate) fn sharers(realm: &Realm, folded: &Folded, policy: Match, uri: &str) -> Vec<Sharer> {
    let updates = realm.overlay.kind(RouteKind::Procedure).get(policy, uri);
    let known = updates.map_or(NodeSet::EMPTY, |updates| updates.sources(folded, true).nodes);
    let mut sharers: Vec<Sharer> = Vec::new();
    let mut add = |(node, share)| sharers.push(Sharer { node, share });
    folded.shares(realm.id, policy, uri).filter(|(node, _)| !known.contains(*node)).for_each(&mut add);
    updates.into_iter().flat_map(|updates| updates.shares(folded)).for_each(&mut add);
    for (node, share) in realm.provisional.shares(policy, uri) {
        sharers.retain(|sharer| sharer.node != node);
        sharers.extend(share.map(|share| Sharer { node, share }));
    }
    let holders = elsewhere(realm, folded, (RouteKind::Procedure, policy, uri)).nodes;
    sharers.retain(|sharer| holders.contains(sharer.node));
    sharers.sort_by_key(|sharer| sharer.node);
    sharers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::overlay::OVERLAY_THIN_MIN;
    use crate::routes::overlay::Sweep;
    use base::ids::{NodeId, SnapshotVersion};
    use model::share::Invoke;
    use model::snapshot::{Route, Snapshot};
    use model::uplink::Peer;
    use std::sync::Arc;

    const EPOCH: BootEpoch = BootEpoch(1);
    const ME: ShardId = ShardId(0);
    const A: ShardId = ShardId(1);
    const B: ShardId = ShardId(2);

    fn realm() -> Realm {
        Realm::new(RealmId::of("realm1"))
    }

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    /// Nodes 1 to 4, of which 1 to 3 are live, and the routes of the snapshot.
    struct Cluster {
        folded: Folded,
        nodes: Nodes,
        version: u64,
        /// How nodes share p.a in the next snapshot.
        shares: Vec<(u8, Share)>,
    }

    impl Cluster {
        fn new() -> Self {
            let mut cluster =
                Self { folded: Folded::default(), nodes: Nodes::default(), version: 0, shares: vec![] };
            for n in 1..5 {
                cluster.nodes.index(node(n));
            }
            let peer = |n| Peer { node: node(n), epoch: EPOCH, relay: "127.0.0.1:1".into() };
            cluster.nodes.replace(&[1, 2, 3].map(peer));
            cluster.folded.live = cluster.nodes.live();
            cluster
        }

        /// Applies a snapshot of routes of realm1, taken after `changes_before` changes of earlier links.
        fn take(
            &mut self,
            routes: &[(RouteKind, Match, &str, ShardSet, &[u8])],
            (claims_folded, nodes_folded): (u64, u64),
            changes_before: u64,
        ) {
            self.version += 1;
            let route =
                |(kind, policy, uri, shards, nodes): &(RouteKind, Match, &str, ShardSet, &[u8])| Route {
                    realm: RealmId::of("realm1"),
                    kind: *kind,
                    policy: *policy,
                    uri: (*uri).to_owned(),
                    shards: shards.0,
                    nodes: nodes.iter().copied().map(node).collect(),
                };
            let share = |(n, share): &(u8, Share)| model::snapshot::NodeShare {
                realm: RealmId::of("realm1"),
                policy: Match::Exact,
                uri: "p.a".into(),
                node: node(*n),
                share: *share,
            };
            let source = model::snapshot::Source {
                version: SnapshotVersion(self.version),
                epoch: EPOCH,
                claims_folded: vec![claims_folded; 3],
                nodes_folded,
                routes: routes.iter().map(route).collect(),
                shares: self.shares.iter().map(share).collect(),
                ..Default::default()
            };
            let bytes = bytes::Bytes::from_owner(model::snapshot::build(&source, 1));
            let snapshot = Arc::new(Snapshot::check(bytes).expect("a built snapshot is valid"));
            let changes = (changes_before, changes_before);
            assert!(self.folded.take(&snapshot, (EPOCH, 3), &mut self.nodes, changes));
        }

        fn nodes_of(&self, realm: &Realm, uri: &str) -> Vec<u16> {
            resolve_topic(realm, &self.folded, ME, uri).nodes.get().iter().collect()
        }
    }

    fn sweep(realm: &mut Realm, folded: &Folded) {
        let mut sweep = Sweep::default();
        while !sweep.is_done() {
            realm.overlay.sweep(&mut sweep, folded, 3);
        }
    }

    #[test]
    fn the_latest_update_of_a_shard_counts() {
        let mut realm = realm();
        realm.overlay.set(RouteKind::Topic, Match::Exact, "t.x", Source::Shard(A), true, 1);
        realm.overlay.set(RouteKind::Topic, Match::Prefix, "t", Source::Shard(B), true, 1);
        let mut cluster = Cluster::new();
        let shards =
            |realm: &Realm, cluster: &Cluster| resolve_topic(realm, &cluster.folded, ME, "t.x").shards;
        assert_eq!(shards(&realm, &cluster), ShardSet::one(A).with(B));
        realm.overlay.set(RouteKind::Topic, Match::Exact, "t.x", Source::Shard(A), false, 2);
        assert_eq!(shards(&realm, &cluster), ShardSet::one(B));
        cluster.take(&[], (1, 0), 0);
        assert_eq!(shards(&realm, &cluster), ShardSet::EMPTY, "the snapshot covers these updates");
        sweep(&mut realm, &cluster.folded);
        assert_eq!(realm.overlay.len(), 1, "the removal is newer than the snapshot and stays");
    }

    #[test]
    fn live_nodes_come_from_overlay_and_snapshot() {
        let (mut realm, mut cluster) = (realm(), Cluster::new());
        let exact = (RouteKind::Topic, Match::Exact, "a.b", ShardSet::one(A), &[1, 2, 4][..]);
        let prefix = (RouteKind::Topic, Match::Prefix, "a", ShardSet::EMPTY, &[3][..]);
        cluster.take(&[exact, prefix], (0, 10), 0);
        assert_eq!(cluster.nodes_of(&realm, "a.b"), [0, 1, 2], "4 is down");
        assert_eq!(cluster.nodes_of(&realm, "a.c"), [2]);
        realm.overlay.set(RouteKind::Topic, Match::Exact, "a.b", Source::Node(1), false, 11);
        realm.overlay.set(RouteKind::Topic, Match::Wildcard, "a.", Source::Node(0), true, 12);
        assert_eq!(cluster.nodes_of(&realm, "a.b"), [0, 2]);
        assert_eq!(cluster.nodes_of(&realm, "a.c"), [0, 2]);
        cluster.nodes.replace(&[]);
        cluster.folded.live = cluster.nodes.live();
        assert!(cluster.nodes_of(&realm, "a.b").is_empty());
        assert_eq!(resolve_topic(&realm, &cluster.folded, ME, "a.b").shards, ShardSet::one(A));
    }

    #[test]
    fn a_snapshot_covers_changes_up_to_its_number_and_earlier_links() {
        let (mut realm, mut cluster) = (realm(), Cluster::new());
        realm.overlay.set(RouteKind::Topic, Match::Exact, "a", Source::Node(0), true, 5);
        realm.overlay.set(RouteKind::Topic, Match::Exact, "a", Source::Node(1), true, 6);
        cluster.take(&[(RouteKind::Topic, Match::Exact, "a", ShardSet::EMPTY, &[3])], (0, 5), 0);
        assert_eq!(cluster.nodes_of(&realm, "a"), [1, 2], "the snapshot covers change 5, which was undone");
        cluster.take(&[], (0, 0), 100);
        assert!(cluster.nodes_of(&realm, "a").is_empty());
        sweep(&mut realm, &cluster.folded);
        assert_eq!(realm.overlay.len(), 0);
        realm.overlay.set(RouteKind::Topic, Match::Exact, "a", Source::Node(2), true, 101);
        assert_eq!(cluster.nodes_of(&realm, "a"), [2]);
    }

    #[test]
    fn a_removed_node_has_only_later_routes() {
        let (mut realm, mut cluster) = (realm(), Cluster::new());
        let routes = [(RouteKind::Topic, Match::Exact, "a", ShardSet::EMPTY, &[1, 2][..])];
        cluster.take(&routes, (0, 3), 0);
        realm.overlay.set(RouteKind::Topic, Match::Exact, "b", Source::Node(0), true, 4);
        cluster.folded.end(0, 5);
        assert_eq!((cluster.nodes_of(&realm, "a"), cluster.nodes_of(&realm, "b")), (vec![1], vec![]));
        realm.overlay.set(RouteKind::Topic, Match::Exact, "a", Source::Node(0), true, 6);
        assert_eq!(cluster.nodes_of(&realm, "a"), [0, 1]);
        cluster.take(&routes, (0, 4), 0);
        assert!(cluster.nodes_of(&realm, "b").is_empty(), "this snapshot does not cover the removal");
        cluster.take(&routes, (0, 6), 0);
        assert_eq!(cluster.nodes_of(&realm, "a"), [0, 1], "this one has the node's new routes");
    }

    #[test]
    fn a_reused_index_has_no_routes_of_its_previous_node() {
        let (mut realm, mut cluster) = (realm(), Cluster::new());
        cluster.take(&[(RouteKind::Topic, Match::Exact, "a", ShardSet::EMPTY, &[1])], (0, 3), 0);
        realm.overlay.set(RouteKind::Topic, Match::Exact, "b", Source::Node(0), true, 4);
        cluster.folded.index_reused(0, 4);
        assert!(cluster.nodes_of(&realm, "a").is_empty() && cluster.nodes_of(&realm, "b").is_empty());
        realm.overlay.set(RouteKind::Topic, Match::Exact, "b", Source::Node(0), true, 5);
        assert_eq!(cluster.nodes_of(&realm, "b"), [0]);
        cluster.take(&[(RouteKind::Topic, Match::Exact, "a", ShardSet::EMPTY, &[1])], (0, 3), 0);
        assert_eq!(cluster.nodes_of(&realm, "a"), [0], "a snapshot names nodes, not indexes");
    }

    #[test]
    fn calls_prefer_the_better_pattern_then_the_nearer_callee() {
        let (mut realm, mut cluster) = (realm(), Cluster::new());
        let callee = |realm: &Realm, cluster: &Cluster, uri: &str| {
            resolve_procedure(realm, &cluster.folded, ME, uri).callee
        };
        let routes = [
            (RouteKind::Procedure, Match::Exact, "p.a", ShardSet::EMPTY, &[4, 2][..]),
            (RouteKind::Procedure, Match::Prefix, "p", ShardSet::one(A), &[1]),
        ];
        cluster.take(&routes, (0, 0), 0);
        assert_eq!(callee(&realm, &cluster, "p.a"), Callee::Node(1), "exact before prefix; 4 is down");
        assert_eq!(callee(&realm, &cluster, "p.b"), Callee::Remote(A), "this node before another");
        realm.overlay.set(RouteKind::Procedure, Match::Exact, "p.a", Source::Shard(B), true, 1);
        assert_eq!(callee(&realm, &cluster, "p.a"), Callee::Remote(B));
        realm.procedures.insert(Match::Exact, "p.a", Callee::Local(7));
        assert_eq!(callee(&realm, &cluster, "p.a"), Callee::Local(7));
        realm.overlay.set(RouteKind::Procedure, Match::Exact, "p.b", Source::Node(2), true, 1);
        assert_eq!(callee(&realm, &cluster, "p.b"), Callee::Node(2));
        realm.overlay.set(RouteKind::Procedure, Match::Exact, "p.b", Source::Node(2), false, 2);
        assert_eq!(callee(&realm, &cluster, "p.b"), Callee::Remote(A));
        assert!(is_held(&realm, &cluster, Match::Exact, "p.a"));
        assert!(!is_held(&realm, &cluster, Match::Exact, "p.b"));
        assert!(!is_held(&realm, &cluster, Match::Prefix, "p.a"));
        cluster.nodes.replace(&[]);
        cluster.folded.live = cluster.nodes.live();
        assert!(!is_held(&realm, &cluster, Match::Exact, "p.a"), "its node is down");
    }

    fn is_held(realm: &Realm, cluster: &Cluster, policy: Match, uri: &str) -> bool {
        !elsewhere(realm, &cluster.folded, (RouteKind::Procedure, policy, uri)).nodes.is_empty()
    }

    #[test]
    fn sharing_nodes_come_from_overlay_and_snapshot() {
        let (mut realm, mut cluster) = (realm(), Cluster::new());
        let share = |callees| Share { invoke: Invoke::Random, callees, ..Share::SINGLE };
        let apply = |realm: &mut Realm, node, share, seq| {
            let route = (RouteKind::Procedure, Match::Exact, "p.a");
            realm.overlay.set_shared(route, Source::Node(node), (true, share), seq);
        };
        let known = |realm: &Realm, cluster: &Cluster| -> Vec<(u16, u32)> {
            let sharers = sharers(realm, &cluster.folded, Match::Exact, "p.a");
            sharers.iter().map(|sharer| (sharer.node, sharer.share.callees)).collect()
        };
        let callee =
            |realm: &Realm, cluster: &Cluster| resolve_procedure(realm, &cluster.folded, ME, "p.a").callee;
        apply(&mut realm, 0, Some(share(3)), 1);
        assert_eq!((known(&realm, &cluster), callee(&realm, &cluster)), (vec![(0, 3)], Callee::Node(0)));
        apply(&mut realm, 2, Some(share(4)), 2);
        apply(&mut realm, 3, Some(share(9)), 3);
        assert_eq!(known(&realm, &cluster), [(0, 3), (2, 4)], "node 3 is down");
        assert_eq!(callee(&realm, &cluster), Callee::Nodes);
        cluster.shares = vec![(1, share(5)), (2, share(6))];
        let routes = [(RouteKind::Procedure, Match::Exact, "p.a", ShardSet::EMPTY, &[1, 2, 3][..])];
        cluster.take(&routes, (0, 1), 0);
        assert_eq!(known(&realm, &cluster), [(0, 5), (1, 6), (2, 4)], "the snapshot covers change 1, not 2");
        apply(&mut realm, 1, None, 4);
        assert_eq!(known(&realm, &cluster), [(0, 5), (2, 4)], "the callee does not share it any more");
        realm.overlay.set(RouteKind::Procedure, Match::Exact, "p.a", Source::Node(2), false, 5);
        assert_eq!((known(&realm, &cluster), callee(&realm, &cluster)), (vec![(0, 5)], Callee::Node(0)));
    }

    #[test]
    fn removals_do_not_pile_up_without_snapshots() {
        let mut realm = realm();
        let held = [(Match::Exact, "held.x"), (Match::Prefix, "held"), (Match::Wildcard, "held..y")];
        let route = |(policy, uri)| (RouteKind::Topic, policy, uri, ShardSet::one(A), &[][..]);
        let mut cluster = Cluster::new();
        cluster.take(&held.map(route), (3, 0), 0);
        let folded = &cluster.folded;

        for (seq, (policy, uri)) in (4..).zip(held) {
            realm.overlay.set(RouteKind::Topic, policy, uri, Source::Shard(A), false, seq);
        }
        realm.overlay.set(RouteKind::Topic, Match::Exact, "other", Source::Node(0), false, 1);
        let thin_out = |realm: &mut Realm| {
            let id = realm.id;
            realm.overlay.thin_out(|kind, policy, uri| folded.exactly(id, kind, policy, uri).shards);
        };
        for seq in 10..100_000 {
            let uri = format!("come.and.gone{seq}");
            realm.overlay.set(RouteKind::Topic, Match::Exact, &uri, Source::Shard(A), true, seq);
            realm.overlay.set(RouteKind::Topic, Match::Exact, &uri, Source::Shard(A), false, seq + 1);
            if realm.overlay.needs_thinning() {
                thin_out(&mut realm);
            }
            assert!(realm.overlay.len() <= OVERLAY_THIN_MIN);
        }
        thin_out(&mut realm);
        assert_eq!(realm.overlay.len(), held.len() + 1, "removals of routes in the snapshot stay");
        assert_eq!(resolve_topic(&realm, folded, ME, "held.x").shards, ShardSet::EMPTY);
    }

    #[test]
    fn calls_go_to_the_exact_then_the_longest_prefix_then_the_best_wildcard() {
        let mut realm = realm();
        let apply = |realm: &mut Realm, policy, uri, shard| {
            let source = Source::Shard(ShardId(shard));
            realm.overlay.set(RouteKind::Procedure, policy, uri, source, true, 1);
        };
        apply(&mut realm, Match::Exact, "a1.b2.c3.d4.e55", 1);
        apply(&mut realm, Match::Prefix, "a1.b2.c3", 2);
        apply(&mut realm, Match::Prefix, "a1.b2.c3.d4", 3);
        apply(&mut realm, Match::Wildcard, "a1.b2..d4.e5", 4);
        apply(&mut realm, Match::Wildcard, "a1.b2.d33..e5", 5);
        apply(&mut realm, Match::Wildcard, "a1.b2..d4.e5..g7", 6);
        apply(&mut realm, Match::Wildcard, "a1.b2..d4..f6.g7", 7);
        let callee = |uri| resolve_procedure(&realm, &Folded::default(), ShardId(0), uri).callee;
        assert_eq!(callee("a1.b2.c3.d4.e55"), Callee::Remote(ShardId(1)));
        assert_eq!(callee("a1.b2.c3.d98.e74"), Callee::Remote(ShardId(2)));
        assert_eq!(callee("a1.b2.c3.d4.e325"), Callee::Remote(ShardId(3)));
        assert_eq!(callee("a1.b2.c55.d4.e5"), Callee::Remote(ShardId(4)));
        assert_eq!(callee("a1.b2.d33.d4.e5"), Callee::Remote(ShardId(5)));
        assert_eq!(callee("a1.b2.c88.d4.e5.f6.g7"), Callee::Remote(ShardId(6)));
        assert_eq!(callee("a2.b2.c2.d2.e2"), Callee::Nobody);
    }
}
