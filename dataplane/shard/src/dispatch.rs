//! Hands each input to its part of the shard, and continues deferred work.

mod control;
mod remote;

use crate::conn::handshake::Opened;
use crate::conn::http_side::Http;
use crate::conn::{Phase, echo, encryption, handshake, long_batches, vitals};
use crate::output::{Flow, Output};
use crate::pushback::memory::Memory;
use crate::service::joining::SHUTTING_DOWN;
use crate::session::errors::Cause;
use crate::{Shard, mqtt, wamp};
use arrayvec::ArrayVec;
use base::ids::ShardSet;
use base::limits::{BEGINNING_BYTES_MAX, LOGIN_MESSAGE_BYTES_MAX};
use codec::transport::{BatchPart, Frame, FrameError, FrameKind, Framing, batch, deflate};
use codec::wamp::BURST_MAX;
use identity::{ConnId, Slot};
use model::metrics::Counter;
use router::mesh::Feeder;
use std::time::Duration;

/// Estimated cost of checking a connection whose timer has expired.
const LOOK_NS: usize = 300;
/// Estimated cost of inflating a byte.
const INFLATE_NS: usize = 2;
/// Close code of a server that shuts down (RFC 6455, 7.4.1).
const GOING_AWAY: u16 = 1_001;

/// Input from clients.
impl Shard {
    /// Handles received bytes and says whether the connection may be read further.
    pub(super) fn receive_from_client(&mut self, conn: ConnId, bytes: &mut [u8]) -> Flow {
        let env = &mut self.cx().env;
        env.feeder = env.feeder_of(conn);
        self.take_bytes(conn.slot, bytes);
        self.cx().env.feeder = Feeder::Nobody;
        self.hold_partial(conn, 0);
        self.end_input();
        self.flow(conn)
    }

    /// As [`Shard::receive_from_client`], for a connection with TLS.
    #[inline(never)]
    pub(super) fn receive_encrypted(&mut self, conn: ConnId, bytes: &mut [u8]) -> Flow {
        let cx = self.cx();
        if cx.clients.must_postpone_greeting(&cx.env, conn.slot) {
            cx.clients.postpone(&mut cx.env, conn.slot, bytes);
            return self.flow(conn);
        }
        let mut plain = cx.env.pool.buffer();
        let goes_on = encryption::decrypt(cx, conn, bytes, &mut plain);
        let mut flow = Flow::Continue;
        if !plain.is_empty() {
            flow = self.receive_from_client(conn, &mut plain);
        }
        let cx = self.cx();
        cx.env.pool.put_back(plain);
        let held =
            cx.clients.get(conn).and_then(|state| state.tls.as_ref()).map_or(0, |tls| tls.held_bytes());
        if !goes_on && cx.clients.get(conn).is_some() {
            self.resumption().lose(conn.slot);
        } else if held > 0 {
            self.hold_partial(conn, held);
        }
        self.end_input();
        flow
    }

    fn take_bytes(&mut self, slot: Slot, bytes: &mut [u8]) {
        let cx = &mut self.sessions.router.cx;
        match cx.clients.at(slot).phase {
            Phase::Opening => match handshake::open(&mut cx.clients, &mut cx.env, slot, bytes) {
                Opened::Nothing => {}
                Opened::Rest(rest) => self.take_bytes(slot, rest),
                Opened::Http(requests) => {
                    self.transports().begin_http(slot);
                    self.receive_http(slot, &requests);
                }
                Opened::Gateway(requests) => self.gateway.begin(&mut self.sessions, slot, &requests),
            },
            Phase::Login | Phase::Resuming | Phase::Open | Phase::Carrying | Phase::Leaving => {
                self.frames(slot, bytes);
            }
            Phase::Echo => echo::echo(&mut cx.clients, &mut cx.env, slot, bytes),
            Phase::Http => self.receive_http(slot, bytes),
            Phase::Flushing | Phase::Lingering => {}
        }
    }

    /// Takes the frames out of received bytes and handles them, as long as the connection is read.
    fn frames(&mut self, slot: Slot, mut chunk: &mut [u8]) {
        let cx = self.cx();
        if cx.clients.must_postpone(&cx.env, slot) {
            return cx.clients.postpone(&mut cx.env, slot, chunk);
        }
        let conn = cx.clients.at(slot);
        let (id, framing) = (conn.id, conn.framing);
        let Some(mut framer) = conn.framer.take() else {
            return mqtt::input::receive(&mut self.sessions, slot, chunk);
        };
        let mut whole = ArrayVec::<&[u8], BURST_MAX>::new();
        loop {
            whole.clear();
            let cx = self.cx();
            if !framing.is_batched() && cx.clients.at(slot).phase == Phase::Open {
                framer.give_back(&mut cx.env.pool.spares);
                while !whole.is_full()
                    && let Some(message) = framer.next_whole(&mut chunk)
                {
                    whole.push(message);
                }
                if whole.is_empty() && !chunk.is_empty() {
                    framer.borrow_from(&mut cx.env.pool.spares, chunk.len());
                }
            }
            match if whole.is_empty() { framer.next(&mut chunk) } else { Ok(None) } {
                Ok(None) if !whole.is_empty() => self.messages(id, &whole),
                Ok(Some(Frame::Message(bytes))) => self.carried(slot, framing, bytes),
                Ok(Some(Frame::Compressed(bytes))) => {
                    self.compressed(slot, framing, bytes);
                    let cx = self.cx();
                    if !chunk.is_empty() && cx.env.budget.is_spent() && cx.clients.is_read(id) {
                        cx.clients.update_framer(&mut framer);
                        cx.clients.at(slot).framer = Some(framer);
                        return cx.clients.postpone(&mut cx.env, slot, chunk);
                    }
                }
                Ok(Some(Frame::TooLarge(piece))) if framing.is_batched() => {
                    self.long_batch(id, piece);
                    let cx = self.cx();
                    if !framer.is_inside_message()
                        && let Err(error) = long_batches::end_long_batch(&mut cx.clients, &mut cx.env, slot)
                        && cx.clients.is_read(id)
                    {
                        return self.bad_frame(slot, &error);
                    }
                }
                Ok(Some(Frame::TooLarge(beginning))) => self.too_large(slot, beginning),
                Ok(Some(Frame::Ping(payload))) => {
                    let cx = self.cx();
                    cx.clients.push_control(&mut cx.env, slot, FrameKind::Pong, payload);
                }
                Ok(Some(Frame::Pong(_))) => {}
                Ok(Some(Frame::Close { code })) => {
                    let code = if code == 1005 { 1000 } else { code };
                    return self.resumption().handle_close(slot, code);
                }
                Ok(None) => break,
                Err(error) => return self.bad_frame(slot, &error),
            }
            let clients = &mut self.cx().clients;
            if !clients.is_read(id) {
                return;
            }
            clients.update_framer(&mut framer);
            if chunk.is_empty() && !whole.is_empty() {
                break;
            }
        }
        framer.give_back(&mut self.cx().env.pool.spares);
        self.cx().clients.at(slot).framer = Some(framer);
    }

    /// Handles what one frame carried: a message, or a batch of them as long as the connection is read.
    #[inline(always)]
    fn carried(&mut self, slot: Slot, framing: Framing, bytes: &[u8]) {
        if framing.is_batched() {
            self.batch(slot, framing, bytes, usize::MAX);
        } else {
            self.message(slot, bytes);
        }
    }

    #[inline(never)]
    fn batch(&mut self, slot: Slot, framing: Framing, bytes: &[u8], message_max: usize) {
        let conn = self.cx().clients.at(slot);
        let (id, serializer) = (conn.id, conn.serializer);
        if conn.phase == Phase::Login {
            conn.framing = batch::dialect(serializer, bytes);
        }
        for message in batch::split(framing, serializer, bytes) {
            match message {
                Ok(message) if message.len() > message_max => self.too_large(slot, message),
                Ok(message) => self.message(slot, message),
                Err(error) => return self.bad_frame(slot, &error),
            }
            if !self.cx().clients.is_read(id) {
                return;
            }
        }
    }

    /// Handles the messages that end in a piece of a batch that is longer than one message may be.
    #[cold]
    fn long_batch(&mut self, id: ConnId, mut piece: &[u8]) {
        while self.cx().clients.is_read(id) {
            let cx = self.cx();
            match long_batches::split_long_batch(cx, id.slot, &mut piece) {
                Some(BatchPart::Message(bytes)) => self.message(id.slot, &bytes),
                Some(BatchPart::TooLarge(beginning)) => self.too_large(id.slot, &beginning),
                None if long_batches::long_batch_fits(&cx.clients, &cx.env, id.slot) => return,
                None => return self.refuse_partial(id.slot),
            }
        }
    }

    /// Handles messages that came together, as long as the connection is read.
    #[inline]
    fn messages(&mut self, id: ConnId, mut messages: &[&[u8]]) {
        while let Some(first) = messages.first()
            && let Some(conn) = self.cx().clients.get(id)
        {
            let count = match conn.phase {
                Phase::Open => wamp::messages::handle_messages(&mut self.sessions, id.slot, messages),
                Phase::Flushing | Phase::Lingering => return,
                _ => {
                    self.rare_message(id.slot, first);
                    1
                }
            };
            messages = &messages[count..];
        }
    }

    #[inline(always)]
    fn message(&mut self, slot: Slot, bytes: &[u8]) {
        if self.cx().clients.at(slot).phase == Phase::Open {
            wamp::messages::handle_message(&mut self.sessions, slot, bytes);
        } else {
            self.rare_message(slot, bytes);
        }
    }

    /// A message of a connection without a session of its own.
    #[cold]
    fn rare_message(&mut self, slot: Slot, bytes: &[u8]) {
        match self.cx().clients.at(slot).phase {
            Phase::Carrying => return self.resumption().carry_message(slot, bytes),
            // It may not say anything now, and is closed.
            Phase::Resuming => self.resumption().leave_tunnel(slot),
            _ => {}
        }
        wamp::messages::handle_message(&mut self.sessions, slot, bytes);
        self.look_for_session();
    }

    /// Looks for the session that the current client wants to resume.
    pub(super) fn look_for_session(&mut self) {
        if let Some(wanted) = self.sessions.take_wanted() {
            self.resumption().request_session(&wanted);
        }
    }

    /// Handles what a compressed message holds. Before login it is inflated to no more than
    /// [`LOGIN_MESSAGE_BYTES_MAX`].
    #[cold]
    fn compressed(&mut self, slot: Slot, framing: Framing, payload: &[u8]) {
        let cx = self.cx();
        let conn = cx.clients.at(slot);
        // With context, and in a batch, the rest of a message over the bound is needed too.
        let can_be_cut = conn.inflates_alone() && !framing.is_batched();
        let is_member = matches!(conn.phase, Phase::Open | Phase::Carrying | Phase::Leaving);
        let message_max = cx.clients.listener(slot).message_max as usize;
        let message_bytes_max = match (is_member, can_be_cut) {
            (true, true) => message_max,
            (true, false) => deflate::refusable_bytes_max(message_max as u32) as usize,
            (false, _) => LOGIN_MESSAGE_BYTES_MAX,
        };
        let mut message = cx.clients.scratch.codecs.take_buffer();
        let unfolded = cx.clients.inflate(slot, payload, message_bytes_max, &mut message);
        // One that is refused has cost as much.
        cx.env.budget.spend(message.len() * INFLATE_NS);
        match unfolded {
            Ok(()) if is_member && message.len() > message_max => {
                cx.env.metrics.count(Counter::InflatesRefused);
                match framing.is_batched() {
                    true => self.batch(slot, framing, &message, message_max),
                    false => self.too_large(slot, &message),
                }
            }
            Ok(()) => {
                cx.env.metrics.add(Counter::InflatedBytes, message.len() as u64);
                self.carried(slot, framing, &message);
            }
            Err(error) => {
                cx.env.metrics.count(Counter::InflatesRefused);
                if matches!(error, FrameError::TooLarge { .. }) && can_be_cut && is_member {
                    self.too_large(slot, &message);
                } else {
                    self.bad_frame(slot, &error);
                }
            }
        }
        self.cx().clients.scratch.codecs.keep_buffer(message);
    }

    /// A message over the bound, of which only the beginning is there.
    #[cold]
    fn too_large(&mut self, slot: Slot, beginning: &[u8]) {
        let cx = self.cx();
        let (conn, message_max) = (cx.clients.peek(slot), cx.clients.listener(slot).message_max as usize);
        let beginning = &beginning[..beginning.len().min(BEGINNING_BYTES_MAX)];
        match conn.phase {
            Phase::Open => wamp::refused::refuse_too_large(&mut self.sessions, slot, beginning, message_max),
            Phase::Carrying => self.resumption().carry_too_large(slot, beginning, message_max),
            _ => {}
        }
    }

    /// Handles a framing error, after which the next message cannot be found.
    #[cold]
    fn bad_frame(&mut self, slot: Slot, error: &FrameError) {
        if self.cx().clients.at(slot).phase == Phase::Carrying {
            return self.resumption().carry_broken(slot, error);
        }
        self.resumption().leave_tunnel(slot);
        self.sessions.bad_frame(slot, error);
    }

    /// Takes what was put off, as far as this turn's budget goes.
    pub(super) fn handle_postponed(&mut self) {
        for _ in 0..self.cx().clients.postponed.len() {
            let cx = self.cx();
            if cx.env.budget.is_spent() {
                return;
            }
            let Some((id, mut bytes)) = cx.clients.take_waiting() else { continue };
            cx.env.neighbours.fed = ShardSet::EMPTY;
            let flow = match cx.clients.at(id.slot).tls.as_ref().is_some_and(|tls| tls.is_greeting()) {
                true => self.receive_encrypted(id, &mut bytes),
                false => self.receive_from_client(id, &mut bytes),
            };
            let cx = self.cx();
            if flow == Flow::Continue && cx.clients.get(id).is_some() {
                cx.clients.ask_driver(Output::ResumeReads(id));
            }
        }
    }

    /// Counts what has come of an incomplete message. `encrypted` bytes are held by TLS.
    #[inline]
    pub(super) fn hold_partial(&mut self, conn: ConnId, encrypted: usize) {
        let http = self.transports.buffered_bytes(conn.slot) + self.gateway.buffered_bytes(conn.slot);
        let cx = self.cx();
        if !cx.clients.hold_partial(&mut cx.env, conn, http + encrypted) {
            self.refuse_partial(conn.slot);
        }
    }

    #[cold]
    fn refuse_partial(&mut self, slot: Slot) {
        let is_gateway = self.is_gateway(slot);
        let cx = self.cx();
        cx.env.metrics.count(Counter::LimitReached);
        match cx.clients.at(slot).phase {
            Phase::Open | Phase::Login => {
                let text = "the node has no memory left for messages that come in pieces";
                self.sessions.abort(slot, Cause::Unavailable, text);
            }
            Phase::Http if is_gateway => self.gateway.refuse_request(&mut self.sessions, slot),
            Phase::Http => self.transports().refuse_request(slot),
            _ => self.resumption().hang_up(slot, 1008),
        }
        let cx = self.cx();
        cx.clients.drop_partial(&mut cx.env, slot);
    }
}

/// HTTP connections, which change between the gateway and the transports as their requests demand.
impl Shard {
    fn is_gateway(&mut self, slot: Slot) -> bool {
        self.cx().clients.at(slot).http == Some(Http::Gateway)
    }

    #[inline(never)]
    fn receive_http(&mut self, slot: Slot, bytes: &[u8]) {
        if !self.is_gateway(slot) {
            self.transports().http(slot, bytes);
            self.pass_to_gateway(slot);
        } else if let Some(mut unread) = self.gateway.receive(&mut self.sessions, slot, bytes) {
            self.take_bytes(slot, &mut unread);
        }
    }

    #[inline(never)]
    pub(super) fn sent_http(&mut self, slot: Slot) {
        if self.is_gateway(slot) {
            return self.gateway.go_on(&mut self.sessions, slot);
        }
        self.transports().sent_http(slot);
        self.pass_to_gateway(slot);
    }

    /// Output was queued to a connection that is sending or has no socket.
    #[inline(never)]
    pub(super) fn queued_http(&mut self, slot: Slot) {
        match self.cx().clients.at(slot).hosted.as_ref().map(|hosted| hosted.host) {
            Some(host) => self.gateway.go_on(&mut self.sessions, host),
            None => self.transports().ready(slot),
        }
        self.end_input();
    }

    fn pass_to_gateway(&mut self, slot: Slot) {
        if let Some(unread) = self.transports.take_misdirected(slot) {
            self.gateway.begin(&mut self.sessions, slot, &unread);
        }
    }
}

/// The end of an input, and deferred work.
impl Shard {
    /// Ends an input: does what follows from it, closes the connections whose queues overflowed while it was
    /// handled, and lets others be read again when there is room for what they send.
    pub(super) fn end_input(&mut self) {
        self.sessions.settle();
        if !self.cx().relay.losses.is_empty() {
            self.handle_losses();
        }
        wamp::sequence::advance_requests(&mut self.sessions);
        self.resumption().drop_broken_tunnels();
        mqtt::traffic::take_notices(&mut self.sessions);
        let cx = &mut self.sessions.router.cx;
        if !cx.env.crowded.is_empty() || !cx.clients.post.crowded.is_empty() {
            self.sessions.pushback.pause_senders(cx);
        }
        while let Some(id) = self.cx().clients.take_overflowed() {
            if self.cx().clients.get(id).is_some() {
                self.resumption().leave_tunnel(id.slot);
                self.sessions.end_slow(id.slot);
            }
        }
        while let Some(ended) = self.cx().clients.take_ended(|_| true) {
            self.transports().ended(&ended);
            self.gateway.ended(&mut self.sessions, &ended);
        }
        let has_clients = !self.cx().clients.is_empty();
        self.sessions.router.finish_drain(has_clients);
        self.resume();
    }

    /// Whether a connection may be read further, after an input of it was handled.
    #[inline]
    fn flow(&mut self, conn: ConnId) -> Flow {
        let stalled = self.resumption.take_stall();
        let (cx, pushback) = (&mut self.sessions.router.cx, &mut self.sessions.pushback);
        if cx.clients.postponed.take_pause() { Flow::Pause } else { pushback.flow(cx, conn, stalled) }
    }

    /// Resumes the paused connections once there is room again.
    pub(super) fn resume(&mut self) {
        self.cx().report_memory();
        self.resumption().send_delayed_acks();
        let is_stalled = |tunnel| self.resumption.is_stalled(tunnel);
        self.sessions.pushback.resume_paused(&mut self.sessions.router.cx, is_stalled);
        self.wake_transports();
    }

    /// Answers requests of transports that are held back no more.
    #[inline]
    pub(super) fn wake_transports(&mut self) {
        while let Some(id) = self.sessions.pushback.take_resumed_transport() {
            self.transports().resume(id.slot);
        }
    }

    /// Tells further connections that the node shuts down, within the turn's budget.
    pub(super) fn continue_drain(&mut self) {
        while let Some((slot, left)) = self.drain.take_next(&mut self.sessions.router.cx) {
            self.drain_connection(slot, left, true);
        }
    }

    pub(super) fn has_sessions_to_shed(&self) -> bool {
        let now = self.sessions.router.cx.env.now;
        self.sessions.meta.shed.is_some() || self.shedding.deadline().is_some_and(|due| due <= now)
    }

    pub(super) fn shed_sessions(&mut self) {
        let (now, left) = (self.cx().env.now, self.cx().clients.config.timeouts.drain);
        self.sessions.meta.shed.take().into_iter().for_each(|order| self.shedding.begin(now, order));
        while let Some(slot) = self.shedding.take_next(&mut self.sessions.router) {
            self.drain_connection(slot, left, self.shedding.is_stop());
        }
    }

    /// `left`: the time for the client to answer. `is_stop`: the node stops, and is not only too full.
    fn drain_connection(&mut self, slot: Slot, left: Duration, is_stop: bool) {
        let Self { sessions, resumption, .. } = self;
        let conn = sessions.conn(slot);
        let phase = conn.phase;
        match phase {
            // Its host ends it after the current request.
            _ if conn.is_hosted() => {}
            Phase::Http if conn.http == Some(Http::Gateway) => self.gateway.drain(sessions, slot, left),
            Phase::Login | Phase::Open if conn.mqtt.is_some() => {
                mqtt::ending::redirect(sessions, slot, is_stop);
                sessions.set_deadline(slot, left);
            }
            Phase::Open => {
                // Common clients never reconnect after GOODBYE, but do so when the connection just closes.
                let strict = is_stop && sessions.session(slot).strict;
                if strict {
                    sessions.leave(slot, Cause::ShuttingDown, SHUTTING_DOWN);
                }
                if !strict || sessions.conn(slot).transport_kind().is_some() {
                    sessions.hang_up(slot, GOING_AWAY);
                }
                sessions.set_deadline(slot, left);
            }
            // The session's own slot sends GOODBYE.
            Phase::Carrying if resumption.on(sessions).carries_own(slot) => {}
            Phase::Opening | Phase::Login | Phase::Resuming | Phase::Carrying | Phase::Echo => {
                self.resumption().hang_up(slot, GOING_AWAY);
            }
            Phase::Http => self.transports().drain_connection(slot, left),
            Phase::Leaving | Phase::Flushing | Phase::Lingering => {}
        }
    }

    pub(super) fn has_due(&self) -> bool {
        let cx = &self.sessions.router.cx;
        cx.clients.timers.has_fired(cx.env.tick)
    }

    /// Looks at connections whose time has come. Those of many sessions may come in one tick: they began
    /// together, or were told to end together.
    pub(super) fn check_due_connections(&mut self) {
        let tick = self.cx().env.tick;
        while !self.cx().env.budget.is_spent()
            && let Some(conn) = self.cx().clients.timers.take_fired(tick)
        {
            self.cx().env.budget.spend(LOOK_NS);
            self.check_connection(conn);
        }
    }

    /// A connection's entry in the timer wheel came up.
    fn check_connection(&mut self, id: ConnId) {
        let cx = self.cx();
        let Some(conn) = cx.clients.get(id).filter(|conn| conn.scheduled <= cx.env.tick) else { return };
        if conn.transport_kind().is_some() {
            return self.transports().check_transport(id.slot);
        }
        if !cx.clients.is_due(&cx.env, id.slot) {
            return;
        }
        let conn = cx.clients.at(id.slot);
        match conn.phase {
            _ if conn.has_left_tls() => self.resumption().lose(id.slot),
            _ if conn.http == Some(Http::Gateway) => self.gateway.check(&mut self.sessions, id.slot),
            _ if conn.http.is_some() => self.transports().check_connection(id.slot),
            Phase::Open if conn.away.is_some() => self.resumption().check_holder(id),
            Phase::Open if conn.mqtt.is_some() => mqtt::keep_alive::check(&mut self.sessions, id),
            Phase::Open | Phase::Carrying | Phase::Echo => {
                vitals::check_idle(&mut cx.clients, &mut cx.env, id)
            }
            Phase::Resuming => {
                let tunnel = conn.tunnel;
                self.resumption().close_tunnel(tunnel);
            }
            Phase::Opening | Phase::Login | Phase::Http | Phase::Flushing | Phase::Lingering => {
                if conn.is_new() {
                    cx.env.metrics.count(Counter::LoginTimeouts);
                    cx.clients.refused(&cx.env, id.slot, &"it has not logged in in time");
                }
                self.resumption().forget(id.slot);
            }
            Phase::Leaving => self.sessions.hang_up(id.slot, 1000),
        }
    }
}
