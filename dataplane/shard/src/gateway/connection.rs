//! The life of a connection: reading requests, holding pipelined ones, deadlines and closing.

use crate::conn::conns::Conns;
use crate::conn::{Conn, Phase};
use crate::gateway::endpoints::Endpoints;
use crate::gateway::forward::Forwards;
use crate::gateway::login::Login;
use crate::gateway::outcome::{Failure, Fallible, Token};
use crate::gateway::respond::Style;
use crate::output::Output;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use apispec::{Operation, Table, Values};
use bytes::{Buf, BytesMut};
use codec::http::{Problem, Reader};
use identity::Slot;
use router::env::ShardEnv;
use router::env::slots::SlotPool;
use router::env::timers::{Tick, ticks};
use std::sync::Arc;
use std::time::Duration;

/// A connection is not read while more bytes than this wait behind its current request.
const HELD_BYTES_MAX: usize = 32 << 10;
/// No further response is made while this many bytes wait to be sent.
const QUEUED_BYTES_MAX: usize = 64 << 10;
/// Capacity of each input buffer that is kept from request to request.
const KEPT_BYTES_MAX: usize = 1 << 10;

#[derive(Debug, Default)]
pub(super) struct Connection {
    pub step: Step,
    pub reader: Reader,
    pub style: Style,
    pub login: Option<Login>,
    /// The operation of a specification that waits, and the inputs that its responses read.
    pub operation: Option<(Arc<Operation>, Values)>,
    /// The specification for which the current request has asked the permission to forward.
    pub permit: Option<Arc<str>>,
    /// When the time for the next result of a stream is over.
    pub result_due: Tick,
    /// The head of a request that waits for its login, permission or body.
    head: Vec<u8>,
    /// Received bytes that have not been read.
    held: BytesMut,
    is_paused: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Step {
    /// Expects or is receiving the head of a request.
    #[default]
    Head,
    LoggingIn,
    /// Waits for the permission to forward.
    Authorizing,
    /// The login or the permission is there, and the kept head is served next.
    LoggedIn,
    Body,
    /// Waits for dealer or broker.
    Submitted,
    /// Sends progressive results, or the events of a subscription.
    Streaming,
    Parked(Token),
    /// The kept head is for a WAMP transport.
    Misdirected,
    /// Sends the last response.
    Closing,
}

impl Connection {
    pub fn holding(bytes: &[u8]) -> Self {
        Self { held: bytes.into(), ..Self::default() }
    }

    pub fn buffered_bytes(&self) -> usize {
        self.reader.buffered_bytes() + self.head.len() + self.held.len()
    }
}

/// A connection with everything that serving it takes.
pub(super) struct Exchange<'g, F> {
    pub slot: Slot,
    pub state: &'g mut Connection,
    pub sessions: &'g mut Sessions<F>,
    pub session_slots: &'g mut SlotPool,
    pub endpoints: &'g mut Endpoints,
    pub forwards: &'g mut Forwards,
    pub apis: &'g Table,
}

impl<F: Frontends> Exchange<'_, F> {
    pub fn clients(&mut self) -> &mut Conns {
        &mut self.sessions.router.cx.clients
    }

    pub fn env(&mut self) -> &mut ShardEnv {
        &mut self.sessions.router.cx.env
    }

    pub fn conn(&mut self) -> &mut Conn {
        self.sessions.conn(self.slot)
    }

    /// Handles received bytes. Returns those from a request for a WAMP transport on.
    pub fn receive(&mut self, mut bytes: &[u8]) -> Option<Vec<u8>> {
        if self.state.held.is_empty() {
            self.advance(&mut bytes);
        }
        let is_flushed = self.conn().out.is_empty();
        match self.state.step {
            Step::Misdirected if is_flushed => return Some([&self.state.head, bytes].concat()),
            Step::Closing | Step::Misdirected => self.go_on(),
            _ => self.state.held.extend_from_slice(bytes),
        }
        if self.state.held.len() > HELD_BYTES_MAX {
            self.state.is_paused = true;
            self.sessions.router.cx.clients.postponed.pause_current();
        }
        None
    }

    /// Does everything that can be done without new input.
    pub fn go_on(&mut self) {
        if !self.has_socket() {
            return;
        }
        let mut held = std::mem::take(&mut self.state.held);
        let mut bytes = &held[..];
        self.advance(&mut bytes);
        let (read, is_kept) = (held.len() - bytes.len(), !bytes.is_empty() || held.len() <= KEPT_BYTES_MAX);
        // Clients repeat pipelined requests that a closed connection has left unanswered (RFC 9112, 9.3.2).
        if matches!(self.state.step, Step::Closing | Step::Misdirected) {
            self.close();
        } else if is_kept {
            held.advance(read);
            self.state.held = held;
        }
        if self.state.held.len() <= HELD_BYTES_MAX && std::mem::take(&mut self.state.is_paused) {
            let id = self.conn().id;
            self.clients().ask_driver(Output::ResumeReads(id));
        }
    }

    /// False between the end of a connection and the end of the input that ended it.
    pub fn has_socket(&self) -> bool {
        self.sessions.router.cx.clients.find(self.slot).is_some()
    }

    fn advance(&mut self, bytes: &mut &[u8]) {
        while self.conn().out.bytes() < QUEUED_BYTES_MAX {
            if self.take_reply() || self.pass_events() {
                continue;
            }
            match self.read(bytes) {
                Ok(true) => {}
                Ok(false) => return,
                Err(failure) => self.refuse(&failure),
            }
        }
    }

    /// Takes the current request one step further. Returns false if it has to wait.
    fn read(&mut self, bytes: &mut &[u8]) -> Fallible<bool> {
        let body = match self.state.step {
            Step::Head if !bytes.is_empty() => return self.read_head(bytes),
            Step::LoggedIn => None,
            Step::Body => match self.state.reader.body_in_place(bytes)? {
                None => return Ok(false),
                body => body,
            },
            _ => return Ok(false),
        };
        let mut head = std::mem::take(&mut self.state.head);
        self.serve(&head, body, bytes)?;
        if !self.needs_head() {
            head.clear();
            head.shrink_to(KEPT_BYTES_MAX);
        }
        self.state.head = head;
        Ok(true)
    }

    fn read_head(&mut self, bytes: &mut &[u8]) -> Fallible<bool> {
        self.state.style.reset();
        self.state.permit = None;
        let was_idle = self.state.reader.is_idle();
        let bytes_max = self.env().config.limits.http_head_max as usize;
        let Some(head) = self.state.reader.head_in_place(bytes, bytes_max)? else {
            if was_idle && !self.state.reader.is_idle() {
                let time = self.clients().config.timeouts.login;
                self.wait(Step::Head, time);
            }
            return Ok(false);
        };
        self.serve(&head, None, bytes)?;
        if self.needs_head() {
            head[..].clone_into(&mut self.state.head);
        }
        Ok(true)
    }

    const fn needs_head(&self) -> bool {
        matches!(self.state.step, Step::LoggingIn | Step::Authorizing | Step::Body | Step::Misdirected)
    }

    /// Enters a step that may take so long, but no longer than a drain.
    pub fn wait(&mut self, step: Step, time: Duration) {
        self.state.step = step;
        let cx = &mut self.sessions.router.cx;
        if !cx.env.draining {
            cx.clients.set_deadline(&cx.env, self.slot, time);
        }
    }

    /// Handles the deadline of the connection.
    pub fn check(&mut self) {
        let is_open = self.conn().phase == Phase::Http;
        if is_open
            && self.state.step == Step::Streaming
            && (self.end_if_remapped() || self.keep_stream_alive())
        {
            return;
        }
        if self.is_subscribed() && self.is_backed_up() {
            self.note_stalled_subscriber();
        }
        if !is_open || self.is_backed_up() {
            return self.sessions.forget(self.slot);
        }
        match self.state.step {
            Step::Head if self.state.reader.is_idle() => self.close(),
            Step::Closing | Step::Misdirected => self.close(),
            _ if self.sessions.router.cx.env.draining => {
                self.give_up(Failure::shutting_down());
            }
            Step::Head | Step::Body => self.give_up(Problem::Slow.into()),
            _ => {
                self.abandon();
                self.time_out();
                self.go_on();
            }
        }
    }

    /// Whether the client leaves so much unread that no further response is made.
    pub fn is_backed_up(&mut self) -> bool {
        self.conn().held_bytes() >= QUEUED_BYTES_MAX
    }

    pub fn drain(&mut self, wait: Duration) {
        let cx = &mut self.sessions.router.cx;
        if cx.clients.at(self.slot).deadline > cx.env.tick + ticks(wait) {
            cx.clients.set_deadline(&cx.env, self.slot, wait);
        }
        if self.state.step == Step::Head && self.state.reader.is_idle() {
            self.close();
        } else if self.is_subscribed() {
            self.end_subscription(&Failure::shutting_down());
        }
    }

    /// Ends the current request with an error, and the connection with it.
    pub fn give_up(&mut self, failure: Failure) {
        if self.state.step != Step::Closing {
            self.abandon();
            self.state.style.manner.keep_alive = false;
            self.refuse(&failure);
        }
        self.go_on();
    }

    /// Cancels whatever the connection waits for, and ends its session.
    pub fn abandon(&mut self) {
        if let Step::Parked(token) = self.state.step {
            self.endpoints.abandon(token);
            self.abandon_forward(token);
        }
        self.log_out();
    }

    /// Closes the connection once little is left to send, since a closing one has only a short time for that.
    fn close(&mut self) {
        self.log_out();
        (self.state.step, self.state.reader) = (Step::Closing, Reader::default());
        if self.conn().held_bytes() < 2 * QUEUED_BYTES_MAX {
            let cx = &mut self.sessions.router.cx;
            cx.clients.close(&mut cx.env, self.slot, 1000);
        }
    }
}
