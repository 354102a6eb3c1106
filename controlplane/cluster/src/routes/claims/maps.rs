//! The maps of all owners, as this node holds them.

use crate::routes::claims::contest::Contest;
use crate::routes::claims::message::{About, Head, Life, RouteKey};
use crate::routes::claims::owner::Owner;
use crate::routes::claims::pulls::Pulls;
use crate::routes::claims::table::SlotId;
use base::ids::{BootEpoch, Match, NODES_MAX, NodeId, RealmId};
use bytes::Bytes;
use model::uplink::RouteChange;
use slab::Slab;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// Greater than at any earlier start of this control plane.
    pub epoch: u64,
    /// `cluster.lazy_tick_period`: how often heads are sent to one other node.
    pub tick: Duration,
}

#[derive(Debug)]
pub struct Claims {
    pub(super) settings: Settings,
    /// The first one is this node.
    pub(super) owners: Slab<Owner>,
    pub(super) by_node: BTreeMap<NodeId, u16>,
    /// A new incarnation must be greater than this one, which we used or another node has seen.
    pub(super) life: Life,
    /// The version of this node's map that was last broadcast.
    pub(super) announced: (Life, u64),
    /// The version of the own map when marks were last collected, and when that was.
    pub(super) collect: (u64, Option<Instant>),
    pub(super) contest: Contest,
    pub(super) dirty: VecDeque<(u16, SlotId)>,
    pub(super) exchange: Pulls,
    pub(super) outputs: VecDeque<Output>,
    /// Number of reported routes of other nodes.
    pub(super) shown: usize,
    pub(super) owners_revision: u64,
    pub(super) counts: Counts,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// A message of at most `MESSAGE_BYTES_MAX` for a peer; dropped if the connection has gone meanwhile.
    Send { to: NodeId, bytes: Bytes },
    /// Routes of others that came or went, at most [`ROUTES_PER_OUTPUT`].
    Routes(Vec<RouteChange>),
    /// This is now the data plane of `node`.
    Owner { node: NodeId, epoch: BootEpoch, about: About },
    /// `node` has no data plane, or is no longer of the cluster.
    OwnerGone { node: NodeId },
    /// Another node's registration takes precedence over this one. Sent once.
    Revoke { realm: RealmId, policy: Match, uri: String },
}

/// Counters since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Changes taken from others' maps.
    pub changes: u64,
    pub messages_sent: u64,
    pub bytes_sent: u64,
    /// Requests for missing parts, and those not answered in time.
    pub pulls: u64,
    pub pulls_expired: u64,
    /// Parts that left a gap.
    pub gaps: u64,
    /// Maps fetched again because old removals were no longer recorded.
    pub resets: u64,
    /// Messages of earlier incarnations, and duplicate parts.
    pub stale: u64,
    /// Maps and messages of nodes that are not of the cluster or not connected.
    pub strangers: u64,
    /// Times that another node held a newer map of this node, which then began a new incarnation.
    pub superseded: u64,
    /// Routes and nodes beyond [`ROUTES_MAX`] and [`NODES_MAX`].
    pub refused: u64,
    pub revoked: u64,
}

/// One map, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnerView<'a> {
    pub head: Head,
    pub about: &'a About,
    pub live: bool,
    /// It is known to hold everything its data plane claims.
    pub whole: bool,
    pub routes: usize,
}

impl Claims {
    pub fn new(settings: Settings) -> Self {
        let mut own = Owner::new(settings.node);
        own.live = true;
        Self {
            settings,
            owners: Slab::from_iter([(OWN.into(), own)]),
            by_node: BTreeMap::from([(settings.node, OWN)]),
            life: Life { control: settings.epoch, count: 0 },
            announced: (Life::default(), 0),
            collect: (0, None),
            contest: Contest::default(),
            dirty: VecDeque::new(),
            exchange: Pulls::default(),
            outputs: VecDeque::new(),
            shown: 0,
            owners_revision: 0,
            counts: Counts::default(),
        }
    }

    /// The usable routes of other nodes, as reported by [`Output::Routes`], unordered.
    pub fn routes(&self) -> impl Iterator<Item = (NodeId, &RouteKey)> {
        self.owners.iter().skip(1).flat_map(|(_, owner)| {
            owner.table.iter().filter(|held| held.shown).map(|held| (owner.head.owner, &held.key))
        })
    }

    /// How many [`Claims::routes`] lists.
    pub fn routes_len(&self) -> usize {
        self.shown
    }

    /// Revoked registrations that still exist: a newly linked data plane may have missed [`Output::Revoke`].
    pub fn revoked(&self) -> impl Iterator<Item = &RouteKey> {
        let own = self.own();
        own.table.iter().filter(|held| held.shown && own.table.is_held(held)).map(|held| &held.key)
    }

    /// The data plane of `node`, as reported by [`Output::Owner`].
    pub fn owner_of(&self, node: NodeId) -> Option<(BootEpoch, &About)> {
        self.owner(self.known(node)?).data_plane()
    }

    /// Rises when any node's data plane or incarnation changes.
    pub fn owners_revision(&self) -> u64 {
        self.owners_revision
    }

    /// The control plane incarnation that the node's map comes from, if there is a map.
    pub fn life_of(&self, node: NodeId) -> Option<u64> {
        let head = &self.owner(self.known(node)?).head;
        head.epoch.map(|_| head.life.control)
    }

    /// All that the data plane of `node` claims is known.
    pub fn is_whole(&self, node: NodeId) -> bool {
        self.known(node).is_some_and(|id| self.owner(id).is_whole())
    }

    pub fn owners(&self) -> impl Iterator<Item = OwnerView<'_>> {
        self.by_node.values().map(|id| self.owner(*id)).filter(|owner| !owner.gone).map(|owner| OwnerView {
            head: owner.head,
            about: &owner.about,
            live: owner.live,
            whole: owner.is_whole(),
            routes: owner.table.present().0,
        })
    }

    /// One number over the maps of all live nodes: nodes that agree have the same.
    pub fn digest(&self) -> u64 {
        let mut digest = 0u64;
        for owner in self.by_node.values().map(|id| self.owner(*id)).filter(|owner| owner.is_routed()) {
            let (head, (present, sum)) = (&owner.head, owner.table.present());
            let node = u128::from_le_bytes(head.owner.0);
            let parts = [
                node as u64,
                (node >> 64) as u64,
                head.life.control,
                u64::from(head.life.count),
                head.version,
                present as u64,
                sum,
            ];
            for part in parts {
                digest = (digest ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31);
            }
        }
        digest
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    pub(super) fn own(&self) -> &Owner {
        self.owner(OWN)
    }

    pub(super) fn own_mut(&mut self) -> &mut Owner {
        self.owner_mut(OWN)
    }

    pub(super) fn owner(&self, id: u16) -> &Owner {
        &self.owners[id.into()]
    }

    pub(super) fn owner_mut(&mut self, id: u16) -> &mut Owner {
        &mut self.owners[id.into()]
    }

    /// The number of a node that is of the cluster.
    pub(super) fn known(&self, node: NodeId) -> Option<u16> {
        self.by_node.get(&node).copied().filter(|id| !self.owner(*id).gone)
    }

    /// From now on the node is of the cluster.
    pub(super) fn admit(&mut self, node: NodeId) -> Option<u16> {
        if let Some(id) = self.by_node.get(&node).copied() {
            self.owner_mut(id).gone = false;
            return Some(id);
        }
        if self.by_node.len() >= NODES_MAX {
            self.counts.refused += 1;
            return None;
        }
        let id = self.owners.insert(Owner::new(node)) as u16;
        self.by_node.insert(node, id);
        Some(id)
    }

    pub(super) fn set_live(&mut self, id: u16, live: bool) {
        let owner = self.owner_mut(id);
        if id != OWN && owner.live != live {
            owner.live = live;
            owner.sweep = Some(0);
        }
    }
}

/// The number of this node's own map.
pub(super) const OWN: u16 = 0;
/// Most routes of an owner, marks of routes that went included.
pub const ROUTES_MAX: usize = 1 << 22;
/// Most changes of one [`Output::Routes`]: with the longest URIs they are far from filling memory.
pub const ROUTES_PER_OUTPUT: usize = 512;

const _: () = assert!(NODES_MAX < u16::MAX as usize);
const _: () = assert!(ROUTES_MAX < SlotId::MAX as usize);
