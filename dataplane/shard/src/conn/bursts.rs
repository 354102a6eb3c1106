//! Queues bursts. The events of one are encoded once for all receivers with the same framing.

use crate::conn::Conn;
use crate::conn::conns::Conns;
use crate::conn::delivery::{RECEIVER_NS, SHARE_BYTES_MIN};
use codec::transport::{Framing, HEADER_BYTES_MAX, HEADER_ROOM, finish_frame};
use codec::wamp::message::code;
use codec::wamp::{Burst, Plain, Serializer};
use identity::Slot;
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::pool::Segment;
use router::values::Event;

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
        of @ (subscription, serializer): (u64, Serializer),
        messages: &[Plain<'_>],
        slots: &[Slot],
        except: Slot,
    ) {
        let burst =
            &Burst { serializer, code: code::EVENT, before: Some(subscription), after: None, messages };
        let (size, mut stragglers) = (Size::of(messages), std::mem::take(&mut self.stragglers));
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
                if frames.len() < SHARE_BYTES_MIN {
                    Segment::Owned(frames)
                } else {
                    Segment::Shared(pool.share(frames))
                }
            };
            let encoded = (slots.len() > 1)
                .then(|| frames[usize::from(framing.is_websocket())].get_or_insert_with(encode));
            self.queued_bytes += match encoded {
                None => conn.out.append(pool, |out| write(framing, burst, out)),
                Some(Segment::Owned(frames)) => conn.out.append(pool, |out| out.extend_from_slice(frames)),
                Some(Segment::Shared(frames)) => {
                    conn.out.append_shared(pool, frames.clone());
                    frames.len()
                }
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
            messages
                .iter()
                .for_each(|plain| self.deliver(env, &Event::plain(of, plain), &stragglers, except));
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
