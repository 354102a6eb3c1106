//! From text to a configuration.

use super::api::ApiConfig;
use super::bridge::Outbound;
use super::cluster::{Aae, Cluster, Relay};
use super::consensus::Consensus;
use super::drain::Drain;
use super::error::{ConfigErrors, Remark};
use super::file::{Config, TABLES};
use super::gateway::Gateway;
use super::mqtt::Mqtt;
use super::node::{Admin, Audit, Control, Io, Log, Memory, ROOT, SnapshotConfig};
use super::partitions::Partitions;
use super::reader::Source;
use super::security::SecurityConfig;
use super::session::{Http, Limits, Logins, Resume, SlowReceiver, Timeouts};
use super::{check, listener, message_size, realm, tracing, unused};
use crate::roles::Roles;
use std::path::Path;

impl Config {
    /// Reads a configuration; `file` is only named in errors.
    pub fn parse(text: &str, file: &Path) -> Result<Self, ConfigErrors> {
        Self::read(text, file).map(|(config, _)| config)
    }

    /// As [`Config::parse`], with remarks about keys that are allowed but have no effect.
    pub fn read(text: &str, file: &Path) -> Result<(Self, Vec<Remark>), ConfigErrors> {
        let source = Source::parse(text, file, TABLES);
        let root = source.root();
        let memory = Memory::read(&source.section(Memory::TABLE), Memory::default());
        // A node of little memory retains little, unless the file says otherwise.
        let mut limits = Limits::default();
        limits.retained_memory_max = limits.retained_memory_max.min(memory.max / RETAINED_SHARE);
        limits.history_memory_max = limits.history_memory_max.min(memory.max / HISTORY_SHARE);
        let roles: Roles = root.read("roles", ROOT.default("roles"));
        let mut config = Self {
            data_dir: root.read("data_dir", ROOT.default("data_dir")),
            cores: root.read("cores", ROOT.default("cores")),
            roles,
            tags: root.read("tags", ROOT.default("tags")),
            control: Control::read(&source.section(Control::TABLE), Control::default()),
            memory,
            listeners: if roles.serves_clients() { listener::read(&source) } else { Vec::new() },
            admin: Admin::read(&source.section(Admin::TABLE), Admin::default()),
            audit: Audit::read(&source.section(Audit::TABLE), Audit::default()),
            security: SecurityConfig::read(&source.section(SecurityConfig::TABLE), SecurityConfig::default()),
            api: ApiConfig::read(&source.section(ApiConfig::TABLE), ApiConfig::default()),
            limits: Limits::read(&source.section(Limits::TABLE), limits),
            timeouts: Timeouts::read(&source.section(Timeouts::TABLE), Timeouts::default()),
            http: Http::read(&source.section(Http::TABLE), Http::default()),
            gateway: Gateway::read(&source.section(Gateway::TABLE), Gateway::default()),
            mqtt: Mqtt::read(&source.section(Mqtt::TABLE), Mqtt::default()),
            slow_receiver: SlowReceiver::read(&source.section(SlowReceiver::TABLE), SlowReceiver::default()),
            resume: Resume::read(&source.section(Resume::TABLE), Resume::default()),
            logins: Logins::read(&source.section(Logins::TABLE), Logins::default()),
            io: Io::read(&source.section(Io::TABLE), Io::default()),
            snapshot: SnapshotConfig::read(&source.section(SnapshotConfig::TABLE), SnapshotConfig::default()),
            realms: realm::read(&source),
            outbound: Outbound::read(&source),
            cluster: Cluster::read(&source.section(Cluster::TABLE), Cluster::default()),
            aae: Aae::read(&source.section(Aae::TABLE), Aae::default()),
            relay: Relay::read(&source.section(Relay::TABLE), Relay::default()),
            consensus: Consensus::read(&source.section(Consensus::TABLE), Consensus::default()),
            drain: Drain::read(&source.section(Drain::TABLE), Drain::default()),
            partitions: Partitions::read(&source.section(Partitions::TABLE), Partitions::default()),
            log: Log::read(&source.section(Log::TABLE), Log::default()),
        };
        message_size::raise_defaults(&mut config, &source);
        tracing::complete(&mut config.outbound.tracing, &config.realms, &source);
        check::check(&config, &source);
        let remarks = unused::remarks(&config, &source);
        source.finish().map(|()| (config, remarks))
    }
}

/// Where the file does not say, retained events and histories each take at most one part in so many of
/// `memory.max`.
const RETAINED_SHARE: u64 = 2;
const HISTORY_SHARE: u64 = 4;
