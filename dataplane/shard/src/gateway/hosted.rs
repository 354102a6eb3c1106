//! The session that a connection of the gateway (the *host*) keeps in a slot of its own.
//!
//! The host submits [`Submission`]s and takes [`Reply`]s, as values. The service checks them like those of
//! any session, so rights, limits, dynamic authorizers and back-pressure have one implementation.
//!
//! Invariants: a hosted connection always counts as sending, so the driver never sees it; it has no timer of
//! its own, and its host closes it.

use crate::conn::conns::Conns;
use crate::conn::delivery::TRANSCODE_NS;
use crate::conn::hosted::{Body, Reply};
use crate::conn::{Conn, Phase};
use crate::service::Sessions;
use crate::service::frontends::{End, Frontends};
use crate::service::joining::check_anonymous;
use crate::session::errors::{Cause, JoinError};
use crate::session::joining::Joining;
use crate::session::request::{Request, Verb};
use crate::tls::client::TlsIdentity;
use auth::values::{Presented, Refusal, Step};
use base::ids::ID_MAX;
use base::limits::MESSAGE_BYTES_MAX;
use codec::wamp::encode::{self, Fields};
use codec::wamp::{Dict, OwnedValue, Payload, Serializer, transcode};
use identity::{ConnId, Slot};
use model::metrics::Counter;
use model::security::opaque;
use router::context::{Context, Sent, Tell};
use router::env::ShardEnv;
use router::error::RouterError;
use router::values::{Answer, Answering};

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

/// A call, a publication or a subscription. Its payload has not been checked.
pub(crate) struct Submission<'a> {
    pub verb: Verb,
    pub uri: &'a str,
    pub options: Fields<'a>,
    pub payload: Payload<'a>,
}

/// Begins a login in the free slot of `id`. [`Reply::Joined`] or [`Reply::Ended`] follows.
pub(super) fn open(sessions: &mut Sessions<impl Frontends>, id: ConnId, visitor: Visitor<'_>) {
    let Visitor { host, realm, serializer, presented, tls, is_foreign_page } = visitor;
    let cx = &mut sessions.router.cx;
    let socket = cx.clients.at(host);
    let conn = Conn::new(id, socket.listener, socket.origin.for_page(is_foreign_page), cx.env.tick);
    cx.clients.insert(&cx.env, conn.hosted_by(host, serializer));
    match admit(sessions, id.slot, realm) {
        Ok(joining) if sessions.needs_login(joining.realm) => {
            let session = (joining.realm, joining.id);
            sessions.begin_login(id.slot, joining, None, &claimed_user(&presented));
            sessions.request_login(id.slot, Step::Request(sessions.hello(id.slot, session, tls), presented));
        }
        Ok(joining) => sessions.join(id.slot, joining, None),
        Err((cause, text)) => sessions.abort(id.slot, cause, &text),
    }
}

/// Hands a request of an established session to the service. Returns false, and does nothing, if its payload
/// or its options are malformed.
pub(super) fn submit(sessions: &mut Sessions<impl Frontends>, slot: Slot, request: &Submission<'_>) -> bool {
    let serializer = sessions.conn(slot).serializer;
    let mut bytes = sessions.router.cx.env.pool.buffer();
    if !request.options.is_empty() {
        encode::dict(serializer, &mut bytes, request.options);
    }
    let checked = Dict::check(serializer, &bytes).zip(request.payload.check(serializer));
    if let Some((options, mut payload)) = checked {
        // As in a WAMP message, keyword arguments follow positional ones.
        if request.payload.args.is_none() && request.payload.kwargs.is_some() {
            payload.args = Some(empty_list(serializer));
        }
        sessions.count(Counter::MessagesReceived);
        let session = sessions.session(slot);
        let id = session.last_request % ID_MAX + 1;
        // A strict realm counts the requests itself.
        if !session.strict {
            session.last_request = id;
        }
        let outcome = sessions.submit(slot, &Request::new(request.verb, id, &options, request.uri, &payload));
        sessions.end_request(slot, outcome);
    }
    let is_submitted = checked.is_some();
    sessions.router.cx.env.pool.put_back(bytes);
    is_submitted
}

const fn empty_list(serializer: Serializer) -> &'static [u8] {
    match serializer {
        Serializer::Json => b"[]",
        Serializer::MsgPack => &[0x90],
        Serializer::Cbor => &[0x80],
    }
}

/// Takes the oldest reply to a hosted session.
pub(super) fn take_reply(sessions: &mut Sessions<impl Frontends>, id: ConnId) -> Option<Reply> {
    if let Some(reply) = sessions.router.cx.clients.take_reply(id) {
        sessions.relieve(id.slot);
        return Some(reply);
    }
    let phase = sessions.router.cx.clients.get(id).map(|conn| conn.phase);
    (!matches!(phase, Some(Phase::Login | Phase::Open))).then(|| ended(Cause::Unavailable, TRY_LATER))
}

pub(crate) fn welcome(cx: &mut Context<Conns>, slot: Slot, joining: &Joining) {
    let authextra = OwnedValue::Dict(joining.authextra.clone());
    cx.clients.push_reply(&mut cx.env, slot, Reply::Joined { authextra });
}

/// Queues the answer to a call.
#[inline(never)]
pub(crate) fn answer(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    request: u64,
    answering: &Answering<'_>,
) -> Sent {
    let Answering { kind, ppt, from, payload } = *answering;
    let conn = conns.at(slot);
    // A buffer of the pool may be far larger than the reply, so a long queue must not hold many.
    let mut bytes = if conn.queued_bytes() == 0 { env.pool.buffer() } else { Vec::new() };
    let mut put = |part: Option<&[u8]>| {
        match part {
            Some(part) if from == conn.serializer => bytes.extend_from_slice(part),
            Some(part) => transcode::value(from, part, conn.serializer, &mut bytes).ok()?,
            None => {}
        }
        Some(bytes.len())
    };
    let ends = put(payload.args).zip(put(payload.kwargs));
    env.budget.spend(if from == conn.serializer { 0 } else { bytes.len() * TRANSCODE_NS });
    let body = match ends {
        None => return Sent::Untranslatable,
        Some((_, end)) if end > MESSAGE_BYTES_MAX => return Sent::TooLong(MESSAGE_BYTES_MAX as u32),
        Some((kwargs_at, _)) => Body { bytes, kwargs_at, ppt: ppt.to_vec() },
    };
    let reply = match kind {
        Answer::Progress | Answer::Result => Reply::Result { request, more: kind == Answer::Progress, body },
        Answer::Error(error) => Reply::Error { uri: error.uri().to_owned(), body },
    };
    if conns.push_reply(env, slot, reply) { Sent::Yes } else { Sent::Full }
}

/// Queues an acknowledgement or an error. A hosted session holds no registrations.
#[inline(never)]
pub(crate) fn tell(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, message: Tell<'_>) {
    if let Tell::Subscribed { request, .. } | Tell::Refused { what: Verb::Subscribe, request, .. } = message {
        conns.pipelines.answered(slot, request);
    }
    let reply = match message {
        Tell::Subscribed { .. } => Reply::Subscribed,
        Tell::Unsubscribed { reason, .. } => Reply::Ended {
            status: 403,
            uri: reason.uri().into(),
            text: "the subscription was revoked".into(),
        },
        Tell::Published { request, publication } => Reply::Published { request, publication },
        Tell::Refused { error: RouterError::RateLimited, text, .. } => {
            Reply::RateLimited { text: text.into() }
        }
        Tell::Refused { error, text, .. } => Reply::Refused { uri: error.uri().into(), text: text.into() },
        _ => return,
    };
    conns.push_reply(env, slot, reply);
}

/// Ends a session or a login for a reason of the service, and tells the host.
pub(crate) fn end(sessions: &mut Sessions<impl Frontends>, slot: Slot, end: End<'_>) {
    let reply = match end {
        End::LoginRefused { refusal, message } => {
            sessions.close_login(slot, refusal, message);
            if refusal != Refusal::Limited {
                return;
            }
            ended(Cause::SessionLimit, TRY_LATER)
        }
        End::Abort { cause, message, logged } => {
            sessions.router.cx.clients.refused(&sessions.router.cx.env, slot, &logged);
            ended(cause, message)
        }
        End::Leave { cause, message } => ended(cause, message),
        End::Expired(message) | End::Revoked(message) | End::Slow(message) => ended(Cause::KILLED, message),
    };
    sessions.end_session(slot);
    let cx = &mut sessions.router.cx;
    if matches!(end, End::Slow(_)) {
        cx.clients.discard_queue(&mut cx.env, slot);
    }
    cx.clients.push_reply(&mut cx.env, slot, reply);
    cx.clients.close(&mut cx.env, slot, 1000);
}

/// The reply for a refused login, or for a session that ends during a request.
fn ended(cause: Cause<'_>, text: &str) -> Reply {
    let status = match cause {
        Cause::InvalidRealmName | Cause::Violation => 400,
        Cause::LoginFailed | Cause::NoMethod => 401,
        Cause::NotAuthorized | Cause::NoSuchRole => 403,
        Cause::SessionLimit => 429,
        Cause::NoSuchRealm => apispec::status_of(cause.uri()),
        Cause::ShuttingDown | Cause::Unavailable | Cause::WrongNode | Cause::Other(_) => 503,
    };
    let text = if text.is_empty() { "the session has ended" } else { text };
    Reply::Ended { status, uri: cause.uri().to_owned(), text: text.to_owned() }
}

/// Ends a hosted session and cancels its calls. Returns true if its slot is free now; otherwise the host
/// is told when it is, like the end of a transport.
pub(super) fn close(sessions: &mut Sessions<impl Frontends>, id: ConnId) -> bool {
    if sessions.router.cx.clients.get(id).is_some_and(|conn| !conn.is_gone()) {
        sessions.forget(id.slot);
    }
    sessions.router.cx.clients.take_ended(|ended| ended.id == id && !ended.keeps_slot).is_some()
}

fn admit(sessions: &mut Sessions<impl Frontends>, slot: Slot, realm: &str) -> Result<Joining, JoinError> {
    sessions.check_realm_name(realm)?;
    let (index, settings) = sessions.find_realm(realm)?;
    sessions.check_node(slot, index)?;
    if sessions.is_anonymous_in(slot, index) {
        check_anonymous(settings, sessions.router.cx.clients.peek(slot).origin.is_local())?;
    }
    Ok(sessions.new_joining(slot, index))
}

/// The user that credentials name, for the log.
fn claimed_user(presented: &Presented) -> String {
    match presented {
        Presented::Basic { user, .. } => user.clone(),
        Presented::Bearer(key) | Presented::ApiKey(key) => {
            opaque::split(opaque::API_KEY, key).map(|(user, _)| user).unwrap_or_default()
        }
        Presented::Nothing | Presented::Cookie(_) => String::new(),
    }
}

const TRY_LATER: &str = "try again later";
