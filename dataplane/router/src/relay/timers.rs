//! Timers of lanes and circuits.
//!
//! A shard sends all its pings in one *beat*, at each full second of the time of day. Nodes whose clocks
//! agree therefore wake each other once a second, and not once for each circuit. Beats and the deadlines of
//! handshakes check the circuits and the unsettled lanes; the timers of other parts of the shard do not.

use crate::env::ShardEnv;
use crate::relay::circuit::{Phase, Role};
use crate::relay::lanes::LaneState;
use crate::relay::{HOLD_TIME, PING_INTERVAL, Relay, SILENCE_MAX, STALL_MIN, SUSPENSION_MIN};
use identity::Slot;
use model::metrics::Counter;
use model::relay::{Kind, put_bare};
use std::time::{Duration, Instant};

/// Beats are at least this far apart, whatever the time of day does.
const BEAT_PAUSE_MIN: Duration = Duration::from_millis(100);
/// A guest that has answered a ping within this time sends none: its pong shows that it is alive.
const PONG_AGE_MAX: Duration = Duration::from_millis(1_250);

const _: () = assert!(PONG_AGE_MAX.as_millis() + 2 * PING_INTERVAL.as_millis() < SILENCE_MAX.as_millis());

impl Relay {
    pub fn timeout(&mut self, env: &mut ShardEnv) {
        let now = env.now;
        let Some(due) = self.next.filter(|due| *due <= now) else { return };
        if now - due > STALL_MIN {
            self.stall = self.stalled_since(now).map(|since| (since, now));
        }
        self.excuse_suspension(env);
        self.next = None;
        if self.next_check.take_if(|at| *at <= now).is_some() {
            self.check(env);
        }
        let deadlines = [self.next_check, self.routes_timeout(env)];
        deadlines.into_iter().flatten().for_each(|next| self.schedule(next));
    }

    fn check(&mut self, env: &mut ShardEnv) {
        let beats = self.next_beat.take_if(|at| *at <= env.now).is_some();
        for at in self.unsettled.clone() {
            self.lane_timeout(env, at).into_iter().for_each(|next| self.schedule_check(next));
        }
        for slot in self.circuits.slots() {
            self.circuit_timeout(env, slot, beats).into_iter().for_each(|next| self.schedule_check(next));
        }
        // A shard whose lanes are all idle beats too: that is how it notices its own stalls.
        if !self.circuits.is_empty() || !self.finishing && !self.witnesses.is_empty() {
            self.start_beat(env);
        }
    }

    /// Schedules the next beat.
    pub(super) fn start_beat(&mut self, env: &ShardEnv) {
        let passed = Duration::from_millis(env.unix_ms() % PING_INTERVAL.as_millis() as u64);
        let pause = PING_INTERVAL.saturating_sub(passed);
        let pause = if pause < BEAT_PAUSE_MIN { pause + PING_INTERVAL } else { pause };
        let at = *self.next_beat.get_or_insert(env.now + pause);
        self.schedule_check(at);
    }

    /// If the shard has just been suspended, does not count that time against other nodes. They may have
    /// closed their ends meanwhile, so lanes keep new frames until their circuits have answered a ping.
    pub fn excuse_suspension(&mut self, env: &ShardEnv) {
        let now = env.now;
        let Some(since) = self.next.max(self.excused_until).filter(|_| self.next.is_some()) else { return };
        let late = now.saturating_duration_since(since);
        if late <= SUSPENSION_MIN {
            return;
        }
        self.excused_until = Some(now);
        for slot in self.circuits.slots() {
            let Some(circuit) = self.circuits.get_mut(slot) else { continue };
            circuit.received_at = now.min(circuit.received_at + late);
            circuit.deadline += late;
            circuit.pinged = None;
        }
        for (at, lane) in self.lanes.iter_mut().enumerate() {
            let Some(lane) = lane else { continue };
            if let LaneState::Linked { slot, open: true } = lane.state {
                (lane.state, lane.holds_until) = (LaneState::Probing { slot }, now + HOLD_TIME);
                self.unsettled.insert(at);
            } else if lane.holds_until >= since {
                lane.holds_until = (lane.holds_until + late).max(now + HOLD_TIME);
            }
        }
    }

    /// The earliest start of a stall that has just ended, so that input may be that old. Beats set a timer
    /// once in [`PING_INTERVAL`].
    pub fn stalled_since(&self, now: Instant) -> Option<Instant> {
        let overdue = self.next.filter(|due| now > *due + STALL_MIN);
        let recent = self.stall.filter(|(_, end)| now < *end + PING_INTERVAL).map(|(since, _)| since);
        overdue.map(|due| due.checked_sub(PING_INTERVAL).unwrap_or(due)).or(recent)
    }

    /// Handles the expired timers of a circuit. Returns when to call this again.
    fn circuit_timeout(&mut self, env: &mut ShardEnv, slot: Slot, beats: bool) -> Option<Instant> {
        let now = env.now;
        let circuit = self.circuits.get_mut(slot)?;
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
        if beats && circuit.is_open() {
            match circuit.role {
                Role::Guest if now < circuit.ponged_at + PONG_AGE_MAX => {}
                Role::Guest => self.ping(env, slot),
                Role::Lane(at) => {
                    if !self.close_if_idle(env, at, slot) {
                        self.ping(env, slot);
                    }
                }
            }
        }
        Some(ends_at)
    }

    /// Only one ping is under way at a time. During a send, its bytes show that this node is alive.
    fn ping(&mut self, env: &mut ShardEnv, slot: Slot) {
        let Some(circuit) = self.circuits.get_mut(slot).filter(|circuit| !circuit.sending) else { return };
        self.last_ping += 1;
        let id = self.last_ping;
        circuit.pinged = Some((id, env.now));
        circuit.events_pinged = circuit.events_sent + circuit.events_queued;
        env.metrics.count(Counter::RelayFramesSent);
        self.queue(env, slot, |out| put_bare(out, Kind::Ping, id));
    }

    pub(crate) fn circuit_ponged(&mut self, env: &mut ShardEnv, slot: Slot, id: u64) {
        let now = env.now;
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        if let Some((_, since)) = circuit.pinged.take_if(|(pinged, _)| *pinged == id) {
            // Everything sent before the ping has arrived.
            circuit.confirmed_at = since;
            let arrived = std::mem::take(&mut circuit.events_pinged);
            // Under a backlog that is sent in slices, they still count as queued.
            circuit.events_queued =
                circuit.events_queued.saturating_sub(arrived.saturating_sub(circuit.events_sent));
            circuit.events_sent = circuit.events_sent.saturating_sub(arrived);
            env.metrics.count(Counter::RelayRoundTrips);
            env.metrics.add(Counter::RelayRoundTripMicros, (now - since).as_micros() as u64);
            if let Role::Lane(at) = circuit.role
                && self.lanes[at].as_ref().is_some_and(|lane| lane.state == LaneState::Probing { slot })
            {
                self.lane_flush(env, at, slot);
            }
        }
    }
}
