//! Calls of `signalbox.` and `bondy.` procedures, which the control plane answers.
//!
//! ```text
//! CALL ─▶ place_order ─ Request::Order ─▶ control plane ─ Answer::Order ─▶ order_ended ─▶ RESULT or ERROR
//! ```
//! They exist in realms with rules only: in others, clients may register such names, as they always could,
//! and nobody is asked who they are. Invariants: each call is answered once; a call that was cancelled may
//! still be done.

use crate::conn::conns::Conns;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::users::revoking;
use apispec::SPEC_BYTES_MAX;
use base::ids::RealmId;
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Slot;
use model::metrics::Counter;
use model::security::order::{ADMIN_REALM, Asker, Order};
use model::uplink::{Class, Failure, ORDER_ARGUMENTS_BYTES_MAX, Request};
use router::Router;
use router::error::{Refused, RouterError, refuse};
use router::mesh::Caller;
use router::meta::procedures::ARGUMENTS_BYTES_MAX;
use router::uplink::{Outcome, Waiter};
use router::values::{Answer, Answering, Calling, Route};

/// Passes a call on. `name` is the procedure without its first component.
pub(super) fn place_order(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    name: &str,
    calling: &Calling<'_>,
) -> Result<Option<Route>, Refused> {
    let control = &sessions.router.cx.env.control;
    let is_own = |waiter: &Waiter| matches!(waiter, Waiter::Admin(it) if it.owner == calling.caller.owner);
    let of_session = control.pending(Class::Admin).filter(|order| is_own(&order.waiter)).count();
    if !control.has_room(Class::Admin, 1) || of_session >= ORDERS_OF_SESSION_MAX {
        sessions.count(Counter::LimitReached);
        return refuse(RouterError::Unavailable, "too many calls to the control plane are under way");
    }
    let bytes_max = if name.starts_with("http_gateway.api.") { SPEC_BYTES_MAX } else { ARGUMENTS_BYTES_MAX };
    let too_long = || {
        let text = format!("the control plane takes arguments of at most {bytes_max} bytes");
        refuse(RouterError::PayloadTooLarge, text)
    };
    if calling.payload.bytes_len() > bytes_max {
        return too_long();
    }
    let json = |part: Option<&[u8]>| match part {
        None => Ok(String::new()),
        Some(bytes) => match OwnedValue::decode(calling.from, bytes) {
            Ok(value) => Ok(String::from_utf8_lossy(&value.to_bytes(Serializer::Json)).into_owned()),
            Err(error) => refuse(RouterError::InvalidArgument, error.to_string()),
        },
    };
    let (args, kwargs) = (json(calling.payload.args)?, json(calling.payload.kwargs)?);
    // JSON may be several times as long as the client's format.
    if args.len() + kwargs.len() > ORDER_ARGUMENTS_BYTES_MAX {
        return too_long();
    }
    let cx = &mut sessions.router.cx;
    let origin = cx.clients.at(slot).origin.to_string();
    let session = cx.clients.session(slot);
    let realm = &cx.routes.realms[session.realm];
    let asker = Asker {
        realm: realm.settings.as_ref().map_or_else(String::new, |settings| settings.name.to_string()),
        authid: session.identity.authid.to_string(),
        origin,
        is_operator: realm.id == RealmId::of(ADMIN_REALM),
        is_viewer: false,
    };
    let order = Box::new(Order { asker, procedure: name.to_owned(), args, kwargs });
    let waiter = Waiter::Admin(calling.caller);
    let id = cx.env.control.request(cx.env.now, Class::Admin, waiter, |id| Request::Order { id, order });
    revoking::note_order(sessions, slot, name);
    Ok(Some(Route::Control(id)))
}

pub(crate) fn order_ended(router: &mut Router<Conns>, caller: Caller, outcome: Outcome<'_>) {
    let (error, text) = match outcome {
        Ok(result) => {
            let args = format!("[{result}]");
            let payload = &Payload { args: Some(args.as_bytes()), kwargs: None };
            let answering = Answering { kind: Answer::Result, ppt: &[], from: Serializer::Json, payload };
            return router.dealer.answer(&mut router.cx, caller, &answering);
        }
        Err(Failure::Refused { uri, text, .. }) => (RouterError::from_uri(uri), text),
        Err(Failure::TimedOut) => (RouterError::Unavailable, LATE),
        Err(Failure::LinkLost) => (RouterError::Unavailable, AWAY),
    };
    router.dealer.answer_error(&mut router.cx, caller, error, text);
}

const LATE: &str = "the control plane has not answered in time; it may or may not have done this";
const AWAY: &str = "the control plane is away; it may or may not have done this. Try again later";
/// Open calls of one session.
const ORDERS_OF_SESSION_MAX: usize = 16;
const _: () = assert!(SPEC_BYTES_MAX <= ORDER_ARGUMENTS_BYTES_MAX);
