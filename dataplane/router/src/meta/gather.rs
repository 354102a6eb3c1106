//! Distributed queries to all shards of the node and all live nodes, with a time limit for their answers.
//!
//! ```text
//! caller's shard ─ Ask ─▶ other shards ─ Tell ─▶ caller's shard ─▶ RESULT
//!                └ Ask ═▶ a shard of each node ─ Ask ─▶ its others ─ Tell ─▶ it ═ Tell ═▶ caller's shard
//! ```
//! The answers of nodes that are down, unreachable or too slow are missing, and the RESULT says so.
//! Queries of other nodes have a shorter time limit than local ones, so that a slow shard there costs only
//! its own part.

use crate::context::Context;
use crate::dispatch::Router;
use crate::env::IdMap;
use crate::env::nodes::NodeSet;
use crate::mesh::{Caller, Item};
use crate::meta::changes::PendingChange;
use crate::meta::query::{Op, Part, Query};
use crate::meta::survey::Survey;
use crate::meta::{Meta, events, retained};
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::deadlines::Deadlines;
use base::ids::{RealmId, ShardId, ShardSet};
use codec::wamp::OwnedValue;
use foldhash::fast::RandomState;
use identity::Slot;
use model::metrics::Counter;
use model::relay::Kind;
use model::security::order::ADMIN_REALM;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Time limit for a session's query.
const QUERY_TIME: Duration = Duration::from_secs(2);
/// Time limit for a query of another node.
const GUEST_QUERY_TIME: Duration = Duration::from_secs(1);
/// Extra time if many sessions are to be ended.
const ENDING_TIME: Duration = Duration::from_secs(28);
/// Limit on open queries of a shard.
const QUERIES_MAX: usize = 256;
/// Limit on open light queries of a shard: who holds a route.
const LIGHT_QUERIES_MAX: usize = 16_384;
/// Limit on open queries for events, whose answers are long.
const EVENT_QUERIES_MAX: usize = 32;
/// The same for one session.
const EVENT_QUERIES_OF_SESSION_MAX: usize = 8;
/// Stands among the deadlines of queries for that of [`Meta::review`]. No query has this token.
const REVIEW: u64 = 0;
/// The same for the interval of the statistics.
const STATISTICS: u64 = u64::MAX;

const _: () = assert!(EVENT_QUERIES_OF_SESSION_MAX < EVENT_QUERIES_MAX && EVENT_QUERIES_MAX < QUERIES_MAX);
const _: () = assert!(GUEST_QUERY_TIME.as_millis() < QUERY_TIME.as_millis());

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    /// A CALL of a local session.
    Session(Caller),
    /// Another node: its circuit and its own query token.
    Node { slot: Slot, circuit: u64, token: u64 },
    /// The control plane, by its request.
    Control(model::uplink::ReplyTo),
    /// The router itself, for the change with this number, which is also the query token.
    Change(u64),
    /// The router itself, for the subscribers to a realm's statistics. Only this node is asked.
    Statistics(RealmIndex),
}

impl Asker {
    /// Whether the query costs little, so that many may be open.
    const fn is_light(self, query: &Query) -> bool {
        match self {
            Self::Session(_) | Self::Control(_) => false,
            Self::Node { .. } => matches!(query.op, Op::GetRoute),
            Self::Change(_) | Self::Statistics(_) => true,
        }
    }
}

/// Where a part of an answer comes from.
#[derive(Clone, Copy)]
enum Source {
    Shard(ShardId),
    Node(u16),
}

#[derive(Debug)]
struct OpenQuery {
    asker: Asker,
    query: Query,
    part: Part,
    shards: ShardSet,
    nodes: NodeSet,
    deadline: Instant,
}

/// The open queries of a shard, by token.
#[derive(Debug, Default)]
pub(crate) struct Queries {
    open: IdMap<OpenQuery>,
    /// Number of light queries among them.
    light: usize,
    /// Changes that wait for answers to the router's own queries.
    pub(super) changes: IdMap<PendingChange>,
    /// For each subscription or registration that may be ending, the number of the change that decides.
    pub(crate) endings: HashMap<events::Key, u64, RandomState>,
    deadlines: Deadlines<u64>,
}

impl Queries {
    pub fn new(hasher: &RandomState) -> Self {
        Self { endings: HashMap::with_hasher(hasher.clone()), ..Self::default() }
    }

    /// When to call [`Meta::end_late_queries`] next.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    pub(super) fn review_at(&mut self, at: Instant) {
        self.deadlines.insert(at, REVIEW);
    }

    fn has_room(&self, asker: Asker, query: &Query) -> bool {
        let about_events = || self.open.values().filter(|open| open.query.op.is_about_events());
        let of_session = |open: &&OpenQuery| match (open.asker, asker) {
            (Asker::Session(one), Asker::Session(other)) => one.owner == other.owner,
            _ => false,
        };
        if asker.is_light(query) {
            return self.light < LIGHT_QUERIES_MAX;
        }
        self.open.len() - self.light < QUERIES_MAX
            && (!query.op.is_about_events()
                || about_events().count() < EVENT_QUERIES_MAX
                    && about_events().filter(of_session).count() < EVENT_QUERIES_OF_SESSION_MAX)
    }

    pub(super) fn set_statistics_timer(&mut self, at: Instant) {
        self.deadlines.insert(at, STATISTICS);
    }

    /// Whether somebody still waits for the answer.
    pub fn is_open(&self, token: u64) -> bool {
        self.open.contains_key(&token)
    }

    fn take(&mut self, token: u64) -> Option<OpenQuery> {
        let open = self.open.remove(&token)?;
        self.light -= usize::from(open.asker.is_light(&open.query));
        self.deadlines.remove(open.deadline, token);
        Some(open)
    }
}

impl Meta {
    /// Sends a query to all shards and nodes. Returns its token unless it was answered at once.
    pub fn ask(
        &mut self,
        router: &mut Router<impl SessionTable>,
        asker: Asker,
        realm: RealmIndex,
        query: Query,
    ) -> Option<u64> {
        if !self.queries.has_room(asker, &query) {
            router.cx.env.metrics.count(Counter::LimitReached);
            self.finish(router, asker, &query, None);
            return None;
        }
        let token = if let Asker::Change(token) = asker { token } else { router.cx.env.token() };
        let own = self.answer_here(router, realm, &query, (router.cx.env.me, token));
        let mut shards = if own.is_none() { ShardSet::one(router.cx.env.me) } else { ShardSet::EMPTY };
        let (mut part, mut nodes) = (own.unwrap_or_default(), NodeSet::EMPTY);
        if !query.is_settled_by(&part) {
            let Context { env, relay, routes, .. } = &mut router.cx;
            let (realm, packed) = (routes.realms[realm].id, query.pack());
            for shard in env.others().iter() {
                let batch = env.mesh(shard);
                let query = batch.put(&packed);
                batch.push(Item::Ask { realm, token, query });
            }
            shards = shards.union(env.others());
            // A query of another node stays in this one, and so does one about retained events.
            let is_local = matches!(asker, Asker::Node { .. } | Asker::Statistics(_))
                || retained::Terms::of(&query).is_some();
            let live = if is_local { NodeSet::EMPTY } else { env.nodes.live() };
            let reached = live.iter().filter(|node| relay.ask(env, *node, realm, token, &packed));
            reached.for_each(|node| nodes.insert(node));
            part.partial |= nodes != live;
        }
        if shards.is_empty() && nodes.is_empty() {
            self.finish(router, asker, &query, Some(part));
            return None;
        }
        let time = if matches!(asker, Asker::Node { .. }) { GUEST_QUERY_TIME } else { QUERY_TIME };
        let deadline = router.cx.env.now + if query.op.ends_many() { time + ENDING_TIME } else { time };
        self.queries.deadlines.insert(deadline, token);
        self.queries.light += usize::from(asker.is_light(&query));
        self.queries.open.insert(token, OpenQuery { asker, query, part, shards, nodes, deadline });
        Some(token)
    }

    pub fn asked_by_shard(
        &mut self,
        router: &mut Router<impl SessionTable>,
        from: ShardId,
        realm: RealmId,
        token: u64,
        query: &[u8],
    ) {
        let realm = router.cx.routes.realm_of(realm);
        let part = match Query::unpack(query) {
            Some(query) => self.answer_here(router, realm, &query, (from, token)),
            None => Some(Part::default()),
        };
        if let Some(part) = part {
            self.answer_shard(router, from, token, part);
        }
    }

    /// Sends this shard's part of the answer to the asking shard, which may be this one.
    pub fn answer_shard(
        &mut self,
        router: &mut Router<impl SessionTable>,
        to: ShardId,
        token: u64,
        part: Part,
    ) {
        if to == router.cx.env.me {
            return self.add_part(router, Source::Shard(to), token, Some(part));
        }
        let packed = part.pack();
        let batch = router.cx.env.mesh(to);
        let part = batch.put(&packed);
        batch.push(Item::Tell { token, part });
    }

    /// Handles a query of another node. Returns false if it is malformed.
    pub fn asked_by_node(
        &mut self,
        router: &mut Router<impl SessionTable>,
        asker: Asker,
        realm: RealmId,
        query: &[u8],
    ) -> bool {
        let Some(query) = Query::unpack(query) else { return false };
        match realm_of(router, realm, &query) {
            Some(realm) => _ = self.ask(router, asker, realm, query),
            None => self.finish(router, asker, &query, Some(Part::default())),
        }
        true
    }

    pub fn answer_from_shard(
        &mut self,
        router: &mut Router<impl SessionTable>,
        from: ShardId,
        token: u64,
        part: &[u8],
    ) {
        self.add_part(router, Source::Shard(from), token, Part::unpack(part));
    }

    /// Handles the answer of another node. Returns false if it is malformed.
    pub fn answer_from_node(
        &mut self,
        router: &mut Router<impl SessionTable>,
        node: u16,
        token: u64,
        part: &[u8],
    ) -> bool {
        let Some(part) = Part::unpack(part) else { return false };
        self.add_part(router, Source::Node(node), token, Some(part));
        true
    }

    /// Adds the part of a shard or node, if it is waited for. `None`: the part will not come.
    fn add_part(
        &mut self,
        router: &mut Router<impl SessionTable>,
        from: Source,
        token: u64,
        part: Option<Part>,
    ) {
        let Some(open) = self.queries.open.get_mut(&token) else { return };
        match from {
            Source::Shard(shard) if open.shards.contains(shard) => open.shards = open.shards.without(shard),
            Source::Node(node) if open.nodes.contains(node) => open.nodes.remove(node),
            _ => return,
        }
        open.part.add(part.unwrap_or_else(Part::missing), &open.query);
        if (open.query.is_settled_by(&open.part) || open.shards.is_empty() && open.nodes.is_empty())
            && let Some(open) = self.queries.take(token)
        {
            self.finish(router, open.asker, &open.query, Some(open.part));
        }
    }

    /// Stops waiting for a node whose queries were lost with a lane.
    pub fn queries_lost(&mut self, router: &mut Router<impl SessionTable>, node: u16, lane: usize) {
        let is_of_lane = |token: &u64| router.cx.relay.lane_of(node, *token as u32) == lane;
        let tokens: Vec<u64> = self.queries.open.keys().copied().filter(is_of_lane).collect();
        tokens.into_iter().for_each(|token| self.add_part(router, Source::Node(node), token, None));
    }

    pub(crate) fn cancel_query(&mut self, token: u64) {
        self.queries.take(token);
    }

    /// Answers queries whose time is up with the parts that have arrived.
    pub fn end_late_queries(&mut self, router: &mut Router<impl SessionTable>) {
        while let Some((token, ())) = self.queries.deadlines.pop_due(router.cx.env.now) {
            if token == REVIEW {
                self.review(router);
            } else if token == STATISTICS {
                self.publish_statistics(router);
            } else if let Some(open) = self.queries.take(token) {
                self.finish(router, open.asker, &open.query, Some(Part { partial: true, ..open.part }));
            }
        }
    }

    /// Passes the answer to whoever sent the query. Without `part`, there was no room for the query.
    fn finish(
        &mut self,
        router: &mut Router<impl SessionTable>,
        asker: Asker,
        query: &Query,
        part: Option<Part>,
    ) {
        match asker {
            Asker::Session(caller) => self.answer_query(router, caller, query, part),
            Asker::Node { slot, circuit, token } => {
                let mut part = part.unwrap_or_else(Part::missing);
                if query.op == Op::Survey {
                    // Release 0.1.0 takes an answer without rows for an incomplete one.
                    part.details.get_or_insert(OwnedValue::Dict(Vec::new()));
                }
                router.cx.relay.tell(&mut router.cx.env, Kind::Tell, (slot, circuit, token), &part.pack());
            }
            Asker::Control(to) => Self::reply_to_control(router, to, query, part),
            Asker::Change(number) => self.finish_change(router, number, &part.unwrap_or_else(Part::missing)),
            Asker::Statistics(realm) => {
                self.take_counters(router, realm, &part.unwrap_or_else(Part::missing))
            }
        }
    }
}

/// The index of the realm in which a query runs. Surveys of all realms need none to exist.
pub(super) fn realm_of(
    router: &mut Router<impl SessionTable>,
    realm: RealmId,
    query: &Query,
) -> Option<RealmIndex> {
    if Survey::of(query).is_some_and(Survey::spans_realms) {
        return Some(router.cx.routes.realm_of(RealmId::of(ADMIN_REALM)));
    }
    router.cx.routes.find(realm)
}
