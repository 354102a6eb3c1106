//! Searches in slices, for long lists of sessions or routes and for events of histories.
//!
//! ```text
//! query ─▶ first slice ─ finished ─▶ part
//!               └─ budget spent ─▶ waits ─▶ a slice a turn ─▶ part
//! ```
//! A search remembers the last id or key it has checked. So it finds everything that exists throughout, and
//! nothing twice; it may miss what comes or goes meanwhile. Searches take turns.

use crate::broker::history::log::Selection;
use crate::dispatch::Router;
use crate::meta::Meta;
use crate::meta::query::{Op, Part, Query};
use crate::meta::rows::Keep;
use crate::meta::spelling::Sought;
use crate::meta::survey::Survey;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::{RouteKind, ShardId};
use codec::wamp::OwnedValue;
use model::metrics::Counter;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

/// Cost of checking a session, route or event.
const CHECK_NS: usize = 200;
/// The same for a survey that sorts, and so builds a key for each.
const SORT_NS: usize = 1_000;
/// Limit on waiting searches of a shard; beyond it a search ends after its first slice.
const SEARCHES_MAX: usize = 64;
/// Time limit of a search. After it nobody waits for the result.
pub(super) const SEARCH_TIME: Duration = Duration::from_secs(2);

/// The holders and ids of the routes with the most holders so far.
pub(super) type Leaders = BinaryHeap<Reverse<(usize, u64)>>;

#[derive(Debug)]
pub(super) enum Place {
    /// After the session with this id.
    Sessions(u64),
    /// After the route with this id and index.
    Routes(u64, u32),
    /// After the routes with this id.
    Holders(u64, Leaders),
    Events(Selection),
}

/// A query, and the progress of its search.
#[derive(Debug)]
pub struct Search {
    pub(super) realm: RealmIndex,
    pub(super) query: Query,
    /// The asking shard and its query token.
    pub(super) asker: (ShardId, u64),
    pub(super) until: Instant,
    pub(super) place: Place,
    pub(super) part: Part,
}

impl Meta {
    /// Starts a search. `None` if it continues in later turns: the asking shard gets the part then.
    pub(super) fn search(
        &mut self,
        router: &mut Router<impl SessionTable>,
        mut search: Search,
    ) -> Option<Part> {
        if self.searches.is_empty() && search.slice(router) {
            return Some(search.part);
        }
        if self.searches.len() >= SEARCHES_MAX {
            router.cx.env.metrics.count(Counter::LimitReached);
            search.part.partial = true;
            if search.query.op == Op::GetEvents {
                // It is unknown whether this shard keeps the history.
                search.part.count = 0;
            }
            search.part.bound(search.query.limit);
            return Some(search.part);
        }
        self.searches.push_back(search);
        None
    }

    /// Continues waiting searches within the turn's budget.
    pub fn continue_searches(&mut self, router: &mut Router<impl SessionTable>) {
        while !router.cx.env.budget.is_spent()
            && let Some(mut search) = self.searches.pop_front()
        {
            let (shard, token) = search.asker;
            if search.until <= router.cx.env.now || shard == router.cx.env.me && !self.queries.is_open(token)
            {
                continue;
            }
            if search.slice(router) {
                self.answer_shard(router, shard, token, search.part);
            } else {
                self.searches.push_back(search);
            }
        }
    }
}

impl Search {
    /// Runs one slice. Returns whether the search is finished.
    fn slice(&mut self, router: &mut Router<impl SessionTable>) -> bool {
        let check_ns =
            if Survey::of(&self.query).is_some_and(Survey::has_options) { SORT_NS } else { CHECK_NS };
        let steps = router.cx.env.budget.steps(check_ns);
        let mut checks = steps;
        let done = match self.place {
            Place::Sessions(_) => self.search_sessions(router, &mut checks),
            Place::Routes(..) => self.search_routes(router, &mut checks),
            Place::Holders(..) => self.search_holders(router, &mut checks),
            Place::Events(_) => self.search_events(router, &mut checks),
        };
        if self.query.op == Op::Survey {
            self.part.count += (steps - checks) as u64;
        }
        // A slice without anything to check has a cost too.
        router.cx.env.budget.spend((steps - checks + 1) * check_ns);
        done
    }

    /// Sessions with certain roles, or that hold a route, by ascending id.
    fn search_sessions(&mut self, router: &Router<impl SessionTable>, checks: &mut usize) -> bool {
        let Self { realm, query, place: Place::Sessions(after), part, .. } = self else { return true };
        let survey = Survey::of(query);
        for (&id, &slot) in router.cx.clients.ids().range(after.saturating_add(1)..) {
            if *checks == 0 {
                return false;
            }
            *checks -= 1;
            *after = id;
            let Some(session) = router.cx.clients.open_in(*realm, slot) else { continue };
            if let Some(survey) = survey {
                survey.check_session(router, slot, &session, part);
                // In the order of ids, the page is complete.
                if part.more && !survey.has_options() {
                    break;
                }
                continue;
            }
            let has_role = |role: &String| session.identity.authrole == **role;
            let is_meant = match query.op {
                Op::ListPeers => router.is_holder(query.kind, slot, query.id),
                _ => query.texts.is_empty() || query.texts.iter().any(has_role),
            };
            if !is_meant {
                continue;
            }
            if query.op == Op::CountSessions {
                part.count += 1;
                continue;
            }
            part.ids[0].push(id);
            // One id above the limit shows that there are more.
            if part.ids[0].len() > query.limit {
                break;
            }
        }
        part.bound(query.limit);
        true
    }

    /// Routes held by local sessions, by ascending id, in a list for each policy.
    fn search_routes(&mut self, router: &Router<impl SessionTable>, checks: &mut usize) -> bool {
        let Self { realm, query, place: Place::Routes(id, index), part, .. } = self else { return true };
        let space = router.cx.routes.realms[*realm].rules.space();
        let survey = Survey::of(query).map(|survey| (survey, Sought::new(space, survey.search)));
        let ids = if query.kind == RouteKind::Topic { router.broker.ids() } else { &router.dealer.ids };
        for (next, at) in ids.after((*id, *index)) {
            if *checks == 0 {
                return false;
            }
            *checks -= 1;
            (*id, *index) = (next, at);
            let Some(route) = router.route_at(query.kind, *realm, at) else { continue };
            if let Some((survey, sought)) = &survey {
                survey.check_route(router, (space, sought), next, &route, part);
                continue;
            }
            let ids = &mut part.ids[route.policy as usize];
            // One id above the limit shows that there are more.
            if ids.len() <= query.limit {
                ids.push(next);
            } else if part.ids.iter().all(|ids| ids.len() > query.limit) {
                break;
            }
        }
        part.bound(query.limit);
        true
    }

    /// The routes with the most local holders, as rows that have only a rank.
    fn search_holders(&mut self, router: &Router<impl SessionTable>, checks: &mut usize) -> bool {
        let Self { realm, query, place: Place::Holders(id, leaders), part, .. } = self else { return true };
        let Some(survey) = Survey::of(query) else { return true };
        let sought = Sought::new(router.cx.routes.realms[*realm].rules.space(), survey.search);
        let ids = if query.kind == RouteKind::Topic { router.broker.ids() } else { &router.dealer.ids };
        while let Some((next, _)) = ids.after((*id, u32::MAX)).next() {
            if *checks == 0 {
                return false;
            }
            *checks -= 1;
            *id = next;
            let routes = router.routes_of(query.kind, *realm, next);
            if routes.first().is_some_and(|route| survey.wants_route(router, &sought, next, route)) {
                leaders.push(Reverse((routes.iter().map(|route| route.holders.len()).sum(), next)));
                part.more |= leaders.len() > survey.limit() && leaders.pop().is_some();
            }
        }
        let rank = |holders: usize| OwnedValue::dict([("rank", holders as f64)]);
        let rows = leaders.drain().map(|Reverse((holders, id))| (id.to_string(), rank(holders)));
        part.add_rows(rows, survey.limit(), Keep::Leaders);
        true
    }

    /// Events of a history. If the history is removed meanwhile, the search ends with what it has found.
    fn search_events(&mut self, router: &Router<impl SessionTable>, checks: &mut usize) -> bool {
        let Self { realm, query, place: Place::Events(selection), part, .. } = self else { return true };
        let log = router.broker.log_of(*realm, query.id);
        let more = log.map_or(Some(false), |log| log.continue_search(selection, checks));
        let Some(more) = more else { return false };
        (part.events, part.more) = (std::mem::take(&mut selection.events), more);
        true
    }
}
