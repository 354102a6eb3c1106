//! Calls of `signalbox.` and `bondy.` procedures, which the control plane answers.
//!
//! ```text
//! CALL ─▶ order ─ FeedUp::Order ─▶ control plane ─ FeedDown::Answer ─▶ order_answered ─▶ RESULT or ERROR
//! ```
//! They exist in realms with rules only: in others, clients may register such names, as they always could,
//! and nobody is asked who they are. Invariants: each call is answered once; a call that was cancelled may
//! still be done.

use crate::feed::FeedUp;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::users::revoking;
use apispec::SPEC_BYTES_MAX;
use base::ids::RealmId;
use base::uri::wamp;
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Slot;
use model::metrics::Counter;
use model::security::order::{ADMIN_REALM, Asker, Order, Reply};
use router::mesh::Caller;
use router::meta::procedures::{ARGUMENTS_BYTES_MAX, Refused, refuse};
use router::values::{Answer, Answering, Calling, Route};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Calls that the control plane has not answered, by number.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    open: BTreeMap<u64, (Caller, Instant)>,
}

impl Orders {
    /// When to call [`end_late_orders`] next. All wait equally long.
    pub fn deadline(&self) -> Option<Instant> {
        self.open.first_key_value().map(|(_, (_, until))| *until)
    }

    pub fn len(&self) -> usize {
        self.open.len()
    }
}

/// Passes a call on. `name` is the procedure without its first component.
pub(super) fn place_order(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    name: &str,
    calling: &Calling<'_>,
) -> Result<Option<Route>, Refused> {
    let of_session = sessions.orders.open.values().filter(|(caller, _)| caller.owner == calling.caller.owner);
    if sessions.orders.len() >= ORDERS_MAX || of_session.count() >= ORDERS_OF_SESSION_MAX {
        sessions.count(Counter::LimitReached);
        return refuse(wamp::UNAVAILABLE, "too many calls to the control plane are under way");
    }
    let bytes_max = if name.starts_with("http_gateway.api.") { SPEC_BYTES_MAX } else { ARGUMENTS_BYTES_MAX };
    let too_long = || {
        let text = format!("the control plane takes arguments of at most {bytes_max} bytes");
        refuse(wamp::PAYLOAD_SIZE_EXCEEDED, text)
    };
    if calling.payload.bytes_len() > bytes_max {
        return too_long();
    }
    let json = |part: Option<&[u8]>| match part {
        None => Ok(String::new()),
        Some(bytes) => match OwnedValue::decode(calling.from, bytes) {
            Ok(value) => Ok(String::from_utf8_lossy(&value.to_bytes(Serializer::Json)).into_owned()),
            Err(error) => refuse(wamp::INVALID_ARGUMENT, error.to_string()),
        },
    };
    let (args, kwargs) = (json(calling.payload.args)?, json(calling.payload.kwargs)?);
    // JSON may be several times as long as the client's format.
    if args.len() + kwargs.len() > SPEC_BYTES_MAX {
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
    let (shard, number, until) = (cx.env.me, cx.env.token(), cx.env.now + ORDER_TIME);
    cx.env.reports.push_back(FeedUp::Order { shard, number, order });
    sessions.orders.open.insert(number, (calling.caller, until));
    revoking::note_order(sessions, slot, name);
    Ok(Some(Route::Asked(number)))
}

pub(crate) fn order_answered(sessions: &mut Sessions<impl Frontends>, number: u64, reply: &Reply) {
    let Some((caller, _)) = sessions.orders.open.remove(&number) else { return };
    let router = &mut sessions.router;
    match reply {
        Reply::Done { result } => {
            let args = format!("[{result}]");
            let payload = &Payload { args: Some(args.as_bytes()), kwargs: None };
            let answering = Answering { kind: Answer::Result, ppt: &[], from: Serializer::Json, payload };
            router.dealer.answer(&mut router.cx, caller, &answering);
        }
        Reply::Failed { uri, text } => router.dealer.answer_error(&mut router.cx, caller, uri, text),
    }
}

pub(crate) fn end_late_orders(sessions: &mut Sessions<impl Frontends>) {
    while sessions.orders.deadline().is_some_and(|until| until <= sessions.now())
        && let Some((number, _)) = sessions.orders.open.first_key_value()
    {
        let text = "the control plane has not answered in time; it may or may not have done this";
        order_answered(sessions, *number, &Reply::failed(wamp::UNAVAILABLE, text));
    }
}

/// Open calls of a shard, and of one session.
const ORDERS_MAX: usize = 256;
const ORDERS_OF_SESSION_MAX: usize = 16;
/// Longer than the control plane takes at most.
const ORDER_TIME: Duration = Duration::from_secs(65);
