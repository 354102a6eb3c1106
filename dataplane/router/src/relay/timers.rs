//! Timers of lanes and circuits.
//!
//! They are few, and pings are sent every second, so all of them are checked at the earliest deadline of any.

use crate::env::ShardEnv;
use crate::relay::circuit::{Phase, Role};
use crate::relay::{PING_INTERVAL, Relay, SILENCE_MAX, STALL_MIN, SUSPENSION_MIN};
use identity::Slot;
use model::metrics::Counter;
use model::relay::{Kind, put_bare};
use std::time::{Duration, Instant};

impl Relay {
    pub fn timeout(&mut self, env: &mut ShardEnv) {
        let Some(due) = self.next.filter(|due| *due <= env.now) else { return };
        let late = env.now - due;
        if late > STALL_MIN {
            self.stall = self.stalled_since(env.now).map(|since| (since, env.now));
        }
        self.next = None;
        for at in 0..self.lanes.len() {
            self.lane_timeout(env, at).into_iter().for_each(|next| self.schedule(next));
        }
        for slot in self.circuits.slots() {
            self.circuit_timeout(env, slot, late).into_iter().for_each(|next| self.schedule(next));
        }
        self.routes_timeout(env).into_iter().for_each(|next| self.schedule(next));
    }

    /// The earliest start of a stall that has just ended, so that input may be that old. Pings set a timer
    /// at least once in [`PING_INTERVAL`].
    pub fn stalled_since(&self, now: Instant) -> Option<Instant> {
        let overdue = self.next.filter(|due| now > *due + STALL_MIN);
        let recent = self.stall.filter(|(_, end)| now < *end + PING_INTERVAL).map(|(since, _)| since);
        overdue.map(|due| due.checked_sub(PING_INTERVAL).unwrap_or(due)).or(recent)
    }

    /// Handles the expired timers of a circuit. Returns when to call this again.
    fn circuit_timeout(&mut self, env: &mut ShardEnv, slot: Slot, late: Duration) -> Option<Instant> {
        let now = env.now;
        let circuit = self.circuits.get_mut(slot)?;
        if late > SUSPENSION_MIN {
            // The process was suspended, so it could not receive from its peers.
            circuit.received_at += late;
            circuit.deadline += late;
        }
        let silent_at = if circuit.paused { now + SILENCE_MAX } else { circuit.received_at + SILENCE_MAX };
        let ends_at = if circuit.is_open() { silent_at } else { circuit.deadline };
        if ends_at <= now {
            // Events that were sent but not acknowledged by a pong are lost too.
            circuit.events_queued += circuit.events_sent;
            let is_greeting = !matches!(circuit.phase, Phase::Open | Phase::Closing);
            if let Role::Lane(at) = circuit.role {
                self.set_lane_reachable(at, false);
            }
            if is_greeting {
                self.circuit_fault(env, slot, &"the other end has not answered the handshake in time");
            }
            self.drop_circuit(env, slot);
            return None;
        }
        if !circuit.is_open() {
            return Some(ends_at);
        }
        if now < circuit.ping_at {
            return Some(ends_at.min(circuit.ping_at));
        }
        circuit.ping_at = now + PING_INTERVAL;
        // Only one ping is under way at a time. During a send, its bytes show that this node is alive.
        if !circuit.sending {
            self.last_ping += 1;
            let id = self.last_ping;
            circuit.pinged = Some((id, now));
            circuit.events_pinged = circuit.events_sent + circuit.events_queued;
            env.metrics.count(Counter::RelayFramesSent);
            self.queue(env, slot, |out| put_bare(out, Kind::Ping, id));
        }
        Some(ends_at.min(now + PING_INTERVAL))
    }

    pub(crate) fn circuit_ponged(&mut self, env: &mut ShardEnv, slot: Slot, id: u64) {
        let now = env.now;
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        if let Some((_, since)) = circuit.pinged.take_if(|(pinged, _)| *pinged == id) {
            // Everything sent before the ping has arrived.
            let arrived = std::mem::take(&mut circuit.events_pinged);
            // Under a backlog that is sent in slices, they still count as queued.
            circuit.events_queued =
                circuit.events_queued.saturating_sub(arrived.saturating_sub(circuit.events_sent));
            circuit.events_sent = circuit.events_sent.saturating_sub(arrived);
            env.metrics.count(Counter::RelayRoundTrips);
            env.metrics.add(Counter::RelayRoundTripMicros, (now - since).as_micros() as u64);
        }
    }
}
