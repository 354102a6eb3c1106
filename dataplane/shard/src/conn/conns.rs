//! The connections of a shard by slot, and the functions that queue messages to them.

use crate::config::ShardConfig;
use crate::conn::addresses::Addresses;
use crate::conn::bound::MessageBound;
use crate::conn::delivery::Scratch;
use crate::conn::encryption::{self, SEAL_BYTES};
use crate::conn::http_side::Ended;
use crate::conn::logins::PendingLogins;
use crate::conn::mqtt::outlet::Post;
use crate::conn::outbound::Outbound;
use crate::conn::pipelines::Pipelines;
use crate::conn::queues::{Class, Queued, Queues};
use crate::conn::ready::Ready;
use crate::conn::refusals::Refusals;
use crate::conn::timers::ConnTimers;
use crate::conn::vitals::Watch;
use crate::conn::waiting::Postponed;
use crate::conn::{Conn, Phase};
use crate::output::Output;
use crate::session::Session;
use base::ids::ShardId;
use codec::transport::{FrameKind, Framing, HEADER_BYTES_MAX, LongBatch};
use codec::wamp::Serializer;
use identity::{ConnId, Slot};
use model::config::Listener;
use model::metrics::{Counter, Gauge};
use router::env::ShardEnv;
use router::env::pool::SendBuf;
use router::mesh::Owner;
use router::rights::RealmRights;
use std::collections::{BTreeMap, VecDeque};

/// The public fields are plain data, or parts that guard their own state.
#[derive(Debug)]
pub(crate) struct Conns {
    pub config: ShardConfig,
    pub timers: ConnTimers,
    pub postponed: Postponed,
    pub pipelines: Pipelines,
    pub scratch: Scratch,
    pub post: Post,
    pub(super) slots: Vec<Option<Box<Conn>>>,
    /// Number of occupied slots.
    pub(super) len: usize,
    /// The slot of each session, for look-ups by id and for listing in pages.
    pub(super) ids: BTreeMap<u64, Slot>,
    /// Requests to the driver.
    pub(super) outputs: VecDeque<Output>,
    pub(super) ready: Ready,
    /// Connections whose queue overflowed; closed after the current input.
    pub(super) overflowed: Vec<ConnId>,
    /// HTTP connections, transports and hosted sessions whose owners have yet to clean up.
    pub(super) ended: Vec<Ended>,
    pub(super) logins: PendingLogins,
    /// Number of open connections of each listener.
    pub(super) by_listener: Vec<u32>,
    pub(super) addresses: Addresses,
    /// Bytes queued for all connections.
    pub(super) queued_bytes: usize,
    /// Bytes reserved for the compression contexts of all connections.
    pub(super) context_bytes: usize,
    /// Bytes of events kept for detached sessions, each as of its last update.
    pub(super) kept_bytes: usize,
    /// Slots whose sessions have left their own connections.
    pub(super) holders: usize,
    /// Number of detached sessions.
    pub(super) detached: usize,
    /// Receivers that get the events of a burst one by one; kept for its memory.
    pub(super) stragglers: Vec<Slot>,
    /// Silent connections under observation, by slot.
    pub(super) watches: BTreeMap<Slot, Watch>,
    pub(super) refusals: Refusals,
    pub(super) long_batches: BTreeMap<Slot, LongBatch>,
    /// New limits for the framer that is currently in use.
    pub(super) new_bound: Option<MessageBound>,
    /// The gateway has specifications, and so gets all paths that no transport has.
    pub has_apis: bool,
}

/// The next step for a connection that has new output.
pub(crate) enum Polled {
    Nothing,
    Output(Output),
    /// Its front end takes the output.
    Http(Slot),
    /// The output goes to the tunnel that carries its session.
    Carried(Slot),
}

impl Conns {
    pub fn new(config: ShardConfig) -> Self {
        Self {
            by_listener: vec![0; config.listeners.len()],
            config,
            timers: ConnTimers::default(),
            postponed: Postponed::default(),
            pipelines: Pipelines::default(),
            scratch: Scratch::default(),
            post: Post::default(),
            slots: Vec::new(),
            len: 0,
            ids: BTreeMap::new(),
            outputs: VecDeque::new(),
            ready: Ready::default(),
            overflowed: Vec::new(),
            ended: Vec::new(),
            logins: PendingLogins::default(),
            addresses: Addresses::default(),
            queued_bytes: 0,
            context_bytes: 0,
            kept_bytes: 0,
            holders: 0,
            detached: 0,
            stragglers: Vec::new(),
            watches: BTreeMap::new(),
            refusals: Refusals::default(),
            long_batches: BTreeMap::new(),
            new_bound: None,
            has_apis: false,
        }
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The connection in a slot, if there is one.
    #[inline]
    pub fn find(&self, slot: Slot) -> Option<&Conn> {
        self.slots.get(slot.index())?.as_deref()
    }

    /// The connection, unless it has ended.
    #[inline]
    pub fn get(&mut self, conn: ConnId) -> Option<&mut Conn> {
        match self.slots.get_mut(conn.slot.index()) {
            Some(Some(state)) if state.id == conn => Some(state),
            _ => None,
        }
    }

    /// The connection in an occupied slot.
    #[inline]
    pub fn at(&mut self, slot: Slot) -> &mut Conn {
        self.slots[slot.index()].as_mut().expect("the slot is occupied")
    }

    #[inline]
    pub fn peek(&self, slot: Slot) -> &Conn {
        self.slots[slot.index()].as_ref().expect("the slot is occupied")
    }

    /// The configuration of the listener that accepted a connection.
    #[inline]
    pub fn listener(&self, slot: Slot) -> &Listener {
        &self.config.listeners[usize::from(self.peek(slot).listener)]
    }

    #[inline]
    pub fn session(&mut self, slot: Slot) -> &mut Session {
        self.at(slot).session.as_mut().expect("an open connection has a session")
    }

    /// The session in a slot, with the rights that follow from its realm's current policy.
    pub fn renew_rights(&mut self, slot: Slot, realm: &mut RealmRights) -> &mut Session {
        if !realm.are_current(self.session(slot).rights.as_deref()) {
            self.assign_rights(slot, realm);
        }
        self.session(slot)
    }

    /// Gives a session the rights that follow from its identity and its client id.
    pub fn assign_rights(&mut self, slot: Slot, realm: &mut RealmRights) {
        let Conn { session: Some(session), mqtt, .. } = self.at(slot) else { return };
        let rights = realm.of(&session.identity, mqtt.as_ref().map_or("", |mqtt| &mqtt.client_id));
        session.set_rights(rights);
    }

    pub fn has_session(&self, slot: Slot) -> bool {
        self.find(slot).is_some_and(|conn| conn.session.is_some())
    }

    /// Ends a successful login with a session.
    pub fn attach_session(&mut self, env: &ShardEnv, slot: Slot, session: Session) {
        self.ids.insert(session.id, slot);
        let conn = self.at(slot);
        conn.session = Some(Box::new(session));
        conn.follow_features();
        self.logged_in(env, slot, Phase::Open);
    }

    /// Takes the session out of a slot, if there is one. It gets no events from now on.
    pub fn take_session(&mut self, slot: Slot) -> Option<Box<Session>> {
        self.find(slot)?.session.as_ref()?;
        self.clear_detached(slot);
        let conn = self.at(slot);
        let session = conn.session.take()?;
        // Not a pending login; the caller sets the final phase.
        conn.phase = Phase::Leaving;
        // A loss makes event delivery check for a session.
        (conn.dropped, conn.wants_trust_level, conn.keeps_events) = (1, false, false);
        self.ids.remove(&session.id);
        Some(session)
    }

    /// Address of the session in a slot, to which others send answers.
    #[inline]
    pub fn owner(&mut self, me: ShardId, slot: Slot) -> Owner {
        Owner { shard: me, slot, session: self.session(slot).id }
    }

    #[inline]
    pub fn mark_dirty(&mut self, slot: Slot) {
        let conn = self.at(slot);
        if !conn.dirty {
            conn.dirty = true;
            self.ready.push(slot);
        }
    }

    /// The connections, and separately the state that queuing changes.
    #[inline]
    pub(super) fn queues<'a>(
        &'a mut self,
        env: &'a mut ShardEnv,
    ) -> (&'a mut [Option<Box<Conn>>], &'a mut Scratch, Queues<'a>) {
        let queues = Queues {
            env,
            config: &self.config,
            ready: &mut self.ready,
            overflowed: &mut self.overflowed,
            queued_bytes: &mut self.queued_bytes,
            kept_bytes: &mut self.kept_bytes,
        };
        (&mut self.slots, &mut self.scratch, queues)
    }

    /// Queues a message that `write` encodes with the connection's serializer.
    pub fn push(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        class: Class,
        write: impl FnOnce(Serializer, &mut Vec<u8>),
    ) -> Queued {
        let (conns, _, mut queues) = self.queues(env);
        let conn = conns[slot.index()].as_mut().expect("the slot is occupied");
        let queued = queues.push_with(conn, class, write);
        if class == Class::Reply && queued == Queued::Yes && conn.out.bytes() > env.replies_max() {
            env.crowded(slot);
        }
        queued
    }

    #[inline]
    pub fn reply(&mut self, env: &mut ShardEnv, slot: Slot, write: impl FnOnce(Serializer, &mut Vec<u8>)) {
        self.push(env, slot, Class::Reply, write);
    }

    /// Queues a control frame of the transport; the limit is that of replies.
    pub fn push_control(&mut self, env: &mut ShardEnv, slot: Slot, kind: FrameKind, payload: &[u8]) {
        let bytes_max = env.replies_max().max(env.kept_bytes_max());
        let Some(Some(conn)) = self.slots.get_mut(slot.index()) else { return };
        if conn.out.bytes() + payload.len() + HEADER_BYTES_MAX > bytes_max {
            return self.overflowed.push(conn.id);
        }
        let mut queue = std::mem::take(&mut conn.out);
        self.queued_bytes += queue.append(&mut env.pool, |out| conn.write_control(kind, payload, out));
        conn.out = queue;
        self.mark_dirty(slot);
    }

    /// Queues the answer to a transport handshake.
    pub fn push_bytes(&mut self, env: &mut ShardEnv, slot: Slot, bytes: &[u8]) {
        let Some(Some(conn)) = self.slots.get_mut(slot.index()) else { return };
        self.queued_bytes += conn.out.append_unframed(&mut env.pool, bytes);
        self.mark_dirty(slot);
    }

    /// Queues complete frames that `write` appends, whatever the length of the queue.
    pub fn push_frames(&mut self, env: &mut ShardEnv, slot: Slot, write: impl FnOnce(&mut Vec<u8>)) {
        self.queued_bytes += self.at(slot).out.append(&mut env.pool, write);
    }

    /// Queues a part of an HTTP response.
    pub fn push_unframed(&mut self, env: &mut ShardEnv, slot: Slot, write: impl FnOnce(&mut Vec<u8>)) {
        self.queued_bytes += self.at(slot).out.write_unframed(&mut env.pool, write);
        self.mark_dirty(slot);
    }

    /// Discards everything that is queued to a connection and not yet with the driver.
    pub fn discard_queue(&mut self, env: &mut ShardEnv, slot: Slot) {
        let conn = self.at(slot);
        self.queued_bytes -= conn.out.clear(&mut env.pool) + conn.hosted.as_mut().map_or(0, |it| it.clear());
    }

    /// The connection exists and its input is still handled.
    pub fn is_read(&mut self, conn: ConnId) -> bool {
        self.get(conn).is_some_and(|conn| !matches!(conn.phase, Phase::Flushing | Phase::Lingering))
    }

    /// Puts a new connection into its slot.
    pub fn insert(&mut self, env: &ShardEnv, conn: Conn) {
        let slot = conn.id.slot;
        if self.slots.len() <= slot.index() {
            self.slots.resize_with(slot.index() + 1, || None);
        }
        let place = &mut self.slots[slot.index()];
        assert!(place.is_none(), "the driver reuses a slot only after Output::Close");
        self.by_listener[usize::from(conn.listener)] += u32::from(!conn.is_hosted());
        *place = Some(Box::new(conn));
        self.len += 1;
        self.await_login(env, slot, self.config.timeouts.login);
    }

    /// Takes everything queued to a connection for the driver. `None` if no client has this slot.
    #[inline]
    pub fn take_queue(&mut self, env: &mut ShardEnv, id: ConnId) -> Option<SendBuf> {
        let conn = self.slots.get_mut(id.slot.index())?.as_mut()?;
        if conn.away.is_some() {
            return Some(self.take_last(env, id));
        }
        let mut bytes = conn.out.bytes();
        let buf = if conn.is_rewritten() {
            let rest = conn.tls.as_ref().and_then(|_| conn.out.split(SEAL_BYTES));
            let queued = conn.out.bytes();
            let buf = conn.pack(&mut self.scratch.codecs, &mut env.pool);
            if conn.deflate.is_some() {
                env.metrics.add(Counter::DeflatedBytes, queued.saturating_sub(buf.bytes()) as u64);
            }
            let buf = conn.seal(env, buf);
            if let Some(rest) = rest {
                conn.out = rest;
            }
            bytes = buf.bytes();
            self.queued_bytes = self.queued_bytes + bytes - queued;
            buf
        } else {
            conn.out.take(&mut env.pool)
        };
        conn.sending_bytes = bytes as u32;
        env.metrics.add(Counter::BytesSent, bytes as u64);
        Some(buf)
    }

    /// Takes the queue of a connection, which the caller gives back with [`Conns::requeue`].
    pub fn unqueue(&mut self, slot: Slot) -> Outbound {
        let queue = std::mem::take(&mut self.at(slot).out);
        self.queued_bytes -= queue.bytes();
        queue
    }

    pub fn requeue(&mut self, slot: Slot, queue: Outbound) {
        self.queued_bytes += queue.bytes();
        self.at(slot).out.append_all(queue);
        self.mark_dirty(slot);
    }

    /// Takes the first frames of a connection without a socket, at most `bytes_max` bytes but at least one.
    pub fn take_front(&mut self, env: &mut ShardEnv, slot: Slot, bytes_max: usize) -> Vec<u8> {
        let frames = self.at(slot).out.take_front(&mut env.pool, Framing::RawSocket, bytes_max);
        self.queued_bytes -= frames.len();
        frames
    }

    /// Takes the queue of an HTTP transport. Its bytes count as being sent until [`Conns::release_sent`].
    pub fn stage_queue(&mut self, env: &mut ShardEnv, slot: Slot) -> SendBuf {
        let conn = self.at(slot);
        conn.sending_bytes = conn.out.bytes() as u32;
        conn.out.take(&mut env.pool)
    }

    pub fn release_sent(&mut self, slot: Slot, bytes: usize) {
        self.at(slot).sending_bytes -= bytes as u32;
        self.queued_bytes -= bytes;
    }

    /// The driver has sent all that it took (`ok`), or the connection broke.
    #[inline]
    pub fn sent(&mut self, env: &ShardEnv, slot: Slot, ok: bool) {
        let conn = self.at(slot);
        (conn.sending, conn.unacknowledged) = (false, true);
        // A peer that is not read cannot be heard, but one that takes data is alive.
        if conn.paused && ok {
            conn.heard(env.tick);
        }
        let has_more = ok && (conn.wants_send() || conn.phase == Phase::Flushing);
        let is_encrypted = conn.tls.is_some();
        self.queued_bytes -= std::mem::take(&mut conn.sending_bytes) as usize;
        if is_encrypted && ok {
            encryption::sent(self, env, slot);
        }
        if has_more {
            self.mark_dirty(slot);
        }
    }

    pub fn ask_driver(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    #[inline]
    pub fn take_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Looks at the next connection that has new output, if there is one.
    #[inline]
    pub fn poll_ready(&mut self, env: &ShardEnv) -> Option<Polled> {
        let slot = self.ready.take()?;
        let Some(Some(conn)) = self.slots.get_mut(slot.index()) else { return Some(Polled::Nothing) };
        conn.dirty = false;
        let id = conn.id;
        Some(if conn.sending {
            match (conn.http, &conn.away) {
                (Some(_), _) => Polled::Http(slot),
                (None, Some(_)) => Polled::Carried(slot),
                (None, None) => Polled::Nothing,
            }
        } else if conn.wants_send() || conn.phase == Phase::Flushing && conn.end_tls() {
            conn.sending = true;
            Polled::Output(Output::Send(id))
        } else if conn.phase == Phase::Flushing {
            self.linger(env, slot);
            Polled::Output(Output::ShutdownWrite(id))
        } else {
            Polled::Nothing
        })
    }

    /// Bytes of queues and compression contexts.
    #[inline]
    pub const fn memory(&self) -> usize {
        self.queued_bytes + self.context_bytes
    }

    pub fn gauges(&self) -> [(Gauge, u64); 6] {
        let gauges = [
            (Gauge::Connections, self.len - self.holders),
            (Gauge::Sessions, self.ids.len()),
            (Gauge::SessionsDetached, self.detached),
            (Gauge::DetachedBytes, self.kept_bytes),
            (Gauge::QueuedBytes, self.queued_bytes),
            (Gauge::CompressionBytes, self.context_bytes),
        ];
        gauges.map(|(gauge, value)| (gauge, value as u64))
    }

    /// Table sizes for the leak check.
    pub fn remains(&self) -> impl Iterator<Item = (&'static str, usize)> {
        self.logins.remains().into_iter().chain([
            ("sessions", self.ids.len()),
            ("connections with limits", self.addresses.len()),
            ("sessions with open requests", self.pipelines.len()),
            ("slots without a connection of their own", self.holders),
            ("detached sessions", self.detached),
            ("bytes queued", self.queued_bytes),
            ("bytes kept for detached sessions", self.kept_bytes),
        ])
    }
}
