//! The uplink socket: accepts data planes, reads messages into the driver's channel, writes queued frames.
//!
//! Reading stops while the driver's channel is full, so the data plane's socket fills and it keeps its claims
//! back. Writing is bounded by [`QUEUE_FRAMES_MAX`] and [`SEND_MAX`]: a data plane that does not read loses
//! its uplink, comes back and gets a full snapshot.

use crate::io::driver::Event;
use crate::io::packet::{Listener, Packets};
use crate::node::UplinkId;
use base::limits::LINK_FRAME_BYTES_MAX;
use model::uplink::{Decoder, Up};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tracing::{debug, warn};

/// A packet to send.
#[derive(Debug)]
pub struct Packet {
    pub bytes: Vec<u8>,
    pub fd: Option<OwnedFd>,
}

/// The driver's end of a connection. Dropping it flushes the queue and closes.
#[derive(Debug)]
pub struct Connection {
    pub packets: Arc<Packets>,
    pub queue: mpsc::Sender<Packet>,
    pub peer_pid: u32,
}

/// Accepts connections; returns only on an error of the listening socket.
pub async fn serve(listener: Listener, events: mpsc::Sender<Event>) -> io::Error {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    for number in 1.. {
        let slot = Arc::clone(&slots).acquire_owned().await.expect("the semaphore is never closed");
        let packets = match listener.accept().await {
            Ok(packets) => Arc::new(packets),
            Err(error) if is_passing(&error) => {
                warn!(%error, "could not accept an uplink");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
            Err(error) => return error,
        };
        let checked = check_peer(&packets).inspect_err(|error| warn!(%error, "refused an uplink"));
        let Ok(peer_pid) = checked else { continue };
        let uplink = UplinkId(number);
        let (queue, queued) = mpsc::channel(QUEUE_FRAMES_MAX);
        let connection = Connection { packets: Arc::clone(&packets), queue, peer_pid };
        if events.send(Event::Accepted(uplink, connection)).await.is_err() {
            break;
        }
        tokio::spawn(write(Arc::clone(&packets), queued));
        let events = events.clone();
        tokio::spawn(async move {
            let end = read(uplink, &packets, &events).await.err();
            let end = end.map_or_else(|| "closed by the peer".to_owned(), |error| error.to_string());
            debug!(uplink = uplink.0, end, "uplink ended");
            let _ = events.send(Event::Closed(uplink)).await;
            drop(slot);
        });
    }
    io::Error::other("the driver has ended")
}

/// Only processes of our own user may be the data plane.
fn check_peer(packets: &Packets) -> io::Result<u32> {
    let peer = packets.peer()?;
    let own = rustix::process::geteuid();
    if peer.uid != own {
        let error = format!("process {} runs as user {}, not {}", peer.pid, peer.uid, own);
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, error));
    }
    Ok(peer.pid.as_raw_nonzero().get().unsigned_abs())
}

async fn read(uplink: UplinkId, packets: &Packets, events: &mpsc::Sender<Event>) -> io::Result<()> {
    let mut buffer = vec![0; LINK_FRAME_BYTES_MAX];
    let (mut decoder, mut is_first, mut is_reset) = (Decoder::default(), true, false);
    loop {
        let received = packets.recv(&mut buffer);
        let received = match std::mem::take(&mut is_first) {
            true => timeout(HELLO_MAX, received).await.map_err(|_| io::Error::other("no hello in time"))?,
            false => received.await,
        };
        let event = match received {
            Ok(Some(packet)) => match Up::decode(packet).and_then(|frame| decoder.up(frame)) {
                Ok(Some(message)) => Event::Message(uplink, message),
                Ok(None) => continue,
                Err(error) => Event::Malformed(uplink, error.to_string()),
            },
            Ok(None) => return Ok(()),
            // The data plane ended without reading everything. What it had sent before can still be read.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset && !is_reset => {
                is_reset = true;
                continue;
            }
            Err(error) => return Err(error),
        };
        if events.send(event).await.is_err() {
            return Ok(());
        }
    }
}

async fn write(packets: Arc<Packets>, mut queued: mpsc::Receiver<Packet>) {
    while let Some(packet) = queued.recv().await {
        if !send(&packets, &packet.bytes, packet.fd.as_ref().map(|fd| fd.as_fd())).await {
            return;
        }
    }
    packets.shutdown();
}

/// False: the uplink is closed.
pub(super) async fn send(packets: &Packets, bytes: &[u8], fd: Option<BorrowedFd<'_>>) -> bool {
    match timeout(SEND_MAX, packets.send(bytes, fd)).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => debug!(%error, "could not send to the data plane"),
        Err(_) => warn!("the data plane does not read its uplink; closing it"),
    }
    packets.shutdown();
    false
}

/// Temporary errors of `accept`: the peer is gone, or resources ran out.
fn is_passing(error: &io::Error) -> bool {
    use libc::{ECONNABORTED, EINTR, EMFILE, ENFILE, ENOBUFS, ENOMEM};
    matches!(error.raw_os_error(), Some(ECONNABORTED | EINTR | EMFILE | ENFILE | ENOMEM | ENOBUFS))
}

/// Frames queued to one data plane; there are few, see `publish`.
const QUEUE_FRAMES_MAX: usize = 64;
/// Connections at one time, refused ones included.
const CONNECTIONS_MAX: usize = 8;
/// How long a connection may stay without its first frame.
const HELLO_MAX: Duration = Duration::from_secs(5);
/// How long the socket may stay full.
const SEND_MAX: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
