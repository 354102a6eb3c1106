//! Calls to the router's own procedures.

use crate::wamp::Sessions;
use crate::wamp::testaments::scope;
use base::ids::RouteKind;
use base::uri::{order_name, wamp};
use model::coordination::Procedure;
use model::metrics::Counter;
use router::meta::Meta;
use router::meta::gather::Asker;
use router::meta::procedures::{Arguments, Refused, question, refuse};
use router::meta::query::Part;
use router::values::{Calling, Route};

impl Sessions {
    /// Handles a CALL to a reserved URI. Returns the route of the call, or `None` if it has been answered.
    #[cold]
    pub(crate) fn call_router(&mut self, slot: u32, procedure: &str, calling: &Calling<'_>) -> Option<Route> {
        self.serve(slot, procedure, calling).unwrap_or_else(|(uri, text)| {
            self.router.dealer.answer_error(&mut self.router.cx, calling.caller, uri, &text);
            None
        })
    }

    fn serve(&mut self, slot: u32, procedure: &str, calling: &Calling<'_>) -> Result<Option<Route>, Refused> {
        if let Some(procedure) = Procedure::of(procedure) {
            return self.coordinate(slot, procedure, calling);
        }
        if let Some(name) = order_name(procedure) {
            return self.order(slot, name, calling);
        }
        let session = self.router.cx.clients.session(slot);
        if let Some(refused) = session.rules.api_refusal(procedure, RouteKind::Procedure) {
            self.router.cx.core.metrics.count(Counter::FeaturesRefused);
            return Err(refused);
        }
        let given = Arguments::read(calling.from, *calling.payload)?;
        self.permit_router_call(slot, procedure, &given)?;
        if procedure.starts_with(apispec::Route::FORWARD_PREFIX)
            && self.router.cx.clients.at(slot).is_hosted()
        {
            Meta::answer_value(&mut self.router, calling.caller, None, &Part::default());
            return Ok(None);
        }
        let session = self.router.cx.clients.session(slot);
        let (me, realm) = (session.id, session.realm);
        let query = match procedure {
            "wamp.session.add_testament" | "wamp.session.flush_testaments" => {
                if procedure == "wamp.session.add_testament" {
                    self.add_testament(slot, &given)?;
                } else {
                    let scope = scope(&given)?;
                    let testaments = &mut self.router.cx.clients.session(slot).testaments;
                    testaments.retain(|(kept, _)| *kept != scope);
                }
                Meta::answer_value(&mut self.router, calling.caller, None, &Part::default());
                return Ok(None);
            }
            "wamp.session.renew_token" => {
                return self.renew_login(calling.caller, &given).map(|()| Some(Route::Nowhere));
            }
            "wamp.subscription.get_events" => Some(Meta::events_query(&mut self.router, slot, &given)?),
            _ => question(procedure, me, self.router.cx.routes.realms[realm as usize].id, &given)?,
        };
        let Some(query) = query else {
            return refuse(wamp::NO_SUCH_PROCEDURE, format!("the router has no procedure {procedure}"));
        };
        Ok(self.meta.ask(&mut self.router, Asker::Session(calling.caller), realm, query).map(Route::Asked))
    }
}
