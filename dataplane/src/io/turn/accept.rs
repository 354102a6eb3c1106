//! Accepts connections.

use super::{Accepting, Turn};
use crate::io::ring::Completion;
use crate::io::token::{Op, Token};
use model::metrics::Counter;
use rustix::net::{AddressFamily, UCred};
use shard::{Machine, Origin};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::time::Duration;

/// Pause after the kernel ran out of descriptors or memory for new connections.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

impl<M: Machine> Turn<M> {
    pub fn on_accept(&mut self, completion: &Completion) -> io::Result<()> {
        let index = completion.token.slot() as usize;
        if !completion.more() {
            self.listeners[index].armed = false;
        }
        match completion.result {
            fd @ 0.. => {
                // SAFETY: the kernel just created this descriptor, and nothing else uses it.
                let fd = unsafe { OwnedFd::from_raw_fd(fd) };
                self.on_connection(index, fd)?;
            }
            error if -error == libc::ECANCELED => {}
            error => {
                self.machine.metrics_mut().count(Counter::AcceptsFailed);
                // After other errors, the client had closed the connection before it was accepted.
                if matches!(-error, libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) {
                    self.accept_retry_at = Some(self.now + ACCEPT_BACKOFF);
                }
            }
        }
        self.close_listener(index);
        self.arm_accepts()
    }

    pub(super) fn on_connection(&mut self, listener: usize, fd: OwnedFd) -> io::Result<()> {
        let origin = if self.listeners[listener].is_closing { None } else { origin_of(&fd) };
        let Some(origin) = origin else { return self.ring.close(fd) };
        let id = self.conns.insert(fd);
        if self.machine.accept(self.now, id, listener, origin) {
            self.arm_reads(id)
        } else {
            let fd = self.conns.remove(id);
            self.ring.close(fd)
        }
    }

    pub(super) fn arm_accepts(&mut self) -> io::Result<()> {
        if self.accepting != Accepting::Yes || self.accept_retry_at.is_some() {
            return Ok(());
        }
        for (index, listener) in self.listeners.iter_mut().enumerate() {
            if let (false, Some(socket)) = (listener.armed, &listener.socket) {
                listener.armed = true;
                let token = Token::new(Op::Accept, index as u32, 0);
                // The kernel wakes the first of several waiting shards. With a multishot accept that shard
                // would stay first and get every connection.
                let many = self.features.multishot_accept && !socket.is_shared;
                self.ring.accept(socket.fd.as_raw_fd(), token, many)?;
            }
        }
        Ok(())
    }

    pub fn start_accepting(&mut self) -> io::Result<()> {
        self.accepting = Accepting::Yes;
        for socket in self.listeners.iter().filter_map(|listener| listener.socket.as_ref()) {
            let backlog = i32::try_from(socket.backlog).unwrap_or(i32::MAX);
            rustix::net::listen(&socket.fd, backlog)?;
        }
        self.arm_accepts()
    }

    /// Closes the listeners for clients, or all. The kernel then refuses new connections, unless the sockets
    /// are kept for the next data plane.
    pub(super) fn stop_accepting(&mut self, are_all: bool) -> io::Result<()> {
        for index in 0..self.listeners.len() {
            let listener = &mut self.listeners[index];
            if listener.socket.as_ref().is_some_and(|socket| are_all || socket.is_for_clients) {
                listener.is_closing = true;
                if listener.armed {
                    self.ring.cancel(Token::new(Op::Accept, index as u32, 0), Token::NOTHING)?;
                }
                self.close_listener(index);
            }
        }
        Ok(())
    }

    fn close_listener(&mut self, index: usize) {
        let listener = &mut self.listeners[index];
        if listener.is_closing && !listener.armed {
            listener.socket = None;
        }
    }
}

/// `None` if the peer has closed the connection.
fn origin_of(fd: &OwnedFd) -> Option<Origin> {
    let address = rustix::net::getpeername(fd).ok()?;
    if let Some(address) = address.filter(|address| address.address_family() != AddressFamily::UNIX) {
        return Some(std::net::SocketAddr::try_from(address).ok()?.ip().into());
    }
    // The process that connected to a Unix-domain socket (unix(7), `SO_PEERCRED`).
    let UCred { pid, uid, gid } = rustix::net::sockopt::socket_peercred(fd).ok()?;
    let pid = pid.as_raw_nonzero().get().unsigned_abs();
    Some(Origin::Unix { pid, uid: uid.as_raw(), gid: gid.as_raw() })
}
