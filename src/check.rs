//! Finds problems that would keep a node from starting on this machine, without starting anything.
//!
//! A configuration file is often edited on another machine, by another user, or while a node runs. Each
//! finding therefore says where the problem lies.

use cluster::discovery::kubernetes::Api;
use dataplane::cpus::{self, Placement};
use dataplane::io::Features;
use local::tls::{AdminTls, Validity};
use model::config::{Config, Cores, Discovery};
use model::process::chain;
use rustix::fs::{Access, access};
use shard::secrets::{ListenerTls, SecretError, Secrets};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::time::SystemTime;
use store::lock::{CONTROL_LOCK, DATA_LOCK, is_held};

/// A problem that would keep a node from starting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub text: String,
    pub fault: Fault,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// In a file, on any machine.
    File,
    Machine,
    /// With the current user or a process that is running at the moment.
    Temporary,
}

/// Addresses that may be in use by the running node.
#[derive(Clone, Copy, Debug)]
pub enum OwnAddresses<'a> {
    /// A node uses this data folder, but its addresses are unknown.
    Unknown,
    Known(&'a [SocketAddr]),
}

/// Finds problems while a node may be running on this data folder.
pub fn findings_beside_node(config: &Config) -> Vec<Finding> {
    let runs = |lock| is_held(&config.data_dir.join(lock)).unwrap_or(true);
    let own =
        if runs(CONTROL_LOCK) || runs(DATA_LOCK) { OwnAddresses::Unknown } else { OwnAddresses::Known(&[]) };
    findings(config, &cpus::allowed().unwrap_or_default(), own)
}

/// Returns all problems in the order of the configuration. `allowed` are the CPUs that the node may use.
pub fn findings(config: &Config, allowed: &[u32], own: OwnAddresses<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |fault, text| found.push(Finding { text, fault });
    if let Err((fault, text)) = folder(&config.data_dir) {
        add(fault, format!("data_dir: {text}"));
    }
    let cores = if config.roles.has_data_plane() { &config.cores } else { &Cores::Auto };
    if let Err(error) = Placement::decide(cores, &config.control.cpus, allowed) {
        add(Fault::Machine, chain(&error));
    }
    // io-uring may be forbidden in a container that only checks files.
    if config.roles.has_data_plane()
        && let Err(error) = Features::probe()
    {
        add(Fault::Temporary, chain(&error));
    }
    for (key, address, is_udp) in addresses(config) {
        if let Err((fault, text)) = bindable(address, is_udp, own) {
            add(fault, format!("{key}: {text}"));
        }
    }
    for socket in config.listeners.iter().filter_map(|listener| listener.socket.as_ref()) {
        let parent = socket.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or(Path::new("."));
        if !parent.is_dir() {
            // A service manager may create the folder when the node starts.
            add(Fault::Temporary, format!("listener.socket: the folder {} does not exist", parent.display()));
        } else if let Err((fault, text)) = folder(parent) {
            add(fault, format!("listener.socket: {text}"));
        }
    }
    if config.cluster.discovery == Discovery::Kubernetes
        && let Err(error) = Api::of_pod(&config.cluster.kubernetes)
    {
        add(Fault::Temporary, format!("cluster.kubernetes: {}", chain(&error)));
    }
    // Reads and checks the cluster keys and all certificates as at start.
    let (cluster, listeners) = (Secrets::read(config).err(), ListenerTls::read(config).err());
    let admin = AdminTls::read(config).err().map(SecretError::from);
    for error in [cluster, listeners, admin].into_iter().flatten() {
        add(fault_of(&error), chain(&error));
    }
    found
}

/// Names certificates that are not valid or expire soon. A node starts with them all the same.
pub fn certificate_warnings(config: &Config) -> impl Iterator<Item = String> {
    let now = SystemTime::now();
    Validity::read_all(config).into_iter().filter_map(move |validity| Some(validity.warning(now)?.text))
}

fn fault_of(error: &SecretError) -> Fault {
    match error.unread().map(std::io::Error::kind) {
        None => Fault::File,
        Some(ErrorKind::PermissionDenied) => Fault::Temporary,
        Some(_) => Fault::Machine,
    }
}

/// The IP addresses that a node binds, each with its key and whether it is used for UDP as well.
fn addresses(config: &Config) -> Vec<(&'static str, SocketAddr, bool)> {
    let of_ip = config.listeners.iter().filter(|listener| listener.socket.is_none() && !listener.optional);
    let mut all: Vec<_> = of_ip.map(|listener| ("listener.address", listener.address, false)).collect();
    all.push(("admin.address", config.admin.address, false));
    if config.cluster.discovery != Discovery::None {
        all.push(("cluster.address", config.cluster.address, true));
        if config.roles.has_data_plane() {
            all.push(("relay.address", config.relay_address(), false));
        }
    }
    all
}

/// Binds the address for a moment. If the running node may use the port, binds only the IP address.
fn bindable(address: SocketAddr, is_udp: bool, own: OwnAddresses<'_>) -> Result<(), (Fault, String)> {
    if let Err(error) = TcpListener::bind((address.ip(), 0)) {
        return Err(match error.kind() {
            ErrorKind::AddrNotAvailable => {
                (Fault::Machine, format!("{} is no address of this machine", address.ip()))
            }
            _ => (Fault::Temporary, format!("cannot listen on {}: {error}", address.ip())),
        });
    }
    let is_own = match own {
        OwnAddresses::Unknown => true,
        OwnAddresses::Known(own) => own.iter().any(|own| own.port() == address.port()),
    };
    if address.port() == 0 || is_own {
        return Ok(());
    }
    let bound = TcpListener::bind(address).map(drop);
    let bound = bound.and_then(|()| if is_udp { UdpSocket::bind(address).map(drop) } else { Ok(()) });
    bound.map_err(|error| {
        let text = match error.kind() {
            ErrorKind::AddrInUse => format!("{address} is taken by another process"),
            ErrorKind::PermissionDenied => format!("this user may not listen on {address}: {error}"),
            _ => format!("cannot listen on {address}: {error}"),
        };
        (Fault::Temporary, text)
    })
}

/// Checks whether files can be created in a folder, or the folder itself if it does not exist.
fn folder(path: &Path) -> Result<(), (Fault, String)> {
    let absolute = std::path::absolute(path).map_err(|error| (Fault::Temporary, error.to_string()))?;
    let there = absolute.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    if !there.is_dir() {
        return Err((Fault::Machine, format!("{} is not a folder", there.display())));
    }
    access(there, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| {
        let error = std::io::Error::from(error);
        (Fault::Temporary, format!("this user cannot write to {}: {error}", there.display()))
    })
}
