//! The other nodes of the cluster. Routes and queues refer to them by a dense index.
//!
//! Invariants: a node keeps its index until another node needs it and the first is neither live nor watched;
//! only nodes of the latest list are live.

use base::ids::{BootEpoch, NODES_MAX, NodeId};
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use model::uplink::Peer;
use std::net::SocketAddr;

/// A set of node indexes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct NodeSet([u64; NODES_MAX / 64]);

impl NodeSet {
    pub const EMPTY: Self = Self([0; NODES_MAX / 64]);

    #[inline]
    pub const fn contains(self, node: u16) -> bool {
        self.0[node as usize / 64] >> (node % 64) & 1 == 1
    }

    #[inline]
    pub fn insert(&mut self, node: u16) {
        self.0[node as usize / 64] |= 1 << (node % 64);
    }

    #[inline]
    pub fn remove(&mut self, node: u16) {
        self.0[node as usize / 64] &= !(1 << (node % 64));
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        self.with_words(other, |mine, theirs| mine | theirs)
    }

    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        self.with_words(other, |mine, theirs| mine & !theirs)
    }

    #[must_use]
    pub(crate) fn intersection(self, other: Self) -> Self {
        self.with_words(other, |mine, theirs| mine & theirs)
    }

    fn with_words(mut self, other: Self, join: impl Fn(u64, u64) -> u64) -> Self {
        for (word, theirs) in self.0.iter_mut().zip(other.0) {
            *word = join(*word, theirs);
        }
        self
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == [0; NODES_MAX / 64]
    }

    /// The only member, if there is exactly one.
    #[inline]
    pub fn only(self) -> Option<u16> {
        // Counting bits is slow on processors without an instruction for it. Removing a member first is slow
        // too: a set written in parts and then read as a whole stalls until the writes reach the cache.
        let mut only = None;
        for (word, bits) in (0..).zip(self.0) {
            if bits == 0 {
                continue;
            }
            if only.is_some() || bits & (bits - 1) != 0 {
                return None;
            }
            only = Some(word * 64 + bits.trailing_zeros() as u16);
        }
        only
    }

    #[inline]
    pub fn len(self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Members in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u16> {
        (0..).zip(self.0).flat_map(|(word, bits)| {
            let mut rest = bits;
            std::iter::from_fn(move || {
                let bit = (rest != 0).then(|| rest.trailing_zeros() as u16)?;
                rest &= rest - 1;
                Some(word * 64 + bit)
            })
        })
    }
}

/// A [`NodeSet`] for tables that must fit the CPU's cache. Only indexes from 64 on make it allocate.
#[derive(PartialEq, Eq, Default, Debug)]
pub struct SmallNodeSet {
    first_word: u64,
    whole: Option<Box<NodeSet>>,
}

impl SmallNodeSet {
    pub fn new(set: NodeSet) -> Self {
        Self { first_word: set.0[0], whole: set.0[1..].iter().any(|word| *word != 0).then(|| set.into()) }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.first_word == 0 && self.whole.is_none()
    }

    #[inline]
    pub fn get(&self) -> NodeSet {
        let small = || NodeSet(std::array::from_fn(|word| if word == 0 { self.first_word } else { 0 }));
        self.whole.as_deref().map_or_else(small, |whole| *whole)
    }
}

/// All nodes that have an index.
#[derive(Debug, Default)]
pub struct Nodes {
    index: HashMap<NodeId, u16, RandomState>,
    list: Vec<Node>,
    live: NodeSet,
    /// Nodes to keep connections to, whether or not they may be sent to.
    watched: NodeSet,
    /// The other nodes in this node's failure domain, and the live ones among them.
    domain: Vec<NodeId>,
    near: NodeSet,
    /// Where to start looking for the next index to reuse.
    hand: usize,
    /// Indexes reassigned since the last [`Nodes::take_reused`].
    reused: Vec<u16>,
}

#[derive(Debug)]
pub struct Node {
    pub id: NodeId,
    /// From the latest list that contained the node.
    pub epoch: BootEpoch,
    pub relay: Option<SocketAddr>,
}

impl Nodes {
    /// The index of a node, assigned if it has none. `None` if [`NODES_MAX`] nodes are live or watched.
    #[inline]
    pub fn index(&mut self, id: NodeId) -> Option<u16> {
        self.index_keeping(id, self.connected())
    }

    /// As [`Nodes::index`], but never reassigns the index of a node in `keep`.
    fn index_keeping(&mut self, id: NodeId, keep: NodeSet) -> Option<u16> {
        if let Some(index) = self.index.get(&id) {
            return Some(*index);
        }
        let node = Node { id, epoch: BootEpoch(0), relay: None };
        let place = if self.list.len() < NODES_MAX {
            self.list.push(node);
            self.list.len() - 1
        } else {
            let mut places = (0..NODES_MAX).map(|step| (self.hand + step) % NODES_MAX);
            let place = places.find(|place| !keep.contains(*place as u16))?;
            self.hand = place + 1;
            let old = std::mem::replace(&mut self.list[place], node);
            self.index.remove(&old.id);
            self.reused.push(place as u16);
            place
        };
        self.index.insert(id, place as u16);
        Some(place as u16)
    }

    /// Indexes reassigned since the last call. State stored under them belongs to the previous node.
    #[inline]
    pub(crate) fn take_reused(&mut self) -> Vec<u16> {
        std::mem::take(&mut self.reused)
    }

    #[inline]
    pub fn known(&self, id: NodeId) -> Option<u16> {
        self.index.get(&id).copied()
    }

    #[inline]
    pub fn get(&self, index: u16) -> Option<&Node> {
        self.list.get(usize::from(index))
    }

    /// Nodes that may receive calls and events.
    #[inline]
    pub fn live(&self) -> NodeSet {
        self.live
    }

    /// Nodes to keep connections to.
    #[inline]
    pub fn connected(&self) -> NodeSet {
        self.live.union(self.watched)
    }

    /// Replaces the list of live nodes.
    #[inline]
    pub fn replace(&mut self, peers: &[Peer]) {
        self.live = self.place(peers);
        self.find_near();
    }

    /// Whether a node is live and in this node's failure domain.
    #[inline]
    pub fn is_near(&self, node: u16) -> bool {
        self.near.contains(node)
    }

    /// Replaces the list of the nodes in this node's failure domain.
    pub fn set_domain(&mut self, nodes: &[NodeId]) {
        nodes.clone_into(&mut self.domain);
        self.find_near();
    }

    fn find_near(&mut self) {
        let mut near = NodeSet::EMPTY;
        self.domain.iter().filter_map(|id| self.known(*id)).for_each(|index| near.insert(index));
        self.near = near.intersection(self.live);
    }

    /// Replaces the list of nodes to stay connected to even if they are not live.
    #[inline]
    pub fn watch(&mut self, peers: &[Peer]) {
        self.watched = self.place(peers);
    }

    fn place(&mut self, peers: &[Peer]) -> NodeSet {
        // Nodes of the previous lists also keep their indexes, since data may still be on its way to them.
        let mut keep = self.connected();
        peers.iter().filter_map(|peer| self.known(peer.node)).for_each(|index| keep.insert(index));
        let mut placed = NodeSet::EMPTY;
        for peer in peers {
            let Some(index) = self.index_keeping(peer.node, keep) else { continue };
            keep.insert(index);
            let node = &mut self.list[usize::from(index)];
            node.epoch = peer.epoch;
            node.relay = peer.relay.parse().ok();
            placed.insert(index);
        }
        placed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(node: u8, epoch: u64) -> Peer {
        Peer { node: NodeId([node; 16]), epoch: BootEpoch(epoch), relay: "127.0.0.1:1".into() }
    }

    /// Below 256 it is that of [`peer`].
    fn id(n: usize) -> NodeId {
        NodeId(std::array::from_fn(|at| if at == 1 { n + n / 256 } else { n } as u8))
    }

    #[test]
    fn sets_list_their_members_in_order() {
        let mut set = NodeSet::EMPTY;
        [255, 0, 64, 63].iter().for_each(|node| set.insert(*node));
        assert_eq!(set.iter().collect::<Vec<_>>(), [0, 63, 64, 255]);
        set.remove(63);
        assert!(!set.contains(63) && set.contains(64) && !set.is_empty());
        assert_eq!((set.only(), NodeSet::EMPTY.only()), (None, None));
        [0, 255].iter().for_each(|node| set.remove(*node));
        assert_eq!(set.only(), Some(64));
    }

    #[test]
    fn a_small_set_has_the_same_members() {
        for members in [&[][..], &[0, 63], &[64], &[1, 511]] {
            let mut set = NodeSet::EMPTY;
            members.iter().for_each(|node| set.insert(*node));
            let small = SmallNodeSet::new(set);
            assert_eq!((small.get(), small.is_empty()), (set, members.is_empty()));
        }
    }

    #[test]
    fn watched_nodes_keep_their_index_and_do_not_live() {
        let mut nodes = Nodes::default();
        nodes.replace(&[peer(1, 1), peer(2, 1)]);
        nodes.replace(&[peer(2, 1)]);
        nodes.watch(&[peer(1, 1)]);
        for node in 0..=NODES_MAX {
            nodes.index(id(node));
        }
        assert_eq!((nodes.known(NodeId([1; 16])), nodes.known(NodeId([2; 16]))), (Some(0), Some(1)));
        assert_eq!(nodes.live().iter().collect::<Vec<_>>(), [1]);
        assert_eq!(nodes.connected().iter().collect::<Vec<_>>(), [0, 1]);
    }

    #[test]
    fn an_index_stays_while_nodes_come_and_go() {
        let mut nodes = Nodes::default();
        nodes.replace(&[peer(1, 1), peer(2, 1)]);
        nodes.replace(&[peer(2, 5)]);
        assert_eq!(nodes.live().iter().collect::<Vec<_>>(), [1]);
        assert_eq!(nodes.get(1).unwrap().epoch, BootEpoch(5));
        assert_eq!(nodes.known(NodeId([1; 16])), Some(0));
        for node in 0..NODES_MAX {
            nodes.index(id(node));
        }
        assert!(nodes.index(NodeId([7; 16])).is_some());
        let mut other = [9; 16];
        other[0] = 1;
        assert!(nodes.take_reused().is_empty());
        assert_eq!(nodes.index(NodeId(other)), Some(0), "the first that does not live");
        assert_eq!((nodes.take_reused(), nodes.known(NodeId([1; 16]))), (vec![0], None));
        assert_eq!(nodes.index(NodeId([1; 16])), Some(2), "1 lives");
        let mut peers: Vec<_> = (0..NODES_MAX).map(|node| Peer { node: id(node), ..peer(0, 1) }).collect();
        nodes.replace(&peers);
        assert_eq!(nodes.live().iter().count(), NODES_MAX);
        assert_eq!(nodes.index(NodeId(other)), None, "all live");
        peers[7].node = NodeId(other);
        nodes.replace(&peers);
        assert_eq!(nodes.live().iter().count(), NODES_MAX - 1, "the place of one that lived is kept for now");
        nodes.replace(&peers);
        assert_eq!(nodes.live().iter().count(), NODES_MAX);
        assert_eq!(nodes.known(NodeId([7; 16])), None);
    }
}
