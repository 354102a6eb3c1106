//! Schedules anti-entropy exchanges: with which peer, and when. Sans-IO.
//!
//! ```text
//! link up, owed ─────┐
//! exchange_timer ────┴▶ Start ─▶ (store) ─▶ request ─▶ peer's store ─▶ answer ─▶ Step ─▶ (store) .. ─▶ Ended
//! ```
//! Traffic to peers that are already synced is rate-limited. A peer that has just come up gets everything it
//! lacks at full speed, so that nodes join and partitions heal quickly.
//!
//! On the wire: `0 message` (see [`store::replica::message`]), `1 round u64` too busy to answer,
//! `2 round u64` the asking side is done.
//!
//! Invariants: one exchange of ours at a time and [`INBOUND_MAX`] of others'; requests are answered in order;
//! a due exchange is run unless the peer disconnects; at most [`HELD_MAX`] messages are delayed.

use crate::budget::Budget;
use base::backoff::Backoff;
use base::binary::{Reader, RecordError, require};
use base::ids::NodeId;
use base::labels;
use bytes::Bytes;
use model::config::Aae;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};
use store::db::task::StoreTask;
use store::replica::exchange::{Exchange, ExchangeError, Next, STEP_TIMEOUT, Tally};
use store::replica::message::{Body, Message};
use tracing::{debug, info};

/// An action for the coordinator to perform.
#[derive(Debug)]
pub enum Action {
    /// Its result goes to [`Exchanges::stepped`] or [`Exchanges::answered`].
    Store(StoreTask),
    /// A frame for this peer.
    Send(NodeId, Bytes),
    /// Our exchange with this peer is complete: both sides hold what either held when it began.
    Ended(NodeId),
}

/// An exchange and the result of its last step.
pub type Step = (Box<Exchange>, Result<Option<Next>, ExchangeError>);

labels! {
    /// Why our exchange was aborted.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
    pub enum Abort {
        #[error("no answer in time")]
        TimedOut = "timeout",
        #[error("an answer that does not fit the question")]
        Unexpected = "unexpected",
        #[error("the peer has enough to do")]
        Busy = "busy",
        #[error("the link is gone")]
        Down = "down",
        #[error("the peer refuses: it has another env, or begins anew")]
        Refused = "refused",
        #[error("the objects here begin anew")]
        Anew = "anew",
        #[error("the store cannot do its part")]
        Store = "store",
    }
}

/// Counters since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    pub begun: u64,
    pub ended: u64,
    /// By the order of [`Abort::ALL`].
    pub aborted: [u64; Abort::ALL.len()],
    /// Exchanges that found a difference.
    pub divergent: u64,
    /// Records sent in exchanges of ours, and records either side refused.
    pub sent: u64,
    pub refused: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// Messages that had to wait, and answers that were not given because they would have waited too long.
    pub held: u64,
    pub too_busy: u64,
}

#[derive(Debug)]
pub struct Exchanges {
    config: Aae,
    rng: SmallRng,
    peers: BTreeMap<NodeId, Peer>,
    outbound: Option<Outbound>,
    /// Peers whose exchanges we serve, and when their slots expire.
    inbound: BTreeMap<NodeId, Instant>,
    budget: Budget<Held>,
    next_at: Instant,
    rounds_last: u64,
    actions: VecDeque<Action>,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Peer {
    /// When an early exchange is due.
    soon: Option<Instant>,
    /// When the last one of ours ended.
    synced: Option<Instant>,
    failures: u32,
}

/// A message delayed by the rate limit.
#[derive(Debug)]
struct Held {
    to: NodeId,
    /// In an exchange of ours.
    is_ours: bool,
    bytes: Bytes,
}

#[derive(Debug)]
struct Outbound {
    peer: NodeId,
    round: u64,
    began: Instant,
    /// Its message is delayed by the rate limit.
    is_held: bool,
    /// None: the store is working on it.
    exchange: Option<Box<Exchange>>,
}

impl Exchanges {
    /// `seed` is that of all random choices and of the round numbers.
    pub fn new(now: Instant, config: Aae, seed: u64) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed),
            peers: BTreeMap::new(),
            outbound: None,
            inbound: BTreeMap::new(),
            budget: Budget::new(now, config.exchange_rate),
            next_at: now + config.exchange_timer,
            rounds_last: seed,
            actions: VecDeque::new(),
            counts: Counts::default(),
            config,
        }
    }

    /// A link is up. `at_once`: this node is joining, so the exchange starts immediately.
    pub fn up(&mut self, now: Instant, peer: NodeId, at_once: bool) {
        let pause = if at_once { Duration::ZERO } else { GREET_DELAY.mul_f64(self.jitter()) };
        let soon = self.config.enabled.then_some(now + pause);
        self.peers.insert(peer, Peer { soon, ..Peer::default() });
    }

    pub fn down(&mut self, now: Instant, peer: NodeId) {
        self.peers.remove(&peer);
        self.inbound.remove(&peer);
        self.budget.retain(|held| held.to != peer);
        if self.outbound.as_ref().is_some_and(|outbound| outbound.peer == peer) {
            self.abort(now, Abort::Down);
        }
    }

    /// Schedules an exchange because an update to or from this peer may be lost.
    pub fn owe(&mut self, now: Instant, peer: NodeId) {
        if let Some(peer) = self.peers.get_mut(&peer).filter(|_| self.config.enabled) {
            peer.schedule(now);
        }
    }

    /// A frame of `from` has come. On error nothing was changed.
    pub fn frame(&mut self, now: Instant, from: NodeId, bytes: &[u8]) -> Result<(), RecordError> {
        let (kind, rest) = bytes.split_first().ok_or(RecordError::Form("an empty frame"))?;
        let round = |rest| -> Result<u64, RecordError> {
            let mut reader = Reader(rest);
            let round = reader.u64()?;
            require(reader.0.is_empty(), "bytes after the end")?;
            Ok(round)
        };
        let message = match *kind {
            MESSAGE => Message::decode(rest)?,
            BUSY => {
                let round = round(rest)?;
                if self.outbound.as_ref().is_some_and(|ours| (ours.peer, ours.round) == (from, round)) {
                    self.abort(now, Abort::Busy);
                }
                return Ok(());
            }
            DONE => {
                round(rest)?;
                self.inbound.remove(&from);
                self.budget.retain(|held| held.to != from || held.is_ours);
                return Ok(());
            }
            _ => return Err(RecordError::Form("type of frame")),
        };
        if !self.peers.contains_key(&from) {
            return Ok(());
        }
        self.counts.bytes_in += bytes.len() as u64;
        if is_question(&message.body) {
            self.question(now, from, message)
        } else {
            self.answer(from, message)
        }
        Ok(())
    }

    /// The store has done a step in the exchange of `round`; none: it failed.
    pub fn stepped(&mut self, now: Instant, round: u64, stepped: Option<Step>) {
        let Some(outbound) = self.outbound.as_mut().filter(|ours| ours.round == round) else { return };
        match stepped {
            Some((exchange, Ok(next))) => {
                outbound.exchange = Some(exchange);
                match next {
                    Some(Next::Send(message)) => self.ask(now, &message),
                    Some(Next::Done(tally)) => self.ended(now, tally),
                    None => {}
                }
            }
            Some((_, Err(ExchangeError::TimedOut))) => self.abort(now, Abort::TimedOut),
            Some((_, Err(ExchangeError::Unexpected))) => self.abort(now, Abort::Unexpected),
            Some((_, Err(ExchangeError::Refused(_)))) => self.abort(now, Abort::Refused),
            Some((_, Err(ExchangeError::Stale(_) | ExchangeError::NewEpoch))) => self.abort(now, Abort::Anew),
            Some((_, Err(ExchangeError::Unreadable(_)))) | None => self.abort(now, Abort::Store),
        }
    }

    /// Sends the store's reply to a request of `peer`, if there is one.
    pub fn answered(&mut self, now: Instant, peer: NodeId, reply: Option<Message>) {
        let Some(message) = reply.filter(|_| self.peers.contains_key(&peer)) else { return };
        if matches!(message.body, Body::Shards { bits: 0, .. } | Body::Refused(_)) {
            self.inbound.remove(&peer);
        }
        let bytes = packed(&message);
        if self.may_send(now, peer, bytes.len()) {
            self.send(peer, bytes);
        } else if self.budget.len() >= HELD_MAX || self.budget.delay(now) > HELD_TIME_MAX {
            self.counts.too_busy += 1;
            self.unanswered(peer, message.round);
        } else {
            if let Some(until) = self.inbound.get_mut(&peer) {
                *until = now + self.budget.delay(now) + STEP_TIMEOUT;
            }
            self.hold(Held { to: peer, is_ours: false, bytes });
        }
    }

    /// Refuses a request because the store is busy.
    pub fn unanswered(&mut self, peer: NodeId, round: u64) {
        self.inbound.remove(&peer);
        self.send_control(peer, BUSY, round);
    }

    pub fn timeout(&mut self, now: Instant) {
        self.inbound.retain(|_, until| *until > now);
        while let Some(Held { to, is_ours, bytes }) = self.budget.pop(now) {
            if let Some(outbound) = self.outbound.as_mut().filter(|_| is_ours) {
                outbound.is_held = false;
                outbound.exchange.iter_mut().for_each(|exchange| exchange.sent(now));
            }
            self.send(to, bytes);
        }
        if self.outbound_deadline().is_some_and(|at| at <= now) {
            self.abort(now, Abort::TimedOut);
        }
        if self.outbound.is_some() {
            return;
        }
        let due = self.peers.iter().filter_map(|(node, peer)| Some((peer.soon?, *node))).min();
        let owed = due.filter(|(at, _)| *at <= now).map(|(_, node)| node);
        let next = match owed {
            Some(node) => Some(node),
            None if self.config.enabled && self.next_at <= now => {
                self.next_at = now + self.config.exchange_timer.mul_f64(self.rng.random_range(0.8..1.2));
                self.peers.iter().min_by_key(|(_, peer)| peer.synced).map(|(node, _)| *node)
            }
            None => None,
        };
        if let Some(node) = next {
            self.begin(now, node);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let held = self.budget.deadline();
        if self.outbound.is_some() {
            return self.outbound_deadline().into_iter().chain(held).min();
        }
        let soon = self.peers.values().filter_map(|peer| peer.soon).min();
        let timer = (self.config.enabled && !self.peers.is_empty()).then_some(self.next_at);
        soon.into_iter().chain(timer).chain(held).min()
    }

    pub fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// The peer of our running exchange.
    pub fn running(&self) -> Option<NodeId> {
        self.outbound.as_ref().map(|outbound| outbound.peer)
    }

    /// Exchanges that other nodes run with us.
    pub fn inbound(&self) -> usize {
        self.inbound.len()
    }

    /// Peers with an early exchange due.
    pub fn queued(&self) -> usize {
        self.peers.values().filter(|peer| peer.soon.is_some()).count()
    }

    pub fn is_owed(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.soon.is_some())
    }

    /// When our last exchange with a peer ended; none: not since its link came up.
    pub fn synced(&self, peer: NodeId) -> Option<Instant> {
        self.peers.get(&peer)?.synced
    }

    fn begin(&mut self, now: Instant, peer: NodeId) {
        let Some(state) = self.peers.get_mut(&peer) else { return };
        state.soon = None;
        self.rounds_last = self.rounds_last.wrapping_add(1);
        let round = self.rounds_last;
        let timeout = self.config.data_exchange_timeout;
        self.counts.begun += 1;
        self.outbound = Some(Outbound { peer, round, began: now, is_held: false, exchange: None });
        self.actions.push_back(Action::Store(StoreTask::Start { peer, round, timeout }));
    }

    fn question(&mut self, now: Instant, from: NodeId, message: Message) {
        self.inbound.retain(|_, until| *until > now);
        if !self.inbound.contains_key(&from) && self.inbound.len() >= INBOUND_MAX {
            return self.send_control(from, BUSY, message.round);
        }
        // The peer must continue within this time.
        self.inbound.insert(from, now + STEP_TIMEOUT);
        self.actions.push_back(Action::Store(StoreTask::Answer { peer: from, message }));
    }

    fn answer(&mut self, from: NodeId, message: Message) {
        let ours = |ours: &&mut Outbound| (ours.peer, ours.round) == (from, message.round);
        let Some(outbound) = self.outbound.as_mut().filter(ours) else { return };
        // No answer is expected while the store works or the request is delayed: this is a duplicate.
        if let Some(exchange) = outbound.exchange.take_if(|_| !outbound.is_held) {
            self.actions.push_back(Action::Store(StoreTask::Step { peer: from, exchange, message }));
        }
    }

    fn outbound_deadline(&self) -> Option<Instant> {
        let outbound = self.outbound.as_ref()?;
        let at_last = outbound.began + self.config.data_exchange_timeout + STEP_TIMEOUT;
        let awaits = outbound.exchange.as_ref().filter(|_| !outbound.is_held);
        Some(awaits.map_or(at_last, |exchange| exchange.deadline()))
    }

    fn ended(&mut self, now: Instant, tally: Tally) {
        let Some(Outbound { peer, round, .. }) = self.outbound.take() else { return };
        self.counts.ended += 1;
        self.counts.divergent += u64::from(tally.shards > 0);
        self.counts.sent += u64::from(tally.sent);
        self.counts.refused += u64::from(tally.refused);
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.synced = Some(now);
            peer.failures = 0;
        }
        if tally.shards > 0 {
            self.send_control(peer, DONE, round);
        }
        if tally == Tally::default() {
            debug!(%peer, "objects are equal");
        } else {
            let Tally { shards, merged, sent, refused } = tally;
            info!(%peer, shards, merged, sent, refused, "objects were compared and differed");
        }
        self.actions.push_back(Action::Ended(peer));
    }

    fn abort(&mut self, now: Instant, why: Abort) {
        let Some(Outbound { peer, round, .. }) = self.outbound.take() else { return };
        self.budget.retain(|held| !held.is_ours);
        self.counts.aborted[why as usize] += 1;
        let jitter = self.jitter();
        if let Some(state) = self.peers.get_mut(&peer) {
            let mut pause = RETRY_MIN;
            if why != Abort::Busy {
                pause = Backoff { first: RETRY_MIN, max: self.config.exchange_timer }.pause(state.failures);
                state.failures = state.failures.saturating_add(1);
            }
            state.schedule(now + pause.mul_f64(jitter));
            self.send_control(peer, DONE, round);
        }
        debug!(%peer, %why, "an exchange broke off");
    }

    /// A factor that randomizes a duration by half.
    fn jitter(&mut self) -> f64 {
        self.rng.random_range(0.5..1.5)
    }

    /// The next message of the exchange of ours.
    fn ask(&mut self, now: Instant, message: &Message) {
        let Some(peer) = self.outbound.as_ref().map(|outbound| outbound.peer) else { return };
        let bytes = packed(message);
        if self.may_send(now, peer, bytes.len()) {
            return self.send(peer, bytes);
        }
        if let Some(outbound) = &mut self.outbound {
            outbound.is_held = true;
        }
        self.hold(Held { to: peer, is_ours: true, bytes });
    }

    /// Whether the rate limit lets this message pass. Peers that are not synced yet are exempt.
    fn may_send(&mut self, now: Instant, peer: NodeId, bytes: usize) -> bool {
        let is_new = self.peers.get(&peer).is_some_and(|peer| peer.synced.is_none());
        is_new || self.budget.spend(now, bytes)
    }

    fn hold(&mut self, held: Held) {
        self.counts.held += 1;
        self.budget.push(held.bytes.len(), held);
    }

    fn send(&mut self, to: NodeId, bytes: Bytes) {
        self.counts.bytes_out += bytes.len() as u64;
        self.actions.push_back(Action::Send(to, bytes));
    }

    fn send_control(&mut self, to: NodeId, kind: u8, round: u64) {
        self.send(to, [&[kind][..], &round.to_le_bytes()].concat().into());
    }
}

impl Peer {
    fn schedule(&mut self, at: Instant) {
        self.soon = Some(self.soon.map_or(at, |soon| soon.min(at)));
    }
}

fn packed(message: &Message) -> Bytes {
    [&[MESSAGE][..], &message.encode()].concat().into()
}

fn is_question(body: &Body) -> bool {
    matches!(body, Body::Roots { .. } | Body::Buckets { .. } | Body::Rows { .. } | Body::Push(_))
}

const MESSAGE: u8 = 0;
const BUSY: u8 = 1;
const DONE: u8 = 2;
/// Exchanges served for other nodes at a time.
pub const INBOUND_MAX: usize = 2;
/// Messages delayed under `aae.exchange_rate`. Requests beyond this number, or with a longer delay than half
/// the peer's time-out, are refused as busy.
pub const HELD_MAX: usize = 2 * INBOUND_MAX;
pub const HELD_TIME_MAX: Duration = Duration::from_millis(2_500);
/// A joining node starts exchanges immediately; others wait about this long after a peer came up.
pub const GREET_DELAY: Duration = Duration::from_millis(1_000);
/// First retry delay after an aborted exchange; it doubles up to `aae.exchange_timer`.
pub const RETRY_MIN: Duration = Duration::from_millis(250);
