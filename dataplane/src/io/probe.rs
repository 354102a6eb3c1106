//! Tests which io-uring features this kernel supports.
//!
//! | feature | since | without it |
//! | --- | --- | --- |
//! | `SINGLE_ISSUER`, `DEFER_TASKRUN`, `COOP_TASKRUN`, extended enter argument | 6.1 | error |
//! | provided buffer ring, `SO_REUSEPORT` | 5.19 | error |
//! | multishot accept | 5.19 | one accept at a time |
//! | multishot receive | 6.0 | one receive at a time, into the same buffers |
//! | no completion for a successful send | 5.17 | one completion per send |
//! | `IORING_OP_MSG_RING` between rings with these options | 5.18 | a write to the other shard's eventfd |
//!
//! The fallbacks are for kernels of a supported version that refuse a feature, for example in a sandbox.

use crate::io::buffers::Buffers;
use crate::io::memlock::REMEDY;
use crate::io::ring::{BUFFER_GROUP, Completion, Ring, SendMode};
use crate::io::token::{Op, Token};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, socketpair};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// The oldest supported kernel: the first with `IORING_SETUP_DEFER_TASKRUN`.
pub const KERNEL_MIN: &str = "6.1";

/// Features that have a fallback. True if the kernel supports the feature.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Features {
    pub multishot_accept: bool,
    pub multishot_receive: bool,
    pub msg_ring: bool,
    /// See [`crate::io::ring::SendMode::Quiet`].
    pub quiet_send: bool,
}

/// Why the data plane cannot run on this system.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("this kernel ({kernel}) has no io_uring or hides it; Linux {KERNEL_MIN} or newer is needed")]
    Absent { kernel: String },
    #[error(
        "io_uring is forbidden here: {reason}; allow it for this process, on Linux {KERNEL_MIN} or newer"
    )]
    Forbidden { reason: String },
    #[error("the kernel lacks {feature}; Linux {KERNEL_MIN} or newer is needed, this is {kernel}")]
    Missing { feature: &'static str, kernel: String },
    #[error("the kernel has no memory for a ring; if locked memory (`ulimit -l`) is used up, {REMEDY}")]
    Memory,
    #[error("could not try {feature}")]
    Trial { feature: &'static str, source: io::Error },
}

impl Features {
    /// Tests everything the data plane needs, on rings of its own.
    ///
    /// # Errors
    /// A feature without a fallback is missing.
    pub fn probe() -> Result<Self, ProbeError> {
        let mut ring = test_ring()?;
        try_reuse_port()?;
        let mut buffers = Buffers::new(2, 64).map_err(test_error("receive buffers"))?;
        // SAFETY: `ring` is dropped below, before `buffers`.
        unsafe { buffers.register(&ring.submitter(), BUFFER_GROUP) }
            .map_err(|_| missing("a provided buffer ring"))?;
        let features = Self {
            multishot_accept: try_accept(&mut ring).map_err(test_error("multishot accept"))?,
            multishot_receive: try_receive(&mut ring).map_err(test_error("multishot receive"))?,
            msg_ring: try_msg_ring(&mut ring).map_err(test_error("a message between rings"))?,
            quiet_send: try_quiet_send(&mut ring).map_err(test_error("a send without completion"))?,
        };
        drop(ring);
        Ok(features)
    }
}

/// Time limit for an operation that should complete at once.
const TEST_TIMEOUT: Duration = Duration::from_millis(100);

fn test_ring() -> Result<Ring, ProbeError> {
    let ring = Ring::new(4).map_err(setup_error)?;
    if ring.has_features() { Ok(ring) } else { Err(missing("the extended enter argument")) }
}

/// Translates an error of `io_uring_setup`.
fn setup_error(error: io::Error) -> ProbeError {
    match error.raw_os_error() {
        Some(libc::ENOSYS) => ProbeError::Absent { kernel: kernel() },
        Some(libc::EPERM | libc::EACCES) => {
            let switch = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
            let reason = match switch.trim() {
                "1" => {
                    "kernel.io_uring_disabled is 1 (only for kernel.io_uring_group and CAP_SYS_ADMIN)".into()
                }
                "2" => "kernel.io_uring_disabled is 2 (for nobody)".into(),
                _ => {
                    format!("io_uring_setup says {error}, which a seccomp filter of a container usually does")
                }
            };
            ProbeError::Forbidden { reason }
        }
        Some(libc::ENOMEM) => ProbeError::Memory,
        Some(libc::EINVAL) => missing("io_uring with SINGLE_ISSUER, DEFER_TASKRUN and COOP_TASKRUN"),
        _ => ProbeError::Trial { feature: "io_uring_setup", source: error },
    }
}

fn try_reuse_port() -> Result<(), ProbeError> {
    let socket = stream_socket(AddressFamily::INET).or_else(|_| stream_socket(AddressFamily::INET6));
    let tried = socket.and_then(|socket| Ok(rustix::net::sockopt::set_socket_reuseport(&socket, true)?));
    tried.map_err(|_| missing("SO_REUSEPORT"))
}

fn try_accept(ring: &mut Ring) -> io::Result<bool> {
    let listener = stream_socket(AddressFamily::UNIX)?;
    // With an unnamed address the kernel chooses an abstract one.
    rustix::net::bind(&listener, &SocketAddrUnix::new_unnamed())?;
    rustix::net::listen(&listener, 1)?;
    let address = SocketAddrUnix::try_from(rustix::net::getsockname(&listener)?)?;
    let client = stream_socket(AddressFamily::UNIX)?;
    rustix::net::connect(&client, &address)?;
    ring.accept(listener.as_raw_fd(), Token::new(Op::Accept, 0, 0), true)?;
    let done = completion(ring, Op::Accept)?;
    if done.result >= 0 {
        // SAFETY: the kernel just created this descriptor for this call.
        drop(unsafe { <OwnedFd as std::os::fd::FromRawFd>::from_raw_fd(done.result) });
    }
    cancel_multishot(ring, listener.as_raw_fd(), &done)?;
    Ok(done.result >= 0 && done.more())
}

fn try_receive(ring: &mut Ring) -> io::Result<bool> {
    let (ours, theirs) = socketpair(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    rustix::io::write(&theirs, b"x")?;
    ring.receive(ours.as_raw_fd(), Token::new(Op::Receive, 0, 0), true)?;
    let done = completion(ring, Op::Receive)?;
    cancel_multishot(ring, ours.as_raw_fd(), &done)?;
    Ok(done.result == 1 && done.buffer().is_some() && done.more())
}

/// More than a socket buffer holds.
static LONG: [u8; 4 << 20] = [0; 4 << 20];

fn try_quiet_send(ring: &mut Ring) -> io::Result<bool> {
    let (ours, _theirs) = socketpair(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    for (bytes, completes) in [(&LONG[..1], false), (&LONG, true)] {
        // SAFETY: the bytes are static.
        unsafe { ring.send(ours.as_raw_fd(), Token::new(Op::Send, 0, 0), bytes, SendMode::Quiet) }?;
        ring.enter(false)?;
        let mut got = Vec::new();
        ring.reap(&mut got, usize::MAX);
        if got.iter().any(|completion| completion.token.op() == Op::Send) != completes {
            return Ok(false);
        }
    }
    Ok(true)
}

fn try_msg_ring(ring: &mut Ring) -> io::Result<bool> {
    let mut target = Ring::new(4)?;
    ring.message(target.as_raw_fd(), Token::new(Op::Mesh, 0, 0), Token::new(Op::MeshFailed, 0, 0))?;
    ring.enter(false)?;
    let arrived = completion(&mut target, Op::Mesh).is_ok();
    // A failure would be a completion in this ring.
    ring.enter(false)?;
    ring.reap(&mut Vec::new(), usize::MAX);
    Ok(arrived)
}

/// Cancels the operation of `done` if it goes on, and waits for its last completion.
fn cancel_multishot(ring: &mut Ring, fd: i32, done: &Completion) -> io::Result<()> {
    if done.more() {
        ring.cancel_all(fd, Token::NOTHING)?;
        while completion(ring, done.token.op())?.more() {}
    }
    Ok(())
}

/// Waits for the next completion of `op` and drops others.
fn completion(ring: &mut Ring, op: Op) -> io::Result<Completion> {
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut got = Vec::new();
    loop {
        let now = Instant::now();
        if !ring.has_completions() {
            if now >= deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            ring.arm_timer(now, deadline)?;
            ring.enter(true)?;
        }
        got.clear();
        ring.reap(&mut got, 1);
        match got.first() {
            Some(completion) if completion.token.op() == op => return Ok(*completion),
            Some(completion) if completion.token.op() == Op::Timer => ring.timer_fired(),
            _ => {}
        }
    }
}

fn stream_socket(family: AddressFamily) -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?)
}

fn missing(feature: &'static str) -> ProbeError {
    ProbeError::Missing { feature, kernel: kernel() }
}

fn test_error(feature: &'static str) -> impl Fn(io::Error) -> ProbeError {
    move |source| ProbeError::Trial { feature, source }
}

fn kernel() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_kernel_is_supported() {
        Features::probe().expect("this kernel is supported");
    }

    #[test]
    fn setup_errors_say_what_to_do() {
        let text = |errno| setup_error(io::Error::from_raw_os_error(errno)).to_string();
        assert!(text(libc::EPERM).contains("forbidden"), "{}", text(libc::EPERM));
        assert!(text(libc::ENOSYS).contains(KERNEL_MIN));
        assert!(text(libc::EINVAL).contains("DEFER_TASKRUN") && text(libc::EINVAL).contains(KERNEL_MIN));
        assert!(text(libc::ENOMEM).contains("prlimit --memlock"));
        assert!(text(libc::EMFILE).contains("io_uring_setup"));
    }
}
