//! The listening sockets of the data plane before this one. See [`crate::io::keeper`].

use rustix::fs::FileType;
use rustix::net::{SocketAddrAny, SocketAddrUnix, getsockname, sockopt};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::Path;

/// Sockets that nobody takes are closed with it, which resets the connections that wait in them.
#[derive(Default, Debug)]
pub struct Inherited(Vec<(SocketAddrAny, OwnedFd)>);

impl Inherited {
    pub fn new(sockets: Vec<OwnedFd>) -> Self {
        Self(sockets.into_iter().filter_map(|fd| Some((getsockname(&fd).ok()?, fd))).collect())
    }

    pub fn has_port(&self, port: u16) -> bool {
        self.0.iter().any(|(own, _)| SocketAddr::try_from(own.clone()).is_ok_and(|own| own.port() == port))
    }

    /// The sockets at `address` that can stand in for the new socket `like`.
    pub fn take_ip(&mut self, address: SocketAddr, like: &OwnedFd) -> Vec<OwnedFd> {
        self.take(&address.into(), like)
    }

    /// The socket at `path`, if its file is still there and it can stand in for the new socket `like`.
    pub fn take_unix(&mut self, path: &Path, like: &OwnedFd) -> Option<OwnedFd> {
        let file = rustix::fs::lstat(path).ok()?;
        let socket = self.take(&SocketAddrUnix::new(path).ok()?.into(), like).pop();
        socket.filter(|_| FileType::from_raw_mode(file.st_mode) == FileType::Socket)
    }

    fn take(&mut self, address: &SocketAddrAny, like: &OwnedFd) -> Vec<OwnedFd> {
        // Once these are set, they cannot be set back.
        let options = |fd: &OwnedFd| (sockopt::socket_send_buffer_size(fd), sockopt::ipv6_v6only(fd));
        let found = self.0.extract_if(.., |(own, fd)| is_same(own, address) && options(fd) == options(like));
        found.map(|(_, fd)| fd).collect()
    }
}

/// The kernel and we may pad an address differently.
fn is_same(one: &SocketAddrAny, other: &SocketAddrAny) -> bool {
    let read = |any: &SocketAddrAny| {
        let path = SocketAddrUnix::try_from(any.clone()).ok();
        (SocketAddr::try_from(any.clone()).ok(), path.and_then(|it| it.path_bytes().map(<[u8]>::to_vec)))
    };
    read(one) == read(other)
}
