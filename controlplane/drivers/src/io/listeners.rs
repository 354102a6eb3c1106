//! Carries the listening sockets from one data plane to the next, so that clients are not refused in between.
//!
//! A data plane gets one end of a packet socket as its standard input. It finds its predecessor's sockets
//! there, and sends its own. They stay open while their packets are queued at our end.

use base::ids::SHARDS_MAX;
use rustix::cmsg_space;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use tracing::warn;

#[derive(Default, Debug)]
pub struct Listeners(Option<OwnedFd>);

impl Listeners {
    /// The standard input of the next data plane.
    pub fn pass_on(&mut self) -> io::Result<OwnedFd> {
        let (own, other) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        if let Some(old) = self.0.take()
            && let Err(error) = forward(&old, &own)
        {
            warn!(%error, "cannot pass the listening sockets on; clients are refused for a moment");
        }
        self.0 = Some(own);
        Ok(other)
    }

    /// The sockets close when the data plane closes them.
    pub fn release(&mut self) {
        self.0 = None;
    }
}

fn forward(from: &OwnedFd, to: &OwnedFd) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(SHARDS_MAX))];
    loop {
        let (mut control, mut sockets) = (RecvAncillaryBuffer::new(&mut space), Vec::new());
        let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
        // A data plane that has ended before it read its input leaves an error here, and no sockets.
        if !recvmsg(from, &mut [IoSliceMut::new(&mut [0])], &mut control, flags).is_ok_and(|it| it.bytes > 0)
        {
            return Ok(());
        }
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(rights) = message {
                sockets.extend(rights);
            }
        }
        drop(control);
        let sockets = Vec::from_iter(sockets.iter().map(AsFd::as_fd));
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(control.push(SendAncillaryMessage::ScmRights(&sockets)), "they came in this space");
        sendmsg(to, &[IoSlice::new(&[0])], &mut control, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?;
    }
}
