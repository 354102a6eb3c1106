//! Open requests: this node's own, and those it serves for nodes outside the Raft group.
//!
//! A request is sent again until it is answered or its time is up. The ledger makes that safe.

use crate::context::Context;
use crate::values::{ANSWER_BYTES_MAX, COMMAND_BYTES_MAX, Failure, Output, REQUESTS_MAX, Read, StateMachine};
use crate::wire::{Ask, Blob, Body, Key, Order, Proposal};
use base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Requests {
    open: BTreeMap<Key, Request>,
    bytes: usize,
    numbers: u64,
    due: BTreeSet<Key>,
    /// Reads that wait for the leader, with the first batch that asked for them.
    unconfirmed: BTreeMap<Key, u64>,
    /// Reads that wait for this replica to reach an index.
    confirmed: BTreeMap<Key, u64>,
    orders: BTreeMap<Key, Order>,
    sweep_at: Option<Instant>,
}

struct Request {
    asker: Asker,
    ask: Ask,
    expires_at: Instant,
    sent_at: Option<Instant>,
}

#[derive(Clone, Copy)]
pub enum Asker {
    Local(u64),
    Node(NodeId),
}

impl Requests {
    pub fn next_key(&mut self, context: &Context) -> Key {
        self.numbers += 1;
        Key { life: context.life, number: self.numbers }
    }

    pub fn add(&mut self, context: &mut Context, key: Key, asker: Asker, ask: Ask) {
        let bytes = size(&ask);
        let refusal = if bytes > COMMAND_BYTES_MAX {
            Some(format!("the request has {bytes} bytes of at most {COMMAND_BYTES_MAX}"))
        } else {
            let is_full = self.open.len() >= REQUESTS_MAX || self.bytes + bytes > OPEN_BYTES_MAX;
            is_full.then(|| "too many requests wait for the consensus core".to_owned())
        };
        match (refusal, asker) {
            (Some(reason), Asker::Local(_)) => answer(context, key, asker, Err(Failure::Refused(reason))),
            // Another member may have taken it already, so a refusal could be untrue.
            (Some(_), Asker::Node(_)) => {}
            (None, _) if self.open.contains_key(&key) => {}
            (None, _) => {
                if let Ask::Order(order) = ask {
                    self.orders.insert(key, order);
                }
                let expires_at = context.now + context.settings.request_timeout;
                self.open.insert(key, Request { asker, ask, expires_at, sent_at: None });
                self.bytes += bytes;
                self.due.insert(key);
                self.sweep_at.get_or_insert(context.now + SWEEP);
            }
        }
    }

    pub fn finish(&mut self, context: &mut Context, key: Key, result: Result<Blob, Failure>) {
        if let Some(request) = self.remove(key) {
            answer(context, key, request.asker, result);
        }
    }

    fn remove(&mut self, key: Key) -> Option<Request> {
        let request = self.open.remove(&key)?;
        self.bytes -= size(&request.ask);
        self.due.remove(&key);
        self.unconfirmed.remove(&key);
        self.confirmed.remove(&key);
        self.orders.remove(&key);
        Some(request)
    }

    /// The way to the leader has changed.
    pub fn repeat_all(&mut self) {
        self.due.extend(self.open.keys());
    }

    /// The requests to send now, in their order. Without a leader these are only local reads; the others wait
    /// for [`Self::repeat_all`].
    pub fn take_due(&mut self, context: &Context, has_leader: bool, era: u64) -> Vec<(Key, Ask)> {
        let oldest = self.open.range(Key { life: context.life, number: 0 }..).next();
        let floor = oldest.map_or(0, |(key, _)| key.number);
        let send = |key: Key| {
            let request = self.open.get_mut(&key)?;
            match &mut request.ask {
                Ask::Query(_, Read::Local) => {}
                _ if !has_leader => return None,
                Ask::Command(proposal) if key.life == context.life && request.sent_at.is_none() => {
                    (proposal.floor, proposal.era) = (floor, era);
                }
                _ => {}
            }
            request.sent_at = Some(context.now);
            Some((key, request.ask.clone()))
        };
        take(&mut self.due).into_iter().filter_map(send).collect()
    }

    /// Names a batch of reads for the leader to confirm.
    pub fn batch_reads(&mut self, context: &Context, reads: Vec<Key>) -> Key {
        let batch = self.next_key(context);
        reads.into_iter().for_each(|key| _ = self.unconfirmed.entry(key).or_insert(batch.number));
        batch
    }

    /// The confirmation of a batch holds for earlier ones too.
    pub fn confirm(&mut self, batch: u64, index: u64) {
        for (key, _) in self.unconfirmed.iter().filter(|(_, first)| **first <= batch) {
            self.confirmed.entry(*key).or_insert(index);
        }
        self.unconfirmed.retain(|_, first| *first > batch);
    }

    pub fn finish_reads(&mut self, context: &mut Context, machine: &dyn StateMachine, applied: u64) {
        let ready = self.confirmed.iter().filter(|(_, index)| **index <= applied);
        for key in ready.map(|(key, _)| *key).collect::<Vec<_>>() {
            if let Some(Request { asker, ask: Ask::Query(query, _), .. }) = self.remove(key) {
                answer(context, key, asker, Ok(machine.query(&query.0).into()));
            }
        }
    }

    pub fn orders(&self) -> impl Iterator<Item = (Key, Order)> {
        self.orders.iter().map(|(key, order)| (*key, *order))
    }

    /// Ends the requests whose time is up before the next sweep. True when another is overdue and repeated.
    pub fn timeout(&mut self, context: &mut Context) -> bool {
        let now = context.now;
        if self.sweep_at.take_if(|at| *at <= now).is_none() {
            return false;
        }
        let expired = self.open.iter().filter(|(_, request)| request.expires_at < now + SWEEP);
        for key in expired.map(|(key, _)| *key).collect::<Vec<_>>() {
            // Only the origin knows whether a request ever left, so other nodes get no verdict.
            if let Some(Request { asker: asker @ Asker::Local(_), ask, sent_at, .. }) = self.remove(key) {
                let is_harmless = sent_at.is_none() || matches!(ask, Ask::Query(..));
                context.counters.requests_timed_out += 1;
                answer(
                    context,
                    key,
                    asker,
                    Err(if is_harmless { Failure::NotDone } else { Failure::Unknown }),
                );
            }
        }
        self.sweep_at = (!self.open.is_empty()).then_some(now + SWEEP);
        let patience = context.settings.election_timeout / 2;
        let overdue =
            self.open.iter().filter(|(_, request)| request.sent_at.is_some_and(|at| at + patience <= now));
        let before = self.due.len();
        self.due.extend(overdue.map(|(key, _)| key));
        self.due.len() > before
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.sweep_at
    }
}

fn answer(context: &mut Context, key: Key, asker: Asker, result: Result<Blob, Failure>) {
    match asker {
        Asker::Local(id) => context.outputs.push_back(Output::Done(id, result.map(|answer| answer.0.into()))),
        Asker::Node(node) => {
            let fits = !result.as_ref().is_ok_and(|answer| answer.0.len() > ANSWER_BYTES_MAX);
            context.send(node, Body::Answer(key, if fits { result } else { Err(Failure::Unknown) }));
        }
    }
}

fn size(ask: &Ask) -> usize {
    match ask {
        Ask::Command(Proposal { command: bytes, .. }) | Ask::Query(bytes, _) => bytes.0.len(),
        Ask::Order(_) => 0,
    }
}

const OPEN_BYTES_MAX: usize = 32 << 20;
const SWEEP: Duration = Duration::from_millis(100);
