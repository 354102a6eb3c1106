//! Reads from the kernel whether the peer of a connection still takes data. This costs three system calls, so
//! it is done only for connections that seem dead.

use shard::{Acknowledged, Vitals};
use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use std::time::Duration;

pub fn vitals_of(fd: RawFd) -> Vitals {
    let unread = socket_number(fd, libc::FIONREAD);
    Vitals { waiting: socket_number(fd, libc::TIOCOUTQ), unread: unread > 0, tcp: acknowledged(fd) }
}

/// Reads a number with `ioctl`; 0 if the socket does not support it.
fn socket_number(fd: RawFd, request: libc::Ioctl) -> u32 {
    let mut number: c_int = 0;
    // SAFETY: both requests write one int (tcp(7), unix(7)).
    let done = unsafe { libc::ioctl(fd, request, &raw mut number) };
    if done == 0 { u32::try_from(number).unwrap_or_default() } else { 0 }
}

/// `None` if this is not a TCP socket.
fn acknowledged(fd: RawFd) -> Option<Acknowledged> {
    let mut info = MaybeUninit::<libc::tcp_info>::zeroed();
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes, and the struct consists of integers, for which zeros
    // are valid.
    let info = unsafe {
        let into = info.as_mut_ptr().cast();
        let done = libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, into, &raw mut length);
        (done == 0).then(|| info.assume_init())?
    };
    let silence = Duration::from_millis(info.tcpi_last_ack_recv.into());
    Some(Acknowledged { bytes: info.tcpi_bytes_acked, silence })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    #[test]
    fn acknowledged_bytes_are_counted() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let mut far = TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
        let (mut near, _) = listener.accept().expect("accepted");
        let before = vitals_of(near.as_raw_fd());
        assert!(!before.unread);
        near.write_all(&[7; 1_000]).expect("sent");
        far.write_all(b"unread").expect("sent");
        far.read_exact(&mut [0; 1_000]).expect("received");
        let acknowledged = |vitals: Vitals| vitals.tcp.expect("a TCP socket").bytes;
        // The acknowledgement may arrive shortly after the peer has read the bytes.
        let mut looks = (0..1_000).map(|_| {
            std::thread::sleep(Duration::from_millis(1));
            vitals_of(near.as_raw_fd())
        });
        let after = looks.find(|vitals| vitals.waiting == 0 && vitals.unread);
        assert_eq!(acknowledged(after.expect("acknowledged")) - acknowledged(before), 1_000);
    }

    #[test]
    fn a_unix_socket_reports_unread_bytes() {
        let (mut near, mut far) = UnixStream::pair().expect("a pair");
        near.write_all(&[7; 1_000]).expect("sent");
        let vitals = vitals_of(near.as_raw_fd());
        assert!(vitals.waiting >= 1_000 && !vitals.unread && vitals.tcp.is_none(), "{vitals:?}");
        far.read_exact(&mut [0; 1_000]).expect("received");
        assert_eq!(vitals_of(near.as_raw_fd()), Vitals::default());
    }
}
