//! Delivers events to the subscribers of one shard.
//!
//! An event is encoded once per serializer, however many receivers there are. Receivers that asked for the
//! trust level get a second form of it.

use crate::conn::Conn;
use crate::conn::compression::{Codecs, Key};
use crate::conn::conns::Conns;
use crate::conn::dropping::LOSSES;
use crate::conn::queues::{Class, Queued, Queues};
use base::limits::DEFLATE_BYTES_MIN;
use bytes::Bytes;
use codec::transport::{Framing, HEADER_BYTES_MAX, write_message};
use codec::wamp::encode::{self, Field, Fields};
use codec::wamp::{Payload, Serializer, transcode};
use identity::Slot;
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::pool::{Pool, Segment};
use router::values::extra::Extra;
use router::values::{Event, TRUST};

/// Events of at least this length are shared by their receivers instead of copied
/// (docs/operating/measurements.md).
const SHARE_BYTES_MIN: usize = 1_024;

/// Keeps encoded messages for several receivers: to be shared if they are long, and copied otherwise.
pub(super) fn for_many(pool: &mut Pool, bytes: Vec<u8>) -> Segment {
    if bytes.len() < SHARE_BYTES_MIN { Segment::Owned(bytes) } else { Segment::Shared(pool.share(bytes)) }
}

/// Buffers reused from message to message.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    /// The transcoded payload by serializer.
    payloads: [Transcoded; 3],
    /// The encoded event by form and serializer.
    events: [[Vec<u8>; 3]; FORMS],
    /// Shared frames of the event, at most one per variant.
    shared: Vec<(FrameVariant, Bytes)>,
    /// The publication to which `payloads` belongs.
    publication: u64,
    /// Something has been written to these buffers.
    is_used: bool,
    pub(crate) codecs: Codecs,
}

/// Two frames of an event are identical if their variants are equal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FrameVariant {
    wants_trust_level: bool,
    serializer: Serializer,
    framing: Framing,
    /// Set if messages are compressed independently.
    alone: Option<Key>,
}

/// An event has two forms: without and with the trust level.
const FORMS: usize = 2;
/// Estimated cost of transcoding a byte and of queuing an event to one receiver.
pub(crate) const TRANSCODE_NS: usize = 10;
pub(super) const RECEIVER_NS: usize = 50;

/// Capacity that each buffer keeps from message to message.
const SCRATCH_KEEP_BYTES_MAX: usize = 1 << 16;

/// A payload transcoded to another serializer.
#[derive(Debug, Default)]
pub(crate) struct Transcoded {
    bytes: Vec<u8>,
    /// Length of the positional arguments in `bytes`. `None` if nothing has been transcoded, `Some(None)` if
    /// the serializer cannot express the payload.
    args_bytes: Option<Option<usize>>,
    cost: usize,
}

impl Transcoded {
    /// Transcodes on the first call; later calls return the same result until `reset`.
    pub fn fill(&mut self, from: Serializer, to: Serializer, payload: Payload<'_>) -> Option<Payload<'_>> {
        if self.args_bytes.is_none() {
            let mut put = |part: Option<&[u8]>| {
                let put = part.map_or(Ok(()), |part| transcode::value(from, part, to, &mut self.bytes));
                put.map(|()| self.bytes.len())
            };
            let (args, kwargs) = (put(payload.args), put(payload.kwargs));
            self.cost += self.bytes.len() * TRANSCODE_NS;
            self.args_bytes = Some(kwargs.and(args).ok());
        }
        let (args, kwargs) = self.bytes.split_at(self.args_bytes??);
        Some(Payload { args: payload.args.map(|_| args), kwargs: payload.kwargs.map(|_| kwargs) })
    }

    /// Returns the cost since the last call.
    pub fn take_cost(&mut self) -> usize {
        std::mem::take(&mut self.cost)
    }

    pub fn reset(&mut self) {
        if self.args_bytes.take().is_some() {
            self.bytes.clear();
            self.bytes.shrink_to(SCRATCH_KEEP_BYTES_MAX);
        }
    }
}

/// One event and how to deliver it here.
struct Delivery<'a> {
    event: &'a Event<'a>,
    /// Further details of the event.
    details: &'a [(&'a str, Field<'a>)],
    /// Number of subscribers. For few of them, encoding in place is cheaper than encoding once and copying.
    receivers: usize,
    /// A queue with more free bytes than this can take the event in any serializer without dropping others.
    room: usize,
}

/// Generous estimate of an event's size, since the payload may grow in another serializer.
const fn room_for(payload_bytes: usize) -> usize {
    2 * payload_bytes + 4_096
}

/// Most bytes that [`LOSSES`] adds to an event.
const LOSSES_BYTES_MAX: usize = 32;

impl Delivery<'_> {
    #[inline]
    fn write(&self, wants_trust_level: bool, to: Serializer, out: &mut Vec<u8>, payload: Payload<'_>) {
        let Event { subscription, publication, topic, .. } = *self.event;
        match topic {
            _ if wants_trust_level || !self.details.is_empty() => {
                encode::event(to, out, subscription, publication, &self.all(wants_trust_level), payload);
            }
            None => encode::event(to, out, subscription, publication, &[], payload),
            Some(topic) => {
                encode::event(to, out, subscription, publication, &[("topic", Field::Str(topic))], payload);
            }
        }
    }

    /// All details of the event.
    #[cold]
    fn all(&self, wants_trust_level: bool) -> Vec<(&str, Field<'_>)> {
        let mut details = Vec::with_capacity(self.details.len() + 2);
        details.extend(self.event.topic.map(|topic| ("topic", Field::Str(topic))));
        details.extend_from_slice(self.details);
        details.extend(wants_trust_level.then_some(TRUST));
        details
    }
}

/// The payload of an event in `to`, or `None` if that serializer cannot express it.
#[inline]
fn payload_in<'a>(
    payloads: &'a mut [Transcoded; 3],
    event: &Event<'a>,
    to: Serializer,
) -> Option<Payload<'a>> {
    if to == event.from {
        return Some(event.payload);
    }
    payloads[to.index()].fill(event.from, to, event.payload)
}

impl Scratch {
    /// The event encoded with `to`, or `None` if that serializer cannot express the payload.
    #[inline]
    fn event(&mut self, delivery: &Delivery<'_>, wants_trust_level: bool, to: Serializer) -> Option<&[u8]> {
        let event = delivery.event;
        self.is_used = true;
        let encoded = &mut self.events[usize::from(wants_trust_level)][to.index()];
        if let Some(whole) =
            event.encoded.filter(|_| to == event.from && !wants_trust_level && encoded.is_empty())
        {
            encoded.extend_from_slice(whole);
        }
        if encoded.is_empty() {
            delivery.write(wants_trust_level, to, encoded, payload_in(&mut self.payloads, event, to)?);
        }
        Some(encoded)
    }

    /// The complete frame for `conn`, shared by all receivers of the same variant.
    fn shared(&mut self, pool: &mut Pool, conn: &Conn) -> Bytes {
        let variant = FrameVariant {
            wants_trust_level: conn.wants_trust_level,
            serializer: conn.serializer,
            framing: conn.framing,
            alone: conn.compresses_alone(),
        };
        if let Some((_, frame)) = self.shared.iter().find(|(made, _)| *made == variant) {
            return frame.clone();
        }
        let message = &self.events[usize::from(variant.wants_trust_level)][variant.serializer.index()];
        let mut frame = pool.buffer();
        write_message(variant.framing, variant.serializer, message, &mut frame);
        if let Some(key) = variant.alone {
            let plain = std::mem::take(&mut frame);
            self.codecs.deflater(key).compress_frames(&plain, false, &mut frame);
        }
        let frame = pool.share(frame);
        self.shared.push((variant, frame.clone()));
        frame
    }

    /// Forgets the frames of the last event, and its payload unless `publication` has the same.
    #[inline]
    fn begin(&mut self, publication: u64) {
        if self.is_used {
            self.forget(publication);
        }
        self.publication = publication;
    }

    fn forget(&mut self, publication: u64) {
        if self.publication != publication {
            self.payloads.iter_mut().for_each(Transcoded::reset);
            self.is_used = false;
        }
        for event in self.events.as_flattened_mut() {
            event.clear();
            if event.capacity() > SCRATCH_KEEP_BYTES_MAX {
                *event = Vec::new();
            }
        }
        self.shared.clear();
    }

    /// The cost of transcoding since the last call.
    #[inline]
    fn take_cost(&mut self) -> usize {
        if self.is_used { self.payloads.iter_mut().map(Transcoded::take_cost).sum() } else { 0 }
    }

    pub(crate) fn payload(&mut self, to: Serializer) -> &mut Transcoded {
        self.is_used = true;
        &mut self.payloads[to.index()]
    }
}

impl Conns {
    /// Queues an event to each of these sessions except the one in slot `except`.
    #[inline]
    pub(crate) fn deliver(&mut self, env: &mut ShardEnv, event: &Event<'_>, slots: &[Slot], except: Slot) {
        if event.extra.is_none() && !event.retained {
            return self.deliver_with(env, event, &[], slots, except);
        }
        let mut details = event.extra.map(Extra::details).unwrap_or_default();
        details.extend(event.retained.then_some(("retained", Field::Bool(true))));
        self.deliver_with(env, event, &details, slots, except);
    }

    fn deliver_with(
        &mut self,
        env: &mut ShardEnv,
        event: &Event<'_>,
        details: Fields<'_>,
        slots: &[Slot],
        except: Slot,
    ) {
        let (conns, scratch, mut queues) = self.queues(env);
        scratch.begin(event.publication);
        let (receivers, room) = (slots.len(), room_for(event.payload.bytes_len()));
        let delivery = Delivery { event, details, receivers, room };
        let mut events = 0;
        for slot in slots.iter().filter(|slot| **slot != except) {
            let Some(Some(conn)) = conns.get_mut(slot.index()) else { continue };
            match queues.queue_event(scratch, &delivery, conn) {
                Queued::Yes => events += 1,
                Queued::TooLarge => queues.env.metrics.count(Counter::DroppedTooLarge),
                Queued::Untranslatable => queues.env.metrics.count(Counter::DroppedTranscode),
                Queued::Full | Queued::Overflow => {}
            }
        }
        let transcoding = scratch.take_cost();
        let counter = if event.retained { Counter::EventsReplayed } else { Counter::Events };
        env.metrics.add(counter, events);
        env.budget.spend(events as usize * RECEIVER_NS + transcoding);
    }
}

impl Queues<'_> {
    /// Queues one event to one receiver.
    #[inline]
    fn queue_event(&mut self, scratch: &mut Scratch, delivery: &Delivery<'_>, conn: &mut Conn) -> Queued {
        let event = delivery.event;
        let is_narrow = conn.out.bytes() + delivery.room > self.queue_max();
        if (conn.dropped > 0 || conn.keeps_events || is_narrow)
            && let Some(queued) = self.queue_event_specially(scratch, delivery, conn)
        {
            return queued;
        }
        let wants_trust_level = conn.wants_trust_level;
        if let Some(message) = event.encoded
            && conn.serializer == event.from
            && message.len() < SHARE_BYTES_MIN
            && !wants_trust_level
        {
            return self.push(conn, Class::Event, message);
        }
        if delivery.receivers <= 2 && conn.serializer == event.from {
            return self.push_with(conn, Class::Event, |to, out| {
                delivery.write(wants_trust_level, to, out, event.payload)
            });
        }
        let Some(message) = scratch.event(delivery, wants_trust_level, conn.serializer) else {
            return Queued::Untranslatable;
        };
        let is_alone = conn.compresses_alone().is_some();
        if message.len() < (if is_alone { DEFLATE_BYTES_MIN } else { SHARE_BYTES_MIN }) {
            return self.push(conn, Class::Event, message);
        }
        let (bytes, frame) = (message.len(), scratch.shared(&mut self.env.pool, conn));
        self.push_shared(conn, frame, bytes)
    }

    /// `queue_event` for sessions that are detached, have lost events or lack room. `None`: proceed as usual.
    #[cold]
    fn queue_event_specially(
        &mut self,
        scratch: &mut Scratch,
        delivery: &Delivery<'_>,
        conn: &mut Conn,
    ) -> Option<Queued> {
        if conn.session.is_none() {
            // The session has ended but not yet left all tables.
            return Some(Queued::Full);
        }
        let Some(message) = scratch.event(delivery, conn.wants_trust_level, conn.serializer) else {
            return Some(Queued::Untranslatable);
        };
        if conn.is_detached() {
            return Some(self.keep(conn, message));
        }
        // Makes room before the event is written, so that the event reports what was dropped for it.
        let bytes = message.len() + LOSSES_BYTES_MAX + HEADER_BYTES_MAX;
        match self.make_room(conn, Class::Event, message.len(), bytes) {
            Queued::Yes if conn.dropped == 0 => return None,
            Queued::Yes => {}
            refused => return Some(refused),
        }
        // The event reports the number of losses that have not been reported yet (`Details._dropped`).
        let event = delivery.event;
        let payload = payload_in(&mut scratch.payloads, event, conn.serializer)?;
        let dropped = u64::from(std::mem::take(&mut conn.dropped));
        let mut details = vec![(LOSSES, Field::UInt(dropped))];
        details.extend(delivery.all(conn.wants_trust_level));
        let queued = self.push_with(conn, Class::Event, |to, out| {
            encode::event(to, out, event.subscription, event.publication, &details, payload);
        });
        if queued != Queued::Yes {
            conn.add_losses(dropped);
        }
        Some(queued)
    }
}
