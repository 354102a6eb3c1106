//! Which nodes this node's data plane may send to.
//!
//! When a node is down, perhaps only its control plane is. The relays decide: while the two data planes are
//! connected, the node's routes stay in use. The data plane keeps trying nodes that are down, so their routes
//! return with the connection.
//! ```text
//! alive ─────────────────────────────────────▶ used
//! alive, and was started again ── its data plane is reached, or it has named another ─▶ used
//!                              └─ neither ───▶ only watched: its machine may have been down
//! down ── its data plane is reached ─────────▶ used
//!      └─ it is not ─────────────────────────▶ only watched
//! unknown, but reached when this control plane began: an earlier one used it ─▶ used
//! ```

use crate::joining::Progress;
use crate::members::{Members, Row};
use crate::partitions::Partitions;
use crate::routes::claims::Claims;
use base::ids::{BootEpoch, NodeId};
use model::uplink::Peer;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The data planes that this node's data plane is connected to.
#[derive(Default, Debug)]
pub struct Reach {
    /// The epoch of each, and since when it is connected.
    rows: BTreeMap<NodeId, (BootEpoch, Instant)>,
    /// Nodes used by an earlier control plane that membership does not know yet.
    inherited: BTreeSet<NodeId>,
    /// This node's data plane reports its connections.
    is_reported: bool,
    partitions: Partitions,
    /// The lists last sent to the data plane; none: it may have others, from an earlier control plane.
    used: Option<Vec<Peer>>,
    watched: Option<Vec<Peer>>,
}

/// Members and claims of all nodes.
#[derive(Clone, Copy)]
pub struct Known<'a> {
    /// This node.
    pub own: NodeId,
    pub members: &'a Members,
    pub claims: &'a Claims,
}

impl Reach {
    pub fn data_planes(&self) -> impl Iterator<Item = (NodeId, BootEpoch)> {
        self.rows.iter().map(|(node, (epoch, _))| (*node, *epoch))
    }

    /// A node that is in no cluster has no list to send.
    pub fn new(is_clustered: bool) -> Self {
        let empty = || (!is_clustered).then(Vec::new);
        Self { used: empty(), watched: empty(), ..Self::default() }
    }

    /// All data planes that are reached now, in place of those before.
    pub fn set(&mut self, now: Instant, data_planes: &[(NodeId, BootEpoch)]) {
        let before = std::mem::take(&mut self.rows);
        let since =
            |node, epoch| before.get(node).filter(|(was, _)| was == epoch).map_or(now, |(_, since)| *since);
        self.rows = data_planes.iter().map(|(node, epoch)| (*node, (*epoch, since(node, epoch)))).collect();
        self.is_reported = true;
    }

    pub fn forget(&mut self, node: NodeId) {
        self.partitions.forget(node);
    }

    /// Enables the routes of exactly the usable nodes. Returns nodes that are reachable again and how long
    /// they were not.
    pub fn apply(
        &mut self,
        now: Instant,
        own: NodeId,
        members: &Members,
        claims: &mut Claims,
        is_joined: bool,
    ) -> Vec<(NodeId, Duration)> {
        let mut inherited = std::mem::take(&mut self.inherited);
        if !is_joined {
            inherited.extend(self.rows.keys());
        }
        inherited.retain(|node| !members.knows(*node));
        for node in inherited {
            if self.reaches(Known { own, members, claims }, node) {
                claims.node_up(node);
                self.inherited.insert(node);
            } else {
                claims.node_left(node);
            }
        }
        let rows = members.iter().filter(|(_, row)| row.is_alive() || row.is_down());
        let is_used = |(node, row)| (node, self.is_used(Known { own, members, claims }, node, row));
        let rows: Vec<_> = rows.map(is_used).collect();
        for (node, is_used) in rows {
            if is_used {
                claims.node_up(node);
            } else {
                claims.node_down(node);
            }
        }
        self.healed(now, Known { own, members, claims })
    }

    /// Data planes that are connected are not partitioned, whatever membership says.
    fn healed(&mut self, now: Instant, known: Known<'_>) -> Vec<(NodeId, Duration)> {
        let mut healed = Vec::new();
        for (node, row) in known.members.iter() {
            let Some(member) = &row.member else { continue };
            let is_away = row.is_down() && !self.reaches(known, node);
            let apart = self.partitions.look(now, node, member.identity.epoch, is_away);
            healed.extend(apart.map(|apart| (node, apart)));
        }
        healed
    }

    fn is_used(&self, known: Known<'_>, node: NodeId, row: &Row) -> bool {
        row.is_alive() && !self.is_outlived(known, node, row) || self.reaches(known, node)
    }

    /// The node's control plane has restarted since it sent the claims held here. If the whole machine
    /// restarted, that data plane is gone and its clients have registered elsewhere.
    fn is_outlived(&self, known: Known<'_>, node: NodeId, row: &Row) -> bool {
        let epoch = row.member.as_ref().map_or(0, |member| member.identity.epoch);
        self.is_reported && known.claims.life_of(node).is_some_and(|life| life < epoch)
    }

    /// A data plane of the node is connected: the one whose claims are held, or one without known claims.
    pub fn reaches(&self, known: Known<'_>, node: NodeId) -> bool {
        let held = known.claims.owner_of(node).map(|(epoch, _)| epoch);
        let is_reached =
            self.rows.get(&node).is_some_and(|(epoch, _)| held.is_none_or(|held| held == *epoch));
        is_reached && !known.is_succeeded(node)
    }

    /// Connected data planes whose control planes are away. Joining waits for their claims, which other nodes
    /// hold: without them, pending calls to these data planes would be cancelled.
    pub fn progress(&self, known: Known<'_>) -> impl Iterator<Item = Progress> {
        self.rows.iter().filter(move |(node, _)| !known.members.is_alive(**node)).map(
            move |(node, (_, since))| Progress {
                node: *node,
                lives_since: *since,
                linked_since: known.claims.is_whole(*node).then_some(*since),
                objects: true,
                claims: true,
            },
        )
    }

    /// The nodes that the data plane may send to, if they changed.
    pub fn new_used(&mut self, known: Known<'_>) -> Option<Vec<Peer>> {
        let is_listed = |row: &Row| row.is_alive() || row.is_down();
        let rows = known.members.iter();
        let used = rows.filter(|(node, row)| is_listed(row) && self.is_used(known, *node, row));
        let used = used.map(|(node, _)| node).chain(self.inherited.iter().copied());
        let mut used: Vec<_> = used.filter_map(|node| known.relay(node)).collect();
        used.sort_by_key(|peer| peer.node);
        let is_new = self.used.as_ref() != Some(&used);
        is_new.then(|| self.used.insert(used).clone())
    }

    /// The nodes that the data plane probes without sending to them, if they changed.
    pub fn new_watched(&mut self, known: Known<'_>) -> Option<Vec<Peer>> {
        let is_watched = |node, row: &Row| row.is_down() || row.is_alive() && !self.is_used(known, node, row);
        let watched = known.members.iter().filter(|(node, row)| is_watched(*node, row));
        let watched: Vec<_> = watched.filter_map(|(node, _)| known.relay(node)).collect();
        let is_new = self.watched.as_ref() != Some(&watched);
        is_new.then(|| self.watched.insert(watched).clone())
    }
}

impl Known<'_> {
    /// The data plane of a node and its relay.
    fn relay(self, node: NodeId) -> Option<Peer> {
        let (epoch, about) = self.claims.owner_of(node)?;
        let relay = about.relay.clone();
        (!relay.is_empty()).then_some(Peer { node, epoch, relay })
    }

    /// Another node owns this data plane now: a control plane started on a new store is a new node and adopts
    /// the running data plane. The owner is the node that is alive, or was last.
    fn is_succeeded(self, node: NodeId) -> bool {
        let Some((epoch, _)) = self.claims.owner_of(node) else { return false };
        let lived = |node: NodeId| {
            let is_alive = node == self.own || self.members.is_alive(node);
            (is_alive, self.members.since(node))
        };
        let mut others =
            self.claims.owners().filter(|other| other.head.epoch == Some(epoch) && other.head.owner != node);
        others.any(|other| lived(other.head.owner) > lived(node))
    }
}
