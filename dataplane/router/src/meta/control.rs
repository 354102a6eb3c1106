//! Questions of the control plane, which administrators ask it: the meta API without a session.

use crate::dispatch::Router;
use crate::meta::gather::{Asker, realm_of};
use crate::meta::procedures::{Arguments, Refused, question, refuse, result};
use crate::meta::query::{Part, Query};
use crate::meta::{Meta, survey};
use crate::sessions::SessionTable;
use crate::uplink::FeedUp;
use base::ids::RealmId;
use base::uri::wamp;
use codec::wamp::{OwnedValue, Payload, Serializer};
use model::security::order::{Order, Reply};

impl Meta {
    /// Answers with [`FeedUp::Told`] under this number, at once or when all shards and nodes have answered.
    pub fn asked_by_control(&mut self, router: &mut Router<impl SessionTable>, number: u64, order: &Order) {
        if let Err((uri, text)) = self.begin(router, number, order) {
            tell(router, number, Reply::failed(uri, text));
        }
    }

    fn begin(
        &mut self,
        router: &mut Router<impl SessionTable>,
        number: u64,
        order: &Order,
    ) -> Result<(), Refused> {
        let id = RealmId::of(&order.asker.realm);
        let part = |text: &str| (!text.is_empty()).then_some(text.as_bytes().to_vec());
        let (args, kwargs) = (part(&order.args), part(&order.kwargs));
        let payload = Payload { args: args.as_deref(), kwargs: kwargs.as_deref() };
        let given = Arguments::read(Serializer::Json, payload)?;
        let query = match order.procedure.strip_prefix("survey.") {
            Some(subject) => Some(survey::question(subject, &given)?),
            None => question(&order.procedure, 0, id, &given)?,
        };
        let Some(query) = query else {
            return refuse(wamp::NO_SUCH_PROCEDURE, "the data plane does not answer this");
        };
        let realm = realm_of(router, id, &query);
        let realm = realm.ok_or_else(|| (wamp::NO_SUCH_REALM, "there is no such realm".to_owned()))?;
        self.ask(router, Asker::Control(number), realm, query);
        Ok(())
    }

    /// Without `part`, too many queries were open.
    pub(super) fn tell_control(
        router: &mut Router<impl SessionTable>,
        number: u64,
        query: &Query,
        part: Option<Part>,
    ) {
        let reply = match part {
            None => Reply::failed(wamp::UNAVAILABLE, "too many questions to the router are under way"),
            // The realm is needed only for route ids, which the control plane never requests.
            Some(part) => match result(query, RealmId(0), &part) {
                Err((uri, text)) => Reply::failed(uri, text),
                Ok(value) => {
                    let value = value.unwrap_or(OwnedValue::Null);
                    let flags = [("more", part.more), ("partial", part.partial)];
                    let flags = flags.map(|(key, flag)| (key, OwnedValue::Bool(flag)));
                    let result = OwnedValue::dict([("value", value)].into_iter().chain(flags));
                    let json = String::from_utf8_lossy(&result.to_bytes(Serializer::Json)).into_owned();
                    Reply::Done { result: json }
                }
            },
        };
        tell(router, number, reply);
    }
}

fn tell(router: &mut Router<impl SessionTable>, number: u64, reply: Reply) {
    router.cx.env.reports.push_back(FeedUp::Told { number, reply: Box::new(reply) });
}
