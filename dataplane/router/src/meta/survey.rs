//! Surveys: lists of the whole cluster for the console. Each shard filters its own tables and answers with
//! one page of rows, so a search costs one query however many items it checks.
//!
//! Rows travel in [`Part::details`] as a dictionary in the order of their keys. A page has the first rows
//! whose keys follow the cursor. Only the control plane begins a survey.

use crate::dispatch::Router;
use crate::error::{Refused, RouterError, refuse};
use crate::meta::endings::Shed;
use crate::meta::procedures::Arguments;
use crate::meta::query::{IDS_MAX, Op, Part, Query, text};
use crate::meta::tables::LocalRoute;
use crate::meta::traces::SECONDS_MAX;
use crate::sessions::{SessionInfo, SessionTable};
use base::ids::{Match, RouteKind};
use base::pattern::overlap;
use codec::wamp::OwnedValue;
use identity::Slot;
use model::metrics::Counter;
use model::security::folded;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// By id. With [`Query::id`], those that hold this route.
    Sessions,
    /// By URI. With [`Query::session`], those that this session holds.
    Routes,
    /// The latest first.
    Refusals,
    Shards,
    /// The sessions of each node, by the epoch of its data plane.
    Nodes,
    /// The node that is searched for ends [`Query::id`] sessions within [`Query::session`] milliseconds. Its
    /// shards take turns, beginning with number [`Query::after`].
    Shed,
    /// The trace of [`Query::session`]: a row with its state, then its messages, the latest first.
    Trace,
    /// Starts that trace, for [`Query::id`] seconds.
    TraceStart,
}

/// The terms of a survey, read from [`Query::details`].
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a> {
    pub subject: Subject,
    query: &'a Query,
    search: &'a str,
    cursor: &'a str,
}

/// Translates a question of the control plane into a query.
pub(super) fn question(subject: &str, given: &Arguments) -> Result<Query, Refused> {
    let number = |key| given.option(key, "a whole number", OwnedValue::as_whole);
    let search = given.option("search", "a text no longer than a URI", text)?.unwrap_or_default();
    let cursor = given.option("after", "a text", OwnedValue::as_str)?.unwrap_or_default();
    let (registration, subscription) = (number("registration")?, number("subscription")?);
    let is_procedure = subject == "registrations" || subject == "sessions" && registration.is_some();
    let rows = number("limit")?.unwrap_or(ROWS_MAX).clamp(1, ROWS_MAX) as usize;
    let query = Query {
        kind: if is_procedure { RouteKind::Procedure } else { RouteKind::Topic },
        id: match subject {
            "trace_start" => number("seconds")?.unwrap_or(SECONDS_MAX),
            "shed" => number("count")?.unwrap_or(0),
            _ => registration.or(subscription).unwrap_or(0),
        },
        session: number(if subject == "shed" { "within_ms" } else { "session" })?.unwrap_or(0),
        after: cursor.parse().unwrap_or(0),
        limit: match subject {
            "shards" => IDS_MAX,
            "trace" => rows + 1,
            _ => rows,
        },
        details: OwnedValue::list([subject, &search, cursor]),
        ..Query::new(Op::Survey)
    };
    if Survey::of(&query).is_none() {
        return refuse(RouterError::NoSuchProcedure, "the data plane has no such list");
    }
    Ok(query)
}

impl<'a> Survey<'a> {
    /// `None`: the query is no survey that this version knows.
    pub fn of(query: &'a Query) -> Option<Self> {
        let terms = query.details.as_list().filter(|_| query.op == Op::Survey)?;
        let [subject, search, cursor] = terms else { return None };
        let subject = match subject.as_str()? {
            "sessions" => Subject::Sessions,
            "registrations" | "subscriptions" => Subject::Routes,
            "refusals" => Subject::Refusals,
            "shards" => Subject::Shards,
            "nodes" => Subject::Nodes,
            "shed" => Subject::Shed,
            "trace" => Subject::Trace,
            "trace_start" => Subject::TraceStart,
            _ => return None,
        };
        Some(Self { subject, query, search: search.as_str()?, cursor: cursor.as_str()? })
    }

    /// Whether the answer is the same in every realm.
    pub(crate) const fn spans_realms(self) -> bool {
        matches!(self.subject, Subject::Refusals | Subject::Shards | Subject::Nodes | Subject::Shed)
    }

    /// Whether the search is a part of a user's name, in any case.
    fn is_in_name(self, name: &str) -> bool {
        name.contains(self.search) || folded(name).contains(&folded(self.search))
    }

    /// Adds the session in `slot` if it is wanted.
    pub(crate) fn check_session(
        self,
        router: &Router<impl SessionTable>,
        slot: Slot,
        session: &SessionInfo<'_>,
        part: &mut Part,
    ) {
        let identity = session.identity;
        let is_wanted = (self.query.id == 0 || router.is_holder(self.query.kind, slot, self.query.id))
            && (self.is_in_name(&identity.authid)
                || identity.authrole.contains(self.search)
                || session.client_id.is_some_and(|id| id.contains(self.search))
                || self.search.parse() == Ok(session.id)
                || self.may_be_address() && session.origin.to_string().starts_with(self.search));
        if is_wanted {
            let row = OwnedValue::dict([
                ("node", node(router)),
                ("session", session.id.into()),
                ("authid", (*identity.authid).into()),
                ("authrole", (*identity.authrole).into()),
                ("transport", router.cx.clients.transport(slot).into()),
            ]);
            self.offer(format!("{:016}", session.id), row, part);
        }
    }

    /// Adds the route with this id if its URI has the text, or its pattern matches it.
    pub(super) fn check_route(
        self,
        router: &Router<impl SessionTable>,
        id: u64,
        route: &LocalRoute<'_>,
        part: &mut Part,
    ) {
        let LocalRoute { policy, uri, invoke, holders, .. } = *route;
        let is_held = || {
            let slot = router.cx.clients.ids().get(&self.query.session);
            slot.is_some_and(|slot| router.is_holder(self.query.kind, *slot, id))
        };
        // Most routes of a long table lie outside the page, and cost no allocation.
        let is_before = uri < self.cursor && !self.cursor.starts_with(uri);
        let is_beyond = part.more && part.rows().last().is_some_and(|(last, _)| uri > last.as_str());
        let is_wanted = !is_before
            && !is_beyond
            && (uri.contains(self.search) || overlap((policy, uri), (Match::Exact, self.search)))
            && (self.query.session == 0 || is_held());
        if is_wanted {
            let row = OwnedValue::dict([
                ("holders", OwnedValue::from(holders.len())),
                ("id", id.into()),
                ("uri", uri.into()),
                ("match", policy.name().into()),
                ("invoke", invoke.into()),
            ]);
            self.offer(format!("{uri} {}", policy.name()), row, part);
        }
    }

    pub fn refusals(self, router: &Router<impl SessionTable>) -> Part {
        let (mut part, shard) = (Part::default(), shard_key(router));
        for refusal in router.cx.clients.refusals() {
            let (client, claimed) = (refusal.client.to_string(), &refusal.claimed);
            let texts = [&client, &claimed.realm, &refusal.reason];
            if self.is_in_name(&claimed.authid) || texts.iter().any(|text| text.contains(self.search)) {
                let row = OwnedValue::dict([
                    ("node", node(router)),
                    ("at_ms", refusal.at_ms.into()),
                    ("times", refusal.times.into()),
                    ("client", client.into()),
                    ("realm", claimed.realm.as_str().into()),
                    ("authid", claimed.authid.as_str().into()),
                    ("reason", refusal.reason.as_str().into()),
                ]);
                let key = format!("{:016x}-{shard}-{:016x}", !refusal.at_ms, !refusal.number);
                self.offer(key, row, &mut part);
            }
        }
        part
    }

    /// This shard's counters since its start.
    pub fn shard(self, router: &Router<impl SessionTable>) -> Part {
        let (mut part, env) = (Part::default(), &router.cx.env);
        let row = OwnedValue::dict([
            ("node", node(router)),
            ("sessions", router.cx.clients.count().into()),
            ("draining", (env.draining || env.is_stopping).into()),
            ("busy_us", env.metrics.get(Counter::BusyMicros).into()),
            ("idle_us", env.metrics.get(Counter::IdleMicros).into()),
            ("received", env.metrics.get(Counter::MessagesReceived).into()),
            ("sent", env.metrics.get(Counter::MessagesSent).into()),
            ("at_ms", env.unix_ms().into()),
        ]);
        self.offer(shard_key(router), row, &mut part);
        part
    }

    /// The rows of a node's shards add up. They count only the sessions that a rebalance can move.
    pub fn node(self, router: &Router<impl SessionTable>) -> Part {
        let (mut part, cx) = (Part::default(), &router.cx);
        let movable: u32 = cx.routes.realms.iter().map(|realm| realm.movable).sum();
        let row = [
            ("holders", OwnedValue::from(movable)),
            ("draining", (cx.env.draining || cx.env.is_stopping).into()),
        ];
        self.offer(epoch(router), OwnedValue::dict(row), &mut part);
        part
    }

    /// This shard's part of the request, if it has one.
    pub fn shed(self, router: &Router<impl SessionTable>) -> Option<Shed> {
        let (env, &Query { id: total, session: within_ms, after: first, .. }) = (&router.cx.env, self.query);
        let shards = env.config.shards as u64;
        let place = (u64::from(env.me.0) + first % shards) % shards;
        let count = u32::try_from(total / shards + u64::from(place < total % shards)).ok()?;
        let interval = Duration::from_millis(within_ms.min(SHED_MS_MAX)).checked_div(count)?;
        (self.search == epoch(router)).then_some(Shed { count: count.into(), interval })
    }

    fn may_be_address(self) -> bool {
        self.search.bytes().all(|byte| byte.is_ascii_hexdigit() || b".:".contains(&byte))
    }

    fn offer(self, key: String, row: OwnedValue, part: &mut Part) {
        if key.as_str() > self.cursor {
            part.add_row(key, row, self.query.limit.min(ROWS_MAX as usize));
        }
    }
}

/// Rows name their node by the epoch of its data plane, which `/cluster` shows.
fn node(router: &Router<impl SessionTable>) -> OwnedValue {
    epoch(router).into()
}

fn epoch(router: &Router<impl SessionTable>) -> String {
    format!("{:016x}", router.cx.env.config.epoch.0)
}

fn shard_key(router: &Router<impl SessionTable>) -> String {
    format!("{:016x}-{:03}", router.cx.env.config.epoch.0, router.cx.env.me.0)
}

/// Limit on the rows of a page. So many of the longest fit a packed part.
pub(super) const ROWS_MAX: u64 = 50;
const SHED_MS_MAX: u64 = 60_000;
