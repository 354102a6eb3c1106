//! The timers of connections. Each has one deadline, and at most one valid entry in the timer wheel.

use crate::conn::conns::Conns;
use identity::{ConnId, Slot};
use router::env::ShardEnv;
use router::env::timers::{Tick, Timers, ticks};
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct ConnTimers {
    wheel: Timers<ConnId>,
    /// Fired entries that have not been handled yet.
    fired: Vec<ConnId>,
}

impl ConnTimers {
    pub fn deadline(&self) -> Option<Tick> {
        self.wheel.deadline()
    }

    pub fn has_fired(&self, now: Tick) -> bool {
        !self.fired.is_empty() || self.deadline().is_some_and(|at| at <= now)
    }

    /// Takes an entry that has fired. It may be stale.
    pub fn take_fired(&mut self, now: Tick) -> Option<ConnId> {
        if self.fired.is_empty() {
            self.wheel.advance(now, &mut self.fired);
        }
        self.fired.pop()
    }
}

impl Conns {
    /// Sets when to check a connection next.
    pub fn set_deadline(&mut self, env: &ShardEnv, slot: Slot, after: Duration) {
        let deadline = env.tick + ticks(after);
        let conn = self.at(slot);
        conn.deadline = deadline;
        if deadline < conn.scheduled {
            self.schedule(slot, deadline);
        }
    }

    /// Adds the connection's only valid entry to the timer wheel; earlier entries become stale.
    pub fn schedule(&mut self, slot: Slot, tick: Tick) {
        let id = self.at(slot).id;
        self.at(slot).scheduled = self.timers.wheel.add(tick, id);
    }

    /// Whether the deadline of a connection has come, after its entry has fired. If not, it gets a new entry.
    pub fn is_due(&mut self, env: &ShardEnv, slot: Slot) -> bool {
        let conn = self.at(slot);
        let deadline = conn.deadline;
        conn.scheduled = Tick::MAX;
        if deadline > env.tick {
            self.schedule(slot, deadline);
        }
        deadline <= env.tick
    }
}
