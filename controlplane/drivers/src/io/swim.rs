//! The task that owns the [`Swim`] machine and its UDP socket. Other tasks use a [`MembershipHandle`].

use crate::io::links::{Links, Members, SwimPacket};
use crate::io::ports;
use crate::io::timer::sleep_until;
use base::ids::{NODES_MAX, NodeId};
use base::log_limiter::{LOG_INTERVAL, LogLimiter};
use bytes::Bytes;
use cluster::discovery::DiscoveryCounts;
use cluster::links::Channel;
use cluster::swim::identity::{Identity, is_reachable};
use cluster::swim::{Change, Counts, DropReason, ForgetError, Member, Output, State, Swim, View};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{debug, error, info, warn};
use uuid::Uuid;

/// Access to membership for other tasks. Calls return none once it has ended.
#[derive(Clone, Debug)]
pub struct MembershipHandle {
    commands: mpsc::Sender<Command>,
}

/// Why a node could not be asked to let us join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("found no address of {target:?}")]
    Resolve { target: String, source: std::io::Error },
    #[error("{target:?} has no address that a node can be reached at; write HOST:PORT")]
    Useless { target: String },
    #[error("this node has left the cluster; start it again")]
    Left,
    #[error("too many nodes have been named")]
    Many,
    #[error("the control plane is stopping")]
    Stopping,
}

/// Membership at one moment.
#[derive(Clone)]
pub struct MembershipView {
    pub env: String,
    pub local: Identity,
    pub members: Vec<Member>,
    pub counts: Counts,
    pub health_score: u32,
    pub left: bool,
    pub links: Links,
    pub discovered: Arc<DiscoveryCounts>,
}

type Command = Box<dyn FnOnce(&mut Task) + Send>;

/// The channels and sockets of the membership task.
pub struct Ports {
    pub socket: UdpSocket,
    /// From discovery.
    pub seeds: mpsc::Receiver<Vec<SocketAddr>>,
    /// Links, for packets that UDP may lose ...
    pub links: Links,
    /// ... and packets received over them.
    pub linked: mpsc::Receiver<SwimPacket>,
    /// Publishes the members.
    pub members: watch::Sender<Members>,
    pub discovered: Arc<DiscoveryCounts>,
}

struct Task {
    swim: Swim,
    ports: Ports,
    /// The address of the socket.
    own: SocketAddr,
    env: String,
    commands: mpsc::Receiver<Command>,
    /// The members have changed since they were published.
    has_changes: bool,
    log_limiter: LogLimiter<{ DropReason::ALL.len() }>,
}

impl MembershipHandle {
    pub async fn view(&self) -> Option<MembershipView> {
        self.run(|Task { swim, ports, env, .. }| MembershipView {
            env: env.clone(),
            local: swim.identity().clone(),
            members: swim.members().cloned().collect(),
            counts: swim.counts(),
            health_score: swim.health_score(),
            left: swim.has_left(),
            links: ports.links.clone(),
            discovered: Arc::clone(&ports.discovered),
        })
        .await
    }

    /// Leaves the cluster; returns when the announcement was sent [`GOODBYES`] times.
    pub async fn leave(&self) -> Option<()> {
        if !self.run(|task| task.swim.has_left()).await? {
            info!("leaving the cluster");
            for _ in 0..GOODBYES {
                self.run(|task| task.swim.leave(Instant::now())).await?;
                tokio::time::sleep(GOODBYE_PAUSE).await;
            }
        }
        Some(())
    }

    pub async fn forget(&self, node: Uuid) -> Option<Result<(), ForgetError>> {
        self.run(move |task| task.swim.forget(Instant::now(), node)).await
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce(&mut Task) -> T + Send + 'static) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(Box::new(|task| _ = reply.send(work(task)))).await.ok()?;
        answer.await.ok()
    }

    /// Asks the nodes at `target` (`host:port`) to let us join, repeatedly until they are members. Returns
    /// their addresses.
    pub async fn join(&self, target: &str) -> Result<Vec<SocketAddr>, JoinError> {
        let failed = |source| JoinError::Resolve { target: target.to_owned(), source };
        let lookup = tokio::time::timeout(LOOKUP_MAX, tokio::net::lookup_host(target)).await;
        let found = lookup.map_err(|error| failed(error.into()))?.map_err(failed)?;
        let found: Vec<_> = found.filter(|address| is_reachable(*address)).take(JOIN_ADDRESSES_MAX).collect();
        if found.is_empty() {
            return Err(JoinError::Useless { target: target.to_owned() });
        }
        let ask = |Task { swim, .. }: &mut Task| match swim.has_left() {
            true => Err(JoinError::Left),
            false => swim.ask(Instant::now(), &found).then_some(found).ok_or(JoinError::Many),
        };
        self.run(ask).await.ok_or(JoinError::Stopping)?
    }
}

/// Runs `swim` on `ports`.
pub fn start(swim: Swim, env: String, ports: Ports) -> MembershipHandle {
    let (sender, commands) = mpsc::channel(COMMANDS_MAX);
    let own = ports.socket.local_addr().expect("a bound socket has an address");
    let log_limiter = LogLimiter::new(1, LOG_INTERVAL);
    tokio::spawn(Task { swim, ports, own, env, commands, has_changes: false, log_limiter }.run());
    MembershipHandle { commands: sender }
}

impl Task {
    async fn run(mut self) {
        let mut buffer = vec![0; RECEIVE_BYTES_MAX];
        loop {
            // Timers run even under a flood of packets.
            let now = Instant::now();
            if self.swim.deadline().is_some_and(|at| at <= now) {
                self.swim.timeout(now);
            }
            self.drain();
            let deadline = self.swim.deadline();
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => command(&mut self),
                    None => return,
                },
                Some(seeds) = self.ports.seeds.recv() => self.swim.found(Instant::now(), seeds),
                Some(SwimPacket { node, from, packet }) = self.ports.linked.recv() => {
                    self.swim.linked(Instant::now(), Uuid::from_bytes(node.0), from, &packet);
                }
                readable = self.ports.socket.readable() => match readable {
                    Ok(()) => self.receive(&mut buffer),
                    Err(error) => {
                        warn!(%error, "the membership port cannot be read");
                        tokio::time::sleep(ERROR_PAUSE).await;
                    }
                },
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// Handles waiting datagrams, up to a bound.
    fn receive(&mut self, buffer: &mut [u8]) {
        for _ in 0..DATAGRAMS_MAX {
            match self.ports.socket.try_recv_from(buffer) {
                Ok((bytes, from)) => {
                    self.swim.datagram(Instant::now(), ports::canonical(from), &buffer[..bytes]);
                }
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                // An ICMP error for an earlier packet; probing notices unreachable nodes.
                Err(error) => return debug!(%error, "receiving"),
            }
        }
    }

    fn drain(&mut self) {
        while let Some(output) = self.swim.poll() {
            match output {
                Output::Send { to, packet } => {
                    // A packet that cannot be sent is lost, as in the network.
                    if let Err(error) = self.ports.socket.try_send_to(&packet, ports::reach(self.own, to)) {
                        debug!(%to, %error, "could not send");
                    }
                }
                Output::Fallback { node, packet } => {
                    // Without a link, or with a full queue, it is lost.
                    self.ports.links.send(NodeId(node.into_bytes()), Channel::Swim, Bytes::from(packet));
                }
                Output::Change(change) => {
                    self.has_changes = true;
                    log(&change);
                }
                Output::Dropped { from, reason, detail } => {
                    if let Some(more) = self.log_limiter.admit(Instant::now(), reason as usize) {
                        let (reason, advice) = (reason.name(), reason.advice());
                        warn!(%from, reason, detail, more, "dropped a packet: {advice}");
                    }
                }
                Output::Rejoined => {
                    self.has_changes = true;
                    warn!("the cluster took this node for dead; it joins again");
                }
                Output::Displaced(Member { identity: Identity { node, address, .. }, state, .. }) => {
                    self.has_changes = true;
                    info!(%node, %address, state = state.name(), "a new node takes the place of this member");
                }
            }
        }
        self.publish();
    }

    fn publish(&mut self) {
        // Leaving, and members that are forgotten, cause no output.
        let view = Arc::clone(&self.ports.members.borrow());
        let (is_only_seed, is_refused) = (self.swim.is_only_seed(), self.swim.is_refused());
        if is_refused && !view.is_refused {
            error!(
                nodes_max = NODES_MAX,
                "the cluster is full and refuses this node, which keeps asking; stop another node, or forget \
                 nodes that are down for good"
            );
        }
        let is_outdated = (view.members.len(), view.left, view.is_only_seed, view.is_refused)
            != (self.swim.members().count(), self.swim.has_left(), is_only_seed, is_refused);
        if std::mem::take(&mut self.has_changes) || is_outdated {
            let members = self.swim.members().cloned().collect();
            let (left, epoch) = (self.swim.has_left(), self.swim.identity().epoch);
            let address = Some(self.swim.identity().address);
            let view = View { members, left, epoch, address, is_only_seed, is_refused };
            self.ports.members.send_replace(Arc::new(view));
        }
    }
}

fn log(change: &Change) {
    let Identity { node, address, epoch, about, .. } = &change.member.identity;
    match (change.member.state, change.before) {
        (State::Alive, None) => info!(%node, %address, version = about.version, "a node has joined"),
        (State::Alive, Some(State::Suspect)) if !change.renewed => {
            info!(%node, %address, "a node that was suspected is alive");
        }
        (State::Alive, _) => info!(%node, %address, epoch, version = about.version, "a node is back"),
        (State::Suspect, _) => info!(%node, %address, "a node does not answer"),
        (State::Down, _) => warn!(%node, %address, "a node is down"),
        (State::Left, _) => info!(%node, %address, "a node has left"),
    }
}

const COMMANDS_MAX: usize = 64;
/// Longer datagrams are truncated and fail to decrypt.
const RECEIVE_BYTES_MAX: usize = 2_048;
/// Datagrams handled before timers run again.
const DATAGRAMS_MAX: usize = 64;
const ERROR_PAUSE: Duration = Duration::from_millis(100);
const GOODBYES: u32 = 3;
const GOODBYE_PAUSE: Duration = Duration::from_millis(100);
const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// Addresses of one name that are asked.
const JOIN_ADDRESSES_MAX: usize = 16;
