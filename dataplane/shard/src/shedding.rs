//! Sends clients to other nodes at a pace: all of them before a drain, or some for a rebalance.
//!
//! Callees and holders of locks go in a second pass, because their leaving disturbs others. In a drain, that
//! pass has its own order, which comes when all shards have finished the first.

use crate::conn::Phase;
use crate::conn::conns::Conns;
use crate::feed::FeedUp;
use identity::Slot;
use router::Router;
use router::env::timers::TICK;
use router::meta::endings::Shed;
use router::sessions::SessionTable;
use std::time::{Duration, Instant};

/// Estimated cost of checking a session.
const LOOK_NS: usize = 300;

#[derive(Debug, Default)]
pub(crate) struct Shedding {
    progress: Option<Progress>,
    /// The node stops, so all sessions go.
    is_stop: bool,
}

#[derive(Debug)]
struct Progress {
    /// Its count is what remains.
    order: Shed,
    /// When the next session ends.
    due: Instant,
    /// Sessions up to this id have been checked in this pass.
    after: u64,
    is_last_pass: bool,
}

impl Shedding {
    /// Replaces an earlier order, unless the node stops.
    pub fn begin(&mut self, now: Instant, order: Shed) {
        if !self.is_stop {
            self.progress = Some(Progress { order, due: now, after: 0, is_last_pass: false });
        }
    }

    pub fn begin_stop(&mut self, now: Instant, interval: Duration) {
        let (order, is_last_pass) = (Shed { count: u64::MAX, interval }, self.is_stop);
        self.progress = Some(Progress { order, due: now, after: 0, is_last_pass });
        self.is_stop = true;
    }

    pub fn is_stop(&self) -> bool {
        self.is_stop
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.progress.as_ref().map(|progress| progress.due)
    }

    /// The next session that is due. `None` also if the budget is spent.
    pub fn take_next(&mut self, router: &mut Router<Conns>) -> Option<Slot> {
        let now = router.cx.env.now;
        while let Some(progress) =
            self.progress.as_mut().filter(|it| it.due <= now && !router.cx.env.budget.is_spent())
        {
            router.cx.env.budget.spend(LOOK_NS);
            match router.cx.clients.ids().range(progress.after.saturating_add(1)..).next() {
                Some((&id, &slot)) if progress.order.count > 0 => {
                    progress.after = id;
                    let is_needed = router.dealer.has_registrations(slot) || router.cx.coordination.knows(id);
                    if can_move(&router.cx.clients, slot) && (progress.is_last_pass || !is_needed) {
                        progress.order.count -= 1;
                        // A shard that has stood still does not catch up.
                        let due = progress.due.max(now.checked_sub(TICK).unwrap_or(now));
                        progress.due = due + progress.order.interval;
                        return Some(slot);
                    }
                }
                None if !progress.is_last_pass && !self.is_stop => {
                    (progress.after, progress.is_last_pass) = (0, true)
                }
                _ => {
                    self.progress = None;
                    let env = &mut router.cx.env;
                    env.reports.extend(self.is_stop.then_some(FeedUp::Shed { shard: env.me }));
                }
            }
        }
        None
    }
}

/// Whether a client is connected that could reconnect to another node.
fn can_move(clients: &Conns, slot: Slot) -> bool {
    clients.find(slot).is_some_and(|conn| {
        let is_movable = conn.session.as_ref().is_some_and(|session| session.is_movable);
        conn.phase == Phase::Open && conn.away.is_none() && is_movable
    })
}
