//! Queries to all shards and nodes, and the parts of their answers.
//!
//! Both are sent as MessagePack lists. Every element from another node is checked before use, and a list has
//! at most [`IDS_MAX`] ids.

use crate::broker::history::event::Event;
use crate::meta::history::{EVENTS_BYTES_MAX, EVENTS_MAX, is_reverse, merge};
use crate::meta::rows::{self, Keep};
use base::ids::{Match, RouteKind, is_wamp_id};
use base::limits::URI_BYTES_MAX;
use codec::wamp::{OwnedValue, Serializer};

/// Limit on the ids in one answer; clients fetch longer lists page by page.
pub(crate) const IDS_MAX: usize = 10_000;
/// Limit on the bytes of a packed query or part: three lists of nine-byte ids, events, and the rest.
pub(crate) const PACKED_BYTES_MAX: usize = 3 * 9 * IDS_MAX + (128 << 10) + 2 * EVENTS_BYTES_MAX;
/// Limit on the routes in a part.
const ROUTES_MAX: usize = 256;
/// Limit on the roles and other texts in a query.
const TEXTS_MAX: usize = 64;
/// Limit on the bytes of each text.
pub(crate) const TEXT_BYTES_MAX: usize = URI_BYTES_MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Op {
    /// Counts sessions with the roles in `texts`, or all.
    CountSessions = 0,
    ListSessions = 1,
    GetSession = 2,
    /// Ends `session`; `texts` has reason and message.
    Kill = 3,
    /// `texts`: authid or authrole if any, reason, message. This and the next two spare `session`.
    KillByAuthid = 4,
    KillByAuthrole = 5,
    KillAll = 6,
    /// Adds `details` to those of `session`; null removes a key.
    ModifyDetails = 7,
    ListRoutes = 8,
    /// Ids of the routes that match the URI in `texts`.
    MatchRoutes = 9,
    GetRoute = 10,
    /// Sessions that hold a route.
    ListPeers = 11,
    CountPeers = 12,
    /// Revokes the route from `session`; `texts` has the reason.
    RemovePeer = 13,
    /// Locates the publications named in `details` in a history.
    FindEvents = 14,
    /// Events of a history that the filter in `details` selects.
    GetEvents = 15,
    /// A row of counters for each shard. It is never sent to another node.
    Statistics = 16,
    /// Rows for the console, by the terms in `details`. It travels as [`Op::CountPeers`], which otherwise has
    /// no details: release 0.1.0 sends and expects that form, and ends the circuit over an unknown number.
    Survey = 17,
}

impl Op {
    const ALL: [Self; 17] = [
        Self::CountSessions,
        Self::ListSessions,
        Self::GetSession,
        Self::Kill,
        Self::KillByAuthid,
        Self::KillByAuthrole,
        Self::KillAll,
        Self::ModifyDetails,
        Self::ListRoutes,
        Self::MatchRoutes,
        Self::GetRoute,
        Self::ListPeers,
        Self::CountPeers,
        Self::RemovePeer,
        Self::FindEvents,
        Self::GetEvents,
        Self::Statistics,
    ];

    pub(crate) const fn is_about_events(self) -> bool {
        matches!(self, Self::FindEvents | Self::GetEvents)
    }

    /// Whether it may end many sessions, which takes longer.
    pub(crate) const fn ends_many(self) -> bool {
        matches!(self, Self::KillByAuthid | Self::KillByAuthrole | Self::KillAll)
    }
}

/// A query. Fields that its [`Op`] does not use are empty.
#[derive(Clone, PartialEq, Debug)]
pub struct Query {
    pub op: Op,
    pub kind: RouteKind,
    /// Subscription or registration id.
    pub id: u64,
    pub session: u64,
    /// Paging: the smallest ids above `after`, at most `limit` in each list.
    pub after: u64,
    pub limit: usize,
    pub texts: Vec<String>,
    pub details: OwnedValue,
}

impl Query {
    pub const fn new(op: Op) -> Self {
        Self {
            op,
            kind: RouteKind::Topic,
            id: 0,
            session: 0,
            after: 0,
            limit: IDS_MAX,
            texts: Vec::new(),
            details: OwnedValue::Null,
        }
    }

    /// Whether `part` is from the one shard that can answer.
    pub(super) const fn is_settled_by(&self, part: &Part) -> bool {
        matches!(self.op, Op::GetSession | Op::Kill | Op::ModifyDetails) && part.count > 0
    }

    pub fn pack(&self) -> Vec<u8> {
        let op = if self.op == Op::Survey { Op::CountPeers } else { self.op };
        OwnedValue::List(vec![
            (op as u8).into(),
            (self.kind as u8).into(),
            self.id.into(),
            self.session.into(),
            self.after.into(),
            self.limit.into(),
            OwnedValue::list(self.texts.iter().map(String::as_str)),
            self.details.clone(),
        ])
        .to_bytes(Serializer::MsgPack)
    }

    /// Returns `None` if the bytes are malformed.
    pub fn unpack(bytes: &[u8]) -> Option<Self> {
        let whole = unpack(bytes)?;
        let [op, kind, id, session, after, limit, texts, details] = whole.as_list()? else { return None };
        let kind = numbered(&[RouteKind::Topic, RouteKind::Procedure], kind)?;
        let texts = texts.as_list().filter(|texts| texts.len() <= TEXTS_MAX)?;
        let op = numbered(&Op::ALL, op)?;
        Some(Self {
            op: if op == Op::CountPeers && details.as_list().is_some() { Op::Survey } else { op },
            kind,
            id: id.as_u64()?,
            session: session.as_u64()?,
            after: after.as_u64()?,
            limit: usize::try_from(limit.as_u64()?).ok().filter(|limit| *limit <= IDS_MAX)?,
            texts: texts.iter().map(text).collect::<Option<_>>()?,
            details: details.clone(),
        })
    }
}

/// A string of at most [`TEXT_BYTES_MAX`] bytes.
pub(super) fn text(value: &OwnedValue) -> Option<String> {
    value.as_str().filter(|text| text.len() <= TEXT_BYTES_MAX).map(str::to_owned)
}

/// The variant with this number.
fn numbered<T: Copy>(all: &[T], number: &OwnedValue) -> Option<T> {
    all.get(usize::try_from(number.as_u64()?).ok()?).copied()
}

fn unpack(bytes: &[u8]) -> Option<OwnedValue> {
    let fits = bytes.len() <= PACKED_BYTES_MAX;
    fits.then(|| OwnedValue::decode(Serializer::MsgPack, bytes).ok()).flatten()
}

/// A subscription or registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteInfo {
    pub policy: Match,
    pub uri: String,
    /// Milliseconds since 1970-01-01 UTC.
    pub(crate) created_ms: u64,
    /// Invocation policy; empty for a subscription.
    pub invoke: String,
}

/// The answer of one shard or node, or several of them merged.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Part {
    /// Number of items found or changed.
    pub count: u64,
    /// Route ids by matching policy; other ids are all in the first list.
    pub ids: [Vec<u64>; 3],
    /// There are more ids than `limit`.
    pub more: bool,
    /// A shard or node did not answer in time.
    pub partial: bool,
    pub routes: Vec<RouteInfo>,
    pub details: Option<OwnedValue>,
    /// Events of a history, in the requested order.
    pub events: Vec<Event>,
}

impl Part {
    /// Stands for a shard or node that has not answered.
    pub(super) fn missing() -> Self {
        Self { partial: true, ..Self::default() }
    }

    pub fn pack(&self) -> Vec<u8> {
        let ids = self.ids.iter().map(|ids| OwnedValue::list(ids.iter().copied()));
        let route = |route: &RouteInfo| {
            OwnedValue::List(vec![
                (route.policy as u8).into(),
                route.uri.as_str().into(),
                route.created_ms.into(),
                route.invoke.as_str().into(),
            ])
        };
        OwnedValue::List(vec![
            self.count.into(),
            OwnedValue::List(ids.collect()),
            self.more.into(),
            self.partial.into(),
            OwnedValue::List(self.routes.iter().map(route).collect()),
            self.details.clone().unwrap_or(OwnedValue::Null),
            OwnedValue::List(self.events.iter().map(Event::pack).collect()),
        ])
        .to_bytes(Serializer::MsgPack)
    }

    /// Returns `None` if the bytes are malformed.
    pub fn unpack(bytes: &[u8]) -> Option<Self> {
        let whole = unpack(bytes)?;
        let [count, ids, more, partial, routes, details, events] = whole.as_list()? else { return None };
        let [exact, prefix, wildcard] = ids.as_list()? else { return None };
        let ids = |list: &OwnedValue| -> Option<Vec<u64>> {
            let list = list.as_list().filter(|list| list.len() <= IDS_MAX)?;
            list.iter().map(|id| id.as_u64().filter(|id| is_wamp_id(*id))).collect()
        };
        let route = |route: &OwnedValue| {
            let [policy, uri, created_ms, invoke] = route.as_list()? else { return None };
            let (policy, created_ms) = (numbered(&Match::ALL, policy)?, created_ms.as_u64()?);
            Some(RouteInfo { policy, uri: text(uri)?, created_ms, invoke: text(invoke)? })
        };
        let routes = routes.as_list().filter(|routes| routes.len() <= ROUTES_MAX)?;
        let events = events.as_list().filter(|events| events.len() <= EVENTS_MAX)?;
        Some(Self {
            count: count.as_u64()?,
            ids: [ids(exact)?, ids(prefix)?, ids(wildcard)?],
            more: more.as_bool()?,
            partial: partial.as_bool()?,
            routes: routes.iter().map(route).collect::<Option<_>>()?,
            details: Some(details.clone()).filter(|details| !details.is_null()),
            events: events.iter().map(Event::unpack).collect::<Option<_>>()?,
        })
    }

    /// Merges another part. The smallest `limit` ids remain, so the next page starts where this one ends.
    pub fn add(&mut self, other: Self, query: &Query) {
        if query.op.is_about_events() {
            let more = [self.more, other.more];
            self.more = merge(&mut self.events, other.events, more, query.limit, is_reverse(query));
        }
        self.count = self.count.saturating_add(other.count);
        self.more |= other.more;
        self.partial |= other.partial;
        for (mine, theirs) in self.ids.iter_mut().zip(other.ids) {
            mine.extend(theirs);
        }
        self.bound(query.limit);
        for route in other.routes {
            self.add_route(route);
        }
        match other.details {
            Some(OwnedValue::Dict(rows)) if query.op == Op::Survey => {
                self.add_rows(rows.into_iter().take(query.limit), query.limit, Keep::of(&query.details));
            }
            Some(OwnedValue::Dict(rows)) if query.op == Op::Statistics => {
                rows.into_iter().for_each(|(key, row)| self.add_row(key, row, query.limit));
            }
            details => self.details = self.details.take().or(details),
        }
    }

    /// The rows of a survey, in the order of their keys.
    pub(crate) fn rows(&self) -> &[(String, OwnedValue)] {
        self.details.as_ref().and_then(OwnedValue::as_dict).unwrap_or_default()
    }

    /// Adds a row of a survey and keeps the first `limit`. Rows with one key merge.
    pub(crate) fn add_row(&mut self, key: String, row: OwnedValue, limit: usize) {
        self.add_rows([(key, row)], limit, Keep::FirstKeys);
    }

    pub(super) fn add_rows(
        &mut self,
        new: impl IntoIterator<Item = (String, OwnedValue)>,
        limit: usize,
        keep: Keep,
    ) {
        let OwnedValue::Dict(all) = self.details.get_or_insert(OwnedValue::Dict(Vec::new())) else { return };
        new.into_iter().for_each(|(key, row)| rows::insert(all, key, row));
        self.more |= keep.trim(all, limit);
    }

    /// Sorts each list, removes duplicates and keeps the smallest `limit` ids.
    pub fn bound(&mut self, limit: usize) {
        for ids in &mut self.ids {
            ids.sort_unstable();
            ids.dedup();
            self.more |= ids.len() > limit;
            ids.truncate(limit);
        }
    }

    /// Adds a route, or merges it with the same one of another shard; the older creation time wins.
    pub(crate) fn add_route(&mut self, route: RouteInfo) {
        let same = |known: &&mut RouteInfo| known.policy == route.policy && known.uri == route.uri;
        if let Some(known) = self.routes.iter_mut().find(same) {
            if route.created_ms < known.created_ms {
                *known = route;
            }
        } else if self.routes.len() < ROUTES_MAX {
            self.routes.push(route);
        } else {
            self.more = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(policy: Match, uri: &str, created_ms: u64) -> RouteInfo {
        RouteInfo { policy, uri: uri.into(), created_ms, invoke: "single".into() }
    }

    fn part() -> Part {
        Part {
            count: 3,
            ids: [vec![1, 5], vec![], vec![7]],
            more: true,
            partial: true,
            routes: vec![route(Match::Prefix, "a.", 17)],
            details: Some(OwnedValue::dict([("session", 5_u64)])),
            events: vec![crate::broker::history::test_events::event(3, 4, "a.b")],
        }
    }

    #[test]
    fn packed_queries_and_parts_round_trip() {
        for op in Op::ALL {
            let query = Query {
                kind: RouteKind::Procedure,
                id: 1 << 53,
                session: 9,
                after: 4,
                limit: 10,
                texts: vec!["a".into(), String::new()],
                details: OwnedValue::dict([("x", "y")]),
                ..Query::new(op)
            };
            assert_eq!(Query::unpack(&query.pack()), Some(query));
        }
        assert_eq!(Part::unpack(&part().pack()), Some(part()));
        assert_eq!(Part::unpack(&Part::default().pack()), Some(Part::default()));
    }

    #[test]
    fn malformed_queries_and_parts_are_refused() {
        let query = Query::new(Op::ListSessions);
        for bad in [
            Query { limit: IDS_MAX + 1, ..query.clone() },
            Query { texts: vec![String::new(); TEXTS_MAX + 1], ..query.clone() },
            Query { texts: vec!["x".repeat(TEXT_BYTES_MAX + 1)], ..query },
        ] {
            assert_eq!(Query::unpack(&bad.pack()), None);
        }
        assert_eq!(Part::unpack(&Part { ids: [vec![0], vec![], vec![]], ..part() }.pack()), None);
        let long = vec![1; IDS_MAX + 1];
        assert_eq!(Part::unpack(&Part { ids: [long, vec![], vec![]], ..part() }.pack()), None);
        assert_eq!(Query::unpack(&vec![0xc0; PACKED_BYTES_MAX + 1]), None);
    }

    #[test]
    fn parts_add_up_to_the_smallest_ids_and_the_oldest_route() {
        let mut whole = Part { ids: [vec![9, 2], vec![], vec![]], ..Part::default() };
        let other = Part {
            count: 2,
            ids: [vec![2, 4, 6], vec![], vec![1]],
            routes: vec![route(Match::Exact, "a", 20), route(Match::Exact, "a", 10)],
            ..Part::default()
        };
        whole.add(other, &Query { limit: 3, ..Query::new(Op::ListRoutes) });
        assert_eq!((whole.count, &whole.ids), (2, &[vec![2, 4, 6], vec![], vec![1]]));
        assert!(whole.more, "9 was left out");
        assert_eq!(whole.routes, [route(Match::Exact, "a", 10)]);
    }

    #[test]
    fn unpacking_corrupt_bytes_does_not_panic() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            for mut bytes in [part().pack(), Query::new(Op::GetRoute).pack()] {
                let at = rng.usize(..bytes.len());
                bytes[at] = rng.u8(..);
                bytes.truncate(rng.usize(..=bytes.len() * 2));
                let _ = Query::unpack(&bytes);
                if let Some(part) = Part::unpack(&bytes) {
                    assert!(part.ids.iter().flatten().all(|id| is_wamp_id(*id)));
                }
            }
        }
    }
}
