//! Configures kernel TLS for sending on a socket (Linux, `Documentation/networking/tls.rst`).

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use rustls::CipherSuite;
use shard::SendKey;
use std::ffi::c_int;
use std::io;
use std::os::fd::{AsRawFd, RawFd};

/// The kind of records that the kernel makes of a connection's sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Records {
    Data,
    Alert,
}

/// Whether this kernel has TLS.
pub fn is_available() -> bool {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    // A kernel without it answers `ENOENT` before it looks at the state of the socket.
    socket.is_ok_and(|socket| {
        attach(socket.as_raw_fd()).err().is_none_or(|error| error.kind() == io::ErrorKind::NotConnected)
    })
}

/// Encrypts all later sends. After an error the socket works as before.
pub(super) fn encrypt_sends(fd: RawFd, key: &SendKey) -> io::Result<()> {
    let (cipher, salt_bytes) = match key.suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => (libc::TLS_CIPHER_AES_GCM_128, 4),
        CipherSuite::TLS13_AES_256_GCM_SHA384 => (libc::TLS_CIPHER_AES_GCM_256, 4),
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => (libc::TLS_CIPHER_CHACHA20_POLY1305, 0),
        _ => return Err(io::ErrorKind::Unsupported.into()),
    };
    let (salt, iv) = key.iv.as_ref().split_at(salt_bytes);
    let (version, sequence) = (libc::TLS_1_3_VERSION.to_ne_bytes(), key.sequence.to_be_bytes());
    // The fields of every `tls12_crypto_info_*` of linux/tls.h, which have no padding.
    let info = [&version[..], &cipher.to_ne_bytes(), iv, key.key.as_ref(), salt, &sequence].concat();
    attach(fd)?;
    set_option(fd, libc::SOL_TLS, libc::TLS_TX, &info)
}

/// Makes a message an alert.
pub(super) fn mark_as_alert(message: &mut libc::msghdr) {
    #[repr(C)]
    struct RecordType(libc::cmsghdr, u8);
    static ALERT: RecordType = RecordType(
        libc::cmsghdr {
            cmsg_len: size_of::<libc::cmsghdr>() + 1,
            cmsg_level: libc::SOL_TLS,
            cmsg_type: libc::TLS_SET_RECORD_TYPE,
        },
        21,
    );
    message.msg_control = (&raw const ALERT).cast_mut().cast();
    message.msg_controllen = size_of::<RecordType>();
}

fn attach(fd: RawFd) -> io::Result<()> {
    set_option(fd, libc::SOL_TCP, libc::TCP_ULP, b"tls")
}

fn set_option(fd: RawFd, level: c_int, name: c_int, value: &[u8]) -> io::Result<()> {
    // SAFETY: the kernel reads at most the bytes of `value`, during the call.
    let done = unsafe { libc::setsockopt(fd, level, name, value.as_ptr().cast(), value.len() as _) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
