//! The TCP and UDP ports of the control plane. On `[::]` they serve clients of IPv4 too, which the kernel
//! shows at addresses such as `::ffff:192.0.2.1`; here those have their usual form, so that they can be
//! compared with others.

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, ipproto, listen, socket_with, sockopt};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use tokio::net::{TcpListener, TcpStream, UdpSocket};

/// Connections that the kernel holds until they are accepted.
const BACKLOG: i32 = 1_024;

/// Listens on TCP; `serves_both`: for clients of IPv4 too, if the address is `[::]`.
pub fn tcp(address: SocketAddr, serves_both: bool) -> io::Result<TcpListener> {
    let fd = socket(address, serves_both, SocketType::STREAM)?;
    // As tokio does: connections of a process before this one must not keep the port.
    sockopt::set_socket_reuseaddr(&fd, true)?;
    bind(&fd, &address)?;
    listen(&fd, BACKLOG)?;
    TcpListener::from_std(fd.into())
}

/// As [`tcp`], for UDP.
pub fn udp(address: SocketAddr, serves_both: bool) -> io::Result<UdpSocket> {
    let fd = socket(address, serves_both, SocketType::DGRAM)?;
    bind(&fd, &address)?;
    UdpSocket::from_std(fd.into())
}

fn socket(address: SocketAddr, serves_both: bool, kind: SocketType) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let protocol = if kind == SocketType::STREAM { ipproto::TCP } else { ipproto::UDP };
    let fd = socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, Some(protocol))?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&fd, !serves_both)?;
    }
    Ok(fd)
}

/// The next connection and its peer's address.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, from) = listener.accept().await?;
    Ok((stream, canonical(from)))
}

/// An address of IPv4 in its usual form.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// An address as a UDP socket takes it that is itself at `own` (ipv6(7)).
pub fn reach(own: SocketAddr, to: SocketAddr) -> SocketAddr {
    match to {
        SocketAddr::V4(to) if own.is_ipv6() => SocketAddr::new(to.ip().to_ipv6_mapped().into(), to.port()),
        _ => to,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_unspecified_address_speaks_with_both_and_shows_them_as_they_are() {
        let any = "[::]:0".parse().unwrap();
        let (listener, socket) = (tcp(any, true).unwrap(), udp(any, true).unwrap());
        for loopback in ["127.0.0.1", "::1"] {
            let at = |port| SocketAddr::new(loopback.parse().unwrap(), port);
            let client = TcpStream::connect(at(listener.local_addr().unwrap().port())).await.unwrap();
            assert_eq!(accept(&listener).await.unwrap().1, client.local_addr().unwrap());

            let own = socket.local_addr().unwrap();
            let client = UdpSocket::bind(at(0)).await.unwrap();
            client.send_to(b"there", at(own.port())).await.unwrap();
            let mut bytes = [0; 8];
            let (_, from) = socket.recv_from(&mut bytes).await.unwrap();
            assert_eq!(canonical(from), client.local_addr().unwrap());
            socket.send_to(b"back", reach(own, canonical(from))).await.unwrap();
            assert_eq!(client.recv(&mut bytes).await.unwrap(), 4);
        }
    }

    #[tokio::test]
    async fn it_leaves_ipv4_to_whoever_is_to_have_it() {
        let six = tcp("[::]:0".parse().unwrap(), false).unwrap();
        let four = SocketAddr::from(([0, 0, 0, 0], six.local_addr().unwrap().port()));
        tcp(four, false).expect("the port is free");
    }
}
