//! An HTTP transport: a session's connection without a socket.

use crate::conn::http_side::{Ended, Http};
use crate::conn::{Conn, Phase};
use crate::http::staged::{Form, Staged};
use crate::http::{Requester, Serving};
use crate::output::Flow;
use crate::service::frontends::Frontends;
use crate::service::{Sessions, observing};
use crate::wamp::messages;
use base::limits::LOGIN_MESSAGE_BYTES_MAX;
use codec::http::{Content, Kind, Opening, Problem, TransportId, answer};
use codec::transport::{Framing, batch};
use identity::Slot;
use model::config::Http as Settings;
use model::metrics::Counter;
use router::env::timers::{Tick, ticks};
use router::mesh::{TransportAnswer, TransportRequest};
use std::time::Duration;

/// How long a transport is kept after its session has ended, for a client that still fetches messages.
const FLUSH_TIME: Duration = Duration::from_secs(3);

/// Close code of a transport that was never closed explicitly.
const EXPIRED: u16 = 0;
/// Close codes (RFC 6455, 7.4.1) of an intended end.
const INTENDED: [u16; 2] = [1000, 1001];

#[derive(Debug)]
pub(crate) struct Transport {
    kind: Kind,
    secret: [u8; TransportId::SECRET_BYTES],
    /// Framing of the request and response bodies.
    framing: Framing,
    staged: Staged,
    /// The request whose response is in flight.
    serving: Option<Requester>,
    /// The request that gets the next messages.
    waiting: Option<Requester>,
    /// When the waiting poll times out; `None` for streams.
    poll_until: Option<Tick>,
    /// A request that is accepted only once there is room for further messages.
    held: Option<Requester>,
    /// A session has been established.
    joined: bool,
}

impl Transport {
    fn form(&self) -> Form {
        match (self.kind, self.framing) {
            (Kind::Events, _) => Form::Events,
            (Kind::LongPoll, framing) if framing.is_batched() => Form::Batch(framing),
            (Kind::LongPoll, _) => Form::Single,
        }
    }
}

impl<F: Frontends> Serving<'_, F> {
    /// Opens a transport for the client connected in `slot`.
    pub(crate) fn open_transport(&mut self, slot: Slot, kind: Kind, opening: Opening) -> Option<TransportId> {
        let cx = &mut self.sessions.router.cx;
        let conn = cx.clients.at(slot);
        let (listener, origin) = (conn.listener, conn.origin);
        if cx.env.draining || cx.clients.has_no_room(&cx.env, usize::from(listener)).is_some() {
            cx.env.metrics.count(Counter::ConnectionsRefused);
            return None;
        }
        let Some(id) = self.state.slot_pool.take(cx.clients.config.transport_slots()) else {
            cx.env.metrics.count(Counter::LimitReached);
            return None;
        };
        if !cx.clients.admit_address(&mut cx.env, id.slot, origin) {
            self.state.slot_pool.give_back(id.slot);
            return None;
        }
        let http = cx.clients.config.http.as_mut().expect("transports exist only if HTTP is configured");
        let secret = *http.entropy.draw().first_chunk().expect("the entropy source returns 32 bytes");
        let serializer = opening.subprotocol.serializer;
        let role = Http::Transport { kind, violated: false, close_code: EXPIRED };
        let conn = Conn::new(id, listener, origin, cx.env.tick).without_socket(serializer, role);
        let transport = Transport {
            kind,
            secret,
            framing: opening.subprotocol.framing(),
            staged: Staged::default(),
            serving: None,
            waiting: None,
            poll_until: None,
            held: None,
            joined: false,
        };
        self.state.open.insert(id.slot, transport);
        cx.clients.insert(&cx.env, conn);
        cx.env.metrics.count(Counter::HttpTransportsOpened);
        Some(TransportId { shard: cx.env.me.0, slot: id.slot.0, secret })
    }

    /// Whether this shard has a transport with this id.
    pub(crate) fn has_transport(&self, kind: Kind, id: TransportId) -> bool {
        let slot = Slot(id.slot);
        let transport = self.state.open.get(slot);
        let conn = self.sessions.router.cx.clients.find(slot);
        transport.is_some_and(|transport| transport.secret == id.secret && transport.kind == kind)
            && conn.is_some_and(|conn| !conn.is_gone())
    }

    /// Handles a request for a transport of this shard, or refuses it if there is none.
    pub(crate) fn handle_request(
        &mut self,
        from: Requester,
        (kind, id): (Kind, TransportId),
        ask: TransportRequest,
        body: &[u8],
    ) {
        if !self.has_transport(kind, id) {
            if !matches!(ask, TransportRequest::Taken | TransportRequest::Gone) {
                self.respond(from, TransportAnswer::Refused(Problem::Transport), &[]);
            }
            return;
        }
        let slot = Slot(id.slot);
        let conn = self.sessions.router.cx.clients.at(slot);
        conn.last_heard = self.sessions.router.cx.env.tick;
        match ask {
            TransportRequest::Send(content) => self.handle_send(from, slot, content, body),
            TransportRequest::Receive => self.handle_receive(from, slot),
            TransportRequest::Close => {
                conn.note_close(1000);
                let polls = self.state.open.get_mut(slot).filter(|_| kind == Kind::LongPoll);
                let waiting = polls.and_then(|transport| transport.waiting.take());
                self.respond(from, TransportAnswer::Accepted, &[]);
                // The client closed the transport itself, so its poll ends without an error.
                if let Some(waiting) = waiting {
                    self.respond(waiting, TransportAnswer::Empty, &[]);
                }
                self.sessions.forget(slot);
            }
            TransportRequest::Taken => self.messages_sent(from, slot),
            TransportRequest::Gone => self.request_ended(from, slot),
        }
    }

    fn handle_send(&mut self, from: Requester, slot: Slot, content: Content, body: &[u8]) {
        let cx = &mut self.sessions.router.cx;
        let listener_max = cx.clients.listener(slot).message_max as usize;
        let conn = cx.clients.at(slot);
        let id = conn.id;
        let bytes_max = match conn.phase {
            Phase::Open | Phase::Leaving => listener_max,
            _ => LOGIN_MESSAGE_BYTES_MAX,
        };
        let problem = match () {
            () if !content.suits(conn.serializer) => Some(Problem::MediaType),
            () if body.len() > bytes_max => Some(Problem::TooLarge),
            // Some clients send the next message without waiting for the response.
            () if conn.paused => Some(Problem::Unavailable),
            () => None,
        };
        if let Some(problem) = problem {
            return self.respond(from, TransportAnswer::Refused(problem), &[]);
        }
        let sender = cx.env.feeder_of(id);
        let feeder = std::mem::replace(&mut cx.env.feeder, sender);
        self.take_messages(slot, body);
        self.sessions.router.cx.env.feeder = feeder;
        let Some(conn) = self.sessions.router.cx.clients.get(id) else { return };
        let (is_open, has_violated) = (conn.phase == Phase::Open, conn.has_violated());
        let Some(transport) = self.state.open.get_mut(slot) else { return };
        transport.joined |= is_open;
        if has_violated {
            return self.respond(from, TransportAnswer::Refused(Problem::Violation), &[]);
        }
        if self.sessions.pushback.flow(&mut self.sessions.router.cx, id, false) == Flow::Continue {
            self.respond(from, TransportAnswer::Accepted, &[]);
        } else if let Some(transport) = self.state.open.get_mut(slot) {
            transport.held = Some(from);
        }
    }

    /// Handles the message or batch in a request body. Stops when the session no longer accepts input.
    fn take_messages(&mut self, slot: Slot, body: &[u8]) {
        let conn = self.sessions.conn(slot);
        let (id, serializer) = (conn.id, conn.serializer);
        let Some(transport) = self.state.open.get_mut(slot) else { return };
        if transport.framing.is_batched() {
            transport.framing = batch::dialect(serializer, body);
        }
        for message in batch::split(transport.framing, serializer, body) {
            if !self.sessions.router.cx.clients.is_read(id) {
                return;
            }
            match message {
                Ok(message) => messages::handle_message(self.sessions, slot, message),
                Err(error) => return self.sessions.bad_frame(slot, &error),
            }
        }
    }

    /// Accepts the request that was held back, now that there is room.
    pub(crate) fn resume(&mut self, slot: Slot) {
        if let Some(held) = self.state.open.get_mut(slot).and_then(|transport| transport.held.take()) {
            self.respond(held, TransportAnswer::Accepted, &[]);
        }
    }

    fn handle_receive(&mut self, from: Requester, slot: Slot) {
        let until = self.sessions.router.cx.env.tick + ticks(settings(self.sessions).poll_timeout);
        let Some(transport) = self.state.open.get_mut(slot) else { return };
        if transport.kind == Kind::LongPoll {
            if transport.waiting.is_some() {
                return self.respond(from, TransportAnswer::Refused(Problem::Busy), &[]);
            }
            (transport.waiting, transport.poll_until) = (Some(from), Some(until));
            if until < self.sessions.conn(slot).scheduled {
                self.sessions.router.cx.clients.schedule(slot, until);
            }
        } else {
            if let Some(before) = transport.waiting.replace(from) {
                // After a network change, browsers open a new stream long before the old connection is known
                // dead. Messages in flight on the old stream are sent again.
                transport.serving = None;
                self.respond(before, TransportAnswer::End, &[]);
            }
            self.respond(from, TransportAnswer::Begin, &[]);
        }
        self.ready(slot);
    }

    /// Removes messages that were sent and continues with the next ones.
    fn messages_sent(&mut self, from: Requester, slot: Slot) {
        let transport = self.state.open.get_mut(slot);
        let Some(transport) = transport.filter(|transport| transport.serving == Some(from)) else { return };
        transport.serving = None;
        let bytes = transport.staged.commit();
        let cx = &mut self.sessions.router.cx;
        if transport.staged.is_empty() {
            transport.staged.recycle(&mut cx.env.pool);
        }
        cx.clients.release_sent(slot, bytes);
        self.sessions.relieve(slot);
        self.ready(slot);
    }

    /// Handles the end of a connection that had a request for this transport.
    fn request_ended(&mut self, from: Requester, slot: Slot) {
        let Some(transport) = self.state.open.get_mut(slot) else { return };
        // The messages of a broken response are still staged, and are sent again with another one.
        for request in [&mut transport.serving, &mut transport.waiting, &mut transport.held] {
            *request = request.filter(|request| *request != from);
        }
        if transport.waiting.is_none() {
            transport.poll_until = None;
        }
        self.ready(slot);
    }

    /// Sends queued messages if a request waits for them, or closes a transport with nothing left to send.
    pub(crate) fn ready(&mut self, slot: Slot) {
        let cx = &mut self.sessions.router.cx;
        let Some(conn) = cx.clients.find(slot) else { return };
        let (serializer, phase, queued) = (conn.serializer, conn.phase, conn.out.bytes());
        let Some(transport) = self.state.open.get_mut(slot) else { return };
        if transport.serving.is_some() {
            return;
        }
        if transport.staged.is_empty() && queued > 0 && transport.waiting.is_some() {
            if self.sessions.meta.is_observing() {
                observing::output(self.sessions, slot, None);
            }
            let cx = &mut self.sessions.router.cx;
            transport.staged = Staged::new(cx.clients.stage_queue(&mut cx.env, slot));
        }
        let cx = &mut self.sessions.router.cx;
        if transport.staged.is_empty() {
            // A polling client gets time to close the transport itself; others see the end of the stream.
            let lingers = transport.kind == Kind::LongPoll && !cx.env.draining;
            if phase == Phase::Flushing && queued == 0 && !lingers {
                self.sessions.forget(slot);
            }
            return;
        }
        let Some(to) = transport.waiting else { return };
        let mut bytes = Vec::new();
        transport.staged.take(transport.form(), serializer, &mut bytes);
        transport.serving = Some(to);
        let tell = match transport.kind {
            Kind::Events => TransportAnswer::Events,
            Kind::LongPoll => {
                transport.waiting = None;
                transport.poll_until = None;
                TransportAnswer::Messages(serializer)
            }
        };
        cx.env.metrics.add(Counter::BytesSent, bytes.len() as u64);
        self.respond(to, tell, &bytes);
    }

    pub(crate) fn check_transport(&mut self, slot: Slot) {
        let tick = self.sessions.router.cx.env.tick;
        let Some(transport) = self.state.open.get_mut(slot) else { return };
        if transport.poll_until.is_some_and(|until| until <= tick) {
            transport.poll_until = None;
            if let Some(to) = transport.waiting.take() {
                self.respond(to, TransportAnswer::Empty, &[]);
            }
            self.sessions.conn(slot).last_heard = tick;
        }
        if self.sessions.conn(slot).deadline <= tick && !self.handle_deadline(slot) {
            return;
        }
        let deadline = self.sessions.conn(slot).deadline;
        let until = self.state.open.get(slot).and_then(|transport| transport.poll_until);
        self.sessions.router.cx.clients.schedule(slot, until.map_or(deadline, |until| until.min(deadline)));
    }

    /// Handles the deadline of a transport. Returns false if the transport was removed.
    fn handle_deadline(&mut self, slot: Slot) -> bool {
        let Some(transport) = self.state.open.get(slot) else { return false };
        let idle = ticks(settings(self.sessions).idle_timeout);
        let cx = &mut self.sessions.router.cx;
        let (tick, conn) = (cx.env.tick, cx.clients.at(slot));
        let is_left = !conn.out.is_empty() || !transport.staged.is_empty();
        let next = match conn.phase {
            Phase::Open if transport.waiting.or(transport.serving).is_some() => tick + idle,
            Phase::Open => conn.last_heard + idle,
            // Kept as long as the client fetches the rest of the messages.
            Phase::Flushing if is_left => conn.last_heard + ticks(FLUSH_TIME),
            Phase::Leaving => {
                self.sessions.hang_up(slot, 1000);
                return true;
            }
            _ => tick,
        };
        if next > tick {
            conn.deadline = next;
            return true;
        }
        match conn.phase {
            Phase::Login if transport.joined => conn.note_close(1000),
            Phase::Login => cx.env.metrics.count(Counter::LoginTimeouts),
            Phase::Open => cx.env.metrics.count(Counter::HttpTransportsExpired),
            _ => {}
        }
        self.sessions.forget(slot);
        false
    }

    /// Answers the requests that wait for a transport that has ended, and frees its slot unless it is kept.
    pub(crate) fn transport_ended(&mut self, ended: &Ended) {
        let slot = ended.id.slot;
        let Some(transport) = self.state.open.get_mut(slot) else { return };
        let (kind, held, waiting) = (transport.kind, transport.held.take(), transport.waiting.take());
        if !ended.keeps_slot {
            transport.staged.recycle(&mut self.sessions.router.cx.env.pool);
            self.state.open.remove(slot);
            self.state.slot_pool.give_back(slot);
        }
        if let Some(to) = held {
            self.respond(to, TransportAnswer::Accepted, &[]);
        }
        match (waiting, kind) {
            (None, _) => {}
            (Some(to), Kind::LongPoll) => self.respond(to, TransportAnswer::Refused(Problem::Transport), &[]),
            (Some(to), Kind::Events) => {
                let (name, text) = last_event(ended.close_code);
                let mut event = Vec::new();
                answer::event(name, text.as_bytes(), &mut event);
                self.respond(to, TransportAnswer::End, &event);
            }
        }
    }
}

/// Name and data of the last event in a stream.
fn last_event(close_code: u16) -> (&'static str, String) {
    match close_code {
        code if INTENDED.contains(&code) => {
            ("session_terminated", r#"{"message":"the session has ended"}"#.into())
        }
        EXPIRED => ("transport_error", r#"{"message":"no session began in time"}"#.into()),
        code => {
            let text = format!(r#"{{"message":"the router closed the transport","code":{code}}}"#);
            ("transport_error", text)
        }
    }
}

fn settings<F>(sessions: &Sessions<F>) -> &Settings {
    let http = sessions.router.cx.clients.config.http.as_ref();
    &http.expect("transports exist only if HTTP is configured").settings
}
