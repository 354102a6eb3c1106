//! The session that a connection of the gateway (the *host*) keeps in a slot of its own.
//!
//! The host submits [`Submission`]s and takes [`Reply`]s. Both pass the checks and the queue of any session,
//! so rights, limits, dynamic authorizers and back-pressure have one implementation.
//!
//! Invariants: a hosted connection always counts as sending, so the driver never sees it; it has no timer of
//! its own, and its host closes it.

use crate::conn::http_side::Http;
use crate::conn::table::transport_details;
use crate::conn::{Conn, Phase};
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::joining::Refused;
use crate::service::joining::check_anonymous;
use crate::service::logins::{admits_anonymous, client};
use crate::session::joining::{Joining, LoggingIn};
use crate::session::request::{Request, Verb};
use crate::tls::client::TlsIdentity;
use auth::values::{Client, Hello, Presented, Step};
use base::ids::ID_MAX;
use base::limits::{LOGIN_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX};
use base::uri::wamp;
use codec::transport::{Framer, Framing, Role};
use codec::wamp::encode::{self, Fields};
use codec::wamp::{Dict, Message, OwnedValue, Payload, Serializer, Text, Value, decode};
use identity::{ConnId, Slot};
use model::metrics::Counter;
use model::security::opaque;
use router::env::text::shorten;
use router::sessions::Claimed;

/// The client of a hosted session.
pub(crate) struct Visitor<'a> {
    /// The slot of its socket.
    pub host: Slot,
    pub realm: &'a str,
    /// The serializer of all payloads in both directions.
    pub serializer: Serializer,
    pub presented: Presented,
    pub tls: Option<TlsIdentity>,
    pub is_foreign_page: bool,
}

/// A call or a publication. Its payload has not been checked.
pub(crate) struct Submission<'a> {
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

/// Begins a login in the free slot of `id`. [`Reply::Joined`] or [`Reply::Ended`] follows.
pub(super) fn open(sessions: &mut Sessions<impl Frontends>, id: ConnId, visitor: Visitor<'_>) {
    let Visitor { host, realm, serializer, presented, tls, is_foreign_page } = visitor;
    let cx = &mut sessions.router.cx;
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
        ..Conn::new(id, socket.listener, socket.origin.for_page(is_foreign_page), cx.env.tick)
    };
    cx.clients.insert(&cx.env, conn);
    match admit(sessions, id.slot, realm) {
        Ok(joining) if sessions.needs_login(joining.realm) => {
            begin_login(sessions, id.slot, realm, joining, presented, tls)
        }
        Ok(joining) => sessions.join(id.slot, joining, None),
        Err((reason, text)) => sessions.abort(id.slot, reason, &text),
    }
}

/// Hands a request of an established session to dealer or broker. Returns false, and does nothing, if its
/// payload is malformed.
pub(super) fn submit(sessions: &mut Sessions<impl Frontends>, slot: Slot, request: &Submission<'_>) -> bool {
    let cx = &mut sessions.router.cx;
    let serializer = cx.clients.at(slot).serializer;
    let id = cx.clients.session(slot).last_request % ID_MAX + 1;
    let write = if request.verb == Verb::Call { encode::call } else { encode::publish };
    // The codec checks a payload only as part of a message. A held request waits in this form too.
    let mut bytes = cx.env.pool.buffer();
    write(serializer, &mut bytes, id, request.options, request.uri, request.payload);
    // In JSON, text after the positional arguments could pass for keyword arguments.
    let is_same = |read: &Message<'_>| read.payload().kwargs.is_none() || request.payload.kwargs.is_some();
    let message = decode(serializer, &bytes).ok().filter(is_same);
    if let Some(checked) = message.as_ref().and_then(Request::of) {
        cx.env.metrics.count(Counter::MessagesReceived);
        let session = cx.clients.session(slot);
        // A strict realm counts the requests itself.
        if !session.strict {
            session.last_request = id;
        }
        let outcome = sessions.submit(slot, &bytes, &checked);
        sessions.end_request(slot, outcome);
    }
    let is_submitted = message.is_some();
    sessions.router.cx.env.pool.put_back(bytes);
    is_submitted
}

/// Takes the oldest reply to a hosted session. It borrows from `frame`, a buffer of the pool.
pub(super) fn take_reply<'f>(
    sessions: &mut Sessions<impl Frontends>,
    id: ConnId,
    frame: &'f mut Vec<u8>,
) -> Option<Reply<'f>> {
    let ended = || Reply::Ended { reason: wamp::UNAVAILABLE.into(), message: "try again later".into() };
    let cx = &mut sessions.router.cx;
    let Some(conn) = cx.clients.get(id) else { return Some(ended()) };
    if conn.out.is_empty() {
        return (!matches!(conn.phase, Phase::Login | Phase::Open)).then(ended);
    }
    let serializer = conn.serializer;
    *frame = conn.out.take_front(&mut cx.env.pool, Framing::RawSocket, 0);
    if conn.out.is_empty() {
        conn.out.clear(&mut cx.env.pool);
    }
    cx.clients.queued_bytes -= frame.len();
    sessions.pushback.relieve(cx, id.slot);
    Some(match decode(serializer, &frame[FRAME_HEADER_BYTES..]) {
        Ok(Message::Welcome { details, .. }) => Reply::Joined { details },
        Ok(Message::Result { request, details, payload }) => Reply::Result { request, details, payload },
        Ok(Message::Published { request, publication }) => Reply::Published { request, publication },
        Ok(Message::Error { details, error, payload, .. }) => Reply::Error { details, uri: error, payload },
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
pub(super) fn close(sessions: &mut Sessions<impl Frontends>, id: ConnId) -> bool {
    if sessions.router.cx.clients.get(id).is_some_and(|conn| !conn.gone) {
        sessions.forget(id.slot);
    }
    sessions.router.cx.clients.ended_transports.pop_if(|ended| ended.id == id && !ended.keeps_slot).is_some()
}

fn admit(sessions: &mut Sessions<impl Frontends>, slot: Slot, realm: &str) -> Result<Joining, Refused> {
    sessions.check_realm_name(realm)?;
    let (index, settings) = sessions.find_realm(realm)?;
    if sessions.is_anonymous_in(slot, index) {
        check_anonymous(settings, sessions.router.cx.clients.peek(slot).origin.is_local())?;
    }
    Ok(sessions.new_joining(slot, index))
}

/// Asks whether the client of a hosted session may log in with the credentials that it has sent.
fn begin_login(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    realm: &str,
    joining: Joining,
    presented: Presented,
    tls: Option<TlsIdentity>,
) {
    let cx = &mut sessions.router.cx;
    let conn = cx.clients.at(slot);
    let mut hello = Hello {
        realm: realm.to_owned(),
        session: joining.id,
        authextra: Some(OwnedValue::Dict(Vec::new()).to_bytes(Serializer::MsgPack)),
        client: Client { transport: transport_details(conn), ..client(conn.origin, tls) },
        admits_anonymous: admits_anonymous(&cx.routes.realms[joining.realm], conn.origin),
        ..Hello::default()
    };
    let authid = match &presented {
        Presented::Basic { user, .. } => user.clone(),
        Presented::Bearer(key) | Presented::ApiKey(key) => {
            opaque::split(opaque::API_KEY, key).map(|(user, _)| user).unwrap_or_default()
        }
        Presented::Nothing | Presented::Cookie(_) => String::new(),
    };
    let [realm, authid] = [realm, &authid].map(|name| shorten(name).to_owned());
    let login = conn.login.insert(LoggingIn::new(joining, None, Claimed { realm, authid }));
    hello.client.presence = Some(login.presence());
    sessions.request_login(slot, Step::Request(Box::new(hello), presented));
}

const FRAME_HEADER_BYTES: usize = 4;
