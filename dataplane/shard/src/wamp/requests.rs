//! Hands CANCEL and the answers of callees to the dealer.

use crate::conn::conns::Conns;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::features::Features;
use crate::session::options::{cancel_mode, is_progress};
use crate::session::rules::answer_features;
use base::uri::{UriRule, is_valid};
use codec::wamp::message::code;
use codec::wamp::{Dict, Message, Payload};
use identity::Slot;
use model::features::Feature;
use model::metrics::Counter;
use router::Router;
use router::context::{Context, Violation};
use router::error::RouterError;
use router::mesh::Caller;
use router::values::options::passthru;
use router::values::{Answer, Answering};

/// Ignored if the call has ended; in a strict realm a violation if there never was such a call.
pub(super) fn cancel(
    router: &mut Router<Conns>,
    slot: Slot,
    request: u64,
    options: &Dict<'_>,
) -> Result<(), Violation> {
    let session = router.cx.clients.session(slot);
    if session.rules.off.has(Feature::CallCanceling) {
        router.cx.env.metrics.count(Counter::FeaturesRefused);
        return Err(Violation::tolerated("CANCEL, but call_canceling is switched off for this session"));
    }
    let (strict, is_unknown) = (session.strict, request > session.last_request && !session.may_skip_ids);
    let mode = cancel_mode(options, strict)?;
    let caller = Caller { owner: router.cx.clients.owner(router.cx.env.me, slot), request };
    if !router.dealer.cancel(&mut router.cx, caller, mode) && strict && is_unknown {
        let text = format!("CANCEL for request {request}, which is no CALL of this session");
        return Err(Violation::new(text));
    }
    Ok(())
}

#[inline]
pub(super) fn handle_yield(
    router: &mut Router<Conns>,
    slot: Slot,
    request: u64,
    options: &Dict<'_>,
    payload: &Payload<'_>,
) -> Result<(), Violation> {
    let (mut kind, mut ppt) = (Answer::Result, Vec::new());
    if !options.is_empty() {
        let session = router.cx.clients.session(slot);
        ppt = passthru(options, "YIELD", session.strict)?;
        if !ppt.is_empty() {
            session.check_announced("YIELD", Features::PASSTHRU, "payload_passthru_mode")?;
        }
        if is_progress(options, session.strict)? {
            kind = Answer::Progress;
        }
    }
    let from = router.cx.clients.at(slot).serializer;
    let answering = Answering { kind, ppt: &ppt, from, payload };
    router.dealer.answered(&mut router.cx, slot, request, &answering)
}

/// ERROR, which clients may only send in answer to an INVOCATION.
pub(super) fn handle_error(
    router: &mut Router<Conns>,
    slot: Slot,
    (kind, request): (u64, u64),
    details: &Dict<'_>,
    uri: &str,
    payload: &Payload<'_>,
) -> Result<(), Violation> {
    if kind != code::INVOCATION {
        let text = format!("ERROR.REQUEST.Type is {kind}; a client may only answer an INVOCATION (68)");
        return Err(Violation::new(text));
    }
    let ppt = passthru(details, "ERROR", router.cx.clients.session(slot).strict)?;
    let error = match RouterError::from_uri(uri) {
        RouterError::Unavailable => unavailable(&mut router.cx, slot),
        // An invalid URI would make the caller end its session over another client's mistake.
        RouterError::Custom(_) if !is_valid(uri, UriRule::Loose) => RouterError::InvalidUri,
        error => error,
    };
    let from = router.cx.clients.at(slot).serializer;
    let answering = Answering { kind: Answer::Error(error), ppt: &ppt, from, payload };
    router.dealer.answered(&mut router.cx, slot, request, &answering)
}

/// The error for a callee's `wamp.error.unavailable`, which allows the call to go to another callee
/// (WAMP, advanced profile, "Call Re-Routing"). If the callee did not announce this in a strict realm, or
/// the feature is off, it is an error like any other.
fn unavailable(cx: &mut Context<Conns>, slot: Slot) -> RouterError {
    let session = cx.clients.session(slot);
    let unannounced = session.strict && !session.features.has(Features::CALLEE_REROUTE);
    if unannounced || session.rules.off.has(Feature::CallReroute) {
        return RouterError::Unavailable;
    }
    RouterError::NoAvailableCallee
}

/// Ends the call of an answer that cannot be accepted with an error.
pub(super) fn refuse_answer(
    router: &mut Router<Conns>,
    slot: Slot,
    message: &str,
    request: u64,
    error: RouterError,
    text: &str,
) -> Result<(), Violation> {
    if let Some(caller) = router.dealer.take_invocation(&router.cx, slot, message, request)? {
        let text = format!("the callee's answer: {text}");
        router.dealer.answer_error(&mut router.cx, caller, error, &text);
    }
    Ok(())
}

/// Whether the session's rules allow a YIELD or an ERROR. If not, its call has been ended.
#[cold]
pub(super) fn allows_answer(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    message: &Message<'_>,
) -> Result<bool, Violation> {
    sessions.renew_rules(slot);
    let (Message::Yield { request, options, payload }
    | Message::Error { kind: code::INVOCATION, request, details: options, payload, .. }) = message
    else {
        return Ok(true);
    };
    let rules = &sessions.session(slot).rules;
    let Some((error, text)) = rules.refusal(answer_features(options), "", *payload) else { return Ok(true) };
    sessions.count_refusal(error);
    refuse_answer(&mut sessions.router, slot, message.name(), *request, error, &text)?;
    Ok(false)
}
