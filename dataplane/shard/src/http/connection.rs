//! A connection that receives HTTP requests and answers them one at a time.

use crate::conn::http_side::{Ended, Http, is_for_gateway};
use crate::conn::{Phase, forwarded};
use crate::http::{Requester, Serving, Transports};
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use base::ids::{ShardId, ShardSet};
use codec::http::answer::{self, Manner};
use codec::http::{
    self, Action, Content, Head, Kind, Length, Method, OPEN_BYTES_MAX, Problem, Reader, Target, TransportId,
    media_type,
};
use codec::transport::Credentials;
use codec::wamp::Serializer;
use identity::{ConnId, Slot};
use model::config::Http as Settings;
use model::metrics::Counter;
use router::env::timers::ticks;
use router::mesh::{TransportAnswer, TransportRequest};
use std::time::Duration;

/// Bytes buffered behind the current request; clients that send more are disconnected.
const HELD_BYTES_MAX: usize = 64 << 10;
/// Longest body accepted for requests that need none.
const EMPTY_BODY_BYTES_MAX: usize = 1 << 10;
/// How long after the poll timeout a connection still waits for a transport.
const RESPONSE_TIME: Duration = Duration::from_secs(30);
/// How long an idle connection is kept while the node drains: the client may return to receive the end of its
/// session and could not connect again.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// State of a connection that receives HTTP requests.
#[derive(Debug)]
pub(crate) struct HttpConnection {
    reader: Reader,
    /// Bytes received after the current request.
    held: Vec<u8>,
    step: Step,
    /// How to answer the current request.
    manner: Manner,
    /// The transport that has not yet answered, or whose messages are being sent.
    asked: Option<(Kind, TransportId)>,
    /// The connection is sending messages of that transport.
    carrying: bool,
    /// Those of the current request, if it opens a transport.
    credentials: Option<Box<Credentials>>,
    /// That request is of a page that is no client of this machine.
    is_foreign_page: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// Expects or is receiving the head of a request.
    Head,
    Body(Target, Content),
    /// Waits for a transport's response.
    Asked,
    /// Sends a stream of events.
    Stream,
    /// Sends the complete response before reading on.
    Answered,
    /// The held bytes begin with a request for the gateway.
    Misdirected,
}

impl Default for HttpConnection {
    fn default() -> Self {
        Self {
            reader: Reader::default(),
            held: Vec::new(),
            step: Step::Head,
            manner: Manner::CLOSING,
            asked: None,
            carrying: false,
            credentials: None,
            is_foreign_page: false,
        }
    }
}

impl HttpConnection {
    pub fn buffered_bytes(&self) -> usize {
        self.reader.buffered_bytes() + self.held.capacity()
    }

    /// Whether input is parsed now rather than held.
    const fn is_reading(&self) -> bool {
        matches!(self.step, Step::Head | Step::Body(..))
    }
}

impl Transports {
    fn connection(&mut self, slot: Slot) -> &mut HttpConnection {
        self.connections.get_mut(slot).expect("an HTTP connection has a connection")
    }

    /// Gives up a connection whose next request is for the gateway, and returns its unread bytes.
    pub(crate) fn take_misdirected(&mut self, slot: Slot) -> Option<Vec<u8>> {
        self.connections.get(slot).filter(|connection| connection.step == Step::Misdirected)?;
        self.connections.remove(slot).map(|connection| connection.held)
    }
}

impl<F: Frontends> Serving<'_, F> {
    /// Treats a new connection as HTTP. It keeps its deadline for the first request.
    pub(crate) fn begin_http(&mut self, slot: Slot) {
        let cx = &mut self.sessions.router.cx;
        cx.clients.uncount_login(slot);
        let conn = cx.clients.at(slot);
        conn.phase = Phase::Http;
        conn.http = Some(Http::Requests { feeds: true });
        self.state.connections.insert(slot, HttpConnection::default());
    }

    #[cold]
    pub(crate) fn http(&mut self, slot: Slot, mut bytes: &[u8]) {
        let id = self.sessions.conn(slot).id;
        while self.sessions.router.cx.clients.is_read(id) {
            if !self.state.connection(slot).is_reading() {
                return self.hold(slot, bytes);
            }
            match self.next_request(slot, &mut bytes) {
                Ok(true) => {}
                Ok(false) => return,
                Err(problem) => return self.refuse_with(slot, problem, false),
            }
        }
    }

    fn hold(&mut self, slot: Slot, bytes: &[u8]) {
        let connection = self.state.connection(slot);
        let cx = &mut self.sessions.router.cx;
        if connection.held.len() + bytes.len() > HELD_BYTES_MAX {
            cx.env.metrics.count(Counter::LimitReached);
            return cx.clients.close(&mut cx.env, slot, 1008);
        }
        connection.held.extend_from_slice(bytes);
    }

    /// Reads the next part of a request. Returns false if more bytes are needed.
    fn next_request(&mut self, slot: Slot, bytes: &mut &[u8]) -> Result<bool, Problem> {
        let connection = self.state.connection(slot);
        if let Step::Body(target, content) = connection.step {
            let Some(body) = connection.reader.body(bytes)? else { return Ok(false) };
            self.serve_request(slot, target, content, &body);
            return Ok(true);
        }
        let (cx, was_idle) = (&mut self.sessions.router.cx, connection.reader.is_idle());
        let head = connection.reader.head_in_place(bytes, cx.env.config.limits.http_head_max as usize)?;
        if was_idle && (head.is_some() || !connection.reader.is_idle()) {
            cx.clients.set_deadline(&cx.env, slot, cx.clients.config.timeouts.login);
        }
        let Some(head) = head else { return Ok(false) };
        if is_for_gateway(&cx.clients, cx.clients.listener(slot), &head) {
            connection.held = [&head[..], std::mem::take(bytes)].concat();
            connection.step = Step::Misdirected;
            return Ok(false);
        }
        forwarded::follow_proxy(&mut cx.clients, slot, &head);
        self.take_head(slot, &Head::parse(&head)?)?;

        Ok(true)
    }

    /// Handles a well-formed request head. Errors are answered before the connection is closed.
    fn take_head(&mut self, slot: Slot, head: &Head) -> Result<(), Problem> {
        let cx = &mut self.sessions.router.cx;
        let listener = cx.clients.listener(slot);
        let origin = head.origin.as_ref().map(|origin| origin.as_bytes());
        let admits = origin.is_none_or(|origin| listener.admits(origin));
        let names = origin.is_some_and(|origin| listener.names(origin));
        let is_foreign_page =
            head.host.as_ref().is_some_and(|host| listener.is_foreign_page(head.origin.as_deref(), host));
        let message_max = listener.message_max as usize;
        let mut manner = Manner::of(head, admits, names);
        manner.keep_alive &= !cx.env.draining;
        self.state.connection(slot).manner = manner;
        if let Some(origin) = head.origin.as_ref().filter(|_| !admits) {
            cx.clients.refused_origin(&cx.env, slot, origin);
        }
        let is_preflight = admits && head.method == Method::Options && head.length.is_none();
        if let Some(target) = head.target.filter(|_| is_preflight) {
            let (manner, mut out) = (&self.state.connection(slot).manner, Vec::new());
            answer::preflight(manner, cx.env.unix_ms(), target.method(), &mut out);
            self.answer_request(slot, &out);
            return Ok(());
        }
        let target = match self.check_head(head, admits) {
            Ok(target) => target,
            // After a head without a body the next request can be found. After HEAD the connection closes,
            // because the client would take the body of our response for another response.
            Err(problem) => {
                let is_whole = head.length.is_none() && head.method != Method::Other;
                self.refuse_with(slot, problem, is_whole);
                return Ok(());
            }
        };
        let bytes_max = match target.action {
            Action::Open => OPEN_BYTES_MAX,
            Action::Send => message_max,
            Action::Receive | Action::Close => EMPTY_BODY_BYTES_MAX,
        };
        let feeds = matches!(target.action, Action::Open | Action::Send);
        let cx = &mut self.sessions.router.cx;
        cx.clients.at(slot).http = Some(Http::Requests { feeds });
        let connection = self.state.connection(slot);
        connection.reader.expect(head.length, bytes_max)?;
        connection.step = Step::Body(target, head.content);
        connection.credentials.clone_from(&head.credentials);
        connection.is_foreign_page = is_foreign_page;
        if head.expects_continue && !head.length.is_none() {
            let mut out = Vec::new();
            answer::go_on(&mut out);
            cx.clients.push_bytes(&mut cx.env, slot, &out);
        }
        Ok(())
    }

    /// The target of a request, or why it is refused.
    fn check_head(&self, head: &Head, admits: bool) -> Result<Target, Problem> {
        if !admits {
            return Err(Problem::Origin);
        }
        let target = head.target.ok_or(Problem::Path)?;
        if head.method != target.method() {
            return Err(Problem::Method(target.method()));
        }
        let router = &self.sessions.router;
        match (target.action, target.id) {
            (Action::Open, _) if !head.content.suits(Serializer::Json) => Err(Problem::MediaType),
            (Action::Open | Action::Send, _) if head.length == Length::Unsaid => Err(Problem::Length),
            (Action::Open, _) => Ok(target),
            (_, Some(id)) if ShardId(id.shard) == router.cx.env.me => {
                let is_here = self.has_transport(target.kind, id);
                is_here.then_some(target).ok_or(Problem::Transport)
            }
            (_, Some(id)) if usize::from(id.shard) < router.cx.env.config.shards => Ok(target),
            _ => Err(Problem::Transport),
        }
    }

    /// Handles a complete request.
    fn serve_request(&mut self, slot: Slot, target: Target, content: Content, body: &[u8]) {
        let Target { kind, action, id } = target;
        let ask = match action {
            Action::Open => return self.open_for(slot, kind, body),
            Action::Send => TransportRequest::Send(content),
            Action::Receive => TransportRequest::Receive,
            Action::Close => TransportRequest::Close,
        };
        let Some(id) = id else { return };
        let cx = &mut self.sessions.router.cx;
        let poll = cx.clients.config.http.as_ref().map_or(Duration::ZERO, |http| http.settings.poll_timeout);
        let connection = self.state.connection(slot);
        connection.step = Step::Asked;
        connection.asked = Some((kind, id));
        // Only a safety net: the transport answers earlier.
        cx.clients.set_deadline(&cx.env, slot, poll + RESPONSE_TIME);
        let from = self.requester(slot);
        self.send_request(from, (kind, id), ask, body);
    }

    fn requester(&mut self, slot: Slot) -> Requester {
        let cx = &mut self.sessions.router.cx;
        Requester { shard: cx.env.me, conn: cx.clients.at(slot).id }
    }

    fn open_for(&mut self, slot: Slot, kind: Kind, body: &[u8]) {
        let credentials = self.state.connection(slot).credentials.take();
        let opening = match http::parse_open(kind, body) {
            Ok(opening) => opening,
            Err(problem) => return self.refuse_with(slot, problem, true),
        };
        let Some(id) = self.open_transport(slot, kind, opening) else {
            return self.refuse_with(slot, Problem::Unavailable, true);
        };
        self.sessions.router.cx.clients.keep_credentials(Slot(id.slot), slot, credentials);
        let transport = self.sessions.conn(Slot(id.slot));
        transport.origin = transport.origin.for_page(self.state.connection(slot).is_foreign_page);
        self.answer(slot, "200 OK", media_type(Serializer::Json), http::opened(opening, id).as_bytes());
    }

    /// Handles a transport's response to the current request. Ignores it if the connection has ended, which
    /// the transport is told separately.
    pub(crate) fn handle_response(&mut self, conn: ConnId, tell: TransportAnswer, bytes: &[u8]) {
        use TransportAnswer::{Accepted, Begin, Empty, End, Events, Messages, Refused};
        let slot = conn.slot;
        if !self.sessions.router.cx.clients.get(conn).is_some_and(|conn| conn.phase == Phase::Http) {
            return;
        }
        let is_204 = settings(self.sessions).is_some_and(|http| http.accepts_without_content);
        let interval = ping_interval(self.sessions);
        let connection = self.state.connection(slot);
        if !matches!(connection.step, Step::Asked | Step::Stream) {
            return;
        }
        match tell {
            Messages(_) | Events => connection.carrying = true,
            Begin => {}
            Accepted | Empty | Refused(_) | End => connection.asked = None,
        }
        let (cx, mut out) = (&mut self.sessions.router.cx, Vec::new());
        match tell {
            Accepted if !is_204 => self.answer(slot, "202 Accepted", "", &[]),
            Accepted | Empty => self.answer(slot, "204 No Content", "", &[]),
            Refused(problem) => self.refuse_with(slot, problem, true),
            Messages(serializer) => self.answer(slot, "200 OK", media_type(serializer), bytes),
            Begin => {
                connection.step = Step::Stream;
                answer::begin_stream(&connection.manner, cx.env.unix_ms(), &mut out);
                cx.clients.push_bytes(&mut cx.env, slot, &out);
                cx.clients.set_deadline(&cx.env, slot, interval);
            }
            Events => {
                answer::stream(&connection.manner, bytes, &mut out);
                cx.clients.push_bytes(&mut cx.env, slot, &out);
            }
            End => {
                answer::stream(&connection.manner, bytes, &mut out);
                answer::end_stream(&connection.manner, &mut out);
                // Before HTTP/1.1 a stream ends with its connection.
                connection.manner.keep_alive &= connection.manner.is_1_1;
                self.answer_request(slot, &out);
            }
        }
    }

    fn answer(&mut self, slot: Slot, status: &str, media_type: &str, body: &[u8]) {
        let mut out = Vec::new();
        let unix_ms = self.sessions.router.cx.env.unix_ms();
        answer::write(&self.state.connection(slot).manner, unix_ms, status, media_type, body, &mut out);
        self.answer_request(slot, &out);
    }

    /// Answers with an error. `is_whole`: the next request can be found.
    fn refuse_with(&mut self, slot: Slot, problem: Problem, is_whole: bool) {
        let cx = &mut self.sessions.router.cx;
        cx.env.metrics.count(Counter::HttpRefused);
        cx.clients.refused_request(&cx.env, slot, problem);
        let mut out = Vec::new();
        let manner = &mut self.state.connection(slot).manner;
        manner.keep_alive &= is_whole;
        answer::refuse(manner, cx.env.unix_ms(), problem, &mut out);
        self.answer_request(slot, &out);
    }

    /// Queues the last part of the response to the current request.
    fn answer_request(&mut self, slot: Slot, bytes: &[u8]) {
        let cx = &mut self.sessions.router.cx;
        cx.env.metrics.count(Counter::HttpRequests);
        cx.clients.push_bytes(&mut cx.env, slot, bytes);
        let connection = self.state.connection(slot);
        connection.step = Step::Answered;
        if connection.manner.keep_alive {
            let wait = settings(self.sessions).map_or(Duration::ZERO, |http| http.keep_alive);
            self.sessions.set_deadline(slot, wait);
        } else {
            self.sessions.router.cx.clients.close(&mut self.sessions.router.cx.env, slot, 1000);
        }
    }

    /// Called when output was sent.
    #[cold]
    pub(crate) fn sent_http(&mut self, slot: Slot) {
        let cx = &mut self.sessions.router.cx;
        let conn = cx.clients.at(slot);
        if !conn.out.is_empty() || conn.transport_kind().is_some() {
            return;
        }
        let is_open = conn.phase == Phase::Http;
        conn.last_heard = cx.env.tick;
        cx.env.neighbours.fed = ShardSet::EMPTY;
        let from = self.requester(slot);
        let connection = self.state.connection(slot);
        if std::mem::take(&mut connection.carrying)
            && let Some(to) = connection.asked
        {
            if connection.step != Step::Stream {
                connection.asked = None;
            }
            self.send_request(from, to, TransportRequest::Taken, &[]);
        }
        let connection = self.state.connection(slot);
        if is_open && connection.step == Step::Answered {
            connection.step = Step::Head;
            let held = std::mem::take(&mut connection.held);
            if !held.is_empty() {
                self.http(slot, &held);
            }
        }
    }

    pub(crate) fn check_connection(&mut self, slot: Slot) {
        let cx = &mut self.sessions.router.cx;
        let tick = cx.env.tick;
        let conn = cx.clients.at(slot);
        let (phase, sending, last_heard) = (conn.phase, conn.is_sending(), conn.last_heard);
        if phase != Phase::Http {
            return self.sessions.forget(slot);
        }
        let interval = ping_interval(self.sessions);
        let patience = ticks(interval) + ticks(self.sessions.router.cx.clients.config.timeouts.ping_timeout);
        let connection = self.state.connection(slot);
        match connection.step {
            Step::Stream if sending && tick - last_heard >= patience => {
                self.sessions.count(Counter::PingTimeouts);
                self.sessions.forget(slot);
            }
            Step::Stream => {
                let mut out = Vec::new();
                answer::stream(&connection.manner, answer::COMMENT, &mut out);
                if !sending {
                    self.sessions.router.cx.clients.push_bytes(&mut self.sessions.router.cx.env, slot, &out);
                }
                self.sessions.set_deadline(slot, interval);
            }
            Step::Head | Step::Body(..) if !connection.reader.is_idle() => {
                connection.manner = Manner::CLOSING;
                self.sessions.count(Counter::LoginTimeouts);
                self.refuse_with(slot, Problem::Slow, false);
            }
            _ => self.sessions.forget(slot),
        }
    }

    /// Tells the transport that a connection with one of its requests has ended.
    ///
    /// `is_with_driver`: the driver has all output and has reported no failure. A client may read the
    /// response and close before the driver reports success, so the messages count as received: none is
    /// delivered twice.
    pub(crate) fn connection_ended(&mut self, ended: &Ended) {
        let Some(connection) = self.state.connections.remove(ended.id.slot) else { return };
        if let Some(to) = connection.asked {
            let from = Requester { shard: self.sessions.router.cx.env.me, conn: ended.id };
            if connection.carrying && ended.is_with_driver {
                self.send_request(from, to, TransportRequest::Taken, &[]);
            }
            self.send_request(from, to, TransportRequest::Gone, &[]);
        }
    }

    /// Limits how long the connection stays open while the node drains; `wait` is the time left.
    pub(crate) fn drain_connection(&mut self, slot: Slot, wait: Duration) {
        let connection = self.state.connection(slot);
        let is_idle = connection.step == Step::Head && connection.reader.is_idle();
        connection.manner.keep_alive = false;
        let cx = &mut self.sessions.router.cx;
        cx.clients.set_deadline(&cx.env, slot, if is_idle { wait.min(DRAIN_TIME) } else { wait });
    }

    /// Refuses an incomplete request because memory is short.
    pub(crate) fn refuse_request(&mut self, slot: Slot) {
        let connection = self.state.connection(slot);
        if connection.is_reading() {
            self.refuse_with(slot, Problem::Unavailable, false);
        } else {
            self.sessions.router.cx.clients.close(&mut self.sessions.router.cx.env, slot, 1008);
        }
        let connection = self.state.connection(slot);
        (connection.reader, connection.held) = (Reader::default(), Vec::new());
    }
}

fn settings(sessions: &Sessions<impl Frontends>) -> Option<&Settings> {
    sessions.router.cx.clients.config.http.as_ref().map(|http| &http.settings)
}

fn ping_interval(sessions: &Sessions<impl Frontends>) -> Duration {
    settings(sessions).map_or(Duration::ZERO, |http| http.ping_interval)
}
