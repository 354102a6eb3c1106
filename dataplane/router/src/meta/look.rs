//! Answers queries from this shard's own sessions, subscriptions and registrations.

use crate::dispatch::Router;
use crate::error::RouterError;
use crate::meta::endings::{Ending, SessionFilter};
use crate::meta::history::start_event_search;
use crate::meta::query::{Op, Part, Query, RouteInfo};
use crate::meta::searches::{Leaders, Place, SEARCH_TIME, Search};
use crate::meta::survey::{Subject, Survey};
use crate::meta::{Meta, topics, traffic};
use crate::routes::precedence::precedence;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::{Match, RouteKind, ShardId};
use base::uri::wamp;
use codec::wamp::{OwnedValue, Serializer};
use identity::Slot;
use model::metrics::Counter;

/// With more subscribers than this, they are listed in slices.
const PEERS_AT_ONCE: u64 = 2_048;
/// Limit on the bytes that [`Op::ModifyDetails`] may add to a session's details.
const DETAILS_BYTES_MAX: usize = 8 << 10;

/// Keys of a session's details that clients cannot change.
pub(crate) const FIXED_DETAILS: [&str; 6] =
    ["session", "authid", "authrole", "authmethod", "authprovider", "transport"];

impl Meta {
    /// Answers a query for this shard. Returns `None` if this takes more than one turn: `asker`, a shard and
    /// its query token, gets the answer later.
    pub(crate) fn answer_here(
        &mut self,
        router: &mut Router<impl SessionTable>,
        realm: RealmIndex,
        query: &Query,
        asker: (ShardId, u64),
    ) -> Option<Part> {
        if let Some(terms) = super::retained::Terms::of(query) {
            return Some(terms.answer(router, realm));
        }
        let survey = Survey::of(query);
        let (part, selection) = match query.op {
            Op::KillByAuthid | Op::KillByAuthrole | Op::KillAll => {
                return (!self.kill(realm, query, Some(asker))).then(Part::default);
            }
            Op::FindEvents | Op::GetEvents => start_event_search(router, realm, query),
            _ => (self.look_up(router, realm, query), None),
        };
        let place = match (query.op, survey.map(|survey| survey.subject), selection) {
            (.., Some(selection)) => Place::Events(selection),
            (Op::CountSessions, ..) if !query.texts.is_empty() => Place::Sessions(0),
            (Op::ListPeers, ..) if part.count > PEERS_AT_ONCE => Place::Sessions(query.after),
            (Op::ListSessions, ..) | (_, Some(Subject::Sessions), _) => Place::Sessions(query.after),
            (Op::ListRoutes, ..) => Place::Routes(query.after, u32::MAX),
            (_, Some(Subject::Routes), _) => Place::Routes(0, u32::MAX),
            (_, Some(Subject::LeadingRoutes), _) => Place::Holders(0, Leaders::new()),
            _ => return Some(part),
        };
        let until = router.cx.env.now + SEARCH_TIME;
        self.search(router, Search { realm, query: query.clone(), asker, until, place, part })
    }

    /// As much of the answer as needs no search.
    fn look_up(&mut self, router: &mut Router<impl SessionTable>, realm: RealmIndex, query: &Query) -> Part {
        let mut part = Part::default();
        let session = router.cx.clients.slot_of(realm, query.session);
        match query.op {
            // Without a role filter, the realm has the count.
            Op::CountSessions if query.texts.is_empty() => {
                part.count = router.cx.routes.realms[realm].sessions.into()
            }
            Op::GetSession => {
                part.details = session.map(|slot| router.cx.clients.describe(slot).into());
                part.count = session.is_some().into();
            }
            Op::Kill => part.count = (session.is_some() && self.kill(realm, query, None)).into(),
            Op::ModifyDetails => {
                part = session.and_then(|slot| modify_details(router, slot, query)).unwrap_or(part)
            }
            Op::MatchRoutes => part = match_routes(router, realm, query),
            Op::Statistics => part = super::statistics::counters(router, realm, query.limit),
            Op::GetRoute => {
                router.routes_of(query.kind, realm, query.id).iter().for_each(|it| part.add_route(it.info()));
                part.count = part.routes.len() as u64;
            }
            Op::CountPeers | Op::ListPeers | Op::RemovePeer => part = peers(router, realm, query),
            Op::Survey => match Survey::of(query).map(|survey| (survey.subject, survey)) {
                None => part.partial = true,
                Some((Subject::Sessions | Subject::Routes | Subject::LeadingRoutes, _)) => {}
                Some((Subject::NamedRoutes, survey)) => part = survey.named_routes(router, realm),
                Some((Subject::Refusals, survey)) => part = survey.refusals(router),
                Some((Subject::Flapping { .. }, survey)) => {
                    part = survey.flapping(router, realm, &self.flapping)
                }
                Some((Subject::Shards, survey)) => part = survey.shard(router),
                Some((Subject::Nodes, survey)) => part = survey.node(router),
                Some((Subject::Shed, survey)) => self.shed = survey.shed(router).or(self.shed),
                Some((Subject::Trace, _)) => part = self.traces.page(router, realm, query),
                Some((Subject::TraceStart, _)) => {
                    part = self.traces.start(router, realm, query);
                    self.begin_observing(router);
                }
                Some((Subject::Watch, survey)) => part = self.watch(router, realm, survey),
                Some((Subject::Traffic, survey)) => part = traffic::traffic(router, realm, survey),
                Some((Subject::Topics, survey)) => part = topics::topics(router, realm, survey),
            },
            _ => {}
        }
        part
    }

    /// Requests the end of sessions (WAMP, advanced profile, "Session Meta API"); `asker` is answered
    /// afterwards. False: the query is malformed.
    fn kill(&mut self, realm: RealmIndex, query: &Query, asker: Option<(ShardId, u64)>) -> bool {
        let (whom, reason, message) = match (query.op, &*query.texts) {
            (Op::Kill, [reason, message]) => (SessionFilter::Session(query.session), reason, message),
            (Op::KillAll, [reason, message]) => (SessionFilter::All, reason, message),
            (Op::KillByAuthid, [who, reason, message]) => {
                (SessionFilter::Authid(who.clone()), reason, message)
            }
            (Op::KillByAuthrole, [who, reason, message]) => {
                (SessionFilter::Authrole(who.clone()), reason, message)
            }
            _ => return false,
        };
        self.endings.push(Ending {
            realm,
            whom,
            except: query.session,
            reason: reason.clone(),
            message: message.clone(),
            silent: query.op == Op::KillAll,
            counter: Some(Counter::KilledMeta),
            limit: query.limit,
            asker,
        });
        true
    }
}

/// `None` if the query is malformed.
fn modify_details(router: &mut Router<impl SessionTable>, slot: Slot, query: &Query) -> Option<Part> {
    let mut details = router.cx.clients.joined(slot).details.to_vec();
    for (key, value) in query.details.as_dict()?.iter().filter(|(key, _)| !FIXED_DETAILS.contains(&&**key)) {
        details.retain(|(known, _)| known != key);
        if !value.is_null() {
            details.push((key.clone(), value.clone()));
        }
    }
    let more = OwnedValue::Dict(details.clone()).to_bytes(Serializer::MsgPack).len() > DETAILS_BYTES_MAX;
    if more {
        router.cx.env.metrics.count(Counter::LimitReached);
    } else {
        router.cx.clients.set_details(slot, details);
    }
    Some(Part { count: 1, more, ..Part::default() })
}

/// All subscriptions that match a URI, or this shard's best matching registration.
fn match_routes(router: &Router<impl SessionTable>, realm: RealmIndex, query: &Query) -> Part {
    let mut part = Part::default();
    let Some(uri) = query.texts.first() else { return part };
    let state = &router.cx.routes.realms[realm];
    match query.kind {
        RouteKind::Topic => {
            state.topics.for_each_match(uri, |_, _, topic| {
                part.ids[0].extend(router.broker.listed(realm, *topic).map(|topic| topic.id));
            });
            part.bound(query.limit);
        }
        RouteKind::Procedure => state.procedures.for_each_match(uri, |policy, uri, _| {
            let is_best = |known: &RouteInfo| precedence(policy, uri) > precedence(known.policy, &known.uri);
            if part.routes.iter().all(is_best) {
                let (uri, invoke) = (uri.to_owned(), String::new());
                part.routes = vec![RouteInfo { policy, uri, created_ms: 0, invoke }];
            }
        }),
    }
    part.count = (part.ids[0].len() + part.routes.len()) as u64;
    part
}

/// Counts the holders of a route. `ids[0]` lists them if that is asked for and they are few, or has the one
/// that was removed.
fn peers(router: &mut Router<impl SessionTable>, realm: RealmIndex, query: &Query) -> Part {
    let routes = router.routes_of(query.kind, realm, query.id);
    let mut part = Part { count: routes.iter().map(|it| it.holders.len() as u64).sum(), ..Part::default() };
    if query.op == Op::ListPeers && part.count <= PEERS_AT_ONCE {
        let sessions = routes.iter().flat_map(|it| it.holders).filter_map(|it| router.cx.clients.info(*it));
        part.ids[0].extend(sessions.map(|session| session.id).filter(|id| *id > query.after));
        part.bound(query.limit);
    } else if query.op == Op::RemovePeer
        && let Some(slot) = router.cx.clients.slot_of(realm, query.session)
    {
        let reason = RouterError::from_uri(query.texts.first().map_or(wamp::KILLED, |reason| &**reason));
        let taken = match query.kind {
            RouteKind::Topic => router.broker.revoke(&mut router.cx, slot, query.id, reason),
            RouteKind::Procedure => router.dealer.revoke(&mut router.cx, slot, query.id, reason),
        };
        part.ids[0].extend(taken.then_some(query.session));
    }
    part
}

const _: () =
    assert!(Match::Exact as usize == 0 && Match::Prefix as usize == 1 && Match::Wildcard as usize == 2);
