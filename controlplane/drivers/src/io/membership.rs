//! Starts membership and links, if they are configured.

use crate::io::cluster_events::ClusterEvents;
use crate::io::links::{self, Members};
use crate::io::ports;
use crate::io::swim::{self, MembershipHandle, Ports};
use base::ids::NodeId;
use cluster::discovery::dns::Dns;
use cluster::discovery::kubernetes::{Api, ApiError};
use cluster::discovery::multicast::Group;
use cluster::discovery::{self, DiscoveryCounts, Source};
use cluster::links::{Hello, LinkConfig};
use cluster::swim::identity::{About, Identity};
use cluster::swim::seal::{KeyError, Keyring};
use cluster::swim::{PROTOCOL, Settings, Swim};
use model::config::{self, Config, Discovery};
use model::keys::ClusterKeys;
use model::noise::{Purpose, Terms};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use store::dvvset::Actor;
use tokio::sync::{mpsc, watch};
use tracing::info;
use uuid::Uuid;

/// Why membership could not start.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("cluster.key_file: cannot read {}", path.display())]
    KeyFile { path: PathBuf, source: io::Error },
    #[error("cluster.key_file: every user can read {}; chmod 600", path.display())]
    KeyFileOpen { path: PathBuf },
    #[error("cluster.key_file: {}", path.display())]
    Key { path: PathBuf, source: KeyError },
    #[error("{key}: there is nothing to look up")]
    Discovery { key: &'static str },
    #[error("cluster.kubernetes")]
    Kubernetes(#[from] ApiError),
    #[error("cluster.address: cannot listen on {protocol} {address}")]
    Listen { protocol: &'static str, address: SocketAddr, source: io::Error },
}

/// Opens the cluster port, UDP and TCP, unless `cluster.discovery` is none. `epoch` is greater than at any
/// earlier start.
pub async fn start(
    config: &Config,
    actor: Actor,
    epoch: u64,
) -> Result<Option<(MembershipHandle, ClusterEvents)>, MembershipError> {
    let serves_both = config.serves_both(config.cluster.address);
    let (roles, config) = (config.roles, &config.cluster);
    if config.discovery == Discovery::None {
        return Ok(None);
    }
    let keys = read_keys(&config.key_file)?;
    let address = config.address;
    let failed = |protocol| move |source| MembershipError::Listen { protocol, address, source };
    let socket = ports::udp(address, serves_both).map_err(failed("UDP"))?;
    // Otherwise the first packets to the seeds would be lost.
    socket.writable().await.map_err(failed("UDP"))?;
    let listener = ports::tcp(address, serves_both).map_err(failed("TCP"))?;
    let link = LinkConfig {
        terms: Terms { keys: keys.clone(), env: config.env.as_str().into(), purpose: Purpose::Control },
        hello: Hello {
            protocol: PROTOCOL,
            node: NodeId(actor.node),
            epoch,
            store_epoch: actor.epoch,
            attempt: 0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        },
    };
    let about = About {
        store_epoch: actor.epoch,
        pid: std::process::id(),
        protocol: PROTOCOL,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        domain: config.failure_domain.clone(),
        roles,
    };
    let advertised = config.advertised();
    let identity = Identity {
        node: Uuid::from_bytes(actor.node),
        epoch,
        about: Arc::new(about),
        ..Identity::unknown_at(advertised)
    };
    let settings = Settings {
        identity,
        env: config.env.clone(),
        keys: Keyring::new(&keys),
        nonce: Uuid::new_v4().into_bytes(),
        seed: Uuid::new_v4().as_u64_pair().0,
        seeds: vec![],
        probe_interval: config.probe_interval,
        probe_timeout: config.probe_timeout,
        suspicion: config.suspicion,
        forget_after: config.forget_after,
    };
    let (found, seeds) = mpsc::channel(1);
    let discovered = Arc::new(DiscoveryCounts::default());
    tokio::spawn(discovery::run(source(config, actor, &keys)?, found, Arc::clone(&discovered)));
    let (members, members_seen) = watch::channel(Members::default());
    let (linked_sender, linked) = mpsc::channel(LINKED_PACKETS_MAX);
    let (links, events) = links::start(listener, link, members_seen.clone(), linked_sender);
    let ports = Ports { socket, seeds, links: links.clone(), linked, members, discovered };
    let handle = swim::start(Swim::new(Instant::now(), settings), config.env.clone(), ports);
    info!(%address, %advertised, env = config.env, "membership started");
    Ok(Some((handle, ClusterEvents::new(links, events, members_seen))))
}

/// The configured source of seeds.
fn source(config: &config::Cluster, actor: Actor, keys: &ClusterKeys) -> Result<Source, MembershipError> {
    let nothing = |key| MembershipError::Discovery { key };
    Ok(match config.discovery {
        Discovery::None | Discovery::Static => Source::hosts(config.seeds.clone()),
        Discovery::Dns => Source::Dns(Dns::new(&config.dns).ok_or_else(|| nothing("cluster.dns"))?),
        Discovery::Kubernetes => Source::Kubernetes(Api::of_pod(&config.kubernetes)?),
        Discovery::Multicast => {
            let SocketAddr::V4(group) = config.multicast else { return Err(nothing("cluster.multicast")) };
            let own = (config.address, Uuid::from_bytes(actor.node), config.advertised());
            let nonce = Uuid::new_v4().into_bytes();
            Source::Multicast(Group::new(group, own, Keyring::new(keys), &config.env, nonce))
        }
    })
}

fn read_keys(path: &Path) -> Result<ClusterKeys, MembershipError> {
    let failed = |source| MembershipError::KeyFile { path: path.to_owned(), source };
    let file = std::fs::File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.permissions().mode() & 0o007 != 0 {
        return Err(MembershipError::KeyFileOpen { path: path.to_owned() });
    }
    let mut bytes = Vec::new();
    file.take(KEY_FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
    ClusterKeys::read(&bytes).map_err(|source| MembershipError::Key { path: path.to_owned(), source })
}

/// Longest key file; comments included.
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;
/// Queued membership packets from links; more are lost, as in a socket.
const LINKED_PACKETS_MAX: usize = 256;
