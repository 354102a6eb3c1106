//! Lanes: the connections that this shard keeps to other nodes, and their queues.

use crate::env::ShardEnv;
use crate::env::pool::Pool;
use crate::env::queue::SendQueue;
use crate::error::RouterError;
use crate::relay::circuit::Role;
use crate::relay::faults::Fault;
use crate::relay::open::Callers;
use crate::relay::output::{Dial, Output};
use crate::relay::{
    BACKOFF_MAX, BACKOFF_MIN, FIRST_HOLD_TIME, FIRST_PAUSE_MAX, HANDSHAKE_TIME_MAX, HOLD_TIME, Loss, Relay,
};
use base::backoff::Backoff;
use base::ids::BootEpoch;
use bytes::Bytes;
use identity::{ConnId, Slot};
use model::metrics::Counter;
use std::io;
use std::net::SocketAddr;
use std::time::Instant;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LaneState {
    /// It connects at this time.
    Waiting { until: Instant },
    /// The driver connects it.
    Dialing(Dial),
    /// It has the circuit in this slot, whose handshake may not be complete.
    Linked { slot: Slot, open: bool },
}

/// One of the connections to a node.
#[derive(Debug)]
pub(super) struct Lane {
    pub node: u16,
    pub address: SocketAddr,
    pub epoch: BootEpoch,
    pub state: LaneState,
    /// Number of the last successful connection attempt.
    pub attempt: u64,
    /// Failed attempts since a circuit was last open.
    failures: u32,
    /// When the last open circuit was lost.
    pub down_since: Instant,
    /// Until then new frames are queued until a circuit opens.
    holds_until: Instant,
    /// No circuit was open yet.
    is_new: bool,
    /// Its port has refused a connection since the last open circuit.
    has_ended: bool,
    pub fault: Fault,
    /// Requests may be sent to the node; otherwise it is only watched.
    pub is_used: bool,
    /// The data plane counts as reachable: see [`crate::relay::reach`].
    pub is_reachable: bool,
    /// Frames that wait for a circuit.
    held: SendQueue,
    held_events: u64,
    pub calls: Callers,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Queued {
    Yes,
    /// The queue is full because the node is too slow.
    Full,
    /// There is no connection to the node.
    Down,
}

impl Lane {
    pub const fn is_open(&self) -> bool {
        matches!(self.state, LaneState::Linked { open: true, .. })
    }

    fn holds(&self, now: Instant) -> bool {
        now < self.holds_until
    }
}

impl Relay {
    /// The lane to a node for a key, such as a session's slot. Frames of one key stay in order.
    #[inline]
    pub fn lane_of(&self, node: u16, key: u32) -> usize {
        match self.config.as_ref().map_or(1, |config| config.connections) {
            1 => usize::from(node),
            connections => usize::from(node) * connections + key as usize % connections,
        }
    }

    /// Updates the lanes for a new list of nodes. A node that restarts gets new ones.
    pub(crate) fn follow_nodes(&mut self, env: &mut ShardEnv) {
        let Some(config) = &self.config else { return };
        let connections = config.connections;
        if self.finishing {
            return;
        }
        let (live, connected) = (env.nodes.live(), env.nodes.connected());
        for at in 0..self.lanes.len() {
            let Some(lane) = &mut self.lanes[at] else { continue };
            let node = env.nodes.get(lane.node).filter(|_| connected.contains(lane.node));
            let was_used = std::mem::replace(&mut lane.is_used, live.contains(lane.node));
            // Connect at once to a node that is back, whatever the back-off of its lane.
            let pauses = lane.is_used && !was_used && !lane.is_reachable;
            let stays = node.is_some_and(|node| node.epoch == lane.epoch && node.relay == Some(lane.address));
            if !stays || pauses {
                self.lane_remove(env, at, false);
            }
        }
        for index in connected.iter() {
            let Some(node) = env.nodes.get(index) else { continue };
            let (epoch, Some(address)) = (node.epoch, node.relay) else { continue };
            let first = usize::from(index) * connections;
            if self.lanes.len() < first + connections {
                self.lanes.resize_with(first + connections, || None);
            }
            for at in first..first + connections {
                if self.lanes[at].is_none() {
                    self.lanes[at] = Some(Box::new(Lane {
                        node: index,
                        address,
                        epoch,
                        state: LaneState::Waiting { until: env.now },
                        attempt: 0,
                        failures: 0,
                        down_since: env.now,
                        holds_until: env.now + FIRST_HOLD_TIME,
                        is_new: true,
                        has_ended: false,
                        fault: Fault::default(),
                        is_used: env.nodes.live().contains(index),
                        is_reachable: false,
                        held: SendQueue::default(),
                        held_events: 0,
                        calls: Callers::default(),
                    }));
                    self.lane_dial(env, at);
                }
            }
        }
    }

    pub(crate) fn lane_dial(&mut self, env: &mut ShardEnv, at: usize) {
        self.last_dial += 1;
        let dial = Dial(self.last_dial);
        let Some(lane) = self.lanes.get_mut(at).and_then(Option::as_mut) else { return };
        lane.state = LaneState::Dialing(dial);
        let address = lane.address;
        env.metrics.count(Counter::RelayDials);
        self.outputs.push_back(Output::Connect { dial, address });
    }

    fn dialing(&self, dial: Dial) -> Option<usize> {
        let mut lanes = self.lanes.iter();
        lanes.position(|lane| lane.as_ref().is_some_and(|lane| lane.state == LaneState::Dialing(dial)))
    }

    pub fn lane_connected(&mut self, env: &mut ShardEnv, dial: Dial, conn: ConnId) -> bool {
        let Some(at) = self.dialing(dial) else { return false };
        let Some(lane) = self.lanes[at].as_mut() else { return false };
        lane.state = LaneState::Linked { slot: conn.slot, open: false };
        lane.attempt = dial.0;
        let origin = lane.address.ip().into();
        self.begin(env, conn, (Role::Lane(at), origin), HANDSHAKE_TIME_MAX);
        true
    }

    pub fn lane_dial_failed(&mut self, env: &mut ShardEnv, dial: Dial, error: &io::Error) {
        if let Some(at) = self.dialing(dial) {
            self.set_lane_reachable(at, false);
            if let Some(lane) = &mut self.lanes[at] {
                lane.has_ended |= !lane.is_new && error.kind() == io::ErrorKind::ConnectionRefused;
            }
            self.lane_fault(at, error);
            self.lane_back_off(env, at, "");
        }
    }

    /// Sets whether the lane reaches its data plane: see [`crate::relay::reach`].
    pub(crate) fn set_lane_reachable(&mut self, at: usize, is_reachable: bool) {
        if let Some(Some(lane)) = self.lanes.get_mut(at) {
            self.reach_changed |= std::mem::replace(&mut lane.is_reachable, is_reachable) != is_reachable;
        }
    }

    /// Whether the data plane of a node has ended, whatever the control plane says. Silence is no proof.
    pub fn has_ended(&self, node: u16) -> bool {
        let lane = self.lanes.get(self.lane_of(node, 0)).and_then(Option::as_ref);
        lane.is_some_and(|lane| lane.has_ended)
    }

    /// Schedules the next attempt to connect. `reason` applies if none was recorded.
    fn lane_back_off(&mut self, env: &mut ShardEnv, at: usize, reason: &str) {
        self.log_fault(env, at, reason);
        let Some(lane) = self.lanes[at].as_mut() else { return };
        let pause_max = if lane.is_new && lane.holds(env.now) { FIRST_PAUSE_MAX } else { BACKOFF_MAX };
        let pause = Backoff { first: BACKOFF_MIN, max: pause_max }.pause(lane.failures);
        let until = env.now + pause + pause.mul_f64(env.rng.f64() / 2.0);
        lane.failures += 1;
        lane.state = LaneState::Waiting { until };
        self.schedule(until);
    }

    /// Uses a circuit that has opened, and sends what was queued.
    pub(crate) fn lane_ready(&mut self, env: &mut ShardEnv, at: usize, slot: Slot) {
        self.end_fault(env, at);
        let Some(lane) = self.lanes[at].as_mut() else { return };
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        lane.state = LaneState::Linked { slot, open: true };
        (lane.failures, lane.is_new, lane.has_ended) = (0, false, false);
        self.uninformed.insert(lane.node);
        circuit.events_queued += std::mem::take(&mut lane.held_events);
        circuit.out.append_all(std::mem::take(&mut lane.held));
        self.set_lane_reachable(at, true);
    }

    /// Handles the loss of a lane's circuit: frames under way are lost, and open calls get an error.
    pub(crate) fn lane_lost(&mut self, env: &mut ShardEnv, at: usize) {
        let now = env.now;
        let Some(lane) = self.lanes[at].as_mut() else { return };
        let was_open = lane.is_open();
        if was_open {
            (lane.down_since, lane.holds_until) = (now, now + HOLD_TIME);
            self.schedule(now + HOLD_TIME);
            self.lane_fail(env, at, RouterError::Canceled, "the connection to the callee's node was lost");
        } else {
            self.set_lane_reachable(at, false);
        }
        let reason = if was_open { "the connection was lost" } else { "the other end closed the connection" };
        self.lane_back_off(env, at, reason);
    }

    /// Drops queued frames, and fails the calls that wait for an answer.
    fn lane_fail(&mut self, env: &mut ShardEnv, at: usize, error: RouterError, text: &'static str) {
        let Some(lane) = self.lanes[at].as_mut() else { return };
        self.queued_bytes -= self.shared.clear(&mut lane.held, &mut env.pool);
        env.metrics.add(Counter::DroppedRelayDown, std::mem::take(&mut lane.held_events));
        let node = lane.node;
        let calls = lane.calls.drain();
        env.metrics.add(Counter::RelayCallsLost, calls.len() as u64);
        self.routes_lost(node, at);
        self.losses.push(Loss::Lane { node, at, calls, error, text });
    }

    /// Removes a lane. `flush`: queued frames are still sent.
    pub(crate) fn lane_remove(&mut self, env: &mut ShardEnv, at: usize, flush: bool) {
        let Some(lane) = self.lanes.get(at).and_then(Option::as_ref) else { return };
        let state = lane.state;
        self.lane_fail(env, at, RouterError::Canceled, "the callee's node is gone");
        self.set_lane_reachable(at, false);
        self.lanes[at] = None;
        if let (LaneState::Linked { slot, .. }, false) = (state, flush) {
            self.drop_circuit(env, slot);
        }
    }

    /// Queues a frame that `write` appends, with at most `bytes_max` bytes. With 0 the frame must be short,
    /// and is accepted even if the queue is full. `events` is the number of events in it.
    #[inline]
    pub(crate) fn lane_send(
        &mut self,
        env: &mut ShardEnv,
        at: usize,
        bytes_max: usize,
        events: u64,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Queued {
        self.lane_append(env, at, bytes_max, (0, 1), events, |out, pool| {
            out.append(pool, |out| {
                out.reserve(bytes_max);
                write(out);
            })
        })
    }

    /// Queues an event whose bytes the lanes to `nodes` nodes share.
    pub(crate) fn lane_share(
        &mut self,
        env: &mut ShardEnv,
        at: usize,
        frame: &Bytes,
        nodes: usize,
    ) -> Queued {
        let sharing = (self.shared.counted(frame), nodes);
        let outcome = self.lane_append(env, at, frame.len(), sharing, 1, |out, pool| {
            out.append_shared(pool, frame.clone());
            0
        });
        if outcome == Queued::Yes {
            self.queued_bytes += self.shared.hold(frame);
        }
        outcome
    }

    /// `append` returns the number of bytes it copies. `counted` bytes of a frame for `nodes` nodes are in
    /// `queued_bytes` already.
    #[inline]
    fn lane_append(
        &mut self,
        env: &mut ShardEnv,
        at: usize,
        bytes_max: usize,
        (counted, nodes): (usize, usize),
        events: u64,
        append: impl FnOnce(&mut SendQueue, &mut Pool) -> usize,
    ) -> Queued {
        let used = self.queued_bytes - counted;
        let is_crowded = used + bytes_max > self.memory_max / 2;
        let (queue_max, fits) = match is_crowded {
            true => self.crowded(env, used, bytes_max, nodes),
            false => (self.lane_queue_max, true),
        };
        let Some(Some(lane)) = self.lanes.get_mut(at) else { return Queued::Down };
        let circuit = match lane.state {
            LaneState::Linked { slot, open: true } => {
                self.circuits.get_mut(slot).filter(|circuit| circuit.is_open()).map(|circuit| (slot, circuit))
            }
            _ => None,
        };
        let (out, count, queued, flush) = match circuit {
            Some((slot, circuit)) => {
                let queued = circuit.queued_bytes();
                (&mut circuit.out, &mut circuit.events_queued, queued, Some((slot, &mut circuit.dirty)))
            }
            None if lane.holds(env.now) => {
                let queued = lane.held.bytes();
                (&mut lane.held, &mut lane.held_events, queued, None)
            }
            None => return Queued::Down,
        };
        // An empty queue accepts any frame that fits. `bytes_max` is 0 if it must not be refused.
        if queued + bytes_max > queue_max && (queued > 0 || !fits) && bytes_max > 0 {
            if is_crowded {
                env.metrics.count(Counter::RelayMemoryFull);
            }
            return Queued::Full;
        }
        self.queued_bytes += append(out, &mut env.pool);
        *count += events;
        env.metrics.count(Counter::RelayFramesSent);
        match flush {
            Some((_, true)) => {}
            Some((slot, dirty)) => {
                *dirty = true;
                self.dirty.push(slot);
            }
            None => {
                let until = lane.down_since + HOLD_TIME;
                self.schedule(until);
            }
        }
        Queued::Yes
    }

    /// Handles the expired timers of a lane. Returns when to call this again.
    pub(crate) fn lane_timeout(&mut self, env: &mut ShardEnv, at: usize) -> Option<Instant> {
        let now = env.now;
        let lane = self.lanes[at].as_ref()?;
        let open = lane.is_open();
        let idle = lane.held.is_empty() && lane.calls.is_empty() && !lane.is_reachable;
        if !open && !idle && !lane.holds(now) {
            // It has held its frames for too long.
            self.set_lane_reachable(at, false);
            self.lane_fail(env, at, RouterError::Unavailable, "the callee's node cannot be reached");
        }
        let lane = self.lanes[at].as_ref()?;
        let hold = (!open && lane.holds(now)).then_some(lane.holds_until);
        match lane.state {
            LaneState::Waiting { until } if until <= now => {
                self.lane_dial(env, at);
                hold
            }
            LaneState::Waiting { until } => Some(hold.map_or(until, |hold| hold.min(until))),
            LaneState::Dialing(_) | LaneState::Linked { .. } => hold,
        }
    }
}
