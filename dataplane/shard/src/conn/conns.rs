//! The connections of a shard by slot, and the functions that queue messages to them.

use crate::config::ShardConfig;
use crate::conn::addresses::Addresses;
use crate::conn::bound::MessageBound;
use crate::conn::delivery::Scratch;
use crate::conn::encryption::SEAL_BYTES;
use crate::conn::http_side::Ended;
use crate::conn::mqtt::outlet::Post;
use crate::conn::pipelines::Pipelines;
use crate::conn::queues::{Class, Queued, Queues};
use crate::conn::ready::Ready;
use crate::conn::refusals::Refusals;
use crate::conn::vitals::Watch;
use crate::conn::{Conn, Phase};
use crate::output::Output;
use crate::session::Session;
use apispec::Table;
use auth::values::Request;
use base::ids::ShardId;
use codec::transport::{Credentials, FrameKind, HEADER_BYTES_MAX, LongBatch};
use codec::wamp::Serializer;
use identity::{ConnId, Slot};
use model::config::Listener;
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::pool::SendBuf;
use router::env::timers::{Tick, Timers, ticks};
use router::mesh::Owner;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Conns {
    pub config: ShardConfig,
    /// The routes of all API specifications.
    pub apis: Arc<Table>,
    /// Requests to the driver.
    pub outputs: VecDeque<Output>,
    /// Requests for the logins thread.
    pub login_requests: VecDeque<Request>,
    pub slots: Vec<Option<Box<Conn>>>,
    /// The slot of each session, for look-ups by id and for listing in pages.
    pub ids: BTreeMap<u64, Slot>,
    /// The sessions of users, by a hash of realm and authid.
    pub users: BTreeSet<(u64, u64)>,
    pub sessions: u32,
    /// Number of occupied slots.
    pub len: usize,
    /// Connections that are not logged in, and the additional places taken by those that have sent a lot.
    pub logins: u32,
    pub login_places: u32,
    /// Number of open connections of each listener.
    pub(super) by_listener: Vec<u32>,
    pub addresses: Addresses,
    /// Cookies and tokens of the HTTP requests with which pending logins came, by slot.
    pub credentials: BTreeMap<Slot, Box<Credentials>>,
    /// Bytes queued for all connections.
    pub queued_bytes: usize,
    /// Bytes reserved for the compression contexts of all connections.
    pub context_bytes: usize,
    /// Bytes of events kept for detached sessions, each as of its last update.
    pub kept_bytes: usize,
    pub ready: Ready,
    pub paused: Vec<ConnId>,
    /// Connections whose queue overflowed; closed after the current input.
    pub overflowed: Vec<ConnId>,
    pub timers: Timers<ConnId>,
    /// Fired timer entries that have not been handled yet.
    pub due: Vec<ConnId>,
    pub scratch: Scratch,
    pub post: Post,
    /// Receivers that get the events of a burst one by one; kept for its memory.
    pub(super) stragglers: Vec<Slot>,
    /// Silent connections under observation, by slot.
    pub(super) watches: BTreeMap<Slot, Watch>,
    pub(super) refusals: Refusals,
    pub pipelines: Pipelines,
    pub(super) long_batches: BTreeMap<Slot, LongBatch>,
    /// Connections with postponed input, in order of arrival; each once, because it is not read meanwhile.
    pub waiting: VecDeque<ConnId>,
    /// The current input was postponed.
    pub is_put_off: bool,
    /// New limits for the framer that is currently in use.
    pub new_bound: Option<MessageBound>,
    /// Slots whose sessions have left their own connections.
    pub holders: usize,
    /// Number of detached sessions.
    pub detached: usize,
    /// HTTP transports whose client may send again.
    pub resumed_transports: Vec<ConnId>,
    pub ended_transports: Vec<Ended>,
}

impl Conns {
    pub fn new(config: ShardConfig) -> Self {
        Self {
            by_listener: vec![0; config.listeners.len()],
            config,
            apis: Arc::default(),
            outputs: VecDeque::default(),
            login_requests: VecDeque::default(),
            slots: Vec::default(),
            ids: BTreeMap::default(),
            users: BTreeSet::default(),
            sessions: 0,
            len: 0,
            logins: 0,
            login_places: 0,
            addresses: Addresses::default(),
            credentials: BTreeMap::default(),
            queued_bytes: 0,
            context_bytes: 0,
            kept_bytes: 0,
            ready: Ready::default(),
            paused: Vec::default(),
            overflowed: Vec::default(),
            timers: Timers::default(),
            due: Vec::default(),
            scratch: Scratch::default(),
            post: Post::default(),
            stragglers: Vec::default(),
            watches: BTreeMap::default(),
            refusals: Refusals::default(),
            pipelines: Pipelines::default(),
            long_batches: BTreeMap::default(),
            waiting: VecDeque::default(),
            is_put_off: false,
            new_bound: None,
            holders: 0,
            detached: 0,
            resumed_transports: Vec::default(),
            ended_transports: Vec::default(),
        }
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

    pub fn has_session(&self, slot: Slot) -> bool {
        matches!(self.slots.get(slot.index()), Some(Some(conn)) if conn.session.is_some())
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
    pub fn queues<'a>(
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

    /// Sets when to check a connection next.
    pub fn set_deadline(&mut self, env: &ShardEnv, slot: Slot, after: Duration) {
        let deadline = env.tick + ticks(after);
        let conn = self.at(slot);
        conn.deadline = deadline;
        if deadline < conn.scheduled {
            self.schedule(slot, deadline);
        }
    }

    /// Adds the connection's only valid entry to the timer wheel; earlier entries become stale.
    pub fn schedule(&mut self, slot: Slot, tick: Tick) {
        let conn = self.slots[slot.index()].as_mut().expect("the slot is occupied");
        conn.scheduled = self.timers.add(tick, conn.id);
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
        self.logins += 1;
        self.set_deadline(env, slot, self.config.timeouts.login);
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
}
