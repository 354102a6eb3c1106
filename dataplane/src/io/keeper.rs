//! Leaves the listening sockets with the process that starts the next data plane. Clients that connect in
//! between then wait in the kernel's queue, and are not refused.
//!
//! systemd keeps them in its descriptor store (sd_notify(3), `FDSTORE=1`). `signalbox run` gives the data
//! plane a packet socket as its standard input, and queues there what the one before has sent.

use base::ids::SHARDS_MAX;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketType, sockopt,
};
use sd_notify::NotifyState;
use std::io::{self, IoSlice, IoSliceMut, Stdin};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd};
use std::time::Duration;

/// The name of the sockets in systemd's store.
const NAME: NotifyState<'static> = NotifyState::FdName("listener");
/// A socket that does not listen yet reports a hang-up, for which systemd would drop it.
const NO_POLLING: NotifyState<'static> = NotifyState::Custom("FDPOLL=0");

#[derive(Debug)]
pub enum Keeper {
    Parent(Stdin),
    /// Without one, the messages go nowhere.
    ServiceManager,
}

impl Keeper {
    /// Also takes the sockets of the data plane before this one. They are no longer kept, so a start that
    /// fails leaves no client waiting. Call it once.
    pub fn find() -> (Self, Vec<OwnedFd>) {
        let stdin = io::stdin();
        if sockopt::socket_type(&stdin) == Ok(SocketType::SEQPACKET) {
            let sockets = std::iter::from_fn(|| receive(&stdin)).flatten().collect();
            return (Self::Parent(stdin), sockets);
        }
        let passed = sd_notify::listen_fds().into_iter().flatten();
        // If this fails, so does `keep`, which is reported.
        let _ = sd_notify::notify(&[NotifyState::FdStoreRemove, NAME]);
        // SAFETY: the service manager has passed these descriptors to this process, and only this takes them.
        (Self::ServiceManager, passed.map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }).collect())
    }

    /// Call it once the start has succeeded.
    pub fn keep(self, sockets: Vec<OwnedFd>) -> io::Result<()> {
        let sockets = Vec::from_iter(sockets.iter().map(AsFd::as_fd));
        let mut parts = sockets.chunks(SHARDS_MAX);
        match self {
            Self::Parent(parent) => parts.try_for_each(|part| send(&parent, part)),
            Self::ServiceManager => {
                let store = [NotifyState::FdStore, NAME, NO_POLLING];
                parts.try_for_each(|part| sd_notify::notify_with_fds(&store, part))
            }
        }
    }
}

/// Tells the service manager that no data plane follows, and how long this one may take to end. A parent
/// knows both by itself.
pub fn announce_stop(within: Duration) -> io::Result<()> {
    // The field of the crate ends at 71 minutes.
    let extension = format!("EXTEND_TIMEOUT_USEC={}", within.as_micros());
    sd_notify::notify(&[NotifyState::FdStoreRemove, NAME, NotifyState::Custom(&extension)])
}

fn receive(parent: &Stdin) -> Option<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SHARDS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    let packet = rustix::net::recvmsg(parent, &mut [IoSliceMut::new(&mut [0])], &mut control, flags).ok()?;
    let rights = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(rights) => Some(rights),
        _ => None,
    });
    (packet.bytes > 0).then(|| rights.flatten().collect())
}

fn send(parent: &Stdin, sockets: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SHARDS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    assert!(control.push(SendAncillaryMessage::ScmRights(sockets)), "the space holds a part");
    rustix::net::sendmsg(
        parent,
        &[IoSlice::new(&[0])],
        &mut control,
        SendFlags::DONTWAIT | SendFlags::NOSIGNAL,
    )?;
    Ok(())
}
