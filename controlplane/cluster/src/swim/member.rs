//! A node as membership sees it.

use crate::swim::identity::Identity;
use base::ids::NODES_MAX;
use base::labels;
use std::net::SocketAddr;
use std::time::Instant;

labels! {
    /// The state of a member.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum State {
        Alive = "alive",
        /// It did not answer a probe and may still refute the suspicion.
        Suspect = "suspect",
        Down = "down",
        /// It left the cluster.
        Left = "left",
    }
}

impl State {
    /// Suspects still count as alive.
    pub fn is_alive(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// Another node.
#[derive(Clone, Debug)]
pub struct Member {
    pub identity: Identity,
    pub state: State,
    /// When the state or the identity changed last.
    pub since: Instant,
}

/// A member that is new or has changed.
#[derive(Clone, Debug)]
pub struct Change {
    pub member: Member,
    /// The state before; none: it is new.
    pub before: Option<State>,
    /// It restarted or rejoined under a new identity.
    pub renewed: bool,
}

/// All members at one moment.
#[derive(Clone, Default, Debug)]
pub struct View {
    /// Sorted by node.
    pub members: Vec<Member>,
    /// This node has left the cluster.
    pub left: bool,
    /// The epoch under which the others know this node; 0: none yet. It differs from the epoch at start if
    /// they knew a later one.
    pub epoch: u64,
    /// The address under which they know it.
    pub address: Option<SocketAddr>,
    /// Discovery has found this node and no other.
    pub is_only_seed: bool,
    /// The cluster is full and refuses this node.
    pub is_refused: bool,
}

impl View {
    /// Members to connect to: none once this node has left.
    pub fn living(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.state.is_alive() && !self.left)
    }

    /// Whether a member is down and a later node has its address, as after the loss of a disk.
    pub fn is_replaced(&self, Member { identity, state, since }: &Member) -> bool {
        let follows = |it: &Member| {
            it.identity.address == identity.address && (it.state != State::Down || it.since > *since)
        };
        *state == State::Down && (Some(identity.address) == self.address || self.members.iter().any(follows))
    }
}

/// Most other nodes, including those that are down or have left.
pub const MEMBERS_MAX: usize = NODES_MAX - 1;
