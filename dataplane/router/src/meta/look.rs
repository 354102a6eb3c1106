//! Answers queries from this shard's own sessions, subscriptions and registrations.

use crate::broker::Topic;
use crate::dealer::Procedure;
use crate::dispatch::Router;
use crate::error::RouterError;
use crate::meta::Meta;
use crate::meta::endings::{Ending, SessionFilter};
use crate::meta::query::{Op, Part, Query, RouteInfo};
use crate::meta::searches::Place;
use crate::meta::survey::{Subject, Survey};
use crate::routes::precedence::{Precedence, precedence};
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::{Match, RouteKind, ShardId};
use base::uri::wamp;
use codec::wamp::{OwnedValue, Serializer};
use identity::Slot;
use model::metrics::Counter;

/// With more subscribers than this, they are listed in slices.
const PEERS_AT_ONCE: usize = 2_048;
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
        let mut part = Part::default();
        let place = match query.op {
            Op::KillByAuthid | Op::KillByAuthrole | Op::KillAll => {
                return (!self.kill(realm, query, Some(asker))).then_some(part);
            }
            // Without a role filter, the realm has the count.
            Op::CountSessions if query.texts.is_empty() => {
                part.count = router.cx.routes.realms[realm].sessions.into();
                return Some(part);
            }
            Op::ListRoutes => Place::Routes(query.after, u32::MAX),
            Op::ListPeers => {
                let holders = peers(router, realm, query);
                part.count = holders.len() as u64;
                if holders.len() <= PEERS_AT_ONCE {
                    let id = |slot: &Slot| Some(router.cx.clients.info(*slot)?.id);
                    part.ids[0].extend(holders.iter().filter_map(id).filter(|id| *id > query.after));
                    part.bound(query.limit);
                    return Some(part);
                }
                Place::Sessions(query.after)
            }
            Op::FindEvents | Op::GetEvents => {
                let (found, selection) = Self::start_event_search(router, realm, query);
                let Some(selection) = selection else { return Some(found) };
                part = found;
                Place::Events(selection)
            }
            Op::GetSession => {
                let found = router.cx.clients.slot_of(realm, query.session);
                part.details = found.map(|slot| router.cx.clients.describe(slot).into());
                part.count = part.details.is_some().into();
                return Some(part);
            }
            Op::Kill => {
                let is_here = router.cx.clients.slot_of(realm, query.session).is_some();
                part.count = (is_here && self.kill(realm, query, None)).into();
                return Some(part);
            }
            Op::ModifyDetails => return Some(self.modify_details(router, realm, query)),
            Op::MatchRoutes => return Some(self.match_routes(router, realm, query)),
            Op::GetRoute => {
                match query.kind {
                    RouteKind::Topic => {
                        part.routes.extend(router.broker.of_id(realm, query.id).map(RouteInfo::from))
                    }
                    RouteKind::Procedure => {
                        router.dealer.of_id(realm, query.id).for_each(|held| part.add_route(held.into()));
                    }
                }
                part.count = part.routes.len() as u64;
                return Some(part);
            }
            Op::CountPeers => {
                part.count = peers(router, realm, query).len() as u64;
                return Some(part);
            }
            Op::RemovePeer => return Some(self.remove_peer(router, realm, query)),
            Op::Survey => {
                let Some(survey) = Survey::of(query) else { return Some(Part { partial: true, ..part }) };
                match survey.subject {
                    Subject::Sessions => Place::Sessions(query.after),
                    Subject::Routes => Place::Routes(0, u32::MAX),
                    Subject::Refusals => return Some(survey.refusals(router)),
                    Subject::Shards => return Some(survey.shard(router)),
                    Subject::Trace => return Some(self.traces.page(router, realm, query)),
                    Subject::TraceStart => return Some(self.traces.start(router, realm, query)),
                }
            }
            Op::CountSessions => Place::Sessions(0),
            Op::ListSessions => Place::Sessions(query.after),
        };
        self.search(router, realm, query, asker, (place, part))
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

    fn modify_details(
        &mut self,
        router: &mut Router<impl SessionTable>,
        realm: RealmIndex,
        query: &Query,
    ) -> Part {
        let found = router.cx.clients.slot_of(realm, query.session);
        let Some(slot) = found else { return Part::default() };
        let Some(delta) = query.details.as_dict() else { return Part::default() };
        let mut details = router.cx.clients.joined(slot).details.to_vec();
        for (key, value) in delta.iter().filter(|(key, _)| !FIXED_DETAILS.contains(&&**key)) {
            details.retain(|(known, _)| known != key);
            if !value.is_null() {
                details.push((key.clone(), value.clone()));
            }
        }
        let bytes = OwnedValue::Dict(details.clone()).to_bytes(Serializer::MsgPack).len();
        if bytes > DETAILS_BYTES_MAX {
            router.cx.env.metrics.count(Counter::LimitReached);
            return Part { count: 1, more: true, ..Part::default() };
        }
        router.cx.clients.set_details(slot, details);
        Part { count: 1, ..Part::default() }
    }

    /// All subscriptions that match a URI, or this shard's best matching registration.
    fn match_routes(&self, router: &mut Router<impl SessionTable>, realm: RealmIndex, query: &Query) -> Part {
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
            RouteKind::Procedure => {
                let mut best: Option<(Precedence, Match, &str)> = None;
                state.procedures.for_each_match(uri, |policy, pattern, _| {
                    let offered = precedence(policy, pattern);
                    if best.as_ref().is_none_or(|(known, ..)| offered > *known) {
                        best = Some((offered, policy, pattern));
                    }
                });
                part.routes.extend(best.map(|(_, policy, uri)| RouteInfo {
                    policy,
                    uri: uri.to_owned(),
                    created_ms: 0,
                    invoke: String::new(),
                }));
            }
        }
        part.count = (part.ids[0].len() + part.routes.len()) as u64;
        part
    }

    /// Revokes a route of a session. `count`: the number of holders; `ids[0]`: the session if it was one.
    fn remove_peer(
        &mut self,
        router: &mut Router<impl SessionTable>,
        realm: RealmIndex,
        query: &Query,
    ) -> Part {
        let count = peers(router, realm, query).len() as u64;
        let mut part = Part { count, ..Part::default() };
        if let Some(slot) = router.cx.clients.slot_of(realm, query.session) {
            let reason = RouterError::from_uri(query.texts.first().map_or(wamp::KILLED, |reason| &**reason));
            let taken = match query.kind {
                RouteKind::Topic => router.broker.revoke(&mut router.cx, slot, query.id, reason),
                RouteKind::Procedure => router.dealer.revoke(&mut router.cx, slot, query.id, reason),
            };
            part.ids[0].extend(taken.then_some(query.session));
        }
        part
    }
}

impl From<&Topic> for RouteInfo {
    fn from(topic: &Topic) -> Self {
        let (policy, uri, created_ms) = (topic.policy, topic.uri.to_string(), topic.created_ms);
        Self { policy, uri, created_ms, invoke: String::new() }
    }
}

impl From<&Procedure> for RouteInfo {
    fn from(held: &Procedure) -> Self {
        let (policy, uri, created_ms) = (held.policy, held.uri.to_string(), held.created_ms);
        Self { policy, uri, created_ms, invoke: held.options.wish.invoke.name().to_owned() }
    }
}

/// Slots of the local holders of a subscription or registration.
fn peers(router: &Router<impl SessionTable>, realm: RealmIndex, query: &Query) -> Vec<Slot> {
    match query.kind {
        RouteKind::Topic => {
            router.broker.of_id(realm, query.id).map_or_else(Vec::new, |topic| topic.subscribers.clone())
        }
        RouteKind::Procedure => router.dealer.of_id(realm, query.id).map(|held| held.callee).collect(),
    }
}

const _: () =
    assert!(Match::Exact as usize == 0 && Match::Prefix as usize == 1 && Match::Wildcard as usize == 2);
