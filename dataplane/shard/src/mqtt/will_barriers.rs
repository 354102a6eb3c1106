//! Will barriers: the next connection of a client waits for the last packets of the old one, and for a will
//! on its way through the disk to persistent sessions, since messages with QoS 0 take a shorter way.
//!
//! Invariant: each entry has one end, at most [`STORING_TIME_MAX`] after it last began.

use crate::mqtt::client_ids::Name;
use base::deadlines::Deadlines;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct WillBarriers {
    by_name: BTreeMap<Name, WillBarrier>,
    ends: Deadlines<Name>,
}

#[derive(Debug)]
struct WillBarrier {
    end: Instant,
    /// The tokens of the rounds that wait.
    rounds: Vec<u64>,
}

impl WillBarriers {
    pub fn begin(&mut self, name: Name, now: Instant) {
        self.set_end(name, now + STORING_TIME_MAX);
    }

    /// The will is on disk, and the inbox is passing it on.
    pub fn stored(&mut self, name: Name, now: Instant) {
        if let Some(start) = self.by_name.get(&name) {
            self.set_end(name, start.end.min(now + PASSING_TIME));
        }
    }

    pub fn set_end(&mut self, name: Name, end: Instant) {
        let start = self.by_name.entry(name).or_insert(WillBarrier { end, rounds: Vec::new() });
        self.ends.reschedule(name, Some(std::mem::replace(&mut start.end, end)), Some(end));
    }

    /// Lets a round wait for the will of a name. False: it need not.
    pub fn delay(&mut self, name: Name, round: u64) -> bool {
        let start = self.by_name.get_mut(&name).filter(|start| start.rounds.len() < ROUNDS_MAX);
        start.map(|start| start.rounds.push(round)).is_some()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.ends.earliest()
    }

    /// Removes a will barrier that is over. Returns its rounds.
    pub fn take_due(&mut self, now: Instant) -> Option<Vec<u64>> {
        Some(self.by_name.remove(&self.ends.pop_due(now)?.0)?.rounds)
    }
}

const STORING_TIME_MAX: Duration = Duration::from_millis(500);
/// Time for a stored will to reach other shards, and the disks of other nodes.
const PASSING_TIME: Duration = Duration::from_millis(50);
/// Rounds that wait for one will.
const ROUNDS_MAX: usize = 8;
