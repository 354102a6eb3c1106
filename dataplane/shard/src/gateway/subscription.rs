//! `GET /subscribe/TOPIC`: the events of one subscription as server-sent events.
//!
//! The broker queues them to the hosted session as to any WAMP subscriber, so the policy for slow receivers
//! and the pace of retained events apply. The connection takes them from that queue while its own is short.

use crate::conn::dropping::LOSSES;
use crate::gateway::connection::{Exchange, Step};
use crate::gateway::direct::Direct;
use crate::gateway::hosted::Submission;
use crate::gateway::outcome::{Failure, Fallible};
use crate::gateway::replies::{NO_ARGS, NO_KWARGS};
use crate::service::frontends::Frontends;
use crate::session::request::Verb;
use base::ids::Match;
use base::uri::wamp;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use codec::http::{Request, answer};
use codec::topics::Space;
use codec::transport::{Framing, walk_own_frame};
use codec::wamp::Serializer::Json;
use codec::wamp::encode::{self, Field};
use codec::wamp::{Message, OwnedValue, Payload, decode};
use model::metrics::Counter;
use router::values::RealmIndex;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Subscription {
    realm: RealmIndex,
    /// The events of an exact subscription do not name their topic.
    uri: String,
    /// Set if topics are written as in MQTT: the realm's `mqtt_prefix` at the start.
    prefix: Option<String>,
    is_raw: bool,
    /// Events until the stream ends.
    left: u64,
}

impl<F: Frontends> Exchange<'_, F> {
    pub fn subscribe(&mut self, head: &Request<'_>, direct: &Direct<'_>) -> Fallible {
        let (realm, space) = self.realm_and_space();
        let mut room = String::new();
        let (policy, uri) = direct.resolve(&space, &mut room)?;
        let has_retained = direct.query.retained.unwrap_or(direct.has_levels);
        let policy = (policy != Match::Exact).then_some(("match", Field::Str(policy.name())));
        let retained = has_retained.then_some(("get_retained", Field::Bool(true)));
        let options: Vec<_> = policy.into_iter().chain(retained).collect();
        let request =
            Submission { verb: Verb::Subscribe, uri, options: &options, payload: Payload::default() };
        self.submit(head, &request, Duration::ZERO)?;
        self.state.style.subscription = Some(Box::new(Subscription {
            realm,
            uri: uri.to_owned(),
            prefix: direct.has_levels.then(|| space.prefix().to_owned()),
            is_raw: direct.query.raw,
            left: direct.query.count.map_or(u64::MAX, u64::from),
        }));
        Ok(())
    }

    /// Begins the stream. Some clients show that it is open only once it has a body.
    pub fn subscribed(&mut self) {
        self.state.style.is_endless = true;
        self.send_events(answer::COMMENT);
    }

    pub fn is_subscribed(&self) -> bool {
        self.state.step == Step::Streaming && self.state.style.subscription.is_some()
    }

    /// Moves the oldest events of the session to the connection. Returns false if there are none.
    pub fn pass_events(&mut self) -> bool {
        let Some(slot) = self.is_subscribed().then(|| self.session_slot()) else { return false };
        let cx = &mut self.sessions.router.cx;
        let subscription = self.state.style.subscription.as_mut();
        let Some(subscription) = subscription.filter(|_| !cx.clients.peek(slot).out.is_empty()) else {
            return false;
        };
        let (frames, mut events) =
            (cx.clients.take_front(&mut cx.env, slot, BATCH_BYTES), cx.env.pool.buffer());
        if self.sessions.meta.is_observing() {
            crate::service::observing::output(self.sessions, slot, Some(&frames));
        }
        let cx = &mut self.sessions.router.cx;
        let space = cx.routes.realms[subscription.realm].rules.space();
        let (mut rest, mut scratch) = (&frames[..], Scratch::default());
        while subscription.left > 0
            && let Some((frame_bytes, message_at)) = walk_own_frame(Framing::RawSocket, rest)
        {
            let is_written =
                subscription.write(space, &rest[message_at..frame_bytes], &mut scratch, &mut events);
            subscription.left -= u64::from(is_written.is_some());
            rest = &rest[frame_bytes..];
        }
        let is_over = subscription.left == 0;
        cx.env.budget.spend(frames.len() * BYTE_NS);
        cx.env.pool.put_back(frames);
        self.sessions.relieve(slot);
        self.send_events(&events);
        self.env().pool.put_back(events);
        if is_over {
            self.log_out();
            self.end_stream();
        }
        true
    }

    /// Ends the stream if its filter no longer means the same topics. Returns whether it did.
    pub fn end_if_remapped(&mut self) -> bool {
        let realms = &self.sessions.router.cx.routes.realms;
        let is_remapped = self.is_subscribed()
            && self.state.style.subscription.as_ref().is_some_and(|it| {
                it.prefix.as_ref().is_some_and(|old| old != realms[it.realm].rules.space().prefix())
            });
        if is_remapped {
            self.end_subscription(&Failure::new(
                503,
                wamp::UNAVAILABLE,
                "the prefix of MQTT topics has changed",
            ));
        }
        is_remapped
    }

    pub fn end_subscription(&mut self, failure: &Failure) {
        self.log_out();
        self.fail(failure, None);
        self.go_on();
    }

    /// Counts and logs a subscriber that is disconnected because it does not read.
    pub fn note_stalled_subscriber(&mut self) {
        let client = self.conn().origin;
        let cx = &mut self.sessions.router.cx;
        cx.env.metrics.count(Counter::KilledSlow);
        cx.clients.log_refusal(&cx.env, client, &"it has not read its events within gateway.timeout");
    }
}

/// Buffers reused from event to event.
#[derive(Default)]
struct Scratch {
    topic: String,
    payload: Vec<u8>,
    data: Vec<u8>,
}

impl Subscription {
    /// Appends the event for an EVENT. `None`: MQTT subscribers would not get it either.
    fn write(&self, space: &Space, message: &[u8], scratch: &mut Scratch, out: &mut Vec<u8>) -> Option<()> {
        let Ok(Message::Event { publication, details, payload, .. }) = decode(Json, message) else {
            return None;
        };
        let (named, has_levels) = (details.get("topic"), self.prefix.is_some());
        let uri = named.as_ref().and_then(|topic| topic.as_str()).unwrap_or(&self.uri);
        let topic = if has_levels { space.topic(uri, &mut scratch.topic)? } else { uri };
        let bytes = match has_levels || self.is_raw {
            true => space.format(uri).bytes(Json, payload, &mut scratch.payload)?,
            false => &[],
        };
        if has_levels && bytes.is_empty() && details.get("retained").is_some() {
            return None;
        }
        // An event stream is UTF-8, and has no way to write a carriage return.
        let text = str::from_utf8(bytes).ok().filter(|text| !(self.is_raw && text.contains('\r')));
        let base64 = if text.is_none() { STANDARD.encode(bytes) } else { String::new() };
        if self.is_raw {
            if let Some(losses) = details.get(LOSSES).and_then(|losses| losses.as_whole()) {
                answer::event("dropped", losses.to_string().as_bytes(), out);
            }
            answer::event(text.map_or("base64", |_| MESSAGE), text.unwrap_or(&base64).as_bytes(), out);
            return Some(());
        }
        let (no_args, no_kwargs) = (NO_ARGS, NO_KWARGS);
        let topic = ("topic", Field::Str(topic));
        let id = ("publication_id", Field::UInt(publication));
        let others = details.iter().filter(|(key, _)| **key != *"topic");
        let others =
            OwnedValue::Dict(others.map(|(key, value)| (String::from(&*key), value.to_owned())).collect());
        let details = Field::Value(&others);
        scratch.data.clear();
        if has_levels {
            let content =
                text.map_or(("payload_base64", Field::Str(&base64)), |it| ("payload", Field::Str(it)));
            encode::dict(Json, &mut scratch.data, &[topic, content, id, ("details", details)]);
        } else {
            let args = ("args", payload.args.map_or(Field::Value(&no_args), Field::Encoded));
            let kwargs = ("kwargs", payload.kwargs.map_or(Field::Value(&no_kwargs), Field::Encoded));
            encode::dict(Json, &mut scratch.data, &[topic, args, kwargs, id, ("details", details)]);
        }
        answer::event(MESSAGE, &scratch.data, out);
        Some(())
    }
}

/// The type of event that `EventSource.onmessage` gets.
const MESSAGE: &str = "message";
/// Events that are taken from the session at a time.
const BATCH_BYTES: usize = 32 << 10;
/// Estimated cost of reading a byte of an event and writing it again.
const BYTE_NS: usize = 5;
