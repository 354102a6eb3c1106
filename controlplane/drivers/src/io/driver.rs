//! The task that owns the [`ControlPlane`]: it passes events in one at a time and carries out the outputs.
//! Other tasks use a [`Handle`].

use crate::control_plane::{ControlPlane, Output};
use crate::io::calls::{Asking, Calls};
use crate::io::cluster_events::{ClusterEvent, ClusterEvents};
use crate::io::front::CallIntake;
use crate::io::inbox::InboxFeed;
use crate::io::links::LinkEvent;
use crate::io::packet::Packets;
use crate::io::profiles::Profiles;
use crate::io::store_tasks::{self, Work};
pub(super) use crate::io::timer::sleep_until;
use crate::io::uplink::{Connection, Packet};
use crate::io::{builder, log};
use crate::node::{self, LocalNode, UplinkId};
use base::ids::{BootEpoch, SnapshotVersion};
use cluster::routes::snapshot::SnapshotInput;
use cluster::{ClusterStatus, ObjectsStatus};
use local::clock::wall_us;
use model::config::{Config, RealmConfig};
use model::process::status;
use model::security::order::{Order, Reply};
use model::uplink::{Down, Request, ToControl, Up};
use ring::rand::{SecureRandom, SystemRandom};
use security::OrderId;
use security::password::Job;
use security::refusal::Refusal;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use store::catalog::RealmError;
use store::db::task::{StoreDone, Token};
use store::db::{Store, StoreError};
use store::record::Object;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tracing::{debug, error};

type Frames = VecDeque<Down>;

/// Events for the driver.
pub enum Event {
    Accepted(UplinkId, Connection),
    Message(UplinkId, ToControl),
    /// An invalid packet, with the error.
    Malformed(UplinkId, String),
    Closed(UplinkId),
    /// Results of the store.
    Stored(Vec<(Token, StoreDone)>),
    /// Work for another task: see [`Handle`].
    Run(Box<dyn FnOnce(&mut Driver) + Send>),
}

/// The state of the node at one moment.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub control_plane: &'a ControlPlane,
    pub node: &'a LocalNode,
    pub store: &'a Store,
    pub profiles: &'a Profiles,
    pub builds: Builds,
    pub now: Instant,
}

impl View<'_> {
    /// The cluster's status as this node sees it.
    pub fn cluster(&self) -> ClusterStatus {
        let stats = self.store.stats();
        let (digest, records) = (stats.digest.load(Relaxed), stats.records.load(Relaxed));
        self.control_plane.cluster().status(self.now, ObjectsStatus { digest, records })
    }
}

/// Statistics of snapshot building.
#[derive(Clone, Copy, Default, Debug)]
pub struct Builds {
    pub failed: u64,
    pub time_last: Duration,
    pub time_sum: Duration,
    pub bytes_last: u64,
}

/// Why a change of realms failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Realm(#[from] RealmError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A stored change of realms.
#[derive(Debug)]
pub struct Change {
    /// Resolves when all shards use it; none: no data plane is linked.
    pub taken: Option<oneshot::Receiver<()>>,
    /// The node has a role that needs a data plane.
    pub needs_data_plane: bool,
}

/// The state of the uplink.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct UplinkState {
    /// The data plane's pid while it is linked.
    pub pid: Option<u32>,
    /// How many times a data plane began to serve.
    pub served: u64,
}

/// Access to the driver for other tasks. Calls return none once the driver has ended.
#[derive(Clone)]
pub struct Handle {
    events: mpsc::Sender<Event>,
}

/// The driver before it runs.
pub struct Driver {
    pub(super) control_plane: ControlPlane,
    events: mpsc::Receiver<Event>,
    handle: Handle,
    /// None: the node is in no cluster.
    cluster: Option<ClusterEvents>,
    profiles: Profiles,
    store: Store,
    work: mpsc::Sender<Work>,
    connections: HashMap<UplinkId, Connection>,
    /// Callers that wait for a change of realms to be stored.
    changes: HashMap<Token, oneshot::Sender<Result<Change, ChangeError>>>,
    waiters: Vec<(u64, oneshot::Sender<()>)>,
    /// Callers that wait for the answer to an order.
    orders: HashMap<OrderId, oneshot::Sender<Reply>>,
    /// How much work on passwords runs at a time.
    workers: Arc<Semaphore>,
    pub(super) calls: Calls,
    /// Takes the calls of names, locks, groups and stores.
    pub(super) intake: Option<CallIntake>,
    /// Takes the packets of persistent MQTT sessions.
    pub(super) inbox: Option<InboxFeed>,
    builds: Builds,
    /// The caller that waits until everything is stored; true: the data plane has ended, and its last frames
    /// must still be read.
    settling: Option<(bool, oneshot::Sender<()>)>,
    state: watch::Sender<UplinkState>,
    /// See [`security::Security::settings_version`].
    pub(super) settings_version: watch::Sender<u64>,
}

impl Handle {
    /// Runs `look` on the node's state and returns its result.
    pub async fn view<T: Send + 'static>(
        &self,
        look: impl FnOnce(&View<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        self.run(|driver| {
            let (control_plane, store) = (&driver.control_plane, &driver.store);
            let (node, builds, now) = (control_plane.node(), driver.builds, Instant::now());
            look(&View { control_plane, node, store, profiles: &driver.profiles, builds, now })
        })
        .await
    }

    /// Stores a realm, puts it in force and replicates it.
    pub async fn realm_put(&self, config: RealmConfig) -> Option<Result<Change, ChangeError>> {
        self.change(move |control_plane| control_plane.realm_put(&config)).await
    }

    /// As [`Handle::realm_put`], for a removal.
    pub async fn realm_remove(&self, name: String) -> Option<Result<Change, ChangeError>> {
        self.change(move |control_plane| control_plane.realm_remove(&name)).await
    }

    async fn change(
        &self,
        begin: impl FnOnce(&mut ControlPlane) -> Result<Token, RealmError> + Send + 'static,
    ) -> Option<Result<Change, ChangeError>> {
        self.ask(|driver, reply| match begin(&mut driver.control_plane) {
            Ok(token) => _ = driver.changes.insert(token, reply),
            Err(error) => _ = reply.send(Err(error.into())),
        })
        .await
    }

    /// Performs an administrative procedure.
    pub async fn order(&self, order: Order) -> Reply {
        let reply = self.ask(|driver, reply| {
            let id = driver.control_plane.order(wall_us() / 1_000, order);
            driver.orders.insert(id, reply);
        });
        reply.await.unwrap_or_else(|| Refusal::unavailable("the control plane is stopping").into())
    }

    /// See [`security::Security::configure_apis`].
    pub async fn configure_apis(&self, ids: Vec<String>) {
        self.run(|driver| driver.control_plane.security_mut().configure_apis(ids.into_iter().collect()))
            .await;
    }

    /// See [`ControlPlane::files_loaded`].
    pub async fn files_loaded(&self) {
        self.run(|driver| driver.control_plane.files_loaded(Instant::now())).await;
    }

    /// See [`ControlPlane::leave`].
    pub async fn leave(&self) -> Option<()> {
        self.run(|driver| driver.control_plane.leave()).await
    }

    /// Drains the data plane; false: none is linked.
    pub async fn drain(&self) -> Option<bool> {
        self.run(|driver| driver.control_plane.node_mut().drain()).await
    }

    /// Applies a reloaded configuration. `stored`: see [`LocalNode::configure`].
    pub async fn configure(&self, config: Config, stored: Vec<Object>) -> Option<Result<(), RealmError>> {
        self.run(move |driver| {
            driver.control_plane.node_mut().configure(Instant::now(), &config, &stored)?;
            driver.profiles.set_tags(&config.tags);
            if let Some(feed) = &driver.inbox {
                feed.configure(&config);
            }
            Ok(())
        })
        .await
    }

    /// Drains the data plane so that another one replaces it. Returns its epoch; none: none is linked.
    pub async fn replace_data_plane(&self) -> Option<BootEpoch> {
        self.run(|driver| driver.control_plane.node_mut().replace_data_plane()).await?
    }

    /// Waits until all retained events received are stored. `is_alone`: the data plane has ended.
    pub async fn settle(&self, is_alone: bool) -> Option<()> {
        self.ask(move |driver, reply| {
            if !is_alone {
                driver.control_plane.stop();
            }
            driver.settling = Some((is_alone, reply));
        })
        .await
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Driver) -> T + Send + 'static,
    ) -> Option<T> {
        self.ask(|driver, reply| _ = reply.send(work(driver))).await
    }

    /// As [`Handle::run`], for work that may reply later.
    async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Driver, oneshot::Sender<T>) + Send + 'static,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.events.send(Event::Run(Box::new(|driver| work(driver, reply)))).await.ok()?;
        answer.await.ok()
    }

    /// The channel for events of the uplink.
    pub fn events(&self) -> mpsc::Sender<Event> {
        self.events.clone()
    }
}

impl Driver {
    pub fn new(
        control_plane: ControlPlane,
        store: Store,
        cluster: Option<ClusterEvents>,
        profiles: Profiles,
    ) -> (Self, Handle, watch::Receiver<UplinkState>) {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let (state, uplink) = watch::channel(UplinkState::default());
        let handle = Handle { events: sender.clone() };
        let driver = Self {
            control_plane,
            events,
            work: store_tasks::start(store.clone(), sender, Event::Stored),
            store,
            handle: handle.clone(),
            cluster,
            profiles,
            connections: HashMap::new(),
            changes: HashMap::new(),
            waiters: Vec::new(),
            orders: HashMap::new(),
            workers: Arc::new(Semaphore::new(WORKERS)),
            calls: Calls::default(),
            intake: None,
            inbox: None,
            builds: Builds::default(),
            settling: None,
            settings_version: watch::Sender::new(0),
            state,
        };
        (driver, handle, uplink)
    }

    /// Runs until it is dropped.
    pub async fn run(mut self) {
        loop {
            self.drain_outputs();
            self.inform_tasks();
            self.publish_state();
            self.settle();
            let deadline = self.control_plane.deadline().into_iter().chain(self.calls.deadline()).min();
            tokio::select! {
                event = self.events.recv() => match event {
                    Some(event) => self.handle(event),
                    None => return,
                },
                event = next_event(&mut self.cluster) => self.on_cluster_event(event),
                () = sleep_until(deadline) => {
                    self.control_plane.timeout(Instant::now());
                    self.calls.expire(Instant::now());
                }
            }
        }
    }

    fn handle(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Accepted(uplink, connection) => _ = self.connections.insert(uplink, connection),
            // It was sent before the data plane knew that its uplink was closed.
            Event::Message(uplink, _) if !self.connections.contains_key(&uplink) => {}
            Event::Message(uplink, message) => {
                self.on_message(now, uplink, message).unwrap_or_else(|reason| self.violation(uplink, reason));
            }
            Event::Malformed(uplink, reason) => self.violation(uplink, reason),
            Event::Closed(uplink) => self.close(now, uplink),
            Event::Stored(all) => {
                let cluster = self.control_plane.cluster_mut();
                all.into_iter().for_each(|(token, done)| cluster.stored(now, token, done));
            }
            Event::Run(work) => work(self),
        }
    }

    /// The error says how the data plane has broken the protocol.
    fn on_message(&mut self, now: Instant, uplink: UplinkId, message: ToControl) -> Result<(), String> {
        let wall_ms = wall_us() / 1_000;
        let is_linked = self.control_plane.node().uplink() == Some(uplink);
        match message {
            ToControl::Frame(Up::Inbox { shard, packet }) if is_linked => {
                if let Some(feed) = &self.inbox {
                    feed.take(shard, packet);
                }
            }
            ToControl::Frame(mut frame) => {
                if let Up::Hello { pid, .. } = &mut frame {
                    // The data plane may run in another PID namespace, where it has another pid.
                    *pid = self.connections.get(&uplink).map_or(0, |connection| connection.peer_pid);
                    self.close_dead_uplink(now, uplink);
                }
                self.control_plane.frame(now, wall_ms, uplink, frame);
                // Before any output: a new data plane must not get its snapshot yet.
                self.inform_inbox();
            }
            _ if !is_linked => return Err("the first frame was not a hello".to_owned()),
            ToControl::Reply { id, reply } => self.calls.take_reply(id, reply),
            ToControl::Requests { shard, requests } => {
                let others = requests.into_iter().filter_map(|request| match request {
                    Request::Order { id, order } => {
                        if let Err(from) = self.calls.take_order(Asking { uplink, shard, id }, *order) {
                            tokio::spawn(self.handle.clone().refuse_busy(from));
                        }
                        None
                    }
                    request => self.control_plane.request(wall_ms, shard, request),
                });
                let others: Vec<_> = others.collect();
                if let Some(intake) = self.intake.as_ref().filter(|_| !others.is_empty()) {
                    intake.take(shard, others)?;
                }
            }
        }
        Ok(())
    }

    /// Passes changes on to the other tasks. When the uplink changes, all requests of the old one end.
    fn inform_tasks(&mut self) {
        let node = self.control_plane.node();
        if self.calls.follow(node.uplink())
            && let Some(intake) = &self.intake
        {
            intake.link(node.data_plane());
        }
        self.inform_inbox();
        if let Some(intake) = &mut self.intake {
            intake.pass_news(&mut self.control_plane);
        }
    }

    fn inform_inbox(&mut self) {
        if let Some(feed) = &mut self.inbox {
            feed.follow(&mut self.control_plane);
        }
    }

    /// Replies to [`Handle::settle`] once everything is stored.
    fn settle(&mut self) {
        let is_read = |is_alone: bool| !is_alone || self.control_plane.node().data_plane().is_none();
        let done =
            self.settling.take_if(|(is_alone, _)| is_read(*is_alone) && self.control_plane.unstored() == 0);
        if let Some((_, reply)) = done {
            let _ = reply.send(());
        }
    }

    fn on_cluster_event(&mut self, event: ClusterEvent) {
        self.cluster.iter().for_each(|cluster| self.profiles.follow(&event, &cluster.links));
        let (now, cluster) = (Instant::now(), self.control_plane.cluster_mut());
        match event {
            // A node that has left the cluster serves by itself.
            ClusterEvent::Members(members) if members.left => cluster.members(now, &[]),
            ClusterEvent::Members(members) => {
                cluster.set_refused(members.is_refused);
                self.control_plane.members(now, &members.members);
            }
            ClusterEvent::Peer(LinkEvent::Up { node, .. }) => cluster.peer_up(now, node),
            ClusterEvent::Peer(LinkEvent::Down { node, .. }) => cluster.peer_down(now, node),
            ClusterEvent::Peer(LinkEvent::Detour { .. }) => {}
            ClusterEvent::Peer(LinkEvent::Frame { node, channel, body }) => {
                cluster.frame(now, node, channel, &body);
            }
            ClusterEvent::Links(links) => {
                for link in links {
                    link.rtt.into_iter().for_each(|rtt| cluster.rtt(link.node, rtt));
                    link.clock_ms.into_iter().for_each(|ahead_ms| cluster.clock(link.node, ahead_ms));
                }
            }
        }
    }

    /// Closes the uplink of a dead data plane whose end was not noticed before its successor's hello.
    fn close_dead_uplink(&mut self, now: Instant, uplink: UplinkId) {
        let Some(old) = self.control_plane.node().uplink().filter(|old| *old != uplink) else { return };
        if self.connections.get(&old).is_none_or(|connection| connection.packets.is_hung_up()) {
            self.close(now, old);
        }
    }

    pub(super) fn violation(&mut self, uplink: UplinkId, reason: String) {
        self.control_plane.violation(Instant::now(), wall_us() / 1_000, uplink, reason);
    }

    fn close(&mut self, now: Instant, uplink: UplinkId) {
        self.connections.remove(&uplink);
        self.control_plane.closed(now, wall_us() / 1_000, uplink);
    }

    /// Reports a change of realms to the caller once it is stored or has failed.
    fn changed(&mut self, token: Token, result: Result<u64, StoreError>) {
        let Some(reply) = self.changes.remove(&token) else { return };
        let change = result.map(|seq| {
            let taken = self.control_plane.node().data_plane().map(|_| {
                let (done, taken) = oneshot::channel();
                self.waiters.retain(|(_, waiter)| !waiter.is_closed());
                self.waiters.push((seq, done));
                taken
            });
            Change { taken, needs_data_plane: self.profiles.own().roles.has_data_plane() }
        });
        let _ = reply.send(change.map_err(ChangeError::from));
    }

    fn drain_outputs(&mut self) {
        loop {
            self.measure_room();
            let Some(output) = self.control_plane.poll(Instant::now(), wall_us()) else { break };
            match output {
                Output::Node(output) => self.on_node(output),
                Output::Send { to, channel, bytes } => {
                    if let Some(cluster) = &self.cluster {
                        // A frame that is not queued is recovered by its protocol.
                        cluster.links.send(to, channel, bytes);
                    }
                }
                Output::Close { peer } => {
                    if let Some(cluster) = &self.cluster {
                        cluster.links.close(peer);
                    }
                }
                Output::Store { token, task } => {
                    if let Err(error) = self.work.try_send((token, task)) {
                        // The coordinator respects the bound of this queue.
                        error!(%error, "work for the store is lost");
                    }
                }
                Output::Realm { token, result } => self.changed(token, result),
                Output::Security(security::Output::Work { order, jobs }) => self.work_on(order, jobs),
                Output::Security(security::Output::Answer { order, reply }) => {
                    if let Some(caller) = self.orders.remove(&order) {
                        let _ = caller.send(reply);
                    }
                }
                Output::Notice(notice) => log::cluster(&notice, self.profiles.own().roles),
            }
        }
    }

    fn on_node(&mut self, output: node::Output) {
        match output {
            node::Output::Send { uplink, frame } => self.send(uplink, &frame, None),
            node::Output::Close { uplink } => _ = self.connections.remove(&uplink),
            node::Output::Build { uplink, version, input } => self.build(uplink, version, input),
            node::Output::RealmsTaken { realm_seq } => {
                for (_, waiter) in self.waiters.extract_if(.., |(seq, _)| *seq <= realm_seq) {
                    let _ = waiter.send(());
                }
            }
            node::Output::Serving => self.state.send_modify(|state| state.served += 1),
            node::Output::Resynced { .. } => {}
        }
    }

    /// Derives keys from passwords on other threads.
    fn work_on(&self, order: OrderId, jobs: BTreeMap<String, Job>) {
        let (handle, workers) = (self.handle.clone(), Arc::clone(&self.workers));
        tokio::spawn(async move {
            let mut outcomes = Vec::with_capacity(jobs.len());
            for (name, job) in jobs {
                let Ok(_place) = workers.acquire().await else { return };
                let work = move || {
                    let mut random = [0; 32];
                    SystemRandom::new().fill(&mut random).expect("the kernel has random numbers");
                    job.run(random)
                };
                let Ok(outcome) = tokio::task::spawn_blocking(work).await else { return };
                outcomes.push((name, outcome));
            }
            handle.run(move |driver| driver.control_plane.worked(wall_us() / 1_000, order, outcomes)).await;
        });
    }

    /// Passes the free space of the uplink's queue to the node.
    fn measure_room(&mut self) {
        let connection = self.control_plane.node().uplink().and_then(|uplink| self.connections.get(&uplink));
        let room = connection.map_or(0, |connection| connection.queue.capacity());
        self.control_plane.node_mut().set_uplink_room(room);
    }

    fn publish_state(&mut self) {
        let version = self.control_plane.security().settings_version();
        self.settings_version.send_if_modified(|known| std::mem::replace(known, version) != version);
        let pid = self.control_plane.node().data_plane().map(|data| data.pid);
        self.state.send_if_modified(|state| std::mem::replace(&mut state.pid, pid) != pid);
    }

    /// Closes an uplink whose queue is full. A data plane that is gone may have sent frames that are still to
    /// be handled; [`Event::Closed`] follows them.
    fn send(&mut self, uplink: UplinkId, frame: &Down, fd: Option<OwnedFd>) {
        let packet = Packet { bytes: frame.encode(), fd };
        let sent = self.connections.get(&uplink).map(|connection| connection.queue.try_send(packet));
        if matches!(sent, None | Some(Err(TrySendError::Full(_)))) {
            self.close(Instant::now(), uplink);
        }
    }

    pub(super) fn socket(&self, uplink: UplinkId) -> Option<Weak<Packets>> {
        self.connections.get(&uplink).map(|connection| Arc::downgrade(&connection.packets))
    }

    /// Sends frames while the queue has room to spare, and returns the others. None: the uplink is gone.
    pub(super) fn send_some(&mut self, uplink: UplinkId, mut frames: Frames) -> Option<Frames> {
        while self.connections.get(&uplink)?.queue.capacity() > SPARE_FRAMES
            && let Some(frame) = frames.pop_front()
        {
            self.send(uplink, &frame, None);
        }
        Some(frames)
    }

    /// Builds the snapshot on a separate thread: a million routes take a second.
    fn build(&mut self, uplink: UplinkId, version: SnapshotVersion, input: Box<SnapshotInput>) {
        let events = self.handle.events();
        let started = Instant::now();
        let seed = uuid::Uuid::new_v4().as_u64_pair().0;
        let spawned = std::thread::Builder::new().name("snapshot".to_owned()).spawn(move || {
            builder::lower_priority();
            let result = builder::build(&input, seed);
            // Frees outdated chunks here and not in the driver.
            drop(input);
            let took = started.elapsed();
            let built = move |driver: &mut Driver| driver.built(uplink, version, result, took);
            let _ = events.blocking_send(Event::Run(Box::new(built)));
        });
        if let Err(error) = spawned {
            self.built(uplink, version, Err(error), Duration::ZERO);
        }
    }

    fn built(&mut self, uplink: UplinkId, version: SnapshotVersion, result: builder::Built, took: Duration) {
        let (now, build_time) = (Instant::now(), result.is_ok().then_some(took));
        self.builds.time_last = took;
        self.builds.time_sum += took;
        match result {
            Ok((fd, bytes)) => {
                self.builds.bytes_last = bytes;
                debug!(version = version.0, bytes, ?took, "snapshot built");
                self.send(uplink, &Down::Snapshot { version, bytes }, Some(fd));
            }
            Err(error) => {
                self.builds.failed += 1;
                error!(version = version.0, %error, "could not build a snapshot");
            }
        }
        self.control_plane.node_mut().built(now, version, build_time);
    }
}

/// Starts a task whose panic ends the process.
pub(super) fn spawn_vital(name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(async move {
        if tokio::spawn(task).await.is_err_and(|error| error.is_panic()) {
            error!("the control plane ends because {name} has failed");
            std::process::exit(status::FAILED.into());
        }
    });
}

/// As [`spawn_vital`], on a thread of its own.
pub(super) fn spawn_vital_thread(
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let run = move || {
        if catch_unwind(AssertUnwindSafe(|| runtime.block_on(task))).is_err() {
            error!("the control plane ends because its thread \"{name}\" has failed");
            std::process::exit(status::FAILED.into());
        }
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// The next event of other nodes. Without a cluster it never resolves.
pub(super) async fn next_event(cluster: &mut Option<ClusterEvents>) -> ClusterEvent {
    match cluster {
        Some(cluster) => cluster.next().await,
        None => std::future::pending().await,
    }
}

/// Passwords that are worked on at a time: the control plane has few CPUs.
const WORKERS: usize = 2;
/// Places in an uplink's queue that calls leave to other frames.
const SPARE_FRAMES: usize = 32;
/// Events that wait for the driver; uplink readers pause beyond it.
const EVENTS_MAX: usize = 256;
