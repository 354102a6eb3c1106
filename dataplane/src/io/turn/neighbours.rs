//! Exchanges batches with the other shards and messages with the uplink thread.

use super::{Accepting, TURN_BATCHES_MAX, Turn};
use crate::io::logins::{NO_ROOM, REQUESTS_MAX};
use crate::io::mesh::Wake;
use crate::io::ring::Completion;
use crate::io::token::{Op, Token};
use auth::values::Answer;
use base::ids::{ShardId, ShardSet};
use crossbeam_channel::{TryRecvError, TrySendError};
use model::metrics::Counter;
use shard::Machine;
use shard::feed::FeedDown;
use std::io;
use std::os::fd::AsRawFd;
use std::time::Instant;

/// Maximum number of reports to the uplink thread per turn: encoding a list of claims takes about 50
/// microseconds.
const TURN_FEED_MAX: usize = 8;

impl<M: Machine> Turn<M> {
    pub(super) fn on_wake(&mut self, completion: &Completion) -> io::Result<()> {
        self.feed.woken = true;
        self.feed.waker.clear();
        if completion.more() { Ok(()) } else { self.watch_waker() }
    }

    pub(super) fn watch_waker(&mut self) -> io::Result<()> {
        self.ring.watch_readable(self.feed.waker.watched().as_raw_fd(), Token::new(Op::Wake, 0, 0))
    }

    pub(super) fn take_mesh(&mut self) -> io::Result<usize> {
        let ready = self.mesh.ready();
        if ready.is_empty() {
            return Ok(0);
        }
        let mut batches = 0;
        for from in ready.iter() {
            let (machine, now) = (&mut self.machine, self.now);
            batches += self.mesh.take(from, TURN_BATCHES_MAX, |batch| {
                machine.mesh_in(now, from, batch);
                machine.surplus_batch()
            });
        }
        for (shard, wake) in self.mesh.waiting_senders() {
            self.wake(shard, wake)?;
        }
        Ok(batches)
    }

    /// Sends batches to all queues with room and tells the machine which queues are full.
    pub(super) fn send_mesh(&mut self) -> io::Result<()> {
        let mut full = ShardSet::EMPTY;
        for to in self.machine.mesh_ready().iter() {
            if !self.mesh.has_room(to) {
                full = full.with(to);
                continue;
            }
            self.machine.refill_batches(|| self.mesh.take_returned());
            let batch = self.machine.take_batch(to);
            self.machine.metrics_mut().count(Counter::MeshBatches);
            self.machine.metrics_mut().count(Counter::MeshBatchesSent);
            let bytes = M::batch_bytes(&batch);
            if let Some(wake) = self.mesh.push(to, batch, bytes) {
                self.wake(to, wake)?;
            }
        }
        let before = self.mesh.full();
        if full.is_empty() && before.is_empty() {
            return Ok(());
        }
        self.mesh.set_full(full);
        if full != before {
            self.machine.metrics_mut().add(Counter::MeshFull, full.minus(before).len() as u64);
            self.machine.mesh_full(self.now, full);
            self.run_again = true;
        }
        Ok(())
    }

    pub(super) fn wake(&mut self, shard: ShardId, wake: Wake) -> io::Result<()> {
        match wake {
            Wake::Ring(ring) if self.features.msg_ring => {
                let message = Token::new(Op::Mesh, u32::from(self.mesh.me.0), 0);
                self.ring.message(ring, message, Token::new(Op::MeshFailed, u32::from(shard.0), 0))
            }
            Wake::Ring(_) | Wake::Waker => {
                self.mesh.waker(shard).wake();
                Ok(())
            }
        }
    }

    /// Handles messages of the uplink thread. A shard must listen before it reports that it uses a snapshot.
    pub(super) fn take_feed(&mut self) -> io::Result<bool> {
        if !std::mem::take(&mut self.feed.woken) {
            return Ok(false);
        }
        // In a flood turns are long and few. With one message each, the request for a report would come so
        // late that the shard counts as standing still.
        let until = self.buffers.are_scarce().then(|| self.now + self.now.elapsed() * 5 / 4);
        loop {
            let down = match self.feed.down.try_recv() {
                Ok(down) => down,
                Err(error) => {
                    self.stop = error == TryRecvError::Disconnected;
                    return Ok(true);
                }
            };
            let snapshot = matches!(down, FeedDown::Snapshot(_));
            let (drain, shed) = (matches!(down, FeedDown::Drain), matches!(down, FeedDown::Shed { .. }));
            let long = match &down {
                FeedDown::Answers(answers) => !matches!(answers[..], [model::uplink::Answer::Order { .. }]),
                FeedDown::Snapshot(_) | FeedDown::Delta(_) | FeedDown::Routes { .. } => true,
                FeedDown::Retained(_) | FeedDown::Inbox(_) => true,
                _ => false,
            };
            if matches!(down, FeedDown::Stats) {
                self.count_time();
            }
            self.machine.feed(self.now, down);
            if drain || shed {
                self.stop_accepting(drain)?;
            } else if snapshot && self.accepting == Accepting::NotYet {
                self.start_accepting()?;
            }
            if long && until.is_none_or(|until| Instant::now() >= until) {
                // The next turn handles the rest, so that this one stays short.
                self.feed.woken = true;
                return Ok(true);
            }
        }
    }

    /// Sends the requests of clients that are logging in. If the queue is full, they are refused at once.
    pub(super) fn send_logins(&mut self) {
        while let Some(request) = self.machine.take_login() {
            let conn = request.conn;
            let logins = self.feed.logins.as_ref().filter(|logins| logins.len() < REQUESTS_MAX);
            let is_sent = logins.is_some_and(|logins| logins.try_send(request).is_ok());
            if !is_sent {
                let answer = Answer { conn, outcome: NO_ROOM };
                self.machine.feed(self.now, FeedDown::Login(Box::new(answer)));
                self.run_again = true;
            }
        }
    }

    pub(super) fn send_feed(&mut self) {
        let mut sent = 0;
        while let Some(up) = self.feed.unsent.take().or_else(|| self.machine.take_feed()) {
            match self.feed.up.try_send(up) {
                Ok(()) => sent += 1,
                Err(TrySendError::Full(up)) => {
                    self.feed.unsent = Some(up);
                    break;
                }
                // The uplink thread is gone; `down` will be closed too.
                Err(TrySendError::Disconnected(_)) => break,
            }
            if sent == TURN_FEED_MAX {
                self.run_again = true;
                break;
            }
        }
        if sent > 0 {
            self.feed.uplink_waker.wake();
        }
    }
}
