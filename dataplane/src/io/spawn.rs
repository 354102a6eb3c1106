//! Starts one pinned thread per shard and connects them with channels.

use crate::io::Inherited;
use crate::io::buffers::Buffers;
use crate::io::conns::Conns;
use crate::io::driver::Driver;
use crate::io::executor;
use crate::io::listen::{AllBound, Bound, Place, bind_all, inherit};
use crate::io::mesh::{Mesh, mesh};
use crate::io::probe::Features;
use crate::io::ring::{BUFFER_GROUP, Ring};
use crate::io::turn::{Accepting, Feed, Turn};
use crate::io::wake::Waker;
use auth::values::Request;
use base::ids::{BootEpoch, SHARDS_MAX, ShardId};
use crossbeam_channel::{Receiver, Sender, bounded};
use model::config::{Config, Listener, Timeouts, Transport};
use router::env::neighbours::queue_bytes_max;
use router::env::span_node::SpanNode;
use shard::Machine;
use shard::feed::{FeedDown, FeedUp};
use shard::secrets::ListenerTls;
use shard::usage::Usage;
use shard::{HttpConfig, RelayConfig, Shard, ShardConfig};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

/// Capacity of the channel from the uplink thread to one shard.
pub const FEED_DOWN_MAX: usize = 1_024;
/// Capacity of the channel from all shards to the uplink thread.
pub const FEED_UP_MAX: usize = 4_096;
/// Maximum number of relay connections waiting to be accepted.
const RELAY_BACKLOG: u32 = 1_024;

/// Start parameters of the shards.
#[derive(Clone)]
pub struct Plan {
    pub config: Config,
    /// Number of descriptors available for client connections.
    pub descriptors: u32,
    /// The CPU of each shard; between 1 and [`SHARDS_MAX`] entries.
    pub cores: Vec<u32>,
    pub features: Features,
    /// Whether rings count as locked memory: see [`crate::io::memlock`].
    pub rings_are_charged: bool,
    /// Identifies this run of the process.
    pub epoch: BootEpoch,
    pub seeds: Vec<u64>,
    /// One secret per shard, from which it derives tokens.
    pub secrets: Vec<[u8; 32]>,
    /// One entry per shard in a cluster, otherwise empty.
    pub relays: Vec<RelayConfig>,
    /// TLS of each listener.
    pub tls: ListenerTls,
    /// One entry per shard if a listener serves HTTP, otherwise empty.
    pub https: Vec<HttpConfig>,
    /// Used after each write to [`Running::feed_up`], and when a shard's thread ends.
    pub uplink_waker: Waker,
}

#[derive(Debug)]
pub struct Running {
    pub shards: Vec<ShardHandle>,
    /// Reports of all shards.
    pub feed_up: Receiver<FeedUp>,
    /// Requests of clients that are logging in; the answers go to the feeds.
    pub logins: Receiver<Request>,
    /// The address of each of `config.listeners`, in that order, then that of the relay if there is one.
    /// Ports chosen by the kernel are filled in. A shard listens only once it has received a
    /// [`FeedDown::Snapshot`].
    pub listening: Vec<Place>,
    /// Copies of the sockets that the next data plane can take over. They stay open until these are dropped.
    pub worth_keeping: Vec<OwnedFd>,
}

#[derive(Debug)]
pub struct ShardHandle {
    pub shard: ShardId,
    pub cpu: u32,
    /// Holds up to [`FEED_DOWN_MAX`] messages. Call [`Waker::wake`] after sending. To end the thread,
    /// drop the sender and wake the shard.
    pub feed: Sender<FeedDown>,
    pub waker: Waker,
    /// An error is the reason why the shard stopped.
    pub thread: JoinHandle<Result<(), SpawnError>>,
}

impl ShardHandle {
    /// Ends the shard and waits for its thread.
    ///
    /// # Errors
    /// The reason, if the shard had failed.
    pub fn stop(self) -> Result<(), SpawnError> {
        drop(self.feed);
        self.waker.wake();
        let panicked = SpawnError::Ended { cpu: self.cpu, reason: "its thread panicked".into() };
        self.thread.join().unwrap_or(Err(panicked))
    }
}

/// Why the shards did not start, or why one stopped. No shard is left running.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    #[error("{cores} cores: a data plane has 1 to {SHARDS_MAX} shards, and a seed for each ({seeds} given)")]
    Cores { cores: usize, seeds: usize },
    #[error("cannot listen on {place}")]
    Listen { place: Place, source: io::Error },
    #[error("cannot start a shard on CPU {cpu}: {reason}")]
    Executor { cpu: u32, reason: String },
    #[error("the ring of the shard on CPU {cpu} failed")]
    Ring { cpu: u32, source: io::Error },
    #[error("could not make an eventfd")]
    Eventfd(#[source] io::Error),
    #[error("the shard on CPU {cpu} ended unexpectedly: {reason}")]
    Ended { cpu: u32, reason: String },
}

/// Binds the listeners, starts a pinned thread per core and returns once all shards are running.
///
/// # Errors
/// See [`SpawnError`]. No thread is left running.
pub fn spawn_shards(plan: Plan, inherited: Inherited) -> Result<Running, SpawnError> {
    let usage = Usage::default();
    let node = SpanNode::new(std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim());
    let make = move |mut config: ShardConfig, now| {
        (config.usage, config.spans.node) = (usage.clone(), node.clone());
        Shard::new(config, now)
    };
    let sockets = bind_listeners(&plan, inherited)?;
    spawn_bound(plan, sockets, Accepting::NotYet, make)
}

/// Like [`spawn_shards`], for any machine. `make` creates it on the shard's own thread. Used by tests and
/// benchmarks.
///
/// # Errors
/// As for [`spawn_shards`].
pub fn spawn_machines<M: Machine + 'static>(
    plan: Plan,
    accepting: Accepting,
    make: impl Fn(ShardConfig, Instant) -> M + Clone + Send + 'static,
) -> Result<Running, SpawnError> {
    let sockets = bind_listeners(&plan, Inherited::default())?;
    spawn_bound(plan, sockets, accepting, make)
}

fn bind_listeners(plan: &Plan, inherited: Inherited) -> Result<AllBound, SpawnError> {
    let (shards, config) = (plan.cores.len(), &plan.config);
    if shards == 0 || shards > SHARDS_MAX || plan.seeds.len() != shards || plan.secrets.len() != shards {
        return Err(SpawnError::Cores { cores: shards, seeds: plan.seeds.len() });
    }
    let mut listeners = config.listeners.clone();
    if !plan.relays.is_empty() {
        let (address, backlog) = (config.relay_address(), RELAY_BACKLOG);
        listeners.push(Listener { address, backlog, ..Listener::of(Transport::RawSocket) });
    }
    let (send_buffer, serves_both) = (config.io.send_buffer, |address| config.serves_both(address));
    let inherited = inherit(&config.listeners, send_buffer, serves_both, inherited);
    let mut all = bind_all(&listeners, shards, send_buffer, serves_both, inherited)
        .map_err(|(place, source)| SpawnError::Listen { place, source })?;
    for (index, socket) in all.sockets.iter_mut().flat_map(|sockets| sockets.iter_mut().enumerate()) {
        socket.is_for_clients = config.listeners.get(index).is_some_and(|listener| !listener.is_of_bridge());
    }
    let Timeouts { ping_interval, ping_timeout, .. } = config.timeouts;
    if let Err(error) = all.set_keep_alive(&config.listeners, ping_interval, ping_timeout) {
        tracing::warn!(%error, "clients that vanish will be noticed late");
    }
    Ok(all)
}

fn spawn_bound<M: Machine + 'static>(
    plan: Plan,
    all: AllBound,
    accepting: Accepting,
    make: impl Fn(ShardConfig, Instant) -> M + Clone + Send + 'static,
) -> Result<Running, SpawnError> {
    let (shards, worth_keeping) = (plan.cores.len(), all.worth_keeping(&plan.config.listeners));
    let AllBound { sockets, places } = all;
    let wakers: Vec<Waker> =
        (0..shards).map(|_| Waker::new()).collect::<Result<_, _>>().map_err(SpawnError::Eventfd)?;
    let queue_bytes_max = queue_bytes_max(plan.config.memory.max / shards as u64);
    let meshes = mesh(plan.config.io.mesh_entries as usize, queue_bytes_max, &wakers);
    let plan = Arc::new(plan);
    let (up, feed_up) = bounded(FEED_UP_MAX);
    let (login, logins) = crossbeam_channel::unbounded();
    let mut starts = Vec::with_capacity(shards);
    let mut have_started = true;
    let mut handles = Vec::with_capacity(shards);
    for (index, (sockets, mesh)) in sockets.into_iter().zip(meshes).enumerate() {
        let (down, feed_down) = bounded(FEED_DOWN_MAX);
        let shard = ShardId(index as u8);
        let waker = wakers[index].clone();
        let mut feed = Feed::new(feed_down, up.clone(), waker.clone(), plan.uplink_waker.clone());
        feed.logins = Some(login.clone());
        let setup = ThreadSetup { plan: Arc::clone(&plan), shard, sockets, mesh, feed, accepting };
        let cpu = plan.cores[index];
        let (started, start) = bounded(1);
        match spawn_thread(setup, make.clone(), started) {
            Ok(thread) => handles.push(ShardHandle { shard, cpu, feed: down, waker, thread }),
            Err(source) => {
                stop_all(handles);
                return Err(SpawnError::Executor { cpu, reason: source.to_string() });
            }
        }
        if !plan.rings_are_charged {
            starts.push(start);
        } else if start.recv().is_err() {
            // One at a time: an executor that starts may take all locked memory for a moment.
            have_started = false;
            break;
        }
    }
    // A thread that could not start drops its sender; its own result has the reason.
    if have_started && starts.iter().all(|start| start.recv().is_ok()) {
        return Ok(Running { shards: handles, feed_up, logins, listening: places, worth_keeping });
    }
    Err(stop_all(handles)
        .unwrap_or(SpawnError::Ended { cpu: plan.cores[0], reason: "it did not start".into() }))
}

/// Start parameters of one shard's thread.
struct ThreadSetup<B> {
    plan: Arc<Plan>,
    shard: ShardId,
    sockets: Vec<Bound>,
    mesh: Mesh<B>,
    feed: Feed,
    accepting: Accepting,
}

/// Wakes the uplink thread when a shard's thread ends or panics.
struct WakeUplinkOnDrop(Waker);

impl Drop for WakeUplinkOnDrop {
    fn drop(&mut self) {
        self.0.wake();
    }
}

fn spawn_thread<M: Machine + 'static>(
    setup: ThreadSetup<M::Batch>,
    make: impl FnOnce(ShardConfig, Instant) -> M + Send + 'static,
    started: Sender<()>,
) -> io::Result<JoinHandle<Result<(), SpawnError>>> {
    let name = format!("shard-{}", setup.shard.0);
    std::thread::Builder::new().name(name.clone()).spawn(move || {
        let _wake_uplink = WakeUplinkOnDrop(setup.feed.uplink_waker.clone());
        let cpu = setup.plan.cores[setup.shard.index()];
        if setup.plan.config.memory.numa {
            place_memory_locally();
        }
        let executor = executor::start(&name, cpu)
            .map_err(|error| SpawnError::Executor { cpu, reason: error.to_string() })?;
        if setup.plan.rings_are_charged {
            executor::release_file_buffers();
        }
        executor
            .run(async move {
                let driver = setup.driver(make)?;
                // This only fails if the starter has given up.
                let _ = started.send(());
                drop(started);
                driver.run().await
            })
            .map_err(|source| SpawnError::Ring { cpu, source })
    })
}

impl<B: Send + 'static> ThreadSetup<B> {
    /// Creates the ring, the machine and the driver on the shard's thread.
    fn driver<M: Machine<Batch = B>>(
        self,
        make: impl FnOnce(ShardConfig, Instant) -> M,
    ) -> io::Result<Driver<M>> {
        let (plan, index) = (&self.plan, self.shard.index());
        let (secret, seed) = (plan.secrets[index], plan.seeds[index]);
        let config = ShardConfig {
            cpu: plan.cores[index],
            descriptors: plan.descriptors,
            relay: plan.relays.get(index).cloned(),
            tls: plan.tls.clone(),
            http: plan.https.get(index).cloned(),
            hosted_max: plan.config.gateway.sessions_max.div_ceil(plan.cores.len() as u32),
            ..ShardConfig::new(&plan.config, self.shard, plan.cores.len(), plan.epoch, secret, seed)
        };
        let io = &plan.config.io;
        let mut buffers = Buffers::new(io.receive_buffers, io.receive_buffer_size)?;
        let ring = Ring::new(io.ring_entries)?;
        // SAFETY: `Turn` drops its ring before its buffers. If this function returns earlier, `ring` is
        // dropped first as well, because it was declared later.
        unsafe { buffers.register(&ring.submitter(), BUFFER_GROUP) }?;
        self.mesh.set_ring(Some(ring.as_raw_fd()));
        let first_slot = config.first_slot();
        let machine = make(config, Instant::now());
        let mut turn =
            Turn::new((ring, buffers), self.sockets, machine, self.mesh, self.feed, plan.features)?;
        turn.conns = Conns::after(first_slot);
        if self.accepting == Accepting::Yes {
            turn.start_accepting()?;
        }
        Ok(Driver::new(turn, io.short_wait))
    }
}

/// Allocates this thread's memory on its CPU's NUMA node, whatever policy the process inherited.
fn place_memory_locally() {
    const MPOL_LOCAL: i32 = 4;
    // SAFETY: with an empty mask, the call reads no memory.
    let done = unsafe { libc::syscall(libc::SYS_set_mempolicy, MPOL_LOCAL, std::ptr::null::<u64>(), 0u64) };
    if done != 0 {
        let error = io::Error::last_os_error();
        tracing::debug!(%error, "no memory policy; the kernel's default places memory locally too");
    }
}

/// Stops all shards and returns the first error.
fn stop_all(handles: Vec<ShardHandle>) -> Option<SpawnError> {
    let results: Vec<_> = handles.into_iter().map(ShardHandle::stop).collect();
    results.into_iter().find_map(Result::err)
}
