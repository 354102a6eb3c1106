//! Messages that cannot be handled as received. Deviations common among libraries are repaired. If a message
//! is too long or nested too deeply, only the request that it contains fails, not the session.

use crate::conn::Phase;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::held::Fate;
use crate::session::request::Verb;
use crate::wamp::{clients, messages, requests, sequence};
use codec::transport::FrameError;
use codec::wamp::message::{self, code};
use codec::wamp::{Head, Value, WireError, decode, transcode};
use identity::Slot;
use model::metrics::Counter;
use router::context::Violation;
use router::dealer::calls::CallState;
use router::error::RouterError;

/// Handles a message that could not be decoded.
#[cold]
pub(super) fn undecodable(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    bytes: &[u8],
    mut error: WireError,
) {
    let conn = sessions.conn(slot);
    let (phase, serializer) = (conn.phase, conn.serializer);
    if error.is_mendable() {
        let mended = transcode::mended(serializer, bytes);
        match mended.and_then(|mended| decode(serializer, &mended).map(drop).map(|()| mended)) {
            Ok(mended) => return messages::handle_message(sessions, slot, &mended),
            Err(left) => error = left,
        }
    }
    sessions.count(Counter::MessagesReceived);
    let is_refusable =
        phase == Phase::Open && (error.is_mendable() || matches!(error, WireError::TooDeep { .. }));
    let text = error.to_string();
    let refused = match is_refusable {
        true => refuse_message(sessions, slot, bytes, RouterError::InvalidArgument, &text),
        false => Ok(phase == Phase::Leaving),
    };
    match refused {
        Ok(true) => {}
        Ok(false) => sessions.violation(slot, &text),
        Err(violation) => sessions.violation(slot, &violation.text),
    }
}

/// Refuses a message that exceeds the length limit. `beginning`: its first bytes.
pub(crate) fn refuse_too_large(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    beginning: &[u8],
    message_max: usize,
) {
    let error = FrameError::MessageTooLarge { bytes_max: message_max };
    sessions.router.cx.clients.log_too_large(&sessions.router.cx.env, slot, message_max);
    match refuse_message(sessions, slot, beginning, RouterError::PayloadTooLarge, &error.to_string()) {
        Ok(true) => {}
        Ok(false) => sessions.bad_frame(slot, &error),
        Err(violation) => sessions.violation(slot, &violation.text),
    }
}

/// Answers the request at the beginning of a message with an error. Returns false if there is none, or if
/// it cannot be known whether it expects an answer.
pub(super) fn refuse_message(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    beginning: &[u8],
    error: RouterError,
    text: &str,
) -> Result<bool, Violation> {
    let serializer = sessions.conn(slot).serializer;
    let Some(Head { code, request, options }) = Head::read(serializer, beginning) else {
        return Ok(false);
    };
    if sequence::holds_back(sessions, slot, (code, request), beginning, || {
        Fate::Refused((error, text.to_owned()))
    }) {
        return Ok(true);
    }
    let is_set = |key| options.map(|options| matches!(options.get(key), Some(Value::Bool(true))));
    let more = is_set("progress") == Some(true);
    let is_answered = match (code, sessions.router.dealer.state_of(slot, request)) {
        (code::CALL, CallState::Whole) => None,
        (code::CALL, CallState::Unfinished) => {
            sessions.router.dealer.drop_continuation(slot, request, more);
            return Ok(true);
        }
        (code::PUBLISH, _) => is_set("acknowledge"),
        _ => Some(true),
    };
    let Some(is_answered) = is_answered else { return Ok(false) };
    sessions.count(Counter::LimitReached);
    match clients::request_of(code) {
        Some(Verb::Call) => sessions.refuse_call(slot, (request, more), (error, text.to_owned()))?,
        Some(verb) => {
            sessions.in_sequence(slot, verb, request)?;
            if is_answered {
                sessions.router.cx.refuse(slot, verb, request, error, text);
            }
        }
        None => {
            requests::refuse_answer(&mut sessions.router, slot, message::name(code), request, error, text)?
        }
    }
    Ok(true)
}
