//! Decides which connections to make, keep and close. Sans-IO.
//!
//! ```text
//! members ──▶ row of a node: dialing ─▶ waiting ─▶ link ──▶ Up ... Down
//! accepted connections ─────────────────▶┘
//! ```
//! Of two nodes the one with the smaller id dials, one connection at a time, and numbers its attempts. So of
//! two connections of one epoch the one with the greater number is current, whatever the order of arrival. A
//! connection of a node that is not (yet) a live member with that epoch is kept waiting for a while.
//!
//! Invariants: at most [`NODES_MAX`] rows of nodes that live and [`STRANGERS_MAX`] of others; `Up` and `Down`
//! of a node alternate; a link is replaced only after its `Down`.

use crate::links::hello::Hello;
use crate::links::refusal::{DownReason, Refusal};
use base::backoff::Backoff;
use base::ids::{NODES_MAX, NodeId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The id of a connection, never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// A live member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Live {
    pub node: NodeId,
    /// Of its control plane.
    pub epoch: u64,
    pub address: SocketAddr,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Connect; report with [`Table::hello`] or [`Table::closed`].
    Dial { connection: ConnectionId, node: NodeId, address: SocketAddr, attempt: u64 },
    /// The link is up: start reading frames.
    Up { connection: ConnectionId, hello: Hello },
    /// The node's link is down and its connection closed.
    Down { node: NodeId, reason: DownReason },
    /// Tell the peer why, and close; report with [`Table::closed`].
    Refuse { connection: ConnectionId, reason: Refusal, detail: String },
    /// Close; report with [`Table::closed`].
    Close { connection: ConnectionId },
}

pub struct Table {
    own: NodeId,
    rows: BTreeMap<NodeId, Row>,
    connections_last: u64,
    attempts_last: u64,
    jitter: SmallRng,
    outputs: VecDeque<Output>,
}

#[derive(Default)]
struct Row {
    live: Option<Live>,
    dialing: Option<(ConnectionId, SocketAddr)>,
    waiting: Option<Waiting>,
    link: Option<Current>,
    /// When to dial next, if this node dials.
    dial_at: Option<Instant>,
    failures: u32,
}

struct Waiting {
    connection: ConnectionId,
    hello: Hello,
    until: Instant,
}

struct Current {
    connection: ConnectionId,
    /// The peer's epoch and the attempt.
    life: (u64, u64),
    since: Instant,
    /// Why it is being closed; none: it is not.
    closing: Option<DownReason>,
}

impl Table {
    pub fn new(own: NodeId, seed: u64) -> Self {
        Self {
            own,
            rows: BTreeMap::new(),
            connections_last: 0,
            attempts_last: 0,
            jitter: SmallRng::seed_from_u64(seed),
            outputs: VecDeque::new(),
        }
    }

    /// The id for an accepted connection.
    pub fn accepted(&mut self) -> ConnectionId {
        self.connections_last += 1;
        ConnectionId(self.connections_last)
    }

    /// Replaces the list of live members.
    pub fn members(&mut self, now: Instant, live: &[Live]) {
        for row in self.rows.values_mut() {
            row.live = None;
        }
        for live in live.iter().filter(|live| live.node != self.own).take(NODES_MAX) {
            self.rows.entry(live.node).or_default().live = Some(*live);
        }
        self.settle_all(now);
    }

    /// The peer of a connection is authenticated.
    pub fn hello(&mut self, now: Instant, connection: ConnectionId, hello: Hello) {
        let node = hello.node;
        if !self.rows.contains_key(&node) {
            let strangers = self.rows.values().filter(|row| row.live.is_none()).count();
            if strangers >= STRANGERS_MAX {
                return self.refuse(now, connection, Refusal::Full, &hello);
            }
        }
        let row = self.rows.entry(node).or_default();
        let dialed = row.dialing.take_if(|(dialing, _)| *dialing == connection).is_some();
        let current = row.link.as_ref().filter(|link| link.closing.is_none()).map(|link| link.life);
        let waiting = row.waiting.as_ref().map(|waiting| life(&waiting.hello));
        // An attempt that was given up may still complete.
        if (self.own < node && !dialed) || current.max(waiting) >= Some(life(&hello)) {
            self.refuse(now, connection, Refusal::Stale, &hello);
        } else {
            let old = row.waiting.replace(Waiting { connection, hello, until: now + UNKNOWN_MAX });
            if let Some(old) = old {
                self.refuse(now, old.connection, Refusal::Stale, &old.hello);
            }
        }
        self.settle(now, node);
    }

    /// A connection has ended or could not be made.
    pub fn closed(&mut self, now: Instant, connection: ConnectionId, reason: DownReason) {
        let Some(node) = self.node_of(connection) else { return };
        let row = self.rows.get_mut(&node).expect("node_of() found it");
        let is = |known: ConnectionId| known == connection;
        if row.waiting.as_ref().is_some_and(|waiting| is(waiting.connection)) {
            row.waiting = None;
            row.failures = row.failures.saturating_add(1);
        } else if row.dialing.is_some_and(|(dialing, _)| is(dialing)) {
            row.dialing = None;
            row.failures = row.failures.saturating_add(1);
        } else if let Some(link) = row.link.take_if(|link| is(link.connection)) {
            let steady = now.saturating_duration_since(link.since) >= STEADY_MIN;
            row.failures = if steady { 0 } else { row.failures.saturating_add(1) };
            self.outputs.push_back(Output::Down { node, reason: link.closing.unwrap_or(reason) });
        }
        self.pause(now, node);
        self.settle(now, node);
    }

    /// Replaces the link to `node` by a new one.
    pub fn close(&mut self, now: Instant, node: NodeId) {
        if let Some(row) = self.rows.get_mut(&node) {
            end(row, DownReason::Asked, &mut self.outputs);
            self.settle(now, node);
        }
    }

    pub fn timeout(&mut self, now: Instant) {
        let late = |row: &Row| row.waiting.as_ref().is_some_and(|waiting| waiting.until <= now);
        let late: Vec<_> = self.rows.iter().filter(|(_, row)| late(row)).map(|(node, _)| *node).collect();
        for node in late {
            let waiting = self.rows.get_mut(&node).and_then(|row| row.waiting.take());
            if let Some(Waiting { connection, hello, .. }) = waiting {
                self.refuse(now, connection, Refusal::Unknown, &hello);
            }
        }
        self.settle_all(now);
    }

    pub fn deadline(&self) -> Option<Instant> {
        let row = |row: &Row| {
            let dial = row.dial_at.filter(|_| row.may_dial());
            let until = row.waiting.as_ref().map(|waiting| waiting.until);
            dial.into_iter().chain(until).min()
        };
        self.rows.values().filter_map(row).min()
    }

    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn node_of(&self, connection: ConnectionId) -> Option<NodeId> {
        let has = |row: &Row| {
            let waiting = row.waiting.as_ref().map(|waiting| waiting.connection);
            let link = row.link.as_ref().map(|link| link.connection);
            [row.dialing.map(|(dialing, _)| dialing), waiting, link].contains(&Some(connection))
        };
        self.rows.iter().find(|(_, row)| has(row)).map(|(node, _)| *node)
    }

    /// Refuses a connection.
    fn refuse(&mut self, now: Instant, connection: ConnectionId, reason: Refusal, hello: &Hello) {
        if let Some(row) = self.rows.get_mut(&hello.node) {
            row.failures = row.failures.saturating_add(1);
            self.pause(now, hello.node);
        }
        let detail = format!("{} of epoch {}", hello.node, hello.epoch);
        self.outputs.push_back(Output::Refuse { connection, reason, detail });
    }

    fn settle_all(&mut self, now: Instant) {
        let nodes: Vec<_> = self.rows.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.settle(now, node));
    }

    /// Updates the link of a node.
    fn settle(&mut self, now: Instant, node: NodeId) {
        let Some(row) = self.rows.get_mut(&node) else { return };
        let live = row.live;
        if let Some(epoch) = row.link.as_ref().map(|link| link.life.0) {
            match live {
                None => end(row, DownReason::Gone, &mut self.outputs),
                Some(live) if live.epoch != epoch => end(row, DownReason::Renewed, &mut self.outputs),
                // The old link stays until the new one can replace it.
                Some(live) => {
                    if row.waiting.as_ref().is_some_and(|waiting| waiting.hello.epoch == live.epoch) {
                        end(row, DownReason::Replaced, &mut self.outputs);
                    }
                }
            }
        }
        let old = |waiting: &mut Waiting| live.is_some_and(|live| waiting.hello.epoch < live.epoch);
        if let Some(Waiting { connection, hello, .. }) = row.waiting.take_if(old) {
            self.refuse(now, connection, Refusal::Stale, &hello);
            return self.settle_dial(now, node);
        }
        let fits = |waiting: &mut Waiting| live.is_some_and(|live| waiting.hello.epoch == live.epoch);
        if row.link.is_none()
            && let Some(waiting) = row.waiting.take_if(fits)
        {
            let Waiting { connection, hello, .. } = waiting;
            row.link = Some(Current { connection, life: life(&hello), since: now, closing: None });
            self.outputs.push_back(Output::Up { connection, hello });
        }
        self.settle_dial(now, node);
    }

    fn settle_dial(&mut self, now: Instant, node: NodeId) {
        let Some(row) = self.rows.get_mut(&node) else { return };
        if let Some((connection, address)) = row.dialing
            && row.live.is_none_or(|live| live.address != address)
        {
            // The attempt is obsolete.
            row.dialing = None;
            row.failures = 0;
            self.outputs.push_back(Output::Close { connection });
        }
        let Some(live) = row.live else {
            row.dial_at = None;
            row.failures = 0;
            if row.waiting.is_none() && row.link.is_none() {
                self.rows.remove(&node);
            }
            return;
        };
        if self.own < node && row.may_dial() && *row.dial_at.get_or_insert(now) <= now {
            self.connections_last += 1;
            self.attempts_last += 1;
            let connection = ConnectionId(self.connections_last);
            row.dialing = Some((connection, live.address));
            let attempt = self.attempts_last;
            self.outputs.push_back(Output::Dial { connection, node, address: live.address, attempt });
        }
    }

    /// Schedules the next attempt with exponential back-off and jitter.
    fn pause(&mut self, now: Instant, node: NodeId) {
        let Some(row) = self.rows.get_mut(&node).filter(|_| self.own < node) else { return };
        let pause = Backoff { first: PAUSE_MIN, max: PAUSE_MAX }.pause(row.failures);
        row.dial_at = Some(now + pause / 2 + pause.mul_f64(self.jitter.random_range(0.0..0.5)));
    }
}

impl Row {
    fn may_dial(&self) -> bool {
        self.live.is_some() && self.dialing.is_none() && self.waiting.is_none() && self.link.is_none()
    }
}

/// Orders the connections of one pair; the greatest is current.
fn life(hello: &Hello) -> (u64, u64) {
    (hello.epoch, hello.attempt)
}

/// Closes the link, unless it is closing already.
fn end(row: &mut Row, reason: DownReason, outputs: &mut VecDeque<Output>) {
    if let Some(link) = row.link.as_mut().filter(|link| link.closing.is_none()) {
        link.closing = Some(reason);
        outputs.push_back(Output::Close { connection: link.connection });
    }
}

/// Most authenticated nodes that are not members.
pub const STRANGERS_MAX: usize = 32;
/// Back-off after a failed connection; doubles each time ...
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// ... up to this.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A link that was up for this long resets the back-off.
const STEADY_MIN: Duration = Duration::from_secs(10);
/// A connection of a node that membership does not know yet is kept for this long.
pub const UNKNOWN_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
