//! The whole configuration as one value.

use super::api::ApiConfig;
use super::bridge::{Bridge, Outbound, Procedure, Service, Upstream, Webhook};
use super::cluster::{Aae, Cluster, Discovery, Relay};
use super::consensus::Consensus;
use super::cores::Cores;
use super::drain::Drain;
use super::gateway::Gateway;
use super::key::Table;
use super::listener::Listener;
use super::mqtt::Mqtt;
use super::node::{self, Admin, Audit, Control, Io, Log, Memory, SnapshotConfig};
use super::partitions::Partitions;
use super::realm;
use super::security::SecurityConfig;
use super::session::{Http, Limits, Logins, Resume, SlowReceiver, Timeouts};
use super::tracing::Tracing;
use crate::realm::RealmConfig;
use crate::roles::{Roles, Tags};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Every table of the file, in the order of the default file.
pub const TABLES: &[&Table] = &[
    node::ROOT,
    Control::TABLE,
    Memory::TABLE,
    Listener::TABLE,
    Admin::TABLE,
    Audit::TABLE,
    SecurityConfig::TABLE,
    ApiConfig::TABLE,
    Limits::TABLE,
    Timeouts::TABLE,
    Drain::TABLE,
    Http::TABLE,
    Gateway::TABLE,
    Mqtt::TABLE,
    SlowReceiver::TABLE,
    Resume::TABLE,
    Logins::TABLE,
    Io::TABLE,
    SnapshotConfig::TABLE,
    realm::REALM,
    realm::ROLE,
    realm::HISTORY,
    Bridge::TABLE,
    Upstream::TABLE,
    Service::TABLE,
    Procedure::TABLE,
    Webhook::TABLE,
    Tracing::TABLE,
    Cluster::TABLE,
    Aae::TABLE,
    Relay::TABLE,
    Consensus::TABLE,
    Partitions::TABLE,
    Log::TABLE,
];

/// The whole configuration with defaults filled in.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    pub data_dir: PathBuf,
    pub cores: Cores,
    pub roles: Roles,
    pub tags: Tags,
    pub control: Control,
    pub memory: Memory,
    pub listeners: Vec<Listener>,
    pub admin: Admin,
    pub audit: Audit,
    pub security: SecurityConfig,
    pub api: ApiConfig,
    pub limits: Limits,
    pub timeouts: Timeouts,
    pub drain: Drain,
    pub http: Http,
    pub gateway: Gateway,
    pub mqtt: Mqtt,
    pub slow_receiver: SlowReceiver,
    pub resume: Resume,
    pub logins: Logins,
    pub io: Io,
    pub snapshot: SnapshotConfig,
    pub realms: Vec<RealmConfig>,
    pub outbound: Outbound,
    pub cluster: Cluster,
    pub aae: Aae,
    pub relay: Relay,
    pub consensus: Consensus,
    pub partitions: Partitions,
    pub log: Log,
}

/// The configuration that an empty file gives.
impl Default for Config {
    fn default() -> Self {
        Self::parse("", Path::new("")).expect("every default is allowed")
    }
}

impl Config {
    /// Removes the optional listeners that have one of these addresses.
    pub fn skip_listeners(&mut self, taken: &[SocketAddr]) {
        self.listeners.retain(|listener| !(listener.optional && taken.contains(&listener.address)));
    }

    /// `[gateway]` with its realm filled in.
    pub fn gateway_in_use(&self) -> Gateway {
        match self.realms.first().filter(|_| self.gateway.realm.is_empty()) {
            Some(first) => Gateway { realm: first.name.clone(), ..self.gateway.clone() },
            None => self.gateway.clone(),
        }
    }

    /// `[mqtt]` with its realm filled in.
    pub fn mqtt_in_use(&self) -> Mqtt {
        match self.realms.first().filter(|_| self.mqtt.realm.is_empty()) {
            Some(first) => Mqtt { realm: first.name.clone(), ..self.mqtt.clone() },
            None => self.mqtt.clone(),
        }
    }

    /// Where the relay listens. Port 0: the kernel chooses.
    pub fn relay_address(&self) -> SocketAddr {
        let cluster = self.cluster.address;
        self.relay.address.unwrap_or_else(|| {
            let port = cluster.port().checked_add(1).unwrap_or(0);
            SocketAddr::new(cluster.ip(), port)
        })
    }

    /// Whether a socket of the node at `address` takes clients of IPv4 too: `[::]` is for all addresses of
    /// the machine, unless the file gives its port to an address of IPv4.
    pub fn serves_both(&self, address: SocketAddr) -> bool {
        let listeners = self.listeners.iter().filter(|listener| listener.socket.is_none());
        let mut others: Vec<SocketAddr> = listeners.map(|listener| listener.address).collect();
        others.push(self.admin.address);
        if self.cluster.discovery != Discovery::None {
            others.extend([self.cluster.address, self.relay_address()]);
        }
        let is_taken = |other: &SocketAddr| other.is_ipv4() && other.port() == address.port();
        address.is_ipv6()
            && address.ip().is_unspecified()
            && (address.port() == 0 || !others.iter().any(is_taken))
    }

    /// The least `memory.max`, bytes: one full queue on every shard, else one slow receiver would stop a
    /// shard's publishers. `auto` counts as one shard, since the machine is not known here.
    pub fn memory_min(&self) -> u64 {
        let shards = match &self.cores {
            Cores::Auto | Cores::Quota(_) => 1,
            Cores::List(cpus) => cpus.len() as u64,
        };
        shards * (u64::from(self.slow_receiver.queue_max) + u64::from(self.slow_receiver.reply_reserve))
    }
}
