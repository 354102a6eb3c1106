//! Moves bytes between the sockets and the sessions of one thread, with epoll. Also provides the clock.

use crate::client::{Client, ClientError, ClientPlan, Opening, Step};
use crate::outbox::Outbox;
use crate::tls::{Tls, TlsTarget};
use crate::workload::{Turn, Workload};
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::fd::{AsFd, OwnedFd};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt};
use rustix::time::Timespec;
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Instant;

/// The run's clock, which counts nanoseconds since its start.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    #[inline]
    pub fn now_ns(&self) -> u64 {
        self.0.elapsed().as_nanos() as u64
    }
}

/// Maximum bytes per receive. Small enough for the router and this program to work in parallel instead of in
/// turns, and large enough to make the cost of system calls negligible.
const RECEIVE_BYTES: usize = 64 * 1_024;
const EVENTS_MAX: usize = 256;
/// Maximum number of connections being opened at once, so as not to exceed the listener's backlog and its
/// limit of pending logins.
const OPENINGS_MAX: usize = 64;
/// Maximum number of connections per source address. By default, the kernel has 28,232 ports for them.
pub const SOURCE_CONNECTIONS_MAX: usize = 25_000;

type Result<T = ()> = std::result::Result<T, IoError>;

/// Why a connection failed, which ends the run.
#[derive(Debug, thiserror::Error)]
pub enum IoError {
    #[error("cannot connect to {address}: {source}")]
    Connect { address: SocketAddr, source: io::Error },
    #[error("cannot wait for sockets: {0}")]
    Epoll(#[source] io::Error),
    #[error("connection {connection}: the router closed it")]
    Closed { connection: usize },
    #[error("connection {connection}: {source}")]
    Socket { connection: usize, source: io::Error },
    #[error("connection {connection}: {source}")]
    Session { connection: usize, source: ClientError },
    #[error("connection {connection}: TLS: {source}")]
    Tls { connection: usize, source: rustls::Error },
}

#[derive(Clone, Debug)]
pub struct Target {
    pub address: SocketAddr,
    pub tls: Option<TlsTarget>,
    /// Source addresses for the connections, each used for [`SOURCE_CONNECTIONS_MAX`] of them. If empty, the
    /// kernel chooses.
    pub sources: Vec<Ipv4Addr>,
    /// Number of the run's connections that belong to earlier threads.
    pub connections_before: usize,
}

pub struct Driver {
    clock: Clock,
    epoll: OwnedFd,
    target: Target,
    plans: Vec<ClientPlan>,
    connections: Vec<Option<Connection>>,
    to_open: VecDeque<u32>,
    opening: usize,
    ready: usize,
    /// All sessions are being closed for good.
    leaving: bool,
    outbox: Outbox,
    buffer: Vec<u8>,
    /// Decrypted input.
    plain: Vec<u8>,
    seed: u64,
}

struct Connection {
    socket: OwnedFd,
    tls: Option<Box<Tls>>,
    client: Client,
    ready: bool,
    /// GOODBYE was sent. The connection is opened again unless the driver is leaving.
    leaving: bool,
}

impl Driver {
    /// Creates a driver, which opens the connections during its turns.
    ///
    /// # Errors
    /// No epoll instance could be created.
    pub fn new(clock: Clock, target: Target, plans: Vec<ClientPlan>) -> Result<Self> {
        let epoll =
            epoll::create(epoll::CreateFlags::CLOEXEC).map_err(|error| IoError::Epoll(error.into()))?;
        Ok(Self {
            clock,
            epoll,
            outbox: Outbox::new(plans.iter().map(|plan| (plan.framing, plan.serializer))),
            connections: plans.iter().map(|_| None).collect(),
            to_open: (0..plans.len() as u32).collect(),
            target,
            plans,
            opening: 0,
            ready: 0,
            leaving: false,
            buffer: vec![0; RECEIVE_BYTES],
            plain: Vec::new(),
            seed: 0x5167_6e61_6c62_6f78,
        })
    }

    pub fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    pub fn ready(&self) -> usize {
        self.ready
    }

    pub fn all_ready(&self) -> bool {
        self.ready == self.plans.len()
    }

    pub fn leave_all(&mut self) {
        self.leaving = true;
        self.to_open.clear();
        for index in 0..self.connections.len() {
            self.leave(index);
        }
    }

    pub fn all_gone(&self) -> bool {
        self.connections.iter().all(Option::is_none)
    }

    /// Sends queued bytes, opens pending connections, then waits until `deadline_ns` at most and receives.
    /// Replies to one connection's input are sent before the next connection is read. Returns whether any
    /// socket was ready.
    ///
    /// # Errors
    /// A connection failed unexpectedly.
    pub fn turn(&mut self, deadline_ns: u64, sending: bool, workload: &mut impl Workload) -> Result<bool> {
        while let Some(index) = self.outbox.renewals.pop() {
            self.leave(index as usize);
        }
        self.open_pending(workload)?;
        self.flush(workload)?;
        let wait_ns = deadline_ns.saturating_sub(self.clock.now_ns());
        let time_out = Timespec { tv_sec: (wait_ns / NS_PER_S) as i64, tv_nsec: (wait_ns % NS_PER_S) as _ };
        let mut events = [EMPTY_EVENT; EVENTS_MAX];
        let count = match epoll::wait(&self.epoll, &mut events, Some(&time_out)) {
            Ok(count) => count,
            Err(Errno::INTR) => 0,
            Err(error) => return Err(IoError::Epoll(error.into())),
        };
        for event in &events[..count] {
            let index = event.data.u64() as usize;
            let flags = event.flags;
            if flags.contains(EventFlags::OUT) {
                self.writable(index, workload)?;
            }
            if flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR) {
                self.receive(index, workload)?;
                workload.turn(Turn { now_ns: self.clock.now_ns(), sending }, &mut self.outbox);
                self.flush(workload)?;
            }
        }
        Ok(count > 0)
    }

    fn leave(&mut self, index: usize) {
        let Some(connection) = self.connections[index].as_mut().filter(|it| !it.leaving) else { return };
        connection.leaving = true;
        if !self.plans[index].says_goodbye() || !connection.ready {
            return self.drop_connection(index);
        }
        connection.client.leave(&mut self.outbox.queue(index).bytes);
        self.outbox.mark(index);
    }

    /// Closes the socket. Unless the driver is leaving, the connection will be opened again.
    fn drop_connection(&mut self, index: usize) {
        let Some(connection) = self.connections[index].take() else { return };
        let count = if connection.ready { &mut self.ready } else { &mut self.opening };
        *count -= 1;
        self.outbox.reset(index);
        if !self.leaving {
            self.to_open.push_back(index as u32);
        }
    }

    fn open_pending(&mut self, workload: &mut impl Workload) -> Result {
        while self.opening < OPENINGS_MAX {
            let Some(index) = self.to_open.pop_front() else { break };
            let index = index as usize;
            let socket = self.connect(index)?;
            self.seed = self.seed.wrapping_add(1);
            let tls = self.target.tls.as_ref().map(TlsTarget::connect).transpose();
            let tls = tls.map_err(|source| IoError::Tls { connection: index, source })?.map(Box::new);
            let client = Client::open(&self.plans[index], self.seed, &mut self.outbox.queue(index).bytes);
            if let Opening::Peer(plan) = &self.plans[index].opening {
                self.outbox.queue(index).envelope = plan.publish.clone().map(Box::new);
            }
            let ready = client.is_established();
            self.connections[index] = Some(Connection { socket, tls, client, ready, leaving: false });
            // The socket becomes writable once it is connected.
            self.outbox.queue(index).blocked = true;
            if ready {
                self.ready += 1;
                workload.ready(index, self.clock.now_ns());
            } else {
                self.opening += 1;
            }
        }
        Ok(())
    }

    fn connect(&self, index: usize) -> Result<OwnedFd> {
        let address = self.plans[index].address.unwrap_or(self.target.address);
        let failed = |error: Errno| IoError::Connect { address, source: error.into() };
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = net::socket_with(family, SocketType::STREAM, flags, None).map_err(failed)?;
        sockopt::set_tcp_nodelay(&socket, true).map_err(failed)?;
        let source_index = (self.target.connections_before + index) / SOURCE_CONNECTIONS_MAX;
        if let Some(source) = self.target.sources.get(source_index) {
            net::bind(&socket, &SocketAddr::new(IpAddr::V4(*source), 0)).map_err(failed)?;
        }
        match net::connect(&socket, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(failed(error)),
        }
        let flags = EventFlags::IN | EventFlags::OUT;
        epoll::add(&self.epoll, &socket, EventData::new_u64(index as u64), flags).map_err(failed)?;
        Ok(socket)
    }

    fn flush(&mut self, workload: &mut impl Workload) -> Result {
        while let Some(index) = self.outbox.take_dirty() {
            self.send(index, workload)?;
        }
        Ok(())
    }

    fn writable(&mut self, index: usize, workload: &mut impl Workload) -> Result {
        if self.connections[index].is_none() || !self.outbox.queue(index).blocked {
            return Ok(());
        }
        self.outbox.queue(index).blocked = false;
        self.send(index, workload)?;
        if let Some(connection) = &self.connections[index]
            && !self.outbox.queue(index).blocked
        {
            watch(&self.epoll, &connection.socket, index, false)?;
            workload.drained(index);
        }
        Ok(())
    }

    /// Sends until the queue is empty or the socket is full. In that case, waits for the socket to become
    /// writable.
    fn send(&mut self, index: usize, workload: &mut impl Workload) -> Result {
        let Some(connection) = &mut self.connections[index] else { return Ok(()) };
        let queue = self.outbox.queue(index);
        if queue.blocked {
            return Ok(());
        }
        loop {
            if let Some(tls) = &mut connection.tls {
                let taken = tls.seal(queue.unsent());
                queue.advance(taken);
            }
            let unsent = connection.tls.as_ref().map_or_else(|| queue.unsent(), |tls| tls.unsent());
            if unsent.is_empty() {
                return Ok(());
            }
            match net::send(&connection.socket, unsent, SendFlags::NOSIGNAL) {
                Ok(count) => match &mut connection.tls {
                    Some(tls) => tls.advance(count),
                    None => queue.advance(count),
                },
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => {
                    queue.blocked = true;
                    return watch(&self.epoll, &connection.socket, index, true);
                }
                Err(error) => {
                    let address = self.target.address;
                    if !connection.ready && !connection.leaving {
                        return Err(IoError::Connect { address, source: error.into() });
                    }
                    // The router's last message explains more than the broken pipe.
                    self.receive(index, workload)?;
                    if self.connections[index].is_none() {
                        return Ok(());
                    }
                    return Err(IoError::Socket { connection: index, source: error.into() });
                }
            }
        }
    }

    fn receive(&mut self, index: usize, workload: &mut impl Workload) -> Result {
        let Some(connection) = &mut self.connections[index] else { return Ok(()) };
        let count = match net::recv(&connection.socket, &mut self.buffer[..], RecvFlags::empty()) {
            Err(Errno::AGAIN | Errno::INTR) => return Ok(()),
            Ok((0, _)) | Err(_) if connection.leaving => {
                self.drop_connection(index);
                return Ok(());
            }
            Ok((0, _)) => return Err(IoError::Closed { connection: index }),
            Ok((count, _)) => count,
            Err(error) if !connection.ready => {
                return Err(IoError::Connect { address: self.target.address, source: error.into() });
            }
            Err(error) => return Err(IoError::Socket { connection: index, source: error.into() }),
        };
        let now_ns = self.clock.now_ns();
        let mut chunk = &mut self.buffer[..count];
        if let Some(tls) = &mut connection.tls {
            self.plain.clear();
            let opened = tls.open(chunk, &mut self.plain);
            opened.map_err(|source| IoError::Tls { connection: index, source })?;
            chunk = &mut self.plain;
        }
        let failed = |source| IoError::Session { connection: index, source };
        loop {
            // The client's replies are sent after the bytes already queued.
            let queue = &mut self.outbox.queue(index).bytes;
            match connection.client.step(&mut chunk, queue).map_err(failed)? {
                Step::Message(message) => {
                    workload.message(index, message, now_ns, &mut self.outbox).map_err(failed)?;
                }
                Step::Progress => {}
                Step::Acknowledged => {
                    let queue = self.outbox.queue(index);
                    if let Some(publisher) = &mut queue.publisher {
                        publisher.acknowledged(&mut queue.bytes);
                    }
                    workload.drained(index);
                }
                Step::Ready => {
                    self.outbox.queue(index).publisher = connection.client.publisher();
                    connection.ready = true;
                    self.opening -= 1;
                    self.ready += 1;
                    workload.ready(index, now_ns);
                }
                Step::NeedsInput => break self.outbox.mark(index),
                Step::Gone => break self.drop_connection(index),
            }
        }
        Ok(())
    }
}

/// Watches a socket for input and, if `writable`, for room to send.
fn watch(epoll: &OwnedFd, socket: &OwnedFd, index: usize, writable: bool) -> Result {
    let mut flags = EventFlags::IN;
    flags.set(EventFlags::OUT, writable);
    epoll::modify(epoll.as_fd(), socket.as_fd(), EventData::new_u64(index as u64), flags)
        .map_err(|error| IoError::Epoll(error.into()))
}

const NS_PER_S: u64 = 1_000_000_000;
const EMPTY_EVENT: epoll::Event = epoll::Event { flags: EventFlags::empty(), data: EventData::new_u64(0) };
