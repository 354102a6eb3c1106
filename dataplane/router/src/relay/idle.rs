//! Lanes that connect on their first frame, and close their circuit when they are unused.
//!
//! ```text
//! idle ── a frame, witness not down ──▶ waking ── handshake ──▶ open ── unused, all confirmed ──▶ idle
//!   ▲                                     └ witness down, or WAKE_HOLD_TIME over ─▶ refuses frames
//!   └──────────────────────────── witness down, or unused ──────────────────────────────┘
//! ```
//! Invariants: a circuit is closed only after a pong has confirmed its last frame, so nothing is under way.
//! The lane is idle from that moment on, and its next frame takes a new circuit.

use crate::env::ShardEnv;
use crate::relay::lanes::{Lane, LaneState};
use crate::relay::{FINISH_TIME, Relay, WAKE_HOLD_TIME};
use identity::Slot;
use model::relay::{IDLE_VERSION, Kind, put_bare};
use std::time::Instant;

impl Lane {
    /// Notes whether the lane was in use since the last call. Returns when it last was.
    fn last_use(&mut self, now: Instant, is_needed: bool) -> Instant {
        if std::mem::take(&mut self.is_active) || is_needed || !self.calls.is_empty() {
            self.active_at = now;
        }
        self.active_at
    }
}

impl Relay {
    /// Keeps a lane connected until [`Relay::unpin`], for a session that may be silent.
    pub fn pin(&mut self, at: usize) {
        *self.pins.entry(at).or_default() += 1;
    }

    pub fn unpin(&mut self, at: usize) {
        if let Some(pins) = self.pins.remove(&at).filter(|pins| *pins > 1) {
            self.pins.insert(at, pins - 1);
        }
    }

    /// Whether frames wait for a lane that is expected to connect in a moment. The shard's timer fires when
    /// that ends.
    #[inline]
    pub fn is_waking(&self) -> bool {
        !self.waking.is_empty()
    }

    /// Prepares a lane without a usable circuit for a frame.
    #[cold]
    #[inline(never)]
    pub(super) fn wake(&mut self, env: &mut ShardEnv, at: usize) {
        self.excuse_suspension(env);
        let Some(lane) = self.lanes[at].as_mut() else { return };
        match lane.state {
            LaneState::Idle if !lane.sighting.is_down => {
                (lane.down_since, lane.holds_until) = (env.now, env.now + WAKE_HOLD_TIME);
                self.lane_dial(env, at);
                self.schedule_check(env.now + WAKE_HOLD_TIME);
            }
            // It is flushed at the next timer, and must refuse nothing before that.
            LaneState::Probing { slot } if !lane.holds(env.now) => return self.lane_flush(env, at, slot),
            LaneState::Probing { .. } => {}
            _ => return,
        }
        self.waking.insert(at);
    }

    pub(super) fn end_waking(&mut self, env: &ShardEnv, at: usize) {
        if self.waking.remove(&at) && self.waking.is_empty() {
            self.schedule(env.now);
        }
    }

    /// Stops the attempts of a lane that holds no frames, if it is unused or its witness makes them.
    pub(super) fn stop_if_unwanted(&mut self, env: &ShardEnv, at: usize) {
        let (Some(config), Some(lane)) = (&self.config, self.lanes[at].as_mut()) else { return };
        let is_unused = env.now >= lane.last_use(env.now, false) + config.idle_timeout;
        let has_circuit = matches!(lane.state, LaneState::Linked { .. });
        if !lane.is_standing && !has_circuit && (is_unused || lane.sighting.is_down) {
            (lane.state, lane.failures, lane.has_ended) = (LaneState::Idle, 0, false);
            self.unsettled.remove(&at);
        }
    }

    /// Closes the circuit of a lane that has been unused for long enough. Returns whether it has.
    pub(super) fn close_if_idle(&mut self, env: &mut ShardEnv, at: usize, slot: Slot) -> bool {
        let (Some(config), Some(Some(lane)), Some(circuit)) =
            (&self.config, self.lanes.get_mut(at), self.circuits.get(slot))
        else {
            return false;
        };
        // Release 0.1.0 would count the connection as lost.
        if lane.is_standing || circuit.version < IDLE_VERSION {
            return false;
        }
        let is_busy = circuit.paused || matches!(lane.state, LaneState::Probing { .. });
        let used_at = lane.last_use(env.now, is_busy || self.pins.contains_key(&at));
        if env.now < used_at + config.idle_timeout || circuit.confirmed_at < used_at {
            return false;
        }
        lane.state = LaneState::Idle;
        self.queue(env, slot, |out| put_bare(out, Kind::Idle, 0));
        self.retire(env, slot);
        true
    }

    /// Closes an unused circuit.
    pub(crate) fn retire(&mut self, env: &ShardEnv, slot: Slot) {
        if let Some(circuit) = self.circuits.get_mut(slot) {
            circuit.is_retired = true;
            self.close(slot, env.now + FINISH_TIME);
        }
    }
}
