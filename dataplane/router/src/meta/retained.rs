//! Lists, reads and removes retained events for administrators. Every node has all of them, so these queries
//! stay within the node.
//!
//! Each shard checks one slice of its topics, and answers with rows by URI as in a survey. If it has more
//! topics, its last row has the key `stop`. The merged rows are complete up to the first such row.

use crate::broker::kept::Kept;
use crate::broker::retained::listing::Listed;
use crate::dispatch::Router;
use crate::error::{Refused, RouterError, refuse};
use crate::meta::procedures::Arguments;
use crate::meta::query::{Op, Part, Query, text};
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use crate::values::extra::Extra;
use base::ids::Match;
use base::labels;
use codec::topics::only_binary;
use codec::wamp::{OwnedValue, Serializer, encode};
use std::time::Instant;

labels! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    enum Action {
        // Rows have their payloads if those have at most `Query::id` bytes.
        List = "retained.list",
        // The row has its details, and a piece of its payload from the offset `Query::id` on.
        Get = "retained.get",
        // Counts the topics that it clears.
        Remove = "retained.remove",
        // Counts the cleared topics that are not stored yet.
        Unstored = "retained.unstored",
    }
}

/// The terms of such a query, read from [`Query::details`].
pub(super) struct Terms<'a> {
    action: Action,
    policy: Match,
    uri: &'a str,
    /// In lower case.
    search: &'a str,
    after: &'a str,
    query: &'a Query,
}

/// Translates a question of the control plane into a query.
pub(super) fn question(action: &str, given: &Arguments) -> Result<Query, Refused> {
    let number = |key| given.option(key, "a whole number", OwnedValue::as_whole);
    let mut terms = vec![action.to_owned()];
    for key in ["match", "uri", "search", "after"] {
        terms.push(given.option(key, "a text no longer than a URI", text)?.unwrap_or_default());
    }
    let query = Query {
        id: number("bytes")?.unwrap_or(0),
        limit: number("limit")?.unwrap_or(ROWS_MAX).clamp(1, ROWS_MAX) as usize,
        details: OwnedValue::list(terms),
        ..Query::new(Op::Survey)
    };
    match Terms::of(&query) {
        Some(_) => Ok(query),
        None => refuse(RouterError::NoSuchProcedure, "the data plane does not answer this"),
    }
}

impl<'a> Terms<'a> {
    pub fn of(query: &'a Query) -> Option<Self> {
        let terms = query.details.as_list().filter(|_| query.op == Op::Survey)?;
        let [action, policy, uri, search, after] = terms else { return None };
        let (action, policy) = (Action::from_name(action.as_str()?)?, Match::from_name(policy.as_str()?)?);
        Some(Self {
            action,
            policy,
            uri: uri.as_str()?,
            search: search.as_str()?,
            after: after.as_str()?,
            query,
        })
    }

    pub fn answer(&self, router: &mut Router<impl SessionTable>, realm: RealmIndex) -> Part {
        let Router { cx, broker, .. } = router;
        let (space, now) = (cx.routes.realms[realm].rules.space(), cx.env.now);
        let (mut rows, mut cleared, mut name) = (Vec::new(), Vec::new(), String::new());
        let (mut count, mut checked, mut bytes) = (0, 0, 0);
        // Hashing spreads the topics of a page evenly.
        let rows_max = self.query.limit.min(self.query.limit / cx.env.config.shards + SPARE_ROWS);
        let has_search = |name: &str| self.search.is_empty() || name.to_lowercase().contains(self.search);
        for (uri, listed) in broker.retained.list((realm, self.policy, self.uri), self.after, now) {
            checked += 1;
            let mut row = Vec::new();
            match (listed, self.action) {
                (Listed::Event(kept), Action::List | Action::Get)
                    if has_search(uri) || space.topic(uri, &mut name).is_some_and(has_search) =>
                {
                    row = self.row(kept, now);
                    bytes +=
                        uri.len() + row.iter().filter_map(|it| it.1.as_bin()).map(<[u8]>::len).sum::<usize>();
                }
                (Listed::Event(_), Action::Remove) => cleared.push(uri.to_owned()),
                (Listed::Clearing, Action::Unstored) => count += 1,
                _ => {}
            }
            let is_last = checked == CHECKS_MAX
                || bytes > PAGE_BYTES_MAX / cx.env.config.shards
                || rows.len() + usize::from(!row.is_empty()) == rows_max;
            row.extend(is_last.then_some(("stop", true.into())));
            rows.extend((!row.is_empty()).then(|| (uri.to_owned(), OwnedValue::dict(row))));
            if is_last {
                break;
            }
        }
        cx.env.budget.spend(checked * CHECK_NS + (rows.len() + cleared.len()) * ROW_NS + bytes);
        count += cleared.iter().filter(|uri| broker.clear_retained(cx, (realm, uri.as_str()))).count() as u64;
        Part { count, details: Some(OwnedValue::Dict(rows)), ..Part::default() }
    }

    /// `data` is a part of the positional and the keyword arguments, one after the other.
    fn row(&self, kept: &Kept, now: Instant) -> Vec<(&'static str, OwnedValue)> {
        let (payload, delivery) = (kept.payload(), kept.published("").delivery());
        let [args, kwargs] = [payload.args, payload.kwargs].map(Option::unwrap_or_default);
        let (length, number) = (payload.bytes_len(), usize::try_from(self.query.id).unwrap_or(usize::MAX));
        let mut row: Vec<(_, OwnedValue)> = vec![
            ("publication", kept.publication.into()),
            ("serializer", kept.serializer.index().into()),
            ("args_bytes", args.len().into()),
            ("kwargs_bytes", kwargs.len().into()),
            ("bytes", only_binary(kept.serializer, payload).map_or(length, <[u8]>::len).into()),
            ("qos", (delivery.qos as u8).into()),
            ("mqtt", delivery.is_retained_message().into()),
            ("restricted", kept.is_restricted().into()),
        ];
        row.extend(kept.until.map(|until| ("left_ms", ((until - now).as_millis() as u64).into())));
        if self.action == Action::Get {
            let mut details = Vec::new();
            let extra = Extra::parse(&kept.extra).unwrap_or_default();
            encode::dict(Serializer::MsgPack, &mut details, &extra.details());
            row.extend(OwnedValue::decode(Serializer::MsgPack, &details).ok().map(|it| ("details", it)));
            let piece: Vec<u8> =
                args.iter().chain(kwargs).skip(number).take(PAGE_BYTES_MAX).copied().collect();
            row.push(("data", piece.into()));
        } else if length <= number {
            row.push(("data", [args, kwargs].concat().into()));
        }
        row
    }
}

const ROWS_MAX: u64 = 1_000;
/// Rows that a shard gives beyond its share of a page.
const SPARE_ROWS: usize = 8;
/// Topics that a shard checks for one query.
const CHECKS_MAX: usize = 1_024;
/// Topics and payloads in the answer of all shards; each shard's last row may exceed it.
const PAGE_BYTES_MAX: usize = 256 << 10;
/// Estimated cost of checking a topic, and of writing its row or clearing it.
const CHECK_NS: usize = 200;
const ROW_NS: usize = 1_000;
