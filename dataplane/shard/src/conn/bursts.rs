//! Queues bursts. The events of one are encoded once for all receivers with the same framing.

use crate::conn::Conn;
use crate::conn::conns::Conns;
use crate::conn::delivery::{RECEIVER_NS, for_many};
use codec::transport::{Framing, HEADER_BYTES_MAX, HEADER_ROOM, finish_frame};
use codec::wamp::message::code;
use codec::wamp::{Burst, Plain, Serializer};
use identity::Slot;
use model::metrics::Counter;
use router::env::ShardEnv;
use router::values::Events;

/// Upper bounds for the frames of a burst, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    longest: usize,
    total: usize,
}

impl Size {
    pub fn of(burst: &[Plain<'_>]) -> Self {
        const AROUND: usize = Burst::HEAD_BYTES_MAX + HEADER_BYTES_MAX;
        let payloads: usize = burst.iter().map(|plain| plain.payload.bytes_len()).sum();
        Self { longest: payloads + AROUND, total: payloads + burst.len() * AROUND }
    }

    /// JSON may escape each byte of a topic.
    fn with_topics(self, burst: &[Plain<'_>]) -> Self {
        let topics: usize = burst.iter().map(|plain| 2 * plain.uri.len()).sum();
        Self { longest: self.longest + topics, total: self.total + topics }
    }
}

impl Conn {
    /// Whether it has room for a whole burst, and takes its messages as they are.
    #[inline]
    pub fn takes_burst(&self, env: &ShardEnv, from: Serializer, size: Size) -> bool {
        self.serializer == from
            && size.longest <= self.peer_message_max as usize
            && self.out.bytes() + size.total <= env.config.slow_receiver.queue_max as usize
    }

    #[inline]
    fn takes_plain_events(&self) -> bool {
        let is_rewritten = self.deflate.is_some() || self.framing.is_batched();
        self.dropped == 0 && !self.keeps_events && !self.wants_trust_level && !is_rewritten
    }
}

impl Conns {
    /// Queues a burst to a connection that [takes it](Conn::takes_burst).
    pub(crate) fn push_burst(&mut self, env: &mut ShardEnv, slot: Slot, burst: &Burst<'_>) {
        let conn = self.at(slot);
        let bytes = conn.out.append(&mut env.pool, |out| write(conn.framing, burst, out));
        self.queued_bytes += bytes;
        env.metrics.add(Counter::MessagesSent, burst.messages.len() as u64);
        self.mark_dirty(slot);
    }

    /// Queues the events of one subscription to each of these sessions except the one in slot `except`.
    pub(crate) fn deliver_burst(
        &mut self,
        env: &mut ShardEnv,
        events: &Events<'_>,
        slots: &[Slot],
        except: Slot,
    ) {
        let Events { subscription, is_pattern: names_topics, from: serializer, events: messages } = *events;
        let (code, before) = (code::EVENT, Some(subscription));
        let burst = &Burst { serializer, code, before, after: None, names_topics, messages };
        let (size, mut stragglers) = (Size::of(messages), std::mem::take(&mut self.stragglers));
        let size = if names_topics { size.with_topics(messages) } else { size };
        let (mut frames, mut receivers) = ([None, None], 0);
        for &slot in slots.iter().filter(|slot| **slot != except) {
            let Some(Some(conn)) = self.slots.get_mut(slot.index()) else { continue };
            if !conn.takes_plain_events() || !conn.takes_burst(env, serializer, size) {
                stragglers.push(slot);
                continue;
            }
            let (framing, pool) = (conn.framing, &mut env.pool);
            let encode = || {
                let mut frames = pool.buffer();
                write(framing, burst, &mut frames);
                for_many(pool, frames)
            };
            let encoded = (slots.len() > 1)
                .then(|| frames[usize::from(framing.is_websocket())].get_or_insert_with(encode));
            self.queued_bytes += match encoded {
                None => conn.out.append(pool, |out| write(framing, burst, out)),
                Some(frames) => conn.out.append_segment(pool, frames),
            };
            conn.out.note_event();
            self.mark_dirty(slot);
            receivers += 1;
        }
        frames.into_iter().flatten().for_each(|frames| env.pool.put_segment_back(frames));
        env.metrics.add(Counter::Events, (receivers * messages.len()) as u64);
        env.metrics.add(Counter::MessagesSent, (receivers * messages.len()) as u64);
        env.budget.spend((receivers + messages.len()) * RECEIVER_NS);
        if !stragglers.is_empty() {
            events.each().for_each(|event| self.deliver(env, &event, &stragglers, except));
            stragglers.clear();
        }
        self.stragglers = stragglers;
    }
}

fn write(framing: Framing, burst: &Burst<'_>, out: &mut Vec<u8>) {
    let serializer = burst.serializer;
    match framing {
        // With the framing as a constant, `finish_frame` is a single store.
        Framing::RawSocket => burst.write::<HEADER_ROOM>(
            out,
            #[inline(always)]
            |start, out| finish_frame(Framing::RawSocket, serializer, start, out),
        ),
        _ => burst.write::<HEADER_ROOM>(out, |start, out| finish_frame(framing, serializer, start, out)),
    }
}
