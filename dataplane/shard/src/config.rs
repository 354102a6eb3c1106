//! The configuration of a shard, and the parts of it that a running shard can change.

use crate::secrets::{ListenerTls, Secrets};
use crate::usage::Usage;
use base::ids::{BootEpoch, ShardId};
use model::config::{Config, Gateway, Http, Limits, Listener, Mqtt, Resume, SlowReceiver, Timeouts};
use model::noise::Entropy;
use model::resume::ResumeToken;
use model::roles::Tags;
use router::env::config::{RouterConfig, SpanConfig};
use router::relay::RelayConfig;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The configuration of a shard.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    pub shard: ShardId,
    pub shards: usize,
    pub cpu: u32,
    /// Identifies this start of the process; a snapshot names the start whose claims it contains.
    pub epoch: BootEpoch,
    pub listeners: Vec<Listener>,
    /// TLS of each listener.
    pub tls: ListenerTls,
    /// Number of client connections for which the process has file descriptors.
    pub descriptors: u32,
    pub limits: Limits,
    /// The same for all shards of the node.
    pub usage: Usage,
    pub timeouts: Timeouts,
    pub slow_receiver: SlowReceiver,
    pub resume: ResumeConfig,
    /// `None` if the node is not in a cluster.
    pub relay: Option<RelayConfig>,
    /// `None` if no listener serves HTTP clients.
    pub http: Option<HttpConfig>,
    pub gateway: Gateway,
    pub mqtt: Mqtt,
    pub spans: SpanConfig,
    /// The node's tags.
    pub tags: Tags,
    /// This shard's share of `gateway.sessions_max`.
    pub hosted_max: u32,
    /// This shard's share of `memory.max`, in bytes.
    pub memory_max: u64,
    /// Seed for session ids, publication ids and hashes.
    pub seed: u64,
}

impl ShardConfig {
    /// The configuration of one shard of a single node without HTTP, on CPU 0. See [`ResumeConfig::new`] for
    /// `secret`.
    pub fn new(
        config: &Config,
        shard: ShardId,
        shards: usize,
        epoch: BootEpoch,
        secret: [u8; 32],
        seed: u64,
    ) -> Self {
        Self {
            shard,
            shards,
            cpu: 0,
            epoch,
            listeners: config.listeners.clone(),
            tls: ListenerTls::default(),
            descriptors: u32::MAX,
            limits: config.limits.clone(),
            usage: Usage::default(),
            timeouts: config.timeouts.clone(),
            slow_receiver: config.slow_receiver.clone(),
            resume: ResumeConfig::new(&config.resume, shards, secret),
            relay: None,
            http: None,
            gateway: config.gateway_in_use(),
            mqtt: config.mqtt_in_use(),
            spans: SpanConfig::new(&config.outbound.tracing, Arc::default()),
            tags: config.tags.clone(),
            hosted_max: 0,
            memory_max: config.memory.max / shards as u64,
            seed,
        }
    }

    /// The part that the router needs.
    pub(crate) fn for_router(&self) -> RouterConfig {
        let Self { shard, shards, cpu, epoch, memory_max, seed, .. } = *self;
        RouterConfig {
            shard,
            shards,
            cpu,
            epoch,
            limits: self.limits.clone(),
            slow_receiver: self.slow_receiver.clone(),
            login_timeout: self.timeouts.login,
            group_expiry: self.mqtt.group_expiry,
            sys_interval: self.mqtt.sys_interval,
            sys_realm: self.mqtt.sys_realm.clone(),
            spans: self.spans.clone(),
            memory_max,
            seed,
        }
    }

    /// Applies those settings that can change at runtime: see [`model::config::Applies::Now`].
    pub fn renew(&mut self, Renewal { config, tls, .. }: &Renewal) {
        self.limits.clone_from(&config.limits);
        self.timeouts.clone_from(&config.timeouts);
        self.tags.clone_from(&config.tags);
        self.memory_max = config.memory.max / self.shards as u64;
        self.resume.renew(&config.resume, self.shards);
        self.gateway = config.gateway_in_use();
        self.spans = SpanConfig::new(&config.outbound.tracing, self.spans.node.clone());
        // Connected clients rely on these two.
        let Mqtt { receive_max, topic_aliases_max, .. } = self.mqtt;
        self.mqtt = Mqtt { receive_max, topic_aliases_max, ..config.mqtt_in_use() };
        if let Some(http) = &mut self.http {
            http.settings.clone_from(&config.http);
        }
        for (index, (own, new)) in self.listeners.iter_mut().zip(&config.listeners).enumerate() {
            // Other changes of a listener require a restart, which applies all of them.
            if (own.transport, own.address, &own.socket) == (new.transport, new.address, &new.socket) {
                own.connections_max = new.connections_max;
                own.origins.clone_from(&new.origins);
                self.tls.renew(index, tls);
            }
        }
        // The file was checked with its own limits; those of the running listeners may be greater.
        let message_max =
            self.listeners.iter().map(|listener| listener.message_max).max().unwrap_or_default();
        self.slow_receiver.clone_from(&config.slow_receiver);
        self.slow_receiver.queue_max = self.slow_receiver.queue_max.max(message_max.saturating_mul(2));
        self.slow_receiver.reply_reserve = self.slow_receiver.reply_reserve.max(message_max);
    }

    pub(crate) fn resume_token(&mut self) -> ResumeToken {
        ResumeToken::new(&self.resume.entropy.draw(), self.shard, self.epoch)
    }

    /// The first slot that the driver may use; lower ones belong to HTTP transports and hosted sessions.
    pub fn first_slot(&self) -> u32 {
        self.hosted_slots().end
    }

    pub(crate) fn hosted_slots(&self) -> Range<u32> {
        self.transport_slots()..self.transport_slots() + self.hosted_max
    }

    pub(crate) fn transport_slots(&self) -> u32 {
        self.http.as_ref().map_or(0, |http| http.transports_max)
    }
}

/// A reloaded configuration with the contents of the files it names.
#[derive(Clone, Debug)]
pub struct Renewal {
    pub config: Config,
    pub secrets: Option<Secrets>,
    pub tls: ListenerTls,
}

/// The configuration of a shard that serves HTTP clients.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    pub settings: Http,
    /// This shard's share of `http.transports_max`.
    pub transports_max: u32,
    /// Source of transport ids.
    pub entropy: Entropy,
}

/// The configuration of session resumption for a shard.
#[derive(Clone, Debug)]
pub struct ResumeConfig {
    /// How long a detached session waits for its client. Zero disables resumption.
    pub window: Duration,
    /// Maximum number of detached sessions.
    pub sessions_max: usize,
    /// Maximum size of the events kept for one session.
    pub buffer_max: usize,
    /// Source of resume tokens, used by this shard only.
    pub entropy: Entropy,
}

impl ResumeConfig {
    /// A shard's share of the node's limits. `seed` must be secret, random and used for nothing else.
    pub fn new(config: &Resume, shards: usize, seed: [u8; 32]) -> Self {
        Self {
            window: config.window,
            sessions_max: (config.sessions_max as usize).div_ceil(shards),
            buffer_max: config.buffer_max as usize,
            entropy: Entropy::new(seed),
        }
    }

    /// Applies a changed configuration. Sessions that are already detached keep their deadline.
    pub fn renew(&mut self, config: &Resume, shards: usize) {
        self.window = config.window;
        self.sessions_max = (config.sessions_max as usize).div_ceil(shards);
        self.buffer_max = config.buffer_max as usize;
    }
}
