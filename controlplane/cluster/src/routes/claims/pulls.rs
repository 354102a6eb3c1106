//! The connected peers, and which maps are being asked of them. Pure.

use crate::routes::claims::message::Head;
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Pulls {
    pub peers: BTreeMap<NodeId, Peer>,
    /// By owner: the peer asked, and when.
    pub pulls: BTreeMap<u16, (NodeId, Instant)>,
    /// Owners whose maps are to be pulled next, and a peer that has them.
    pub wanted: BTreeMap<u16, NodeId>,
    pub tick_at: Option<Instant>,
    /// The peer that was last sent heads.
    pub last_ticked: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    /// Its heads were received.
    pub heads_seen: bool,
    /// Heads it had that were newer than the maps here.
    pub owed: Vec<Head>,
}

impl Pulls {
    /// When something is due.
    pub fn deadline(&self) -> Option<Instant> {
        let pulls = self.pulls.values().map(|(_, at)| *at + PULL_TIME_MAX);
        pulls.chain(self.tick_at).min()
    }

    pub fn forget(&mut self, id: u16) {
        self.pulls.remove(&id);
        self.wanted.remove(&id);
    }
}

/// Pulls under way at a time.
pub const PULLS_MAX: usize = 16;
/// A pull not answered for this long is given up.
pub const PULL_TIME_MAX: Duration = Duration::from_secs(2);
