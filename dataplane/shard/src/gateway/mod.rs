//! The API gateway: HTTP requests as calls, publications and subscriptions.
//!
//! ```text
//! bytes ─▶ connection ─▶ routing ─▶ login ─▶ body ─▶ direct | actions ─▶ hosted session ─▶ dealer | broker
//!   ◀───── respond ◀──── replies | subscription ◀────────────┴─ parked: endpoints | forward
//! ```
//! Invariants: a connection handles one request at a time and has at most one session; a body is read only
//! after its login; a connection closes after a response unless its request was read to the end.

mod actions;
mod connection;
mod direct;
mod endpoints;
mod forward;
pub(crate) mod hosted;
mod incoming;
mod login;
mod outcome;
mod query;
mod replies;
mod respond;
mod routing;
mod subscription;
mod trace;

use crate::conn::conns::Conns;
use crate::conn::http_side::{Ended, Http};
use crate::conn::{Phase, handshake};
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use apispec::Table;
use connection::{Connection, Exchange};
use endpoints::Endpoints;
use forward::Forwards;
use identity::Slot;
use outcome::{Outcome, Token};
use router::env::slots::{SlotPool, Slots};
use std::sync::Arc;
use std::time::Duration;

/// The gateway's connections on one shard.
#[derive(Debug, Default)]
pub(crate) struct Gateway {
    connections: Slots<Connection>,
    session_slots: SlotPool,
    endpoints: Endpoints,
    forwards: Forwards,
    /// The routes of all API specifications.
    apis: Arc<Table>,
}

impl Gateway {
    pub fn set_apis(&mut self, clients: &mut Conns, apis: Arc<Table>) {
        clients.has_apis = !apis.is_empty();
        self.apis = apis;
    }

    /// Takes over a connection, whose next request begins with `bytes`.
    pub fn begin(&mut self, sessions: &mut Sessions<impl Frontends>, slot: Slot, bytes: &[u8]) {
        let clients = &mut sessions.router.cx.clients;
        if clients.at(slot).phase.is_login() {
            clients.uncount_login(slot);
        }
        let conn = clients.at(slot);
        (conn.phase, conn.http) = (Phase::Http, Some(Http::Gateway));
        self.connections.insert(slot, Connection::holding(bytes));
        self.go_on(sessions, slot);
    }

    /// Handles received bytes. If they begin a request for a WAMP transport, the connection is like a new one
    /// again, and the bytes to open it with are returned.
    pub fn receive(
        &mut self,
        sessions: &mut Sessions<impl Frontends>,
        slot: Slot,
        bytes: &[u8],
    ) -> Option<Vec<u8>> {
        let unread = self.exchange(sessions, slot)?.receive(bytes)?;
        self.remove(sessions, slot);
        let cx = &mut sessions.router.cx;
        handshake::reopen(&mut cx.clients, &mut cx.env, slot);
        Some(unread)
    }

    /// Continues because output was sent, or because the connection's session has a reply.
    pub fn go_on(&mut self, sessions: &mut Sessions<impl Frontends>, slot: Slot) {
        if let Some(mut exchange) = self.exchange(sessions, slot) {
            exchange.go_on();
        }
    }

    /// Answers a parked request, unless it has ended.
    pub fn finish(&mut self, sessions: &mut Sessions<impl Frontends>, token: Token, outcome: Outcome) {
        if let Some(mut exchange) = self.exchange(sessions, token.slot) {
            exchange.finish(token, outcome);
            exchange.go_on();
        }
    }

    /// Handles the timer of a connection.
    pub fn check(&mut self, sessions: &mut Sessions<impl Frontends>, slot: Slot) {
        if let Some(mut exchange) = self.exchange(sessions, slot) {
            exchange.check();
        }
    }

    /// Closes a connection after its current request; `wait` is the time left.
    pub fn drain(&mut self, sessions: &mut Sessions<impl Frontends>, slot: Slot, wait: Duration) {
        if let Some(mut exchange) = self.exchange(sessions, slot) {
            exchange.drain(wait);
        }
    }

    /// Refuses an incomplete request because memory is short.
    pub fn refuse_request(&mut self, sessions: &mut Sessions<impl Frontends>, slot: Slot) {
        if let Some(mut exchange) = self.exchange(sessions, slot) {
            exchange.give_up(codec::http::Problem::Unavailable.into());
        }
    }

    /// Cleans up after the end of a connection or of its session.
    #[cold]
    pub fn ended(&mut self, sessions: &mut Sessions<impl Frontends>, ended: &Ended) {
        let slots = sessions.router.cx.clients.config.hosted_slots();
        if !slots.contains(&ended.id.slot.0) {
            self.remove(sessions, ended.id.slot);
        } else if !ended.keeps_slot {
            self.session_slots.give_back(Slot(ended.id.slot.0 - slots.start));
        }
    }

    /// Bytes buffered for requests that have not been handled yet.
    #[inline]
    pub fn buffered_bytes(&self, slot: Slot) -> usize {
        self.connections.get(slot).map_or(0, Connection::buffered_bytes)
    }

    /// Table sizes for the leak check.
    pub fn remains(&self) -> [(&'static str, usize); 2] {
        [("gateway connections", self.len()), ("gateway sessions", self.session_slots.len())]
    }

    pub const fn len(&self) -> usize {
        self.connections.len()
    }

    fn remove(&mut self, sessions: &mut Sessions<impl Frontends>, slot: Slot) {
        if let Some(mut exchange) = self.exchange(sessions, slot) {
            exchange.abandon();
        }
        self.connections.remove(slot);
    }

    fn exchange<'g, F>(&'g mut self, sessions: &'g mut Sessions<F>, slot: Slot) -> Option<Exchange<'g, F>> {
        let Self { connections, session_slots, endpoints, forwards, apis } = self;
        let state = connections.get_mut(slot)?;
        Some(Exchange { slot, state, sessions, session_slots, endpoints, forwards, apis })
    }
}
