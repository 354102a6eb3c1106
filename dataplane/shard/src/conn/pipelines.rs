//! The requests of WAMP sessions that change subscriptions or registrations and are not answered yet.
//!
//! Several of a session may be under way together, so that a wave of them costs one round trip to other
//! shards and nodes. They are answered in the order in which they came.
//!
//! Invariants: the requests of a pipeline either all begin or all end something. A slot whose oldest request
//! was answered is listed in [`Pipelines::advanced`].

use crate::session::request::Verb;
use identity::Slot;
use router::error::RouterError;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(crate) struct Pipelines {
    by_slot: BTreeMap<Slot, Pipeline>,
    advanced: Vec<Slot>,
}

#[derive(Debug, Default)]
struct Pipeline {
    order: VecDeque<u64>,
    /// By request id: the verb, and the outcome if it has come before its turn.
    requests: BTreeMap<u64, (Verb, Option<Outcome>)>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// The broker or dealer completes the request when it gets this handle back.
    Deferred(u64),
    Ended,
    Refused(RouterError<Box<str>>, Box<str>),
}

/// A message, as far as its place behind open requests depends on it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// With its id.
    Request(Verb, u64),
    Other,
}

/// A request and its outcome.
#[derive(Debug)]
pub(crate) struct Decided {
    pub verb: Verb,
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
    pub fn admits(&self, slot: Slot, kind: Kind) -> bool {
        self.by_slot.get(&slot).is_none_or(|Pipeline { order, requests }| {
            let Kind::Request(verb, request) = kind else { return false };
            requests.values().next().is_some_and(|(other, _)| begins(*other) == begins(verb))
                && order.len() < REQUESTS_MAX
                && !requests.contains_key(&request)
        })
    }

    /// Takes a slot whose oldest request was answered.
    #[inline]
    pub fn take_advanced(&mut self) -> Option<Slot> {
        self.advanced.pop()
    }

    /// Adds a request that was admitted.
    pub fn push(&mut self, slot: Slot, verb: Verb, request: u64) {
        let pipeline = self.by_slot.entry(slot).or_default();
        if pipeline.requests.insert(request, (verb, None)).is_none() {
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
    pub fn keeps_refusal(
        &mut self,
        slot: Slot,
        (verb, request): (Verb, u64),
        error: RouterError<&str>,
        text: &str,
    ) -> bool {
        let Some(pipeline) = self.by_slot.get(&slot).filter(|_| begins(verb).is_some()) else { return false };
        if !pipeline.requests.contains_key(&request) {
            self.push(slot, verb, request);
        }
        let is_kept = self.keeps(slot, request, || Outcome::Refused(error.map(Box::from), text.into()));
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
        let (verb, outcome) = pipeline.requests.get_mut(&request)?;
        Some(Decided { verb: *verb, request, outcome: outcome.take()? })
    }

    /// Removes a pipeline. Returns the outcomes that it has kept.
    pub fn remove(&mut self, slot: Slot) -> impl Iterator<Item = Decided> + use<> {
        let requests = self.by_slot.remove(&slot).unwrap_or_default().requests.into_iter();
        requests.filter_map(|(request, (verb, outcome))| Some(Decided { verb, request, outcome: outcome? }))
    }
}

/// Whether a request begins or ends a subscription or registration; `None` for all others.
pub(crate) const fn begins(verb: Verb) -> Option<bool> {
    match verb {
        Verb::Subscribe | Verb::Register => Some(true),
        Verb::Unsubscribe | Verb::Unregister => Some(false),
        Verb::Publish | Verb::Call => None,
    }
}

/// Limit on the requests of one pipeline. Further ones wait unread.
const REQUESTS_MAX: usize = 8_192;
