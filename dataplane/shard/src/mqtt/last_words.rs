//! Handles what a connection has already sent before a take-over ends it. A client may publish, disconnect
//! and connect again before the shard of its old connection has read any of that.
//!
//! ```text
//! outranked ─▶ ask the driver for unread input ─ none ─▶ end, unless its DISCONNECT came first
//!                    ▲──────── some ────────┘
//! ```
//! The round of the new connection waits meanwhile, as for a [head start](super::head_starts).
//!
//! Invariants: an outranked connection ends within [`HEARING_TIME_MAX`]; what it retains from then on counts
//! as published before its successor connected, by the successor's clock. A will that a shard publishes
//! right after a stall counts against the values of other nodes from before the stall.

use crate::conn::vitals::{EXAMINE_NS, Vitals};
use crate::mqtt::client_ids::Name;
use crate::output::Output;
use crate::wamp::Sessions;
use identity::ConnId;
use router::core::timers::ticks;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct LastWords {
    /// By slot: the name of an outranked connection, and when it ends at the latest.
    outranked: BTreeMap<u32, (Name, Instant)>,
    /// When to examine them again, in order.
    looks: VecDeque<(Instant, ConnId)>,
}

impl Sessions {
    /// Ends an accepted connection once its input is handled. Its successor connected at `successor_ms`.
    pub(super) fn hear_out(&mut self, slot: u32, name: Name, successor_ms: u64) {
        let now = self.router.cx.core.now;
        self.mqtt.client_ids.remove(name, slot);
        self.mqtt.last_words.outranked.insert(slot, (name, now + HEARING_TIME_MAX));
        self.router.broker.retained.cutoffs.insert(slot, successor_ms.saturating_sub(1));
        self.mqtt.takeovers.head_starts.begin(name, now);
        self.look_for_input(slot);
    }

    fn look_for_input(&mut self, slot: u32) {
        let cx = &mut self.router.cx;
        let (id, next) = (cx.clients.at(slot).id, cx.core.now + LOOK_INTERVAL);
        cx.core.budget.spend(EXAMINE_NS);
        cx.clients.outputs.push_back(Output::Examine(id));
        self.mqtt.last_words.looks.push_back((next, id));
        cx.relay.schedule(next);
    }

    /// Ends an outranked connection that has no input left. Returns whether it has.
    pub(super) fn end_if_heard_out(&mut self, slot: u32, vitals: Vitals) -> bool {
        let conn = self.router.cx.clients.at(slot);
        let is_held = conn.postpone.is_some() || conn.mqtt.as_ref().is_some_and(|mqtt| mqtt.holds > 0);
        let ends = self.mqtt.last_words.outranked.contains_key(&slot) && !vitals.unread && !is_held;
        if ends {
            self.end_taken_over(slot);
            self.end_head_starts();
        }
        ends
    }

    /// Examines outranked connections again, and ends those whose time is over.
    pub(super) fn check_outranked(&mut self) {
        let now = self.router.cx.core.now;
        while let Some(&(at, id)) = self.mqtt.last_words.looks.front() {
            if at > now {
                return self.router.cx.relay.schedule(at);
            }
            self.mqtt.last_words.looks.pop_front();
            match self.router.cx.clients.get(id).and(self.mqtt.last_words.outranked.get(&id.slot)) {
                Some((_, end)) if *end <= now => self.end_taken_over(id.slot),
                Some(_) => self.look_for_input(id.slot),
                None => {}
            }
        }
    }

    /// Precedes the will of a connection. That will is older than whatever its client publishes next, even
    /// within the same millisecond.
    pub(super) fn begin_last_words(&mut self, slot: u32) {
        let before_ms = self.router.cx.core.unix_ms().saturating_sub(1);
        let cutoff = self.router.broker.retained.cutoffs.entry(slot).or_insert(before_ms);
        *cutoff = before_ms.min(*cutoff);
        if let Some((name, _)) = self.mqtt.last_words.outranked.remove(&slot) {
            // A will that goes through the disk begins the head start anew.
            self.mqtt.takeovers.head_starts.end(name, self.router.cx.core.now);
            self.schedule_head_starts();
        } else {
            // The client may have moved during a stall, and the word of its successor is still unread.
            let cx = &self.router.cx;
            let stalled = cx.relay.stalled_since(cx.core.now).map(|since| ticks(cx.core.now - since));
            self.router.broker.retained.backdated =
                stalled.map(|ticks| (slot, ticks.try_into().unwrap_or(u16::MAX)));
        }
    }

    pub(super) fn end_last_words(&mut self, slot: u32) {
        self.router.broker.retained.cutoffs.remove(&slot);
        self.router.broker.retained.backdated = None;
    }
}

/// Shorter than a round, so the old connection ends before the new one is accepted.
const HEARING_TIME_MAX: Duration = Duration::from_millis(300);
const LOOK_INTERVAL: Duration = Duration::from_millis(2);
