//! The regular work of the store.

use crate::db::worker::{Changes, Worker};
use crate::replica::announcement::Encoded;
use base::ids::NodeId;

/// The result of upkeep.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Upkeep {
    /// Objects that were settled are to be sent to the other nodes.
    pub changes: Changes,
    /// To be sent to every connected node over the horizon's channel.
    pub announcement: Option<Encoded>,
    /// To be sent to this node over the same channel.
    pub question: Option<(NodeId, Vec<u8>)>,
    /// More deletions are due, so the next upkeep should come soon.
    pub has_more: bool,
}

impl Worker {
    /// Periodic maintenance, about once a second: resolves concurrent values, advances the horizon and
    /// collects the tombstones below it. `cluster_ms` is how far the cluster's clock is ahead of this node's,
    /// if known.
    pub fn upkeep(&mut self, cluster_ms: Option<i64>) -> Upkeep {
        if self.poisoned {
            return Upkeep::default();
        }
        self.follow_clock(cluster_ms);
        // A restored disk must not settle values before it has met other nodes.
        if self.first_contact.is_some() {
            self.settle();
            self.stamp_anew();
        }
        let has_more = self.collect();
        let (announcement, question) = (self.horizon.announcement(), self.horizon.question());
        Upkeep { changes: self.take_changes(), announcement, question, has_more }
    }
}
