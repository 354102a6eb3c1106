//! The requests of WAMP sessions that change subscriptions or registrations and are not answered yet.
//!
//! Several of a session may be under way together, so that a wave of them costs one round trip to other
//! shards and nodes. They are answered in the order in which they came.
//!
//! Invariants: the requests of a pipeline either all begin or all end something. A slot whose oldest request
//! was answered is listed in [`Pipelines::advanced`].

use codec::wamp::message::code;
use identity::Slot;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(crate) struct Pipelines {
    by_slot: BTreeMap<Slot, Pipeline>,
    pub advanced: Vec<Slot>,
}

#[derive(Debug, Default)]
struct Pipeline {
    order: VecDeque<u64>,
    /// By request id: the message code, and the outcome if it has come before its turn.
    requests: BTreeMap<u64, (u64, Option<Outcome>)>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// The broker or dealer completes the request when it gets this handle back.
    Deferred(u64),
    Ended,
    Refused {
        uri: Box<str>,
        text: Box<str>,
    },
}

/// A request and its outcome.
#[derive(Debug)]
pub(crate) struct Decided {
    pub code: u64,
    pub request: u64,
    pub outcome: Outcome,
}

impl Pipelines {
    pub fn has(&self, slot: Slot) -> bool {
        self.by_slot.contains_key(&slot)
    }

    pub fn len(&self) -> usize {
        self.by_slot.len()
    }

    /// Whether a message may be handled now.
    pub fn admits(&self, slot: Slot, code: u64, request: u64) -> bool {
        self.by_slot.get(&slot).is_none_or(|Pipeline { order, requests }| {
            requests.values().next().is_some_and(|(other, _)| begins(*other) == begins(code))
                && order.len() < REQUESTS_MAX
                && !requests.contains_key(&request)
        })
    }

    /// Adds a request that was admitted.
    pub fn push(&mut self, slot: Slot, code: u64, request: u64) {
        let pipeline = self.by_slot.entry(slot).or_default();
        if pipeline.requests.insert(request, (code, None)).is_none() {
            pipeline.order.push_back(request);
        }
    }

    /// Keeps the outcome of a request if earlier ones are not answered. Returns whether it did.
    pub fn keeps(&mut self, slot: Slot, request: u64, outcome: impl FnOnce() -> Outcome) -> bool {
        let pipeline = self.by_slot.get_mut(&slot).filter(|it| it.order.front() != Some(&request));
        let open = pipeline.and_then(|pipeline| pipeline.requests.get_mut(&request));
        open.map(|(_, kept)| *kept = Some(outcome())).is_some()
    }

    /// As [`Pipelines::keeps`], for an error. A request that fails the checks is not in the pipeline yet.
    pub fn keeps_refusal(&mut self, slot: Slot, (code, request): (u64, u64), uri: &str, text: &str) -> bool {
        let Some(pipeline) = self.by_slot.get(&slot).filter(|_| begins(code).is_some()) else { return false };
        if !pipeline.requests.contains_key(&request) {
            self.push(slot, code, request);
        }
        let is_kept = self.keeps(slot, request, || Outcome::Refused { uri: uri.into(), text: text.into() });
        if !is_kept {
            self.answered(slot, request);
        }
        is_kept
    }

    /// Removes the oldest request, whose answer is being sent.
    pub fn answered(&mut self, slot: Slot, request: u64) {
        let Some(pipeline) = self.by_slot.get_mut(&slot) else { return };
        if pipeline.order.front() != Some(&request) {
            return;
        }
        pipeline.order.pop_front();
        pipeline.requests.remove(&request);
        if pipeline.order.is_empty() {
            self.by_slot.remove(&slot);
        }
        if self.advanced.last() != Some(&slot) {
            self.advanced.push(slot);
        }
    }

    /// Takes the outcome of the oldest request, if it has one. The request stays until it is answered.
    pub fn take_due(&mut self, slot: Slot) -> Option<Decided> {
        let pipeline = self.by_slot.get_mut(&slot)?;
        let request = *pipeline.order.front()?;
        let (code, outcome) = pipeline.requests.get_mut(&request)?;
        Some(Decided { code: *code, request, outcome: outcome.take()? })
    }

    /// Removes a pipeline. Returns the outcomes that it has kept.
    pub fn remove(&mut self, slot: Slot) -> impl Iterator<Item = Decided> + use<> {
        let requests = self.by_slot.remove(&slot).unwrap_or_default().requests.into_iter();
        requests.filter_map(|(request, (code, outcome))| Some(Decided { code, request, outcome: outcome? }))
    }
}

/// Whether a message begins or ends a subscription or registration; `None` for all others.
pub(crate) const fn begins(code: u64) -> Option<bool> {
    match code {
        code::SUBSCRIBE | code::REGISTER => Some(true),
        code::UNSUBSCRIBE | code::UNREGISTER => Some(false),
        _ => None,
    }
}

/// Limit on the requests of one pipeline. Further ones wait unread.
const REQUESTS_MAX: usize = 8_192;
