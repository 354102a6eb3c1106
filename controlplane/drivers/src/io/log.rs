//! Log lines for notices.

use crate::node::Notice;
use cluster::Notice as Cluster;
use tracing::{debug, error, info, warn};

/// Logs an event of the node and its data plane.
pub fn node(notice: &Notice) {
    match notice {
        Notice::Linked { pid, epoch, known } => {
            info!(pid, epoch = format!("{:016x}", epoch.0), claims_known = known, "data plane linked");
        }
        Notice::Lost { pid, expected: true } => info!(pid, "the data plane has left"),
        Notice::Lost { pid, expected: false } => warn!(pid, "the uplink to the data plane is gone"),
        Notice::Refused { uplink, reason } => warn!(uplink = uplink.0, reason, "refused an uplink"),
        Notice::Violation { uplink, reason } => error!(uplink = uplink.0, reason, "closed an uplink"),
        Notice::SnapshotRefused { version, reason } => {
            error!(version = version.0, reason, "the data plane refused a snapshot");
        }
        Notice::Resynced { shard, seq } => debug!(shard = shard.0, seq, "claims are whole"),
        Notice::Draining { pid } => info!(pid, "the data plane is draining"),
        Notice::Stalled { pid, shards } => {
            let shards: Vec<_> = shards.iter().map(|shard| shard.0).collect();
            error!(pid, ?shards, "the data plane stands still: these shards do not report");
        }
        Notice::Resumed { pid } => warn!(pid, "the data plane runs again"),
    }
}

/// Logs an event of the cluster.
pub fn cluster(notice: &Cluster) {
    match notice {
        Cluster::Joined { after, members: 0, .. } => {
            warn!(
                ?after,
                "no other node was found, serving alone; one with another key or env does not answer"
            );
        }
        Cluster::Joined { after, members, without } if without.is_empty() => {
            info!(?after, members, "joined the cluster");
        }
        Cluster::Joined { after, members, without } => {
            let without: Vec<_> = without.iter().map(ToString::to_string).collect();
            warn!(?after, members, without = without.join(" "), "joined, without the state of some nodes");
        }
        Cluster::ClaimsEnded => warn!("the data plane did not come back; its routes are withdrawn"),
        Cluster::Refused { reason } => warn!(reason, "a record of another node is not used"),
    }
}
