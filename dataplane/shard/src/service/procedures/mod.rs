//! Calls to the router's own procedures.

pub(crate) mod coordination;
mod groups;
mod names;
pub(crate) mod orders;
pub(crate) mod testaments;

use crate::service::frontends::Frontends;
use crate::service::{Sessions, users};
use base::ids::RouteKind;
use base::uri::order_name;
use identity::Slot;
use model::coordination::Procedure;
use model::metrics::Counter;
use router::error::{Refused, RouterError, refuse};
use router::meta::Meta;
use router::meta::gather::Asker;
use router::meta::procedures::{Arguments, question};
use router::meta::query::Part;
use router::values::{Calling, Route};

/// Handles a CALL to a reserved URI. Returns the route of the call, or `None` if it has been answered.
#[cold]
pub(super) fn call_router(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    procedure: &str,
    calling: &Calling<'_>,
) -> Option<Route> {
    serve(sessions, slot, procedure, calling).unwrap_or_else(|(error, text)| {
        sessions.router.dealer.answer_error(&mut sessions.router.cx, calling.caller, error, &text);
        None
    })
}

fn serve(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    procedure: &str,
    calling: &Calling<'_>,
) -> Result<Option<Route>, Refused> {
    if let Some(procedure) = Procedure::of(procedure) {
        return coordination::call_coordination(&mut sessions.router, slot, procedure, calling);
    }
    if let Some(name) = order_name(procedure) {
        return orders::place_order(sessions, slot, name, calling);
    }
    let session = sessions.session(slot);
    if let Some((error, text)) = session.rules.api_refusal(procedure, RouteKind::Procedure) {
        sessions.count(Counter::FeaturesRefused);
        return refuse(error, text);
    }
    let given = Arguments::read(calling.from, *calling.payload)?;
    sessions.permit_router_call(slot, procedure, &given)?;
    let answer_empty = |router| {
        Meta::answer_value(router, calling.caller, None, &Part::default());
        Ok(None)
    };
    if procedure.starts_with(apispec::Route::FORWARD_PREFIX) && sessions.conn(slot).is_hosted() {
        return answer_empty(&mut sessions.router);
    }
    let session = sessions.session(slot);
    let (me, realm) = (session.id, session.realm);
    let query = match procedure {
        "wamp.session.add_testament" => {
            testaments::add_testament(sessions, slot, &given)?;
            return answer_empty(&mut sessions.router);
        }
        "wamp.session.flush_testaments" => {
            let scope = testaments::scope(&given)?;
            session.testaments.retain(|(kept, _)| *kept != scope);
            return answer_empty(&mut sessions.router);
        }
        "wamp.session.renew_token" => {
            return users::renew_login(sessions, calling.caller, &given).map(|()| Some(Route::Nowhere));
        }
        "wamp.subscription.get_events" => Some(Meta::events_query(&mut sessions.router, slot, &given)?),
        _ => question(procedure, me, sessions.router.cx.routes.realms[realm].id, &given)?,
    };
    let Some(query) = query else {
        return refuse(RouterError::NoSuchProcedure, format!("the router has no procedure {procedure}"));
    };
    let asker = Asker::Session(calling.caller);
    Ok(sessions.meta.ask(&mut sessions.router, asker, realm, query).map(Route::Asked))
}
