//! Listening sockets. Each shard has its own socket for each configured address, with a shared port
//! (`SO_REUSEPORT`). For each configured path there is one socket, which all shards use.
//!
//! All are bound before the shards start, so a port chosen by the kernel is the same for all. A shard listens
//! only once it has routes, unless it has taken over a socket of the data plane before it.
//! Accepted sockets inherit `TCP_NODELAY` and `SO_SNDBUF`.

use crate::io::Inherited;
use model::config::{Listener, Transport, UnixSocket};
use rustix::fs::{FileType, Mode};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, ipproto, sockopt};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to wait for an address that is in use: the kernel closes the listeners of a killed process with a
/// delay.
const ADDRESS_WAIT: Duration = Duration::from_secs(2);
const ADDRESS_RETRY: Duration = Duration::from_millis(20);
/// Unanswered keep-alive probes after which a client counts as gone.
const KEEP_ALIVE_PROBES: u32 = 4;

/// Whether nobody listens on an address. The sockets of a killed data plane stay for a moment.
pub fn is_free(address: SocketAddr) -> bool {
    const ATTEMPTS: usize = 15;
    (0..ATTEMPTS).any(|_| {
        std::net::TcpListener::bind(address).inspect_err(|_| std::thread::sleep(ADDRESS_RETRY)).is_ok()
    })
}

/// A bound socket that is not listening yet.
#[derive(Debug)]
pub struct Bound {
    pub fd: OwnedFd,
    pub backlog: u32,
    /// All shards accept from the same queue. They take turns because each queues again after a connection.
    pub is_shared: bool,
    /// False for the sockets of the bridge and the relay, which serve the node itself.
    pub is_for_clients: bool,
}

/// The address or path of a listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    Ip(SocketAddr),
    Unix(PathBuf),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

impl Place {
    /// # Panics
    /// The listener has a path instead of an IP address.
    pub fn ip(&self) -> SocketAddr {
        match self {
            Self::Ip(address) => *address,
            Self::Unix(path) => panic!("{} has no IP address", path.display()),
        }
    }
}

/// The sockets of all shards and the addresses they are bound to.
#[derive(Debug)]
pub struct AllBound {
    /// By shard, then in the order of the configuration.
    pub sockets: Vec<Vec<Bound>>,
    /// The actual addresses, with the ports that the kernel chose.
    pub places: Vec<Place>,
}

impl AllBound {
    /// The sockets that the next data plane can take over: those for clients, if their ports are fixed.
    pub fn worth_keeping(&self, listeners: &[Listener]) -> Vec<OwnedFd> {
        let mut kept = Vec::new();
        for (shard, sockets) in self.sockets.iter().enumerate() {
            for (socket, listener) in
                sockets.iter().zip(listeners).filter(|(socket, _)| socket.is_for_clients)
            {
                let is_wanted = if socket.is_shared { shard == 0 } else { listener.address.port() != 0 };
                kept.extend(is_wanted.then(|| socket.fd.try_clone()).into_iter().flatten());
            }
        }
        kept
    }

    /// Lets the kernel detect clients that vanished on connections without WAMP-level pings.
    ///
    /// Some RawSocket clients close the session when they receive a ping, so the kernel probes them after
    /// `interval` of silence (`SO_KEEPALIVE`). Clients of HTTP event streams never send anything, so their
    /// connections end when data stays unacknowledged for the sum of both times (`TCP_USER_TIMEOUT`). That
    /// would also end connections of live clients that read nothing for so long, so other listeners do not
    /// set it. Accepted sockets inherit both options. See tcp(7).
    pub fn set_keep_alive(
        &self,
        listeners: &[Listener],
        interval: Duration,
        timeout: Duration,
    ) -> io::Result<()> {
        let silence_ms = (interval + timeout).as_millis().min(i32::MAX as u128) as u32;
        let sockets = self.sockets.iter().flat_map(|shard| shard.iter().zip(listeners));
        for (Bound { fd, .. }, listener) in sockets.filter(|(_, listener)| listener.socket.is_none()) {
            // An inherited socket may have served another transport.
            sockopt::set_tcp_user_timeout(fd, if listener.http { silence_ms } else { 0 })?;
            let probes =
                matches!(listener.transport, Transport::RawSocket | Transport::Auto | Transport::Mqtt);
            if probes {
                sockopt::set_tcp_keepidle(fd, keep_alive_time(interval))?;
                sockopt::set_tcp_keepintvl(fd, keep_alive_time(timeout / KEEP_ALIVE_PROBES))?;
                sockopt::set_tcp_keepcnt(fd, KEEP_ALIVE_PROBES)?;
            }
            sockopt::set_socket_keepalive(fd, probes)?;
        }
        Ok(())
    }
}

/// Rounds to whole seconds within the kernel's limit.
fn keep_alive_time(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs_f64().ceil().clamp(1.0, 32_767.0) as u64)
}

/// Binds each listener once per shard, unless it has inherited its sockets. `serves_both` returns whether an
/// IPv6 address also accepts IPv4 clients.
///
/// # Errors
/// The first address or path that cannot be bound. No socket stays bound.
pub fn bind_all(
    listeners: &[Listener],
    shards: usize,
    send_buffer: u32,
    serves_both: impl Fn(SocketAddr) -> bool,
    inherited: Vec<Vec<OwnedFd>>,
) -> Result<AllBound, (Place, io::Error)> {
    let mut sockets: Vec<Vec<Bound>> = (0..shards).map(|_| Vec::new()).collect();
    let (mut places, mut inherited) = (Vec::new(), inherited.into_iter());
    for listener in listeners {
        let (mut own, is_shared) = (inherited.next().unwrap_or_default(), listener.socket.is_some());
        let bound = |fd| Bound { fd, backlog: listener.backlog, is_shared, is_for_clients: true };
        if let Some(socket) = &listener.socket {
            let place = Place::Unix(socket.path.clone());
            let failed = |error| (place.clone(), error);
            let first = bind_unix(socket, send_buffer, own.pop()).map_err(failed)?;
            for shard in &mut sockets {
                shard.push(bound(first.try_clone().map_err(failed)?));
            }
            places.push(place);
            continue;
        }
        let failed = |error| (Place::Ip(listener.address), error);
        let options = Options { send_buffer, serves_both: serves_both(listener.address), shares_port: true };
        if listener.address.port() != 0 && own.is_empty() {
            // `SO_REUSEPORT` would let two processes of one user share the port unnoticed, so this tries to
            // bind a socket without it.
            let alone = Options { shares_port: false, ..options };
            when_free(|| bind(listener.address, alone)).map_err(failed)?;
        }
        let mut address = listener.address;
        for shard in &mut sockets {
            let fd = own.pop().map_or_else(|| bind(address, options), Ok).map_err(failed)?;
            // The first socket determines the port if it was 0.
            address = local_address(&fd).map_err(failed)?;
            shard.push(bound(fd));
        }
        places.push(Place::Ip(address));
    }
    Ok(AllBound { sockets, places })
}

/// The inherited sockets that suit each listener, for [`bind_all`]. The others are closed.
pub fn inherit(
    listeners: &[Listener],
    send_buffer: u32,
    serves_both: impl Fn(SocketAddr) -> bool,
    mut inherited: Inherited,
) -> Vec<Vec<OwnedFd>> {
    let take = |listener: &Listener| match &listener.socket {
        Some(socket) => {
            Some(vec![inherited.take_unix(&socket.path, &sized(unix_socket(), send_buffer).ok()?)?])
        }
        None => {
            let options =
                Options { send_buffer, serves_both: serves_both(listener.address), shares_port: true };
            Some(inherited.take_ip(listener.address, &unbound(listener.address, options).ok()?))
        }
    };
    listeners.iter().map(take).map(Option::unwrap_or_default).collect()
}

/// Binds a socket to a path, with its permissions set before any client can connect. Replaces the file of a
/// socket that is not in use, but no other file.
fn bind_unix(socket: &UnixSocket, send_buffer: u32, inherited: Option<OwnedFd>) -> io::Result<OwnedFd> {
    let fd = match inherited {
        Some(fd) => fd,
        None => {
            when_free(|| remove_stale(&socket.path))?;
            let fd = sized(unix_socket(), send_buffer)?;
            rustix::net::bind(&fd, &SocketAddrUnix::new(&socket.path)?)?;
            fd
        }
    };
    rustix::fs::chmod(&socket.path, Mode::from_raw_mode(socket.mode))?;
    Ok(fd)
}

/// Removes the file of an unused socket. `AddrInUse`: a process is listening on it.
fn remove_stale(path: &Path) -> io::Result<()> {
    let kind = match rustix::fs::lstat(path) {
        Ok(found) => FileType::from_raw_mode(found.st_mode),
        Err(Errno::NOENT) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if kind != FileType::Socket {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the path exists and is not a socket"));
    }
    match rustix::net::connect(unix_socket()?, &SocketAddrUnix::new(path)?) {
        Err(Errno::CONNREFUSED) => Ok(rustix::fs::unlink(path)?),
        Err(Errno::NOENT) => Ok(()),
        // A full queue also means that a process is listening.
        Ok(()) | Err(Errno::AGAIN) => Err(io::ErrorKind::AddrInUse.into()),
        Err(error) => Err(error.into()),
    }
}

fn unix_socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?)
}

#[derive(Clone, Copy)]
struct Options {
    send_buffer: u32,
    serves_both: bool,
    shares_port: bool,
}

/// Repeats an attempt as long as another process uses the address, but at most for [`ADDRESS_WAIT`].
fn when_free<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let deadline = Instant::now() + ADDRESS_WAIT;
    loop {
        match attempt() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(ADDRESS_RETRY);
            }
            done => return done,
        }
    }
}

fn bind(address: SocketAddr, options: Options) -> io::Result<OwnedFd> {
    let fd = unbound(address, options)?;
    rustix::net::bind(&fd, &address)?;
    Ok(fd)
}

fn unbound(address: SocketAddr, options: Options) -> io::Result<OwnedFd> {
    let Options { send_buffer, serves_both, shares_port } = options;
    let fd = sized(tcp_socket(address), send_buffer)?;
    sockopt::set_socket_reuseaddr(&fd, true)?;
    if shares_port {
        sockopt::set_socket_reuseport(&fd, true)?;
    }
    if address.is_ipv6() {
        // The kernel sets it when it binds any other address.
        let is_dual = address.ip().is_unspecified() || address.ip().to_canonical().is_ipv4();
        sockopt::set_ipv6_v6only(&fd, !(serves_both && is_dual))?;
    }
    Ok(fd)
}

/// 0 leaves the size to the kernel.
fn sized(socket: io::Result<OwnedFd>, send_buffer: u32) -> io::Result<OwnedFd> {
    let fd = socket?;
    if send_buffer > 0 {
        sockopt::set_socket_send_buffer_size(&fd, send_buffer as usize)?;
    }
    Ok(fd)
}

/// An unbound socket for addresses of this family.
pub fn tcp_socket(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let fd = rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, Some(ipproto::TCP))?;
    sockopt::set_tcp_nodelay(&fd, true)?;
    Ok(fd)
}

fn local_address(fd: &OwnedFd) -> io::Result<SocketAddr> {
    Ok(SocketAddr::try_from(rustix::net::getsockname(fd)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::net::{UnixListener, UnixStream};

    const fn neither(_: SocketAddr) -> bool {
        false
    }

    fn listener(address: &str) -> Listener {
        Listener {
            transport: Transport::RawSocket,
            address: address.parse().expect("address"),
            path: String::new(),
            connections_max: 16,
            message_max: 1 << 20,
            backlog: 16,
            ..Listener::of(Transport::RawSocket)
        }
    }

    #[test]
    fn all_shards_share_a_port_chosen_by_the_kernel() {
        let AllBound { sockets, places } =
            bind_all(&[listener("127.0.0.1:0")], 3, 0, neither, vec![]).expect("bound");
        assert_ne!(places[0].ip().port(), 0);
        for shard in &sockets {
            assert_eq!(local_address(&shard[0].fd).expect("address"), places[0].ip());
        }
        assert!(TcpStream::connect(places[0].ip()).is_err(), "bound, but not listening");
        rustix::net::listen(&sockets[1][0].fd, 4).expect("listens");
        TcpStream::connect(places[0].ip()).expect("connected");
    }

    #[test]
    fn the_unspecified_ipv6_address_accepts_ipv4_unless_it_has_a_listener() {
        for serves_both in [true, false] {
            let AllBound { sockets, places } =
                bind_all(&[listener("[::]:0")], 2, 0, |_| serves_both, vec![]).expect("bound");
            rustix::net::listen(&sockets[1][0].fd, 4).expect("listens");
            let port = places[0].ip().port();
            TcpStream::connect(("::1", port)).expect("connected");
            assert_eq!(TcpStream::connect(("127.0.0.1", port)).is_ok(), serves_both);
            let other = bind_all(&[listener(&format!("0.0.0.0:{port}"))], 1, 0, |_| false, vec![]);
            assert_eq!(other.is_err(), serves_both);
        }
    }

    #[test]
    fn an_address_in_use_is_named_in_the_error() {
        let other = TcpListener::bind("127.0.0.1:0").expect("bound");
        let taken = other.local_addr().expect("address");
        let (address, error) =
            bind_all(&[listener(&taken.to_string())], 1, 0, neither, vec![]).expect_err("taken");
        assert_eq!((address.ip(), error.kind()), (taken, io::ErrorKind::AddrInUse));
    }

    #[test]
    fn accepted_sockets_inherit_nodelay() {
        let AllBound { sockets, places } =
            bind_all(&[listener("127.0.0.1:0")], 1, 65_536, neither, vec![]).expect("bound");
        let fd = &sockets[0][0].fd;
        rustix::net::listen(fd, 4).expect("listens");
        let _client = TcpStream::connect(places[0].ip()).expect("connected");
        let accepted = rustix::net::accept(fd).expect("accepted");
        assert!(sockopt::tcp_nodelay(&accepted).expect("option"));
        assert_eq!(sockopt::socket_send_buffer_size(&accepted).expect("option"), 2 * 65_536);
    }

    fn at(path: &Path) -> Listener {
        let socket = Some(UnixSocket { path: path.to_owned(), mode: 0o640 });
        Listener { socket, ..listener("127.0.0.1:0") }
    }

    #[test]
    fn all_shards_share_a_unix_socket_with_its_permissions() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("socket");
        let AllBound { sockets, places } = bind_all(&[at(&path)], 2, 0, neither, vec![]).expect("bound");
        assert_eq!(places, [Place::Unix(path.clone())]);
        assert_eq!(rustix::fs::stat(&path).expect("a file").st_mode & 0o7777, 0o640);
        assert!(UnixStream::connect(&path).is_err(), "bound, but not listening");
        rustix::net::listen(&sockets[1][0].fd, 4).expect("listens");
        UnixStream::connect(&path).expect("connected");
        UnixStream::connect(&path).expect("connected");
        for shard in &sockets {
            rustix::net::accept(&shard[0].fd).expect("a connection per shard");
        }
    }

    #[test]
    fn only_the_file_of_an_unused_socket_is_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("socket");
        let other = UnixListener::bind(&path).expect("bound");
        let (place, error) = bind_all(&[at(&path)], 1, 0, neither, vec![]).expect_err("taken");
        assert_eq!((place, error.kind()), (Place::Unix(path.clone()), io::ErrorKind::AddrInUse));
        drop(other);
        bind_all(&[at(&path)], 1, 0, neither, vec![]).expect("replaced");
        let file = folder.path().join("file");
        std::fs::write(&file, "kept").expect("written");
        let (_, error) = bind_all(&[at(&file)], 1, 0, neither, vec![]).expect_err("a file");
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&file).expect("a file"), b"kept");
    }

    #[test]
    fn connections_inherit_keep_alive_options() {
        let address = listener("127.0.0.1:0").address;
        let web = Listener { address, http: true, ..Listener::of(Transport::WebSocket) };
        let listeners = [listener("127.0.0.1:0"), web];
        let all = bind_all(&listeners, 1, 0, neither, vec![]).expect("bound");
        let (interval, timeout) = (Duration::from_secs(30), Duration::from_millis(19_500));
        all.set_keep_alive(&listeners, interval, timeout).expect("set");
        for (index, is_probed) in [(0, true), (1, false)] {
            let bound = &all.sockets[0][index];
            rustix::net::listen(&bound.fd, 1).expect("listens");
            let _client = std::net::TcpStream::connect(all.places[index].ip()).expect("connected");
            let accepted = rustix::net::accept(&bound.fd).expect("accepted");
            let user_timeout_ms = if is_probed { 0 } else { 49_500 };
            assert_eq!(sockopt::tcp_user_timeout(&accepted).expect("an option"), user_timeout_ms);
            assert_eq!(sockopt::socket_keepalive(&accepted).expect("an option"), is_probed);
            if is_probed {
                assert_eq!(sockopt::tcp_keepidle(&accepted).expect("an option"), interval);
                assert_eq!(sockopt::tcp_keepintvl(&accepted).expect("an option"), Duration::from_secs(5));
                assert_eq!(sockopt::tcp_keepcnt(&accepted).expect("an option"), 4);
            }
        }
    }
}
