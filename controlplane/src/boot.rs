//! Starts the control plane and stops it.
//!
//! ```text
//! data folder ─▶ lock ─▶ CPUs ─▶ store ─▶ uplink socket, admin address ─▶ data plane
//!                                                            exit ◀─ drain ◀─ signal ◀─┘
//! ```

use admin::audit::AuditLog;
use admin::first::{FirstAdmin, GivenTokenError};
use admin::orders::Orders;
use admin::{Admin, files, operator_token};
use base::ids::{NodeId, SnapshotVersion};
use cluster::Coordinator;
use cluster::links::Channel;
use cluster::routes::publisher::Policy;
use drivers::control_plane::{ControlPlane, RelayAddress};
use drivers::io::bridge::BridgeSupervisor;
use drivers::io::child::{DataCommand, Stop, Supervisor, SupervisorEnd, hurried, own_program, stopped};
use drivers::io::driver::{Driver, Handle};
use drivers::io::front::Front;
use drivers::io::inbox::{InboxHandle, LoadError};
use drivers::io::membership::{self, MembershipError};
use drivers::io::packet::Listener;
use drivers::io::placement::{self, control_cpus, shard_cpus};
use drivers::io::profiles::{Profile, Profiles};
use drivers::io::{coordination, inbox, issuers, ports, uplink};
use drivers::node::LocalNode;
use drivers::reload::{Facts, Reload};
use local::clock::wall_us;
use local::object_files::ObjectFiles;
use local::security_files::FileError;
use local::signals::take_hang_ups;
use local::tls::AdminTls;
use model::config::Config;
use model::process::{Failure, Process, status};
use model::tls::TlsFileError;
use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::catalog::{Catalog, NotTaken, RealmError};
use store::db::{self, Loaded, OpenError, Opened, Store};
use store::lock::{self, CONTROL_LOCK, DATA_LOCK, Lock};
use store::record::Object;
use store::value::Kind;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tracing::{error, info, warn};

/// Why the control plane does not start, or has ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error("cannot use the data folder {}", path.display())]
    Folder { path: PathBuf, source: io::Error },
    #[error("another control plane runs on this data folder")]
    Taken(#[source] io::Error),
    #[error("cannot run on CPUs {cpus}")]
    Cpus { cpus: String, source: io::Error },
    #[error(transparent)]
    Store(#[from] OpenError),
    #[error(transparent)]
    Sessions(#[from] LoadError),
    #[error("the configuration has a realm that cannot be")]
    Realm(#[from] RealmError),
    #[error("cannot start the runtime")]
    Runtime(#[source] io::Error),
    #[error("cannot listen on {}", path.display())]
    Uplink { path: PathBuf, source: io::Error },
    #[error("admin.address: cannot listen on {address}")]
    Admin { address: SocketAddr, source: io::Error },
    #[error(transparent)]
    FirstToken(#[from] GivenTokenError),
    #[error(transparent)]
    SecurityFile(#[from] FileError),
    #[error(transparent)]
    Tls(#[from] TlsFileError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error("{0}")]
    Bridge(String),
    /// With its exit status, if it had one.
    #[error("the data plane cannot be started; its own message says why")]
    GaveUp { status: Option<i32> },
}

impl BootError {
    /// The exit status for it.
    pub fn status(&self) -> u8 {
        match self {
            Self::Taken(_) => status::FOLDER_HELD,
            Self::Admin { .. } | Self::Membership(MembershipError::Listen { .. }) => status::CANNOT_LISTEN,
            Self::Membership(MembershipError::Kubernetes(_)) => status::FAILED,
            Self::Cpus { .. }
            | Self::Sessions(LoadError::Cpus { .. })
            | Self::Realm(_)
            | Self::FirstToken(_)
            | Self::SecurityFile(_)
            | Self::Bridge(_)
            | Self::Tls(_)
            | Self::Membership(_) => status::BAD_CONFIG,
            // The data plane's exit status becomes that of the node.
            Self::GaveUp { status: Some(data @ 1..=255) } => *data as u8,
            _ => status::FAILED,
        }
    }

    /// Advice for operators, if the error's text has none.
    pub fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Folder { source, .. } | Self::Sessions(LoadError::Log { source, .. }) => {
                Some(db::advice(source))
            }
            Self::Store(error) | Self::Sessions(LoadError::Legacy(error)) => error.advice(),
            _ => None,
        }
    }
}

/// The inputs of a control plane.
#[derive(Debug)]
pub struct Boot {
    pub config: Config,
    /// Starts the data plane and keeps it running; none: it comes by itself.
    pub data: Option<DataLaunch>,
    /// Ends the control plane, beside SIGTERM and SIGINT.
    pub stop: watch::Receiver<Stop>,
    pub process: Process,
}

/// How the data plane is launched.
#[derive(Clone, Debug)]
pub struct DataLaunch {
    pub program: PathBuf,
    /// The name of the command, then options, which the bridge gets too.
    pub arguments: Vec<OsString>,
}

impl DataLaunch {
    /// This executable with other arguments. It reads the configuration itself, as it is when it starts.
    ///
    /// # Errors
    /// The executable cannot be found.
    pub fn own(arguments: Vec<OsString>) -> Result<Self, Failure> {
        let program = own_program().map_err(|error| Failure::new(status::FAILED, &error))?;
        Ok(Self { program, arguments })
    }
}

/// Runs until it is stopped.
pub fn run(boot: Boot) -> Result<(), BootError> {
    let started = Instant::now();
    let data_dir = &boot.config.data_dir;
    let folder = |source| BootError::Folder { path: data_dir.clone(), source };
    db::reset::make_data_dir(data_dir).map_err(folder)?;
    let _lock = Lock::take(&data_dir.join(CONTROL_LOCK)).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => BootError::Taken(error),
        _ => folder(error),
    })?;
    let allowed = placement::allowed().map_err(folder)?;
    let shards = shard_cpus(&boot.config.cores, &allowed);
    let reserved = placement::reserved(boot.config.roles, &shards);
    let own = control_cpus(&boot.config.control.cpus, reserved, &allowed);
    placement::bind_all(&own).map_err(|source| BootError::Cpus { cpus: placement::show(&own), source })?;

    let settings = db::Settings::of(&boot.config);
    let Opened { store, thread, loaded } = Store::open(&data_dir.join(db::FOLDER), db::MAP_BYTES, &settings)?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(BootError::Runtime)?;
    let result = runtime.block_on(serve(boot, started, allowed, store, loaded));
    runtime.shutdown_timeout(SHUTDOWN_MAX);
    drop(thread);
    result
}

async fn serve(
    boot: Boot,
    started: Instant,
    allowed: Vec<u32>,
    store: Store,
    loaded: Loaded,
) -> Result<(), BootError> {
    let Boot { config, data, stop, process } = boot;
    let admin_tls = AdminTls::read(&config)?;
    let roles = config.roles;
    if data.is_some() && roles.bridges() {
        bridge::plan::check(&config.outbound).map_err(BootError::Bridge)?;
    }
    let mut catalog = Catalog::new(&config.realms, config.limits.realms_max)?;
    load(&mut catalog, &loaded.objects);
    let declared = ObjectFiles::read(&config)?;
    let stopper = forward_signals(stop)?;
    let stop = stopper.subscribe();
    let hang_ups = take_hang_ups().map_err(BootError::Runtime)?;
    let data_dir = config.data_dir.clone();
    let path = data_dir.join(lock::UPLINK_SOCKET);
    let listener = Listener::bind(&data_dir, lock::UPLINK_SOCKET)
        .map_err(|source| BootError::Uplink { path, source })?;
    let address = config.admin.address;
    let admin_error = |source| BootError::Admin { address, source };
    let admin_listener = ports::tcp(address, config.serves_both(address)).map_err(admin_error)?;
    let address = admin_listener.local_addr().map_err(admin_error)?;
    note_admin(&data_dir, address);
    admin_tls.note(&data_dir);

    let version_last = reserve_versions(&store, loaded.versions_reserved).await;
    let epoch = epoch(version_last, uuid::Uuid::new_v4().as_u64_pair().0);
    let sessions = inbox::load(&config, (NodeId(store.actor().node), epoch))?;
    let (membership, mut cluster) = membership::start(&config, store.actor(), epoch).await?.unzip();
    let partition_peers =
        cluster.as_mut().map(|cluster| cluster.split_off(&[Channel::Partitions, Channel::Inbox]));
    let peers = cluster.as_mut().map(|cluster| cluster.split_off(&[Channel::Coordination]));
    let (coordination, deliveries) = coordination::start(&config, NodeId(store.actor().node), peers)?;
    let node =
        LocalNode::new(std::process::id(), catalog, Policy::of(&config), version_last).with_roles(roles);
    let node = node.in_domain(&config.cluster.failure_domain);
    let settings = cluster::Settings {
        node: NodeId(store.actor().node),
        epoch,
        env: config.cluster.env.clone(),
        clustered: membership.is_some(),
        join_wait: config.cluster.join_wait,
        lazy_tick: config.cluster.lazy_tick_period,
        edge_tick: config.cluster.exchange_tick_period,
        aae: config.aae.clone(),
        seed: uuid::Uuid::new_v4().as_u64_pair().0,
    };
    let relay = RelayAddress { advertise: config.relay.advertise, ip: config.cluster.advertised().ip() };
    let machine = Coordinator::new(Instant::now(), settings);
    let mut control_plane = ControlPlane::new(node, machine, relay);
    control_plane.set_retained_flush_interval(match membership {
        Some(_) => config.limits.retained_cluster_flush_interval,
        None => config.limits.retained_flush_interval,
    });
    control_plane.load(Instant::now(), loaded.objects.iter());
    drop(loaded);
    if !declared.is_empty() {
        control_plane.await_files();
    }
    let profiles = Profiles::new(Profile { roles, tags: config.tags.clone() });
    let (mut driver, handle, uplink_state) = Driver::new(control_plane, store.clone(), cluster, profiles);
    let inbox =
        inbox::start(sessions, partition_peers, &mut driver, handle.clone()).map_err(BootError::Runtime)?;
    let facts = Arc::new(Facts {
        pid: std::process::id(),
        started,
        address,
        data_dir: data_dir.clone(),
        supervise: data.is_some(),
        roles,
        allowed: allowed.clone(),
    });
    let first = FirstAdmin::new(&config)?;
    let orders = Orders {
        front: Front::start(&mut driver, handle.clone(), coordination.clone(), deliveries),
        handle: handle.clone(),
        store: store.clone(),
        coordination: coordination.clone(),
        inbox: inbox.clone(),
        audit: AuditLog::new(&config),
        data_dir: data_dir.clone(),
    };
    let (operator, is_open) = (operator_token(&data_dir), config.admin.open);
    let origins = config.admin.origins.as_slice().into();
    let serves = Arc::clone(&process.serves);
    let parts = (handle.clone(), store.clone(), files::loader(orders.clone()));
    let (reload, drain_max) =
        Reload::new(process, config, parts, bridge::plan::check, admin_tls, Arc::clone(&facts));
    let keys = issuers::start(&mut driver, handle.clone(), &data_dir);
    tokio::spawn(driver.run());
    let (failure, mut failed) = oneshot::channel();
    let mut ended = move || failed.try_recv().map_or(Ok(()), |reason| Err(FileError::Invalid(reason).into()));
    tokio::spawn({
        let (reload, orders, first) = (reload.clone(), orders.clone(), first.clone());
        async move {
            if let Err(reason) = reload.load_at_start(declared).await {
                let _ = failure.send(reason);
                return stopper.send_modify(|stop| *stop = Stop::Drain.max(*stop));
            }
            orders.handle.files_loaded().await;
            first.prepare(orders).await;
        }
    });
    let needs_bridge = reload.needs_bridge();
    tokio::spawn(reload.clone().follow_signals(hang_ups));
    tokio::spawn(reload.clone().follow_tls_files());
    tokio::spawn(reload.clone().follow_data_planes(uplink_state.clone()));
    tokio::spawn(admin::clients::serve_clients(orders.clone(), keys));
    let departure = announce_departure(inbox.clone(), reload.clone(), stop.clone());
    let admin =
        Admin { membership: membership.clone(), reload, facts, orders, first, operator, is_open, origins };
    tokio::spawn(admin.serve(admin_listener));
    tokio::spawn(keep_versions(store, version_last.0));
    let events = handle.events();
    tokio::spawn(async move {
        let error = uplink::serve(listener, events).await;
        error!(%error, "the uplink socket is gone");
    });
    info!(%address, "control plane started");

    if data.is_none() {
        serves();
    }
    if !roles.has_data_plane() {
        stopped(&mut stop.clone()).await;
        inbox.announce_departure();
    } else if let Some(launch) = data {
        let bridge = BridgeSupervisor::new(&launch.program, launch.arguments.get(1..).unwrap_or_default());
        let command = DataCommand {
            program: launch.program,
            arguments: launch.arguments,
            cpus: allowed,
            lock: data_dir.join(DATA_LOCK),
            drain_max,
        };
        tokio::spawn(departure);
        let data_plane = Supervisor::new(command, uplink_state, stop.clone(), handle.clone()).run();
        if let SupervisorEnd::GaveUp(status) = bridge.beside(data_plane, &data_dir, needs_bridge).await {
            return Err(BootError::GaveUp { status });
        }
    } else {
        // The data plane keeps running, and other nodes keep its routes, as after a crash of the control
        // plane.
        stopped(&mut stop.clone()).await;
        inbox.announce_stop();
        coordination.hand_over().await;
        settle(&handle, false, stop.clone()).await;
        unless_hurried(inbox.settle(), stop).await;
        return ended();
    }
    coordination.hand_over().await;
    settle(&handle, true, stop.clone()).await;
    if let Some(membership) = membership {
        unless_hurried(inbox.depart(DEPARTURE_MAX), stop).await;
        // The routes ended with the sessions while the data plane drained.
        let _ = tokio::time::timeout(FAREWELL_MAX, membership.leave()).await;
    } else {
        unless_hurried(inbox.settle(), stop).await;
    }
    ended()
}

async fn announce_departure(inbox: InboxHandle, reload: Reload, mut stop: watch::Receiver<Stop>) {
    if stop.wait_for(|stop| *stop >= Stop::Drain).await.is_ok() {
        tokio::time::sleep(reload.drain_lead_max().await).await;
        inbox.announce_departure();
    }
}

/// Waits until pending retained events are stored. `is_alone`: the data plane has ended.
async fn settle(handle: &Handle, is_alone: bool, stop: watch::Receiver<Stop>) {
    let settled = unless_hurried(tokio::time::timeout(SETTLE_MAX, handle.settle(is_alone)), stop).await;
    if !matches!(settled, Some(Ok(_))) {
        let unstored = handle.view(|view| view.control_plane.retained().unstored()).await;
        warn!(topics = unstored, "ended before all retained events were stored");
    }
}

/// Waits for `work` or a second signal.
async fn unless_hurried<T>(work: impl Future<Output = T>, mut stop: watch::Receiver<Stop>) -> Option<T> {
    tokio::select! {
        done = work => Some(done),
        () = hurried(&mut stop) => None,
    }
}

/// Realms of the store; those that cannot be are left out and reported.
fn load(catalog: &mut Catalog, objects: &[Object]) {
    for object in objects.iter().filter(|object| object.kind == Kind::Realm) {
        let realm = &object.key;
        match catalog.take(object) {
            Ok(_) => {}
            Err(NotTaken::Realm(reason)) => warn!(realm, %reason, "a stored realm is not used"),
            Err(NotTaken::Value(reason)) => error!(realm, %reason, "a stored realm cannot be read"),
        }
    }
}

/// The epoch of this run of the control plane. It is greater than that of any earlier one, because versions
/// are reserved further ahead than `random` reaches. Two starts from copies of one disk, or from a disk too
/// full to reserve anything, have the same `version_last`; other nodes must still tell them apart.
pub fn epoch(version_last: SnapshotVersion, random: u64) -> u64 {
    version_last.0 + random % (VERSIONS_AHEAD_US / 10)
}

/// The greatest version that may have been used; those after it are reserved in the store for a while.
async fn reserve_versions(store: &Store, reserved: u64) -> SnapshotVersion {
    let last = wall_us().max(reserved);
    if let Err(error) = store.reserve_versions(last.saturating_add(VERSIONS_AHEAD_US)).await {
        warn!(%error, "cannot reserve snapshot versions; they follow the clock");
    }
    SnapshotVersion(last)
}

/// Moves the reservation along with the clock.
async fn keep_versions(store: Store, mut last: u64) {
    loop {
        tokio::time::sleep(Duration::from_micros(VERSIONS_AHEAD_US / 2)).await;
        last = wall_us().max(last.saturating_add(VERSIONS_AHEAD_US / 2));
        if let Err(error) = store.reserve_versions(last.saturating_add(VERSIONS_AHEAD_US)).await {
            warn!(%error, "cannot reserve snapshot versions");
        }
    }
}

/// The first SIGTERM or SIGINT asks for a drain, the second for haste.
fn forward_signals(mut asked: watch::Receiver<Stop>) -> Result<watch::Sender<Stop>, BootError> {
    let mut term = signal(SignalKind::terminate()).map_err(BootError::Runtime)?;
    let mut int = signal(SignalKind::interrupt()).map_err(BootError::Runtime)?;
    let stop = watch::Sender::new(*asked.borrow_and_update());
    let sender = stop.clone();
    tokio::spawn(async move {
        let mut open = true;
        loop {
            let next = tokio::select! {
                _ = term.recv() => None,
                _ = int.recv() => None,
                changed = asked.changed(), if open => {
                    // After the channel has closed, signals can still stop the process.
                    open = changed.is_ok();
                    Some(*asked.borrow_and_update())
                }
            };
            sender.send_modify(|stop| {
                let more = if *stop == Stop::No { Stop::Drain } else { Stop::Now };
                *stop = (*stop).max(next.unwrap_or(more));
            });
        }
    });
    Ok(stop)
}

/// Where `admin.address` with port 0 ended up, for the operator commands.
fn note_admin(data_dir: &Path, address: SocketAddr) {
    let path = data_dir.join(lock::ADMIN_FILE);
    if let Err(error) = std::fs::write(&path, format!("{address}\n")) {
        warn!(%error, path = %path.display(), "cannot note the admin address");
    }
}

/// How long storing the last retained events may take.
const SETTLE_MAX: Duration = Duration::from_secs(10);
/// How long handing the MQTT sessions of release 0.1.0 to other nodes may take.
const DEPARTURE_MAX: Duration = Duration::from_secs(10);
/// How long a good-bye to the cluster may take.
const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// How long work under way may take to end.
const SHUTDOWN_MAX: Duration = Duration::from_millis(500);
/// Snapshot versions, which are microseconds, are reserved this far ahead.
pub const VERSIONS_AHEAD_US: u64 = 600_000_000;
