//! Connections to the shards of other nodes.
//!
//! ```text
//! publish, call ▶ lane ▶ circuit ═══ TCP ═══ circuit (guest) ▶ topics, procedures, mesh of the other node
//!      answers ◀──────── circuit ═══════════ circuit ◀ answers
//! ```
//! A *lane* is one of the connections that this shard may have to a node. It lasts as long as the node, and
//! uses one *circuit* after the other. A *guest* is a circuit dialed by a shard of another node; here it acts
//! like a session that publishes and calls. Requests go from lane to guest, and answers back. Of all lanes of
//! a node to another one, only the *witness* is always connected.
//!
//! Invariants: a guest's publications and calls stay in this node; a session's requests use one lane; a call
//! is sent once and answered once, by its callee or the loss of its circuit; a closed circuit has no frame
//! under way.

pub(crate) mod calls;
pub mod carry;
pub mod circuit;
mod circuits;
mod events;
mod faults;
pub mod frames;
mod greeting;
mod holds;
mod idle;
pub mod lanes;
mod memory;
mod open;
pub mod output;
mod reach;
mod routes;
mod succession;
mod timers;
pub mod tls;
mod witness;

#[cfg(test)]
pub(crate) mod tests;

use crate::env::nodes::NodeSet;
use crate::env::pool::{Segment, SendBuf};
use crate::env::{IdMap, ShardEnv};
use crate::error::RouterError;
use crate::mesh::{Caller, RouteSource};
use crate::relay::output::Output;
use crate::relay::tls::TlsConfig;
use crate::values::Route;
use base::ids::ShardSet;
use base::log_limiter::LogLimiter;
use circuit::{Circuit, Phase, Role};
use circuits::Circuits;
use identity::{ConnId, Origin, Slot};
use lanes::Lane;
use memory::SharedFrames;
use model::keys::ClusterKeys;
use model::metrics::{Counter, Gauge};
use model::noise::{Entropy, Terms};
use routes::RouteExchange;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use std::vec::IntoIter;
use succession::{Hosts, Succession};

/// The configuration of a shard's connections to other nodes.
#[derive(Clone, Debug)]
pub struct RelayConfig {
    /// Values on which the other nodes must agree.
    pub terms: Terms,
    /// Number of connections to each other node, at least one.
    pub connections: usize,
    /// How long an unused lane stays connected. Zero: all lanes are always connected.
    pub idle_timeout: Duration,
    /// Maximum number of bytes queued for one other node.
    pub queue_max: usize,
    /// `None` if relay connections are not encrypted.
    pub tls: Option<TlsConfig>,
    /// Used by this shard only.
    pub entropy: Entropy,
}

#[derive(Debug, Default)]
pub struct Relay {
    /// `None` on a single node.
    config: Option<RelayConfig>,
    /// Limit on the queued bytes of a lane.
    lane_queue_max: usize,
    circuits: Circuits,
    /// By node index, `connections` for each node.
    lanes: Vec<Option<Box<Lane>>>,
    /// The lanes that are neither open nor idle. Only these have timers.
    unsettled: BTreeSet<usize>,
    /// Those of them that hold frames only because they were idle, or the shard was suspended.
    waking: BTreeSet<usize>,
    /// For each lane, how many sessions need it to stay connected.
    pins: BTreeMap<usize, usize>,
    /// The shards that have witnesses.
    witnesses: ShardSet,
    hosts: Hosts,
    /// Guests whose handshake waits for other shards, by token.
    successions: IdMap<Succession>,
    routes: RouteExchange,
    /// Number of accepted circuits whose handshake is not complete.
    unauthenticated: usize,
    guests: usize,
    /// Limits log lines about refused guests.
    refusals: LogLimiter<1>,
    circuits_made: u64,
    last_dial: u64,
    last_ping: u64,
    /// The control plane must be told which data planes are reachable.
    reach_changed: bool,
    dirty: Vec<Slot>,
    outputs: VecDeque<Output>,
    /// Queued bytes of all circuits and lanes. A shared frame counts once.
    pub queued_bytes: usize,
    shared: SharedFrames,
    /// Limit on the queued bytes: see [`memory`].
    memory_max: usize,
    /// Buffer for a frame to several lanes.
    scratch: Vec<u8>,
    /// When [`Relay::timeout`] has something to do.
    next: Option<Instant>,
    /// When a lane or a circuit has. Other parts of the shard use `next` too.
    next_check: Option<Instant>,
    /// When the next pings are sent.
    next_beat: Option<Instant>,
    /// A suspension of the shard was allowed for up to this time.
    excused_until: Option<Instant>,
    /// Start and end of the last time in which the shard did not run.
    stall: Option<(Instant, Instant)>,
    finishing: bool,
    /// Losses that the other parts of the shard have yet to handle.
    pub losses: Vec<Loss>,
    /// Nodes that may have missed client ids of this shard.
    pub uninformed: NodeSet,
}

/// The loss of a connection to another node.
#[derive(Debug)]
pub enum Loss {
    /// The frames of a lane are lost: its open calls get this error.
    Lane { node: u16, at: usize, calls: Vec<Caller>, error: RouterError, text: &'static str },
    /// A guest is gone: its open calls must be canceled.
    Guest { slot: Slot, circuit: u64, calls: IntoIter<Option<(u64, Route)>> },
    /// The circuit of a lane is closed.
    Circuit { slot: Slot },
    /// A guest that has sent routes is gone, so their removals may be lost.
    Routes(RouteSource),
}

/// Interval of the pings on a circuit.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A circuit that receives nothing for this long is closed. Membership takes longer to detect a crash.
const SILENCE_MAX: Duration = Duration::from_millis(3_500);
/// Time limit for the handshake of a circuit that this shard dialed; for guests it is `timeouts.login`.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(3);
/// How long a lane without a circuit accepts and keeps frames.
const HOLD_TIME: Duration = Duration::from_secs(1);
/// The same for a lane to a node that has just come: it listens once it has the state of the others.
const FIRST_HOLD_TIME: Duration = Duration::from_secs(3);
/// The same for a lane that was idle, unless its witness is down earlier. It allows for three handshakes.
const WAKE_HOLD_TIME: Duration = Duration::from_secs(10);
/// Longest pause between the attempts to connect after that, to a node that has just come.
const FIRST_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Pause before a lane connects again. It doubles with each failure, plus a random part of up to half of it.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// If a timer is later than this, the process was suspended, so the silence of others means nothing.
const SUSPENSION_MIN: Duration = Duration::from_millis(1_500);
/// If a timer is later than this, the shard has stalled, and other nodes may have stopped waiting for it.
const STALL_MIN: Duration = Duration::from_millis(250);
/// How long a draining shard waits until queued bytes are sent.
const FINISH_TIME: Duration = Duration::from_secs(1);

/// The relay's memory is this fraction (one half) of the shard's.
const MEMORY_PART: u64 = 2;

/// Limit on the accepted circuits of a shard.
const GUESTS_MAX: usize = 16_384;
/// The scratch buffer shrinks to this capacity after use.
const SCRATCH_KEEP_BYTES_MAX: usize = 1 << 16;

const _: () = assert!(SILENCE_MAX.as_millis() > 3 * PING_INTERVAL.as_millis());
const _: () = assert!(SILENCE_MAX.as_millis() > 2 * SUSPENSION_MIN.as_millis());

impl Relay {
    /// `memory_max` is the shard's share of `memory.max`, in bytes.
    pub(crate) fn new(config: Option<RelayConfig>, memory_max: u64) -> Self {
        let lane_queue_max = config.as_ref().map_or(0, |config| config.queue_max / config.connections);
        let mut relay = Self { config, lane_queue_max, ..Self::default() };
        relay.renew(None, memory_max);
        relay
    }

    /// Applies a new configuration. Open circuits stay; new ones use the new keys and certificates.
    pub fn renew(&mut self, secrets: Option<(&ClusterKeys, Option<&TlsConfig>)>, memory_max: u64) {
        self.memory_max = usize::try_from(memory_max / MEMORY_PART).unwrap_or(usize::MAX);
        let (Some(config), Some((keys, new_tls))) = (&mut self.config, secrets) else { return };
        config.terms.keys.clone_from(keys);
        // Switching TLS on or off requires a restart.
        if let (Some(tls), Some(new)) = (&mut config.tls, new_tls) {
            tls.clone_from(new);
        }
    }

    /// When to call [`Relay::timeout`] next.
    #[inline]
    pub const fn deadline(&self) -> Option<Instant> {
        self.next
    }

    /// Whether all circuits are closed and no frame waits for one, so that a draining shard can end.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.circuits.is_empty() && !self.is_waking()
    }

    /// Sizes of the tables that must be empty once all sessions have ended.
    pub fn remains(&self) -> [(&'static str, usize); 4] {
        let calls = self.lanes.iter().flatten().map(|lane| lane.calls.len()).sum();
        let of_guests = self.circuits.iter().map(|(_, circuit)| circuit.calls.len()).sum();
        [
            ("calls to other nodes", calls),
            ("calls from other nodes", of_guests),
            ("handshakes that wait for other shards", self.successions.len()),
            ("routes that wait for other nodes", self.routes.unconfirmed()),
        ]
    }

    /// Makes sure that [`Relay::timeout`] runs at this time or earlier.
    #[inline]
    pub fn schedule(&mut self, at: Instant) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Has lanes and circuits checked at this time or earlier.
    fn schedule_check(&mut self, at: Instant) {
        self.next_check = Some(self.next_check.map_or(at, |next| next.min(at)));
        self.schedule(at);
    }

    fn circuit_mut(&mut self, conn: ConnId) -> Option<&mut Circuit> {
        self.circuits.get_mut(conn.slot).filter(|circuit| circuit.generation == conn.generation)
    }

    fn mark_dirty(&mut self, slot: Slot) {
        if let Some(circuit) = self.circuits.get_mut(slot)
            && !circuit.dirty
        {
            circuit.dirty = true;
            self.dirty.push(slot);
        }
    }

    /// The node that a lane leads to.
    #[inline]
    pub fn node_of(&self, lane: usize) -> Option<u16> {
        self.lanes.get(lane)?.as_ref().map(|lane| lane.node)
    }

    /// A circuit's generation, its queued bytes, and the number beyond which callees are held back.
    #[inline]
    pub fn queue_state(&self, slot: Slot) -> Option<(u32, usize, usize)> {
        let circuit = self.circuits.get(slot)?;
        Some((circuit.generation, circuit.queued_bytes(), self.lane_queue_max))
    }

    /// Resumes reading a paused circuit. Returns false if it is gone.
    #[inline]
    pub fn unpause(&mut self, conn: ConnId, now: Instant) -> bool {
        let Some(circuit) = self.circuit_mut(conn) else { return false };
        circuit.paused = false;
        // Nothing could be received while it was paused.
        circuit.received_at = now;
        true
    }

    /// Accepts a connection on the relay's listener. Returns false to refuse it.
    pub fn accept(&mut self, env: &mut ShardEnv, conn: ConnId, from: Origin) -> bool {
        let unauthenticated_max =
            env.config.limits.logins_pending_max.div_ceil(env.config.shards as u32) as usize;
        let full = self.unauthenticated >= unauthenticated_max || self.guests >= GUESTS_MAX;
        if self.config.is_none() || full || env.draining {
            env.metrics.count(Counter::ConnectionsRefused);
            return false;
        }
        self.unauthenticated += 1;
        self.guests += 1;
        self.begin(env, conn, (Role::Guest, from), env.config.login_timeout);
        true
    }

    /// Handles bytes of a connection to another node. Returns those that are frames.
    #[inline]
    pub fn receive<'b>(&mut self, env: &mut ShardEnv, conn: ConnId, bytes: &'b [u8]) -> Cow<'b, [u8]> {
        let now = env.now;
        let Some(circuit) = self.circuit_mut(conn) else { return Cow::Borrowed(&[]) };
        circuit.received_at = now;
        let is_sealed = circuit.tls.is_some();
        env.metrics.add(Counter::RelayBytesReceived, bytes.len() as u64);
        let plain = match is_sealed {
            true => Cow::Owned(self.unseal(env, conn.slot, bytes)),
            false => Cow::Borrowed(bytes),
        };
        match self.circuits.get(conn.slot).map(|circuit| &circuit.phase) {
            Some(Phase::Open) => plain,
            Some(Phase::Greeting(_)) if !plain.is_empty() => {
                self.greet(env, conn.slot, &plain).to_vec().into()
            }
            _ => Cow::Borrowed(&[]),
        }
    }

    /// Counts the bytes of a circuit's incomplete frame against the same limit as those of clients.
    pub fn hold_partial(&mut self, env: &mut ShardEnv, conn: ConnId) {
        let Some(circuit) = self.circuit_mut(conn) else { return };
        let held = circuit.input.len();
        let before = std::mem::replace(&mut circuit.partial_bytes, held);
        env.partial_bytes = env.partial_bytes + held - before;
        if held > before && env.partial_bytes as u64 > env.config.memory_max / 2 {
            env.metrics.count(Counter::LimitReached);
            self.drop_circuit(env, conn.slot);
        }
    }

    /// Marks a circuit as paused. Returns false if it is gone or was paused already.
    #[inline]
    pub fn pause(&mut self, conn: ConnId) -> bool {
        self.circuit_mut(conn).is_some_and(|circuit| !std::mem::replace(&mut circuit.paused, true))
    }

    #[inline]
    pub fn closed(&mut self, env: &mut ShardEnv, conn: ConnId) {
        if self.circuit_mut(conn).is_some() {
            self.excuse_suspension(env);
            self.drop_circuit(env, conn.slot);
        }
    }

    pub fn take_send(&mut self, env: &mut ShardEnv, conn: ConnId) -> SendBuf {
        let has_tls = self.config.as_ref().is_some_and(|config| config.tls.is_some());
        let encrypted_max = if has_tls { self.encrypted_bytes_max(env) } else { usize::MAX };
        let circuit =
            self.circuits.get_mut(conn.slot).filter(|circuit| circuit.generation == conn.generation);
        let Some(circuit) = circuit else { return SendBuf::default() };
        let queued = circuit.out.bytes();
        let mut buf = circuit.out.take(&mut env.pool);
        if has_tls {
            memory::put_back_beyond(&mut buf, encrypted_max, &mut circuit.out);
        }
        if circuit.out.is_empty() {
            circuit.events_sent += std::mem::take(&mut circuit.events_queued);
        }
        circuit.sending_bytes = queued - circuit.out.bytes();
        if let Some(tls) = &mut circuit.tls {
            buf.segments.iter().for_each(|segment| tls.write(segment.as_slice()));
            // The encrypted copy is this circuit's own.
            for frame in memory::shared_in(&buf.segments) {
                self.queued_bytes = self.queued_bytes + frame.len() - self.shared.release(frame);
            }
            env.pool.recycle(buf);
            buf = SendBuf { segments: vec![Segment::Owned(tls.take())] };
        } else {
            memory::shared_in(&buf.segments).for_each(|frame| circuit.sending_shared.push(frame.clone()));
        }
        env.metrics.add(Counter::RelayBytesSent, buf.bytes() as u64);
        buf
    }

    pub fn sent(&mut self, env: &mut ShardEnv, conn: ConnId, ok: bool) {
        let circuit =
            self.circuits.get_mut(conn.slot).filter(|circuit| circuit.generation == conn.generation);
        let Some(circuit) = circuit else { return };
        circuit.sending = false;
        let sent = std::mem::take(&mut circuit.sending_bytes);
        let more = circuit.has_output() || matches!(circuit.phase, Phase::Closing);
        self.queued_bytes -= self.shared.end_send(sent, &mut circuit.sending_shared);
        if !ok {
            self.drop_circuit(env, conn.slot);
        } else if more {
            self.mark_dirty(conn.slot);
        }
    }

    /// The next output for a circuit.
    #[inline]
    pub fn poll(&mut self, env: &mut ShardEnv) -> Option<Output> {
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        while let Some(slot) = self.dirty.pop() {
            let Some(circuit) = self.circuits.get_mut(slot) else { continue };
            circuit.dirty = false;
            if circuit.sending {
                continue;
            }
            if circuit.has_output() {
                circuit.sending = true;
                return Some(Output::Send(ConnId { slot, generation: circuit.generation }));
            }
            if matches!(circuit.phase, Phase::Closing) {
                self.drop_circuit(env, slot);
                return self.outputs.pop_front();
            }
        }
        None
    }

    /// Removes a circuit, closes its socket and reports the resulting losses.
    fn drop_circuit(&mut self, env: &mut ShardEnv, slot: Slot) {
        let Some(mut circuit) = self.circuits.remove(slot) else { return };
        self.queued_bytes -= self.shared.clear(&mut circuit.out, &mut env.pool);
        self.queued_bytes -= self.shared.end_send(circuit.sending_bytes, &mut circuit.sending_shared);
        env.partial_bytes -= circuit.partial_bytes;
        env.metrics.count(match (circuit.is_retired, circuit.greeted) {
            (true, _) => Counter::RelayIdleClosed,
            (false, true) => Counter::RelayLost,
            (false, false) => Counter::RelayHandshakesFailed,
        });
        self.outputs.push_back(Output::Close(ConnId { slot, generation: circuit.generation }));
        match circuit.role {
            Role::Guest => {
                self.guests -= 1;
                self.unauthenticated -= usize::from(!circuit.greeted);
                let calls = std::mem::take(&mut circuit.calls);
                self.losses.push(Loss::Guest { slot, circuit: circuit.id, calls: calls.into_open() });
                self.losses.extend(circuit.route_source().map(Loss::Routes));
            }
            Role::Lane(_) if circuit.is_retired => self.losses.push(Loss::Circuit { slot }),
            Role::Lane(at) => {
                env.metrics.add(Counter::DroppedRelayLost, circuit.events_queued);
                self.losses.push(Loss::Circuit { slot });
                self.lane_lost(env, at);
            }
        }
    }

    /// Closes all circuits once their queued bytes are sent: the last session is gone.
    pub fn finish(&mut self, env: &mut ShardEnv) {
        // The last sessions may have left wills on lanes that are still connecting.
        if self.is_waking() || std::mem::replace(&mut self.finishing, true) {
            return;
        }
        for at in 0..self.lanes.len() {
            self.lane_remove(env, at, true);
        }
        let deadline = env.now + FINISH_TIME;
        for slot in self.circuits.slots() {
            self.close(slot, deadline);
        }
    }

    /// Closes a circuit once its queued bytes are sent, but no later than `deadline`.
    fn close(&mut self, slot: Slot, deadline: Instant) {
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        circuit.phase = Phase::Closing;
        circuit.deadline = deadline;
        self.schedule_check(deadline);
        self.mark_dirty(slot);
    }

    pub fn report(&self, env: &mut ShardEnv) {
        let open = self.circuits.iter().filter(|(_, circuit)| circuit.is_open()).count();
        let unsettled = self.unsettled.iter().filter_map(|at| self.lanes[*at].as_ref());
        let missing = unsettled.filter(|lane| lane.is_missing()).count();
        let [(_, calls), (_, of_guests), ..] = self.remains();
        env.metrics.set(Gauge::RelayConnections, open as u64);
        env.metrics.set(Gauge::RelayConnectionsMissing, missing as u64);
        env.metrics.set(Gauge::RelayQueuedBytes, self.queued_bytes as u64);
        env.metrics.set(Gauge::RelayCallsPending, (calls + of_guests) as u64);
    }
}
