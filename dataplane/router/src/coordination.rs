//! A shard's use of the names, locks, groups and stores of its control plane: which sessions have called, the
//! locks that they hold, and whether the control plane still answers.
//!
//! Invariants: the end of a session is sent behind its calls. Each uplink begins with the sessions that are
//! still alive, so no end is lost.

use crate::env::ShardEnv;
use crate::locks::{Lock, LockCall, Locks};
use crate::uplink::{Channel, OpenCall, Waiter};
use model::coordination::{BUSY, UNAVAILABLE};
use model::uplink::{Class, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct Coordination {
    /// Live sessions that have called.
    users: BTreeMap<u64, User>,
    pub locks: Locks,
    /// The time of the unanswered ping, or of the loss of the uplink.
    silent_since: Option<Instant>,
    is_stalled: bool,
    /// The time of the loss of the uplink, until a control plane has reached the Raft group again.
    unsynced_since: Option<Instant>,
    check_at: Option<Instant>,
}

#[derive(Debug)]
struct User {
    realm: String,
    calls: BTreeSet<u64>,
}

impl Coordination {
    /// The error for a new call, if it cannot be taken.
    pub fn refusal(&self, control: &Channel, session: u64) -> Option<(&'static str, &'static str)> {
        if control.link().is_none() || self.is_stalled {
            return Some((UNAVAILABLE, "this node's control plane is away; nothing was done"));
        }
        let own = self.users.get(&session).map_or(0, |user| user.calls.len());
        // The second half of the room is for sessions that have no call open.
        let has_room = control.has_room(Class::Coordination, if own == 0 { 1 } else { 2 });
        (!has_room || own >= CALLS_OF_SESSION_MAX).then_some((BUSY, "too many such calls are under way"))
    }

    /// Sends a call and returns the id of its request.
    pub fn call(
        &mut self,
        env: &mut ShardEnv,
        realm: &str,
        procedure: &str,
        [args, kwargs]: [String; 2],
        call: OpenCall,
    ) -> u64 {
        let (session, procedure) = (call.session, procedure.to_owned());
        let request = |id| Request::Call { id, realm: realm.to_owned(), session, procedure, args, kwargs };
        let id = env.control.request(env.now, Class::Coordination, Waiter::Coordination(call), request);
        if let Some(session) = session {
            let new = || User { realm: realm.to_owned(), calls: BTreeSet::new() };
            self.users.entry(session).or_insert_with(new).calls.insert(id);
        }
        id
    }

    /// Notes the end of a call, with its result or without one. `has_caller`: somebody gets the result.
    pub fn call_ended(&mut self, id: u64, call: OpenCall, result: Option<&str>, has_caller: bool) {
        if result.is_some() && matches!(call.lock, Some(LockCall::Acquire(_))) {
            self.synced();
        }
        if let Some(session) = call.session
            && let Some(user) = self.users.get_mut(&session)
        {
            user.calls.remove(&id);
            if let Some(lock) = call.lock {
                self.locks.call_ended(session, lock, result, has_caller);
            }
        }
    }

    /// The ids of a session's open calls.
    pub fn calls_of(&self, session: u64) -> impl Iterator<Item = u64> {
        self.users.get(&session).into_iter().flat_map(|user| &user.calls).copied()
    }

    pub fn knows(&self, session: u64) -> bool {
        self.users.contains_key(&session)
    }

    pub fn session_ended(&mut self, control: &mut Channel, session: u64) {
        let Some(User { realm, calls }) = self.users.remove(&session) else { return };
        calls.into_iter().for_each(|id| control.cancel(id));
        self.locks.forget(session);
        control.send(Request::Ended { realm, session });
    }

    pub fn linked(&mut self, control: &mut Channel) {
        self.heard();
        for (session, user) in &self.users {
            control.send(Request::Alive { realm: user.realm.clone(), session: *session });
        }
        control.send(Request::Begin);
    }

    pub fn link_lost(&mut self, now: Instant) {
        self.silent_since.get_or_insert(now);
        self.unsynced_since = self.unsynced_since.or(self.silent_since);
    }

    /// The control plane's coordination service has sent something.
    pub fn heard(&mut self) {
        (self.silent_since, self.is_stalled) = (None, false);
    }

    /// The control plane has reached the Raft group.
    pub fn synced(&mut self) {
        self.unsynced_since = None;
    }

    /// Watches the control plane for as long as calls are open or locks are held.
    pub fn watch(&mut self, now: Instant) {
        self.check_at.get_or_insert(now + CHECK_INTERVAL);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.check_at
    }

    /// Returns true if no control plane has watched over the locks for too long, or this shard stood still.
    pub fn check(&mut self, control: &mut Channel, now: Instant) -> bool {
        let stood_still = self.check_at.take().is_some_and(|due| now >= due + SILENCE_MAX);
        if control.pending(Class::Coordination).len() == 0 && self.locks.len() == 0 {
            return false;
        }
        self.watch(now);
        let is_cut_off = stood_still || self.unsynced_since.is_some_and(|since| now >= since + SILENCE_MAX);
        let Some(since) = self.silent_since else {
            self.silent_since = Some(now);
            control.request(now, Class::Internal, Waiter::Ping, |id| Request::Ping { id });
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
    pub fn release_abandoned(&mut self, env: &mut ShardEnv) {
        while let Some(lock) = self.locks.next_abandoned() {
            let Lock { session, .. } = lock;
            let Some(realm) = self.users.get(&session).map(|user| user.realm.clone()) else { continue };
            let arguments = [String::new(), lock.json(None)];
            let call = OpenCall {
                session: Some(session),
                lock: Some(LockCall::Abandon(lock)),
                ..OpenCall::default()
            };
            self.call(env, &realm, "lock.release", arguments, call);
        }
    }

    pub fn remains(&self) -> [(&'static str, usize); 2] {
        [("sessions that coordinate", self.users.len()), ("locks of sessions", self.locks.len())]
    }
}

const CALLS_OF_SESSION_MAX: usize = 4_096;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With [`CHECK_INTERVAL`], less than the 7 s after which the cluster releases the locks of a lost node.
const SILENCE_MAX: Duration = Duration::from_secs(5);
