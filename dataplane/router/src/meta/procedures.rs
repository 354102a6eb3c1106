//! The router's own procedures: from arguments to queries, and from answers to results (WAMP, advanced
//! profile, "Session Meta API", "Registration Meta API", "Subscription Meta API").
//!
//! Beyond the specification, lists take the keywords `limit` and `after` (an id) for paging. In results,
//! `more` means that a list was truncated, and `partial` that a node or shard did not answer in time.

use crate::dispatch::Router;
use crate::error::{Refused, RouterError, refuse};
use crate::mesh::Caller;
use crate::meta::Meta;
use crate::meta::look::FIXED_DETAILS;
use crate::meta::query::{IDS_MAX, Op, Part, Query, RouteInfo, TEXT_BYTES_MAX, text as text_of};
use crate::routes::precedence::precedence;
use crate::sessions::SessionTable;
use crate::values::{Answer, Answering};
use base::ids::{ID_MAX, Match, RealmId, RouteKind, route_id};
use base::time::iso_8601;
use base::uri::{UriRule, is_valid, is_valid_pattern, wamp};
use codec::wamp::{OwnedValue, Payload, Serializer};

/// Limit on the bytes of a call's arguments, which are parsed as a whole.
pub const ARGUMENTS_BYTES_MAX: usize = 64 << 10;
/// Limit on the roles of a filter.
const ROLES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct Arguments {
    args: Vec<OwnedValue>,
    kwargs: Vec<(String, OwnedValue)>,
}

impl Arguments {
    pub fn read(from: Serializer, payload: Payload<'_>) -> Result<Self, Refused> {
        if payload.bytes_len() > ARGUMENTS_BYTES_MAX {
            let text = format!("the router takes arguments of at most {ARGUMENTS_BYTES_MAX} bytes");
            return refuse(RouterError::PayloadTooLarge, text);
        }
        let read = |part: Option<&[u8]>| match part.map(|bytes| OwnedValue::decode(from, bytes)) {
            None => Ok(OwnedValue::Null),
            Some(Ok(value)) => Ok(value),
            Some(Err(error)) => refuse(RouterError::InvalidArgument, error.to_string()),
        };
        let mut arguments = Self::default();
        match read(payload.args)? {
            OwnedValue::List(args) => arguments.args = args,
            OwnedValue::Null => {}
            _ => return refuse(RouterError::InvalidArgument, "the router has no codec for payloads"),
        }
        if let OwnedValue::Dict(kwargs) = read(payload.kwargs)? {
            arguments.kwargs = kwargs;
        }
        Ok(arguments)
    }

    /// A positional argument; null counts as absent.
    pub fn at(&self, at: usize) -> Option<&OwnedValue> {
        self.args.get(at).filter(|value| !value.is_null())
    }

    pub fn named(&self, key: &str) -> Option<&OwnedValue> {
        let (_, value) = self.kwargs.iter().rfind(|(name, _)| name == key)?;
        (!value.is_null()).then_some(value)
    }

    /// A named argument that `read` takes, if it is there.
    pub fn option<'a, T>(
        &'a self,
        key: &str,
        allowed: &str,
        read: impl FnOnce(&'a OwnedValue) -> Option<T>,
    ) -> Result<Option<T>, Refused> {
        let Some(value) = self.named(key) else { return Ok(None) };
        read(value)
            .map(Some)
            .ok_or_else(|| (RouterError::InvalidArgument, format!("{key} must be {allowed}")))
    }

    pub fn id(&self, at: usize, what: &str) -> Result<u64, Refused> {
        match self.at(at).and_then(OwnedValue::as_whole) {
            Some(id) => Ok(id),
            None => refuse(RouterError::InvalidArgument, format!("argument {at} must be the id of a {what}")),
        }
    }

    pub fn text(&self, at: usize, what: &str) -> Result<&str, Refused> {
        match self.at(at).and_then(OwnedValue::as_str) {
            Some(text) if text.len() <= TEXT_BYTES_MAX => Ok(text),
            _ => refuse(RouterError::InvalidArgument, format!("argument {at} must be a string: {what}")),
        }
    }

    fn roles(&self) -> Result<Vec<String>, Refused> {
        let Some(filter) = self.at(0) else { return Ok(Vec::new()) };
        let text = || format!("argument 0 must be a list of up to {ROLES_MAX} authroles");
        let Some(roles) = filter.as_list().filter(|roles| roles.len() <= ROLES_MAX) else {
            return refuse(RouterError::InvalidArgument, text());
        };
        roles.iter().map(text_of).collect::<Option<_>>().ok_or_else(|| (RouterError::InvalidArgument, text()))
    }

    /// Reason and message for a GOODBYE or a revocation.
    fn reason(&self) -> Result<[String; 2], Refused> {
        let reason = match self.named("reason").map(OwnedValue::as_str) {
            None => wamp::KILLED,
            Some(Some(reason)) if is_valid(reason, UriRule::Loose) => reason,
            Some(_) => return refuse(RouterError::InvalidUri, "reason must be a valid URI"),
        };
        let allowed = format!("a string of at most {TEXT_BYTES_MAX} bytes");
        let message = self.option("message", &allowed, text_of)?.unwrap_or_default();
        Ok([reason.to_owned(), message])
    }

    fn page(&self, query: &mut Query) -> Result<(), Refused> {
        let up_to = |key, max: u64| {
            let allowed = format!("an integer up to {max}");
            self.option(key, &allowed, |value| value.as_whole().filter(|value| *value <= max))
        };
        query.limit = up_to("limit", IDS_MAX as u64)?.map_or(query.limit, |limit| limit as usize);
        query.after = up_to("after", ID_MAX)?.unwrap_or(query.after);
        Ok(())
    }

    /// The matching policy in the options of a look-up.
    fn policy(&self) -> Result<Match, Refused> {
        let name = self.at(1).and_then(|options| options.get("match")).filter(|name| !name.is_null());
        let Some(name) = name else { return Ok(Match::Exact) };
        let policy = Match::ALL.into_iter().find(|policy| name.as_str() == Some(policy.name()));
        policy.ok_or_else(|| (RouterError::InvalidArgument, "options.match is no matching policy".to_owned()))
    }
}

/// Translates a call into a query. Returns `None` if there is no such procedure.
pub fn question(
    procedure: &str,
    me: u64,
    realm: RealmId,
    given: &Arguments,
) -> Result<Option<Query>, Refused> {
    let (kind, name) = if let Some(name) = procedure.strip_prefix("wamp.session.") {
        return session_query(name, me, given);
    } else if let Some(name) = procedure.strip_prefix("wamp.registration.") {
        (RouteKind::Procedure, name)
    } else if let Some(name) = procedure.strip_prefix("wamp.subscription.") {
        (RouteKind::Topic, name)
    } else {
        return Ok(None);
    };
    let what = if kind == RouteKind::Topic { "subscription" } else { "registration" };
    let ask = |op| Query { kind, ..Query::new(op) };
    let about = |op| Ok::<_, Refused>(Query { id: given.id(0, what)?, ..ask(op) });
    let mut query = match (name, kind) {
        ("list", _) => ask(Op::ListRoutes),
        ("lookup", _) => {
            let (uri, policy) = (given.text(0, "a URI")?, given.policy()?);
            if !is_valid_pattern(uri, policy, UriRule::Loose) {
                return refuse(RouterError::InvalidUri, "argument 0 is no valid URI");
            }
            let id = route_id(realm, kind, policy, uri);
            Query { id, texts: vec!["lookup".into()], ..ask(Op::GetRoute) }
        }
        ("match", _) => Query { texts: vec![given.text(0, "a URI")?.to_owned()], ..ask(Op::MatchRoutes) },
        ("get", _) => about(Op::GetRoute)?,
        ("list_callees", RouteKind::Procedure) | ("list_subscribers", RouteKind::Topic) => {
            about(Op::ListPeers)?
        }
        ("count_callees", RouteKind::Procedure) | ("count_subscribers", RouteKind::Topic) => {
            about(Op::CountPeers)?
        }
        ("remove_callee", RouteKind::Procedure) | ("remove_subscriber", RouteKind::Topic) => {
            let [reason, _] = given.reason()?;
            Query { session: given.id(1, "session")?, texts: vec![reason], ..about(Op::RemovePeer)? }
        }
        _ => return Ok(None),
    };
    given.page(&mut query)?;
    Ok(Some(query))
}

fn session_query(name: &str, me: u64, given: &Arguments) -> Result<Option<Query>, Refused> {
    let by_name = |op, what| {
        let [reason, message] = given.reason()?;
        let texts = vec![given.text(0, what)?.to_owned(), reason, message];
        Ok::<_, Refused>(Query { session: me, texts, ..Query::new(op) })
    };
    let mut query = match name {
        "count" => Query { texts: given.roles()?, ..Query::new(Op::CountSessions) },
        "list" => Query { texts: given.roles()?, ..Query::new(Op::ListSessions) },
        "get" => Query { session: given.id(0, "session")?, ..Query::new(Op::GetSession) },
        "kill" => {
            let session = given.id(0, "session")?;
            let reason = given.reason()?;
            if session == me {
                return refuse(RouterError::NoSuchSession, "a session cannot kill itself");
            }
            Query { session, texts: reason.into(), ..Query::new(Op::Kill) }
        }
        "kill_by_authid" => by_name(Op::KillByAuthid, "an authid")?,
        "kill_by_authrole" => by_name(Op::KillByAuthrole, "an authrole")?,
        "kill_all" => Query { session: me, texts: given.reason()?.into(), ..Query::new(Op::KillAll) },
        "modify_details" => {
            let session = given.id(0, "session")?;
            let details = given.at(1).and_then(OwnedValue::as_dict).unwrap_or_default();
            if details.is_empty() || details.iter().any(|(key, _)| FIXED_DETAILS.contains(&&**key)) {
                let text = "argument 1 must be a dictionary of details that are not the router's own";
                return refuse(RouterError::InvalidArgument, text);
            }
            Query { session, details: OwnedValue::Dict(details.to_vec()), ..Query::new(Op::ModifyDetails) }
        }
        _ => return Ok(None),
    };
    given.page(&mut query)?;
    Ok(Some(query))
}

/// Translates an answer into the positional argument of the RESULT, if it has one.
pub(super) fn result(query: &Query, realm: RealmId, part: &Part) -> Result<Option<OwnedValue>, Refused> {
    let no_session = || refuse(RouterError::NoSuchSession, format!("there is no session {}", query.session));
    let no_route = || Err(no_such_route(query));
    let ids = |at: usize| OwnedValue::list(part.ids[at].iter().copied());
    let found = part.count > 0;
    Ok(Some(match query.op {
        Op::CountSessions | Op::KillByAuthrole | Op::KillAll => part.count.into(),
        Op::ListSessions | Op::KillByAuthid => ids(0),
        Op::GetSession => return part.details.clone().map_or_else(no_session, |details| Ok(Some(details))),
        Op::Kill | Op::ModifyDetails if !found => return no_session(),
        Op::ModifyDetails if part.more => {
            return refuse(RouterError::InvalidArgument, "the session's details would be too long");
        }
        Op::Kill | Op::ModifyDetails => return Ok(None),
        Op::ListRoutes => OwnedValue::dict([("exact", ids(0)), ("prefix", ids(1)), ("wildcard", ids(2))]),
        Op::MatchRoutes if query.kind == RouteKind::Procedure => {
            let best = part.routes.iter().max_by_key(|route| precedence(route.policy, &route.uri));
            best.map_or(OwnedValue::Null, |route| {
                route_id(realm, query.kind, route.policy, &route.uri).into()
            })
        }
        Op::MatchRoutes if part.ids[0].is_empty() => OwnedValue::Null,
        Op::MatchRoutes => ids(0),
        Op::GetRoute if !query.texts.is_empty() && found => query.id.into(),
        Op::GetRoute if !query.texts.is_empty() => OwnedValue::Null,
        Op::GetRoute => match part.routes.first() {
            Some(route) => route_details(query.kind, query.id, route),
            None => return no_route(),
        },
        Op::ListPeers | Op::CountPeers | Op::RemovePeer if !found => return no_route(),
        Op::ListPeers => ids(0),
        Op::Survey => OwnedValue::dict([
            ("rows", OwnedValue::Dict(part.rows().to_vec())),
            ("checked", part.count.into()),
        ]),
        Op::CountPeers => part.count.into(),
        Op::RemovePeer if part.ids[0].is_empty() => return no_session(),
        // Queries for events and statistics are answered elsewhere.
        Op::RemovePeer | Op::FindEvents | Op::GetEvents | Op::Statistics => return Ok(None),
    }))
}

pub(super) fn no_such_route(query: &Query) -> Refused {
    let (error, what) = match query.kind {
        RouteKind::Topic => (RouterError::NoSuchSubscription, "subscription"),
        RouteKind::Procedure => (RouterError::NoSuchRegistration, "registration"),
    };
    (error, format!("there is no {what} {}", query.id))
}

pub(super) fn route_details(kind: RouteKind, id: u64, route: &RouteInfo) -> OwnedValue {
    let details = [
        ("id", OwnedValue::from(id)),
        ("created", iso_8601(route.created_ms).into()),
        ("uri", route.uri.as_str().into()),
        ("match", route.policy.name().into()),
    ];
    let invoke = (kind == RouteKind::Procedure).then(|| ("invoke", route.invoke.as_str().into()));
    OwnedValue::dict(details.into_iter().chain(invoke))
}

impl Meta {
    /// Answers a call after all answers, or after the time limit. Without `part`, too many queries were open.
    pub(crate) fn answer_query(
        &mut self,
        router: &mut Router<impl SessionTable>,
        caller: Caller,
        query: &Query,
        part: Option<Part>,
    ) {
        let Some(session) = router.cx.clients.of_owner(caller.owner) else { return };
        let realm = router.cx.routes.realms[session.realm].id;
        let answered = match part {
            None => refuse(RouterError::Unavailable, "too many questions to the router are under way"),
            Some(part) if query.op.is_about_events() => self.finish_events(router, caller, query, part),
            Some(part) => {
                result(query, realm, &part).map(|it| Self::answer_value(router, caller, it.as_ref(), &part))
            }
        };
        if let Err((error, text)) = answered {
            router.dealer.answer_error(&mut router.cx, caller, error, &text);
        }
    }

    pub fn answer_value(
        router: &mut Router<impl SessionTable>,
        caller: Caller,
        value: Option<&OwnedValue>,
        part: &Part,
    ) {
        let args = value.map(|value| OwnedValue::List(vec![value.clone()]).to_bytes(Serializer::MsgPack));
        send_result(router, caller, Serializer::MsgPack, args, part, None);
    }
}

/// Sends a RESULT that says whether `part` was truncated or is incomplete, and which publications are
/// `unknown`.
pub(super) fn send_result(
    router: &mut Router<impl SessionTable>,
    caller: Caller,
    from: Serializer,
    args: Option<Vec<u8>>,
    part: &Part,
    unknown: Option<OwnedValue>,
) {
    let flags = [("more", part.more), ("partial", part.partial)].into_iter().filter(|(_, is_so)| *is_so);
    let keywords = flags.map(|(key, _)| (key, OwnedValue::Bool(true)));
    let keywords: Vec<_> = keywords.chain(unknown.map(|unknown| ("unknown", unknown))).collect();
    let kwargs = (!keywords.is_empty()).then(|| OwnedValue::dict(keywords).to_bytes(from));
    // A message with keyword arguments needs a list of positional ones.
    let args = args.or_else(|| kwargs.is_some().then(|| OwnedValue::List(Vec::new()).to_bytes(from)));
    let payload = &Payload { args: args.as_deref(), kwargs: kwargs.as_deref() };
    let answering = Answering { kind: Answer::Result, ppt: &[], from, payload };
    router.dealer.answer(&mut router.cx, caller, &answering);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(args: &str, kwargs: &str) -> Arguments {
        let payload = Payload { args: Some(args.as_bytes()), kwargs: Some(kwargs.as_bytes()) };
        Arguments::read(Serializer::Json, payload).expect("JSON")
    }

    fn query_for(procedure: &str, args: &str, kwargs: &str) -> Result<Option<Query>, RouterError> {
        question(procedure, 7, RealmId(1), &given(args, kwargs)).map_err(|(error, _)| error)
    }

    #[test]
    fn wrong_arguments_get_the_specified_errors() {
        for (procedure, args, kwargs, error) in [
            ("wamp.session.get", "[]", "{}", RouterError::InvalidArgument),
            ("wamp.session.get", "[\"x\"]", "{}", RouterError::InvalidArgument),
            ("wamp.session.kill", "[7]", "{}", RouterError::NoSuchSession),
            ("wamp.session.kill", "[8]", "{\"reason\":\"a b\"}", RouterError::InvalidUri),
            ("wamp.session.kill", "[8]", "{\"reason\":\"\"}", RouterError::InvalidUri),
            ("wamp.session.kill", "[8]", "{\"message\":1}", RouterError::InvalidArgument),
            ("wamp.session.kill_by_authid", "[8]", "{}", RouterError::InvalidArgument),
            ("wamp.session.count", "[\"anonymous\"]", "{}", RouterError::InvalidArgument),
            ("wamp.session.list", "[]", "{\"limit\":10001}", RouterError::InvalidArgument),
            ("wamp.session.modify_details", "[8,{\"authid\":1}]", "{}", RouterError::InvalidArgument),
            ("wamp.registration.lookup", "[\"a\",{\"match\":\"x\"}]", "{}", RouterError::InvalidArgument),
            ("wamp.subscription.lookup", "[\"a..b\"]", "{}", RouterError::InvalidUri),
        ] {
            assert_eq!(query_for(procedure, args, kwargs), Err(error), "{procedure} {args} {kwargs}");
        }
    }

    #[test]
    fn null_counts_as_absent_and_unknown_names_are_no_procedures() {
        let query = query_for("wamp.session.count", "[null]", "{\"reason\":null}").unwrap().unwrap();
        assert_eq!(query, Query::new(Op::CountSessions));
        for name in
            ["wamp.session.x", "wamp.registration.list_subscribers", "wamp.subscription.remove_callee"]
        {
            assert_eq!(query_for(name, "[1,2]", "{}"), Ok(None), "{name}");
        }
    }

    #[test]
    fn oversized_arguments_are_refused() {
        let long = format!("[\"{}\"]", "x".repeat(ARGUMENTS_BYTES_MAX));
        let payload = Payload { args: Some(long.as_bytes()), kwargs: None };
        let refused = Arguments::read(Serializer::Json, payload).map_err(|(error, _)| error);
        assert_eq!(refused.err(), Some(RouterError::PayloadTooLarge));
    }
}
