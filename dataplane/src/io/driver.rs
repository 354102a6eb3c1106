//! Runs the turns of a shard: at once while there is work, otherwise when a wait in the shard's io-uring
//! ends.
//!
//! The thread sleeps only in that ring, because the kernel delivers its completions only then
//! (io_uring_setup(2), `IORING_SETUP_DEFER_TASKRUN`). It never sleeps in the glommio executor;
//! [`TaskSchedule`] runs the executor's tasks.
//!
//! A timer in the ring ends waits at their deadline and stays armed over many waits. Arming it for each wait
//! would cost a fifth of the CPU time with one message in flight on a virtual machine.
//!
//! No wake-up is lost: a shard marks itself as asleep before it checks for messages from other shards.

use crate::io::tasks::TaskSchedule;
use crate::io::turn::Turn;
use model::metrics::Counter;
use shard::Machine;
use std::io;
use std::time::{Duration, Instant};

/// The loop of one shard, which runs inside a glommio executor.
pub struct Driver<M: Machine> {
    turn: Turn<M>,
    tasks: TaskSchedule,
    /// Minimum length of a sleep that counts as a park.
    short_wait: Duration,
}

impl<M: Machine> Driver<M> {
    pub fn new(turn: Turn<M>, short_wait: Duration) -> Self {
        Self { tasks: TaskSchedule::new(turn.now), turn, short_wait }
    }

    /// Runs turns until the uplink thread drops the feed.
    ///
    /// # Errors
    /// The ring failed.
    pub async fn run(mut self) -> io::Result<()> {
        while !self.turn.stop {
            let before = self.turn.now;
            let slept = self.enter()?;
            let now = Instant::now();
            self.turn.now = now;
            if slept && now - before >= self.short_wait {
                self.turn.machine.metrics_mut().count(Counter::Parks);
            }
            self.turn.run()?;
            if self.tasks.due().is_some_and(|due| due <= now) {
                self.tasks.run(now).await;
            }
        }
        self.turn.mesh.set_ring(None);
        Ok(())
    }

    /// Makes one system call, which submits the staged entries, runs deferred work and sleeps if there is
    /// nothing to do. Returns whether it slept.
    fn enter(&mut self) -> io::Result<bool> {
        let turn = &mut self.turn;
        let until = [turn.deadline(), self.tasks.due()].into_iter().flatten().min();
        if turn.run_again || until.is_some_and(|until| until <= turn.now) || turn.ring.has_completions() {
            turn.ring.enter(false)?;
            return Ok(false);
        }
        let sleep = turn.mesh.begin_sleep();
        if !sleep {
            turn.run_again = true;
        } else if let Some(until) = until {
            turn.ring.arm_timer(turn.now, until)?;
        }
        turn.ring.enter(sleep)?;
        turn.mesh.end_sleep();
        turn.run_again |= turn.waits_for_uplink();
        Ok(sleep)
    }
}
