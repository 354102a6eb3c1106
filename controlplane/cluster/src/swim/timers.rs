//! The protocol's timers: one of each kind, and one for each suspect. Pure.
//!
//! A newer timer replaces an older one of its kind, which foca would ignore. Of two for the same suspicion
//! the earlier counts. So the number of members bounds the table.

use crate::swim::identity::Identity;
use foca::Timer;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// By kind, and by node for suspicions.
#[derive(Default)]
pub struct Timers(BTreeMap<(u8, Uuid), (Instant, Timer<Identity>)>);

impl Timers {
    pub fn set(&mut self, at: Instant, timer: Timer<Identity>) {
        let key = match &timer {
            Timer::ProbeRandomMember(_) => (0, Uuid::nil()),
            Timer::SendIndirectProbe { .. } => (1, Uuid::nil()),
            Timer::PeriodicAnnounce(_) => (2, Uuid::nil()),
            Timer::PeriodicAnnounceDown(_) => (3, Uuid::nil()),
            Timer::PeriodicGossip(_) => (4, Uuid::nil()),
            Timer::ChangeSuspectToDown { member_id, .. } => (SUSPICION, member_id.node),
            // Members that are down are forgotten by the sweep.
            Timer::RemoveDown(_) => return,
        };
        if key.1.is_nil() || self.0.get(&key).is_none_or(|(_, known)| *known != timer) {
            self.0.insert(key, (at, timer));
        }
    }

    /// Whether this node will declare `node` down unless it objects.
    pub fn accuses(&self, node: Uuid) -> bool {
        self.0.contains_key(&(SUSPICION, node))
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|(at, _)| *at).min()
    }

    /// Takes the earliest timer that is due.
    pub fn pop(&mut self, now: Instant) -> Option<Timer<Identity>> {
        let (_, key) = self.0.iter().map(|(key, (at, _))| (*at, *key)).min().filter(|(at, _)| *at <= now)?;
        self.0.remove(&key).map(|(_, timer)| timer)
    }

    /// Moves all timers into the future.
    pub fn delay(&mut self, by: Duration) {
        self.0.values_mut().for_each(|(at, _)| *at += by);
    }
}

const SUSPICION: u8 = 5;
