//! Opens connections for the machine.

use super::Turn;
use crate::io::conns::token;
use crate::io::listen::tcp_socket;
use crate::io::ring::Completion;
use crate::io::token::Op;
use identity::ConnId;
use rustix::net::SocketAddrAny;
use shard::{Dial, Machine};
use std::io;
use std::net::SocketAddr;

/// A connection that the kernel is opening.
pub(super) struct Dialing {
    dial: Dial,
    conn: ConnId,
    /// The kernel reads it when it takes the entry.
    _address: Box<SocketAddrAny>,
}

impl<M: Machine> Turn<M> {
    pub(super) fn connect(&mut self, dial: Dial, address: SocketAddr) -> io::Result<()> {
        let fd = match tcp_socket(address) {
            Ok(fd) => fd,
            Err(error) => {
                // Out of descriptors: handled like a failed connect.
                self.machine.dial_failed(self.now, dial, &error);
                return Ok(());
            }
        };
        let id = self.conns.insert(fd);
        let address = Box::new(SocketAddrAny::from(address));
        let (at, len) = (address.as_ptr().cast(), address.addr_len());
        self.dials.push(Dialing { dial, conn: id, _address: address });
        let conn = self.conns.get(id).expect("just inserted");
        conn.ops += 1;
        let fd = conn.fd();
        // SAFETY: `at` points into a box that `dials` keeps until the operation completes.
        unsafe { self.ring.connect(fd, token(Op::Connect, id), at, len) }
    }

    pub(super) fn on_connected(&mut self, completion: &Completion) -> io::Result<()> {
        let (id, conn) = self.conns.of(completion.token);
        conn.ops -= 1;
        let at = self.dials.iter().position(|dialing| dialing.conn == id).expect("a connect is in progress");
        let dial = self.dials.swap_remove(at).dial;
        if completion.result < 0 {
            let error = io::Error::from_raw_os_error(-completion.result);
            self.machine.dial_failed(self.now, dial, &error);
        } else if self.machine.connected(self.now, dial, id) {
            return self.arm_reads(id);
        }
        let fd = self.conns.remove(id);
        self.ring.close(fd)
    }
}
