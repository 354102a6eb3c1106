//! One session that makes random calls, one at a time, and records the meaning of each answer.
//!
//! It holds at most one lock or name. Once it is unsure whether it does, it is finished and its session ends.

use super::linear::{Cell, Operation, Step};
use super::{History, Object};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

pub struct Actor {
    pub session: u64,
    pub is_finished: bool,
    random: fastrand::Rng,
    claim: Option<Claim>,
    pending: Option<(Object, Act, Duration)>,
    last_read: BTreeMap<Object, Cell>,
}

/// A procedure below `signalbox.` and its keywords.
pub type Request = (&'static str, Value);

/// A result, or an error's URI and details.
pub type Answer = Result<Value, (String, Value)>;

/// A lock or name that the session holds or has asked for.
#[derive(Clone, Copy)]
struct Claim {
    object: Object,
    token: u64,
    asked_at: Duration,
    /// The cluster may take it away from this time on.
    safe_until: Duration,
}

#[derive(Clone, Copy, Debug)]
pub enum Act {
    Read,
    Put(u64),
    PutIf(Cell, u64),
    Delete,
    Acquire { wait_ms: u64, ttl_ms: Option<u64> },
    CheckToken,
    GuardedPut,
    Release,
}

impl Actor {
    pub fn new(session: u64, seed: u64) -> Self {
        let random = fastrand::Rng::with_seed(seed);
        Self { session, is_finished: false, random, claim: None, pending: None, last_read: BTreeMap::new() }
    }

    pub fn choose(&mut self, history: &mut History) -> (Object, Act) {
        let Self { random, .. } = self;
        if let Some(Claim { object, .. }) = self.claim {
            return match (object, random.u8(..6)) {
                (Object::Lock(_), 0..3) => (object, Act::GuardedPut),
                (Object::Lock(_), 3) => (object, Act::CheckToken),
                (Object::Name(_), 0..3) => (object, Act::Read),
                _ => (object, Act::Release),
            };
        }
        let (number, value) = (random.u64(..OBJECTS_PER_KIND), history.fresh_value());
        let key = Object::Key(number);
        match random.u8(..20) {
            0..4 => (key, Act::Read),
            4 => (key, Act::Put(value)),
            5..7 => (key, Act::PutIf(self.last_read.get(&key).copied().flatten(), value)),
            7 => (key, Act::Delete),
            8 => (Object::Pair, Act::Read),
            9 => (Object::Pair, Act::Put(value)),
            10 => (Object::Receipt(value), Act::PutIf(None, value)),
            11 => (Object::Lock(number), Act::Read),
            12..16 => {
                let wait_ms = if random.bool() { 0 } else { random.u64(1..1_500) };
                let ttl_ms = (random.u8(..4) == 0).then(|| random.u64(1_000..3_000));
                (Object::Lock(number), Act::Acquire { wait_ms, ttl_ms })
            }
            16..18 => (Object::Name(number), Act::Read),
            _ => (Object::Name(number), Act::Acquire { wait_ms: 0, ttl_ms: None }),
        }
    }

    pub fn begin(&mut self, now: Duration, object: Object, act: Act) -> Request {
        if let Act::Acquire { ttl_ms, .. } = act {
            let safe_until = ttl_ms.map_or(Duration::MAX, |ttl_ms| now + Duration::from_millis(ttl_ms));
            self.claim = Some(Claim { object, token: 0, asked_at: now, safe_until });
        }
        self.pending = Some((object, act, now));
        self.request(object, act)
    }

    /// Records the answer to the pending call, and returns the step that it proves.
    pub fn answer(&mut self, now: Duration, answer: &Answer, history: &mut History) -> Option<Step> {
        let (object, act, start) = self.pending.expect("an answer follows a call");
        let (outcome, body) = match answer {
            Ok(result) => ("ok", result),
            Err((uri, details)) => (uri.trim_start_matches("signalbox.error."), details),
        };
        history.count(format!("{} {outcome}", self.request(object, act).0));
        if outcome == "outcome_unknown" {
            self.is_finished = self.abandon(history) && self.claim.is_some();
            return None;
        }
        self.pending = None;
        let step = self.meaning(object, act, outcome, body);
        match step {
            Some(step) => history.record(object, step, start, Some(now)),
            None if NOT_DONE.contains(&outcome) => {}
            None => history.wrong_answers.push(format!("{act:?} of {object:?} at {now:?} got {answer:?}")),
        }
        match (act, step, &mut self.claim) {
            (Act::Read, Some(Step::Is(cell)), _) => _ = self.last_read.insert(object, cell),
            (Act::Acquire { .. }, Some(step @ Step::Swap(..)), Some(claim)) => {
                claim.token = body["token"].as_u64().expect("a grant has a token");
                history.grant(object, claim.token, Operation { step, start, end: Some(now) });
            }
            // A failed bid for a lock may still be granted for a moment, until its node has withdrawn it.
            (Act::Acquire { wait_ms, .. }, _, Some(Claim { object: Object::Lock(_), .. }))
                if wait_ms > 0 || step.is_none() =>
            {
                history.record(object, Step::Swap(None, Some(self.session)), start, None);
                self.may_lose(start);
                self.is_finished = true;
            }
            (Act::Acquire { .. }, ..) | (Act::Release, Some(Step::Swap(..)), _) => self.claim = None,
            (Act::GuardedPut, Some(Step::Is(_)), Some(claim)) => {
                let revision = body["revision"].as_u64().expect("a write has a revision");
                history.guarded.entry(object).or_default().insert(revision, claim.token);
            }
            (_, Some(Step::IsNot(_)), Some(claim)) => {
                if claim.safe_until > now {
                    history.wrong_answers.push(format!(
                        "{object:?}: session {} was not told of its loss by {now:?}",
                        self.session
                    ));
                }
                self.is_finished = true;
            }
            _ => {}
        }
        step
    }

    /// Allows the cluster to take the current claim away. The actor goes on using its token all the same.
    pub fn may_lose(&mut self, now: Duration) {
        if let Some(claim) = &mut self.claim {
            claim.safe_until = claim.safe_until.min(now);
        }
    }

    pub fn end(mut self, now: Duration, history: &mut History) {
        self.abandon(history);
        if let Some(Claim { object, asked_at, safe_until, .. }) = self.claim {
            // Only locks have a lease. The owner of a name may hear of its loss afterwards.
            let from = if matches!(object, Object::Lock(_)) { safe_until.min(now) } else { asked_at };
            history.record(object, Step::Swap(Some(self.session), None), from, None);
        }
    }

    /// Records that the pending call has an unknown outcome. True if it may change its object.
    fn abandon(&mut self, history: &mut History) -> bool {
        let Some((object, act, start)) = self.pending.take() else { return false };
        if let Act::Acquire { .. } = act {
            self.may_lose(start);
        }
        self.effect(act).inspect(|step| history.record(object, *step, start, None)).is_some()
    }

    fn effect(&self, act: Act) -> Option<Step> {
        match act {
            Act::Put(value) => Some(Step::Set(Some(value))),
            Act::PutIf(expected, value) => Some(Step::Swap(expected, Some(value))),
            Act::Delete => Some(Step::Set(None)),
            Act::Acquire { .. } => Some(Step::Swap(None, Some(self.session))),
            Act::Release => Some(Step::Swap(Some(self.session), None)),
            Act::Read | Act::CheckToken | Act::GuardedPut => None,
        }
    }

    fn meaning(&self, object: Object, act: Act, outcome: &str, body: &Value) -> Option<Step> {
        let (own, owner) = (Some(self.session), body["owner"]["session"].as_u64());
        Some(match (object, act, outcome) {
            (Object::Pair, Act::Read, "ok") => {
                let [left, right] = [0, 1].map(|index| body["items"][index]["value"].as_u64());
                (left == right).then_some(Step::Is(left))?
            }
            (Object::Lock(_), Act::Read, "ok") => Step::Is(owner),
            (Object::Name(_), Act::Read, "ok" | "not_found") => Step::Is(body["session"].as_u64()),
            (_, Act::Read, "ok") => Step::Is(body["value"].as_u64()),
            (_, Act::PutIf(expected, _), "conflict") => Step::IsNot(expected),
            (_, Act::Delete, "ok") if body["deleted"] == false => Step::Is(None),
            (_, Act::Acquire { .. }, "ok") if body["acquired"] == false => Step::Is(owner),
            (_, Act::Acquire { .. }, "name_taken") => Step::Is(Some(owner?)),
            (_, Act::Release, "ok") if body["released"] == false => Step::IsNot(own),
            (_, Act::CheckToken, "ok") if body["valid"] == false => Step::IsNot(own),
            (_, Act::GuardedPut, "stale_token") => Step::IsNot(own),
            (_, Act::CheckToken | Act::GuardedPut, "ok") => Step::Is(own),
            (_, _, "ok") => self.effect(act)?,
            _ => return None,
        })
    }

    fn request(&self, object: Object, act: Act) -> Request {
        let (name, token) = (object.name(), self.claim.map(|claim| claim.token));
        let scope = |number: u64| if number.is_multiple_of(2) { "consistent" } else { "strong" };
        let pair = || ["left", "right"].map(|side| format!("{name}.{side}"));
        match (object, act) {
            (Object::Name(_), Act::Read) => {
                ("name.lookup", json!({"name": name, "consistency": "linearizable"}))
            }
            (Object::Name(n), Act::Release) => ("name.unregister", json!({"name": name, "scope": scope(n)})),
            (Object::Name(n), _) => ("name.register", json!({"name": name, "scope": scope(n)})),
            (Object::Lock(_), Act::Read) => ("lock.get", json!({"name": name})),
            (Object::Pair, Act::Read) => ("kv.get_many", json!({"keys": pair()})),
            (Object::Pair, Act::Put(value)) => {
                let steps = pair().map(|key| json!({"op": "put", "key": key, "value": value}));
                ("kv.transact", json!({"steps": steps}))
            }
            (_, Act::Read) => ("kv.get", json!({"key": name})),
            (_, Act::Put(value)) => ("kv.put", json!({"key": name, "value": value})),
            (_, Act::PutIf(None, value)) => ("kv.put", json!({"key": name, "value": value, "if_version": 0})),
            (_, Act::PutIf(old, value)) => ("kv.put", json!({"key": name, "value": value, "if_value": old})),
            (_, Act::Delete) => ("kv.delete", json!({"key": name})),
            (_, Act::Acquire { wait_ms, ttl_ms }) => {
                ("lock.acquire", json!({"name": name, "wait_ms": wait_ms, "ttl_ms": ttl_ms}))
            }
            (_, Act::CheckToken) => ("lock.check", json!({"name": name, "token": token})),
            (_, Act::GuardedPut) => {
                ("kv.put", json!({"key": name, "value": token, "lock": {"name": name, "token": token}}))
            }
            (_, Act::Release) => ("lock.release", json!({"name": name})),
        }
    }
}

const OBJECTS_PER_KIND: u64 = 2;

/// Errors that promise that the call had no effect.
const NOT_DONE: &[&str] = &["unavailable", "not_ready", "name_pending", "name_timeout"];
