//! Routes that shards of other nodes have sent over the relay, ahead of the control planes.
//!
//! They supplement the control plane's routes. Each stays until its shard removes it or the control plane has
//! brought the same route, so it also outlasts a dead control plane. A removed procedure leaves a withdrawal
//! until the control plane has dropped it too. That frees it for other callees, but never makes it
//! unreachable.
//!
//! Invariants: a route has at most one entry of each remote shard. An entry whose removal may have been lost
//! is removed by a sweep that starts at once.

use crate::env::ShardEnv;
use crate::env::nodes::NodeSet;
use crate::mesh::RouteSource;
use crate::routes::Routes;
use crate::routes::resolve::listed_holders;
use crate::values::RealmIndex;
use base::ids::{BootEpoch, Match, RealmId, RouteKind};
use base::pattern::{PatternMap, SweepCursor};
use model::metrics::Counter;
use model::relay::RouteUpdate;
use model::share::Share;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The provisional routes of a realm.
#[derive(Debug, Default)]
pub(crate) struct Provisional {
    /// By [`RouteKind`].
    routes: [PatternMap<Vec<Entry>>; 2],
}

#[derive(Debug)]
struct Entry {
    node: u16,
    source: RouteSource,
    since: Instant,
    share: Option<Box<Share>>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Wanted,
    Withdrawn,
    /// Withdrawn, and the control plane has reported a removal since.
    Reported,
}

/// Removes the provisional routes of a shard's realms that are no longer needed.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
    /// The realms and kinds that have entries.
    tables: BTreeSet<(RealmIndex, RouteKind)>,
    entries: usize,
    /// How many of them are withdrawals.
    withdrawals: usize,
    /// The last void id of other nodes. It outlasts a sweep, which may miss entries that move.
    void: BTreeMap<BootEpoch, u64>,
    next: Option<Instant>,
    sweep: Option<Sweep>,
}

#[derive(Debug)]
struct Sweep {
    tables: Vec<(RealmIndex, RouteKind)>,
    /// Position in the last of `tables`.
    cursor: SweepCursor,
}

impl Provisional {
    /// Calls `found` for each route that matches `uri`, with the nodes that want it.
    #[inline]
    pub fn for_each_match<'a>(
        &'a self,
        kind: RouteKind,
        uri: &str,
        mut found: impl FnMut(Match, &'a str, NodeSet),
    ) {
        let routes = &self.routes[kind as usize];
        if !routes.is_empty() {
            routes.for_each_match(uri, |policy, pattern, entries| found(policy, pattern, nodes_of(entries)));
        }
    }

    /// The nodes with exactly this route.
    pub fn nodes(&self, (kind, policy, uri): (RouteKind, Match, &str)) -> NodeSet {
        self.routes[kind as usize].get(policy, uri).map_or(NodeSet::EMPTY, |entries| nodes_of(entries))
    }

    /// The nodes with exactly this procedure, and how their callees share it.
    pub fn shares(&self, policy: Match, uri: &str) -> impl Iterator<Item = (u16, Option<Share>)> {
        let entries = self.routes[RouteKind::Procedure as usize].get(policy, uri).into_iter().flatten();
        let wanted = entries.filter(|entry| entry.state == State::Wanted);
        wanted.map(|entry| (entry.node, entry.share.as_deref().copied()))
    }

    /// The nodes that have withdrawn exactly this procedure. The control plane may still list them.
    pub fn withdrawn(&self, policy: Match, uri: &str) -> NodeSet {
        let entries = self.routes[RouteKind::Procedure as usize].get(policy, uri).into_iter().flatten();
        let mut nodes = NodeSet::EMPTY;
        entries.filter(|entry| entry.state != State::Wanted).for_each(|entry| nodes.insert(entry.node));
        nodes
    }

    /// The control plane reports that a node has removed a procedure.
    pub fn removal_reported(&mut self, node: u16, policy: Match, uri: &str) {
        let routes = &mut self.routes[RouteKind::Procedure as usize];
        let Some(mut entries) = routes.remove(policy, uri) else { return };
        for entry in entries.iter_mut().filter(|it| it.node == node && it.state == State::Withdrawn) {
            entry.state = State::Reported;
        }
        routes.insert(policy, uri, entries);
    }
}

impl Routes {
    /// Applies an update from a shard of another node. Only the control plane can introduce a node.
    pub(crate) fn take_provisional(
        &mut self,
        env: &mut ShardEnv,
        source: RouteSource,
        realm: RealmId,
        update: &RouteUpdate<'_>,
    ) {
        let RouteUpdate { kind, policy, uri, wanted, share, .. } = *update;
        let is_source = |node: &u16| env.nodes.get(*node).is_some_and(|node| node.epoch == source.epoch);
        let node = env.nodes.live().iter().find(is_source);
        let realm = self.realm_of(realm);
        let routes = &mut self.realms[realm].provisional.routes[kind as usize];
        let mut entries = routes.remove(policy, uri).unwrap_or_default();
        let before = entries.len();
        self.sweeper.withdrawals -= withdrawals_in(&entries);
        entries.retain(|entry| {
            entry.source.epoch != source.epoch
                || entry.source.shard != source.shard && entry.state == State::Wanted
        });
        // Another shard of the node may have registered the procedure meanwhile.
        let is_last = |node| kind == RouteKind::Procedure && !nodes_of(&entries).contains(node);
        let node = node.filter(|node| wanted || is_last(*node));
        self.sweeper.entries -= before - entries.len();
        let is_full =
            self.sweeper.entries >= ENTRIES_MAX || !wanted && self.sweeper.withdrawals >= WITHDRAWALS_MAX;
        if node.is_some() && is_full {
            env.metrics.count(Counter::LimitReached);
        } else if let Some(node) = node {
            entries.reserve_exact(1);
            let state = if wanted { State::Wanted } else { State::Withdrawn };
            entries.push(Entry { node, source, since: env.now, share: share.map(Box::new), state });
            self.sweeper.entries += 1;
            self.sweeper.tables.insert((realm, kind));
            self.sweeper.next.get_or_insert(env.now + LIFETIME_MIN);
        }
        self.sweeper.withdrawals += withdrawals_in(&entries);
        let has_changed = before > 0 || !entries.is_empty();
        if !entries.is_empty() {
            routes.insert(policy, uri, entries);
        }
        if has_changed {
            self.changed(realm, kind, policy, uri);
        }
    }

    /// Has a sweep start now. It removes the routes of nodes that are gone, and those of `void`.
    pub(crate) fn review_provisional(&mut self, now: Instant, void: Option<RouteSource>) {
        if self.sweeper.entries == 0 {
            return;
        }
        self.sweeper.next = Some(now);
        if let Some(RouteSource { epoch, id, .. }) = void {
            let last = self.sweeper.void.entry(epoch).or_default();
            *last = id.max(*last);
        }
    }

    /// When to call [`Routes::sweep_provisional`] next.
    pub(crate) fn provisional_deadline(&self, now: Instant) -> Option<Instant> {
        if self.sweeper.sweep.is_some() { Some(now) } else { self.sweeper.next }
    }

    /// Does one slice of the sweep, if one is due.
    pub(crate) fn sweep_provisional(&mut self, env: &mut ShardEnv) {
        let sweeper = &mut self.sweeper;
        if sweeper.sweep.is_none() && sweeper.next.take_if(|next| *next <= env.now).is_some() {
            let live = env.nodes.live().iter().filter_map(|node| env.nodes.get(node));
            let epochs: BTreeSet<_> = live.map(|node| node.epoch).collect();
            sweeper.void.retain(|epoch, _| epochs.contains(epoch));
            let tables = sweeper.tables.iter().copied().collect();
            sweeper.sweep = Some(Sweep { tables, cursor: SweepCursor::default() });
        }
        let Some(mut sweep) = sweeper.sweep.take() else { return };
        let mut left = SLICE_ENTRIES;
        while left > 0
            && let Some(&table) = sweep.tables.last()
        {
            left = left.saturating_sub(self.sweep_table(env, table, &mut sweep.cursor, left).max(1));
            if sweep.cursor.is_done() {
                sweep.tables.pop();
                sweep.cursor = SweepCursor::default();
            }
        }
        if !sweep.tables.is_empty() {
            self.sweeper.sweep = Some(sweep);
        } else if self.sweeper.entries > 0 {
            self.sweeper.next.get_or_insert(env.now + LIFETIME_MIN);
        }
    }

    /// Checks up to `budget` routes of a table. Returns how many.
    fn sweep_table(
        &mut self,
        env: &ShardEnv,
        (index, kind): (RealmIndex, RouteKind),
        cursor: &mut SweepCursor,
        budget: usize,
    ) -> usize {
        let (realm, folded) = (&mut self.realms[index], &self.folded);
        let is_valid = |&Entry { node, source: RouteSource { epoch, id, .. }, .. }: &Entry| {
            folded.live.contains(node)
                && env.nodes.get(node).is_some_and(|node| node.epoch == epoch)
                && self.sweeper.void.get(&epoch).is_none_or(|void| id > *void)
        };
        let (routes, mut changed) = (&mut realm.provisional.routes[kind as usize], Vec::new());
        let checked = routes.sweep(cursor, budget, |policy, uri, entries| {
            let listed = listed_holders((realm.id, &realm.overlay), folded, (kind, policy, uri)).nodes;
            let before = entries.len();
            self.sweeper.withdrawals -= withdrawals_in(entries);
            // A topic that the control plane lists has the same receivers without the entry.
            let has_effect = kind == RouteKind::Procedure || !entries.iter().all(is_valid);
            entries.retain(|entry| {
                let is_needed = match entry.state {
                    State::Wanted => !listed.contains(entry.node),
                    State::Withdrawn => listed.contains(entry.node),
                    State::Reported => false,
                };
                is_valid(entry) && (env.now < entry.since + LIFETIME_MIN || is_needed)
            });
            self.sweeper.entries -= before - entries.len();
            self.sweeper.withdrawals += withdrawals_in(entries);
            if has_effect && entries.len() < before {
                changed.push((policy, uri.to_owned()));
            }
            !entries.is_empty()
        });
        if routes.is_empty() {
            *routes = PatternMap::default();
            self.sweeper.tables.remove(&(index, kind));
        }
        changed.iter().for_each(|(policy, uri)| self.changed(index, kind, *policy, uri));
        checked
    }
}

fn nodes_of(entries: &[Entry]) -> NodeSet {
    let mut nodes = NodeSet::EMPTY;
    entries.iter().filter(|entry| entry.state == State::Wanted).for_each(|entry| nodes.insert(entry.node));
    nodes
}

fn withdrawals_in(entries: &[Entry]) -> usize {
    entries.iter().filter(|entry| entry.state != State::Wanted).count()
}

/// An entry stays this long even if the control plane lists its route: that may still be the route of an
/// earlier subscriber, with its removal on the way. Also the pause between sweeps.
const LIFETIME_MIN: Duration = Duration::from_secs(5);
/// Limit on the entries of a shard. Further routes arrive through the control plane only.
const ENTRIES_MAX: usize = 1 << 20;
/// Limit on withdrawals, which no limit of a session covers. Beyond it the control planes free a procedure.
const WITHDRAWALS_MAX: usize = 1 << 14;
/// Routes that are checked in one turn.
const SLICE_ENTRIES: usize = 512;
