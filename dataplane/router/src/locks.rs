//! The locks that a shard's sessions believe they hold.
//!
//! The control plane decides about locks, but it cannot warn holders of its own absence, nor know that a
//! grant crossed a cancellation. In both cases the shard *abandons* the lock: it releases it when it can.

use codec::wamp::{OwnedValue, Serializer};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Locks {
    /// Tokens by session and name.
    held: BTreeMap<(u64, String), u64>,
    abandoned: Vec<Lock>,
    /// Abandoned locks whose release has failed.
    failed: Vec<Lock>,
}

#[derive(Clone, Debug)]
pub struct Lock {
    pub session: u64,
    name: String,
    token: u64,
}

#[derive(Debug)]
pub enum LockCall {
    Acquire(String),
    Release(String),
    Abandon(Lock),
}

impl LockCall {
    pub fn of(procedure: &str, name: Option<&OwnedValue>) -> Option<Self> {
        let name = name?.as_str()?;
        match procedure {
            "lock.acquire" => Some(Self::Acquire(name.to_owned())),
            "lock.release" => Some(Self::Release(name.to_owned())),
            _ => None,
        }
    }
}

impl Lock {
    pub fn json(&self, reason: Option<&str>) -> String {
        let known = [("name", OwnedValue::from(&*self.name)), ("token", self.token.into())];
        let all = OwnedValue::dict(known.into_iter().chain(reason.map(|reason| ("reason", reason.into()))));
        String::from_utf8_lossy(&all.to_bytes(Serializer::Json)).into_owned()
    }
}

impl Locks {
    /// `is_sent`: the session gets the result.
    pub(super) fn call_ended(&mut self, session: u64, call: LockCall, result: Option<&str>, is_sent: bool) {
        match (call, result.map(parse)) {
            (LockCall::Acquire(name), Some(result)) => match token(&result) {
                Some(token) if is_sent => _ = self.held.insert((session, name), token),
                Some(token) => self.abandoned.push(Lock { session, name, token }),
                None => {}
            },
            (LockCall::Release(name), Some(result)) if result.get("released") == Some(&true.into()) => {
                self.held.remove(&(session, name));
            }
            (LockCall::Abandon(lock), None) => self.failed.push(lock),
            _ => {}
        }
    }

    pub fn token_of(&self, session: u64, name: &str) -> Option<u64> {
        self.held.get(&(session, name.to_owned())).copied()
    }

    /// Takes the event that tells a session of a lost lock.
    pub fn lost(&mut self, session: u64, event: &str) {
        let event = parse(event);
        let key = (session, event.get("name").and_then(OwnedValue::as_str).unwrap_or_default().to_owned());
        if self.held.get(&key).copied() == token(&event) {
            self.held.remove(&key);
        }
    }

    /// Returns the locks whose sessions must be told.
    pub fn abandon_all(&mut self) -> Vec<Lock> {
        let held = std::mem::take(&mut self.held).into_iter();
        let lost: Vec<_> = held.map(|((session, name), token)| Lock { session, name, token }).collect();
        self.abandoned.extend_from_slice(&lost);
        lost
    }

    pub(super) fn next_abandoned(&mut self) -> Option<Lock> {
        self.abandoned.pop()
    }

    pub(super) fn retry(&mut self) {
        self.abandoned.append(&mut self.failed);
    }

    pub(super) fn forget(&mut self, session: u64) {
        let own = (session, String::new())..(session + 1, String::new());
        while let Some(key) = self.held.range(own.clone()).next().map(|(key, _)| key.clone()) {
            self.held.remove(&key);
        }
        self.abandoned.retain(|lock| lock.session != session);
        self.failed.retain(|lock| lock.session != session);
    }

    pub(super) fn len(&self) -> usize {
        self.held.len() + self.abandoned.len() + self.failed.len()
    }
}

fn parse(json: &str) -> OwnedValue {
    OwnedValue::decode(Serializer::Json, json.as_bytes()).unwrap_or(OwnedValue::Null)
}

fn token(object: &OwnedValue) -> Option<u64> {
    object.get("token")?.as_u64()
}
