//! Runs the data-plane process, from its configuration to its exit status.
//!
//! ```text
//! log, panic hook ▶ signals ▶ data folder, lock ▶ CPUs ▶ io_uring ▶ shards ▶ uplink ▶ exit
//! ```
//! Signals are blocked before the first thread starts. All threads inherit that, so only the uplink thread's
//! signalfd receives them. A panic in any thread aborts the process: a node with a dead shard would keep its
//! connections and never answer them.

use crate::cpus::{self, CpuError, Placement};
use crate::io::keeper::Keeper;
use crate::io::kernel_tls;
use crate::io::logins::{self, LoginsPlan};
use crate::io::memlock::{self, MemlockError};
use crate::io::uplink::{UplinkEnd, UplinkPlan};
use crate::io::{Features, Inherited, Plan, ProbeError, Running, SpawnError, Waker};
use crate::reload::{self, Files, InUse};
use crate::uplink::{DrainSettings, Identity};
use base::ids::BootEpoch;
use model::config::{Config, Listener, Outbound};
use model::noise::{Entropy, Purpose, Terms};
use model::process::{Failure, Process, chain};
use model::tls::FileWatch;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use shard::secrets::{ListenerTls, SecretError, Secrets, read_file};
use shard::{HttpConfig, RelayConfig, Renewal};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

pub use model::process::status;

/// Name of the lock file in the data folder. It holds the pid of the data plane that holds the lock.
pub const LOCK_NAME: &str = "data.lock";

/// Name of the file in the data folder with the secret for logins of a node outside a cluster.
const LOGIN_SECRET_NAME: &str = "logins.secret";

#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error("could not create the data folder {}", path.display())]
    Folder { path: PathBuf, source: io::Error },
    #[error("could not lock {}", path.display())]
    Lock { path: PathBuf, source: io::Error },
    #[error("{} is held by another data plane{holder}", path.display())]
    Held { path: PathBuf, holder: String },
    #[error(transparent)]
    Cpus(#[from] CpuError),
    #[error("this machine cannot run the data plane")]
    IoUring(#[from] ProbeError),
    #[error(transparent)]
    Memlock(#[from] MemlockError),
    #[error("could not start the shards")]
    Shards(#[from] SpawnError),
    #[error("could not set up {what}")]
    System { what: &'static str, source: io::Error },
    #[error(transparent)]
    Secrets(#[from] SecretError),
    #[error("a shard failed: {reason}")]
    ShardFailed { reason: String },
    #[error("a second signal ended the drain")]
    Interrupted,
}

impl BootError {
    fn status(&self) -> u8 {
        match self {
            Self::IoUring(_) => status::NO_IO_URING,
            Self::Shards(SpawnError::Listen { .. }) => status::CANNOT_LISTEN,
            Self::Held { .. } => status::FOLDER_HELD,
            Self::Cpus(CpuError::NotAllowed { .. } | CpuError::Twice { .. } | CpuError::Count { .. })
            | Self::Secrets(_) => status::BAD_CONFIG,
            _ => status::FAILED,
        }
    }
}

/// Runs the data plane until it has drained, receives a second signal, or fails.
///
/// # Errors
/// The reason and the exit status, unless a drain ended the data plane.
pub fn run(config: Config, process: Process) -> Result<(), Failure> {
    abort_on_panic();
    tracing::info!(version = VERSION, pid = std::process::id(), "data plane starts");
    let failed = |error: BootError| Failure::new(error.status(), &error);
    match start_and_wait(config, process).map_err(failed)? {
        UplinkEnd::Drained => tracing::info!("drained"),
        UplinkEnd::DrainTimedOut => tracing::warn!("the drain timed out; some connections were still open"),
        UplinkEnd::Interrupted => return Err(failed(BootError::Interrupted)),
        UplinkEnd::ShardFailed(reason) => return Err(failed(BootError::ShardFailed { reason })),
    }
    Ok(())
}

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Switches `tls_kernel` off if the kernel has no TLS.
fn probe_kernel_tls(mut config: Config) -> Config {
    if config.listeners.iter().any(|listener| listener.tls_kernel) && !kernel_tls::is_available() {
        tracing::warn!("listener.tls_kernel is not used: the kernel has no TLS (try `modprobe tls`)");
        config.listeners.iter_mut().for_each(|listener| listener.tls_kernel = false);
    }
    config
}

/// The addresses of optional listeners that another process has, such as another broker.
fn taken_optional_addresses(config: &Config, inherited: &Inherited) -> Vec<SocketAddr> {
    let optional = config.listeners.iter().filter(|listener| listener.optional);
    let taken =
        optional.filter(|it| !inherited.has_port(it.address.port()) && !crate::io::is_free(it.address));
    let skip = |Listener { transport, address, .. }: &Listener| {
        let transport = transport.name();
        tracing::info!(transport, %address, "an optional listener is skipped: its address is in use");
        *address
    };
    taken.map(skip).collect()
}

/// Adds the private socket of the bridge. It is always there, so a reload can add the first webhook.
fn with_bridge_listener(mut config: Config, folder: &File) -> Config {
    let mut path = config.data_dir.join(Outbound::SOCKET);
    // This process holds the lock of the folder, so an existing socket is stale.
    let _ = std::fs::remove_file(&path);
    if std::os::unix::net::SocketAddr::from_pathname(&path).is_err() {
        path = format!("/proc/self/fd/{}/{}", folder.as_raw_fd(), Outbound::SOCKET).into();
    }
    let message_max = config.message_max();
    config.listeners.push(Listener::of_bridge(path, message_max));
    config
}

fn start_and_wait(config: Config, process: Process) -> Result<UplinkEnd, BootError> {
    let signals = block_signals().map_err(|source| BootError::System { what: "signals", source })?;
    let descriptors = raise_descriptor_limit();
    let (keeper, inherited) = Keeper::find();
    let inherited = Inherited::new(inherited);
    create_folder(&config.data_dir)?;
    let _lock = lock_folder(&config.data_dir)?;
    let placement = Placement::decide(&config.cores, &config.control.cpus, &cpus::allowed()?)?;
    // From here on, all threads that are not shards, including those of libraries, avoid the shards' CPUs.
    if let Err(error) = cpus::restrict_process(&placement.helpers) {
        tracing::warn!(%error, "could not set the CPUs of the threads that are not shards");
    }
    let shards = placement.shards.len();
    let rings = memlock::size_rings(&config.io, shards)?;
    let features = Features::probe()?;
    let system = |what| move |source| BootError::System { what, source };
    let waker = Waker::new().map_err(system("the eventfd of the uplink thread"))?;
    let epoch = BootEpoch(random_number()?);
    let folder = File::open(&config.data_dir).map_err(system("the socket of the bridge"))?;
    let mut served = probe_kernel_tls(config.clone());
    let skipped = taken_optional_addresses(&served, &inherited);
    served.skip_listeners(&skipped);
    served.io.ring_entries = rings.entries;
    // Before the files are read, so that no change is missed.
    let watch = FileWatch::new(&served, &read_file);
    let (secrets, node_secret) = (Secrets::read(&served)?, login_secret(&config)?);
    let tls = ListenerTls::read(&served)?.with_tickets(&served, secrets.as_ref(), node_secret);
    let running_with = Renewal { secrets, tls, config: served.clone() };
    let plan = Plan {
        config: with_bridge_listener(served.clone(), &folder),
        descriptors: client_descriptors(descriptors, shards),
        relays: relay_configs(&config, shards)?,
        tls: running_with.tls.clone(),
        https: http_configs(&config, shards)?,
        cores: placement.shards,
        features,
        rings_are_charged: rings.is_charged,
        epoch,
        seeds: (0..shards).map(|_| random_number()).collect::<Result<_, _>>()?,
        secrets: (0..shards).map(|_| random()).collect::<Result<_, _>>()?,
        uplink_waker: waker.clone(),
    };
    let mut running = crate::io::spawn_shards(plan, inherited)?;
    drop(folder);
    // The listener of the bridge is not announced.
    running.listening.remove(served.listeners.len());
    let identity = identity(&served, epoch, &running);
    log_start(&identity, &placement.helpers, &running);
    if let Err(error) = keeper.keep(running.worth_keeping) {
        tracing::warn!(%error, "the listening sockets will not outlive this data plane");
    }
    (process.serves)();
    let in_use = InUse::new(&config, epoch);
    let files = Files { last: Arc::new(running_with), watch, skipped, node_secret };
    let reload = reload::start(process, in_use, files, waker.clone()).map_err(system("the reload thread"))?;
    let handles = running.shards.into_iter();
    let (shards, mut threads): (Vec<_>, Vec<_>) =
        handles.map(|shard| ((shard.feed, shard.waker), (shard.cpu, shard.thread))).unzip();
    let logins = LoginsPlan {
        limits: config.logins.clone(),
        secret: node_secret,
        seed: random()?,
        cpus: placement.helpers.len(),
        requests: running.logins,
        uplink_waker: waker.clone(),
    };
    let logins = logins::start(logins).map_err(system("the threads for logins"))?;
    let uplink = UplinkPlan {
        data_dir: config.data_dir,
        identity,
        shards,
        feed_up: running.feed_up,
        waker,
        signals,
        reload,
        logins,
        failed: Box::new(move || failed_shard(&mut threads)),
    };
    let thread = std::thread::Builder::new()
        .name("link".to_owned())
        .spawn(move || crate::io::uplink::run(uplink))
        .map_err(system("the uplink thread"))?;
    thread.join().expect("a panic aborts the process").map_err(system("the link"))
}

/// The relay configuration of each shard; empty on a node outside a cluster.
fn relay_configs(config: &Config, shards: usize) -> Result<Vec<RelayConfig>, BootError> {
    let Some(Secrets { keys, tls }) = Secrets::read(config)? else { return Ok(vec![]) };
    let terms = Terms { keys, env: config.cluster.env.as_str().into(), purpose: Purpose::Relay };
    let (connections, queue_max) = (config.relay.connections as usize, config.relay.queue_max as usize);
    let make = |entropy| RelayConfig {
        terms: terms.clone(),
        connections,
        idle_timeout: config.relay.idle_timeout,
        queue_max,
        tls: tls.clone(),
        entropy,
    };
    (0..shards).map(|_| Ok(make(Entropy::new(random()?)))).collect()
}

/// The secret from which challenges for unknown users are derived. It is the same on all nodes and after a
/// restart; otherwise fake challenges could be told from real ones. A node outside a cluster also derives
/// its TLS tickets from it.
fn login_secret(config: &Config) -> Result<[u8; 32], BootError> {
    if let Some(Secrets { keys, .. }) = Secrets::read(config)? {
        return Ok(keys.first().derive("signalbox challenges for unknown users"));
    }
    let path = config.data_dir.join(LOGIN_SECRET_NAME);
    let failed = |source| BootError::System { what: "the secret for logins", source };
    match std::fs::read(&path).map(<[u8; 32]>::try_from) {
        Ok(Ok(secret)) => return Ok(secret),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let secret = random()?;
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(&path);
    file.and_then(|mut file| file.write_all(&secret)).map_err(failed)?;
    Ok(secret)
}

/// The HTTP configuration of each shard; empty when no listener serves HTTP.
fn http_configs(config: &Config, shards: usize) -> Result<Vec<HttpConfig>, BootError> {
    if !config.listeners.iter().any(|listener| listener.http) {
        return Ok(vec![]);
    }
    let transports_max = config.http.transports_max.div_ceil(shards as u32);
    let make = |entropy| HttpConfig { settings: config.http.clone(), transports_max, entropy };
    (0..shards).map(|_| Ok(make(Entropy::new(random()?)))).collect()
}

fn identity(config: &Config, epoch: BootEpoch, running: &Running) -> Identity {
    let names = config.listeners.iter().map(|listener| listener.transport.name()).chain(["relay"]);
    let places = names.zip(&running.listening);
    Identity {
        epoch,
        pid: std::process::id(),
        shards: running.shards.len(),
        version: VERSION.to_owned(),
        listeners: places.map(|(name, address)| (name.to_owned(), address.to_string())).collect(),
        drain: DrainSettings::of(config),
    }
}

/// The first shard that stopped. The uplink thread stops before the shards do, so a shard that stops earlier
/// has failed.
fn failed_shard(threads: &mut Vec<(u32, JoinHandle<Result<(), SpawnError>>)>) -> Option<String> {
    let index = threads.iter().position(|(_, thread)| thread.is_finished())?;
    let (cpu, thread) = threads.swap_remove(index);
    let how = match thread.join() {
        Ok(Err(error)) => chain(&error),
        Ok(Ok(())) | Err(_) => "its thread ended".to_owned(),
    };
    Some(format!("CPU {cpu}: {how}"))
}

fn log_start(identity: &Identity, helpers: &[u32], running: &Running) {
    for shard in &running.shards {
        let node = cpus::numa_node(shard.cpu);
        tracing::info!(shard = shard.shard.0, cpu = shard.cpu, numa_node = node, "shard runs");
    }
    for (transport, address) in &identity.listeners {
        tracing::info!(transport, %address, "bound");
    }
    tracing::info!(cpus = cpus::list_text(helpers), "other threads run");
}

fn abort_on_panic() {
    std::panic::set_hook(Box::new(|info| {
        let thread = std::thread::current();
        let backtrace = std::backtrace::Backtrace::capture();
        tracing::error!(thread = thread.name(), "{info}\n{backtrace}");
        std::process::abort();
    }));
}

/// Blocks SIGTERM, SIGINT and SIGHUP in this thread and the threads it starts, and returns a signalfd for
/// them.
fn block_signals() -> io::Result<OwnedFd> {
    // SAFETY: `set` is initialised by sigemptyset before it is read; the other calls take valid pointers to
    // it or constants, and the descriptor that signalfd returns is ours alone.
    unsafe {
        let mut set = std::mem::zeroed::<libc::sigset_t>();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        libc::sigaddset(&raw mut set, libc::SIGINT);
        libc::sigaddset(&raw mut set, libc::SIGHUP);
        let error = libc::pthread_sigmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
        if error != 0 {
            return Err(io::Error::from_raw_os_error(error));
        }
        if libc::signal(libc::SIGPIPE, libc::SIG_IGN) == libc::SIG_ERR {
            return Err(io::Error::last_os_error());
        }
        let fd = libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK);
        if fd < 0 { Err(io::Error::last_os_error()) } else { Ok(OwnedFd::from_raw_fd(fd)) }
    }
}

fn create_folder(path: &Path) -> Result<(), BootError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|source| BootError::Folder { path: path.to_owned(), source })
}

/// Locks the data folder. The kernel releases the lock when the process ends.
fn lock_folder(folder: &Path) -> Result<File, BootError> {
    let path = folder.join(LOCK_NAME);
    let failed = |source| BootError::Lock { path: path.clone(), source };
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let mut file = options.open(&path).map_err(failed)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut pid = String::new();
            // The pid only makes the error clearer; the holder may not have written it yet.
            let _ = file.take(32).read_to_string(&mut pid);
            let pid = pid.trim();
            let holder = if pid.is_empty() { String::new() } else { format!(", process {pid}") };
            return Err(BootError::Held { path, holder });
        }
        Err(error) => return Err(failed(error.into())),
    }
    let emptied = file.set_len(0).and_then(|()| file.rewind());
    emptied.and_then(|()| writeln!(file, "{}", std::process::id())).map_err(failed)?;
    Ok(file)
}

/// How many of the process's descriptors clients may use. The others are for the process itself, which
/// receives routing tables as open files, and for connections to other nodes.
fn client_descriptors(descriptors: u64, shards: usize) -> u32 {
    let own = 32 + 16 * shards as u64 + (descriptors / 32).min(1_024);
    u32::try_from(descriptors.saturating_sub(own)).unwrap_or(u32::MAX)
}

/// Raises the limit of open files as far as allowed, since each connection needs one. Returns the limit.
fn raise_descriptor_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, wanted) {
        tracing::warn!(%error, "could not raise the limit of open files");
        return limit.current.unwrap_or(u64::MAX);
    }
    tracing::debug!(descriptors_max = limit.maximum, "raised the limit of open files");
    limit.maximum.unwrap_or(u64::MAX)
}

/// Random bytes from the kernel.
fn random<const BYTES: usize>() -> Result<[u8; BYTES], BootError> {
    let mut bytes = [0; BYTES];
    let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    read.map_err(|source| BootError::System { what: "random numbers", source })?;
    Ok(bytes)
}

fn random_number() -> Result<u64, BootError> {
    random().map(u64::from_ne_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Place;

    #[test]
    fn only_one_data_plane_can_lock_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/b");
        create_folder(&path).unwrap();
        let lock = lock_folder(&path).unwrap();
        let error = lock_folder(&path).unwrap_err();
        assert_eq!(error.status(), status::FOLDER_HELD);
        let text = chain(&error);
        assert!(text.contains("data.lock is held by another data plane, process"), "{text}");
        assert!(text.contains(&std::process::id().to_string()), "{text}");
        drop(lock);
        lock_folder(&path).unwrap();
    }

    #[test]
    fn only_the_owner_can_access_the_folder() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        create_folder(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        create_folder(&path).unwrap();
    }

    #[test]
    fn an_unusable_data_folder_is_named_in_the_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = chain(&create_folder(&file.path().join("data")).unwrap_err());
        assert!(text.contains(file.path().to_str().unwrap()), "{text}");
    }

    #[test]
    fn boot_errors_have_their_own_exit_status() {
        let place = Place::Ip("127.0.0.1:80".parse().unwrap());
        let error = BootError::from(SpawnError::Listen {
            place,
            source: io::Error::from_raw_os_error(libc::EADDRINUSE),
        });
        assert_eq!(error.status(), status::CANNOT_LISTEN);
        let text = chain(&error);
        assert!(text.contains("127.0.0.1:80") && text.contains("in use"), "{text}");
        let error = BootError::from(ProbeError::Forbidden { reason: "a seccomp filter".to_owned() });
        assert_eq!(error.status(), status::NO_IO_URING);
    }

    #[test]
    fn random_numbers_differ() {
        let numbers = [(); 3].map(|()| random_number().unwrap());
        assert!(numbers[0] != numbers[1] && numbers[1] != numbers[2]);
    }
}
