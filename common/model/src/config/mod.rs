//! The configuration file: one TOML file, every key optional, every value checked.
//!
//! Errors name file, line, key, what was found and what is allowed; unknown keys are errors.
//!
//! ```text
//! text ─ toml ─▶ reader (names, values by their declarations) ─▶ tables ─▶ check (values beside each other)
//! ```
//! Invariants: each key is declared in one row ([`key`]); [`default_text`] parses to [`Config::default`]; the
//! size of a configuration is bounded by the size of its text.

mod api;
mod bridge;
mod check;
mod choices;
mod cluster;
mod consensus;
mod cores;
mod default_text;
mod drain;
mod error;
mod file;
mod gateway;
mod key;
mod kind;
mod listener;
mod lookalike;
mod message_size;
mod mqtt;
mod node;
mod parse;
mod partitions;
mod reader;
mod realm;
mod roles;
mod security;
mod session;
mod settings;
mod table;
mod tls;
mod tracing;
mod units;
mod unused;
mod value;
mod warnings;

pub use api::ApiConfig;
pub use bridge::{Bridge, Outbound, Procedure, Service, Upstream, Webhook};
pub use cluster::{Aae, Cluster, Discovery, Relay};
pub use consensus::Consensus;
pub use cores::Cores;
pub use default_text::default_text;
pub use drain::Drain;
pub use error::{ConfigError, ConfigErrors, Remark};
pub use file::{Config, TABLES};
pub use gateway::Gateway;
pub use key::{Applies, Key, Setting, Table};
pub use kind::Kind;
pub use listener::{Compression, Listener, Transport, UnixSocket};
pub use mqtt::{Mqtt, WhenFull};
pub use node::{Admin, Audit, Control, Io, Log, Memory, SnapshotConfig};
pub use partitions::Partitions;
pub use security::SecurityConfig;
pub use session::{Http, Limits, Logins, Resume, SlowPolicy, SlowReceiver, Timeouts};
pub use settings::{Change, SETTINGS_FILE, changes, read_settings, show_settings};
pub use tls::{ClientCertificates, TlsFiles, TlsResumption, TlsVersion};
pub use tracing::Tracing;
pub use units::time as parse_time;
pub use warnings::Warning;

pub use crate::realm::RealmConfig;

#[cfg(test)]
mod tests;
