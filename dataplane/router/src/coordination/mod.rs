//! A shard's channel to the names, locks, groups and stores of its control plane.
//!
//! ```text
//! calls, cancellations, ends of sessions ─▶ queue ─ FeedUp::Coordination ─▶ control plane
//! callers, subscribers ◀─ open calls ◀─ FeedDown::Coordination ◀────────────────┘
//! ```
//! Invariants: one queue keeps the end of a session behind its calls. Each uplink begins with the sessions
//! that are still alive, so no end is lost. A call counts against the bounds until the control plane has
//! ended it, even if its caller has given up.

pub mod locks;
pub mod subjects;

use crate::coordination::locks::{Lock, LockCall, Locks};
use crate::coordination::subjects::Subjects;
use crate::mesh::Caller;
use crate::uplink::FeedUp;
use base::ids::ShardId;
use model::coordination::{BATCH_BYTES, BUSY, CALLS_MAX, Request, UNAVAILABLE};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct Channel {
    /// The number of the uplink, while there is one that carries such calls.
    link: Option<u64>,
    queue: VecDeque<Request>,
    open: BTreeMap<u64, Open>,
    open_bytes: usize,
    last_number: u64,
    /// Live sessions that have called.
    users: BTreeMap<u64, User>,
    pub locks: Locks,
    /// The time of the unanswered ping, or of the loss of the uplink.
    silent_since: Option<Instant>,
    is_stalled: bool,
    /// The time of the loss of the uplink, until a control plane has reached the Raft group again.
    unsynced_since: Option<Instant>,
    /// The number of the latest ping.
    ping: u64,
    check_at: Option<Instant>,
}

#[derive(Debug)]
struct User {
    realm: String,
    calls: BTreeSet<u64>,
}

/// A call that the control plane has not ended.
#[derive(Debug, Default)]
pub struct Open {
    /// `None`: nobody waits for it.
    pub caller: Option<Caller>,
    pub session: Option<u64>,
    /// The subjects of a stream, whose permissions are checked for each result.
    pub stream: Option<Box<Subjects>>,
    pub lock: Option<LockCall>,
    pub bytes: usize,
}

impl Channel {
    /// The error for a new call, if it cannot be taken.
    pub fn refusal(&self, session: u64) -> Option<(&'static str, &'static str)> {
        if self.link.is_none() || self.is_stalled {
            let text = "this node's control plane is away or of an older release; nothing was done";
            return Some((UNAVAILABLE, text));
        }
        let own = self.users.get(&session).map_or(0, |user| user.calls.len());
        // The second half of the room is for sessions that have no call open.
        let share = if own == 0 { 1 } else { 2 };
        let is_full = self.open.len() >= CALLS_MAX / share || self.open_bytes >= OPEN_BYTES_MAX / share;
        (is_full || own >= CALLS_OF_SESSION_MAX).then_some((BUSY, "too many such calls are under way"))
    }

    /// Sends a call and returns its number.
    pub fn call(&mut self, realm: &str, procedure: &str, [args, kwargs]: [String; 2], open: Open) -> u64 {
        let (number, session) = (self.number(), open.session);
        if let Some(session) = session {
            let new = || User { realm: realm.to_owned(), calls: BTreeSet::new() };
            self.users.entry(session).or_insert_with(new).calls.insert(number);
        }
        let (realm, procedure) = (realm.to_owned(), procedure.to_owned());
        let call = Request::Call { number, realm, session, procedure, args, kwargs };
        self.open_bytes += call.bytes();
        self.open.insert(number, Open { bytes: call.bytes(), ..open });
        self.send(call);
        number
    }

    pub fn cancel(&mut self, number: u64) {
        if self.open.get_mut(&number).is_some_and(|open| open.caller.take().is_some()) {
            self.send(Request::Cancel { number });
        }
    }

    pub fn get(&self, number: u64) -> Option<&Open> {
        self.open.get(&number)
    }

    /// Ends a call with its result, or without one. Returns the caller if it still waits.
    pub fn end(&mut self, number: u64, result: Option<&str>) -> Option<Caller> {
        let is_acquire = |open: &Open| matches!(open.lock, Some(LockCall::Acquire(_)));
        if self.unsynced_since.is_some()
            && result.is_some()
            && (number == self.ping || self.get(number).is_some_and(is_acquire))
        {
            self.unsynced_since = None;
        }
        let Open { caller, session, lock, bytes, .. } = self.open.remove(&number)?;
        self.open_bytes -= bytes;
        if let Some(session) = session
            && let Some(user) = self.users.get_mut(&session)
        {
            user.calls.remove(&number);
            if let Some(call) = lock {
                self.locks.call_ended(session, call, result, caller.is_some());
            }
        }
        caller
    }

    /// The callers of a session's streams.
    pub fn streams_of(&self, session: u64) -> Vec<Caller> {
        let calls = self.users.get(&session).into_iter().flat_map(|user| &user.calls);
        calls.filter_map(|number| self.get(*number).filter(|open| open.stream.is_some())?.caller).collect()
    }

    /// All callers that wait, and whether for a stream.
    pub fn callers(&self) -> Vec<(Caller, bool)> {
        self.open.values().filter_map(|open| Some((open.caller?, open.stream.is_some()))).collect()
    }

    pub fn knows(&self, session: u64) -> bool {
        self.users.contains_key(&session)
    }

    pub fn session_ended(&mut self, session: u64) {
        let Some(User { realm, calls }) = self.users.remove(&session) else { return };
        calls.into_iter().for_each(|number| self.send(Request::Cancel { number }));
        self.locks.forget(session);
        self.send(Request::Ended { realm, session });
    }

    pub fn linked(&mut self, link: u64) {
        self.link = Some(link);
        self.heard();
        for (session, user) in &self.users {
            self.queue.push_back(Request::Alive { realm: user.realm.clone(), session: *session });
        }
        self.send(Request::Begin);
    }

    pub fn unlinked(&mut self, now: Instant) {
        self.link = None;
        self.queue.clear();
        self.silent_since.get_or_insert(now);
        self.unsynced_since = self.unsynced_since.or(self.silent_since);
        while let Some((number, _)) = self.open.first_key_value() {
            self.end(*number, None);
        }
    }

    pub fn heard(&mut self) {
        (self.silent_since, self.is_stalled) = (None, false);
    }

    /// Watches the control plane for as long as calls are open or locks are held.
    pub fn watch(&mut self, now: Instant) {
        self.check_at.get_or_insert(now + CHECK_INTERVAL);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.check_at
    }

    /// Returns true if no control plane has watched over the locks for too long, or this shard stood still.
    pub fn check(&mut self, now: Instant) -> bool {
        let stood_still = self.check_at.take().is_some_and(|due| now >= due + SILENCE_MAX);
        if self.open.is_empty() && self.locks.len() == 0 {
            return false;
        }
        self.watch(now);
        let is_cut_off = stood_still || self.unsynced_since.is_some_and(|since| now >= since + SILENCE_MAX);
        let Some(since) = self.silent_since else {
            self.silent_since = Some(now);
            self.ping = self.number();
            self.send(Request::Ping { number: self.ping });
            self.locks.retry();
            return is_cut_off;
        };
        self.is_stalled = now >= since + SILENCE_MAX;
        self.is_stalled || is_cut_off
    }

    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Releases the locks that their sessions do not count on.
    pub fn release_abandoned(&mut self) {
        while let Some(lock) = self.locks.next_abandoned() {
            let Lock { session, .. } = lock;
            let Some(realm) = self.users.get(&session).map(|user| user.realm.clone()) else { continue };
            let arguments = [String::new(), lock.json(None)];
            let open =
                Open { session: Some(session), lock: Some(LockCall::Abandon(lock)), ..Open::default() };
            self.call(&realm, "lock.release", arguments, open);
        }
    }

    #[inline]
    pub fn take_batch(&mut self, shard: ShardId) -> Option<FeedUp> {
        if self.queue.is_empty() {
            return None;
        }
        let (mut requests, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(request) = self.queue.pop_front()
        {
            bytes += request.bytes();
            requests.push(request);
        }
        Some(FeedUp::Coordination { shard, link: self.link?, requests })
    }

    pub fn remains(&self) -> [(&'static str, usize); 2] {
        [("sessions that coordinate", self.users.len()), ("locks of sessions", self.locks.len())]
    }

    fn send(&mut self, request: Request) {
        if self.link.is_some() {
            self.queue.push_back(request);
        }
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

const CALLS_OF_SESSION_MAX: usize = 4_096;
const OPEN_BYTES_MAX: usize = 32 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With [`CHECK_INTERVAL`], less than the 7 s after which the cluster releases the locks of a lost node.
const SILENCE_MAX: Duration = Duration::from_secs(5);
