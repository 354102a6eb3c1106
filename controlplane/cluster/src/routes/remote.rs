//! Routes of other nodes, and their transfer to the data plane. Sans-IO.
//!
//! ```text
//! remote_routes ─▶ table ─▶ the next snapshot, which names the last change it stands for
//!                    └────▶ queue of numbered changes ─▶ frames, at once
//! ```
//! Changes are numbered 1, 2, 3 ... over the life of this control plane. A data plane gets them once its
//! first snapshot is being built; each snapshot names the last change it includes. After more than
//! [`UNFOLDED_MAX`] changes since a snapshot they are withheld and a new snapshot is due, because shards
//! store changes one by one.
//!
//! Invariants: a row has a node; equal sets of nodes are one allocation.

use crate::routes::table::{Key, Table};
use base::ids::{NodeId, RouteKind};
use model::share::Share;
use model::uplink::{Down, RouteChange, count_in_one_frame};
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

/// The nodes that want a route, ascending.
pub type Nodes = Arc<[NodeId]>;

/// How the callees of each node share a procedure.
pub type Shares = Arc<[(NodeId, Share)]>;

#[derive(Debug, Default)]
pub struct Remote {
    table: Table<Nodes>,
    /// How callees share a procedure, for routes of the table.
    shares: Table<Shares>,
    sets: HashSet<Nodes>,
    /// Number of the last change.
    seq: u64,
    stream: Stream,
}

/// Changes on their way to the data plane.
#[derive(Debug, Default)]
enum Stream {
    /// No data plane, or one whose first snapshot is not being built yet.
    #[default]
    Off,
    On {
        /// The last change that the newest snapshot stands for.
        built: u64,
        /// Changes up to the last one; the number of the first is that of the last less their count.
        queue: VecDeque<RouteChange>,
    },
    /// Too many changes: only the next snapshot delivers them.
    Withheld,
}

/// The input of a snapshot: the routes of other nodes at one moment.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Shared {
    pub routes: Table<Nodes>,
    pub shares: Table<Shares>,
    /// The last change that is in it.
    pub folded: u64,
}

impl Remote {
    /// Takes a changed route of another node. False: it was known.
    pub fn change(&mut self, change: RouteChange) -> bool {
        let RouteChange { node, realm, kind, policy, ref uri, wanted, share } = change;
        let key = Key { realm, kind, policy, uri };
        let share = share.filter(|_| wanted);
        let has_new_share = kind == RouteKind::Procedure && put_share(&mut self.shares, key, node, share);
        let is_changed = self.put_node(key, node, wanted) || has_new_share;
        if is_changed {
            self.number(change);
        }
        is_changed
    }

    /// Stops sending changes until the next snapshot, for a new data plane.
    pub fn stop(&mut self) {
        self.stream = Stream::Off;
    }

    /// The input for a snapshot. From here on changes are queued for the data plane.
    pub fn share(&mut self) -> Shared {
        match &mut self.stream {
            Stream::On { built, .. } => *built = self.seq,
            Stream::Off | Stream::Withheld => {
                self.stream = Stream::On { built: self.seq, queue: VecDeque::new() };
            }
        }
        // Those that only an earlier snapshot named.
        self.sets.retain(|set| Arc::strong_count(set) > 1);
        Shared { routes: self.table.clone(), shares: self.shares.clone(), folded: self.seq }
    }

    /// True when too many changes are queued, so that only a snapshot can deliver them.
    pub fn is_withheld(&self) -> bool {
        matches!(self.stream, Stream::Withheld)
    }

    pub fn has_frame(&self) -> bool {
        matches!(&self.stream, Stream::On { queue, .. } if !queue.is_empty())
    }

    /// The next changes to send, in the order of their numbers.
    pub fn frame(&mut self) -> Option<Down> {
        let Stream::On { queue, .. } = &mut self.stream else { return None };
        let first_seq = self.seq + 1 - queue.len() as u64;
        let count = count_in_one_frame(queue.iter().map(RouteChange::frame_bytes_max));
        let changes: Vec<_> = queue.drain(..count).collect();
        if queue.is_empty() {
            queue.shrink_to(QUEUE_KEPT);
        }
        (!changes.is_empty()).then_some(Down::Routes { first_seq, changes })
    }

    fn number(&mut self, change: RouteChange) {
        self.seq += 1;
        if let Stream::On { built, queue } = &mut self.stream {
            queue.push_back(change);
            if self.seq - *built > UNFOLDED_MAX {
                self.stream = Stream::Withheld;
            }
        }
    }

    /// Records whether a node wants a route. False: it was known.
    fn put_node(&mut self, key: Key<'_>, node: NodeId, wanted: bool) -> bool {
        let old = self.table.get(key).cloned();
        let mut nodes = old.as_deref().unwrap_or_default().to_vec();
        match (nodes.binary_search(&node), wanted) {
            (Err(at), true) => nodes.insert(at, node),
            (Ok(at), false) => _ = nodes.remove(at),
            _ => return false,
        }
        self.table.set(key, (!nodes.is_empty()).then(|| intern(&mut self.sets, nodes)));
        // Forgets a set that no row names any more: one count is ours, one that of `sets`.
        if let Some(old) = old.filter(|old| Arc::strong_count(old) <= 2) {
            self.sets.remove(&old);
        }
        true
    }
}

/// Records how a node's callees share a procedure. False: it was known.
fn put_share(table: &mut Table<Shares>, key: Key<'_>, node: NodeId, share: Option<Share>) -> bool {
    let before = table.get(key);
    let known = before.and_then(|shares| shares.iter().find(|(other, _)| *other == node));
    if known.map(|(_, share)| *share) == share {
        return false;
    }
    let others = before.into_iter().flat_map(|shares| shares.iter()).filter(|(other, _)| *other != node);
    let shares: Shares = others.copied().chain(share.map(|share| (node, share))).collect();
    table.set(key, (!shares.is_empty()).then_some(shares));
    true
}

/// The one allocation of a set.
fn intern(sets: &mut HashSet<Nodes>, nodes: Vec<NodeId>) -> Nodes {
    if let Some(set) = sets.get(&nodes[..]) {
        return Arc::clone(set);
    }
    let set: Nodes = nodes.into();
    sets.insert(Arc::clone(&set));
    set
}

/// Changes that may come after a snapshot was built before they are withheld until the next one. Each shard
/// keeps them one by one until then, in tables whose growth must not stop it for long.
pub const UNFOLDED_MAX: u64 = 16_384;
/// Places an empty queue keeps.
const QUEUE_KEPT: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::snapshot::SnapshotInput;
    use base::ids::{Match, NODES_MAX, RealmId, RouteKind};
    use model::snapshot::Source;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    fn change(n: u8, uri: &str, wanted: bool) -> RouteChange {
        let (realm, kind, policy) = (RealmId(1), RouteKind::Topic, Match::Exact);
        RouteChange { node: node(n), realm, kind, policy, uri: uri.into(), wanted, share: None }
    }

    /// Routes and who wants them, as a snapshot would have them.
    fn table(shared: &Shared) -> BTreeMap<String, Vec<NodeId>> {
        let input =
            SnapshotInput { head: Source::default(), local: Table::default(), remote: shared.clone() };
        let (routes, lists) = input.routes();
        let list = |list: u32| {
            let mut list = lists[list as usize].clone();
            list.sort();
            list
        };
        routes.into_iter().map(|route| (route.uri.to_owned(), list(route.list))).collect()
    }

    fn frames(remote: &mut Remote) -> Vec<Down> {
        std::iter::from_fn(|| remote.frame()).collect()
    }

    #[test]
    fn changes_are_in_the_next_snapshot_and_those_after_it_in_frames() {
        let mut remote = Remote::default();
        assert!(remote.change(change(1, "a", true)) && remote.change(change(2, "a", true)));
        assert!(!remote.change(change(2, "a", true)) && !remote.change(change(3, "a", false)), "known");
        assert_eq!(frames(&mut remote), [], "the first snapshot comes first");
        let shared = remote.share();
        assert_eq!(
            (table(&shared), shared.folded),
            (BTreeMap::from([("a".into(), vec![node(1), node(2)])]), 2)
        );
        let later = [change(1, "a", false), change(3, "b", true)];
        assert!(remote.change(later[0].clone()));
        assert!(remote.change(later[1].clone()));
        let shared = remote.share();
        let both = [("a".into(), vec![node(2)]), ("b".into(), vec![node(3)])];
        assert_eq!((table(&shared), shared.folded), (BTreeMap::from(both), 4));
        let expected = [Down::Routes { first_seq: 3, changes: later.into() }];
        assert_eq!(frames(&mut remote), expected, "sent although a snapshot with them is being built");
        remote.stop();
        remote.change(change(3, "c", true));
        assert_eq!(frames(&mut remote), []);
    }

    #[test]
    fn too_many_changes_wait_for_the_next_snapshot() {
        let mut remote = Remote::default();
        remote.share();
        for n in 0..=UNFOLDED_MAX {
            assert!(!remote.is_withheld());
            remote.change(change(1, &n.to_string(), true));
        }
        assert!(remote.is_withheld() && frames(&mut remote).is_empty());
        assert_eq!(remote.share().folded, UNFOLDED_MAX + 1);
        assert!(!remote.is_withheld());
        remote.change(change(1, "x", true));
        let [Down::Routes { first_seq, .. }] = frames(&mut remote)[..] else { panic!("one frame") };
        assert_eq!(first_seq, UNFOLDED_MAX + 2);
    }

    #[test]
    fn nodes_that_want_nothing_are_forgotten() {
        let mut remote = Remote::default();
        let change = |n: usize, wanted| {
            let mut id = [7; 16];
            id[..8].copy_from_slice(&n.to_le_bytes());
            RouteChange { node: NodeId(id), ..change(1, "a", wanted) }
        };
        assert!(remote.change(change(0, true)));
        for n in 1..3 * NODES_MAX {
            assert!(remote.change(change(n, true)) && remote.change(change(n, false)), "node {n}");
        }
        assert_eq!(table(&remote.share()), BTreeMap::from([("a".into(), vec![change(0, true).node])]));
        assert_eq!(remote.sets.len(), 1);
    }

    type Wanted = BTreeMap<String, BTreeSet<NodeId>>;

    proptest! {
        /// For any sequence of operations, a snapshot has exactly the claimed routes, and so does a shard
        /// that applies the frames.
        #[test]
        fn snapshots_and_frames_tell_the_same(
            ops in proptest::collection::vec((0u8..10, 1u8..5, 0u8..6), 0..200),
        ) {
            let mut remote = Remote::default();
            let mut wanted = Wanted::new();
            let plain = |wanted: &Wanted| {
                let rows = wanted.iter().filter(|(_, nodes)| !nodes.is_empty());
                let rows = rows.map(|(uri, nodes)| (uri.clone(), nodes.iter().copied().collect()));
                rows.collect::<BTreeMap<String, Vec<NodeId>>>()
            };
            let follow = |wanted: &mut Wanted, uri: String, node: NodeId, wants: bool| {
                let nodes = wanted.entry(uri).or_default();
                if wants { nodes.insert(node) } else { nodes.remove(&node) }
            };
            remote.share();
            let mut followed = wanted.clone();
            let mut next = 1;
            for (op, n, uri) in ops {
                let uri = uri.to_string();
                match op {
                    0..=7 => {
                        remote.change(change(n, &uri, op < 5));
                        follow(&mut wanted, uri, node(n), op < 5);
                    }
                    8 => {
                        let shared = remote.share();
                        prop_assert_eq!(table(&shared), plain(&wanted));
                        prop_assert_eq!(shared.folded, remote.seq);
                    }
                    _ => {
                        while let Some(frame) = remote.frame() {
                            let Down::Routes { first_seq, changes } = frame else { panic!("{frame:?}") };
                            prop_assert_eq!(first_seq, next);
                            next += changes.len() as u64;
                            for change in changes {
                                follow(&mut followed, change.uri, change.node, change.wanted);
                            }
                        }
                        prop_assert_eq!(plain(&followed), plain(&wanted));
                    }
                }
            }
        }
    }
}
