//! Calls of `signalbox.name.*`, `.lock.*`, `.group.*` and `.kv.*`, their answers, and events for one session.

use crate::conn::conns::Conns;
use crate::service::procedures::{groups, names};
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Slot;
use model::coordination::{ARGUMENTS_BYTES_MAX, INTERRUPTED, LOCK_LOST, Procedure, TOPICS, UNKNOWN};
use model::metrics::Counter;
use model::uplink::{Class, Failure, MESSAGE_BYTES_MAX};
use router::Router;
use router::context::Context;
use router::error::{Refused, RouterError, refuse};
use router::locks::LockCall;
use router::mesh::{Caller, CancelMode, Terms};
use router::rights::forbidden;
use router::sessions::SessionTable;
use router::uplink::{Channel, OpenCall, Outcome, Waiter};
use router::values::subjects::Subjects;
use router::values::{Answer, Answering, Calling, Route};

pub(super) fn call_coordination(
    router: &mut Router<Conns>,
    slot: Slot,
    procedure: &'static Procedure,
    calling: &Calling<'_>,
) -> Result<Option<Route>, Refused> {
    let cx = &mut router.cx;
    if let Some(rights) = &cx.clients.session(slot).rights
        && rights.forbidden(&Subjects::all(procedure)).is_some()
        && let Some(uri) = rights.forbidden(&Subjects::of(procedure, &arguments(calling)?))
        && !gives_up_its_own(router, slot, procedure, &arguments(calling)?)
    {
        router.cx.env.metrics.count(Counter::ForbiddenCalls);
        return refuse(RouterError::NotAuthorized, forbidden("call", &uri));
    }
    if calling.terms.is(Terms::PROGRESS) {
        return refuse(RouterError::FeatureNotSupported, "this procedure takes no progressive calls");
    }
    if groups::serve_group(router, slot, procedure.name, calling)? {
        return Ok(None);
    }
    pass_up(&mut router.cx, slot, procedure, calling).map(Some)
}

/// Whether the call can only end a holding of this session, which needs no permission.
fn gives_up_its_own(
    router: &mut Router<Conns>,
    slot: Slot,
    procedure: &Procedure,
    [args, kwargs]: &[OwnedValue; 2],
) -> bool {
    let given =
        |at: usize, keyword| args.as_list().and_then(|args| args.get(at)).or_else(|| kwargs.get(keyword));
    let name = given(0, "name").and_then(OwnedValue::as_str).unwrap_or_default();
    let token = given(1, "token").filter(|token| !token.is_null());
    let is_meant = |held: Option<u64>| token.is_none_or(|token| held.is_some() && token.as_u64() == held);
    let cx = &mut router.cx;
    match procedure.name {
        "group.leave" => !cx.clients.at(slot).is_hosted(),
        "lock.release" => {
            let held = cx.coordination.locks.token_of(cx.clients.session(slot).id, name);
            held.is_some() && is_meant(held)
        }
        "name.unregister" => router.dealer.names.held(slot, name).any(|grant| is_meant(grant.token)),
        _ => false,
    }
}

fn pass_up(
    cx: &mut Context<Conns>,
    slot: Slot,
    procedure: &'static Procedure,
    calling: &Calling<'_>,
) -> Result<Route, Refused> {
    let caller = calling.caller;
    if procedure.is_stream() && !calling.terms.is(Terms::RECEIVE_PROGRESS) {
        let text = match cx.clients.at(slot).is_hosted() {
            true => "this procedure gives a stream: send the header Accept: text/event-stream",
            false => "this procedure gives progressive results: call it with receive_progress",
        };
        return refuse(RouterError::InvalidArgument, text);
    }
    if let Some((uri, text)) = cx.coordination.refusal(&cx.env.control, caller.owner.session) {
        return refuse(RouterError::from_uri(uri), text);
    }
    let given = arguments(calling)?;
    let first = given[0].as_list().and_then(<[_]>::first);
    let call = OpenCall {
        caller: Some(caller),
        session: (!cx.clients.at(slot).is_hosted()).then_some(caller.owner.session),
        stream: procedure.is_stream().then(|| Box::new(Subjects::of(procedure, &given))),
        lock: LockCall::of(procedure.name, first.or_else(|| given[1].get("name"))),
    };
    let json = given.map(|part| match part {
        OwnedValue::Null => String::new(),
        part => String::from_utf8_lossy(&part.to_bytes(Serializer::Json)).into_owned(),
    });
    let realm = &cx.routes.realms[cx.clients.session(slot).realm];
    let Some(realm) = &realm.settings else {
        return refuse(RouterError::NoSuchRealm, "the realm was removed");
    };
    cx.env.budget.spend(calling.payload.bytes_len() * BYTE_NS);
    cx.coordination.watch(cx.env.now);
    Ok(Route::Control(cx.coordination.call(&mut cx.env, &realm.name, procedure.name, json, call)))
}

/// Sends the calls that must precede those of clients on a new uplink.
pub(crate) fn restore(router: &mut Router<Conns>) {
    names::restore_names(router);
    router.cx.coordination.release_abandoned(&mut router.cx.env);
}

pub(crate) fn call_ended(
    router: &mut Router<Conns>,
    id: u64,
    call: OpenCall,
    is_cancelled: bool,
    outcome: Outcome<'_>,
) {
    let (caller, is_stream) = (call.caller.filter(|_| !is_cancelled), call.stream.is_some());
    router.cx.coordination.call_ended(id, call, outcome.ok(), caller.is_some());
    let Some(caller) = caller else { return };
    match outcome {
        Ok(json) => answer_json(router, caller, Answer::Result, json.as_bytes(), None),
        Err(Failure::Refused { uri, text, details }) => {
            router.cx.env.metrics.count(Counter::CallsFailed);
            let text = OwnedValue::from(text).to_bytes(Serializer::Json);
            answer_json(router, caller, Answer::Error(RouterError::from_uri(uri)), &text, details);
        }
        Err(Failure::TimedOut | Failure::LinkLost) => give_up_unanswered(router, caller, is_stream),
    }
}

/// The caller that still waits for a request, and the subjects if it waits for a stream.
fn waiting(control: &Channel, id: u64) -> Option<(Caller, Option<&Subjects>)> {
    let Waiter::Coordination(call) = control.waiter(id)? else { return None };
    Some((call.caller?, call.stream.as_deref()))
}

pub(crate) fn continue_stream(router: &mut Router<Conns>, id: u64, json: &str) {
    let cx = &mut router.cx;
    let Some((caller, stream)) = waiting(&cx.env.control, id) else { return };
    let Some(&slot) = cx.clients.ids().get(&caller.owner.session) else { return };
    let realm = cx.clients.session(slot).realm;
    let session = cx.clients.renew_rights(slot, &mut cx.routes.realms[realm].rights);
    if let Some(uri) = session.rights.as_ref().and_then(|rights| rights.forbidden(stream?)) {
        return give_up(router, caller, RouterError::NotAuthorized, &forbidden("call", &uri));
    }
    let queued = cx.clients.at(slot).queued_bytes();
    if queued > 0 && queued + json.len() > cx.env.config.slow_receiver.queue_max as usize {
        let text = "this session reads too slowly; call again";
        return give_up(router, caller, RouterError::Custom(INTERRUPTED), text);
    }
    answer_json(router, caller, Answer::Progress, json.as_bytes(), None);
}

pub(crate) fn take_event(router: &mut Router<Conns>, session: u64, topic: &str, json: &str) {
    let Some(&slot) = router.cx.clients.ids().get(&session) else { return };
    if !names::name_event(router, slot, topic, json) {
        return;
    }
    let cx = &mut router.cx;
    let session = cx.clients.session(slot);
    let realm = session.realm;
    if topic == LOCK_LOST {
        cx.coordination.locks.lost(session.id, json);
    }
    if TOPICS.contains(&topic) {
        router.broker.notify(cx, slot, (realm, topic), format!("[{json}]").as_bytes());
    }
}

/// Ends the streams of a session that has lost its connection, and perhaps results with it.
pub(crate) fn interrupt_streams(router: &mut Router<Conns>, slot: Slot) {
    let cx = &mut router.cx;
    let calls = cx.coordination.calls_of(cx.clients.session(slot).id);
    let calls = calls.filter_map(|id| waiting(&cx.env.control, id));
    let streams: Vec<_> = calls.filter_map(|(caller, stream)| stream.map(|_| caller)).collect();
    for caller in streams {
        let text = "results may have been lost with the connection; call again";
        give_up(router, caller, RouterError::Custom(INTERRUPTED), text);
    }
}

/// Fails calls and warns the holders of locks if the control plane stays silent.
pub(crate) fn check_coordination(router: &mut Router<Conns>) {
    let Context { coordination, env, .. } = &mut router.cx;
    if coordination.deadline().is_none_or(|at| env.now < at) || !coordination.check(&mut env.control, env.now)
    {
        return;
    }
    for lock in coordination.locks.abandon_all() {
        take_event(router, lock.session, LOCK_LOST, &lock.json(Some("cut_off")));
    }
    if router.cx.coordination.is_stalled() {
        let control = &router.cx.env.control;
        let calls = control.pending(Class::Coordination).filter_map(|call| waiting(control, call.id));
        let callers: Vec<_> = calls.map(|(caller, stream)| (caller, stream.is_some())).collect();
        callers.into_iter().for_each(|(caller, is_stream)| give_up_unanswered(router, caller, is_stream));
    }
}

fn give_up_unanswered(router: &mut Router<Conns>, caller: Caller, is_stream: bool) {
    let (uri, text) = match is_stream {
        true => (INTERRUPTED, "this node's control plane is away; call again"),
        false => (UNKNOWN, "this node's control plane is away; it may or may not have done this"),
    };
    give_up(router, caller, RouterError::Custom(uri), text);
}

fn give_up(router: &mut Router<Conns>, Caller { owner, request }: Caller, error: RouterError, text: &str) {
    let cx = &mut router.cx;
    if cx.clients.ids().contains_key(&owner.session) {
        router.dealer.give_up_call(cx, owner.slot, request, CancelMode::KillNoWait, error, text);
    }
}

fn answer_json(router: &mut Router<Conns>, to: Caller, kind: Answer<'_>, value: &[u8], kwargs: Option<&str>) {
    let args = [b"[", value, b"]"].concat();
    let payload = &Payload { args: Some(&args), kwargs: kwargs.map(str::as_bytes) };
    let answering = Answering { kind, ppt: &[], from: Serializer::Json, payload };
    router.dealer.answer(&mut router.cx, to, &answering);
}

/// The positional and the keyword arguments; null if absent.
fn arguments(calling: &Calling<'_>) -> Result<[OwnedValue; 2], Refused> {
    if calling.payload.bytes_len() > ARGUMENTS_BYTES_MAX {
        let text = format!("this procedure takes arguments of at most {ARGUMENTS_BYTES_MAX} bytes");
        return refuse(RouterError::PayloadTooLarge, text);
    }
    let read = |part: Option<&[u8]>| {
        let value = part.map_or(Ok(OwnedValue::Null), |bytes| OwnedValue::decode(calling.from, bytes));
        value.map_err(|error| (RouterError::InvalidArgument, error.to_string()))
    };
    Ok([read(calling.payload.args)?, read(calling.payload.kwargs)?])
}

/// Estimated cost of converting a byte of arguments.
const BYTE_NS: usize = 10;
const _: () = assert!(12 * ARGUMENTS_BYTES_MAX < MESSAGE_BYTES_MAX, "a byte grows to at most 9 in JSON");
