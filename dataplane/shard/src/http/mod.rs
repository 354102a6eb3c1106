//! Sessions over HTTP: long-poll, and server-sent events with requests upstream.
//!
//! A transport is a connection without a socket, in a slot of its shard; its session, queue and end are those
//! of any connection. Requests may arrive at any shard, which forwards them to the shard named by the
//! transport's id. The transport keeps messages for the client until the connection that carries them has
//! sent them, so a broken connection loses none.
//!
//! ```text
//! shard A                                          shard B
//! connection ─▶ connection (requests, answers) ─HttpAsk─▶ transport ─▶ login | session
//!                       ▲────────────────HttpTell──────┘ ▲── outbound queue ◀─┘
//! ```
//! Invariants: a connection handles one request at a time, and a transport has one response in flight; the
//! lowest slots belong to transports only; a transport's connection always counts as sending,
//! so that its queue is never handed to the driver.

pub(crate) mod connection;
pub(crate) mod staged;
pub(crate) mod transport;

use crate::conn::http_side::Ended;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use base::ids::ShardId;
use codec::http::{Kind, TransportId};
use connection::HttpConnection;
use identity::{ConnId, Slot};
use router::env::slots::{SlotPool, Slots};
use router::mesh::{Batch, Item, TransportAnswer, TransportRequest};
use transport::Transport;

/// The HTTP connections and transports of a shard.
#[derive(Debug, Default)]
pub(crate) struct Transports {
    slot_pool: SlotPool,
    /// Connections that receive requests.
    connections: Slots<HttpConnection>,
    open: Slots<Transport>,
}

pub(crate) struct Serving<'s, F> {
    state: &'s mut Transports,
    sessions: &'s mut Sessions<F>,
}

impl Transports {
    /// The operations of the transports on these sessions.
    pub const fn on<'s, F>(&'s mut self, sessions: &'s mut Sessions<F>) -> Serving<'s, F> {
        Serving { state: self, sessions }
    }

    /// Bytes buffered for an incomplete request.
    #[inline]
    pub fn buffered_bytes(&self, slot: Slot) -> usize {
        self.connections.get(slot).map_or(0, HttpConnection::buffered_bytes)
    }

    pub fn len(&self) -> usize {
        self.slot_pool.len()
    }
}

/// A connection of this node that has received a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Requester {
    pub shard: ShardId,
    pub conn: ConnId,
}

impl<F: Frontends> Serving<'_, F> {
    /// Sends a request to a transport of any shard.
    fn send_request(&mut self, from: Requester, to: (Kind, TransportId), ask: TransportRequest, body: &[u8]) {
        let (kind, id) = to;
        let shard = ShardId(id.shard);
        if shard == self.sessions.router.cx.env.me {
            return self.handle_request(from, to, ask, body);
        }
        let batch = self.sessions.router.cx.env.mesh(shard);
        let (id, body) = (batch.put(&id.to_bytes()), batch.put(body));
        let ConnId { slot, generation } = from.conn;
        batch.push(Item::TransportRequest { slot, generation, kind, ask, id, body });
    }

    /// Sends a transport's response to a connection of any shard.
    fn respond(&mut self, to: Requester, tell: TransportAnswer, bytes: &[u8]) {
        if to.shard == self.sessions.router.cx.env.me {
            return self.handle_response(to.conn, tell, bytes);
        }
        let batch = self.sessions.router.cx.env.mesh(to.shard);
        let bytes = batch.put(bytes);
        let ConnId { slot, generation } = to.conn;
        batch.push(Item::TransportAnswer { slot, generation, tell, bytes });
    }

    /// Handles a request or response from another shard.
    #[cold]
    pub(crate) fn mesh_http(&mut self, shard: ShardId, batch: &Batch, item: &Item) {
        match *item {
            Item::TransportRequest { slot, generation, kind, ask, id, body } => {
                let id = batch.bytes(id).first_chunk().expect("the sender wrote a complete id");
                let from = Requester { shard, conn: ConnId { slot, generation } };
                let to = (kind, TransportId::from_bytes(*id));
                self.handle_request(from, to, ask, batch.bytes(body));
            }
            Item::TransportAnswer { slot, generation, tell, bytes } => {
                self.handle_response(ConnId { slot, generation }, tell, batch.bytes(bytes));
            }
            _ => {}
        }
    }

    /// Cleans up after the end of an HTTP connection, a transport or a transport's session.
    #[cold]
    pub(crate) fn ended(&mut self, ended: &Ended) {
        if self.state.open.get(ended.id.slot).is_some() {
            self.transport_ended(ended);
        } else if !ended.keeps_slot {
            self.connection_ended(ended);
        }
    }
}
