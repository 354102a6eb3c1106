//! Handles what a connection has already sent before a take-over ends it. A client may publish, disconnect
//! and connect again before the shard of its old connection has read any of that.
//!
//! ```text
//! outranked ─▶ ask the driver for unread input ─ none ─▶ end, unless its DISCONNECT came first
//!                    ▲──────── some ────────┘
//! ```
//! The round of the new connection waits meanwhile, as for a [will barrier](super::will_barriers).
//!
//! Invariants: an outranked connection ends within [`READING_TIME_MAX`]; what it retains from then on counts
//! as published before its successor connected, by the successor's clock. A will that a shard publishes
//! right after a stall counts against the values of other nodes from before the stall.

use crate::conn::vitals::{EXAMINE_NS, Vitals};
use crate::mqtt::client_ids::Name;
use crate::mqtt::{WithMqtt, takeover};
use crate::output::Output;
use crate::service::Sessions;
use identity::{ConnId, Slot};
use router::broker::retained::Backdating;
use router::env::timers::ticks;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Outranked {
    /// The name of an outranked connection, when it ends at the latest, and when its successor connected.
    by_slot: BTreeMap<Slot, (Name, Instant, u64)>,
    /// When to examine them again, in order.
    looks: VecDeque<(Instant, ConnId)>,
}

impl Outranked {
    /// The backdating of the messages that a connection retains, if it is outranked.
    pub fn backdating(&self, slot: Slot) -> Option<Backdating> {
        let (.., successor_ms) = self.by_slot.get(&slot)?;
        Some(Backdating { latest_ms: successor_ms.saturating_sub(1), ticks: 0 })
    }

    pub fn forget(&mut self, slot: Slot) {
        self.by_slot.remove(&slot);
    }
}

/// Ends an accepted connection once its input is handled. Its successor connected at `successor_ms`.
pub(super) fn end_after_input(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    name: Name,
    successor_ms: u64,
) {
    let now = sessions.now();
    sessions.frontends.mqtt().client_ids.remove(name, slot);
    sessions.frontends.mqtt().outranked.by_slot.insert(slot, (name, now + READING_TIME_MAX, successor_ms));
    sessions.frontends.mqtt().takeovers.barriers.begin(name, now);
    look_for_input(sessions, slot);
}

fn look_for_input(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let cx = &mut sessions.router.cx;
    let (id, next) = (cx.clients.at(slot).id, cx.env.now + LOOK_INTERVAL);
    cx.env.budget.spend(EXAMINE_NS);
    cx.clients.ask_driver(Output::Examine(id));
    sessions.frontends.mqtt().outranked.looks.push_back((next, id));
    cx.relay.schedule(next);
}

/// Ends an outranked connection that has no input left. Returns whether it has.
pub(super) fn end_if_all_is_read(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, vitals: Vitals) -> bool {
    let conn = sessions.conn(slot);
    let is_held = conn.postpone.is_some() || conn.mqtt.as_ref().is_some_and(|mqtt| mqtt.holds > 0);
    let ends = sessions.frontends.mqtt().outranked.by_slot.contains_key(&slot) && !vitals.unread && !is_held;
    if ends {
        takeover::end_taken_over(sessions, slot);
        takeover::lift_barriers(sessions);
    }
    ends
}

/// Examines outranked connections again, and ends those whose time is over.
pub(super) fn check_outranked(sessions: &mut Sessions<impl WithMqtt>) {
    let now = sessions.now();
    while let Some(&(at, id)) = sessions.frontends.mqtt().outranked.looks.front() {
        if at > now {
            return sessions.router.cx.relay.schedule(at);
        }
        sessions.frontends.mqtt().outranked.looks.pop_front();
        let outranked = &sessions.frontends.mqtt().outranked;
        match sessions.router.cx.clients.get(id).and(outranked.by_slot.get(&id.slot)) {
            Some((_, end, _)) if *end <= now => takeover::end_taken_over(sessions, id.slot),
            Some(_) => look_for_input(sessions, id.slot),
            None => {}
        }
    }
}

/// Lets the successor of an ending connection go on. A will that goes through the disk delays it again.
pub(super) fn end_barrier(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    if let Some(&(name, ..)) = sessions.frontends.mqtt().outranked.by_slot.get(&slot) {
        sessions.frontends.mqtt().takeovers.barriers.set_end(name, sessions.router.cx.env.now);
        takeover::schedule_barriers(sessions);
    }
}

/// A will is older than whatever its client publishes next, even within the same millisecond.
pub(super) fn backdating_of_will(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) -> Backdating {
    let cx = &sessions.router.cx;
    let latest_ms = cx.env.unix_ms().saturating_sub(1);
    if let Some(outranked) = sessions.frontends.mqtt().outranked.backdating(slot) {
        return Backdating { latest_ms: latest_ms.min(outranked.latest_ms), ..outranked };
    }
    // The client may have moved during a stall, and the claim of its successor is still unread.
    let stalled = cx.relay.stalled_since(cx.env.now).map_or(0, |since| ticks(cx.env.now - since));
    Backdating { latest_ms, ticks: stalled.try_into().unwrap_or(u16::MAX) }
}

/// Shorter than a round, so the old connection ends before the new one is accepted.
const READING_TIME_MAX: Duration = Duration::from_millis(300);
const LOOK_INTERVAL: Duration = Duration::from_millis(2);
