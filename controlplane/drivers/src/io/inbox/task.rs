//! The state of the partitions' thread, and its loop.

use crate::io::cluster_events::{ClusterEvent, ClusterEvents};
use crate::io::driver::{next_event, sleep_until};
use crate::io::inbox::log_disk::LogDisk;
use crate::io::inbox::migration::Migration;
use crate::io::inbox::nodes::Nodes;
use crate::io::inbox::shards::Shards;
use crate::node::UplinkId;
use base::ids::ShardId;
use local::clock::wall_us;
use model::config::{Config, Discovery};
use model::inbox::PARTITIONS_UPLINK;
use mqtt_store::{Answer, Gateway, Presence, QueuePage, Settings};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

pub type Input = Box<dyn FnOnce(&mut Task) + Send>;

pub struct Task {
    pub gateway: Gateway,
    pub migration: Migration,
    pub disk: LogDisk,
    pub shards: Shards,
    pub nodes: Nodes,
    presence: Presence,
    /// The gateway has the present [`Self::presence`].
    is_presence_known: bool,
    owner_wait: Duration,
    /// While a migration waits for nodes: when to look again.
    review_at: Option<Instant>,
    /// Operators that wait for the gateway, by its tickets.
    pub askers: BTreeMap<u64, oneshot::Sender<Answer>>,
    pub readers: BTreeMap<u64, oneshot::Sender<Option<QueuePage>>>,
}

impl Task {
    pub fn new(
        mut gateway: Gateway,
        migration: Migration,
        disk: LogDisk,
        (shards, nodes): (Shards, Nodes),
        owner_wait: Duration,
    ) -> Self {
        gateway.set_uplink(false);
        let (presence, is_presence_known, review_at, askers, readers) = Default::default();
        Self {
            gateway,
            migration,
            disk,
            shards,
            nodes,
            presence,
            is_presence_known,
            owner_wait,
            review_at,
            askers,
            readers,
        }
    }

    /// `inputs` is bounded by the windows of the shards' pipes, and by the number of operators that wait.
    pub async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        loop {
            self.take_waiting(&mut inputs);
            if self.migration.advance(&mut self.gateway, &self.nodes, self.owner_wait).await {
                self.shards.renew_uplink();
                self.link(None);
                self.is_presence_known = false;
            }
            self.turn();
            // The packets for the shards leave now, even if further inputs wait.
            tokio::task::yield_now().await;
            let deadline = self.deadline();
            if deadline.is_some_and(|at| at <= self.gateway.now()) {
                continue;
            }
            let input: Input = tokio::select! {
                biased;
                () = self.migration.written() => continue,
                input = inputs.recv() => match input {
                    Some(input) => input,
                    None => return,
                },
                result = self.disk.flushed() => Box::new(|task| task.gateway.partitions().flushed(result)),
                event = next_event(&mut self.nodes.cluster) => Box::new(|task| task.take_event(event)),
                () = sleep_until(deadline) => continue,
            };
            self.set_time();
            input(&mut self);
        }
    }

    fn set_time(&mut self) {
        self.gateway.partitions().set_time(Instant::now(), wall_us() / 1_000);
        self.migration.legacy().into_iter().for_each(|legacy| legacy.set_time());
    }

    fn take_waiting(&mut self, inputs: &mut mpsc::UnboundedReceiver<Input>) {
        self.set_time();
        self.disk.try_flushed().into_iter().for_each(|result| self.gateway.partitions().flushed(result));
        for _ in 0..TURN_INPUTS_MAX {
            let event = self.nodes.cluster.as_mut().and_then(ClusterEvents::try_next);
            match (event, inputs.try_recv().ok()) {
                (None, None) => break,
                (event, input) => {
                    event.into_iter().for_each(|event| self.take_event(event));
                    input.into_iter().for_each(|input| input(self));
                }
            }
        }
    }

    fn take_event(&mut self, event: ClusterEvent) {
        if self.nodes.take(self.gateway.partitions(), &event) {
            self.is_presence_known = false;
        }
        if let Some((legacy, cluster)) = self.migration.legacy().zip(self.nodes.cluster.as_ref()) {
            legacy.take(&cluster.links, event);
        }
    }

    fn turn(&mut self) {
        let now = self.gateway.now();
        self.is_presence_known &= self.review_at.take_if(|at| *at <= now).is_none();
        self.is_presence_known &= self.disk.is_short_of_room(now) == self.presence.is_short_of_room;
        if !std::mem::replace(&mut self.is_presence_known, true) {
            self.describe_presence(now);
        }
        self.gateway.turn();
        self.nodes.send(self.gateway.partitions());
        self.gateway.partitions().poll_flush().into_iter().for_each(|flush| self.disk.begin(flush));
        while let Some((ticket, answer)) = self.gateway.poll_answer() {
            self.askers.remove(&ticket).map(|asker| asker.send(answer));
        }
        while let Some((ticket, page)) = self.gateway.poll_page() {
            self.readers.remove(&ticket).map(|reader| reader.send(page));
        }
        let (gateway, links) = (&mut self.gateway, self.nodes.cluster.as_ref().map(|cluster| &cluster.links));
        if let Some(legacy) = self.migration.legacy() {
            legacy.turn(links);
            self.shards.send(|| legacy.machine.poll_down());
            self.shards.admit_clients(now, |shard| legacy.machine.is_in_force(shard));
        } else {
            self.shards.send(|| gateway.poll_down());
            let has_none =
                links.is_none() && gateway.partitions().sets().is_empty() && !gateway.is_exporting();
            self.shards.admit_clients(now, |shard| has_none || gateway.is_in_force(shard));
        }
    }

    fn describe_presence(&mut self, now: Instant) {
        let is_legacy = self.migration.legacy().is_some();
        let &partitions::Settings { count, stores, .. } = self.gateway.partitions().settings();
        let needs_legacy = self.migration.is_held_up(&self.nodes, self.owner_wait)
            || (stores && !self.migration.fits(&self.disk, &self.nodes, count));
        self.review_at = (is_legacy || needs_legacy).then_some(now + REVIEW_PERIOD);
        self.presence = Presence {
            allows_set: self.presence.has_joined && self.nodes.may_found() && !needs_legacy,
            is_legacy,
            is_short_of_room: self.disk.is_short_of_room(now),
            alive: self.nodes.alive(),
            ..std::mem::take(&mut self.presence)
        };
        self.migration.set_joined(self.presence.has_joined);
        self.gateway.set_presence(self.presence.clone());
    }

    pub fn presence(&mut self) -> &mut Presence {
        self.is_presence_known = false;
        &mut self.presence
    }

    pub fn configure(&mut self, config: &Config) {
        self.owner_wait = config.mqtt.owner_wait;
        self.migration.configure(session_settings(config));
        self.gateway.configure(session_settings(config));
        // Roles change only with a restart.
        let partitions = self.gateway.partitions();
        let stores = partitions.settings().stores;
        partitions.configure(partitions::Settings { stores, ..partition_settings(config, &self.disk) });
    }

    /// Replaces the uplink. `data`: the new one, if any, with its number of shards and its protocol.
    pub fn link(&mut self, data: Option<(UplinkId, u8, u32)>) {
        let data = data.map(|(uplink, shards, protocol)| (uplink, shards, protocol >= PARTITIONS_UPLINK));
        let had_uplink = self.shards.link(self.gateway.now(), data);
        self.gateway.set_uplink(data.is_some_and(|(.., is_current)| is_current));
        if let Some(legacy) = self.migration.legacy().filter(|_| had_uplink) {
            legacy.machine.uplink_lost(legacy.now);
        }
    }

    pub fn take_packet(&mut self, shard: ShardId, packet: &[u8]) {
        let is_sound = match self.migration.legacy() {
            Some(legacy) => self.shards.take(shard, packet, |up| legacy.machine.up(legacy.now, shard, up)),
            None => self.shards.take(shard, packet, |up| self.gateway.up(shard, up)),
        };
        if !is_sound {
            self.link(None);
        }
    }

    fn deadline(&mut self) -> Option<Instant> {
        let legacy = self.migration.legacy().and_then(|legacy| legacy.deadline());
        let ends = [self.shards.deadline(), self.nodes.retry_at, self.disk.deadline()];
        ends.into_iter().chain([self.gateway.deadline(), legacy, self.review_at]).flatten().min()
    }
}

pub fn session_settings(Config { mqtt, cluster, .. }: &Config) -> Settings {
    Settings {
        copies: if cluster.discovery == Discovery::None { 1 } else { mqtt.session_copies },
        sessions_max: mqtt.sessions_max as usize,
        filters_max: mqtt.session_filters_max as usize,
        queue_messages_max: mqtt.queue_messages_max as usize,
        queue_bytes_max: mqtt.queue_bytes_max,
        total_bytes_max: mqtt.stored_bytes_max,
        queue_age_max: mqtt.queue_age_max,
        expiry_max: mqtt.session_expiry_max,
        when_full: mqtt.queue_policy,
        stand_in_after: mqtt.stand_in_after,
        owner_wait: mqtt.owner_wait,
    }
}

pub fn partition_settings(config: &Config, disk: &LogDisk) -> partitions::Settings {
    let usual = partitions::Settings::default();
    partitions::Settings {
        count: config.partitions.count,
        threads: config.partitions.threads.into(),
        failure_domain: config.cluster.failure_domain.clone(),
        stores: config.roles.stores(),
        tags: config.tags.iter().map(str::to_owned).collect(),
        election_timeout: (config.mqtt.stand_in_after / 2).max(ELECTION_TIMEOUT_MIN),
        replace_after: config.mqtt.owner_wait.max(config.mqtt.stand_in_after),
        move_rate: config.partitions.move_rate,
        // Space returns only after a snapshot, so the entries of all partitions must fit into a segment or
        // two.
        snapshot_bytes: usual.snapshot_bytes.min(disk.segment_bytes() / u64::from(config.partitions.count)),
        ..usual
    }
}

const TURN_INPUTS_MAX: usize = 64;
const REVIEW_PERIOD: Duration = Duration::from_millis(250);
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_secs(1);
