//! Announced payloads that have not arrived: when to request them, and from which peer. Pure.
//!
//! Invariants: at most [`MISSING_MAX`] ids with at most [`ANNOUNCERS_MAX`] peers each; every id has exactly
//! one timer.

use crate::broadcast::message::Id;
use base::deadlines::Deadlines;
use base::ids::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

#[derive(Debug, Default)]
pub struct Missing {
    wanted: BTreeMap<Id, Wanted>,
    timers: Deadlines<Id>,
}

#[derive(Debug)]
struct Wanted {
    /// Peers that have it, with their hop counts; the first is asked next.
    announcers: VecDeque<(NodeId, u8)>,
    at: Instant,
    grafts: u8,
}

/// The next step for a payload whose timer has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    /// Ask this peer; then call [`Missing::asked`].
    Ask(Id, NodeId),
    /// Requests failed too often, or no peer is left. The last peer that had it, if known.
    GiveUp(Option<NodeId>),
}

impl Missing {
    /// `peer` announced the id. `first_at`: when to request it, if it is new. False: the table is full.
    pub fn announced(&mut self, id: Id, peer: NodeId, round: u8, first_at: Instant) -> bool {
        if let Some(wanted) = self.wanted.get_mut(&id) {
            let known = wanted.announcers.iter().any(|(announcer, _)| *announcer == peer);
            if !known && wanted.announcers.len() < ANNOUNCERS_MAX {
                wanted.announcers.push_back((peer, round));
            }
            return true;
        }
        if self.wanted.len() >= MISSING_MAX {
            return false;
        }
        self.timers.insert(first_at, id);
        let announcers = VecDeque::from([(peer, round)]);
        self.wanted.insert(id, Wanted { announcers, at: first_at, grafts: 0 });
        true
    }

    /// The payload arrived. Returns the peers that had announced it, with their hop counts.
    pub fn arrived(&mut self, id: &Id) -> VecDeque<(NodeId, u8)> {
        let Some(wanted) = self.wanted.remove(id) else { return VecDeque::new() };
        self.timers.remove(wanted.at, *id);
        wanted.announcers
    }

    /// The next id whose timer has expired.
    pub fn due(&mut self, now: Instant) -> Option<Due> {
        let id = *self.timers.peek_due(now)?;
        let wanted = self.wanted.get(&id).expect("a timer belongs to an id");
        let next = wanted.announcers.front().map(|(peer, _)| *peer);
        match next {
            Some(peer) if wanted.grafts < GRAFTS_MAX => Some(Due::Ask(id, peer)),
            _ => {
                self.arrived(&id);
                Some(Due::GiveUp(next))
            }
        }
    }

    /// It was requested; the next peer is asked at `again_at`.
    pub fn asked(&mut self, id: Id, again_at: Instant) {
        let Some(wanted) = self.wanted.get_mut(&id) else { return };
        self.timers.reschedule(id, Some(wanted.at), Some(again_at));
        wanted.at = again_at;
        wanted.grafts += 1;
        wanted.announcers.rotate_left(1);
    }

    /// `peer` is gone.
    pub fn forget(&mut self, peer: NodeId) {
        for wanted in self.wanted.values_mut() {
            wanted.announcers.retain(|(announcer, _)| *announcer != peer);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.timers.earliest()
    }

    pub fn len(&self) -> usize {
        self.wanted.len()
    }
}

/// Announced ids whose payload is missing.
pub const MISSING_MAX: usize = 8_192;
/// Peers remembered as having announced one id.
pub const ANNOUNCERS_MAX: usize = 8;
/// Times a missing payload is asked for.
pub const GRAFTS_MAX: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const ID: Id = Id([1; 16]);
    const A: NodeId = NodeId([1; 16]);
    const B: NodeId = NodeId([2; 16]);

    #[test]
    fn announcers_are_asked_in_turn_and_then_it_is_given_up() {
        let (mut missing, now) = (Missing::default(), Instant::now());
        let at = |n: u32| now + Duration::from_secs(1) * n;
        assert!(missing.announced(ID, A, 4, at(1)));
        assert!(missing.announced(ID, B, 2, at(0)));
        assert_eq!((missing.due(now), missing.deadline()), (None, Some(at(1))));
        for (number, peer) in [(1, A), (2, B), (3, A)] {
            assert_eq!(missing.due(at(number)), Some(Due::Ask(ID, peer)));
            missing.asked(ID, at(number + 1));
        }
        assert_eq!(missing.due(at(4)), Some(Due::GiveUp(Some(B))));
        assert_eq!((missing.len(), missing.deadline()), (0, None));
    }

    #[test]
    fn what_came_is_not_asked_for_and_names_its_announcers() {
        let (mut missing, now) = (Missing::default(), Instant::now());
        missing.announced(ID, A, 4, now);
        missing.announced(ID, B, 2, now);
        assert_eq!(missing.arrived(&ID), [(A, 4), (B, 2)]);
        assert_eq!((missing.due(now), missing.arrived(&ID).len()), (None, 0));
    }

    #[test]
    fn nobody_is_asked_who_is_gone() {
        let (mut missing, now) = (Missing::default(), Instant::now());
        missing.announced(ID, A, 4, now);
        missing.forget(A);
        assert_eq!(missing.due(now), Some(Due::GiveUp(None)));
    }

    #[test]
    fn there_is_room_for_so_many() {
        let (mut missing, now) = (Missing::default(), Instant::now());
        let id = |number: usize| Id((number as u128).to_be_bytes());
        assert!((0..MISSING_MAX).all(|number| missing.announced(id(number), A, 0, now)));
        assert!(!missing.announced(id(MISSING_MAX), A, 0, now));
        assert!(missing.announced(id(0), B, 0, now), "one that is known");
    }
}
