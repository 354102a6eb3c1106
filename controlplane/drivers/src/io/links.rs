//! The TCP side of links between control planes: listener, connections, and the task that owns their
//! [`Table`].
//!
//! ```text
//! listener ─▶ accept ─┐           ┌─▶ LinkEvent ─▶ who asked for them
//! members ──▶ manager (table) ─▶ connection (link) ◀─▶ TCP
//! Links::send ──────────────────────────▲   └─▶ membership packets ─▶ io::udp
//! ```
//! [`LinkEvent::Up`] of a node comes before its frames and [`LinkEvent::Down`] after them. While events are
//! not consumed, connections are not read, and TCP slows the peers down.

mod connection;

use crate::io::links::connection::{Cell, Connection, Order};
use crate::io::ports;
use crate::io::timer::sleep_until;
use base::ids::NodeId;
use base::log_limiter::{LOG_INTERVAL, LogLimiter};
use bytes::Bytes;
use cluster::links::detours::{Detours, PROBE_PERIOD, Paths, STALL_TIME};
use cluster::links::link::{End, LinkConfig};
use cluster::links::table::{ConnectionId, Live, Output, Table};
use cluster::links::{Channel, DownReason, FRAME_BYTES_MAX, Hello, Link, Refusal};
use cluster::swim::identity::Identity;
use cluster::swim::{PARTITIONS_PROTOCOL, View};
use local::clock::wall_us;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;
use tracing::{debug, info, warn};
use uuid::Uuid;

/// Events of the links.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LinkEvent {
    /// The link to the node is up.
    Up { node: NodeId, hello: Hello, link: ConnectionId },
    /// A frame of the node, on any channel but that of membership.
    Frame { node: NodeId, channel: Channel, body: Bytes },
    /// The link is down; unsent frames are lost.
    Down { node: NodeId, reason: DownReason },
    /// A detour to the node has begun or ended; see [`Links::send_any_way`].
    Detour { node: NodeId, is_up: bool },
}

impl LinkEvent {
    /// For a protocol that takes detours: the node that the event has made reachable (true) or unreachable.
    pub fn follow(&self, paths: &mut Paths) -> Option<(NodeId, bool)> {
        match *self {
            Self::Up { node, .. } => Some((node, paths.link(node, true)?)),
            Self::Down { node, .. } => Some((node, paths.link(node, false)?)),
            Self::Detour { node, is_up } => Some((node, paths.detour(node, is_up)?)),
            Self::Frame { .. } => None,
        }
    }
}

/// A membership packet that came over a link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SwimPacket {
    pub node: NodeId,
    pub from: SocketAddr,
    pub packet: Bytes,
}

/// Measurements of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkStats {
    pub node: NodeId,
    /// Smoothed; none before the first answer to a ping.
    pub rtt: Option<Duration>,
    /// How far the node's clock is ahead of ours, milliseconds; none: unknown.
    pub clock_ms: Option<i64>,
    pub queued_bytes: usize,
}

/// The current members, published by [`crate::io::swim`].
pub type Members = Arc<View>;

/// Access to the links for other tasks. Calls never block.
#[derive(Clone)]
pub struct Links(Arc<Shared>);

struct Shared {
    up: Mutex<BTreeMap<NodeId, (ConnectionId, Arc<Cell>)>>,
    detours: Mutex<Detours>,
    counts: LinkCounts,
    close: mpsc::Sender<NodeId>,
    report: mpsc::Sender<Report>,
    events: mpsc::Sender<LinkEvent>,
    swim: mpsc::Sender<SwimPacket>,
}

/// Counters since the start.
#[derive(Default, Debug)]
pub struct LinkCounts {
    /// By [`Channel::index`].
    pub channels: [ChannelCounts; Channel::ALL.len()],
    /// Connections that we refused, by the order of [`Refusal::ALL`].
    pub refused: [AtomicU64; Refusal::ALL.len()],
    /// Connections that peers refused.
    pub refused_by_peers: [AtomicU64; Refusal::ALL.len()],
    pub dialed: AtomicU64,
    /// Dials for which TCP failed.
    pub unreachable: AtomicU64,
    pub accepted: AtomicU64,
    /// Times a link came up.
    pub ups: AtomicU64,
    pub downs: AtomicU64,
}

/// Counters of one channel.
#[derive(Default, Debug)]
pub struct ChannelCounts {
    pub frames_in: AtomicU64,
    pub bytes_in: AtomicU64,
    /// Queued; a link that breaks may lose some.
    pub frames_out: AtomicU64,
    pub bytes_out: AtomicU64,
    /// Not queued, because the queue to the peer was full.
    pub full_out: AtomicU64,
    /// Dropped on arrival because the receiver was busy: membership packets only.
    pub full_in: AtomicU64,
}

impl Links {
    /// Queues a frame for `node`. False: it is not linked or its queue is full, and the frame is not sent.
    ///
    /// # Panics
    /// When `body` is longer than [`cluster::links::FRAME_BYTES_MAX`].
    pub fn send(&self, node: NodeId, channel: Channel, body: Bytes) -> bool {
        self.send_on(node, None, channel, body)
    }

    /// As [`Links::send`]. With `link`, never on a later link of which the caller has not heard yet.
    pub fn send_on(&self, node: NodeId, link: Option<ConnectionId>, channel: Channel, body: Bytes) -> bool {
        let current = lock(&self.0.up).get(&node).cloned();
        let Some((_, cell)) = current.filter(|(id, _)| link.is_none_or(|link| link == *id)) else {
            return false;
        };
        let counts = &self.0.counts.channels[channel.index()];
        let bytes = body.len() as u64;
        let queued = lock(&cell.link).send(channel, body);
        if queued {
            counts.frames_out.fetch_add(1, Relaxed);
            counts.bytes_out.fetch_add(bytes, Relaxed);
            cell.wake.notify_one();
        } else {
            counts.full_out.fetch_add(1, Relaxed);
        }
        queued
    }

    /// As [`Links::send`], but through a third node if the link does not work.
    pub fn send_any_way(&self, node: NodeId, channel: Channel, body: Bytes) -> bool {
        let detour = lock(&self.0.detours).wrap(node, channel, &body);
        match detour {
            Some((helper, frame)) => self.send(helper, Channel::Detour, frame),
            None => self.send(node, channel, body),
        }
    }

    /// Whether bulk data for `node` should wait, so that other channels find room in the queue.
    pub fn is_crowded(&self, node: NodeId) -> bool {
        let first = self.detours().get(&node).copied().unwrap_or(node);
        lock(&self.0.up)
            .get(&first)
            .is_some_and(|(_, cell)| lock(&cell.link).queued_bytes() > FRAME_BYTES_MAX)
    }

    /// The nodes that are reached through a third one, each with that one.
    pub fn detours(&self) -> BTreeMap<NodeId, NodeId> {
        lock(&self.0.detours).helpers()
    }

    /// Closes the link to `node`; a new one is made while it is a live member.
    pub fn close(&self, node: NodeId) {
        // If the queue is full, the caller's next violation asks again.
        let _ = self.0.close.try_send(node);
    }

    /// The links that are up, by node; at most [`base::ids::NODES_MAX`].
    pub fn links(&self) -> Vec<LinkStats> {
        let (up, now, wall_ms) = (lock(&self.0.up), Instant::now(), wall_us() / 1_000);
        up.iter()
            .map(|(node, (_, cell))| {
                let link = lock(&cell.link);
                let clock_ms = link.clock_ahead_ms(now, wall_ms);
                LinkStats { node: *node, rtt: link.rtt(), clock_ms, queued_bytes: link.queued_bytes() }
            })
            .collect()
    }

    pub fn counts(&self) -> &LinkCounts {
        &self.0.counts
    }
}

/// Serves `listener` and links to all live `members`. Membership packets go to `swim`, other frames to the
/// receiver.
pub fn start(
    listener: TcpListener,
    config: LinkConfig,
    members: watch::Receiver<Members>,
    swim: mpsc::Sender<SwimPacket>,
) -> (Links, mpsc::Receiver<LinkEvent>) {
    let (events, receiver) = mpsc::channel(EVENTS_MAX);
    let (close, closes) = mpsc::channel(CLOSES_MAX);
    let (report, reports) = mpsc::channel(REPORTS_MAX);
    tokio::spawn(accept(listener, report.clone()));
    let (up, detours, counts) = Default::default();
    let shared = Arc::new(Shared { up, detours, counts, close, report, events, swim });
    let manager = Manager {
        table: Table::new(config.hello.node, Uuid::new_v4().as_u64_pair().0),
        config,
        connections: BTreeMap::new(),
        shared: Arc::clone(&shared),
        members,
        closes,
        reports,
        log_limiter: LogLimiter::new(1, LOG_INTERVAL),
        detoured: BTreeMap::new(),
        probe_at: None,
        links_wanted: 0,
    };
    tokio::spawn(manager.run());
    (Links(shared), receiver)
}

async fn accept(listener: TcpListener, report: mpsc::Sender<Report>) {
    loop {
        match ports::accept(&listener).await {
            Ok((stream, from)) => {
                if report.send(Report::Accepted { stream, from }).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                // The peer is gone or file descriptors ran out: both are temporary.
                debug!(%error, "could not accept a connection of a node");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The receiver of events is gone.
type Stopping = mpsc::error::SendError<LinkEvent>;

/// Reports of the listener and the connections to the manager.
enum Report {
    Accepted { stream: TcpStream, from: SocketAddr },
    Hello { connection: ConnectionId, hello: Hello },
    Closed { connection: ConnectionId, end: End },
    Unreachable { connection: ConnectionId, error: io::Error },
}

struct Manager {
    table: Table,
    config: LinkConfig,
    connections: BTreeMap<ConnectionId, Held>,
    shared: Arc<Shared>,
    members: watch::Receiver<Members>,
    closes: mpsc::Receiver<NodeId>,
    reports: mpsc::Receiver<Report>,
    /// Our refusals, then those of peers.
    log_limiter: LogLimiter<{ 2 * Refusal::ALL.len() }>,
    /// The detours that the receiver of events knows.
    detoured: BTreeMap<NodeId, NodeId>,
    /// None: there is no third node.
    probe_at: Option<Instant>,
    /// The number of other live members.
    links_wanted: usize,
}

/// A connection that is open or being made.
struct Held {
    cell: Arc<Cell>,
    order: watch::Sender<Order>,
    address: SocketAddr,
    /// Accepted, and its peer is not authenticated yet.
    early: bool,
}

impl Manager {
    async fn run(mut self) {
        loop {
            let now = Instant::now();
            if self.table.deadline().is_some_and(|at| at <= now) {
                self.table.timeout(now);
            }
            if self.drain().await.is_err() || self.tend_detours(now).await.is_err() {
                return;
            }
            let deadline = self.table.deadline().into_iter().chain(self.probe_at).min();
            tokio::select! {
                changed = self.members.changed() => match changed {
                    Ok(()) => {
                        let view = Arc::clone(&self.members.borrow_and_update());
                        // Other nodes refuse links from an epoch before the one that they know.
                        self.config.hello.epoch = self.config.hello.epoch.max(view.epoch);
                        let living = living(&view);
                        self.table.members(Instant::now(), &living);
                        self.pace_pings(living.len());
                    }
                    Err(_) => return,
                },
                Some(report) = self.reports.recv() => self.reported(report),
                Some(node) = self.closes.recv() => self.table.close(Instant::now(), node),
                () = sleep_until(deadline) => {}
            }
        }
    }

    async fn drain(&mut self) -> Result<(), Stopping> {
        while let Some(output) = self.table.poll() {
            match output {
                Output::Dial { connection, node, address, attempt } => {
                    self.dial(connection, node, address, attempt);
                }
                Output::Up { connection, hello } => self.up(connection, hello).await?,
                Output::Down { node, reason } => {
                    lock(&self.shared.up).remove(&node);
                    self.shared.counts.downs.fetch_add(1, Relaxed);
                    info!(%node, %reason, "the link to a node is down");
                    self.shared.events.send(LinkEvent::Down { node, reason }).await?;
                }
                Output::Refuse { connection, reason, detail } => {
                    self.order(connection, Order::Refuse(reason, detail));
                }
                Output::Close { connection } => self.order(connection, Order::Close),
            }
        }
        Ok(())
    }

    fn pace_pings(&mut self, links: usize) {
        if std::mem::replace(&mut self.links_wanted, links) != links {
            self.connections.values().for_each(|held| lock(&held.cell.link).set_links(links));
        }
    }

    async fn tend_detours(&mut self, now: Instant) -> Result<(), Stopping> {
        if self.probe_at.is_some_and(|at| now < at) {
            return Ok(());
        }
        let (view, links) = (Arc::clone(&self.members.borrow()), Links(Arc::clone(&self.shared)));
        let able =
            view.living().map(|it| &it.identity).filter(|it| it.about.protocol.1 >= PARTITIONS_PROTOCOL);
        let (working, troubled): (Vec<_>, Vec<_>) = able.map(Identity::id).partition(|node| {
            lock(&self.shared.up).get(node).is_some_and(|(_, it)| !lock(&it.link).is_stalled(now, STALL_TIME))
        });
        self.probe_at = (working.len() + troubled.len() > 1).then_some(now + PROBE_PERIOD);
        let probes = lock(&self.shared.detours).follow(now, &troubled, &working);
        probes.into_iter().for_each(|(helper, probe)| _ = links.send(helper, Channel::Detour, probe));
        let before = std::mem::replace(&mut self.detoured, links.detours());
        for &node in before.keys().filter(|node| !self.detoured.contains_key(node)) {
            self.shared.events.send(LinkEvent::Detour { node, is_up: false }).await?;
        }
        for (&node, through) in self.detoured.iter().filter(|(node, _)| !before.contains_key(node)) {
            info!(%node, %through, "the link to a node does not work; Raft traffic takes a detour");
            self.shared.events.send(LinkEvent::Detour { node, is_up: true }).await?;
        }
        Ok(())
    }

    async fn up(&mut self, connection: ConnectionId, hello: Hello) -> Result<(), Stopping> {
        // If it has ended meanwhile, its report follows and takes the link down.
        if let Some(held) = self.connections.get(&connection) {
            lock(&self.shared.up).insert(hello.node, (connection, Arc::clone(&held.cell)));
            info!(node = %hello.node, address = %held.address, version = hello.version, "linked to a node");
        }
        self.shared.counts.ups.fetch_add(1, Relaxed);
        self.shared.events.send(LinkEvent::Up { node: hello.node, hello, link: connection }).await?;
        self.order(connection, Order::Go);
        Ok(())
    }

    fn order(&self, connection: ConnectionId, order: Order) {
        if let Some(held) = self.connections.get(&connection) {
            // It may have ended meanwhile.
            let _ = held.order.send(order);
        }
    }

    fn dial(&mut self, connection: ConnectionId, node: NodeId, address: SocketAddr, attempt: u64) {
        self.shared.counts.dialed.fetch_add(1, Relaxed);
        let link = Link::dial(Instant::now(), &self.config, entropy(), node, attempt);
        let task = self.hold(connection, link, address, false);
        tokio::spawn(async move {
            let mut order = task.order.clone();
            let connected = tokio::select! {
                connected = timeout(CONNECT_MAX, TcpStream::connect(address)) => connected,
                _ = order.wait_for(|order| !matches!(order, Order::Wait)) => {
                    Ok(Err(io::ErrorKind::Interrupted.into()))
                }
            };
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(stream) => task.run(stream).await,
                Err(error) => _ = task.shared.report.send(Report::Unreachable { connection, error }).await,
            }
        });
    }

    fn accepted(&mut self, stream: TcpStream, from: SocketAddr) {
        self.shared.counts.accepted.fetch_add(1, Relaxed);
        let early = self.connections.values().filter(|held| held.early);
        let of_host = early.clone().filter(|held| same_host(held.address.ip(), from.ip())).count();
        if early.count() >= HANDSHAKES_MAX || of_host >= HANDSHAKES_OF_HOST_MAX {
            return self.log_refusal(from, Refusal::Full, "handshakes", false);
        }
        let connection = self.table.accepted();
        let link = Link::accept(Instant::now(), &self.config, entropy());
        let task = self.hold(connection, link, from, true);
        tokio::spawn(task.run(stream));
    }

    fn hold(&mut self, id: ConnectionId, mut link: Link, address: SocketAddr, early: bool) -> Connection {
        link.set_links(self.links_wanted);
        let cell = Arc::new(Cell { link: Mutex::new(link), wake: Notify::new() });
        let (order, ordered) = watch::channel(Order::Wait);
        self.connections.insert(id, Held { cell: Arc::clone(&cell), order, address, early });
        Connection { id, cell, address, order: ordered, shared: Arc::clone(&self.shared) }
    }

    fn reported(&mut self, report: Report) {
        let now = Instant::now();
        match report {
            Report::Accepted { stream, from } => self.accepted(stream, from),
            Report::Hello { connection, hello } => {
                if let Some(held) = self.connections.get_mut(&connection) {
                    held.early = false;
                }
                self.table.hello(now, connection, hello);
            }
            Report::Unreachable { connection, error } => {
                let held = self.connections.remove(&connection);
                if error.kind() != io::ErrorKind::Interrupted {
                    self.shared.counts.unreachable.fetch_add(1, Relaxed);
                }
                let address = held.map(|held| held.address);
                debug!(?address, %error, "cannot connect to a node");
                self.table.closed(now, connection, DownReason::Failed);
            }
            Report::Closed { connection, end } => {
                let from = self.connections.remove(&connection).map(|held| held.address);
                let reason = match end {
                    End::Down(reason) => reason,
                    End::Refused { reason, detail } => {
                        from.inspect(|from| self.log_refusal(*from, reason, &detail, false));
                        DownReason::Failed
                    }
                    End::RefusedByPeer(reason) => {
                        from.inspect(|from| self.log_refusal(*from, reason, "", true));
                        DownReason::Closed
                    }
                };
                self.table.closed(now, connection, reason);
            }
        }
    }

    fn log_refusal(&mut self, from: SocketAddr, refusal: Refusal, detail: &str, by_peer: bool) {
        let counts = &self.shared.counts;
        let (counters, first) =
            if by_peer { (&counts.refused_by_peers, Refusal::ALL.len()) } else { (&counts.refused, 0) };
        counters[refusal as usize].fetch_add(1, Relaxed);
        let Some(more) = self.log_limiter.admit(Instant::now(), first + refusal as usize) else { return };
        let (reason, advice) = (refusal.name(), refusal.advice());
        if by_peer {
            warn!(%from, reason, more, "a node refused our connection: {advice}");
        } else {
            warn!(%from, reason, detail, more, "refused a connection of a node: {advice}");
        }
    }
}

fn living(view: &View) -> Vec<Live> {
    // An emptied node would call itself, while its former id still counts as alive.
    let live = view.living().map(|member| &member.identity).filter(|it| Some(it.address) != view.address);
    live.map(|identity| Live { node: identity.id(), epoch: identity.epoch, address: identity.address })
        .collect()
}

/// IPv6 addresses of one /64 network count as one host.
fn same_host(one: IpAddr, other: IpAddr) -> bool {
    match (one, other) {
        (IpAddr::V6(one), IpAddr::V6(other)) => one.octets()[..8] == other.octets()[..8],
        _ => one == other,
    }
}

/// Secret random bytes, for one handshake.
fn entropy() -> [u8; 32] {
    let random: [Uuid; 3] = std::array::from_fn(|_| Uuid::new_v4());
    blake3::derive_key("signalbox peer handshake entropy", &random.map(Uuid::into_bytes).concat())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Queued events, each with a frame of at most [`cluster::links::FRAME_BYTES_MAX`].
const EVENTS_MAX: usize = 64;
const CLOSES_MAX: usize = 64;
const REPORTS_MAX: usize = 64;
/// Most connections in the handshake ...
pub const HANDSHAKES_MAX: usize = 128;
/// ... and those from one host.
pub const HANDSHAKES_OF_HOST_MAX: usize = 64;
const CONNECT_MAX: Duration = Duration::from_secs(3);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
