//! Route updates from other shards and nodes that are newer than the snapshot in use.
//!
//! An update that a snapshot covers is ignored. Its memory is freed later, in slices, to keep turns short.
//!
//! Invariant: a route has at most one update of each source, the latest.

use crate::env::nodes::NodeSet;
use crate::routes::resolve::Folded;
use base::ids::{Match, RouteKind, ShardId, ShardSet};
use base::pattern::{PatternMap, SweepCursor};
use model::share::Share;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    Shard(ShardId),
    /// By index of [`crate::env::nodes::Nodes`].
    Node(u16),
}

/// The latest update of a route by one source.
#[derive(Clone, Debug)]
struct Update {
    source: Source,
    wanted: bool,
    /// Number of the claim (for a shard) or route change (for a node) with the same content.
    seq: u64,
    /// How the callees of a node share the procedure.
    share: Option<Box<Share>>,
}

#[derive(Debug, Default)]
pub struct Updates(Vec<Update>);

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Sources {
    pub shards: ShardSet,
    pub nodes: NodeSet,
}

impl Updates {
    fn set(&mut self, new: Update) {
        match self.0.iter_mut().find(|update| update.source == new.source) {
            Some(update) if update.seq <= new.seq => *update = new,
            Some(_) => {}
            None => self.0.push(new),
        }
    }

    /// How the callees of each node share the procedure.
    pub(crate) fn shares(&self, folded: &Folded) -> impl Iterator<Item = (u16, Share)> {
        let wanted = self.0.iter().filter(|update| update.wanted && folded.lacks(update.source, update.seq));
        wanted.filter_map(|update| match update.source {
            Source::Node(node) => Some((node, **update.share.as_ref()?)),
            Source::Shard(_) => None,
        })
    }

    /// The sources that have claimed the route (`wanted`) or released it since the snapshot.
    pub(crate) fn sources(&self, folded: &Folded, wanted: bool) -> Sources {
        let mut sources = Sources::default();
        for update in
            self.0.iter().filter(|update| update.wanted == wanted && folded.lacks(update.source, update.seq))
        {
            match update.source {
                Source::Shard(shard) => sources.shards = sources.shards.with(shard),
                Source::Node(node) => sources.nodes.insert(node),
            }
        }
        sources
    }

    /// Removes updates that the snapshot covers. Returns whether any are left.
    fn sweep(&mut self, folded: &Folded) -> bool {
        self.0.retain(|update| folded.lacks(update.source, update.seq));
        !self.0.is_empty()
    }
}

#[derive(Debug, Default)]
pub struct Overlay {
    /// By [`RouteKind`].
    routes: [PatternMap<Updates>; 2],
    /// Number of routes after the last [`Overlay::thin_out`].
    thinned: usize,
}

/// Smaller overlays are not thinned out.
pub(crate) const OVERLAY_THIN_MIN: usize = 4_096;

impl Overlay {
    pub fn kind(&self, kind: RouteKind) -> &PatternMap<Updates> {
        &self.routes[kind as usize]
    }

    pub fn len(&self) -> usize {
        self.routes.iter().map(PatternMap::len).sum()
    }

    /// Applies an update, unless a later one of the same source is known.
    pub fn set(&mut self, kind: RouteKind, policy: Match, uri: &str, source: Source, wanted: bool, seq: u64) {
        self.set_shared((kind, policy, uri), source, (wanted, None), seq);
    }

    /// Like [`Overlay::set`], for a procedure whose callees share it.
    pub(crate) fn set_shared(
        &mut self,
        (kind, policy, uri): (RouteKind, Match, &str),
        source: Source,
        (wanted, share): (bool, Option<Share>),
        seq: u64,
    ) {
        let update = Update { source, wanted, seq, share: share.map(Box::new) };
        let map = &mut self.routes[kind as usize];
        match map.get_mut(policy, uri) {
            Some(updates) => updates.set(update),
            None => {
                map.insert(policy, uri, Updates(vec![update]));
            }
        }
    }

    /// Whether the overlay has doubled since it was last thinned out. Without a control plane no snapshot
    /// replaces it, and the removals of clients that come and go would pile up.
    pub(crate) fn needs_thinning(&self) -> bool {
        self.len() >= OVERLAY_THIN_MIN.max(2 * self.thinned)
    }

    /// Drops removals by other shards of routes that the snapshot does not have; `held` looks them up there.
    /// Removals by other nodes come from the control plane, so a snapshot will cover them.
    pub(crate) fn thin_out(&mut self, held: impl Fn(RouteKind, Match, &str) -> ShardSet) {
        for kind in [RouteKind::Topic, RouteKind::Procedure] {
            self.routes[kind as usize].retain(|policy, uri, updates| {
                let held = held(kind, policy, uri);
                updates.0.retain(|update| match update.source {
                    Source::Shard(shard) => update.wanted || held.contains(shard),
                    Source::Node(_) => true,
                });
                !updates.0.is_empty()
            });
        }
        self.thinned = self.len();
    }

    /// Removes covered updates from at most `budget` routes, starting at `sweep`. Returns how many were
    /// checked; if fewer than `budget`, the sweep is finished.
    pub fn sweep(&mut self, sweep: &mut Sweep, folded: &Folded, budget: usize) -> usize {
        let mut looked_at = 0;
        while looked_at < budget
            && let Some(map) = self.routes.get_mut(sweep.at)
        {
            looked_at += map.sweep(&mut sweep.cursor, budget - looked_at, |_, _, route| route.sweep(folded));
            if sweep.cursor.is_done() {
                (sweep.at, sweep.cursor) = (sweep.at + 1, SweepCursor::default());
            }
        }
        looked_at
    }
}

#[derive(Default, Debug)]
pub struct Sweep {
    /// Index in [`Overlay::routes`].
    at: usize,
    cursor: SweepCursor,
    /// The last route that [`super::Routes::sweep_member`] has followed.
    pub member: String,
}

impl Sweep {
    pub fn is_done(&self) -> bool {
        self.at == 2
    }
}
