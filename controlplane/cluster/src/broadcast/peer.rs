//! Broadcast state of one peer. Pure.

use crate::broadcast::message::{BATCH_MAX, Id};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Default, Debug)]
pub struct Peer {
    /// Payloads are pushed to it, not only announced.
    pub eager: bool,
    pub rtt: Duration,
    /// Payloads it may lack: the hop count, and when they were last pushed or announced.
    outstanding: BTreeMap<Id, (u8, Instant)>,
    /// To be sent with the next batch.
    announcements: Vec<(Id, u8)>,
    acks: Vec<Id>,
    flush_at: Option<Instant>,
    /// An exchange with it must run.
    pub owed: bool,
}

impl Peer {
    /// Marks an id as outstanding. False: too many are.
    pub fn remember(&mut self, now: Instant, id: Id, round: u8) -> bool {
        if self.outstanding.len() >= OUTSTANDING_MAX && !self.outstanding.contains_key(&id) {
            return false;
        }
        self.outstanding.insert(id, (round, now));
        true
    }

    /// The id goes out with the next batch. True: the batch is full.
    pub fn announce(&mut self, now: Instant, id: Id, round: u8) -> bool {
        self.announcements.push((id, round));
        self.flush_at.get_or_insert(now + BATCH_DELAY);
        self.announcements.len() >= BATCH_MAX
    }

    /// Acknowledges an id with the next batch. True: the batch is full.
    pub fn ack(&mut self, now: Instant, id: Id) -> bool {
        self.acks.push(id);
        self.flush_at.get_or_insert(now + BATCH_DELAY);
        self.acks.len() >= BATCH_MAX
    }

    /// The peer has this payload.
    pub fn has(&mut self, id: &Id) {
        self.outstanding.remove(id);
    }

    pub fn outstanding(&self) -> usize {
        self.outstanding.len()
    }

    /// Announces ids again that are outstanding since `before`, as long as their payload is `held`. Returns
    /// how many were dropped because it is not.
    pub fn announce_again(&mut self, now: Instant, before: Instant, held: impl Fn(&Id) -> bool) -> usize {
        let count = self.outstanding.len();
        self.outstanding.retain(|id, _| held(id));
        let gone = count - self.outstanding.len();
        for (id, (round, at)) in &mut self.outstanding {
            if *at <= before {
                *at = now;
                self.announcements.push((*id, *round));
                self.flush_at.get_or_insert(now);
            }
        }
        gone
    }

    pub fn flush_at(&self) -> Option<Instant> {
        self.flush_at
    }

    /// Takes the pending batches.
    pub fn flush(&mut self) -> (Vec<(Id, u8)>, Vec<Id>) {
        self.flush_at = None;
        (std::mem::take(&mut self.announcements), std::mem::take(&mut self.acks))
    }
}

/// How long an announcement waits for others.
pub const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Ids outstanding at one peer; beyond it the peer is owed an exchange.
pub const OUTSTANDING_MAX: usize = 8_192;
/// Round trips that were measured longer count as this.
pub const RTT_MAX: Duration = Duration::from_secs(5);
