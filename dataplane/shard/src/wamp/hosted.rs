//! Hosted sessions: sessions for clients that do not speak WAMP.
//!
//! A front end (the *host*) keeps the client's socket and opens a session in a slot of its own. It submits
//! [`Request`]s and takes [`Reply`]s. Both pass the checks and the queue of any session, so rights, limits,
//! deciders and back-pressure have one implementation, and WAMP's own path has no branch for other protocols.
//!
//! Invariants: a hosted connection always counts as sending, so the driver never sees it; it has no timer of
//! its own, and its host closes it.

use crate::conn::http_side::Http;
use crate::conn::{Conn, Phase};
use crate::tls::client::TlsIdentity;
use crate::wamp::Sessions;
use auth::values::Presented;
use base::ids::ID_MAX;
use base::limits::{LOGIN_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX};
use base::uri::wamp;
use codec::transport::{Framer, Framing, Role};
use codec::wamp::encode::{self, Fields};
use codec::wamp::{Dict, Message, Payload, Serializer, Text, Value, decode};
use identity::ConnId;
use model::metrics::Counter;

/// The client of a hosted session.
pub(crate) struct Visitor<'a> {
    /// The slot of its socket.
    pub host: u32,
    pub realm: &'a str,
    /// The serializer of all payloads in both directions.
    pub serializer: Serializer,
    pub presented: Presented,
    pub tls: Option<TlsIdentity>,
    pub is_foreign_page: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verb {
    Call,
    Publish,
}

/// A call or a publication. Its payload has not been checked.
pub(crate) struct Request<'a> {
    pub verb: Verb,
    pub uri: &'a str,
    pub options: Fields<'a>,
    pub payload: Payload<'a>,
}

/// A message of the router to a hosted session.
pub enum Reply<'a> {
    Joined {
        details: Dict<'a>,
    },
    Result {
        request: u64,
        details: Dict<'a>,
        payload: Payload<'a>,
    },
    Published {
        request: u64,
        publication: u64,
    },
    Error {
        details: Dict<'a>,
        uri: Text<'a>,
        payload: Payload<'a>,
    },
    /// The login was refused, or the session has ended.
    Ended {
        reason: Text<'a>,
        message: Text<'a>,
    },
}

impl Sessions {
    /// Begins a login in the free slot of `id`. [`Reply::Joined`] or [`Reply::Ended`] follows.
    pub(crate) fn open_hosted(&mut self, id: ConnId, visitor: Visitor<'_>) {
        let Visitor { host, realm, serializer, presented, tls, is_foreign_page } = visitor;
        let cx = &mut self.router.cx;
        let socket = cx.clients.at(host);
        let conn = Conn {
            phase: Phase::Login,
            serializer,
            sending: true,
            peer_message_max: MESSAGE_BYTES_MAX as u32,
            // It receives no bytes and only stores the message limit.
            framer: Some(Framer::new(Framing::RawSocket, Role::Server, serializer, LOGIN_MESSAGE_BYTES_MAX)),
            http: Some(Http::Hosted { host, is_limited: false }),
            scheduled: 0,
            ..Conn::new(id, socket.listener, socket.origin.for_page(is_foreign_page), cx.core.tick)
        };
        cx.clients.insert(&cx.core, conn);
        let Ok(Message::Hello { details, .. }) = decode(Serializer::Json, HELLO) else {
            unreachable!("the constant is a HELLO")
        };
        match self.admit(id.slot, realm, &details) {
            Ok((joining, _)) if self.router.cx.routes.realms[joining.realm as usize].needs_login => {
                self.begin_hosted_login(id.slot, realm, joining, presented, tls);
            }
            Ok((joining, _)) => self.join(id.slot, joining, None),
            Err((reason, text)) => self.abort(id.slot, reason, &text),
        }
    }

    /// Hands a request of an established session to dealer or broker. Returns false, and does nothing, if its
    /// payload is malformed.
    pub(crate) fn submit(&mut self, slot: u32, request: &Request<'_>) -> bool {
        let cx = &mut self.router.cx;
        let serializer = cx.clients.at(slot).serializer;
        let id = cx.clients.session(slot).last_request % ID_MAX + 1;
        let write = if request.verb == Verb::Call { encode::call } else { encode::publish };
        let mut bytes = cx.core.pool.buffer();
        write(serializer, &mut bytes, id, request.options, request.uri, request.payload);
        // In JSON, text after the positional arguments could pass for keyword arguments.
        let is_same =
            |read: &Message<'_>| read.payload().kwargs.is_none() || request.payload.kwargs.is_some();
        let message = decode(serializer, &bytes).ok().filter(is_same);
        if let Some(message) = &message {
            cx.core.metrics.count(Counter::MessagesReceived);
            let session = cx.clients.session(slot);
            // A strict realm counts the requests itself.
            if !session.strict {
                session.last_request = id;
            }
            let outcome = match self.needs_check(slot) {
                true => self.screened_arrival(slot, &bytes, message),
                false => self.request(slot, message),
            };
            self.end_request(slot, outcome);
        }
        let is_submitted = message.is_some();
        self.router.cx.core.pool.put_back(bytes);
        is_submitted
    }

    /// Takes the oldest reply to a hosted session. It borrows from `frame`, a buffer of the pool.
    pub(crate) fn take_reply<'f>(&mut self, id: ConnId, frame: &'f mut Vec<u8>) -> Option<Reply<'f>> {
        let ended = || Reply::Ended { reason: wamp::UNAVAILABLE.into(), message: "try again later".into() };
        let cx = &mut self.router.cx;
        let Some(conn) = cx.clients.get(id) else { return Some(ended()) };
        if conn.out.is_empty() {
            return (!matches!(conn.phase, Phase::Login | Phase::Open)).then(ended);
        }
        let serializer = conn.serializer;
        *frame = conn.out.take_front(&mut cx.core.pool, Framing::RawSocket, 0);
        if conn.out.is_empty() {
            conn.out.clear(&mut cx.core.pool);
        }
        cx.clients.queued_bytes -= frame.len();
        self.pushback.relieve(cx, id.slot);
        Some(match decode(serializer, &frame[FRAME_HEADER_BYTES..]) {
            Ok(Message::Welcome { details, .. }) => Reply::Joined { details },
            Ok(Message::Result { request, details, payload }) => Reply::Result { request, details, payload },
            Ok(Message::Published { request, publication }) => Reply::Published { request, publication },
            Ok(Message::Error { details, error, payload, .. }) => {
                Reply::Error { details, uri: error, payload }
            }
            Ok(Message::Abort { details, reason, .. } | Message::Goodbye { details, reason }) => {
                let message = match details.get("message") {
                    Some(Value::Str(message)) => message,
                    _ => "the session has ended".into(),
                };
                Reply::Ended { reason, message }
            }
            _ => ended(),
        })
    }

    /// Ends a hosted session and cancels its calls. Returns true if its slot is free now; otherwise the host
    /// is told when it is, like the end of a transport.
    pub(crate) fn close_hosted(&mut self, id: ConnId) -> bool {
        if self.router.cx.clients.get(id).is_some_and(|conn| !conn.gone) {
            self.forget(id.slot);
        }
        self.router.cx.clients.ended_transports.pop_if(|ended| ended.id == id && !ended.keeps_slot).is_some()
    }
}

/// The roles and features of every hosted session.
const HELLO: &[u8] = br#"[1,"",{"roles":{"publisher":{},
    "caller":{"features":{"progressive_call_results":true,"call_canceling":true}}}}]"#;
const FRAME_HEADER_BYTES: usize = 4;
