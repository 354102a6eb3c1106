//! Surveys: lists of the whole cluster for the console. Each shard filters its own tables and answers with
//! one page of rows, so a search costs one query however many items it checks.
//!
//! Rows travel in [`Part::details`] as a dictionary in the order of their keys. A page has the first rows
//! whose keys follow the cursor. Only the control plane begins a survey.
//!
//! The terms are subject, search and cursor, and may end with a dictionary of options. Release 0.1.0 marks
//! its answer to a survey with options as partial.

use crate::dispatch::Router;
use crate::error::{Refused, RouterError, refuse};
use crate::meta::endings::Shed;
use crate::meta::flapping::Flapping;
use crate::meta::procedures::Arguments;
use crate::meta::query::{IDS_MAX, Op, Part, Query, text};
use crate::meta::rows::Keep;
use crate::meta::spelling::{Sought, as_mqtt};
use crate::meta::tables::LocalRoute;
use crate::meta::traces::SECONDS_MAX;
use crate::sessions::{SessionInfo, SessionTable};
use crate::values::RealmIndex;
use base::ids::RouteKind;
use codec::topics::Space;
use codec::wamp::OwnedValue;
use identity::Slot;
use model::metrics::{Counter, Gauge, INSIDE_SLOTS};
use model::security::folded;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// By id, or by the option `sort`. With [`Query::id`], those that hold this route.
    Sessions,
    /// By URI. With [`Query::session`], those that this session holds.
    Routes,
    /// The ids of those with the most holders.
    LeadingRoutes,
    /// Those whose ids are in the option `keys`.
    NamedRoutes,
    /// The latest first.
    Refusals,
    /// Of one realm, or of all.
    Flapping {
        of_all: bool,
    },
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
    /// Begins or renews the sampling of traffic, for all realms with the option `all`.
    Watch,
    Traffic,
    Topics,
}

/// The terms of a survey, read from [`Query::details`].
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a> {
    pub subject: Subject,
    query: &'a Query,
    pub(super) search: &'a str,
    pub(super) cursor: &'a str,
    options: Option<&'a OwnedValue>,
}

/// Translates a question of the control plane into a query.
pub(super) fn question(subject: &str, given: &Arguments) -> Result<Query, Refused> {
    let options = given.named("options").filter(|_| subject.ends_with(EXTENDED));
    let subject = subject.strip_suffix(EXTENDED).unwrap_or(subject);
    let number = |key| given.option(key, "a whole number", OwnedValue::as_whole);
    let search = given.option("search", "a text no longer than a URI", text)?.unwrap_or_default();
    let cursor = given.option("after", "a text", OwnedValue::as_str)?.unwrap_or_default();
    let (registration, subscription) = (number("registration")?, number("subscription")?);
    let is_procedure = subject == "registrations" || subject == "sessions" && registration.is_some();
    let rows = number("limit")?.unwrap_or(ROWS_MAX).clamp(1, ROWS_MAX) as usize;
    let terms = [subject, &search, cursor].map(OwnedValue::from);
    let details = OwnedValue::list(terms.into_iter().chain(options.cloned()));
    let query = Query {
        kind: if is_procedure { RouteKind::Procedure } else { RouteKind::Topic },
        id: match subject {
            "trace_start" => number("seconds")?.unwrap_or(SECONDS_MAX),
            "shed" => number("count")?.unwrap_or(0),
            _ => registration.or(subscription).unwrap_or(0),
        },
        session: number(if subject == "shed" { "within_ms" } else { "session" })?.unwrap_or(0),
        after: cursor.parse().ok().filter(|_| options.is_none()).unwrap_or(0),
        limit: match subject {
            "shards" => IDS_MAX,
            "trace" => rows + 1,
            _ if Keep::of(&details) == Keep::Leaders => LEADERS_MAX,
            _ => rows,
        },
        details,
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
        let (subject, search, cursor, options) = match terms {
            [subject, search, cursor] => (subject, search, cursor, None),
            [subject, search, cursor, options] => (subject, search, cursor, Some(options)),
            _ => return None,
        };
        let subject = match subject.as_str()? {
            "sessions" => Subject::Sessions,
            "registrations" | "subscriptions" => match options.and_then(|options| options.get("keys")) {
                Some(_) => Subject::NamedRoutes,
                None if Keep::of(&query.details) == Keep::Leaders => Subject::LeadingRoutes,
                None => Subject::Routes,
            },
            "refusals" => Subject::Refusals,
            "flapping" => Subject::Flapping { of_all: false },
            "all_flapping" => Subject::Flapping { of_all: true },
            "shards" => Subject::Shards,
            "nodes" => Subject::Nodes,
            "shed" => Subject::Shed,
            "trace" => Subject::Trace,
            "trace_start" => Subject::TraceStart,
            "watch" => Subject::Watch,
            "traffic" => Subject::Traffic,
            "topics" => Subject::Topics,
            _ => return None,
        };
        Some(Self { subject, query, search: search.as_str()?, cursor: cursor.as_str()?, options })
    }

    /// Whether the answer is the same in every realm.
    pub(crate) fn spans_realms(self) -> bool {
        matches!(self.subject, Subject::Refusals | Subject::Shards | Subject::Nodes | Subject::Shed)
            || self.subject == Subject::Flapping { of_all: true }
            || self.option("all").and_then(OwnedValue::as_bool) == Some(true)
    }

    pub(super) const fn has_options(self) -> bool {
        self.options.is_some()
    }

    pub(super) fn option(self, name: &str) -> Option<&'a OwnedValue> {
        self.options?.get(name)
    }

    /// An option that is a text; empty if it is absent.
    pub(super) fn text(self, name: &str) -> &'a str {
        self.option(name).and_then(OwnedValue::as_str).unwrap_or_default()
    }

    pub(super) fn keys(self) -> impl Iterator<Item = &'a str> {
        let keys = self.option("keys").and_then(OwnedValue::as_list).unwrap_or_default();
        keys.iter().filter_map(OwnedValue::as_str).take(self.limit())
    }

    pub(super) fn keep(self) -> Keep {
        Keep::of(&self.query.details)
    }

    pub(super) fn limit(self) -> usize {
        self.query.limit.min(if self.keep() == Keep::Leaders { LEADERS_MAX } else { ROWS_MAX as usize })
    }

    /// Whether the search is a part of a user's name, in any case.
    fn is_in_name(self, name: &str) -> bool {
        name.contains(self.search) || folded(name).contains(&folded(self.search))
    }

    pub(super) fn finds_session(self, session: &SessionInfo<'_>) -> bool {
        self.is_in_name(session.identity.shown_authid())
            || session.identity.authrole.contains(self.search)
            || session.client_id.is_some_and(|id| id.contains(self.search))
            || self.search.parse() == Ok(session.id)
            || self.may_be_address() && session.origin.to_string().starts_with(self.search)
    }

    /// Adds the session in `slot` if it is wanted.
    pub(crate) fn check_session(
        self,
        router: &Router<impl SessionTable>,
        slot: Slot,
        session: &SessionInfo<'_>,
        part: &mut Part,
    ) {
        let holds_route = self.query.id == 0 || router.is_holder(self.query.kind, slot, self.query.id);
        if !holds_route || !self.finds_session(session) {
            return;
        }
        let (clients, identity) = (&router.cx.clients, session.identity);
        let counts = [
            ("subscriptions", router.broker.subscriptions_held(slot)),
            ("registrations", router.dealer.registrations_held(slot)),
            ("queued_bytes", clients.queued_bytes(slot)),
        ];
        let transport = || OwnedValue::Dict(clients.transport(slot));
        let column = match self.text("sort") {
            "authid" => Some(identity.shown_authid().to_owned()),
            "authrole" => Some(identity.authrole.to_string()),
            "client_id" => Some(session.client_id.unwrap_or_default().to_owned()),
            "transport" => transport().get("type").and_then(OwnedValue::as_str).map(str::to_owned),
            "peer" => Some(session.origin.to_string()),
            "node" => Some(epoch(router)),
            sort => counts.iter().find(|(name, _)| *name == sort).map(|(_, count)| format!("{count:016}")),
        };
        // The separator sorts before the characters of a longer name.
        let key = match column {
            Some(column) => format!("={column:.SORT_CHARS_MAX$}\u{1}{:016}", session.id),
            None => format!("{:016}", session.id),
        };
        if self.may_be_on_page(&key, part) {
            let row = [
                ("node", node(router)),
                ("session", session.id.into()),
                ("authid", identity.shown_authid().into()),
                ("authrole", (*identity.authrole).into()),
                ("transport", transport()),
            ];
            let counts = counts.map(|(name, count)| (name, OwnedValue::from(count)));
            self.offer(key, OwnedValue::dict(row.into_iter().chain(counts)), part);
        }
    }

    pub(super) fn wants_route(
        self,
        router: &Router<impl SessionTable>,
        sought: &Sought<'_>,
        id: u64,
        route: &LocalRoute<'_>,
    ) -> bool {
        let is_held = || {
            let slot = router.cx.clients.ids().get(&self.query.session);
            slot.is_some_and(|slot| router.is_holder(self.query.kind, *slot, id))
        };
        sought.finds((route.policy, route.uri)) && (self.query.session == 0 || is_held())
    }

    /// Adds the route with this id if it is wanted.
    pub(super) fn check_route(
        self,
        router: &Router<impl SessionTable>,
        (space, sought): (&Space, &Sought<'_>),
        id: u64,
        route: &LocalRoute<'_>,
        part: &mut Part,
    ) {
        if self.may_be_on_page(route.uri, part) && self.wants_route(router, sought, id, route) {
            self.offer(format!("{} {}", route.uri, route.policy.name()), route_row(space, id, route), part);
        }
    }

    pub(super) fn named_routes(self, router: &Router<impl SessionTable>, realm: RealmIndex) -> Part {
        let (mut part, space) = (Part::default(), router.cx.routes.realms[realm].rules.space());
        for id in self.keys().filter_map(|key| key.parse::<u64>().ok()) {
            let routes = router.routes_of(self.query.kind, realm, id);
            let Some(first) = routes.first() else { continue };
            let others = routes[1..].iter().map(|route| route.holders.len()).sum::<usize>();
            let rows = [route_row(space, id, first), OwnedValue::dict([("holders", others)])];
            part.add_rows(rows.map(|row| (id.to_string(), row)), self.limit(), Keep::FirstKeys);
        }
        part
    }

    pub fn flapping(self, router: &Router<impl SessionTable>, realm: RealmIndex, all: &Flapping) -> Part {
        let (cx, realm) = (&router.cx, (!self.spans_realms()).then_some(realm));
        all.page((&cx.env, &cx.routes), realm, (self.search, self.cursor), self.limit())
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
        let is_drop = |counter: &&Counter| counter.describe().0 == Counter::DroppedSlow.describe().0;
        let dropped: u64 = Counter::ALL.iter().filter(is_drop).map(|it| env.metrics.get(*it)).sum();
        let queues = [Gauge::QueuedBytes, Gauge::MeshBacklogBytes, Gauge::RelayQueuedBytes];
        let row = OwnedValue::dict([
            ("node", node(router)),
            ("cpu", env.config.cpu.into()),
            ("queued_bytes", queues.iter().map(|it| env.metrics.gauge(*it)).sum::<u64>().into()),
            ("crossed", env.metrics.get(Counter::MeshMessages).into()),
            ("dropped", dropped.into()),
            ("inside", OwnedValue::list(env.metrics.counters[INSIDE_SLOTS].iter().copied())),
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

    /// False if no key that begins like this belongs on the page. That holds for most of a long table, whose
    /// rows then cost no allocation.
    fn may_be_on_page(self, start: &str, part: &Part) -> bool {
        let rows = if part.more { part.rows() } else { &[] };
        let cursor = Some(self.cursor).filter(|cursor| !cursor.is_empty());
        let (low, high) = match self.keep() {
            Keep::LastKeys => (rows.first().map(|(key, _)| key.as_str()), cursor),
            _ => (cursor, rows.last().map(|(key, _)| key.as_str())),
        };
        low.is_none_or(|low| start > low || low.starts_with(start)) && high.is_none_or(|high| start <= high)
    }

    fn offer(self, key: String, row: OwnedValue, part: &mut Part) {
        let follows = match self.keep() {
            Keep::LastKeys => self.cursor.is_empty() || key.as_str() < self.cursor,
            _ => key.as_str() > self.cursor,
        };
        if follows {
            part.add_rows([(key, row)], self.limit(), self.keep());
        }
    }
}

fn route_row(space: &Space, id: u64, route: &LocalRoute<'_>) -> OwnedValue {
    let row = [
        ("holders", OwnedValue::from(route.holders.len())),
        ("id", id.into()),
        ("uri", route.uri.into()),
        ("match", route.policy.name().into()),
        ("invoke", route.invoke.into()),
    ];
    let filter = route.is_mqtt.then(|| as_mqtt(space, route.uri)).flatten();
    OwnedValue::dict(row.into_iter().chain(filter.map(|filter| ("mqtt", filter.into()))))
}

/// Rows name their node by the epoch of its data plane, which `/cluster` shows.
pub(super) fn node(router: &Router<impl SessionTable>) -> OwnedValue {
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
/// Limit on the rows of a list that is sorted by a figure which adds up over shards.
const LEADERS_MAX: usize = 200;
/// Sessions are sorted by the beginnings of their names.
const SORT_CHARS_MAX: usize = 128;
/// Ends the subject of a question that has options, which a data plane of release 0.1.0 would ignore.
const EXTENDED: &str = ".extended";
const SHED_MS_MAX: u64 = 60_000;
