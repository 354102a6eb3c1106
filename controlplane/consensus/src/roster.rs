//! The members of the Raft group.

use base::ids::NodeId;
use serde::{Deserialize, Serialize};

/// A Raft member id: a random number that is valid for one copy of the log.
pub type SeatId = u64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seat {
    pub id: SeatId,
    #[serde(with = "NodeBytes")]
    pub node: NodeId,
    pub is_voter: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "NodeId")]
pub struct NodeBytes(pub [u8; 16]);

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Roster {
    /// The log entry that made it.
    pub index: u64,
    pub seats: Vec<Seat>,
    /// Member ids and incarnations of the nodes that an operator removed, oldest first.
    pub barred: Vec<u64>,
}

impl Roster {
    pub fn seat(&self, id: SeatId) -> Option<Seat> {
        self.seats.iter().copied().find(|seat| seat.id == id)
    }

    pub fn seat_of(&self, node: NodeId) -> Option<Seat> {
        self.seats.iter().copied().find(|seat| seat.node == node)
    }

    pub fn voters(&self) -> impl Iterator<Item = Seat> {
        self.seats.iter().copied().filter(|seat| seat.is_voter)
    }

    pub fn is_voter(&self, id: SeatId) -> bool {
        self.voters().any(|seat| seat.id == id)
    }

    pub fn has_majority(&self, counts: impl Fn(&Seat) -> bool) -> bool {
        self.voters().filter(counts).count() * 2 > self.voters().count()
    }

    pub fn without(&self, id: SeatId) -> Self {
        let mut next = self.clone();
        next.seats.retain(|seat| seat.id != id);
        next
    }

    pub fn with(&self, seat: Seat) -> Self {
        let mut next = self.without(seat.id);
        next.seats.push(seat);
        next.seats.sort_by_key(|seat| seat.node);
        next
    }

    pub fn barring(&self, numbers: [u64; 2]) -> Self {
        let mut next = self.clone();
        next.barred.extend(numbers);
        next.barred.drain(..next.barred.len().saturating_sub(BARRED_MAX));
        next
    }

    pub fn is_bounded(&self) -> bool {
        self.seats.len() <= SEATS_MAX && self.barred.len() <= BARRED_MAX
    }

    pub fn is_valid(&self) -> bool {
        let is_unique = |seat: &Seat| {
            self.seats.iter().filter(|other| other.id == seat.id || other.node == seat.node).count() == 1
        };
        self.is_bounded()
            && self.voters().next().is_some()
            && self.seats.iter().all(|seat| seat.id != 0 && is_unique(seat))
    }
}

const SEATS_MAX: usize = 64;
const BARRED_MAX: usize = 64;
