//! The inputs from which snapshots and deltas are built.

use crate::realm::Realm;
use crate::share::Share;
use base::ids::{BootEpoch, Match, NodeId, RealmId, RouteKind, SnapshotVersion};
use rkyv::{Archive, Deserialize, Serialize};

/// One route: which shards of this node, and which other nodes, want (realm, kind, policy, URI).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Route {
    pub realm: RealmId,
    pub kind: RouteKind,
    pub policy: Match,
    pub uri: String,
    pub shards: u128,
    /// Ascending.
    pub nodes: Vec<NodeId>,
}

/// Another node's announcement of its callees that share a procedure.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NodeShare {
    pub realm: RealmId,
    pub policy: Match,
    pub uri: std::sync::Arc<str>,
    pub node: NodeId,
    pub share: Share,
}

/// The input of a snapshot. `build` sorts, so the order of `realms` and `routes` does not matter; two entries
/// of one key are an error of the caller (asserted).
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Source {
    pub version: SnapshotVersion,
    /// The data-plane process whose claims are folded in.
    pub epoch: BootEpoch,
    /// For each shard of that process, the sequence number of the last claim that is folded in.
    pub claims_folded: Vec<u64>,
    /// The number of the last change of other nodes' routes ([`crate::uplink::Down::Routes`]) that is folded
    /// in.
    pub nodes_folded: u64,
    pub realms: Vec<Realm>,
    pub routes: Vec<Route>,
    /// Of procedures among the routes and nodes that want them; others are left out.
    pub shares: Vec<NodeShare>,
}

/// A change of realms between two snapshots; travels in a link frame.
#[derive(Clone, PartialEq, Eq, Debug, Archive, Serialize, Deserialize)]
pub struct Delta {
    pub version: SnapshotVersion,
    /// The version this follows; a receiver at another version must wait for a full snapshot.
    pub follows: SnapshotVersion,
    pub realms_put: Vec<Realm>,
    pub realms_removed: Vec<RealmId>,
}
