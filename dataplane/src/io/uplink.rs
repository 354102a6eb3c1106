//! The uplink thread: moves frames, descriptors and signals between the control plane, the shards and
//! [`Uplink`].
//!
//! It blocks only in `poll`. If a shard does not read its channel, the thread stops reading the socket. If
//! the control plane does not read, the shards' reports stay in their channel.

mod checker;
mod mailbox;

use crate::io::logins::LoginsEnd;
use crate::io::{Waker, keeper};
use crate::reload::Reload;
use crate::uplink::{Identity, Output, Uplink};
use base::limits::LINK_FRAME_BYTES_MAX;
use bytes::Bytes;
use checker::{CHECKED_HERE_BYTES, Check, Checker};
use crossbeam_channel::{Receiver, Sender};
use mailbox::Mailbox;
use model::snapshot::Snapshot;
use model::uplink::Down;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags, SealFlags, fcntl_get_seals, fstat};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendFlags,
    SocketAddrUnix, SocketFlags, SocketType,
};
use shard::feed::{FeedDown, FeedUp, SharedSnapshot};
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const SOCKET_NAME: &str = "link.sock";
pub const SNAPSHOT_BYTES_MAX: u64 = 8 << 30;
/// Packets read before the other descriptors are checked again.
const ROUND_PACKETS_MAX: usize = 16;
/// Time between attempts to write to a full shard channel, since shards do not report free space.
const MAILBOX_RETRY: Duration = Duration::from_millis(10);
/// Minimum time between log lines about an unreachable control plane.
const AWAY_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Requested socket buffer size; the kernel may grant less.
const SOCKET_BUFFER_BYTES: usize = 16 * LINK_FRAME_BYTES_MAX;
/// Descriptors accepted from one packet; all but the first are closed.
const PACKET_DESCRIPTORS_MAX: usize = 4;

pub struct UplinkPlan {
    pub data_dir: PathBuf,
    pub identity: Identity,
    /// The channel to each shard, and the waker to call after a write.
    pub shards: Vec<(Sender<FeedDown>, Waker)>,
    pub feed_up: Receiver<FeedUp>,
    /// Used after each write to `feed_up`.
    pub waker: Waker,
    /// A non-blocking signalfd for SIGHUP and the signals that end the process.
    pub signals: OwnedFd,
    pub reload: Reload,
    pub logins: LoginsEnd,
    /// Returns the reason once a shard has failed.
    pub failed: Box<dyn FnMut() -> Option<String> + Send>,
}

/// Why the uplink thread ended. The process ends with it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum UplinkEnd {
    Drained,
    DrainTimedOut,
    /// A second signal came during the drain.
    Interrupted,
    ShardFailed(String),
}

/// Runs the uplink until the process should end.
///
/// # Errors
/// The data folder cannot be opened, or `poll` fails.
pub fn run(plan: UplinkPlan) -> io::Result<UplinkEnd> {
    Driver::new(plan)?.run()
}

struct Driver {
    /// Without the shards, which are in `mailboxes`.
    plan: UplinkPlan,
    uplink: Uplink,
    address: SocketAddrUnix,
    /// Keeps `/proc/self/fd/<n>` in `address` valid.
    _folder: OwnedFd,
    socket: Option<OwnedFd>,
    /// The socket is full; wait until it is writable.
    blocked: bool,
    mailboxes: Vec<Mailbox>,
    checker: Checker,
    signals_seen: u32,
    packet: Box<[u8]>,
    away_logged: Option<Instant>,
}

impl Driver {
    fn new(mut plan: UplinkPlan) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let folder = rustix::fs::open(&plan.data_dir, flags, Mode::empty())?;
        let address = socket_address(&plan.data_dir, &folder)?;
        Ok(Self {
            uplink: Uplink::new(plan.identity.clone(), Instant::now()),
            address,
            _folder: folder,
            socket: None,
            blocked: false,
            mailboxes: plan.shards.drain(..).map(Mailbox::new).collect(),
            checker: Checker::start(plan.waker.clone())?,
            signals_seen: 0,
            packet: vec![0; LINK_FRAME_BYTES_MAX].into_boxed_slice(),
            away_logged: None,
            plan,
        })
    }

    fn run(mut self) -> io::Result<UplinkEnd> {
        loop {
            let now = Instant::now();
            self.uplink.timeout(now);
            self.connect(now);
            while let Ok(renewal) = self.plan.reload.renewals.try_recv() {
                self.uplink.renew(renewal);
            }
            self.take_reports(now);
            self.take_checked();
            self.take_logins();
            self.send_frames(now);
            if let Some(end) = self.handle_outputs() {
                return Ok(end);
            }
            self.mailboxes.iter_mut().for_each(Mailbox::deliver);
            self.checker.free_unused();
            if let Some(end) = self.wait(now)? {
                return Ok(end);
            }
            if let Some(reason) = (self.plan.failed)() {
                return Ok(UplinkEnd::ShardFailed(reason));
            }
        }
    }

    fn connect(&mut self, now: Instant) {
        if self.socket.is_some() || !self.uplink.connect_due(now) {
            return;
        }
        match open_socket(&self.address) {
            Ok(socket) => {
                self.socket = Some(socket);
                self.blocked = false;
                self.away_logged = None;
                self.uplink.connected(now);
            }
            Err(error) => {
                self.uplink.connect_failed(now);
                if self.away_logged.is_none_or(|at| now >= at + AWAY_LOG_INTERVAL) {
                    tracing::warn!(%error, "the control plane is away; the last good snapshot stays in use");
                    self.away_logged = Some(now);
                }
            }
        }
    }

    /// Reads reports while the outbox has room.
    fn take_reports(&mut self, now: Instant) {
        while self.uplink.has_room()
            && let Ok(up) = self.plan.feed_up.try_recv()
        {
            self.uplink.reported(now, up);
        }
    }

    /// Passes on checked snapshots of this connection. Those of earlier connections are dropped, because
    /// their route changes were numbered differently.
    fn take_checked(&mut self) {
        while let Some(checked) = self.checker.checked() {
            if checked.connection == self.uplink.link() && self.uplink.wants(checked.version) {
                self.uplink.snapshot(checked.version, checked.result);
            }
        }
    }

    /// Forwards the login thread's output to the shards.
    fn take_logins(&mut self) {
        while self.mailboxes.iter().all(Mailbox::has_room)
            && let Some(output) = self.plan.logins.output()
        {
            self.put(output);
        }
    }

    fn send_frames(&mut self, now: Instant) {
        while let (Some(socket), Some(frame), false) = (&self.socket, self.uplink.frame(), self.blocked) {
            match rustix::net::send(socket, frame, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(_) => self.uplink.frame_sent(),
                Err(Errno::AGAIN) => self.blocked = true,
                Err(Errno::INTR) => {}
                Err(error) => {
                    // A control plane that refused the uplink sent the reason before it closed.
                    self.receive(now);
                    self.connection_lost(now, &error.into());
                }
            }
        }
    }

    fn handle_outputs(&mut self) -> Option<UplinkEnd> {
        while let Some(output) = self.uplink.poll() {
            match output {
                Output::Shards(_) | Output::Shard(..) => self.put(output),
                Output::Logins(change) => self.plan.logins.change(change),
                Output::Close { reason } => {
                    tracing::warn!(reason, "closed the link to the control plane");
                    self.socket = None;
                }
                Output::Stopping { within } => {
                    if let Err(error) = keeper::announce_stop(within) {
                        tracing::warn!(%error, "cannot tell the service manager that this process stops");
                    }
                }
                Output::Exit { clean } => {
                    return Some(if clean { UplinkEnd::Drained } else { UplinkEnd::DrainTimedOut });
                }
            }
        }
        None
    }

    fn put(&mut self, output: Output) {
        match output {
            Output::Shards(down) => {
                if let FeedDown::Snapshot(snapshot) = &down {
                    self.checker.published.push(Arc::clone(snapshot));
                }
                self.mailboxes.iter_mut().for_each(|mailbox| mailbox.put(down.clone()));
            }
            Output::Shard(shard, down) => {
                if let Some(mailbox) = self.mailboxes.get_mut(shard.index()) {
                    mailbox.put(down);
                }
            }
            Output::Logins(_) | Output::Close { .. } | Output::Stopping { .. } | Output::Exit { .. } => {}
        }
    }

    /// Waits for a descriptor or a deadline and handles what is readable.
    fn wait(&mut self, now: Instant) -> io::Result<Option<UplinkEnd>> {
        let mut interest = PollFlags::empty();
        interest.set(PollFlags::IN, self.can_read());
        interest.set(PollFlags::OUT, self.blocked);
        let mut fds = vec![
            PollFd::new(&self.plan.signals, PollFlags::IN),
            PollFd::new(self.plan.waker.watched(), PollFlags::IN),
        ];
        fds.extend(self.socket.as_ref().map(|socket| PollFd::new(socket, interest)));
        let timeout = Timespec::try_from(self.wait_max(now)).ok();
        match poll(&mut fds, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready = |index: usize| fds.get(index).map_or(PollFlags::empty(), PollFd::revents);
        let (signals, wake, socket) = (ready(0), ready(1), ready(2));
        let now = Instant::now();
        if wake.contains(PollFlags::IN) {
            self.plan.waker.clear();
        }
        if socket.intersects(PollFlags::OUT) {
            self.blocked = false;
        }
        let ended = PollFlags::HUP | PollFlags::ERR;
        if socket.intersects(ended) && !self.can_read() {
            // Nothing reads what the peer sent before it closed, so `poll` would return at once forever.
            self.connection_lost(now, &io::ErrorKind::ConnectionReset.into());
        } else if socket.intersects(PollFlags::IN | ended) {
            self.receive(now);
        }
        Ok(if signals.contains(PollFlags::IN) { self.handle_signals(now) } else { None })
    }

    /// Whether to read the socket: only while there is room for the messages and the answers.
    fn can_read(&self) -> bool {
        self.uplink.has_room() && self.plan.logins.has_room() && self.mailboxes.iter().all(Mailbox::has_room)
    }

    fn wait_max(&self, now: Instant) -> Duration {
        if self.uplink.has_room() && !self.plan.feed_up.is_empty()
            || self.uplink.frame().is_some() && !self.blocked
            || self.plan.logins.has_output() && self.mailboxes.iter().all(Mailbox::has_room)
        {
            return Duration::ZERO;
        }
        let wait = self.uplink.deadline().saturating_duration_since(now);
        let full = self.mailboxes.iter().any(|mailbox| !mailbox.is_empty());
        if full { wait.min(MAILBOX_RETRY) } else { wait }
    }

    fn receive(&mut self, now: Instant) {
        for _ in 0..ROUND_PACKETS_MAX {
            let Some(socket) = self.socket.as_ref().filter(|_| self.can_read()) else { return };
            match receive_packet(socket, &mut self.packet) {
                // A SOCK_SEQPACKET socket returns no bytes when the peer has closed; frames are never empty.
                Ok((0, _)) => return self.connection_lost(now, &io::ErrorKind::UnexpectedEof.into()),
                Ok((bytes, descriptor)) => self.take_packet(now, bytes, descriptor),
                Err(Errno::MSGSIZE) => {
                    self.uplink.close(now, "a packet exceeded the maximum size of a frame".into());
                }
                Err(Errno::AGAIN) => return,
                // Reported once if the peer closed before it had read everything; its last packets can still
                // be read.
                Err(Errno::INTR | Errno::CONNRESET) => {}
                Err(error) => return self.connection_lost(now, &error.into()),
            }
            // The uplink wants to close the connection, so nothing more may be read.
            if self.uplink.is_closing() {
                return;
            }
        }
    }

    fn take_packet(&mut self, now: Instant, bytes: usize, descriptor: Option<OwnedFd>) {
        match Down::decode(&self.packet[..bytes]) {
            Ok(Down::Snapshot { version, bytes }) if self.uplink.wants(version) => match descriptor {
                Some(descriptor) if bytes < CHECKED_HERE_BYTES => {
                    self.uplink.snapshot(version, map_snapshot(&descriptor, bytes));
                }
                Some(descriptor) => {
                    let connection = self.uplink.link();
                    self.checker.check(Check { connection, version, descriptor, bytes });
                }
                None => self.uplink.snapshot(version, Err("the frame has no descriptor".to_owned())),
            },
            Ok(down) => self.uplink.received(now, down),
            Err(error) => self.uplink.close(now, error.to_string()),
        }
    }

    fn connection_lost(&mut self, now: Instant, error: &io::Error) {
        if self.socket.take().is_some() {
            tracing::warn!(%error, "lost the control plane; the last good snapshot stays in use");
            self.away_logged = Some(now);
            self.uplink.disconnected(now);
        }
    }

    fn handle_signals(&mut self, now: Instant) -> Option<UplinkEnd> {
        let mut info = [0; size_of::<libc::signalfd_siginfo>()];
        while rustix::io::read(&self.plan.signals, &mut info) == Ok(info.len()) {
            // `ssi_signo` is the first field.
            if info.first_chunk().is_some_and(|number| i32::from_ne_bytes(*number) == libc::SIGHUP) {
                (self.plan.reload.request)();
                continue;
            }
            self.signals_seen += 1;
            if self.signals_seen > 1 {
                return Some(UplinkEnd::Interrupted);
            }
            self.uplink.drain(now);
        }
        None
    }
}

/// The socket's address. If the path is too long for one, the address goes through the folder's descriptor.
fn socket_address(folder: &Path, descriptor: &OwnedFd) -> io::Result<SocketAddrUnix> {
    let direct = SocketAddrUnix::new(folder.join(SOCKET_NAME));
    let short = || format!("/proc/self/fd/{}/{SOCKET_NAME}", descriptor.as_raw_fd());
    Ok(direct.or_else(|_| SocketAddrUnix::new(short()))?)
}

fn open_socket(address: &SocketAddrUnix) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    // Best effort: larger buffers only save wake-ups.
    let _ = rustix::net::sockopt::set_socket_send_buffer_size(&socket, SOCKET_BUFFER_BYTES);
    rustix::net::connect(&socket, address)?;
    Ok(socket)
}

/// Returns the number of bytes and the descriptor that came with them. `MSGSIZE`: the packet was longer.
fn receive_packet(socket: &OwnedFd, packet: &mut [u8]) -> rustix::io::Result<(usize, Option<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(PACKET_DESCRIPTORS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    let received = rustix::net::recvmsg(socket, &mut [IoSliceMut::new(packet)], &mut control, flags)?;
    let rights = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(rights) => Some(rights),
        _ => None,
    });
    let mut descriptors = rights.flatten();
    let descriptor = descriptors.next();
    descriptors.for_each(drop);
    if received.flags.contains(ReturnFlags::TRUNC) {
        return Err(Errno::MSGSIZE);
    }
    Ok((received.bytes, descriptor))
}

/// Maps a sealed memfd of exactly `bytes` bytes and checks its snapshot.
fn map_snapshot(descriptor: &OwnedFd, bytes: u64) -> Result<SharedSnapshot, String> {
    let sealed = SealFlags::WRITE | SealFlags::SHRINK | SealFlags::GROW;
    let seals = fcntl_get_seals(descriptor.as_fd()).map_err(|error| format!("not a memfd: {error}"))?;
    if !seals.contains(sealed) {
        return Err("the memfd is not sealed against writing, shrinking and growing".to_owned());
    }
    let size = fstat(descriptor).map_err(|error| format!("cannot ask for its size: {error}"))?.st_size;
    if u64::try_from(size) != Ok(bytes) {
        return Err(format!("the frame says {bytes} bytes, the memfd has {size}"));
    }
    if bytes == 0 || bytes > SNAPSHOT_BYTES_MAX {
        return Err(format!("{bytes} bytes; allowed are 1 to {SNAPSHOT_BYTES_MAX}"));
    }
    let length = usize::try_from(bytes).map_err(|_| "too large for this machine".to_owned())?;
    // SAFETY: the memfd is sealed against writing, shrinking and growing, and seals cannot be removed, so the
    // mapped bytes never change.
    let map = unsafe { memmap2::MmapOptions::new().len(length).map(descriptor) };
    let map = map.map_err(|error| format!("cannot map {bytes} bytes: {error}"))?;
    let snapshot = Snapshot::check(Bytes::from_owner(map)).map_err(|error| error.to_string())?;
    Ok(Arc::new(snapshot))
}

#[cfg(test)]
mod tests;
