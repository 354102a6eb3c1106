//! Drains a shard: ends its sessions slot by slot, while those not yet reached are served as usual.

use crate::conn::conns::Conns;
use identity::Slot;
use router::context::Context;
use router::env::ShardEnv;
use router::env::timers::{TICK, Tick, ticks};
use router::sessions::SessionTable;
use std::time::Duration;

/// Estimated cost of checking a slot, and of ending the connection in it.
const LOOK_NS: usize = 300;
const END_NS: usize = 3_000;

/// The drain in progress, if any.
#[derive(Debug, Default)]
pub(crate) struct Drain(Option<Progress>);

#[derive(Debug)]
struct Progress {
    /// Connections in lower slots have been notified.
    next: u32,
    /// The deadline for all clients to answer GOODBYE, including those notified late.
    until: Tick,
}

impl Drain {
    /// Whether some connections have not been notified yet.
    pub fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    /// The next occupied slot and the time left for its client. `None` at the end, or if the budget is spent.
    pub fn take_next(&mut self, cx: &mut Context<Conns>) -> Option<(Slot, Duration)> {
        while let Some(Progress { next, until }) = self.0.as_mut().filter(|_| !cx.env.budget.is_spent()) {
            let slot = Slot(*next);
            *next += 1;
            if slot.index() >= cx.clients.slots_len() {
                self.0 = None;
            } else if cx.clients.find(slot).is_some() {
                cx.env.budget.spend(END_NS);
                return Some((slot, TICK * until.saturating_sub(cx.env.tick).max(1)));
            } else {
                cx.env.budget.spend(LOOK_NS);
            }
        }

        None
    }

    /// Starts draining. New connections are refused from now on.
    pub fn begin(&mut self, env: &mut ShardEnv, wait: Duration) {
        if !std::mem::replace(&mut env.draining, true) {
            self.0 = Some(Progress { next: 0, until: env.tick + ticks(wait) });
        }
    }
}
