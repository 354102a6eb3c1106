//! Traces: the messages from and to a session within a short time, without their payloads.
//!
//! A traced session is screened, so the quick path knows nothing of traces. Messages to it are read from its
//! queue. A trace outlives its session, until a newer one needs its place.

use crate::dispatch::Router;
use crate::meta::query::{Part, Query};
use crate::meta::spelling::as_mqtt;
use crate::meta::survey::ROWS_MAX;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::{RealmId, RouteKind};
use codec::wamp::OwnedValue;
use identity::Slot;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Limit on the time of a trace.
pub(super) const SECONDS_MAX: u64 = 60;
/// Limit on the traces of a shard, running or ended.
const TRACES_MAX: usize = 8;
/// A trace keeps its latest messages.
const MESSAGES_MAX: usize = 500;
/// Longer URIs are truncated.
const URI_CHARS_MAX: usize = 200;
/// The key of the row with the state of a trace. It sorts before those of messages.
const STATE_KEY: &str = "-";

/// The traces of a shard, the oldest first.
#[derive(Debug, Default)]
pub struct Traces(Vec<Trace>);

#[derive(Debug)]
struct Trace {
    realm: RealmId,
    session: u64,
    /// `None`: the session is no longer screened for this trace.
    until: Option<Instant>,
    total: u64,
    /// The latest first.
    messages: VecDeque<Noted>,
}

#[derive(Debug)]
struct Noted {
    number: u64,
    at_ms: u64,
    is_to_session: bool,
    kind: &'static str,
    uri: Option<String>,
    /// The URI as MQTT writes it, if the session speaks that.
    mqtt: Option<String>,
    bytes: usize,
}

/// The topic, procedure or error that a message names.
pub enum About {
    Nothing,
    Uri(String),
    /// As MQTT writes it.
    Topic(String),
    /// A subscription or registration, by its id.
    Route(RouteKind, u64),
}

/// The kind of a message and its URI.
type Named<'a> = (&'static str, Option<&'a str>);

impl Traces {
    pub fn screens(&self, session: u64) -> bool {
        self.0.iter().any(|trace| trace.session == session && trace.until.is_some())
    }

    /// Notes a message of the session in `slot` if it is traced.
    #[inline]
    pub fn record_named(
        &mut self,
        router: &Router<impl SessionTable>,
        slot: Slot,
        (kind, uri): Named<'_>,
        bytes: usize,
    ) {
        if let Some(trace) = self.running(router, slot) {
            let about = uri.map_or(About::Nothing, |uri| About::Uri(uri.to_owned()));
            trace.record(router, (slot, false), (kind, about), bytes);
        }
    }

    /// Notes a message to the session in `slot` if it is traced.
    pub fn record_sent(
        &mut self,
        router: &Router<impl SessionTable>,
        slot: Slot,
        message: (&'static str, About),
        bytes: usize,
    ) {
        if let Some(trace) = self.running(router, slot) {
            trace.record(router, (slot, true), message, bytes);
        }
    }

    #[inline]
    fn running(&mut self, router: &Router<impl SessionTable>, slot: Slot) -> Option<&mut Trace> {
        let is_running = |trace: &&mut Trace| trace.until.is_some_and(|until| until > router.cx.env.now);
        self.0.iter_mut().filter(is_running).find(|it| it.session == router.cx.clients.joined(slot).id)
    }

    /// Takes the sessions of ended traces back to the quick path. Returns whether any trace still runs.
    pub(super) fn expire(&mut self, router: &mut Router<impl SessionTable>) -> bool {
        for trace in self.0.iter_mut().filter(|trace| trace.until.is_some()) {
            if trace.time_left(router).is_zero() {
                trace.until = None;
                outdate_rules(router, trace.session);
            }
        }
        self.0.iter().any(|trace| trace.until.is_some())
    }

    /// Starts a trace, in place of the session's last one. The part counts the session if it is here, and has
    /// no rows if there is no room.
    pub(super) fn start(
        &mut self,
        router: &mut Router<impl SessionTable>,
        realm: RealmIndex,
        query: &Query,
    ) -> Part {
        let session = query.session;
        if router.cx.clients.slot_of(realm, session).is_none() {
            return Part::default();
        }
        self.0.retain(|trace| trace.session != session);
        if self.0.len() == TRACES_MAX {
            let Some(ended) = self.0.iter().position(|trace| trace.time_left(router).is_zero()) else {
                return Part { count: 1, ..Part::default() };
            };
            outdate_rules(router, self.0.remove(ended).session);
        }
        self.0.push(Trace {
            realm: router.cx.routes.realms[realm].id,
            session,
            until: Some(router.cx.env.now + Duration::from_secs(query.id.clamp(1, SECONDS_MAX))),
            total: 0,
            messages: VecDeque::new(),
        });
        outdate_rules(router, session);
        Part { count: 1, ..self.page(router, realm, query) }
    }

    /// The state of a session's trace, and the messages whose keys follow [`Query::after`].
    pub(super) fn page(&self, router: &Router<impl SessionTable>, realm: RealmIndex, query: &Query) -> Part {
        let (mut part, realm) = (Part::default(), router.cx.routes.realms[realm].id);
        let found = self.0.iter().find(|trace| trace.realm == realm && trace.session == query.session);
        let Some(trace) = found else { return part };
        let limit = query.limit.min(ROWS_MAX as usize + 1);
        let left_ms = OwnedValue::from(trace.time_left(router).as_micros().div_ceil(1_000) as u64);
        let state = OwnedValue::dict([("left_ms", left_ms), ("total", trace.total.into())]);
        part.add_row(STATE_KEY.to_owned(), state, limit);
        for sent in trace.messages.iter().filter(|sent| sent.key() > query.after).take(limit) {
            part.add_row(sent.key().to_string(), sent.row(), limit);
        }
        part
    }
}

impl Trace {
    fn time_left(&self, router: &Router<impl SessionTable>) -> Duration {
        let until = self.until.filter(|_| router.cx.clients.ids().contains_key(&self.session));
        until.map_or(Duration::ZERO, |until| until.saturating_duration_since(router.cx.env.now))
    }

    #[cold]
    fn record(
        &mut self,
        router: &Router<impl SessionTable>,
        (slot, is_to_session): (Slot, bool),
        (kind, about): (&'static str, About),
        bytes: usize,
    ) {
        let session = router.cx.clients.joined(slot);
        let space = router.cx.routes.realms[session.realm].rules.space();
        let uri = match about {
            About::Nothing => None,
            About::Uri(uri) => Some(uri),
            About::Topic(topic) => space.uri(&topic, &mut String::new()).ok().map(str::to_owned),
            About::Route(of, id) => router.routes_of(of, session.realm, id).first().map(|it| it.uri.into()),
        };
        let mqtt = session.client_id.and(uri.as_deref()).and_then(|uri| as_mqtt(space, uri));
        let [uri, mqtt] = [uri, mqtt].map(|name| name.map(|it| it.chars().take(URI_CHARS_MAX).collect()));
        self.total += 1;
        self.messages.truncate(MESSAGES_MAX - 1);
        let (number, at_ms) = (self.total, router.cx.env.unix_ms());
        self.messages.push_front(Noted { number, at_ms, is_to_session, kind, uri, mqtt, bytes });
    }
}

impl Noted {
    /// Falls with time, and always has ten digits.
    const fn key(&self) -> u64 {
        9_999_999_999_u64.saturating_sub(self.number)
    }

    fn row(&self) -> OwnedValue {
        OwnedValue::dict([
            ("number", OwnedValue::from(self.number)),
            ("at_ms", self.at_ms.into()),
            ("direction", if self.is_to_session { "out" } else { "in" }.into()),
            ("kind", self.kind.into()),
            ("uri", self.uri.as_deref().map_or(OwnedValue::Null, OwnedValue::from)),
            ("mqtt", self.mqtt.as_deref().map_or(OwnedValue::Null, OwnedValue::from)),
            ("bytes", self.bytes.into()),
        ])
    }
}

/// Has the session's next message decide anew whether the session is screened.
fn outdate_rules(router: &mut Router<impl SessionTable>, session: u64) {
    if let Some(&slot) = router.cx.clients.ids().get(&session) {
        router.cx.clients.outdate_rules(slot);
    }
}
