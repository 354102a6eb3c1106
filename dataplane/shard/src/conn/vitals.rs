//! Detects dead peers on silent connections.
//!
//! A silent WebSocket client is pinged. A live client may answer late: the ping is queued behind data that is
//! already on its way, and on a slow line the client must read that first. So before it gives a connection
//! up, the shard asks the driver what the kernel knows of the peer ([`Output::Examine`]).
//!
//! ```text
//! silence ─▶ ping ─▶ examine ─▶ received the ping in time but did not answer: dead
//!                     ▲   │ ──▶ acknowledges none of the data sent to it:     dead
//!                     └───┴──── takes data: alive, examined again later
//! ```
//! RawSocket clients are not pinged, because some libraries then end the session. The kernel's keep-alive
//! detects dead machines (`io::listen`); the shard examines these connections only while they have
//! unacknowledged output.

use crate::conn::conns::Conns;
use crate::conn::{Conn, Phase};
use crate::output::Output;
use codec::transport::{FrameKind, Framing, HEADER_BYTES_MAX};
use identity::{ConnId, Slot};
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::timers::{Tick, ticks};
use std::time::Duration;

/// The kernel's view of the peer of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Vitals {
    /// Bytes in the kernel that the peer has not acknowledged.
    pub waiting: u32,
    /// There are received bytes that the shard has not been given yet.
    pub unread: bool,
    /// `None` if this is not a TCP connection.
    pub tcp: Option<Acknowledged>,
}

impl Vitals {
    /// A number that changes whenever the peer takes data.
    pub(crate) fn mark(&self, conn: &Conn) -> u64 {
        match self.tcp {
            Some(tcp) => tcp.bytes,
            // The kernel buffers little for a local socket, and the amount changes as the peer reads.
            None => u64::from(conn.sending_bytes) << 32 | u64::from(self.waiting),
        }
    }
}

/// Acknowledgements by the peer of a TCP connection.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Acknowledged {
    /// Total over the life of the connection.
    pub bytes: u64,
    /// Time since the last acknowledgement, including those of keep-alive probes.
    pub silence: Duration,
}

/// A connection that has been silent for too long but still takes data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watch {
    generation: u32,
    /// [`Vitals::mark`] when last examined.
    mark: u64,
    /// When the mark last changed.
    moved: Tick,
    /// The value of the mark at which the peer has received the ping.
    ping_at: u64,
    /// When the peer was first known to have received the ping.
    has_ping: Option<Tick>,
}

/// Examinations of a watched connection per ping timeout.
const EXAMINATIONS: u32 = 8;
/// Minimum time without progress before a connection counts as dead, however short `timeouts.ping_timeout`
/// is: receive windows open in steps.
pub(crate) const STALL_TIME_MIN: Duration = Duration::from_secs(5);

/// Estimated cost of sending a ping.
const PING_NS: usize = 1_500;
/// Estimated cost of asking the kernel and possibly ending a session.
pub(crate) const EXAMINE_NS: usize = 15_000;

impl Conn {
    const fn answers_pings(&self) -> bool {
        !matches!(self.framing, Framing::RawSocket)
    }

    /// Whether the driver can examine it: it has a socket, and carries or has a session or echoes.
    pub fn has_vitals(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Carrying | Phase::Echo)
            && self.away.is_none()
            && self.http.is_none()
    }
}

/// Handles the timer of a connection with a session: after a long silence, pings or examines it.
pub(crate) fn check_idle(conns: &mut Conns, env: &mut ShardEnv, id: ConnId) {
    let interval = ticks(conns.config.timeouts.ping_interval);
    let timeout = ticks(conns.config.timeouts.ping_timeout);
    let tick = env.tick;
    let conn = conns.at(id.slot);
    let idle: Tick = tick - conn.last_heard;
    let next = if idle < interval {
        conn.last_heard + interval
    } else if conn.answers_pings() && !conn.pinged {
        conn.pinged = true;
        conns.watches.remove(&id.slot);
        env.budget.spend(PING_NS);
        push_ping(conns, id.slot);
        tick + timeout
    } else if idle < interval + timeout {
        conn.last_heard + interval + timeout
    } else {
        if conn.answers_pings() || conn.held_bytes() > 0 || conn.unacknowledged {
            env.budget.spend(EXAMINE_NS);
            conns.outputs.push_back(Output::Examine(id));
        } else {
            conns.watches.remove(&id.slot);
        }
        tick + timeout
    };
    conns.at(id.slot).deadline = next;
    conns.schedule(id.slot, next);
}

/// Queues a ping ahead of all other output.
fn push_ping(conns: &mut Conns, slot: Slot) {
    const TEXT: &[u8] = b"signalbox";
    let conn = conns.at(slot);
    let mut frame = Vec::with_capacity(TEXT.len() + HEADER_BYTES_MAX);
    conn.write_control(FrameKind::Ping, TEXT, &mut frame);
    conns.queued_bytes += conns.at(slot).out.put_first(frame);
    conns.mark_dirty(slot);
}

fn is_alive(conns: &mut Conns, env: &mut ShardEnv, id: ConnId, vitals: Vitals) -> bool {
    let time = conns.config.timeouts.ping_timeout;
    let (stall_time, tick) = (time.max(STALL_TIME_MIN), env.tick);
    let conn = conns.at(id.slot);
    let (pings, held) = (conn.answers_pings(), conn.held_bytes());
    let left = held + vitals.waiting as usize;
    let mark = vitals.mark(conn);
    if left == 0 && !pings {
        conn.unacknowledged = false;
        conns.watches.remove(&id.slot);
        return true;
    }
    let watch = conns.watches.get_mut(&id.slot).filter(|watch| watch.generation == id.generation);
    let Some(watch) = watch else {
        let silence = vitals.tcp.map_or(Duration::ZERO, |tcp| tcp.silence);
        // The peer received the ping promptly but did not answer, or it is gone.
        let is_unresponsive = left == 0 && silence >= time / 2;
        // A live peer reads a local socket immediately.
        let is_local = pings && vitals.tcp.is_none() && held == 0;
        if is_unresponsive || is_local || silence >= stall_time {
            return false;
        }
        let has_ping = (left == 0).then_some(tick);
        let ping_at = mark + left as u64;
        let watch = Watch { generation: id.generation, mark, moved: tick, ping_at, has_ping };
        conns.watches.insert(id.slot, watch);
        conns.set_deadline(env, id.slot, time / EXAMINATIONS);
        return true;
    };
    if watch.mark != mark {
        (watch.mark, watch.moved) = (mark, tick);
    }
    let has_all = left == 0 || vitals.tcp.is_some() && mark >= watch.ping_at;
    if pings && watch.has_ping.is_none() && has_all {
        watch.has_ping = Some(tick);
    }
    let is_stalled = left > 0 && tick - watch.moved >= ticks(stall_time);
    let is_unresponsive = watch.has_ping.is_some_and(|since| tick - since >= ticks(time));
    if is_stalled || is_unresponsive {
        return false;
    }
    conns.set_deadline(env, id.slot, time / EXAMINATIONS);
    true
}

/// Whether the peer is dead, judging by what the kernel knows.
pub(crate) fn is_dead(conns: &mut Conns, env: &mut ShardEnv, id: ConnId, vitals: Vitals) -> bool {
    let timeouts = &conns.config.timeouts;
    let patience = ticks(timeouts.ping_interval) + ticks(timeouts.ping_timeout);
    let conn = conns.at(id.slot);
    if env.tick - conn.last_heard < patience || conn.answers_pings() && !conn.pinged {
        return false;
    }
    if vitals.unread {
        // The peer has sent data that the shard has not read yet.
        conn.heard(env.tick);
        return false;
    }
    if is_alive(conns, env, id, vitals) {
        return false;
    }
    env.metrics.count(Counter::PingTimeouts);
    conns.watches.remove(&id.slot);
    // The timer entry has fired; a detached session needs a new one.
    conns.at(id.slot).scheduled = Tick::MAX;
    true
}
