//! Frames about other nodes for the data plane: their relays, domains and routes, and revoked registrations.

use base::ids::{Match, NODES_MAX, NodeId, RealmId};
use cluster::routes::remote::Remote;
use model::uplink::{DOMAIN_UPLINK, Down, Peer};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

#[derive(Default, Debug)]
pub struct RemoteUpdates {
    /// The nodes that the data plane may send to; none: not known yet.
    peers: Option<Vec<Peer>>,
    peers_due: bool,
    /// Nodes that the data plane connects to though they are down.
    watched: Option<Vec<Peer>>,
    watched_due: bool,
    /// The other nodes of this node's failure domain.
    domain: Option<Vec<NodeId>>,
    domain_due: bool,
    /// The data plane understands [`Down::Domain`].
    takes_domain: bool,
    /// Registrations that are lost: after a partition there may be thousands.
    revocations: VecDeque<Down>,
    /// The number of frames that the uplink's queue has room for. Route changes wait when room is short;
    /// urgent frames have a reserve of [`ROOM_KEPT`].
    pub room: usize,
    /// When to try again, because frames wait for room.
    retry_at: Option<Instant>,
}

impl RemoteUpdates {
    pub fn new() -> Self {
        Self { room: usize::MAX, ..Self::default() }
    }

    /// A data plane is new, and knows nothing of other nodes.
    pub fn restart(&mut self, protocol: u32) {
        self.takes_domain = protocol >= DOMAIN_UPLINK;
        self.domain_due = self.domain.is_some();
        self.peers_due = self.peers.is_some();
        self.watched_due = self.watched.is_some();
    }

    /// The data plane is gone, and its registrations with it.
    pub fn stop(&mut self) {
        self.revocations.clear();
        self.retry_at = None;
    }

    pub fn set_peers(&mut self, peers: Vec<Peer>) {
        assert!(peers.len() <= NODES_MAX, "membership has a bound");
        self.peers_due |= self.peers.as_ref() != Some(&peers);
        self.peers = Some(peers);
    }

    pub fn set_watched(&mut self, peers: Vec<Peer>) {
        self.watched_due |= self.watched.as_ref() != Some(&peers);
        self.watched = Some(peers);
    }

    pub fn set_domain(&mut self, nodes: Vec<NodeId>) {
        self.domain_due |= self.domain.as_ref() != Some(&nodes);
        self.domain = Some(nodes);
    }

    pub fn revoke(&mut self, realm: RealmId, policy: Match, uri: String) {
        self.revocations.push_back(Down::Revoke { realm, policy, uri });
    }

    /// Takes the place of one frame that can wait; false: there is none.
    pub fn take_room(&mut self) -> bool {
        let has_room = self.room > ROOM_KEPT;
        self.room -= usize::from(has_room);
        has_room
    }

    /// The next frame. `is_held`: only revocations are sent.
    pub fn next(&mut self, now: Instant, remote: &mut Remote, is_held: bool) -> Option<Down> {
        self.retry_at = None;
        if !self.revocations.is_empty() {
            if self.take_room() {
                return self.revocations.pop_front();
            }
            self.retry_at = Some(now + ROOM_RETRY);
        }
        if is_held {
            return None;
        }
        if std::mem::take(&mut self.domain_due) && self.takes_domain {
            return self.domain.clone().map(|nodes| Down::Domain { nodes });
        }
        if std::mem::take(&mut self.peers_due) {
            return self.peers.clone().map(|peers| Down::Peers { peers });
        }
        if std::mem::take(&mut self.watched_due) {
            return self.watched.clone().map(|peers| Down::Watch { peers });
        }
        if !remote.has_frame() {
            return None;
        }
        if !self.take_room() {
            self.retry_at = Some(now + ROOM_RETRY);
            return None;
        }
        remote.frame()
    }

    /// When to call [`RemoteUpdates::next`] again, if frames wait for room.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }
}

/// Frames of the uplink's queue that changes of routes leave to others.
pub const ROOM_KEPT: usize = 16;
/// How soon an uplink without room is looked at again.
pub const ROOM_RETRY: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;
    use model::uplink::LINK_PROTOCOL_MIN;

    #[test]
    fn each_data_plane_that_understands_it_hears_of_the_domain_once() {
        let (mut updates, nodes) = (RemoteUpdates::new(), vec![NodeId([2; 16])]);
        let frame = Some(Down::Domain { nodes: nodes.clone() });
        let next = |updates: &mut RemoteUpdates| updates.next(Instant::now(), &mut Remote::default(), false);
        updates.set_domain(nodes.clone());
        updates.restart(LINK_PROTOCOL_MIN);
        assert_eq!(next(&mut updates), None);
        updates.restart(DOMAIN_UPLINK);
        assert_eq!(next(&mut updates), frame);
        updates.set_domain(nodes);
        assert_eq!(next(&mut updates), None);
    }
}
