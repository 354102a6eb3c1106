//! The control plane's calls of the meta API, which it makes for administrators. They have no session.

use crate::dispatch::Router;
use crate::error::{Refused, RouterError, refuse};
use crate::meta::gather::{Asker, realm_of};
use crate::meta::procedures::{Arguments, question, result};
use crate::meta::query::{Part, Query};
use crate::meta::{Meta, retained, survey};
use crate::sessions::SessionTable;
use crate::uplink::FeedUp;
use base::ids::RealmId;
use base::uri::wamp;
use codec::wamp::{OwnedValue, Payload, Serializer};
use model::security::order::{Order, Reply};
use model::uplink::{ReplyTo, ToControl};

impl Meta {
    /// Replies at once, or when all shards and nodes have answered.
    pub fn asked_by_control(&mut self, router: &mut Router<impl SessionTable>, to: ReplyTo, order: &Order) {
        if let Err((error, text)) = self.begin(router, to, order) {
            send_reply(router, to, Reply::failed(error.uri(), text));
        }
    }

    fn begin(
        &mut self,
        router: &mut Router<impl SessionTable>,
        to: ReplyTo,
        order: &Order,
    ) -> Result<(), Refused> {
        let id = RealmId::of(&order.asker.realm);
        let part = |text: &str| (!text.is_empty()).then_some(text.as_bytes().to_vec());
        let (args, kwargs) = (part(&order.args), part(&order.kwargs));
        let payload = Payload { args: args.as_deref(), kwargs: kwargs.as_deref() };
        let given = Arguments::read(Serializer::Json, payload)?;
        let query = match order.procedure.strip_prefix("survey.") {
            Some(subject) => Some(survey::question(subject, &given)?),
            None if order.procedure.starts_with("retained.") => {
                Some(retained::question(&order.procedure, &given)?)
            }
            None => question(&order.procedure, 0, id, &given)?,
        };
        let Some(query) = query else {
            return refuse(RouterError::NoSuchProcedure, "the data plane does not answer this");
        };
        let realm = realm_of(router, id, &query);
        let realm = realm.ok_or_else(|| (RouterError::NoSuchRealm, "there is no such realm".to_owned()))?;
        self.ask(router, Asker::Control(to), realm, query);
        Ok(())
    }

    /// Without `part`, too many queries were open.
    pub(super) fn reply_to_control(
        router: &mut Router<impl SessionTable>,
        to: ReplyTo,
        query: &Query,
        part: Option<Part>,
    ) {
        let reply = match part {
            None => Reply::failed(wamp::UNAVAILABLE, "too many questions to the router are under way"),
            // The realm is needed only for route ids, which the control plane never requests.
            Some(part) => match result(query, RealmId(0), &part) {
                Err((error, text)) => Reply::failed(error.uri(), text),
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
        send_reply(router, to, reply);
    }
}

fn send_reply(router: &mut Router<impl SessionTable>, to: ReplyTo, reply: Reply) {
    router
        .cx
        .env
        .reports
        .push_back(FeedUp::Send { link: to.link, message: ToControl::Reply { id: to.id, reply } });
}
