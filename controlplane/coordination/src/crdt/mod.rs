//! The `crdt` store: keys that any node reads and writes by itself, where the last writer wins.
//!
//! ```text
//! calls ─▶ table ─▶ outbox ─ PutEntries ─▶ stored objects ◀─▶ other nodes
//!            ▲───────────── EntryNews ──────────┘
//! ```
//! Invariant: the table equals the stored [entries](store::entry), but for the writes in the outbox.

mod calls;
mod clock;
mod outbox;
mod removals;
mod table;

pub use crate::values::WallTime;

use crate::backlog::RETRY;
use crate::context::{Context, Service};
use crate::values::{Call, Outcome, Refusal, UNAVAILABLE};
use clock::Clock;
use outbox::{Outbox, Put};
use serde_json::Value;
use std::time::Instant;
use store::entries::{EntryNews, PUTS_MAX};
use store::entry::Entry;
use table::Table;

#[derive(Default)]
pub struct Crdt {
    table: Table,
    outbox: Outbox,
    clock: Clock,
    /// The number of live nodes with a smaller id.
    rank: usize,
    /// The removed realm that the core is purging.
    purging: Option<String>,
    retry_at: Option<Instant>,
}

impl Service for Crdt {
    fn call(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        if self.clock.time.is_none() {
            return Err(Refusal::new(UNAVAILABLE, "this node is still loading its keys"));
        }
        self.table.expire(self.clock.ms(cx.now));
        self.serve(cx, id, call)
    }

    fn cancel(&mut self, _cx: &mut Context, id: u64) {
        self.table.watches.close(id);
    }

    fn done(&mut self, cx: &mut Context, stamp: u64, outcome: Outcome) {
        match self.purging.take().filter(|_| outcome.is_ok()) {
            Some(realm) => self.forget_removal(cx.now, &realm, stamp),
            None => self.retry_at = Some(cx.now + RETRY),
        }
    }

    fn members(&mut self, cx: &mut Context) {
        self.rank = cx.alive.range(..cx.node).count();
    }

    fn flush(&mut self, cx: &mut Context) {
        let wall_ms = self.clock.ms(cx.now);
        self.table.expire(wall_ms);
        for _ in 0..PUTS_MAX {
            let due = self.next_purge_ms().filter(|due_ms| *due_ms <= wall_ms);
            let Some((path, entry)) = due.and_then(|_| self.table.purge()) else { break };
            self.outbox.push(Put { path, bytes: entry.purge(), waiter: None });
        }
        self.propose_removal(cx);
        self.table.watches.flush(cx);
        self.outbox.flush(cx);
    }

    fn deadline(&self) -> Option<Instant> {
        let own = [self.table.next_end_ms(), self.next_purge_ms()].map(|ms| self.clock.instant(ms?));
        own.into_iter().chain([self.outbox.deadline(), self.retry_at]).flatten().min()
    }
}

impl Crdt {
    pub(crate) fn take_news(&mut self, cx: &mut Context, time: WallTime, news: EntryNews) {
        self.clock.time = Some(time);
        let mut stored = news.stored;
        if news.is_reset {
            self.table.paths().into_iter().for_each(|path| _ = stored.entry(path).or_default());
        }
        for (path, entry) in stored {
            let stamp = entry.as_ref().map_or(0, |entry| entry.stamp);
            self.clock.observe(cx.now, stamp);
            if !self.outbox.has(&path) || stamp >= self.table.stamp(&path) {
                self.table.set(&path, entry, self.clock.ms(cx.now));
            }
        }
        if let Some(result) = &news.saved {
            self.outbox.saved(cx, result);
        }
        news.removed_realms.iter().for_each(|realm| self.remove_realm(cx, realm));
    }

    fn commit(&mut self, now: Instant, path: String, entry: Entry, waiter: Option<(u64, Value)>) {
        let bytes = entry.encode();
        self.table.set(&path, Some(entry), self.clock.ms(now));
        self.outbox.push(Put { path, bytes, waiter });
    }

    fn next_purge_ms(&self) -> Option<u64> {
        self.table.next_purge_ms(self.rank).filter(|_| self.outbox.takes_purges())
    }
}
