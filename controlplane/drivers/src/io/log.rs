//! Log lines for notices of the cluster.

use cluster::Notice;
use model::roles::Roles;
use tracing::{info, warn};

pub fn cluster(notice: &Notice, roles: Roles) {
    match notice {
        Notice::Joined { after, members: 0, .. } => {
            warn!(
                ?after,
                "no other node was found, serving alone; one with another key or env does not answer"
            );
        }
        Notice::Joined { after, members, without } if without.is_empty() => {
            info!(?after, members, "joined the cluster");
        }
        Notice::Joined { after, members, without } => {
            let without: Vec<_> = without.iter().map(ToString::to_string).collect();
            warn!(?after, members, without = without.join(" "), "joined, without the state of some nodes");
        }
        Notice::ClaimsEnded if !roles.has_data_plane() => {}
        Notice::ClaimsEnded => warn!("the data plane did not come back; its routes are withdrawn"),
        Notice::Refused { reason } => warn!(reason, "a record of another node is not used"),
    }
}
