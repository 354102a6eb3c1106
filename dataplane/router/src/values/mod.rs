//! Publications, calls and answers as passed between sessions, broker, dealer and relay. Payloads are
//! borrowed from the buffers in which they were received.

mod body;
pub mod delivery;
pub mod details;
pub mod extra;
pub mod options;
pub mod properties;
pub mod subjects;

use crate::error::RouterError;
use crate::mesh::{Batch, Caller, PublishedSpan, Span, Terms};
use crate::values::delivery::Delivery;
use crate::values::extra::Extra;
use base::ids::{RealmId, ShardId};
use bytes::Bytes;
use codec::mqtt::Qos;
use codec::wamp::encode::Field;
use codec::wamp::{Payload, Plain, Serializer};
use identity::Slot;

/// The index of a realm in the tables of one shard. It never changes, and means nothing to other shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct RealmIndex(pub(crate) u32);

/// Trust level of every publication (WAMP, advanced profile, "Publication Trust Levels"); nothing raises it
/// yet.
pub const TRUST: (&str, Field<'static>) = ("trustlevel", Field::UInt(0));

/// A publication for subscribers of this shard.
#[derive(Clone, Copy)]
pub struct Published<'a> {
    pub topic: &'a str,
    pub publication: u64,
    /// Packed audience and event details.
    pub extra: &'a [u8],
    pub from: Serializer,
    pub payload: Payload<'a>,
    /// The complete message for subscribers of exactly this topic, if it arrived as one.
    pub encoded: Option<&'a [u8]>,
    /// Its publisher asked for an acknowledgement, which counts as QoS 1.
    pub(crate) is_acknowledged: bool,
}

impl<'a> Published<'a> {
    #[inline]
    pub fn new(
        topic: &'a str,
        publication: u64,
        extra: &'a [u8],
        from: Serializer,
        payload: Payload<'a>,
    ) -> Self {
        Self { topic, publication, extra, from, payload, encoded: None, is_acknowledged: false }
    }

    /// Copies it into a batch for another shard.
    #[inline(always)]
    pub(crate) fn put(&self, batch: &mut Batch) -> PublishedSpan {
        let Self { publication, from, payload, is_acknowledged, .. } = *self;
        let (topic, extra) = (batch.put(self.topic.as_bytes()), batch.put(self.extra));
        let (event, payload) = match self.encoded {
            Some(event) => batch.put_event(from, event, payload),
            None => (Span::EMPTY, batch.put_payload(from, payload)),
        };
        PublishedSpan { topic, publication, extra, payload, event, is_acknowledged }
    }

    /// As [`Published::put`], but the batch holds `shared`, a copy of the payload.
    pub(crate) fn put_shared(&self, batch: &mut Batch, shared: &Bytes) -> PublishedSpan {
        let head = Self { payload: Payload::default(), encoded: None, ..*self }.put(batch);
        PublishedSpan { payload: batch.hold_payload(self.from, self.payload, shared), ..head }
    }

    #[inline(always)]
    pub(crate) fn read(batch: &'a Batch, span: &PublishedSpan) -> Self {
        Self {
            topic: batch.text(span.topic),
            publication: span.publication,
            extra: batch.bytes(span.extra),
            from: span.payload.serializer,
            payload: batch.payload(span.payload),
            encoded: (span.event != Span::EMPTY).then(|| batch.bytes(span.event)),
            is_acknowledged: span.is_acknowledged,
        }
    }

    /// Its delivery level and properties.
    #[inline]
    pub fn delivery(&self) -> Delivery<'a> {
        let qos = if self.is_acknowledged { Qos::One } else { Qos::Zero };
        extra::delivery(self.extra).unwrap_or(Delivery { qos, ..Delivery::default() })
    }
}

/// An event for subscribers of one subscription.
#[derive(Clone, Copy)]
pub struct Event<'a> {
    pub subscription: u64,
    pub publication: u64,
    /// The topic, for subscribers of a pattern.
    pub topic: Option<&'a str>,
    /// Further details of the event.
    pub extra: Option<&'a Extra<'a>>,
    /// The event was retained by its topic.
    pub retained: bool,
    pub from: Serializer,
    pub payload: Payload<'a>,
    /// The complete WAMP message in `from`, as encoded by another node.
    pub encoded: Option<&'a [u8]>,
}

/// Events without options for subscribers of one subscription.
#[derive(Clone, Copy)]
pub struct Events<'a> {
    pub subscription: u64,
    /// Its subscribers are told the topic of each event.
    pub is_pattern: bool,
    pub from: Serializer,
    pub events: &'a [Plain<'a>],
}

impl<'a> Events<'a> {
    pub fn each(&self) -> impl Iterator<Item = Event<'a>> {
        let Self { subscription, is_pattern, from, events } = *self;
        events.iter().map(move |&Plain { id: publication, uri, payload }| Event {
            subscription,
            publication,
            topic: is_pattern.then_some(uri),
            extra: None,
            retained: false,
            from,
            payload,
            encoded: None,
        })
    }
}

/// A publication for other nodes.
#[derive(Clone, Copy)]
pub struct Publication<'a> {
    pub realm: RealmId,
    /// Subscription id of the exact topic.
    pub subscription: u64,
    pub published: &'a Published<'a>,
    /// The publisher waits for the other nodes to acknowledge it.
    pub(crate) wants_ack: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Calling<'a> {
    pub caller: Caller,
    pub terms: Terms,
    /// Hash of the routing key; valid if [`Terms::KEYED`] is set.
    pub key: u64,
    /// Packed identity of the caller; empty if it is anonymous.
    pub who: &'a [u8],
    /// Packed attributes of payload passthru mode.
    pub ppt: &'a [u8],
    pub from: Serializer,
    pub payload: &'a Payload<'a>,
}

/// The route a call has taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    Nowhere,
    /// To a session of this shard.
    Here {
        slot: Slot,
        invocation: u64,
    },
    /// Waits until this procedure's REGISTERED has been sent.
    Held(u32),
    /// Waits until this group's REGISTERED has been sent.
    HeldByGroup(u32),
    /// To a callee chosen by this shard; the index of the shared call.
    Shared(u32),
    Shard(ShardId),
    /// To the router itself, which queries other shards under this token.
    Asked(u64),
    /// To the control plane, as the request with this id.
    Control(u64),
    /// To another node, by lane and the call's id on it.
    Lane {
        at: usize,
        id: u64,
    },
}

/// The kind of an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer<'a> {
    /// A progressive result.
    Progress,
    Result,
    Error(RouterError<&'a str>),
}

/// The answer to a call.
#[derive(Clone, Copy, Debug)]
pub struct Answering<'a> {
    pub kind: Answer<'a>,
    /// Packed attributes of payload passthru mode.
    pub ppt: &'a [u8],
    pub from: Serializer,
    pub payload: &'a Payload<'a>,
}

/// A session's features and limits as a caller and as a callee.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Abilities {
    pub calls_max: u32,
    pub invocations_max: u32,
    pub registrations_max: u32,
    /// May send progressive results.
    pub gives_progress: bool,
    /// Accepts progressive call invocations.
    pub takes_parts: bool,
    /// Accepts payloads in passthru mode.
    pub takes_passthru: bool,
    /// Accepts INTERRUPT.
    pub is_interruptible: bool,
    /// Wants the trust level of callers.
    pub wants_trust: bool,
    /// Has a connected client; otherwise it gets no calls.
    pub is_attached: bool,
}
