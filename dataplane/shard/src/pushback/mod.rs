//! Back-pressure from slow callers to the callees that answer them.
//!
//! Replies are never dropped. A connection for which too many bytes of replies are queued is *crowded*:
//! connections that add to them, on any shard or node, are paused until some have been sent. Each answer
//! carries the address of the connection it came from ([`Feeder`]), and the request to pause travels back
//! along the same path. A crowded connection is paused as well, because its own requests cause more replies.
//!
//! ```text
//! callee ─▶ its shard ─▶ (home shard, relay) ─▶ the caller's shard ─▶ caller
//!                ▲───────── Hold, on and off ──────┘ crowded
//! ```
//! A callee also has other callers, so it is paused only briefly. If the slow caller has not caught up by
//! then, its limit is extended from free memory, and callees are paused again only when that is used up. If
//! it does not make room within `slow_receiver.hold_max` then, its calls end with an error. A caller that
//! reads nothing at all is disconnected.
//!
//! MQTT messages with QoS 1 or 2 count as replies, and their publishers as callees. A client with a backlog
//! is never paused, since only its acknowledgements make room: those for it are kept back instead. One that
//! is too slow is disconnected.
//!
//! Invariants: a paused connection resumes when the crowded connection has room, ends or is given up, and
//! after [`HOLD_TIME`] at the latest.

mod give_up;
pub(crate) mod memory;
mod mqtt;

use crate::conn::conns::Conns;
use crate::conn::mqtt::answers;
use crate::conn::outbound::Outbound;
use crate::conn::vitals::{STALL_TIME_MIN, Vitals};
use crate::output::{Flow, Output};
use crate::pushback::memory::Memory;
use base::log_limiter::LogLimiter;
use identity::{ConnId, Slot};
use model::metrics::Counter;
use router::Router;
use router::broker::deposits::INBOX;
use router::context::Context;
use router::env::timers::{Tick, ticks};
use router::mesh::{Feeder, Item};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// How long callees may be paused for a caller before its limit is extended; also the interval at which
/// crowded connections are checked.
const CROWD_TIME: Duration = Duration::from_secs(1);
/// Maximum duration of one pause.
const HOLD_TIME: Duration = Duration::from_secs(5);
/// Minimum time between requests to pause the same sender.
const HOLD_INTERVAL: Duration = Duration::from_millis(10);
/// The extended limit, as a fraction of the shard's memory.
const EXTENDED_PART: u64 = 8;
/// Bytes handed to the driver at once for a crowded connection, small enough to observe progress.
const PART_BYTES: usize = 1 << 20;
/// Maximum number of connections paused for one crowded connection.
const FEEDERS_MAX: usize = 4_096;

/// A connection with too many queued replies.
#[derive(Debug)]
struct Crowd {
    generation: u32,
    stage: Stage,
    /// When it goes to the next stage unless it has made room.
    due: Option<Instant>,
    /// [`Vitals::mark`] when last examined.
    mark: u64,
    /// When the peer last took data.
    moved: Tick,
    /// Senders paused for it.
    feeders: Vec<Feeder>,
    /// When one of them was last paused.
    last_hold: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Senders are paused at the usual limit.
    Limited,
    /// Senders are paused at the extended limit.
    Extended,
    /// It has held senders for too long, so it is given up at the extended limit.
    TooSlow,
}

/// A connection that is to be paused.
#[derive(Clone, Copy, Debug)]
struct Hold {
    generation: u32,
    until: Instant,
    /// The driver has stopped reading it.
    paused: bool,
}

/// The crowded and the paused connections of a shard, by slot.
#[derive(Debug, Default)]
pub(crate) struct Pushback {
    crowds: BTreeMap<Slot, Crowd>,
    /// When to check the progress of crowded connections next.
    next_check: Option<Instant>,
    /// Neither that nor a [`Crowd::due`] is earlier.
    next: Option<Instant>,
    log_limiter: LogLimiter<1>,
    holds: BTreeMap<Slot, Hold>,
    /// Publishers that are paused until the inbox has caught up.
    depositors: Vec<Feeder>,
    /// Bytes that MQTT publishers have added to crowded slots since the last check.
    added: BTreeMap<(Slot, u64, u64), usize>,
    /// When pauses end at the latest, in order.
    ends: VecDeque<(Instant, ConnId)>,
    /// Only part of a crowded connection's output went to the driver, so the shard must run again at once.
    is_partly_sent: bool,
    /// Connections that are paused until there is memory, or room in the mesh or at their holder.
    paused: Vec<ConnId>,
    /// HTTP transports whose client may send again.
    resumed_transports: Vec<ConnId>,
}

impl Pushback {
    #[inline]
    pub fn has_crowds(&self) -> bool {
        !self.crowds.is_empty()
    }

    /// Forgets a connection that has ended.
    pub fn forget(&mut self, slot: Slot) {
        self.holds.remove(&slot);
    }

    /// When [`Pushback::end_holds`] must be called next.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let end = self.ends.front().map(|(end, _)| *end);
        [self.is_partly_sent.then_some(now), self.next, end].into_iter().flatten().min()
    }

    fn holds(&self, id: ConnId) -> bool {
        self.holds.get(&id.slot).is_some_and(|hold| hold.generation == id.generation)
    }

    /// Table sizes for the leak check.
    pub fn remains(&self) -> [(&'static str, usize); 2] {
        [("crowded connections", self.crowds.len()), ("paused connections", self.holds.len())]
    }

    fn extended_max(&self, cx: &Context<Conns>) -> usize {
        let part = usize::try_from(cx.env.config.memory_max / EXTENDED_PART).unwrap_or(usize::MAX);
        part.max(cx.env.replies_max())
    }

    /// The connection of a client or node in a slot, the bytes queued for it and its limit.
    fn queue_state(&self, cx: &Context<Conns>, slot: Slot) -> Option<(ConnId, usize, usize)> {
        if let Some(conn) = cx.clients.find(slot) {
            return (!conn.has_no_client()).then(|| (conn.id, conn.queued_bytes(), cx.env.replies_max()));
        }
        let (generation, bytes, bytes_max) = cx.relay.queue_state(slot)?;
        Some((ConnId { slot, generation }, bytes, bytes_max))
    }

    /// Pauses the connections that added to too long queues of replies.
    #[cold]
    pub(crate) fn pause_senders(&mut self, cx: &mut Context<Conns>) {
        for (slot, feeder) in std::mem::take(&mut cx.env.crowded) {
            if slot == INBOX {
                // Those beyond the limit go on when their pause is over.
                self.depositors.extend((self.depositors.len() < FEEDERS_MAX).then_some(feeder));
                self.hold_feeder(cx, feeder, true);
            } else {
                self.crowded(cx, slot, feeder);
            }
        }
        self.pause_publishers(cx);
    }

    pub(crate) fn resume_depositors(&mut self, cx: &mut Context<Conns>) {
        for feeder in std::mem::take(&mut self.depositors) {
            self.hold_feeder(cx, feeder, false);
        }
    }

    fn crowded(&mut self, cx: &mut Context<Conns>, slot: Slot, feeder: Feeder) {
        let Some((id, bytes, _)) = self.queue_state(cx, slot) else { return };
        let (now, tick, extended_max) = (cx.env.now, cx.env.tick, self.extended_max(cx));
        let hold_max = cx.env.config.slow_receiver.hold_max;
        // Other nodes have limits of their own, and a client that pauses itself harms nobody.
        let may_give_up = cx.relay.queue_state(slot).is_none() && feeder != cx.env.feeder_of(id);
        let blocked_since = cx.clients.get(id).and_then(|conn| conn.blocked_since());
        let crowd = self.crowds.entry(slot).or_insert_with(|| Crowd {
            generation: id.generation,
            stage: Stage::Limited,
            due: Some(now + CROWD_TIME.min(hold_max)),
            mark: 0,
            moved: tick,
            feeders: Vec::new(),
            last_hold: now,
        });
        let is_spared = feeder == Feeder::Nobody || crowd.stage != Stage::Limited && bytes <= extended_max;
        let mut is_hopeless = false;
        if !is_spared && may_give_up && crowd.stage != Stage::Limited {
            // Nobody waits again for a client that has taken nothing since the last wait.
            let is_frozen = tick - blocked_since.unwrap_or(crowd.moved) >= ticks(hold_max.max(CROWD_TIME));
            is_hopeless = is_frozen || crowd.stage == Stage::TooSlow;
            crowd.due = if is_hopeless { Some(now) } else { crowd.due.or(Some(now + hold_max)) };
        }
        if let Some(due) = crowd.due {
            self.next = Some(self.next.map_or(due, |next| next.min(due)));
        }
        if is_spared || is_hopeless {
            return self.schedule_check(cx);
        }
        if crowd.feeders.last() != Some(&feeder) {
            if crowd.feeders.len() >= FEEDERS_MAX {
                return;
            }
            crowd.feeders.push(feeder);
        } else if now < crowd.last_hold + HOLD_INTERVAL {
            return;
        }
        crowd.last_hold = now;
        self.schedule_check(cx);
        self.hold_feeder(cx, feeder, true);
    }

    fn schedule_check(&mut self, cx: &mut Context<Conns>) {
        let at = *self.next_check.get_or_insert(cx.env.now + CROWD_TIME);
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Pauses or resumes a connection on any shard or node.
    pub(crate) fn hold_feeder(&mut self, cx: &mut Context<Conns>, feeder: Feeder, on: bool) {
        match feeder {
            Feeder::Nobody => {}
            Feeder::Here { shard, slot, generation } if shard == cx.env.me => {
                let id = ConnId { slot, generation };
                if on { self.hold_conn(cx, id) } else { self.resume_reading(cx, id) }
            }
            Feeder::There { shard, lane, name } if shard == cx.env.me => {
                cx.relay.hold(&mut cx.env, lane, name, on)
            }
            Feeder::Publisher { lane, name } => cx.relay.hold_publisher(&mut cx.env, lane, name, on),
            Feeder::Here { shard, .. } | Feeder::There { shard, .. } => {
                cx.env.mesh(shard).push(Item::Hold { feeder, on });
            }
        }
    }

    /// Marks a connection to be paused, which happens after this input or the next one.
    fn hold_conn(&mut self, cx: &mut Context<Conns>, id: ConnId) {
        if cx.clients.get(id).is_none() {
            return;
        }
        let until = cx.env.now + HOLD_TIME;
        let paused = self.holds(id) && self.holds[&id.slot].paused;
        self.holds.insert(id.slot, Hold { generation: id.generation, until, paused });
        self.ends.push_back((until, id));
    }

    fn resume_reading(&mut self, cx: &mut Context<Conns>, id: ConnId) {
        if !self.holds(id) {
            return;
        }
        let hold = self.holds.remove(&id.slot);
        if cx.clients.get(id).is_some() {
            answers::withhold_answers(&mut cx.clients, &mut cx.env, id.slot, false);
        }
        if hold.is_some_and(|hold| hold.paused) {
            self.unpause(cx, id);
        }
    }

    /// A session that has left its own connection has nothing to read.
    fn unpause(&mut self, cx: &mut Context<Conns>, id: ConnId) {
        let Some(conn) = cx.clients.get(id).filter(|conn| conn.away.is_none()) else { return };
        conn.paused = false;
        match conn.transport_kind() {
            None => cx.clients.ask_driver(Output::ResumeReads(id)),
            Some(_) => self.resumed_transports.push(id),
        }
    }

    /// Resumes the connections that were paused for lack of room, except those whose tunnel `is_stalled`.
    #[inline]
    pub(crate) fn resume_paused(&mut self, cx: &mut Context<Conns>, is_stalled: impl Fn(u64) -> bool) {
        if self.paused.is_empty() || !cx.has_room() {
            return;
        }
        for id in std::mem::take(&mut self.paused) {
            match cx.clients.get(id) {
                Some(conn) if is_stalled(conn.tunnel) => self.paused.push(id),
                Some(_) => self.unpause(cx, id),
                None if cx.relay.unpause(id, cx.env.now) => cx.clients.ask_driver(Output::ResumeReads(id)),
                None => {}
            }
        }
    }

    #[inline]
    pub(crate) fn take_resumed_transport(&mut self) -> Option<ConnId> {
        self.resumed_transports.pop()
    }

    /// Whether to pause a connection, because it was held or is crowded itself.
    #[inline]
    pub(crate) fn is_held(&mut self, cx: &mut Context<Conns>, id: ConnId) -> bool {
        if !cx.env.crowded.is_empty() {
            self.pause_senders(cx);
        }
        if self.holds.is_empty() && self.crowds.is_empty() {
            return false;
        }
        if cx.clients.get(id).is_some_and(|conn| conn.backlog_bytes() > 0) {
            answers::withhold_answers(&mut cx.clients, &mut cx.env, id.slot, self.holds(id));
            return false;
        }
        self.holds(id) || self.holds_itself(cx, id)
    }

    fn holds_itself(&mut self, cx: &mut Context<Conns>, id: ConnId) -> bool {
        let is_crowded = self.crowds.get(&id.slot).is_some_and(|crowd| crowd.generation == id.generation);
        if !is_crowded || cx.clients.get(id).is_none() {
            return false;
        }
        self.crowded(cx, id.slot, cx.env.feeder_of(id));
        self.holds(id)
    }

    /// Pauses reading after input from a connection that is to be paused.
    #[cold]
    fn pause_held(&mut self, cx: &mut Context<Conns>, id: ConnId) -> Flow {
        if let Some(hold) = self.holds.get_mut(&id.slot) {
            hold.paused = true;
        }
        if let Some(conn) = cx.clients.get(id) {
            conn.paused = true;
            cx.env.metrics.count(Counter::ReadsPaused);
        }
        Flow::Pause
    }

    /// Called when queued bytes of a connection were sent.
    #[inline]
    pub(crate) fn relieve(&mut self, cx: &mut Context<Conns>, slot: Slot) {
        if !self.crowds.is_empty() {
            self.relieve_crowd(cx, slot);
        }
    }

    #[cold]
    fn relieve_crowd(&mut self, cx: &mut Context<Conns>, slot: Slot) {
        let (tick, extended_max) = (cx.env.tick, self.extended_max(cx));
        let Some((_, bytes, bytes_max)) = self.queue_state(cx, slot) else { return };
        // Answers to other callers wait in a callee's socket behind megabytes of results for this one. They
        // wait briefly only if this caller can take about a whole queue in one pause.
        let is_caller = cx.relay.queue_state(slot).is_none() && !cx.clients.is_mqtt(slot);
        let room = if is_caller { bytes_max / 4 * 3 } else { bytes_max / 4 };
        let Some(crowd) = self.crowds.get_mut(&slot) else { return };
        crowd.moved = tick;
        if bytes + room <= bytes_max {
            self.clear_congestion(cx, slot);
        } else if crowd.stage != Stage::Limited && bytes + room <= extended_max {
            crowd.due = None;
            self.resume_feeders(cx, slot);
        }
    }

    fn resume_feeders(&mut self, cx: &mut Context<Conns>, slot: Slot) {
        let Some(crowd) = self.crowds.get_mut(&slot) else { return };
        for feeder in std::mem::take(&mut crowd.feeders) {
            self.hold_feeder(cx, feeder, false);
        }
    }

    /// Resumes all senders paused for a connection, because it has room or has ended.
    pub(crate) fn clear_congestion(&mut self, cx: &mut Context<Conns>, slot: Slot) {
        if !self.crowds.is_empty() {
            self.resume_feeders(cx, slot);
            self.crowds.remove(&slot);
        }
    }

    /// Limits what is sent at once to a crowded connection, so that its progress can be observed. Returns the
    /// rest, which the caller must queue again.
    #[cold]
    pub(crate) fn split(&mut self, cx: &mut Context<Conns>, id: ConnId) -> Option<Outbound> {
        let is_crowded = self.crowds.contains_key(&id.slot);
        let conn = cx.clients.get(id).filter(|conn| is_crowded && conn.away.is_none())?;
        let rest = conn.out.split(PART_BYTES);
        self.is_partly_sent |= rest.is_some();
        rest
    }

    /// Resumes connections whose pause has expired, and checks crowded connections.
    pub(crate) fn end_holds(&mut self, router: &mut Router<Conns>) {
        let cx = &mut router.cx;
        self.is_partly_sent = false;
        while let Some(&(end, id)) = self.ends.front().filter(|(end, _)| *end <= cx.env.now) {
            self.ends.pop_front();
            if self.holds.get(&id.slot).is_some_and(|hold| hold.until <= end) {
                self.resume_reading(cx, id);
            }
        }
        if self.next.is_some_and(|next| next <= cx.env.now) {
            self.check_crowds(router);
        }
    }

    #[cold]
    fn check_crowds(&mut self, router: &mut Router<Conns>) {
        let slots: Vec<Slot> = self.crowds.keys().copied().collect();
        slots.iter().for_each(|slot| self.end_stage(router, *slot));
        let cx = &mut router.cx;
        if self.next_check.take_if(|at| *at <= cx.env.now).is_some() {
            self.added.clear();
            slots.into_iter().for_each(|slot| self.check_crowd(cx, slot));
            cx.check_backlogs();
        }
        self.next = self.crowds.values().filter_map(|crowd| crowd.due).chain(self.next_check).min();
        if !self.crowds.is_empty() || !cx.clients.post.lagging.is_empty() {
            self.schedule_check(cx);
        }
    }

    /// Resumes the senders of a connection that has not made room in time.
    fn end_stage(&mut self, router: &mut Router<Conns>, slot: Slot) {
        let Some(crowd) = self.crowds.get_mut(&slot) else { return };
        if crowd.due.take_if(|due| *due <= router.cx.env.now).is_none() {
            return;
        }
        if crowd.stage == Stage::Limited {
            crowd.stage = Stage::Extended;
        } else {
            crowd.stage = Stage::TooSlow;
            let id = ConnId { slot, generation: crowd.generation };
            self.give_up(router, id);
        }
        self.resume_feeders(&mut router.cx, slot);
    }

    fn check_crowd(&mut self, cx: &mut Context<Conns>, slot: Slot) {
        let Some((id, ..)) = self.queue_state(cx, slot) else { return self.clear_congestion(cx, slot) };
        let stall_time = match cx.is_short_of_memory() {
            true => STALL_TIME_MIN,
            false => cx.clients.config.timeouts.ping_timeout.max(STALL_TIME_MIN),
        };
        let (tick, is_client) = (cx.env.tick, cx.relay.queue_state(slot).is_none());
        let Some(crowd) = self.crowds.get_mut(&slot) else { return };
        let blocked_since = cx.clients.get(id).and_then(|conn| conn.blocked_since());
        let is_stalled = tick - blocked_since.unwrap_or(crowd.moved) >= ticks(stall_time);
        if !is_client {
            // The pings of the relay detect dead nodes.
        } else if cx.clients.at(slot).away.is_some() {
            // The shard of the connection that carries it watches that connection.
        } else if is_stalled {
            cx.clients.overflow(id);
        } else if cx.clients.at(slot).has_vitals() {
            cx.clients.ask_driver(Output::Examine(id));
        }
    }

    /// Records the progress of a connection that may be crowded.
    pub(crate) fn crowd_examined(&mut self, cx: &mut Context<Conns>, id: ConnId, vitals: Vitals) {
        let Some(crowd) = self.crowds.get_mut(&id.slot) else { return };
        let mark = vitals.mark(cx.clients.peek(id.slot));
        if crowd.mark != mark {
            (crowd.mark, crowd.moved) = (mark, cx.env.tick);
        }
    }

    /// Whether to go on reading a connection after its input was handled. `stalled`: its holder has a
    /// backlog.
    pub(crate) fn flow(&mut self, cx: &mut Context<Conns>, id: ConnId, stalled: bool) -> Flow {
        if self.is_held(cx, id) {
            return self.pause_held(cx, id);
        }
        let neighbours = &cx.env.neighbours;
        let feeds_short =
            neighbours.fed.0 & neighbours.short.0 != 0 || neighbours.is_backlogged(neighbours.fed);
        if !stalled && !feeds_short && cx.memory() <= cx.env.config.memory_max {
            return Flow::Continue;
        }
        let Some(conn) = cx.clients.get(id) else {
            if cx.relay.pause(id) {
                self.paused.push(id);
                cx.env.metrics.count(Counter::ReadsPaused);
            }
            return Flow::Pause;
        };
        if conn.away.is_some() || !conn.feeds() {
            return Flow::Continue;
        }
        if !conn.paused {
            conn.paused = true;
            self.paused.push(id);
            cx.env.metrics.count(Counter::ReadsPaused);
        }
        Flow::Pause
    }
}
