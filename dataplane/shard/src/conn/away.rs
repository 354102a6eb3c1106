//! Sessions that are detached or carried by another connection, and the events kept for them.

use crate::conn::conns::Conns;
use crate::conn::encryption::seal;
use crate::conn::outbound::Outbound;
use crate::conn::queues::{Queued, Queues};
use crate::conn::{Conn, long_batches};
use crate::output::Output;
use base::ids::ShardId;
use codec::transport::{Framing, HEADER_BYTES_MAX, write_message};
use identity::{ConnId, Slot};
use model::metrics::Counter;
use model::resume::ResumeToken;
use router::env::ShardEnv;
use router::env::pool::SendBuf;
use router::env::timers::{Tick, ticks};
use std::time::Duration;

/// The connection that carries a session: its tunnel, numbered by the shard that accepted it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Carrier {
    pub shard: ShardId,
    pub tunnel: u64,
}

/// State of a slot whose session has left the slot's own connection.
#[derive(Debug)]
pub(crate) struct Away {
    /// `None` if the session is detached.
    pub carrier: Option<Carrier>,
    /// The last output for the slot's own connection.
    last: Outbound,
    /// The driver has a `SendBuf` of that connection.
    sending: bool,
    /// The driver was told to close that connection.
    parked: bool,
    /// The tunnel has not yet acknowledged the last frames.
    pub in_flight: bool,
    /// Bytes of handled messages whose acknowledgement is delayed because memory is short.
    pub unacked: usize,
    /// This session's share of [`Conns::kept_bytes`].
    counted: usize,
    /// When the session ends if it is still detached.
    pub until: Tick,
    /// Framing of the client's current connection, shown in session details.
    pub framing: Framing,
    /// Close code for the carrier.
    pub close_code: u16,
    /// The previous resume token, valid until the client sends a message: the connection may have been lost
    /// before the new token arrived.
    pub token_before: Option<ResumeToken>,
}

impl Conn {
    /// The session has no connection and waits for its client to return.
    #[inline]
    pub fn is_detached(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_detached)
    }

    /// No connection leads to the client.
    pub fn has_no_client(&self) -> bool {
        self.away.as_ref().is_some_and(|away| away.carrier.is_none())
    }

    /// Framing of the client's current connection.
    pub fn shown_framing(&self) -> Framing {
        self.away.as_ref().map_or(self.framing, |away| away.framing)
    }
}

/// Close code of a connection whose session was resumed on another one.
pub(crate) const TAKEN_OVER_CODE: u16 = 1_000;
/// How long a session's former connection may take to send its last output.
const LAST_OUTPUT_TIME: Duration = Duration::from_secs(3);

impl Queues<'_> {
    /// Updates the total after the queue of a detached session has changed.
    pub fn count_kept(&mut self, conn: &mut Conn) {
        let bytes = conn.out.bytes();
        if let Some(away) = &mut conn.away {
            *self.kept_bytes = *self.kept_bytes + bytes - std::mem::replace(&mut away.counted, bytes);
        }
    }

    /// Bytes of events that can be kept for a session, in addition to `queued` bytes.
    pub fn kept_room(&self, queued: usize) -> usize {
        let own = self.config.resume.buffer_max.saturating_sub(queued);
        own.min(self.env.kept_bytes_max().saturating_sub(*self.kept_bytes))
    }

    /// Keeps an event for a detached session. Drops the oldest events to make room, or this one if that
    /// fails.
    pub fn keep(&mut self, conn: &mut Conn, message: &[u8]) -> Queued {
        if message.len() > conn.peer_message_max as usize {
            return Queued::TooLarge;
        }
        let bytes = message.len() + HEADER_BYTES_MAX;
        self.count_kept(conn);
        if self.kept_room(conn.out.bytes()) < bytes {
            // Frees a quarter at once, so that the queue is not scanned for every event.
            let bytes_max = self.config.resume.buffer_max / 4 * 3;
            self.drop_kept(conn, bytes_max.saturating_sub(bytes));
        }
        if self.kept_room(conn.out.bytes()) < bytes {
            self.env.metrics.count(Counter::DroppedDetached);
            conn.add_losses(1);
            return Queued::Full;
        }
        let (framing, serializer) = (conn.framing, conn.serializer);
        *self.queued_bytes +=
            conn.out.append(&mut self.env.pool, |out| write_message(framing, serializer, message, out));
        conn.out.note_event();
        self.count_kept(conn);
        self.env.metrics.count(Counter::MessagesSent);
        Queued::Yes
    }

    /// Drops the oldest events kept for a session until at most `bytes_max` bytes remain.
    pub fn drop_kept(&mut self, conn: &mut Conn, bytes_max: usize) {
        let before = conn.out.bytes();
        let dropped = conn.drop_oldest(bytes_max);
        *self.queued_bytes = *self.queued_bytes + conn.out.bytes() - before;
        self.env.metrics.add(Counter::DroppedDetached, dropped.events);
        self.count_kept(conn);
    }
}

impl Conns {
    pub const fn may_detach(&self) -> bool {
        self.detached < self.config.resume.sessions_max
    }

    /// Makes a session wait for its client. `last` is sent on its own connection before that closes.
    pub fn detach(&mut self, env: &mut ShardEnv, slot: Slot, last: Outbound) {
        let (conns, _, mut queues) = self.queues(env);
        let conn = conns[slot.index()].as_mut().expect("the slot is occupied");
        queues.drop_kept(conn, queues.kept_room(0));
        if conn.away.is_none() {
            self.release_socket(env, slot, last);
        }
        self.detached += 1;
        env.metrics.count(Counter::SessionsDetached);
        self.session(slot).is_detached = true;
        let window = self.config.resume.window;
        let (conns, _, mut queues) = self.queues(env);
        let conn = conns[slot.index()].as_mut().expect("the slot is occupied");
        conn.keeps_events = true;
        queues.count_kept(conn);
        let away = conn.away.as_mut().expect("the session has left its own connection");
        (away.carrier, away.in_flight, away.unacked) = (None, false, 0);
        away.until = queues.env.tick + ticks(window);
        let time = if away.parked { window } else { LAST_OUTPUT_TIME };
        self.set_deadline(env, slot, time);
    }

    /// Prepares a session for the connection that resumes it.
    pub fn reattach(&mut self, env: &mut ShardEnv, slot: Slot) {
        self.clear_detached(slot);
        if self.at(slot).away.is_none() {
            // The old connection is broken without the router knowing, or the client has abandoned it.
            self.release_socket(env, slot, Outbound::default());
            self.park(env, slot);
        }
        self.at(slot).keeps_events = false;
        self.session(slot).is_detached = false;
    }

    /// Takes the carrier and its close code from a slot that is about to be freed.
    pub fn take_carrier(&mut self, env: &mut ShardEnv, slot: Slot) -> Option<(Carrier, u16)> {
        let away = self.slots.get_mut(slot.index())?.as_mut()?.away.as_mut()?;
        self.queued_bytes -= away.last.clear(&mut env.pool);
        Some((away.carrier.take()?, away.close_code))
    }

    /// Separates a session from its slot's own connection, which is closed once `last` has been sent.
    fn release_socket(&mut self, env: &mut ShardEnv, slot: Slot, last: Outbound) {
        _ = long_batches::end_long_batch(self, env, slot);
        let conn = self.slots[slot.index()].as_mut().expect("the slot is occupied");
        let (id, sending, framing) = (conn.id, conn.sending, conn.framing);
        let before = conn.out.bytes() + std::mem::take(&mut conn.sending_bytes) as usize;
        let codecs = &mut self.scratch.codecs;
        conn.out.reframe(&mut env.pool, (framing, conn.serializer), |payload| codecs.decompress(payload));
        self.queued_bytes = self.queued_bytes + conn.out.bytes() + last.bytes() - before;
        env.partial_bytes -= std::mem::take(&mut conn.partial_bytes) as usize;
        self.context_bytes -= conn.context_bytes();
        self.by_listener[usize::from(conn.listener)] -= 1;
        self.addresses.closed(slot);
        self.holders += 1;
        (conn.deflate, conn.framer) = (None, None);
        // Counts as sending, so that the driver never gets the queue; resumption sends it.
        (conn.framing, conn.sending) = (Framing::RawSocket, true);
        let has_last = !last.is_empty();
        conn.away = Some(Box::new(Away {
            carrier: None,
            last,
            sending: sending || has_last,
            parked: false,
            in_flight: false,
            unacked: 0,
            counted: 0,
            until: env.tick,
            framing,
            close_code: TAKEN_OVER_CODE,
            token_before: None,
        }));
        conn.paused = false;
        match (sending, has_last) {
            (true, _) => {}
            (false, true) => self.outputs.push_back(Output::Send(id)),
            (false, false) => self.park(env, slot),
        }
    }

    /// Tells the driver to close the slot's own connection but to keep the slot.
    pub fn park(&mut self, env: &mut ShardEnv, slot: Slot) {
        let Some(Some(conn)) = self.slots.get_mut(slot.index()) else { return };
        let id = conn.id;
        let Some(away) = conn.away.as_mut().filter(|away| !away.parked) else { return };
        conn.tls = None;
        (away.parked, away.sending) = (true, false);
        self.queued_bytes -=
            away.last.clear(&mut env.pool) + std::mem::take(&mut conn.sending_bytes) as usize;
        self.outputs.retain(|output| *output != Output::Send(id));
        self.outputs.push_back(Output::Park(id));
    }

    /// `Shard::take_send` for a connection that its session has left.
    #[cold]
    pub(crate) fn take_last(&mut self, env: &mut ShardEnv, conn: ConnId) -> SendBuf {
        let state = self.at(conn.slot);
        let Some(away) = &mut state.away else { return SendBuf::default() };
        let queued = away.last.bytes();
        let mut buf = away.last.take(&mut env.pool);
        if let Some(tls) = &mut state.tls {
            buf = seal(tls, env, buf);
        }
        state.sending_bytes = buf.bytes() as u32;
        self.queued_bytes = self.queued_bytes + buf.bytes() - queued;
        env.metrics.add(Counter::BytesSent, buf.bytes() as u64);
        buf
    }

    /// `Shard::sent` for a connection that its session has left.
    #[cold]
    pub(crate) fn last_sent(&mut self, env: &mut ShardEnv, conn: ConnId, ok: bool) {
        let state = self.at(conn.slot);
        let has_last = state.away.as_ref().is_some_and(|away| !away.last.is_empty());
        self.queued_bytes -= std::mem::take(&mut state.sending_bytes) as usize;
        if ok && has_last {
            self.outputs.push_back(Output::Send(conn));
        } else {
            self.park(env, conn.slot);
        }
    }

    /// The session in a slot ends or is resumed: stops counting it as detached.
    pub(super) fn clear_detached(&mut self, slot: Slot) {
        let conn = self.at(slot);
        let is_detached = conn.is_detached();
        if let Some(away) = conn.away.as_mut().filter(|_| is_detached) {
            self.kept_bytes -= std::mem::take(&mut away.counted);
            self.detached -= 1;
        }
    }
}
