//! Queues messages within the limits for slow receivers, closes connections, and checks the node's limits.

use crate::config::ShardConfig;
use crate::conn::conns::Conns;
use crate::conn::http_side::Ended;
use crate::conn::ready::Ready;
use crate::conn::{Conn, Phase, long_batches};
use crate::output::Output;
use base::limits::LOGIN_PLACE_BYTES;
use bytes::Bytes;
use codec::transport::{FrameKind, HEADER_BYTES_MAX, HEADER_ROOM, finish_frame, write_message};
use codec::wamp::Serializer;
use identity::{ConnId, Slot};
use model::config::SlowPolicy;
use model::metrics::Counter;
use router::env::ShardEnv;
use std::time::Duration;

/// How long a closing connection may take to read what is queued, and then to close its end.
const FLUSH_TIME: Duration = Duration::from_secs(3);
const LINGER_TIME: Duration = Duration::from_secs(1);

/// Decides the fate of a message whose receiver is slow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    /// Dropped according to the slow-receiver policy.
    Event,
    /// Refused when the queue is full, which fails the call.
    Invocation,
    /// Never dropped; if there is no room, the session is closed.
    Reply,
}

/// The result of queuing a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Queued {
    Yes,
    /// Longer than the peer accepts.
    TooLarge,
    /// No room. Lost events have been counted.
    Full,
    /// The receiver's serializer cannot express the payload.
    Untranslatable,
    /// No room; the connection is closed after the current input.
    Overflow,
}

/// The state that queuing changes, borrowed separately from the connections.
pub(super) struct Queues<'a> {
    pub env: &'a mut ShardEnv,
    pub config: &'a ShardConfig,
    pub ready: &'a mut Ready,
    pub overflowed: &'a mut Vec<ConnId>,
    pub queued_bytes: &'a mut usize,
    pub kept_bytes: &'a mut usize,
}

impl Queues<'_> {
    /// The length up to which a queue takes everything.
    #[inline]
    pub fn queue_max(&self) -> usize {
        self.env.config.slow_receiver.queue_max as usize
    }

    /// Queues an encoded message.
    #[inline]
    pub fn push(&mut self, conn: &mut Conn, class: Class, message: &[u8]) -> Queued {
        let bytes = message.len() + HEADER_BYTES_MAX;
        match self.make_room(conn, class, message.len(), bytes) {
            Queued::Yes => {}
            refused => return refused,
        }
        let (framing, serializer) = (conn.framing, conn.serializer);
        let queued = conn.out.append(&mut self.env.pool, |out| {
            out.reserve(bytes);
            write_message(framing, serializer, message, out);
        });
        self.queued(conn, class, queued)
    }

    /// Queues a message that `write` encodes directly into the queue.
    #[inline]
    pub fn push_with(
        &mut self,
        conn: &mut Conn,
        class: Class,
        write: impl FnOnce(Serializer, &mut Vec<u8>),
    ) -> Queued {
        let (framing, serializer) = (conn.framing, conn.serializer);
        let message_max = conn.peer_message_max as usize;
        let room = self.queue_max().saturating_sub(conn.out.bytes());
        let mut refused = None;
        let queued = conn.out.append(&mut self.env.pool, |out| {
            let start = out.len();
            out.extend_from_slice(&[0; HEADER_ROOM]);
            write(serializer, out);
            let message = &out[start + HEADER_ROOM..];
            if message.len() > message_max || message.len() + HEADER_BYTES_MAX > room {
                refused = Some(message.to_vec());
                out.truncate(start);
            } else {
                finish_frame(framing, serializer, start, out);
            }
        });
        match refused {
            None => self.queued(conn, class, queued),
            Some(message) => self.push(conn, class, &message),
        }
    }

    /// Queues the complete frame of a large event, shared with other receivers.
    pub fn push_shared(&mut self, conn: &mut Conn, frame: Bytes, message_bytes: usize) -> Queued {
        let bytes = frame.len();
        match self.make_room(conn, Class::Event, message_bytes, bytes) {
            Queued::Yes => {}
            refused => return refused,
        }
        conn.out.append_shared(&mut self.env.pool, frame);
        self.queued(conn, Class::Event, bytes)
    }

    #[inline]
    fn queued(&mut self, conn: &mut Conn, class: Class, bytes: usize) -> Queued {
        *self.queued_bytes += bytes;
        if class == Class::Event {
            conn.out.note_event();
        }
        self.env.metrics.count(Counter::MessagesSent);
        if !conn.dirty {
            conn.dirty = true;
            self.ready.push(conn.id.slot);
        }
        Queued::Yes
    }

    /// Whether a message, whose frame has `bytes` bytes, can be queued. Makes room for it if need be.
    #[inline]
    pub fn make_room(&mut self, conn: &mut Conn, class: Class, message_bytes: usize, bytes: usize) -> Queued {
        if message_bytes > conn.peer_message_max as usize {
            Queued::TooLarge
        } else if conn.out.bytes() + bytes > self.queue_max() {
            self.handle_full_queue(conn, class, bytes)
        } else {
            Queued::Yes
        }
    }

    /// Handles a full queue according to the message's class and the configured policy.
    #[cold]
    fn handle_full_queue(&mut self, conn: &mut Conn, class: Class, bytes: usize) -> Queued {
        let queue_max = self.queue_max();
        let queued = match (class, self.env.config.slow_receiver.policy) {
            (Class::Reply, _) => {
                let own = self.env.replies_max();
                let most = if conn.is_detached() { own } else { own.max(self.env.kept_bytes_max()) };
                if conn.out.bytes() + bytes > most { Queued::Overflow } else { Queued::Yes }
            }
            (Class::Invocation, _) => Queued::Full,
            (Class::Event, SlowPolicy::Close) => Queued::Overflow,
            (Class::Event, SlowPolicy::DropOldest) => {
                let before = conn.out.bytes();
                let keep = (queue_max - queue_max / 4).saturating_sub(bytes);
                let dropped = conn.drop_oldest(keep);
                *self.queued_bytes = *self.queued_bytes + conn.out.bytes() - before;
                let fits = conn.out.bytes() + bytes <= queue_max;
                self.env.metrics.add(Counter::DroppedSlow, dropped.events + u64::from(!fits));
                conn.add_losses(u64::from(!fits));
                if fits { Queued::Yes } else { Queued::Full }
            }
        };
        if queued == Queued::Overflow {
            self.overflowed.push(conn.id);
        }
        queued
    }
}

impl Conns {
    /// Closes a connection without a session after its queue has been sent.
    pub(crate) fn close(&mut self, env: &mut ShardEnv, slot: Slot, close_code: u16) {
        let conn = self.at(slot);
        if matches!(conn.phase, Phase::Flushing | Phase::Lingering) {
            return;
        }
        conn.note_close(close_code);
        self.login_failed(env, slot);
        let conn = self.at(slot);
        let closes = conn.framing.is_websocket() && conn.phase != Phase::Opening;
        conn.phase = Phase::Flushing;
        conn.handshake = Vec::new();
        if closes {
            let code = close_code.to_be_bytes();
            self.push_control(env, slot, FrameKind::Close, &code);
        }
        self.set_deadline(env, slot, FLUSH_TIME);
        self.mark_dirty(slot);
    }

    /// Gives the peer a moment to close its end first, after everything was sent.
    pub(super) fn linger(&mut self, env: &ShardEnv, slot: Slot) {
        self.at(slot).phase = Phase::Lingering;
        self.set_deadline(env, slot, LINGER_TIME);
    }

    /// Frees the slot of a connection and closes its socket.
    pub fn remove(&mut self, env: &mut ShardEnv, slot: Slot) {
        self.login_failed(env, slot);
        self.drop_partial(env, slot);
        let conn = self.slots[slot.index()].take().expect("the slot is occupied");
        self.queued_bytes -= conn.hosted.as_ref().map_or(0, |hosted| hosted.queued_bytes());
        self.len -= 1;
        self.watches.remove(&slot);
        _ = long_batches::end_long_batch(self, env, slot);
        self.addresses.closed(slot);
        if conn.away.is_none() {
            self.by_listener[usize::from(conn.listener)] -= u32::from(!conn.is_hosted());
        } else {
            self.holders -= 1;
        }
        self.queued_bytes -= conn.held_bytes();
        self.context_bytes -= conn.context_bytes();
        if conn.transport_kind().is_none() && !conn.is_hosted() {
            self.outputs.push_back(Output::Close(conn.id));
        }
        self.ended.extend(conn.http_end(false));
    }

    /// Ends a connection whose slot stays occupied until its session has left all tables.
    pub fn abandon(&mut self, env: &mut ShardEnv, slot: Slot) {
        self.login_failed(env, slot);
        let conn = self.at(slot);
        (conn.gone, conn.phase) = (true, Phase::Lingering);
        let ended = conn.http_end(true);
        self.ended.extend(ended);
        self.discard_queue(env, slot);
    }

    /// Has a connection closed after the current input, because its client reads too slowly.
    pub fn overflow(&mut self, id: ConnId) {
        self.overflowed.push(id);
    }

    #[inline]
    pub fn take_overflowed(&mut self) -> Option<ConnId> {
        self.overflowed.pop()
    }

    /// Takes the latest end of an HTTP connection, a transport or a hosted session, if `is_wanted`.
    #[inline]
    pub fn take_ended(&mut self, is_wanted: impl FnOnce(&mut Ended) -> bool) -> Option<Ended> {
        self.ended.pop_if(is_wanted)
    }

    /// Drops the incomplete message of a connection that is read no further.
    pub fn drop_partial(&mut self, env: &mut ShardEnv, slot: Slot) {
        let conn = self.at(slot);
        conn.framer = None;
        env.partial_bytes -= std::mem::take(&mut conn.partial_bytes) as usize;
        self.take_login_places(env, slot, 0);
    }

    /// Updates the number of bytes buffered for a connection's incomplete message, or request (`http`).
    /// Pausing does not help against too many of them, since none could complete. So beyond half of the
    /// memory this returns false, and the caller must refuse the connection.
    #[inline]
    pub(crate) fn hold_partial(&mut self, env: &mut ShardEnv, id: ConnId, http: usize) -> bool {
        let Some(conn) = self.get(id) else { return true };
        let framed = match &conn.framer {
            Some(framer) => framer.buffered_bytes(),
            None => conn.mqtt.as_ref().map_or_else(|| conn.handshake.len(), |mqtt| mqtt.buffered_bytes()),
        };
        let held = framed + http + conn.postpone.as_ref().map_or(0, |bytes| bytes.len());
        let before = std::mem::replace(&mut conn.partial_bytes, held as u32) as usize;
        if held == before && conn.login_places == 0 {
            return true;
        }
        let is_crowded = held > LOGIN_PLACE_BYTES && conn.phase.is_login() || conn.login_places > 0;
        env.partial_bytes = env.partial_bytes + held - before;
        let has_place = !is_crowded || self.take_login_places(env, id.slot, held);
        let fits = env.partial_bytes as u64 <= env.config.memory_max / 2;
        has_place && (held <= before || fits)
    }

    /// Why this shard can accept no further connection on a listener, if one of its limits is reached.
    pub fn has_no_room(&self, env: &ShardEnv, listener: usize) -> Option<&'static str> {
        let share = |max: u32| max.div_ceil(env.config.shards as u32);
        if self.by_listener.iter().sum::<u32>() >= share(self.config.descriptors) {
            Some("the process has reached its limit of open files: raise it (ulimit -n, LimitNOFILE=)")
        } else if self.by_listener[listener] >= share(self.config.listeners[listener].connections_max) {
            Some("the listener has reached its limit of connections")
        } else if self.logins.is_full(env) {
            Some("too many logins are pending")
        } else {
            None
        }
    }
}
