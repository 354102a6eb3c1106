//! `wamp.subscription.get_events` (WAMP, advanced profile, "Event History").
//!
//! Arguments may name events by publication id, but only nodes that store an event know its time. Such calls
//! need two queries: one to locate these events, one for the events between them.
//! ```text
//! CALL ─▶ Wanted ─▶ FindEvents ─▶ Bookmarks in the order of stamps ─┐
//!            └──── (none named) ────────────────────────────────────┴─▶ GetEvents ─▶ parts merged ─▶ RESULT
//! ```

use crate::broker::history::Key;
use crate::broker::history::event::Event;
use crate::broker::history::log::{Filter, Selection};
use crate::broker::history::stamp::{first_of, last_of, ms_of};
use crate::dispatch::Router;
use crate::error::{Refused, RouterError, refuse};
use crate::mesh::Caller;
use crate::meta::Meta;
use crate::meta::gather::Asker;
use crate::meta::procedures::{Arguments, no_such_route, send_result};
use crate::meta::query::{Op, Part, Query};
use crate::meta::tables::LocalRoute;
use crate::sessions::{SessionInfo, SessionTable};
use crate::values::TRUST;
use crate::values::extra::Extra;
use crate::values::{RealmIndex, Route};
use base::ids::{Match, RouteKind};
use base::time::{iso_8601, rfc_3339};
use codec::wamp::encode::{self, Field};
use codec::wamp::{OwnedValue, Serializer, transcode};
use identity::Slot;
use model::features::Feature;
use model::metrics::Counter;
use model::security::{Coverage, Permission};

/// Limits of one answer: number of events and their bytes. Clients fetch more page by page.
pub(crate) const EVENTS_MAX: usize = 1_000;
pub(crate) const EVENTS_BYTES_MAX: usize = 512 << 10;

/// Arguments that name a publication: whether it is a lower bound, and whether it is included.
const BOOKMARKS: [(&str, bool, bool); 4] = [
    ("from_publication", true, true),
    ("after_publication", true, false),
    ("before_publication", false, false),
    ("until_publication", false, true),
];

/// A filter, and publications that limit it further, in the order of [`BOOKMARKS`].
#[derive(Clone, PartialEq, Eq, Debug)]
struct Wanted {
    filter: Filter,
    bookmarks: [Option<u64>; BOOKMARKS.len()],
}

impl Wanted {
    fn read(given: &Arguments, authid: &str, authrole: &str) -> Result<Self, Refused> {
        let reverse = given.option("reverse", "a boolean", OwnedValue::as_bool)?.unwrap_or(false);
        let topic = given.option("topic", "a URI", OwnedValue::as_str)?.map(str::to_owned);
        let (from, until) = times(given)?;
        let mut bookmarks = [None; BOOKMARKS.len()];
        for (bookmark, (key, ..)) in bookmarks.iter_mut().zip(BOOKMARKS) {
            *bookmark = given.option(key, "the id of a publication", OwnedValue::as_whole)?;
        }
        let (authid, authrole) = (authid.to_owned(), authrole.to_owned());
        Ok(Self { filter: Filter { from, until, reverse, topic, authid, authrole }, bookmarks })
    }

    /// Narrows the filter by the publications found. Returns the ids of those not found.
    fn place(&mut self, found: &[Event]) -> Vec<u64> {
        let mut unknown = Vec::new();
        for (id, (_, is_lower, includes)) in self.bookmarks.into_iter().zip(BOOKMARKS) {
            let Some(id) = id else { continue };
            let Some(event) = found.iter().find(|event| event.publication == id) else {
                unknown.push(id);
                continue;
            };
            let (stamp, publication) = event.key();
            if is_lower {
                self.filter.from = self.filter.from.max((stamp, publication + u64::from(!includes)));
            } else {
                self.filter.until = self.filter.until.min((stamp, publication - u64::from(!includes)));
            }
        }
        self.bookmarks = [None; BOOKMARKS.len()];
        unknown
    }

    /// Leaves out the events up to this one.
    fn skip_to(&mut self, (stamp, publication): Key) {
        if self.filter.reverse {
            self.filter.until = (stamp, publication - 1);
        } else {
            self.filter.from = (stamp, publication + 1);
        }
    }

    fn names_publications(&self) -> bool {
        self.bookmarks.iter().any(Option::is_some)
    }

    fn pack(&self) -> OwnedValue {
        let Filter { from, until, reverse, topic, authid, authrole } = &self.filter;
        let id = |id: Option<u64>| id.map_or(OwnedValue::Null, OwnedValue::from);
        OwnedValue::List(vec![
            from.0.into(),
            from.1.into(),
            until.0.into(),
            until.1.into(),
            (*reverse).into(),
            topic.as_deref().map_or(OwnedValue::Null, OwnedValue::from),
            authid.as_str().into(),
            authrole.as_str().into(),
            OwnedValue::List(self.bookmarks.into_iter().map(id).collect()),
        ])
    }

    /// Returns `None` if the value is malformed.
    fn unpack(packed: &OwnedValue) -> Option<Self> {
        let [from, from_id, until, until_id, reverse, topic, authid, authrole, bookmarks] =
            packed.as_list()?
        else {
            return None;
        };
        let key = |stamp: &OwnedValue, id: &OwnedValue| Some((stamp.as_u64()?, id.as_u64()?));
        let text = |text: &OwnedValue| text.as_str().map(str::to_owned);
        let bookmarks: Vec<Option<u64>> = bookmarks.as_list()?.iter().map(OwnedValue::as_u64).collect();
        Some(Self {
            filter: Filter {
                from: key(from, from_id)?,
                until: key(until, until_id)?,
                reverse: reverse.as_bool()?,
                topic: if topic.is_null() { None } else { Some(text(topic)?) },
                authid: text(authid)?,
                authrole: text(authrole)?,
            },
            bookmarks: bookmarks.try_into().ok()?,
        })
    }
}

/// The range of events that the time arguments allow.
fn times(given: &Arguments) -> Result<(Key, Key), Refused> {
    let (mut first_ms, mut last_ms) = (i64::MIN, i64::MAX);
    for key in ["from_time", "after_time", "before_time", "until_time"] {
        let time = |value: &OwnedValue| value.as_str().and_then(rfc_3339);
        let Some((ms, is_whole)) = given.option(key, "a time as in RFC 3339", time)? else { continue };
        // Event times are whole milliseconds.
        match key {
            "from_time" => first_ms = first_ms.max(ms + i64::from(!is_whole)),
            "after_time" => first_ms = first_ms.max(ms + 1),
            "before_time" => last_ms = last_ms.min(ms - i64::from(is_whole)),
            _ => last_ms = last_ms.min(ms),
        }
    }
    if last_ms < 0 {
        // An empty range.
        return Ok(((u64::MAX, u64::MAX), (0, 0)));
    }
    Ok(((first_of(first_ms.max(0) as u64), 0), (last_of(last_ms as u64), u64::MAX)))
}

/// Merges events of another part in the direction of `reverse`, each publication once. `more` tells for both
/// parts whether they were truncated after their last event. Returns whether the result is truncated.
pub(crate) fn merge(
    mine: &mut Vec<Event>,
    theirs: Vec<Event>,
    more: [bool; 2],
    limit: usize,
    reverse: bool,
) -> bool {
    let ends = [mine.last().map(Event::key), theirs.last().map(Event::key)];
    mine.extend(theirs);
    // Two nodes may have stamped the same publication: the earlier stamp wins.
    mine.sort_by_key(|event| (event.publication, event.stamp));
    mine.dedup_by_key(|event| event.publication);
    mine.sort_by_key(Event::key);
    if reverse {
        mine.reverse();
    }
    // Events beyond the end of a part that was truncated may be missing.
    for (end, _) in ends.into_iter().zip(more).filter(|(_, more)| *more) {
        let Some(end) = end else { continue };
        mine.retain(|event| if reverse { event.key() >= end } else { event.key() <= end });
    }
    let (whole, mut bytes) = (mine.len(), 0);
    let fits = |event: &&Event| {
        bytes += event.bytes();
        bytes <= EVENTS_BYTES_MAX
    };
    let fitting = mine.iter().take_while(fits).count().max(1);
    mine.truncate(fitting.min(limit));
    mine.len() < whole || more.contains(&true)
}

pub(crate) fn is_reverse(query: &Query) -> bool {
    query.op == Op::GetEvents && Wanted::unpack(&query.details).is_some_and(|wanted| wanted.filter.reverse)
}

impl Meta {
    /// Builds the query for `wamp.subscription.get_events`.
    pub fn events_query(
        router: &mut Router<impl SessionTable>,
        slot: Slot,
        given: &Arguments,
    ) -> Result<Query, Refused> {
        let id = given.id(0, "subscription")?;
        let limit = |value: &OwnedValue| value.as_whole().filter(|limit| *limit > 0);
        let limit = given.option("limit", "a positive integer", limit)?;
        let limit = limit.map_or(EVENTS_MAX, |limit| (limit as usize).min(EVENTS_MAX));
        let identity = router.cx.clients.joined(slot).identity;
        let wanted = Wanted::read(given, &identity.authid, &identity.authrole)?;
        let op = if wanted.names_publications() { Op::FindEvents } else { Op::GetEvents };
        Ok(Query { kind: RouteKind::Topic, id, limit, details: wanted.pack(), ..Query::new(op) })
    }

    /// Handles the collected answers: sends the next query if one is needed, else answers the call.
    pub(super) fn finish_events(
        &mut self,
        router: &mut Router<impl SessionTable>,
        caller: Caller,
        query: &Query,
        mut part: Part,
    ) -> Result<(), Refused> {
        let slot = caller.owner.slot;
        let SessionInfo { realm, off, .. } = router.cx.clients.joined(slot);
        let mut coverage =
            |route: (Match, &str)| router.cx.coverage(slot, realm, Permission::Subscribe, route);
        match part.routes.first().map(|route| (route.policy, &*route.uri)) {
            // The answer is the same whether it exists or not.
            Some(route) if coverage(route) == Coverage::None => return Err(no_such_route(query)),
            _ if part.count == 0 && part.partial => {
                let text = "whoever keeps the history has not answered in time, or has too much to look for";
                return refuse(RouterError::Unavailable, text);
            }
            None if part.count == 0 => return Err(no_such_route(query)),
            _ if part.count == 0 => {
                let text = format!("no history is kept of subscription {}", query.id);
                return refuse(RouterError::HistoryUnavailable, text);
            }
            Some((Match::Prefix | Match::Wildcard, _)) if off.has(Feature::PatternBasedSubscription) => {
                let text = "pattern_based_subscription is switched off for this session";
                return refuse(RouterError::NotAuthorized, text);
            }
            _ => {}
        }
        let Some(mut wanted) = Wanted::unpack(&query.details) else { return Ok(()) };
        let mut unknown = Vec::new();
        let asks_again = if query.op == Op::GetEvents {
            let last = part.events.last().map(Event::key);
            part.events.retain(|event| coverage((Match::Exact, &event.topic)) == Coverage::Whole);
            // The caller could not ask for the events after these if it gets none of them.
            last.filter(|_| part.events.is_empty() && part.more)
                .inspect(|last| wanted.skip_to(*last))
                .is_some()
        } else {
            // Without the position of an event, it is unknown which ones come before or after it.
            unknown = wanted.place(&std::mem::take(&mut part.events));
            unknown.is_empty()
        };
        let next = Query { op: Op::GetEvents, details: wanted.pack(), ..query.clone() };
        if !asks_again {
            answer_events(router, caller, query.id, &part, &unknown);
        } else if let Some(token) = self.ask(router, Asker::Session(caller), realm, next) {
            router.dealer.set_route(&mut router.cx, caller, Route::Asked(token));
        }
        Ok(())
    }
}

/// Starts a search if this shard has the subscription. `count` is 1 if it keeps the history.
pub(super) fn start_event_search(
    router: &mut Router<impl SessionTable>,
    realm: RealmIndex,
    query: &Query,
) -> (Part, Option<Selection>) {
    let mut part = Part::default();
    let Some(topic) = router.broker.of_id(realm, query.id) else { return (part, None) };
    part.add_route(LocalRoute::of_topic(topic).info());
    let Some(wanted) = Wanted::unpack(&query.details).filter(|_| topic.kept) else { return (part, None) };
    part.count = 1;
    if query.op == Op::GetEvents {
        let bounds = (query.limit.min(EVENTS_MAX), EVENTS_BYTES_MAX);
        return (part, router.broker.select_events(&router.cx.env, (realm, query.id), wanted.filter, bounds));
    }
    let log = router.broker.log_of(realm, query.id);
    part.events = wanted.bookmarks.into_iter().flatten().filter_map(|id| log?.find(id)).collect();
    (part, None)
}

fn answer_events(
    router: &mut Router<impl SessionTable>,
    caller: Caller,
    subscription: u64,
    part: &Part,
    unknown: &[u64],
) {
    let SessionInfo { serializer: to, wants_trust_level, .. } = router.cx.clients.joined(caller.owner.slot);
    let is_exact = part.routes.first().is_some_and(|route| route.policy == Match::Exact);
    let convert = |event| answer_event(event, to, wants_trust_level, is_exact);
    let events: Vec<AnswerEvent> = part.events.iter().filter_map(convert).collect();
    router.cx.env.metrics.add(Counter::DroppedTranscode, (part.events.len() - events.len()) as u64);
    let mut args = Vec::new();
    let fields: Vec<_> = events.iter().map(|event| event.fields(subscription)).collect();
    encode::list_of_dicts(to, &mut args, &fields);
    let unknown = (!unknown.is_empty()).then(|| OwnedValue::list(unknown.iter().copied()));
    send_result(router, caller, to, Some(args), part, unknown);
}

/// An event of the answer, in the caller's serializer.
struct AnswerEvent {
    timestamp: String,
    publication: u64,
    details: OwnedValue,
    payload: Vec<u8>,
    args_bytes: Option<usize>,
    has_kwargs: bool,
}

/// Returns `None` if the payload cannot be converted to this serializer.
fn answer_event(
    event: &Event,
    to: Serializer,
    wants_trust_level: bool,
    is_exact: bool,
) -> Option<AnswerEvent> {
    let extra = Extra::parse(&event.extra)?;
    let mut details = Vec::new();
    details.extend((!is_exact).then_some(("topic", Field::Str(&event.topic))));
    details.extend(extra.details());
    details.extend(wants_trust_level.then_some(TRUST));
    let details = details.into_iter().map(|(key, field)| (key, value_of(field)));
    let mut payload = Vec::new();
    let parts = transcode::payload(event.serializer, event.payload(), to, &mut payload).ok()?;
    let (args_bytes, has_kwargs) = (parts.args.map(<[u8]>::len), parts.kwargs.is_some());
    Some(AnswerEvent {
        timestamp: iso_8601(ms_of(event.stamp)),
        publication: event.publication,
        details: OwnedValue::dict(details),
        payload,
        args_bytes,
        has_kwargs,
    })
}

fn value_of(field: Field<'_>) -> OwnedValue {
    match field {
        Field::Bool(value) => value.into(),
        Field::UInt(value) => value.into(),
        Field::Str(value) => value.into(),
        Field::Bin(value) => value.into(),
        Field::Value(value) => value.clone(),
        Field::Encoded(_) => OwnedValue::Null,
    }
}

impl AnswerEvent {
    fn fields(&self, subscription: u64) -> Vec<(&str, Field<'_>)> {
        let mut fields = vec![
            ("timestamp", Field::Str(&self.timestamp)),
            ("subscription", Field::UInt(subscription)),
            ("publication", Field::UInt(self.publication)),
            ("details", Field::Value(&self.details)),
        ];
        let (args, kwargs) = self.payload.split_at(self.args_bytes.unwrap_or(0));
        fields.extend(self.args_bytes.map(|_| ("args", Field::Encoded(args))));
        fields.extend(self.has_kwargs.then_some(("kwargs", Field::Encoded(kwargs))));
        fields
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::history::test_events::event;
    use codec::wamp::Payload;

    fn given(kwargs: &str) -> Arguments {
        let payload = Payload { args: Some(b"[1]"), kwargs: Some(kwargs.as_bytes()) };
        Arguments::read(Serializer::Json, payload).expect("JSON")
    }

    fn wanted(kwargs: &str) -> Result<Wanted, RouterError> {
        Wanted::read(&given(kwargs), "joe", "user").map_err(|(error, _)| error)
    }

    #[test]
    fn time_arguments_round_to_milliseconds() {
        let between = |kwargs: &str| {
            let Filter { from, until, .. } = wanted(kwargs).expect("times").filter;
            (from, until)
        };
        let (first, last) = (|ms: u64| (first_of(ms), 0), |ms: u64| (last_of(ms), u64::MAX));
        let far = last(i64::MAX as u64);
        for (kwargs, expected) in [
            (r#"{"from_time":"1970-01-01T00:00:02Z"}"#, (first(2_000), far)),
            (r#"{"from_time":"1970-01-01T00:00:02.0001Z"}"#, (first(2_001), far)),
            (r#"{"after_time":"1970-01-01T00:00:02Z"}"#, (first(2_001), far)),
            (r#"{"after_time":"1970-01-01T00:00:02.0001Z"}"#, (first(2_001), far)),
            (r#"{"before_time":"1970-01-01T00:00:02Z"}"#, (first(0), last(1_999))),
            (r#"{"before_time":"1970-01-01T00:00:02.0001Z"}"#, (first(0), last(2_000))),
            (r#"{"until_time":"1970-01-01T01:00:02.9999+01:00"}"#, (first(0), last(2_999))),
            (
                concat!(
                    r#"{"from_time":"1970-01-01T00:00:02Z","after_time":"1970-01-01T00:00:03Z","#,
                    r#""until_time":"1970-01-01T00:00:05Z"}"#
                ),
                (first(3_001), last(5_000)),
            ),
        ] {
            assert_eq!(between(kwargs), expected, "{kwargs}");
        }
        let (from, until) = between(r#"{"until_time":"1960-01-01T00:00:02Z"}"#);
        assert!(from > until);
    }

    #[test]
    fn invalid_filters_are_refused() {
        for bad in [
            r#"{"from_time":"yesterday"}"#,
            r#"{"until_time":5}"#,
            r#"{"reverse":1}"#,
            r#"{"topic":[]}"#,
            r#"{"after_publication":"x"}"#,
        ] {
            assert_eq!(wanted(bad), Err(RouterError::InvalidArgument), "{bad}");
        }
        let nothing = wanted(r#"{"reverse":null,"topic":null,"before_publication":null}"#);
        assert_eq!(nothing.map(|wanted| wanted.filter.until.1), Ok(u64::MAX));
    }

    #[test]
    fn located_publications_narrow_the_filter() {
        let place = |kwargs: &str| {
            let mut wanted = wanted(kwargs).expect("ids");
            let unknown = wanted.place(&[event(3, 7, "").head(), event(5, 9, "").head()]);
            (wanted.filter.from, wanted.filter.until, unknown)
        };
        let far = (last_of(i64::MAX as u64), u64::MAX);
        let (three, five) = (3 << 16, 5 << 16);
        for (kwargs, expected) in [
            (r#"{"from_publication":7}"#, ((three, 7), far, vec![])),
            (r#"{"after_publication":7}"#, ((three, 8), far, vec![])),
            (r#"{"before_publication":9}"#, ((0, 0), (five, 8), vec![])),
            (r#"{"until_publication":9.0}"#, ((0, 0), (five, 9), vec![])),
            (r#"{"from_publication":7,"until_publication":8}"#, ((three, 7), far, vec![8])),
        ] {
            assert_eq!(place(kwargs), expected, "{kwargs}");
        }
    }

    #[test]
    fn packed_filters_round_trip() {
        for kwargs in [r#"{"reverse":true,"topic":"a.b","until_publication":8}"#, "{}"] {
            let wanted = wanted(kwargs).unwrap();
            assert_eq!(Wanted::unpack(&wanted.pack()), Some(wanted));
        }
        assert_eq!(Wanted::unpack(&OwnedValue::List(vec![OwnedValue::Null; 9])), None);
    }

    fn ids(events: &[Event]) -> Vec<u64> {
        events.iter().map(|event| event.publication).collect()
    }

    #[test]
    fn merged_parts_are_sorted_and_unique() {
        let mut mine = vec![event(1, 1, "a"), event(3, 3, "a")];
        let theirs = vec![event(1, 1, "a"), event(2, 2, "a"), event(4, 3, "a")];
        assert!(!merge(&mut mine, theirs.clone(), [false, false], 10, false));
        assert_eq!((ids(&mine), mine[2].stamp), (vec![1, 2, 3], 3 << 16));
        assert!(merge(&mut mine, Vec::new(), [false, false], 2, false));
        assert_eq!(ids(&mine), [1, 2]);
        let mut back = vec![event(3, 3, "a"), event(1, 1, "a")];
        assert!(!merge(&mut back, vec![event(2, 2, "a")], [false, false], 10, true));
        assert_eq!(ids(&back), [3, 2, 1]);
    }

    #[test]
    fn events_beyond_a_truncation_are_left_out() {
        let mut mine = vec![event(1, 1, "a"), event(2, 2, "a")];
        let theirs = vec![event(1, 1, "a"), event(5, 5, "a")];
        assert!(merge(&mut mine, theirs, [true, false], 10, false));
        assert_eq!(ids(&mine), [1, 2], "what comes between 2 and 5 is not known");
        let mut back = vec![event(5, 5, "a")];
        assert!(merge(&mut back, vec![event(4, 4, "a"), event(3, 3, "a")], [true, false], 10, true));
        assert_eq!(ids(&back), [5]);
    }

    #[test]
    fn long_parts_are_cut() {
        let long = |n: u64| Event { args: Some(vec![b' '; 100 << 10].into()), ..event(n, n, "a") };
        let mut mine: Vec<Event> = (1..=4).map(long).collect();
        assert!(merge(&mut mine, (5..=8).map(long).collect(), [false, false], 10, false));
        assert_eq!(ids(&mine), [1, 2, 3, 4, 5]);
    }
}
