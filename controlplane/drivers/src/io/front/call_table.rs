//! Gives each call an id, and finds the caller or session for each output.
//!
//! Invariants: the calls of an uplink wait until all shards have named their sessions. Every call of a shard
//! gets exactly one last answer, unless the uplink is lost.

use crate::io::news::News;
use crate::node::{DataPlane, UplinkId};
use base::ids::{ShardId, ShardSet};
use base::uri::wamp;
use coordination::{Call, Output, Refusal};
use model::security::order::Reply;
use model::uplink::{Answer, Class, ErrorMessage, MESSAGE_BYTES_MAX, Request, ToData};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// An input for the machine.
pub enum Step {
    Call(u64, Call),
    /// Cancels a call and answers it, behind any answer that it already has.
    Refuse(u64, Refusal),
    Ping(u64),
    Ended(String, u64),
    /// The sessions of a shard that hangs.
    Hung(BTreeSet<u64>),
    News(News),
    DataPlane(u64, Vec<(String, u64)>),
}

#[derive(Default)]
pub struct CallTable {
    link: Option<Link>,
    /// Sessions that no shard has named by this time count as ended.
    ends_at: Option<Instant>,
    /// Stalled shards, and when their sessions' locks and names are next released.
    stalls: BTreeMap<ShardId, Instant>,
    /// A stall has lasted that long.
    is_hung: bool,
    epoch: u64,
    operators: HashMap<u64, oneshot::Sender<Reply>>,
    steps: VecDeque<Step>,
    last_id: u64,
}

struct Link {
    uplink: UplinkId,
    shard_count: usize,
    /// Shards that have not named all their sessions yet.
    awaited: ShardSet,
    alive: Vec<(String, u64)>,
    /// Steps that wait for those shards.
    held: Vec<Step>,
    shards: HashMap<u64, ShardId>,
    callers: HashMap<u64, (ShardId, u64)>,
    ids: HashMap<(ShardId, u64), u64>,
}

impl CallTable {
    pub fn new(now: Instant) -> Self {
        Self { ends_at: Some(now + ABSENCE_MAX), ..Self::default() }
    }

    pub fn call(&mut self, call: Call, reply: oneshot::Sender<Reply>) -> u64 {
        self.last_id += 1;
        self.operators.insert(self.last_id, reply);
        self.steps.push_back(Step::Call(self.last_id, call));
        self.last_id
    }

    pub fn news(&mut self, news: News) {
        self.steps.push_back(Step::News(news));
    }

    pub fn abandon(&mut self, id: u64) {
        self.steps.extend(self.operators.remove(&id).map(|_| cancel(id)));
    }

    /// Sets the shards that do not report.
    pub fn stalled(&mut self, now: Instant, shards: ShardSet) {
        let due = |shard| (shard, self.stalls.get(&shard).copied().unwrap_or(now + STALL_MAX));
        self.stalls = shards.iter().map(due).collect();
        self.is_hung &= !shards.is_empty();
    }

    pub fn is_hung(&self) -> bool {
        self.is_hung
    }

    pub fn link(&mut self, now: Instant, data: Option<&DataPlane>) {
        self.steps.extend(self.link.take().into_iter().flat_map(|link| link.callers.into_keys()).map(cancel));
        self.ends_at = Some(now + ABSENCE_MAX);
        let Some(&DataPlane { uplink, epoch, shards, .. }) = data else { return };
        let (shard_count, (alive, held, shards, callers, ids)) = (shards.into(), Default::default());
        let awaited = ShardSet::first(shard_count);
        self.link = Some(Link { uplink, shard_count, awaited, alive, held, shards, callers, ids });
        self.epoch = epoch.0;
    }

    pub fn take(&mut self, shard: ShardId, requests: Vec<Request>) -> Result<(), String> {
        let Some(link) = &mut self.link else { return Ok(()) };
        if link.callers.len() > 2 * Class::Coordination.requests_max() * link.shard_count {
            return Err("too many open calls".to_owned());
        }
        let was_awaited = !link.awaited.is_empty();
        for request in requests {
            self.last_id += 1;
            link.take(shard, self.last_id, request);
        }
        if link.awaited.is_empty() {
            if was_awaited {
                self.ends_at = None;
                self.steps.push_back(Step::DataPlane(self.epoch, std::mem::take(&mut link.alive)));
            }
            self.steps.extend(link.held.drain(..));
        }
        Ok(())
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.stalls.values().copied().chain(self.ends_at).min()
    }

    pub fn backlog(&self) -> usize {
        self.steps.len()
    }

    pub fn take_steps(&mut self, now: Instant) -> Vec<Step> {
        if self.ends_at.take_if(|at| *at <= now).is_some() {
            let alive = self.link.as_ref().map(|link| link.alive.clone()).unwrap_or_default();
            self.steps.push_back(Step::DataPlane(self.epoch, alive));
        }
        // Repeated, because the Raft group may still grant what a session asked for before.
        for (shard, due) in self.stalls.iter_mut().filter(|(_, due)| **due <= now) {
            (*due, self.is_hung) = (now + STALL_MAX, true);
            let sessions = self.link.iter().flat_map(|link| &link.shards).filter(|(_, of)| *of == shard);
            self.steps.push_back(Step::Hung(sessions.map(|(session, _)| *session).collect()));
        }
        self.steps.drain(..self.steps.len().min(STEPS_MAX)).collect()
    }

    /// Answers operators, and returns the messages for the data plane.
    pub fn deliver(&mut self, outputs: impl Iterator<Item = Output>) -> Option<(UplinkId, Vec<ToData>)> {
        let mut by_shard = BTreeMap::<ShardId, Vec<Answer>>::new();
        for (shard, answer) in outputs.filter_map(|output| self.address(output)) {
            by_shard.entry(shard).or_default().push(answer);
        }
        let uplink = self.link.as_ref().filter(|_| !by_shard.is_empty())?.uplink;
        let messages = by_shard.into_iter().map(|(shard, answers)| ToData::Answers { shard, answers });
        Some((uplink, messages.collect()))
    }

    fn address(&mut self, output: Output) -> Option<(ShardId, Answer)> {
        match output {
            Output::Reply(id, reply) if self.operators.contains_key(&id) => {
                let reply = reply.map_or_else(Reply::from, |result| Reply::Done { result });
                let _ = self.operators.remove(&id)?.send(reply);
                None
            }
            Output::Reply(id, Ok(json)) | Output::Progress(id, json) if json.len() > MESSAGE_BYTES_MAX => {
                self.steps.push_back(cancel(id));
                let refusal =
                    Refusal::new(wamp::PAYLOAD_SIZE_EXCEEDED, "the answer is too long; ask for less");
                self.link.as_mut()?.end(id, Err(refusal))
            }
            Output::Reply(id, reply) => self.link.as_mut()?.end(id, reply),
            Output::Progress(id, json) => {
                let (shard, number) = *self.link.as_ref()?.callers.get(&id)?;
                Some((shard, Answer::Progress { id: number, json }))
            }
            Output::Event { session, topic, json, .. } => {
                let shard = *self.link.as_ref()?.shards.get(&session)?;
                Some((shard, Answer::Event { session, topic: topic.to_owned(), json }))
            }
            _ => None,
        }
    }
}

impl Link {
    /// `id`: an unused one, in case the request opens a call.
    fn take(&mut self, shard: ShardId, id: u64, request: Request) {
        if let Request::Call { id: number, .. } | Request::Ping { id: number } = request {
            self.callers.insert(id, (shard, number));
            self.ids.insert((shard, number), id);
        }
        match request {
            Request::Alive { realm, session } => {
                self.shards.insert(session, shard);
                self.alive.push((realm, session));
            }
            Request::Begin => self.awaited = self.awaited.without(shard),
            Request::Call { realm, session, procedure, args, kwargs, .. } => {
                self.shards.extend(session.map(|session| (session, shard)));
                let malformed = "the arguments must be a list and a dictionary that JSON can express";
                self.held.push(match parse(&args).zip(parse(&kwargs)) {
                    Some((args, kwargs)) => {
                        Step::Call(id, Call { realm, session, is_operator: false, procedure, args, kwargs })
                    }
                    None => Step::Refuse(id, Refusal::new(wamp::INVALID_ARGUMENT, malformed)),
                });
            }
            Request::Cancel { id: number } => {
                self.held.extend(self.ids.get(&(shard, number)).copied().map(cancel))
            }
            Request::Ping { .. } => self.held.push(Step::Ping(id)),
            Request::Ended { realm, session } => {
                self.shards.remove(&session);
                self.held.push(Step::Ended(realm, session));
            }
            Request::Order { .. } | Request::Store { .. } => unreachable!("the driver handles these"),
        }
    }

    fn end(&mut self, id: u64, reply: Result<String, Refusal>) -> Option<(ShardId, Answer)> {
        let (shard, id) = self.callers.remove(&id)?;
        self.ids.remove(&(shard, id));
        let answer = match reply {
            Ok(json) => Answer::Result { id, json },
            Err(Refusal { uri, text, details }) => {
                let message = ErrorMessage { text, details: details.map(|details| details.to_string()) };
                Answer::Error { id, uri, message }
            }
        };
        Some((shard, answer))
    }
}

fn cancel(id: u64) -> Step {
    Step::Refuse(id, Refusal::new(wamp::CANCELED, "the call was canceled"))
}

fn parse<T: DeserializeOwned + Default>(json: &str) -> Option<T> {
    if json.is_empty() { Some(T::default()) } else { serde_json::from_str(json).ok() }
}

/// Steps that the machine takes at once.
const STEPS_MAX: usize = 512;
/// Longer than a data plane without a control plane lets its sessions count on their locks.
const ABSENCE_MAX: Duration = Duration::from_secs(10);
/// Longer than a shard that stood still lets its sessions count on their locks.
const STALL_MAX: Duration = Duration::from_secs(6);
