//! Requests from a shard to its driver.

use identity::ConnId;
use router::relay::output::{self as relay, Dial};
use std::net::SocketAddr;

/// Result of `receive`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    Continue,
    /// Stop reading this connection until [`Output::ResumeReads`].
    Pause,
}

/// A request to the driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Output {
    /// Call [`crate::Shard::take_send`] and send all of it (`MSG_WAITALL`). Not repeated before
    /// `sent`.
    Send(ConnId),
    /// Shut down writing. Go on reading, which the shard ignores, until the peer closes or `Close` follows.
    ShutdownWrite(ConnId),
    /// Close the socket; the shard has forgotten the connection. Pending operations are cancelled, and a
    /// `SendBuf` still in the kernel is dropped on completion.
    Close(ConnId),
    /// Close the socket as for `Close`, but keep the slot for a session. `Close` follows when it is free.
    Park(ConnId),
    /// Read the connection again after [`Flow::Pause`].
    ResumeReads(ConnId),
    /// Call [`crate::Shard::examined`] with the kernel's state of the connection.
    Examine(ConnId),
    /// Offer the kernel the key of [`crate::Shard::take_tls_key`]. If it accepts, call
    /// [`crate::Shard::tls_offloaded`] before anything else. A driver may ignore this.
    OffloadTls(ConnId),
    /// Connect by TCP, then call [`crate::Shard::connected`] or [`crate::Shard::dial_failed`]
    /// within a few seconds.
    Connect { dial: Dial, address: SocketAddr },
}

impl From<relay::Output> for Output {
    fn from(output: relay::Output) -> Self {
        match output {
            relay::Output::Send(conn) => Self::Send(conn),
            relay::Output::Close(conn) => Self::Close(conn),
            relay::Output::Connect { dial, address } => Self::Connect { dial, address },
        }
    }
}
