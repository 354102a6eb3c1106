//! Requests of the relay for its sockets. The shard passes them to its driver.

use identity::ConnId;
use std::net::SocketAddr;

/// Number of an outgoing connection attempt.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Dial(pub u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Output {
    Send(ConnId),
    Close(ConnId),
    Connect { dial: Dial, address: SocketAddr },
}
