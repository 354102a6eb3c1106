//! This node's copy of the state, from the core's log or from a mirror, and the requests that wait for it.
//!
//! Invariant: an answer of the core is handed on only when the copy has reached the answer's index.

use crate::arguments::Freshness;
use crate::context::{Asker, Effects, Kind, Request, Surroundings};
use crate::ledger::Notice;
use crate::mirror::Mirror;
use crate::state::{Answer, State};
use crate::values::{BUSY, Outcome, Output, Refusal, UNAVAILABLE, decode};
use base::deadlines::Deadlines;
use consensus::{Consensus, Failure, Operation, Read};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Replica {
    pub raft_group: Option<Consensus<State>>,
    pub mirror: Mirror,
    is_mirrored: bool,
    leaderless_since: Option<Instant>,
    last_id: u64,
    /// Requests that the core has yet to answer.
    asked: BTreeMap<u64, Pending>,
    /// Answers, by the index they wait for and their id.
    parked: BTreeMap<(u64, u64), (Pending, Outcome, Instant)>,
    parked_until: Deadlines<(u64, u64)>,
    done: Vec<(Asker, Outcome)>,
    /// The index of the copy at the last turn.
    index: u64,
    /// When to repeat the barrier that proves a new copy current.
    sync_at: Option<Instant>,
}

struct Pending {
    asker: Asker,
    /// `None` for a change.
    read: Option<Freshness>,
    /// The index of the copy when the request was made.
    index: u64,
}

/// The news of one turn, to be told in this order.
pub struct Turn {
    pub notices: Vec<Notice>,
    pub done: Vec<(Asker, Outcome)>,
}

impl Replica {
    pub fn new(raft_group: Option<Consensus<State>>) -> Self {
        Self { raft_group, ..Self::default() }
    }

    /// The later of the two copies. A member uses its mirror while its log catches up or its disk fails.
    pub fn state(&self) -> &State {
        let logged = self.raft_group.as_ref().map(Consensus::machine);
        logged.filter(|state| state.index() >= self.mirror.state.index()).unwrap_or(&self.mirror.state)
    }

    /// Keeps room in the core for leases and clean-up, so that a flood of calls costs nobody a lock.
    pub fn admit(&self, effects: &Effects) -> Result<(), Refusal> {
        if self.asked.len() + effects.requests.len() >= CALLERS_REQUESTS_MAX {
            return Err(Refusal::new(BUSY, "too many calls wait for the consensus core"));
        }
        Ok(())
    }

    pub fn operate(&mut self, now: Instant, call: u64, operation: Operation) {
        let Some(raft_group) = &mut self.raft_group else { return };
        self.last_id += 1;
        self.asked.insert(self.last_id, Pending { asker: (Kind::Core, call), read: None, index: 0 });
        raft_group.operate(now, self.last_id, operation);
    }

    /// Gives the services' requests to the core and lets it work.
    pub fn turn(&mut self, now: Instant, around: &mut Surroundings, effects: &mut Effects) -> Turn {
        for (asker, request) in effects.requests.drain(..) {
            self.request(now, around, asker, request);
        }
        while let Some(output) = self.raft_group.as_mut().and_then(Consensus::poll) {
            match output {
                consensus::Output::Send { to, mut frame } => {
                    frame.insert(0, Kind::Core as u8);
                    effects.outputs.push_back(Output::Send { to, frame });
                }
                consensus::Output::Write(write) => effects.outputs.push_back(Output::Write(write)),
                consensus::Output::Done(id, answer) => self.answered(now, id, answer),
                consensus::Output::Leader { .. } => self.sync_at = None,
            }
        }
        let mut notices = self.take_notices();
        // The copy starts anew when the node leaves the core.
        around.is_synced &= self.state().index() >= self.index;
        self.index = self.state().index();
        let is_current = self.unpark(now);
        if !around.is_synced {
            notices = if is_current { vec![Notice::Reset] } else { Vec::new() };
            around.is_synced = is_current;
        }
        self.follow(now, around, effects);
        Turn { notices, done: std::mem::take(&mut self.done) }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let raft_group = self.raft_group.as_ref().and_then(Consensus::deadline);
        let parked = self.parked_until.earliest();
        [raft_group, parked, self.sync_at, self.mirror.deadline(parked.is_some())].into_iter().flatten().min()
    }

    fn request(&mut self, now: Instant, around: &Surroundings, asker: Asker, request: Request) {
        let Some(raft_group) = self.raft_group.as_mut().filter(|_| around.has_consensus) else {
            return self.done.push((asker, around.require_consensus().map(|()| Value::Null)));
        };
        self.last_id += 1;
        let (id, mut pending) = (self.last_id, Pending { asker, read: None, index: self.index });
        let is_local = matches!(request, Request::Read(freshness) if freshness.is_local);
        let patience = raft_group.settings().election_timeout * ELECTIONS_AWAITED;
        if !is_local && self.leaderless_since.is_some_and(|since| since + patience <= now) {
            return self.done.push((asker, Err(Failure::NotDone.into())));
        }
        match request {
            Request::Propose(command) => raft_group.propose(now, id, command),
            Request::Read(mut freshness) => {
                // A node that has no copy yet must not report every key as absent.
                freshness.is_local &= around.is_synced || self.index > 0;
                pending.read = Some(freshness);
                if freshness.is_local {
                    return self.park(now, id, pending, (0, Ok(Value::Null)));
                }
                raft_group.read(now, id, Vec::new(), Read::Linearizable);
            }
        }
        self.asked.insert(id, pending);
    }

    fn answered(&mut self, now: Instant, id: u64, answer: Result<Vec<u8>, Failure>) {
        let Some(pending) = self.asked.remove(&id) else { return };
        if pending.asker.0 == Kind::Core {
            return self.done.push((pending.asker, answer.map(|_| Value::Null).map_err(Refusal::from)));
        }
        match answer.and_then(|bytes| decode::<Answer>(&bytes).ok_or(Failure::Unknown)) {
            Ok(answer) => {
                // Only a core that was formed anew can be behind a mirror.
                if answer.0 < pending.index {
                    self.mirror = Mirror::default();
                }
                self.park(now, id, pending, answer);
            }
            Err(Failure::Unknown) if pending.read.is_some() => {
                self.done.push((pending.asker, Err(Failure::NotDone.into())));
            }
            Err(failure) => self.done.push((pending.asker, Err(failure.into()))),
        }
    }

    fn park(&mut self, now: Instant, id: u64, pending: Pending, (index, outcome): Answer) {
        let key = (index.max(pending.read.map_or(0, |read| read.revision_min)), id);
        let until = if self.parked.len() < PARKED_MAX { now + CATCH_UP_TIMEOUT } else { now };
        self.parked.insert(key, (pending, outcome, until));
        self.parked_until.insert(until, key);
    }

    /// Returns whether the copy has reached an answer of the core.
    fn unpark(&mut self, now: Instant) -> bool {
        let mut is_current = false;
        while let Some(entry) = self.parked.first_entry().filter(|entry| entry.key().0 <= self.index) {
            let (key, (pending, outcome, until)) = entry.remove_entry();
            self.parked_until.remove(until, key);
            is_current |= !pending.read.is_some_and(|read| read.is_local);
            self.done.push((pending.asker, outcome));
        }
        while let Some((key, ())) = self.parked_until.pop_due(now) {
            let (pending, ..) = self.parked.remove(&key).expect("each deadline has its answer");
            let refusal = match pending.read {
                Some(_) => Refusal::new(UNAVAILABLE, format!("this node has not reached revision {}", key.0)),
                None => Failure::Unknown.into(),
            };
            self.done.push((pending.asker, Err(refusal)));
        }
        is_current
    }

    fn take_notices(&mut self) -> Vec<Notice> {
        let Some(raft_group) = &mut self.raft_group else { return Vec::new() };
        let logged = raft_group.machine_mut().ledger.take_notices();
        let mirrored = self.mirror.state.ledger.take_notices();
        let is_mirrored = self.mirror.state.index() > raft_group.machine().index();
        if !is_mirrored && raft_group.contact().is_none() {
            self.mirror = Mirror::default();
        }
        match (std::mem::replace(&mut self.is_mirrored, is_mirrored), is_mirrored) {
            (false, false) => logged,
            (true, true) => mirrored,
            (false, true) if self.index == 0 => mirrored,
            _ => vec![Notice::Reset],
        }
    }

    fn follow(&mut self, now: Instant, around: &mut Surroundings, effects: &mut Effects) {
        let Some(raft_group) = &self.raft_group else { return };
        around.is_formed = around.is_formed || raft_group.status(now).raft_group.is_some();
        around.has_consensus = around.is_formed || raft_group.settings().bootstrap_expect > 0;
        around.has_leader = raft_group.leader().is_some();
        self.leaderless_since = (!around.has_leader).then(|| self.leaderless_since.unwrap_or(now));
        around.leading = raft_group.is_leader().then(|| raft_group.term());
        let source = raft_group.contact().filter(|node| around.links.contains(node));
        effects.outputs.extend(self.mirror.ask(now, source, !self.parked.is_empty()));
        self.sync_at.take_if(|at| *at <= now || around.is_synced);
        if !around.is_synced && self.sync_at.is_none() && around.has_leader {
            self.sync_at = Some(now + SYNC_INTERVAL);
            effects.requests.push(((Kind::Mirror, 0), Request::Read(Freshness::default())));
        }
    }
}

/// Without a leader for this many election time-outs, requests are refused at once.
const ELECTIONS_AWAITED: u32 = 3;
const CALLERS_REQUESTS_MAX: usize = consensus::REQUESTS_MAX / 4 * 3;
const PARKED_MAX: usize = 65_536;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
const SYNC_INTERVAL: Duration = Duration::from_millis(250);
