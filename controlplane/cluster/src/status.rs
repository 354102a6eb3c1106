//! Cluster status for operators: everything the admin endpoint shows, as plain data.

use crate::broadcast;
use crate::clocks::Clocks;
use crate::coordinator::Coordinator;
use crate::exchanges;
use crate::joining::Waiting;
use crate::members::Link;
use crate::routes::claims::{self, OwnerView};
use crate::swim::Member;
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Clone, Debug)]
pub struct ClusterStatus {
    /// The condition that keeps the node from serving, and how long it has waited.
    pub waiting: Option<(Waiting, Duration)>,
    /// Members without whose state it serves.
    pub without: Vec<NodeId>,
    pub clocks: Clocks,
    /// The other nodes that membership knows, by id; those that are down or have left too.
    pub members: Vec<MemberStatus>,
    pub exchange: ExchangeStatus,
    pub broadcast: BroadcastStatus,
    pub claims: ClaimsStatus,
    pub objects: ObjectsStatus,
    /// Healed partitions between this node and others, and their total duration.
    pub partitions: u64,
    pub partition_time: Duration,
}

#[derive(Clone, Debug)]
pub struct MemberStatus {
    pub member: Member,
    /// The advertised relay address; none while it has no data plane.
    pub relay: Option<String>,
    /// Epoch of its data plane, and the number of its shards; none while it has none.
    pub data_plane: Option<(u64, u8)>,
    /// This node's data plane is connected to its data plane.
    pub reached: bool,
    /// None: no connection is up.
    pub link: Option<Link>,
    /// When our last exchange with it ended; none: not since the link came up.
    pub synced: Option<Instant>,
    /// An early exchange with it is due.
    pub owed: bool,
    /// The number of its known claims, and whether they are complete.
    pub routes: usize,
    pub claims_whole: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ExchangeStatus {
    pub enabled: bool,
    /// The peer of our running exchange.
    pub running: Option<NodeId>,
    /// Peers with an early exchange due.
    pub queued: usize,
    /// Exchanges that other nodes run with us.
    pub inbound: usize,
    pub counts: exchanges::Counts,
    /// Records changed here by exchanges, whoever began them.
    pub repaired: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct BroadcastStatus {
    pub counts: broadcast::Counts,
    pub peers: usize,
    pub eager: usize,
    /// Ids in the cache, and announced ids whose payload is missing.
    pub ids: usize,
    pub missing: usize,
    /// Records that changed something here.
    pub merged: u64,
    /// Records that were damaged or refused by the store.
    pub refused: u64,
    /// Records that were dropped because too much waited for the store, and are owed an exchange.
    pub dropped: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ClaimsStatus {
    /// Of this node's own map.
    pub version: u64,
    pub routes: usize,
    /// Routes of other nodes that are used here.
    pub remote_routes: usize,
    /// Equal on nodes that hold equal maps of the living.
    pub digest: u64,
    pub counts: claims::Counts,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ObjectsStatus {
    /// Equal on nodes that hold equal objects; 0: nothing is stored.
    pub digest: u64,
    pub records: u64,
}

impl Coordinator {
    /// Collects the status. `objects`: from the store.
    pub fn status(&self, now: Instant, objects: ObjectsStatus) -> ClusterStatus {
        let claims = self.claims();
        let ((peers, eager), (ids, missing)) = (self.broadcast.peers(), self.broadcast.ids());
        let own = claims.owners().find(|map| map.head.owner == self.settings.node);
        ClusterStatus {
            waiting: self.joining.waiting().map(|waiting| (waiting, self.joining.took(now))),
            without: self.joining.without().to_vec(),
            clocks: self.clocks(),
            members: self.member_rows(),
            exchange: ExchangeStatus {
                enabled: self.settings.aae.enabled,
                running: self.exchanges.running(),
                queued: self.exchanges.queued(),
                inbound: self.exchanges.inbound(),
                counts: self.exchanges.counts(),
                repaired: self.counts.repaired,
            },
            broadcast: BroadcastStatus {
                counts: self.broadcast.counts(),
                peers,
                eager,
                ids,
                missing,
                merged: self.counts.merged,
                refused: self.counts.refused,
                dropped: self.counts.dropped,
            },
            claims: ClaimsStatus {
                version: own.as_ref().map_or(0, |map| map.head.version),
                routes: own.map_or(0, |map| map.routes),
                remote_routes: claims.routes_len(),
                digest: claims.digest(),
                counts: claims.counts(),
            },
            objects,
            partitions: self.counts.partitions,
            partition_time: self.counts.partition_time,
        }
    }

    fn member_rows(&self) -> Vec<MemberStatus> {
        let maps: BTreeMap<NodeId, OwnerView<'_>> =
            self.claims().owners().map(|map| (map.head.owner, map)).collect();
        let rows = self.members.iter().filter_map(|(node, row)| {
            let map = maps.get(&node);
            let data_plane = map.and_then(|map| Some((map.head.epoch?.0, map.about.shards)));
            Some(MemberStatus {
                member: row.member.clone()?,
                relay: data_plane.and(map).map(|map| map.about.relay.clone()),
                data_plane,
                reached: self.reaches(node),
                link: row.link,
                synced: self.exchanges.synced(node),
                owed: self.exchanges.is_owed(node),
                routes: map.map_or(0, |map| map.routes),
                claims_whole: map.is_some_and(|map| map.whole),
            })
        });
        rows.collect()
    }
}
