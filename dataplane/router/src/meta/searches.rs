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
use crate::meta::survey::Survey;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::{RouteKind, ShardId};
use model::metrics::Counter;
use std::time::{Duration, Instant};

/// Cost of checking a session, route or event.
const CHECK_NS: usize = 200;
/// Limit on waiting searches of a shard; beyond it a search ends after its first slice.
const SEARCHES_MAX: usize = 64;
/// Time limit of a search. After it nobody waits for the result.
pub(super) const SEARCH_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) enum Place {
    /// After the session with this id.
    Sessions(u64),
    /// After the route with this id and index.
    Routes(u64, u32),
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
        let steps = router.cx.env.budget.steps(CHECK_NS);
        let mut checks = steps;
        let done = match self.place {
            Place::Sessions(_) => self.search_sessions(router, &mut checks),
            Place::Routes(..) => self.search_routes(router, &mut checks),
            Place::Events(_) => self.search_events(router, &mut checks),
        };
        if self.query.op == Op::Survey {
            self.part.count += (steps - checks) as u64;
        }
        // A slice without anything to check has a cost too.
        router.cx.env.budget.spend((steps - checks + 1) * CHECK_NS);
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
                if part.more {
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
        let survey = Survey::of(query);
        let ids = if query.kind == RouteKind::Topic { router.broker.ids() } else { &router.dealer.ids };
        for (next, at) in ids.after((*id, *index)) {
            if *checks == 0 {
                return false;
            }
            *checks -= 1;
            (*id, *index) = (next, at);
            let Some(route) = router.route_at(query.kind, *realm, at) else { continue };
            if let Some(survey) = survey {
                survey.check_route(router, next, &route, part);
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
