//! State that all parts of a shard use: configuration, time, random numbers, metrics, the turn's budget, and
//! the queues to the other shards and the control plane.

pub(crate) mod claims;
pub mod config;
pub mod inbox;
pub mod lines;
pub mod neighbours;
pub mod nodes;
pub mod pool;
pub mod queue;
pub mod slots;
pub mod span_node;
pub mod text;
pub mod timers;
pub mod traffic;

use crate::env::claims::Claims;
use crate::env::config::RouterConfig;
use crate::env::lines::Lines;
use crate::env::neighbours::Neighbours;
use crate::env::nodes::Nodes;
use crate::env::pool::Pool;
use crate::env::timers::{TICK, Tick};
use crate::env::traffic::Sampler;
use crate::jobs::{Budget, LONG_PAUSE};
use crate::mesh::{Batch, Feeder};
use crate::uplink::{Channel, FeedUp};
use base::ids::{ID_MAX, ShardId, ShardSet};
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use identity::{ConnId, Slot};
use model::metrics::{Counter, Gauge, Metrics};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Fraction of a shard's memory available for events of detached sessions.
const KEPT_MEMORY_PART: u64 = 4;

#[derive(Debug)]
pub struct ShardEnv {
    pub config: RouterConfig,
    pub me: ShardId,
    pub now: Instant,
    /// `now` in timer ticks.
    pub tick: Tick,
    pub metrics: Metrics,
    pub rng: fastrand::Rng,
    pub hasher: RandomState,
    /// Time left in this turn for work that can be postponed.
    pub budget: Budget,
    /// When the next long message may be handled.
    pub long_input_at: Instant,
    /// Buffers for output.
    pub pool: Pool,
    pub neighbours: Neighbours,
    /// The other nodes of the cluster.
    pub nodes: Nodes,
    /// Changes for the control plane.
    pub claims: Claims,
    pub reports: VecDeque<FeedUp>,
    /// Requests to the control plane.
    pub control: Channel,
    pub lines: Lines,
    /// The connection whose message is being handled, or that caused it.
    pub feeder: Feeder,
    /// Connections whose queued replies exceed the limit, each with the connection that sent one of them.
    pub crowded: Vec<(Slot, Feeder)>,
    /// Bytes buffered for incomplete messages of all connections.
    pub partial_bytes: usize,
    /// The shard refuses new connections and ends its sessions.
    pub draining: bool,
    /// A drain with a pause or a pace has begun. `draining` is its last stage.
    pub is_stopping: bool,
    /// Set while somebody watches the traffic of a realm.
    pub sampler: Option<Box<Sampler>>,
    start: Instant,
    /// Shards read no clock: this is one reading of the time since 1970-01-01 UTC, and when it was taken.
    clock: (Duration, Instant),
    last_token: u64,
}

impl ShardEnv {
    pub fn new(config: RouterConfig, now: Instant) -> Self {
        Self {
            me: config.shard,
            now,
            tick: 0,
            metrics: Metrics::default(),
            rng: fastrand::Rng::with_seed(config.seed),
            hasher: RandomState::default(),
            budget: Budget::new(),
            long_input_at: now,
            pool: Pool::default(),
            neighbours: Neighbours::new(config.shards, config.memory_max),
            nodes: Nodes::default(),
            claims: Claims::default(),
            reports: VecDeque::new(),
            control: Channel::default(),
            lines: Lines::default(),
            feeder: Feeder::Nobody,
            crowded: Vec::new(),
            partial_bytes: 0,
            draining: false,
            is_stopping: false,
            sampler: None,
            start: now,
            clock: (Duration::ZERO, now),
            last_token: 0,
            config,
        }
    }

    /// Begins a turn with a new budget if the time has changed.
    #[inline]
    pub fn set_now(&mut self, now: Instant) {
        if now != self.now {
            if self.budget.is_overdrawn() {
                self.long_input_at = now + LONG_PAUSE;
            }
            self.now = now;
            self.tick = (now.saturating_duration_since(self.start).as_millis() / TICK.as_millis()) as Tick;
            self.budget = Budget::new();
        }
    }

    /// When a tick begins.
    #[inline]
    pub fn instant_of(&self, tick: Tick) -> Instant {
        self.start + TICK * tick
    }

    /// Sets the time of day as time since 1970-01-01 UTC.
    pub const fn set_clock(&mut self, now: Instant, unix: Duration) {
        self.clock = (unix, now);
    }

    /// Milliseconds since 1970-01-01 UTC.
    #[inline]
    pub fn unix_ms(&self) -> u64 {
        let (unix, at) = self.clock;
        (unix + self.now.saturating_duration_since(at)).as_millis() as u64
    }

    /// Nanoseconds since 1970-01-01 UTC.
    pub(crate) fn unix_ns(&self) -> u64 {
        let (unix, at) = self.clock;
        (unix + self.now.saturating_duration_since(at)).as_nanos() as u64
    }

    /// Microseconds since 1970-01-01 UTC.
    pub fn unix_us(&self) -> u64 {
        let (unix, at) = self.clock;
        (unix + self.now.saturating_duration_since(at)).as_micros() as u64
    }

    /// A number that this shard has not used before.
    #[inline]
    pub const fn token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    /// A random id in the global scope (WAMP, basic profile, "IDs").
    #[inline]
    pub fn global_id(&mut self) -> u64 {
        (self.rng.u64(..) & (ID_MAX - 1)) + 1
    }

    /// The other shards of the node.
    #[inline]
    pub fn others(&self) -> ShardSet {
        ShardSet::first(self.config.shards).without(self.me)
    }

    /// The batch for another shard, sent after the turn.
    #[inline]
    pub fn mesh(&mut self, to: ShardId) -> &mut Batch {
        debug_assert_ne!(to, self.me, "a shard does not send itself batches");
        self.metrics.count(Counter::MeshMessages);
        self.neighbours.batch(to)
    }

    /// Bytes of replies that may be queued for a connection before their senders are paused.
    #[inline]
    pub const fn replies_max(&self) -> usize {
        let policy = &self.config.slow_receiver;
        policy.queue_max as usize + policy.reply_reserve as usize
    }

    /// Maximum total size of events kept for detached sessions.
    #[inline]
    pub fn kept_bytes_max(&self) -> usize {
        usize::try_from(self.config.memory_max / KEPT_MEMORY_PART).unwrap_or(usize::MAX)
    }

    /// Records that the current message added to a queue of replies that exceeds its limit.
    #[cold]
    pub fn crowded(&mut self, slot: Slot) {
        let crowded = (slot, self.feeder);
        if self.crowded.last() != Some(&crowded) {
            self.crowded.push(crowded);
        }
    }

    /// The address under which a connection of this shard can be paused.
    #[inline]
    pub fn feeder_of(&self, id: ConnId) -> Feeder {
        Feeder::Here { shard: self.me, slot: id.slot, generation: id.generation }
    }

    /// Sets the gauges and reports all metrics to the uplink thread.
    pub fn report<'a>(&mut self, gauges: impl Iterator<Item = &'a (Gauge, u64)>) {
        gauges.for_each(|(gauge, value)| self.metrics.set(*gauge, *value));
        let (shard, cpu) = (self.me, self.config.cpu);
        let stats = FeedUp::Stats { shard, cpu, metrics: Box::new(self.metrics.clone()) };
        self.reports.retain(|up| !matches!(up, FeedUp::Stats { .. }));
        self.reports.push_back(stats);
    }
}

/// A map keyed by ids that peers choose, hence with a keyed hash.
pub type IdMap<V> = HashMap<u64, V, RandomState>;
