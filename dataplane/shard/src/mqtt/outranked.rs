//! Handles what a connection has already sent before a take-over ends it. A client may publish, disconnect
//! and connect again before the shard of its old connection has read any of that.
//!
//! ```text
//! outranked ─▶ ask the driver for unread input ─ none ─▶ end, unless its DISCONNECT came first
//!                    ▲──────── some ────────┘
//! ```
//! The round of the new connection waits meanwhile, as for a [will barrier](super::will_barriers).
//!
//! Invariants: an outranked connection ends within [`HEARING_TIME_MAX`]; what it retains from then on counts
//! as published before its successor connected, by the successor's clock. A will that a shard publishes
//! right after a stall counts against the values of other nodes from before the stall.

use crate::conn::conns::Conns;
use crate::conn::vitals::{EXAMINE_NS, Vitals};
use crate::mqtt::client_ids::Name;
use crate::mqtt::{WithMqtt, takeover};
use crate::output::Output;
use crate::service::Sessions;
use identity::{ConnId, Slot};
use router::Router;
use router::env::timers::ticks;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Outranked {
    /// The name of an outranked connection, and when it ends at the latest.
    by_slot: BTreeMap<Slot, (Name, Instant)>,
    /// When to examine them again, in order.
    looks: VecDeque<(Instant, ConnId)>,
}

/// Ends an accepted connection once its input is handled. Its successor connected at `successor_ms`.
pub(super) fn hear_out(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, name: Name, successor_ms: u64) {
    let now = sessions.now();
    sessions.frontends.mqtt().client_ids.remove(name, slot);
    sessions.frontends.mqtt().outranked.by_slot.insert(slot, (name, now + HEARING_TIME_MAX));
    sessions.router.broker.retained.cutoffs.insert(slot, successor_ms.saturating_sub(1));
    sessions.frontends.mqtt().takeovers.barriers.begin(name, now);
    look_for_input(sessions, slot);
}

fn look_for_input(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let cx = &mut sessions.router.cx;
    let (id, next) = (cx.clients.at(slot).id, cx.env.now + LOOK_INTERVAL);
    cx.env.budget.spend(EXAMINE_NS);
    cx.clients.outputs.push_back(Output::Examine(id));
    sessions.frontends.mqtt().outranked.looks.push_back((next, id));
    cx.relay.schedule(next);
}

/// Ends an outranked connection that has no input left. Returns whether it has.
pub(super) fn end_if_heard_out(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, vitals: Vitals) -> bool {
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
        match sessions
            .router
            .cx
            .clients
            .get(id)
            .and(sessions.frontends.mqtt().outranked.by_slot.get(&id.slot))
        {
            Some((_, end)) if *end <= now => takeover::end_taken_over(sessions, id.slot),
            Some(_) => look_for_input(sessions, id.slot),
            None => {}
        }
    }
}

/// Precedes the will of a connection. That will is older than whatever its client publishes next, even
/// within the same millisecond.
pub(super) fn begin_cutoff(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let before_ms = sessions.router.cx.env.unix_ms().saturating_sub(1);
    let cutoff = sessions.router.broker.retained.cutoffs.entry(slot).or_insert(before_ms);
    *cutoff = before_ms.min(*cutoff);
    if let Some((name, _)) = sessions.frontends.mqtt().outranked.by_slot.remove(&slot) {
        // A will that goes through the disk begins the will barrier anew.
        sessions.frontends.mqtt().takeovers.barriers.end(name, sessions.router.cx.env.now);
        takeover::schedule_barriers(sessions);
    } else {
        // The client may have moved during a stall, and the word of its successor is still unread.
        let cx = &sessions.router.cx;
        let stalled = cx.relay.stalled_since(cx.env.now).map(|since| ticks(cx.env.now - since));
        sessions.router.broker.retained.backdated =
            stalled.map(|ticks| (slot, ticks.try_into().unwrap_or(u16::MAX)));
    }
}

pub(super) fn end_cutoff(router: &mut Router<Conns>, slot: Slot) {
    router.broker.retained.cutoffs.remove(&slot);
    router.broker.retained.backdated = None;
}

/// Shorter than a round, so the old connection ends before the new one is accepted.
const HEARING_TIME_MAX: Duration = Duration::from_millis(300);
const LOOK_INTERVAL: Duration = Duration::from_millis(2);
