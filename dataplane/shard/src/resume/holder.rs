//! Holders: slots of sessions that are detached or carried by another connection.

use crate::conn::Phase;
use crate::conn::away::{Carrier, TAKEN_OVER_CODE};
use crate::conn::outbound::Outbound;
use crate::pushback::memory::Memory;
use crate::resume::ask::Ask;
use crate::resume::{FRAMES_WINDOW, Resuming};
use crate::service::frontends::Frontends;
use crate::service::observing;
use crate::service::procedures::{coordination, testaments};
use crate::wamp::{login, messages, refused};
use codec::transport::{FrameKind, write_header};
use identity::{ConnId, Slot};
use model::features::Feature;
use model::metrics::Counter;
use router::env::timers::TICK;
use router::mesh::{Feeder, ToHolder, ToTunnel};
use router::sessions::SessionTable;
use std::time::Duration;

/// Timer interval of carried sessions. Nothing is due here: the shard of the tunnel watches the connection.
const CARRIED_INTERVAL: Duration = Duration::from_secs(3_600);

impl<F: Frontends> Resuming<'_, F> {
    /// Handles a broken connection: detaches its session if it can be resumed, otherwise ends it.
    pub(crate) fn lose(&mut self, slot: Slot) {
        let has_left = self.sessions.conn(slot).away.is_some();
        if has_left || self.detach(slot, Outbound::default()) {
            self.sessions.router.cx.clients.park(&mut self.sessions.router.cx.env, slot);
        } else {
            self.forget(slot);
        }
    }

    /// Detaches a session that has lost its own connection or the one that carried it. `last` is sent on its
    /// own connection before that closes. Returns false if the session cannot be detached.
    pub(crate) fn detach(&mut self, slot: Slot, last: Outbound) -> bool {
        if !self.may_wait(slot) {
            return false;
        }
        testaments::publish_testaments(self.sessions, slot, false);
        let cx = &mut self.sessions.router.cx;
        if cx.clients.at(slot).session.is_none() {
            return false;
        }
        cx.clients.detach(&mut cx.env, slot, last);
        self.sessions.set_abilities(slot);
        coordination::interrupt_streams(&mut self.sessions.router, slot);
        true
    }

    fn may_wait(&mut self, slot: Slot) -> bool {
        let conn = self.sessions.conn(slot);
        let session = conn.session.as_ref().filter(|_| conn.phase == Phase::Open);
        if !session.is_some_and(|session| session.token.is_some() && !session.is_detached) {
            return false;
        }
        self.sessions.renew_rules(slot);
        let cx = &mut self.sessions.router.cx;
        let is_full = !cx.clients.may_detach();
        if is_full {
            cx.env.metrics.count(Counter::LimitReached);
        }
        let is_off = cx.clients.session(slot).rules.off.has(Feature::SessionResumption);
        !is_off && !is_full && !cx.env.draining
    }

    /// Handles a message from a tunnel that carries or requests a session of this shard.
    pub(crate) fn handle_for_holder(&mut self, carrier: Carrier, op: ToHolder, bytes: &[u8]) {
        if op == ToHolder::Ask {
            let slot = Ask::unpack(bytes).and_then(|ask| Some((self.resumable_slot(&ask)?, ask)));
            return match slot {
                Some((slot, ask)) => self.take_holder(slot, carrier, &ask),
                None => self.send_to_tunnel(carrier, ToTunnel::Refused, &[]),
            };
        }
        let Some(slot) = self.state.holders.get(&carrier).copied() else { return };
        match op {
            ToHolder::Ask => {}
            ToHolder::Message => self.holder_message(slot, carrier, bytes),
            ToHolder::TooLarge => {
                let Some((message_max, beginning)) = bytes.split_first_chunk::<4>() else { return };
                let message_max = u32::from_le_bytes(*message_max) as usize;
                refused::refuse_too_large(self.sessions, slot, beginning, message_max);
            }
            ToHolder::Taken => {
                if let Some(away) = &mut self.sessions.conn(slot).away {
                    away.in_flight = false;
                }
                self.sessions.router.cx.clients.mark_dirty(slot);
            }
            ToHolder::Gone => {
                self.state.holders.remove(&carrier);
                if !self.detach(slot, Outbound::default()) {
                    if let Some(away) = &mut self.sessions.conn(slot).away {
                        away.carrier = None;
                    }
                    self.forget(slot);
                }
            }
            ToHolder::Broken => {
                let Some((code, text)) = bytes.split_first_chunk::<2>() else { return };
                if self.sessions.conn(slot).phase == Phase::Open {
                    self.sessions.violation(slot, &String::from_utf8_lossy(text));
                }
                if let Some(away) = &mut self.sessions.conn(slot).away {
                    away.close_code = u16::from_le_bytes(*code);
                }
            }
        }
    }

    /// The slot of the requested session if the client may resume it.
    fn resumable_slot(&mut self, ask: &Ask<'_>) -> Option<Slot> {
        let cx = &mut self.sessions.router.cx;
        let slot = *cx.clients.ids().get(&ask.session)?;
        let conn = cx.clients.find(slot).filter(|conn| conn.phase == Phase::Open)?;
        let session = conn.session.as_ref()?;
        let is_on = !session.rules.off.has(Feature::SessionResumption);
        let before = conn.away.as_ref().and_then(|away| away.token_before);
        let is_right = is_on
            && [session.token, before].into_iter().flatten().any(|token| token.is(&ask.token))
            && cx.routes.realms[session.realm].id == ask.realm
            && conn.serializer == ask.serializer
            && session.identity.pack_for_call(session.id) == ask.who;
        (is_right && !cx.env.draining).then_some(slot)
    }

    /// Gives the session to the connection of `carrier`, and takes it from any other.
    fn take_holder(&mut self, slot: Slot, carrier: Carrier, ask: &Ask<'_>) {
        let cx = &mut self.sessions.router.cx;
        cx.clients.reattach(&mut cx.env, slot);
        let token = cx.clients.config.resume_token();
        let conn = cx.clients.at(slot);
        let used = conn.session.as_ref().and_then(|session| session.token);
        (conn.peer_message_max, conn.origin) = (ask.peer_message_max, ask.origin);
        let mut before = None;
        if let Some(away) = &mut conn.away {
            before = away.carrier.replace(carrier);
            (away.in_flight, away.unacked, away.framing) = (false, 0, ask.framing);
            // A client that used the previous token never received the current one.
            if used.is_some_and(|used| used.is(&ask.token)) {
                away.token_before = used;
            }
        }
        let session = cx.clients.session(slot);
        session.token = Some(token);
        session.may_skip_ids = true;
        self.sessions.set_abilities(slot);
        self.state.holders.insert(carrier, slot);
        if let Some(before) = before {
            self.state.holders.remove(&before);
            self.send_to_tunnel(before, ToTunnel::End, &TAKEN_OVER_CODE.to_le_bytes());
        }
        self.sessions.count(Counter::SessionsResumed);
        let mut kept = self.sessions.router.cx.clients.unqueue(slot);
        self.sessions.drop_forbidden_events(slot, &mut kept);
        login::push_welcome(&mut self.sessions.router.cx, slot, Some(true), &[]);
        self.sessions.router.cx.clients.requeue(slot, kept);
        self.sessions.set_deadline(slot, CARRIED_INTERVAL);
        // The queued events follow.
        self.send_to_tunnel(carrier, ToTunnel::Accepted, &[]);
        coordination::interrupt_streams(&mut self.sessions.router, slot);
    }

    fn holder_message(&mut self, slot: Slot, carrier: Carrier, bytes: &[u8]) {
        let cx = &mut self.sessions.router.cx;
        let conn = cx.clients.at(slot);
        let holder = conn.id;
        if let Some(away) = &mut conn.away {
            away.token_before = None;
        }
        if cx.env.feeder == Feeder::Nobody {
            cx.env.feeder = cx.env.feeder_of(holder);
        }
        messages::handle_message(self.sessions, slot, bytes);
        let cx = &mut self.sessions.router.cx;
        let is_short = cx.is_short_of_memory() || self.sessions.pushback.is_held(cx, holder);
        let away = cx.clients.get(holder).and_then(|conn| conn.away.as_mut());
        let Some(away) = away.filter(|away| away.carrier == Some(carrier)) else { return };
        if !is_short {
            let handled = (bytes.len() as u32).to_le_bytes();
            return self.send_to_tunnel(carrier, ToTunnel::Handled, &handled);
        }
        if away.unacked == 0 {
            self.state.unacked_holders.push(holder);
        }
        away.unacked += bytes.len();
    }

    /// Sends the acknowledgements that were delayed because memory was short, unless it still is.
    #[inline]
    pub(crate) fn send_delayed_acks(&mut self) {
        if self.state.unacked_holders.is_empty() || self.sessions.router.cx.is_short_of_memory() {
            return;
        }
        for id in std::mem::take(&mut self.state.unacked_holders) {
            if self.sessions.pushback.is_held(&mut self.sessions.router.cx, id) {
                self.state.unacked_holders.push(id);
                continue;
            }
            let conn = self.sessions.router.cx.clients.get(id);
            let Some(away) = conn.and_then(|conn| conn.away.as_mut()) else { continue };
            let handled = (std::mem::take(&mut away.unacked) as u32).to_le_bytes();
            if let Some(carrier) = away.carrier {
                self.send_to_tunnel(carrier, ToTunnel::Handled, &handled);
            }
        }
    }

    /// Sends queued frames of a carried session to its tunnel, up to the window.
    #[cold]
    pub(crate) fn carry_on(&mut self, slot: Slot) {
        let cx = &mut self.sessions.router.cx;
        let conn = cx.clients.at(slot);
        let phase = conn.phase;
        let Some(away) = &mut conn.away else { return };
        let Some(carrier) = away.carrier.filter(|_| away.in_flight || !conn.out.is_empty()) else {
            if phase == Phase::Flushing {
                self.forget(slot);
            }
            return;
        };
        if away.in_flight {
            return;
        }
        away.in_flight = true;
        let frames = cx.clients.take_front(&mut cx.env, slot, FRAMES_WINDOW);
        if self.sessions.meta.is_observing() {
            observing::output(self.sessions, slot, Some(&frames));
        }
        self.sessions.relieve(slot);
        self.send_to_tunnel(carrier, ToTunnel::Frames, &frames);
    }

    /// Tells the tunnel that carries a session that the session's slot is about to be freed.
    pub(crate) fn leave_holder(&mut self, slot: Slot) {
        let cx = &mut self.sessions.router.cx;
        if let Some((carrier, code)) = cx.clients.take_carrier(&mut cx.env, slot) {
            self.state.holders.remove(&carrier);
            self.send_to_tunnel(carrier, ToTunnel::End, &code.to_le_bytes());
        }
    }

    /// Handles a WebSocket close frame without GOODBYE.
    pub(crate) fn handle_close(&mut self, slot: Slot, code: u16) {
        let conn = self.sessions.conn(slot);
        let (framing, serializer) = (conn.framing, conn.serializer);
        if conn.session.as_ref().is_some_and(|session| session.token.is_some()) {
            let mut last = Outbound::default();
            last.append(&mut self.sessions.router.cx.env.pool, |out| {
                write_header(framing, serializer, FrameKind::Close, 2, out);
                out.extend_from_slice(&code.to_be_bytes());
            });
            if self.detach(slot, last) {
                return;
            }
        }
        self.hang_up(slot, code);
    }

    /// Handles the timer of a session that is detached or carried.
    pub(crate) fn check_holder(&mut self, id: ConnId) {
        let cx = &mut self.sessions.router.cx;
        cx.clients.park(&mut cx.env, id.slot);
        let Some(away) = &cx.clients.at(id.slot).away else { return };
        let left = away.until.saturating_sub(cx.env.tick);
        match away.carrier {
            Some(_) => cx.clients.set_deadline(&cx.env, id.slot, CARRIED_INTERVAL),
            None if left > 0 => cx.clients.set_deadline(&cx.env, id.slot, TICK * left),
            None => self.state.expired.push_back(id),
        }
    }

    /// Ends detached sessions whose window has expired.
    pub(crate) fn end_expired(&mut self) {
        while !self.sessions.is_budget_spent() {
            let Some(id) = self.state.expired.pop_front() else { return };
            let tick = self.sessions.router.cx.env.tick;
            let Some(conn) = self.sessions.router.cx.clients.get(id) else { continue };
            if conn.is_detached() && conn.away.as_ref().is_some_and(|away| away.until <= tick) {
                self.sessions.count(Counter::SessionsExpired);
                self.forget(id.slot);
            }
        }
    }
}
