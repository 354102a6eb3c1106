//! Checks whether there is memory for further input.

use crate::conn::conns::Conns;
use crate::conn::vitals::STALL_TIME_MIN;
use router::context::Context;
use router::env::timers::ticks;
use router::mesh::Item;

/// The memory of clients and relay together.
pub(crate) trait Memory {
    /// Bytes that count against `memory.max`.
    fn memory(&self) -> u64;

    /// More input would exceed a limit.
    fn is_short_of_memory(&self) -> bool;

    /// Tells the other shards when this one runs short of memory and when it has recovered. Their connections
    /// that send to this shard cannot be paused from here.
    fn report_memory(&mut self);

    /// Ends the MQTT clients that acknowledge nothing while memory is short. Many of them could fill it for
    /// good, each within its own limit.
    fn check_backlogs(&mut self);

    /// Paused connections may be read again.
    fn has_room(&self) -> bool;
}

impl Memory for Context<Conns> {
    fn memory(&self) -> u64 {
        (self.clients.memory() + self.env.partial_bytes + self.relay.queued_bytes) as u64
    }

    fn is_short_of_memory(&self) -> bool {
        let is_short = self.memory() > self.env.config.memory_max || !self.env.neighbours.short.is_empty();
        is_short || self.env.neighbours.is_backlogged(self.env.neighbours.full)
    }

    fn report_memory(&mut self) {
        let short = if self.env.neighbours.reported_short {
            !has_room_again(self)
        } else {
            self.memory() > self.env.config.memory_max
        };
        if std::mem::replace(&mut self.env.neighbours.reported_short, short) == short {
            return;
        }
        for shard in self.env.others().iter() {
            self.env.mesh(shard).push(Item::Memory { short });
        }
    }

    fn check_backlogs(&mut self) {
        let (is_short, tick) = (!has_room_again(self), self.env.tick);
        let mut lagging = std::mem::take(&mut self.clients.post.lagging);
        lagging.retain(|slot| {
            let Some(conn) = self.clients.find(*slot) else { return false };
            let (id, has_backlog) = (conn.id, conn.backlog_bytes() > 0);
            if is_short && conn.blocked_since().is_some_and(|since| tick - since >= ticks(STALL_TIME_MIN)) {
                self.clients.overflow(id);
            }
            has_backlog
        });
        self.clients.post.lagging = lagging;
    }

    fn has_room(&self) -> bool {
        let neighbours = &self.env.neighbours;
        has_room_again(self) && neighbours.short.is_empty() && !neighbours.is_backlogged(neighbours.full)
    }
}

/// Enough queued bytes were sent to accept input again.
fn has_room_again(cx: &Context<Conns>) -> bool {
    cx.memory() <= cx.env.config.memory_max / 4 * 3
}
