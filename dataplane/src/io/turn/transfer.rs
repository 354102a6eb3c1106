//! Receives, sends and closes connections.

use super::Turn;
use crate::io::conns::{ReadState, Sending, token};
use crate::io::kernel_tls::{Records, encrypt_sends};
use crate::io::ring::{Completion, SendMode};
use crate::io::token::Op;
use identity::ConnId;
use model::metrics::Counter;
use shard::Flow;
use shard::Machine;
use std::io;
use std::time::Duration;

/// More full buffers in one turn are a flood if they come from so many connections, and it lasts while so
/// many fill theirs. A single stream is cheaper to read in long turns.
const FLOOD_BUFFERS: usize = 64;
const FLOODERS_MIN: usize = 3;
/// Fewer buffers are a flood too if their messages take this long.
const FLOOD_TIME: Duration = Duration::from_millis(2);
/// Even one connection floods if each of its buffers takes this long, as retained messages do.
const DEAR_BUFFER_TIME: Duration = Duration::from_micros(500);
/// A turn reads as many of them as fit into this time, judging by the last turn.
const TURN_FLOOD_TIME: Duration = Duration::from_micros(700);
const TURN_FLOODERS_MAX: usize = 16;

impl<M: Machine> Turn<M> {
    pub(super) fn on_receive(&mut self, completion: &Completion) -> io::Result<()> {
        let (id, conn) = self.conns.of(completion.token);
        let buffer = completion.buffer();
        if buffer.is_some() {
            self.buffers.take();
        }
        if !completion.more() {
            conn.ops -= 1;
            conn.reads = ReadState::Idle;
        }
        let mut starved = false;
        let ended = match completion.result {
            received @ 1.. => {
                let buffer = buffer.expect("received bytes are in a buffer");
                let bytes = self.buffers.filled(buffer, received as usize);
                if conn.closing || conn.ended {
                    // The connection is closing, so the bytes are dropped.
                } else if conn.paused {
                    conn.held.get_or_insert_default().bytes.extend_from_slice(bytes);
                } else if self.machine.receive(self.now, id, bytes) == Flow::Pause {
                    self.pause(id)?;
                }
                false
            }
            0 => true,
            error if -error == libc::ENOBUFS => {
                starved = true;
                if !self.buffers.want_more() {
                    self.machine.metrics_mut().count(Counter::BuffersExhausted);
                }
                false
            }
            error => !matches!(-error, libc::ECANCELED | libc::EINTR | libc::EAGAIN),
        };
        if let Some(buffer) = buffer {
            self.buffers.give_back(buffer);
        }
        let is_full = self.buffers.is_full(completion.result);
        self.rearm.filled.extend(is_full.then_some(id));
        if ended {
            self.on_ended(id);
        } else if is_full && !completion.more() && self.buffers.are_scarce() {
            self.rearm.flooding.push_back(id);
        } else if !completion.more() {
            let rearm = if starved { &mut self.rearm.starved } else { &mut self.rearm.served };
            rearm.push(id);
        } else if self.buffers.are_scarce() {
            // A multishot receive would keep taking several buffers while other connections get one.
            self.cancel_reads(id)?;
        }
        self.release_if_done(id)
    }

    /// The peer closed the connection or it failed. The machine learns this once, after all received bytes.
    pub(super) fn on_ended(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get(id) else { return };
        if conn.paused && !conn.closing {
            conn.held.get_or_insert_default().ended = true;
        } else if !conn.closing && !conn.ended {
            conn.ended = true;
            self.machine.closed(self.now, id);
        }
    }

    pub(super) fn pause(&mut self, id: ConnId) -> io::Result<()> {
        let Some(conn) = self.conns.get(id) else { return Ok(()) };
        conn.paused = true;
        self.cancel_reads(id)
    }

    /// Cancels the receive operation. Its last completion starts the next one, unless the connection is
    /// paused.
    fn cancel_reads(&mut self, id: ConnId) -> io::Result<()> {
        let Some(conn) = self.conns.get(id).filter(|conn| conn.reads == ReadState::Armed) else {
            return Ok(());
        };
        conn.reads = ReadState::Cancelling;
        conn.ops += 1;
        self.ring.cancel(token(Op::Receive, id), token(Op::Cancel, id))
    }

    pub(super) fn resume(&mut self, id: ConnId) -> io::Result<()> {
        let Some(conn) = self.conns.get(id).filter(|conn| conn.paused && !conn.closing) else {
            return Ok(());
        };
        conn.paused = false;
        let mut ended = false;
        if let Some(mut held) = conn.held.take() {
            ended = held.ended;
            // The machine's outputs may have to wait for a quiet send that is not settled.
            self.run_again = true;
            if !held.bytes.is_empty() && self.machine.receive(self.now, id, &mut held.bytes) == Flow::Pause {
                self.pause(id)?;
            }
        }
        if ended {
            self.on_ended(id);
            return Ok(());
        }
        self.arm_reads(id)
    }

    pub(super) fn rearm_reads(&mut self) -> io::Result<()> {
        let mut rearm = std::mem::take(&mut self.rearm);
        let filled = rearm.filled.len();
        let is_calm = filled == 0 && rearm.flooding.is_empty();
        let took = if is_calm { Duration::ZERO } else { self.now.elapsed() };
        let fitting = TURN_FLOOD_TIME.as_nanos() as usize * filled.max(1) / (took.as_nanos() as usize + 1);
        let is_flood = is_flood(&rearm.filled, took);
        rearm.filled.clear();
        if is_flood || rearm.flooding.len() >= FLOODERS_MIN {
            self.buffers.ration();
        }
        let flooding = rearm.flooding.drain(..rearm.flooding.len().min(fitting.clamp(1, TURN_FLOODERS_MAX)));
        for id in rearm.starved.drain(..).chain(rearm.served.drain(..)).chain(flooding) {
            self.arm_reads(id)?;
        }
        // Keep the allocated memory.
        self.rearm = rearm;
        Ok(())
    }

    pub(super) fn arm_reads(&mut self, id: ConnId) -> io::Result<()> {
        let Some(conn) = self.conns.get(id) else { return Ok(()) };
        if conn.reads != ReadState::Idle || conn.paused || conn.closing || conn.ended {
            return Ok(());
        }
        conn.reads = ReadState::Armed;
        conn.ops += 1;
        // A multishot receive takes every buffer it can get, so while they are scarce each connection gets
        // one at a time.
        let multishot = self.features.multishot_receive && !self.buffers.are_scarce();
        self.ring.receive(conn.fd(), token(Op::Receive, id), multishot)
    }

    pub(super) fn on_sent(&mut self, completion: &Completion) -> io::Result<()> {
        let (id, conn) = self.conns.of(completion.token);
        conn.ops -= 1;
        conn.quiet = false;
        let mut sending = conn.sending.take().expect("a send is in progress");
        if conn.closing {
            return self.release_if_done(id);
        }
        let ok = match completion.result {
            sent @ 0.. => {
                sending.advance(sent as usize);
                // If no bytes of a non-empty send were taken, the connection has failed.
                sent > 0 || sending.is_done()
            }
            error => matches!(-error, libc::EINTR | libc::EAGAIN),
        };
        if ok && !sending.is_done() {
            // The socket was full or one operation could not take all pieces: send the rest, waiting for
            // room.
            return self.stage_send(id, sending, SendMode::Always);
        }
        let ok =
            ok || matches!(-completion.result, libc::EPIPE | libc::ECONNRESET) && self.machine.hears_out(id);
        self.machine.sent(self.now, id, sending.buf, ok);
        if !ok {
            // The connection ends even if reading is paused.
            if let Some(conn) = self.conns.get(id) {
                conn.paused = false;
                conn.held = None;
            }
            self.on_ended(id);
        }
        Ok(())
    }

    /// Sends the bytes that the machine has queued for a connection.
    pub(super) fn start_send(&mut self, id: ConnId) -> io::Result<()> {
        let sending = Sending::new(self.machine.take_send(id));
        let quiet = self.features.quiet_send && sending.fits_one_operation();
        self.stage_send(id, sending, if quiet { SendMode::Quiet } else { SendMode::Always })
    }

    /// Has the kernel encrypt a connection's sends. If it refuses, the machine goes on encrypting them.
    #[cold]
    pub(super) fn offload_tls(&mut self, id: ConnId) {
        let (Some(conn), Some(key)) = (self.conns.get(id), self.machine.take_tls_key(id)) else { return };
        if encrypt_sends(conn.fd(), &key).is_ok() {
            conn.kernel_tls = Some(Records::Data);
            self.machine.tls_offloaded(id);
        }
    }

    fn stage_send(&mut self, id: ConnId, sending: Sending, mut mode: SendMode) -> io::Result<()> {
        let Some(conn) = self.conns.get(id) else { return Ok(()) };
        conn.ops += 1;
        if let Some(records) = &mut conn.kernel_tls {
            if self.machine.sends_tls_alert(id) {
                *records = Records::Alert;
            }
            mode = SendMode::Tls(*records);
        }
        conn.quiet = mode == SendMode::Quiet;
        if conn.quiet {
            self.quiet.staged.push(id);
        }
        let fd = conn.fd();
        let sending = conn.sending.insert(sending);
        let token = token(Op::Send, id);
        // SAFETY: the segments are on the heap or static, and `conn.sending` keeps them until `on_sent` or,
        // for a quiet send that succeeded, `settle_quiet_sends` removes them. Until then `ops` is not zero,
        // so the slot is not freed. When the loop ends, the ring is dropped before the connections.
        unsafe {
            match sending.single() {
                Some(bytes) if conn.kernel_tls.is_none() => self.ring.send(fd, token, bytes, mode),
                _ => self.ring.send_pieces(fd, token, sending.pieces(), mode),
            }
        }
    }

    /// Call it after each enter. All quiet sends staged before have either succeeded or posted a completion
    /// by now.
    #[inline]
    pub(super) fn mark_quiet_sends(&mut self) {
        if !self.quiet.staged.is_empty()
            && let Some(posted) = self.ring.posted()
        {
            self.quiet.left.extend(self.quiet.staged.drain(..).map(|id| (posted, id)));
        }
    }

    /// Call it after handling completions. Quiet sends without a completion have succeeded; returns their
    /// number.
    pub(super) fn settle_quiet_sends(&mut self) -> io::Result<usize> {
        let reaped = self.ring.reaped;
        let mut settled = 0;
        while let Some((posted, id)) = self.quiet.left.front().copied()
            && posted <= reaped
        {
            self.quiet.left.pop_front();
            settled += 1;
            let Some(conn) = self.conns.get(id).filter(|conn| conn.quiet) else { continue };
            conn.quiet = false;
            conn.ops -= 1;
            let sending = conn.sending.take().expect("a send is in progress");
            if conn.closing {
                self.release_if_done(id)?;
            } else {
                self.machine.sent(self.now, id, sending.buf, true);
            }
        }
        Ok(settled)
    }

    /// A shutdown or cancellation completed.
    pub(super) fn on_done(&mut self, completion: &Completion) -> io::Result<()> {
        let (id, conn) = self.conns.of(completion.token);
        conn.ops -= 1;
        if completion.token.op() == Op::Cancel && completion.result < 0 && conn.reads == ReadState::Cancelling
        {
            // The cancellation came too late or too early: the receive operation has just completed, or it
            // continues.
            conn.reads = ReadState::Armed;
            if conn.paused && !conn.closing {
                self.pause(id)?;
            }
        }
        self.release_if_done(id)
    }

    /// Closes the socket of a connection but reserves its slot.
    pub(super) fn park(&mut self, id: ConnId) -> io::Result<()> {
        if let Some(conn) = self.conns.get(id) {
            conn.parked = true;
        }
        self.shut(id)
    }

    pub(super) fn close(&mut self, id: ConnId) -> io::Result<()> {
        if self.conns.unpark(id) {
            return Ok(());
        }
        self.shut(id)
    }

    fn shut(&mut self, id: ConnId) -> io::Result<()> {
        let Some(conn) = self.conns.get(id).filter(|conn| !conn.closing) else { return Ok(()) };
        conn.closing = true;
        conn.held = None;
        if conn.ops > 0 {
            conn.ops += 1;
            let fd = conn.fd();
            self.ring.cancel_all(fd, token(Op::Cancel, id))?;
        }
        self.release_if_done(id)
    }

    #[inline]
    pub(super) fn release_if_done(&mut self, id: ConnId) -> io::Result<()> {
        if self.conns.get(id).is_some_and(|conn| conn.closing && conn.ops == 0) {
            let fd = self.conns.remove(id);
            self.ring.close(fd)?;
        }
        Ok(())
    }
}

/// Judges a turn by the connections of its full buffers and by its time.
fn is_flood(filled: &[ConnId], took: Duration) -> bool {
    let is_dear = !filled.is_empty() && took > FLOOD_TIME.max(DEAR_BUFFER_TIME * filled.len() as u32);
    is_dear
        || (filled.len() > FLOOD_BUFFERS || took > FLOOD_TIME)
            && filled.chunk_by(ConnId::eq).count() >= FLOODERS_MIN
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::Slot;

    #[test]
    fn one_stream_floods_only_with_dear_messages() {
        let (conn, ms) = (|slot| ConnId { slot: Slot(slot), generation: 1 }, Duration::from_millis);
        assert!(!is_flood(&[conn(0); 100], ms(10)));
        assert!(is_flood(&[conn(0)], ms(10)));
        assert!(is_flood(&[0, 1, 2].map(conn).repeat(30), ms(1)));
        assert!(!is_flood(&[], ms(10)));
    }
}
