//! Lanes: the connections that this shard may have to other nodes, and their queues.

use crate::env::ShardEnv;
use crate::env::pool::Pool;
use crate::env::queue::SendQueue;
use crate::error::RouterError;
use crate::mesh::Sighting;
use crate::relay::circuit::Role;
use crate::relay::faults::Fault;
use crate::relay::open::Callers;
use crate::relay::output::{Dial, Output};
use crate::relay::witness::witness_shard;
use crate::relay::{
    BACKOFF_MAX, BACKOFF_MIN, FIRST_HOLD_TIME, FIRST_PAUSE_MAX, HANDSHAKE_TIME_MAX, HOLD_TIME, Loss, Relay,
};
use base::backoff::Backoff;
use base::ids::{BootEpoch, ShardSet};
use bytes::Bytes;
use identity::{ConnId, Slot};
use model::metrics::Counter;
use std::io;
use std::net::SocketAddr;
use std::time::Instant;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LaneState {
    /// It connects when it gets a frame.
    Idle,
    /// It connects at this time.
    Waiting { until: Instant },
    /// The driver connects it.
    Dialing(Dial),
    /// It has the circuit in this slot, whose handshake may not be complete.
    Linked { slot: Slot, open: bool },
    /// It has an open circuit, which the other end may have given up while this shard was suspended. Frames
    /// wait for a pong.
    Probing { slot: Slot },
}

/// One of the connections to a node.
#[derive(Debug)]
pub(super) struct Lane {
    pub node: u16,
    pub address: SocketAddr,
    pub epoch: BootEpoch,
    pub state: LaneState,
    /// It speaks for this node: see [`crate::relay::witness`].
    pub is_witness: bool,
    /// It is never idle.
    pub is_standing: bool,
    /// The last report of the node's witness, which may be this lane.
    pub sighting: Sighting,
    /// It was given a frame since the last beat.
    pub is_active: bool,
    /// The last beat that found it in use.
    pub active_at: Instant,
    /// Number of the last successful connection attempt.
    pub attempt: u64,
    /// Failed attempts since a circuit was last open.
    pub failures: u32,
    /// When the last open circuit was lost.
    pub down_since: Instant,
    /// Until then new frames are queued until a circuit opens.
    pub holds_until: Instant,
    /// No circuit was open yet.
    is_new: bool,
    /// Its port has refused a connection since the last open circuit.
    pub has_ended: bool,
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
        self.open_slot().is_some()
    }

    pub const fn open_slot(&self) -> Option<Slot> {
        match self.state {
            LaneState::Linked { slot, open: true } | LaneState::Probing { slot } => Some(slot),
            _ => None,
        }
    }

    /// Whether it lacks a connection that it should have. The first attempt of an idle lane does not count.
    pub fn is_missing(&self) -> bool {
        self.is_used && !self.is_open() && (self.is_standing || self.failures > 0)
    }

    pub fn holds(&self, now: Instant) -> bool {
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
        let (connections, all_stand) = (config.connections, config.idle_timeout.is_zero());
        if self.finishing {
            return;
        }
        let (live, connected) = (env.nodes.live(), env.nodes.connected());
        for at in 0..self.lanes.len() {
            let Some(lane) = &mut self.lanes[at] else { continue };
            let node = env.nodes.get(lane.node).filter(|_| connected.contains(lane.node));
            let was_used = std::mem::replace(&mut lane.is_used, live.contains(lane.node));
            // Connect at once to a node that is back, whatever the back-off of its lane.
            let is_lost = if lane.is_standing { !lane.is_reachable } else { !lane.is_open() };
            let pauses = lane.is_used && !was_used && is_lost;
            let stays = node.is_some_and(|node| node.epoch == lane.epoch && node.relay == Some(lane.address));
            if !stays {
                self.hosts.forget(lane.epoch);
            }
            if !stays || pauses {
                self.lane_remove(env, at, false);
            }
        }
        self.witnesses = ShardSet::EMPTY;
        for index in connected.iter() {
            let Some(node) = env.nodes.get(index) else { continue };
            let (epoch, Some(address)) = (node.epoch, node.relay) else { continue };
            let (first, witness) = (usize::from(index) * connections, witness_shard(env, node.id));
            self.witnesses = self.witnesses.with(witness);
            self.start_beat(env);
            if self.lanes.len() < first + connections {
                self.lanes.resize_with(first + connections, || None);
            }
            for at in first..first + connections {
                if self.lanes[at].is_none() {
                    let is_witness = witness == env.me && at == first;
                    let is_standing = is_witness || all_stand;
                    self.lanes[at] = Some(Box::new(Lane {
                        node: index,
                        address,
                        epoch,
                        state: LaneState::Idle,
                        is_witness,
                        is_standing,
                        sighting: Sighting::default(),
                        is_active: false,
                        active_at: env.now,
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
                    if is_standing {
                        self.lane_dial(env, at);
                        self.schedule_check(env.now + FIRST_HOLD_TIME);
                    }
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
        self.unsettled.insert(at);
        env.metrics.count(Counter::RelayDials);
        self.outputs.push_back(Output::Connect { dial, address });
    }

    fn dialing(&self, dial: Dial) -> Option<usize> {
        let mut unsettled = self.unsettled.iter().copied();
        unsettled
            .find(|at| self.lanes[*at].as_ref().is_some_and(|lane| lane.state == LaneState::Dialing(dial)))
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
            self.report_loss(env, at);
            self.lane_fault(at, error);
            self.lane_back_off(env, at, "");
        }
    }

    /// Sets whether the lane reaches its data plane: see [`crate::relay::reach`].
    pub(crate) fn set_lane_reachable(&mut self, at: usize, is_reachable: bool) {
        if let Some(Some(lane)) = self.lanes.get_mut(at)
            && lane.is_standing
        {
            self.reach_changed |= std::mem::replace(&mut lane.is_reachable, is_reachable) != is_reachable;
        }
    }

    /// Whether the data plane of a node has ended, whatever the control plane says. Silence is no proof.
    pub fn has_ended(&self, node: u16) -> bool {
        let lane = self.lanes.get(self.lane_of(node, 0)).and_then(Option::as_ref);
        lane.is_some_and(|lane| lane.has_ended || lane.sighting.has_ended)
    }

    /// Schedules the next attempt to connect. `reason` applies if none was recorded.
    fn lane_back_off(&mut self, env: &mut ShardEnv, at: usize, reason: &str) {
        self.log_fault(env, at, reason);
        let Some(lane) = self.lanes[at].as_mut() else { return };
        let hurries = (lane.is_new || self.waking.contains(&at)) && lane.holds(env.now);
        let pause_max = if hurries { FIRST_PAUSE_MAX } else { BACKOFF_MAX };
        let pause = Backoff { first: BACKOFF_MIN, max: pause_max }.pause(lane.failures);
        let until = env.now + pause + pause.mul_f64(env.rng.f64() / 2.0);
        lane.failures += 1;
        lane.state = LaneState::Waiting { until };
        self.unsettled.insert(at);
        self.schedule_check(until);
    }

    /// Uses a circuit that has opened.
    pub(crate) fn lane_ready(&mut self, env: &mut ShardEnv, at: usize, slot: Slot) {
        self.end_fault(env, at);
        let Some(lane) = self.lanes[at].as_mut() else { return };
        (lane.failures, lane.is_new, lane.has_ended, lane.is_active) = (0, false, false, true);
        self.lane_flush(env, at, slot);
        self.set_lane_reachable(at, true);
        self.report_open(env, at);
    }

    /// Hands the frames that a lane has held to its open circuit.
    pub(super) fn lane_flush(&mut self, env: &ShardEnv, at: usize, slot: Slot) {
        let Some(lane) = self.lanes[at].as_mut() else { return };
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        lane.state = LaneState::Linked { slot, open: true };
        circuit.events_queued += std::mem::take(&mut lane.held_events);
        circuit.out.append_all(std::mem::take(&mut lane.held));
        self.unsettled.remove(&at);
        self.end_waking(env, at);
        self.mark_dirty(slot);
    }

    /// Handles the loss of a lane's circuit: frames under way are lost, and open calls get an error.
    pub(crate) fn lane_lost(&mut self, env: &mut ShardEnv, at: usize) {
        let now = env.now;
        let Some(lane) = self.lanes[at].as_mut() else { return };
        let was_open = lane.is_open();
        if was_open {
            // After a suspension, all lanes connect at once.
            let was_probing = matches!(lane.state, LaneState::Probing { .. });
            let until = now + if was_probing { FIRST_HOLD_TIME } else { HOLD_TIME };
            (lane.down_since, lane.holds_until) = (now, until);
            self.schedule_check(until);
            // What it has held while probing was never sent, so the next circuit takes it.
            self.fail_requests(
                env,
                at,
                RouterError::Canceled,
                "the connection to the callee's node was lost",
            );
        } else {
            self.set_lane_reachable(at, false);
        }
        let reason = if was_open { "the connection was lost" } else { "the other end closed the connection" };
        self.lane_back_off(env, at, reason);
    }

    /// Drops queued frames, and fails the requests that wait for an answer.
    fn lane_fail(&mut self, env: &mut ShardEnv, at: usize, error: RouterError, text: &'static str) {
        let Some(lane) = self.lanes[at].as_mut() else { return };
        self.queued_bytes -= self.shared.clear(&mut lane.held, &mut env.pool);
        env.metrics.add(Counter::DroppedRelayDown, std::mem::take(&mut lane.held_events));
        self.end_waking(env, at);
        self.fail_requests(env, at, error, text);
    }

    fn fail_requests(&mut self, env: &mut ShardEnv, at: usize, error: RouterError, text: &'static str) {
        let Some(lane) = self.lanes[at].as_mut() else { return };
        let (node, calls) = (lane.node, lane.calls.drain());
        env.metrics.add(Counter::RelayCallsLost, calls.len() as u64);
        if lane.is_witness {
            self.routes.lost(node);
        }
        self.losses.push(Loss::Lane { node, at, calls, error, text });
    }

    /// Removes a lane. `flush`: queued frames are still sent.
    pub(crate) fn lane_remove(&mut self, env: &mut ShardEnv, at: usize, flush: bool) {
        let Some(lane) = self.lanes.get(at).and_then(Option::as_ref) else { return };
        let state = lane.state;
        self.lane_fail(env, at, RouterError::Canceled, "the callee's node is gone");
        self.set_lane_reachable(at, false);
        self.lanes[at] = None;
        self.unsettled.remove(&at);
        if let (LaneState::Linked { slot, .. } | LaneState::Probing { slot }, false) = (state, flush) {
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
        if let Some(Some(lane)) = self.lanes.get(at)
            && !matches!(lane.state, LaneState::Linked { open: true, .. })
        {
            self.wake(env, at);
        }
        let Some(Some(lane)) = self.lanes.get_mut(at) else { return Queued::Down };
        lane.is_active = true;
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
            None if lane.holds(env.now) && lane.state != LaneState::Idle => {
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
            Some((_, true)) | None => {}
            Some((slot, dirty)) => {
                *dirty = true;
                self.dirty.push(slot);
            }
        }
        Queued::Yes
    }

    /// Handles the expired timers of an unsettled lane. Returns when to call this again.
    pub(crate) fn lane_timeout(&mut self, env: &mut ShardEnv, at: usize) -> Option<Instant> {
        let now = env.now;
        let lane = self.lanes[at].as_ref()?;
        let hold = lane.holds(now).then_some(lane.holds_until);
        if hold.is_none() {
            if let LaneState::Probing { slot } = lane.state {
                // A circuit that was given up would have shown it by now.
                self.lane_flush(env, at, slot);
                return None;
            }
            if !lane.held.is_empty() || !lane.calls.is_empty() || lane.is_reachable {
                // It has held its frames for too long.
                self.set_lane_reachable(at, false);
                self.lane_fail(env, at, RouterError::Unavailable, "the callee's node cannot be reached");
            }
            self.end_waking(env, at);
            self.report_loss(env, at);
            self.stop_if_unwanted(env, at);
        }
        match self.lanes[at].as_ref()?.state {
            LaneState::Waiting { until } if until <= now => {
                self.lane_dial(env, at);
                hold
            }
            LaneState::Waiting { until } => Some(hold.map_or(until, |hold| hold.min(until))),
            _ => hold,
        }
    }
}
