//! Turns the calls of `signalbox.kv.*` for the store `raft` into transactions, queries and watches.

use crate::kv::table::{Action, Entry, KeyTable, REALM_BYTES_MAX, Step, Transaction};
use crate::kv::watches::Watch;
use crate::values::{Call, LockId, Outcome, Refusal, Space};
use procedures::table::{CoordinationProcedure as P, KeySpace, KvWatch};
use procedures::types::{Items, KeyValue, KeyValues, StoreInfo};
use procedures::{Field, Key, KeyPage, Kind, RESULT_BYTES_MAX, Returns};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Bound;

pub enum Procedure {
    Write(Transaction),
    Read(Space, Query),
    Watch { watch: Watch, after: Option<u64> },
}

pub enum Query {
    Get(String, Returns<KeyValue>),
    GetMany(Vec<String>, Returns<KeyValues>),
    List(KeyPage, Returns<Items<KeyValue>>),
    Info(Returns<StoreInfo>),
}

impl Procedure {
    pub fn parse(call: &Call) -> Result<Self, Refusal> {
        if KeySpace::parse(&[], &call.kwargs)?.store.is_some_and(|store| store != "raft") {
            return Err(Refusal::invalid("store must be raft or crdt"));
        }
        let space = Space { realm: call.realm.clone(), namespace: call.namespace()? };
        call.refuse(&["durable"], "in the raft store")?;
        let steps = match call.read()? {
            P::KvGet(it, to) => return Ok(Self::Read(space, Query::Get(it.key, to))),
            P::KvGetMany(it, to) => return Ok(Self::Read(space, Query::GetMany(keys(it.keys)?, to))),
            P::KvList(it, to) => return Ok(Self::Read(space, Query::List(it.page, to))),
            P::KvInfo(_, to) => return Ok(Self::Read(space, Query::Info(to))),
            P::KvWatch(it, _) => {
                call.refuse(&["consistency"], "in the raft store")?;
                let (after, (key, is_prefix)) = (it.after_revision, watched(it)?);
                return Ok(Self::Watch { watch: Watch { space, key, is_prefix }, after });
            }
            P::KvTransact(it, _) => steps(it.steps)?,
            write => vec![step(call, write)?],
        };
        Ok(Self::Write(Transaction { space, guard: guard(call)?, steps }))
    }
}

impl Query {
    pub fn answer(self, table: &KeyTable, space: &Space, revision: u64) -> Outcome {
        let (entries, revision) = (table.keys(space), Some(revision));
        Ok(match self {
            Self::Get(key, to) => to.encode(KeyValue { revision, ..describe(&key, entries.get(&key)) }),
            Self::GetMany(keys, to) => {
                fits(keys.iter().filter_map(|key| entries.get(key)).map(|entry| entry.value.len()).sum())?;
                let items = keys.iter().map(|key| describe(key, entries.get(key))).collect();
                to.encode(KeyValues { items, revision })
            }
            Self::List(page, to) => {
                let entries = entries.range((page.start(), Bound::Unbounded));
                let items = page.fill(entries.map(|(key, entry)| (key.as_str(), describe(key, Some(entry)))));
                to.encode(Items { revision, ..items })
            }
            Self::Info(to) => {
                let (keys, bytes) = (entries.len(), table.bytes_of(&space.realm));
                to.encode(StoreInfo { store: "raft", keys, bytes, bytes_max: REALM_BYTES_MAX, revision })
            }
        })
    }
}

fn describe(key: &str, entry: Option<&Entry>) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        found: entry.is_some(),
        value: entry.and_then(|entry| entry.value.parse().ok()).unwrap_or_default(),
        version: entry.map_or(0, |entry| entry.version),
        ttl_ms: entry.and_then(|entry| entry.ttl_ms),
        revision: None,
    }
}

/// The key or prefix of a watch, and whether it is a prefix.
pub fn watched(watch: KvWatch) -> Result<(String, bool), Refusal> {
    match (watch.key, watch.prefix.unwrap_or_default()) {
        (None, prefix) => Ok((prefix, true)),
        (Some(key), prefix) if prefix.is_empty() => Ok((key, false)),
        _ => Err(Refusal::invalid("key and prefix exclude each other")),
    }
}

pub fn keys(keys: Option<Value>) -> Result<Vec<String>, Refusal> {
    list(keys, "keys")?.iter().map(|key| Ok(Key::read(Some(key), "key")?)).collect()
}

/// A step has the arguments of the procedure that its `op` names; `check` has those of `delete`.
fn steps(steps: Option<Value>) -> Result<Vec<Step>, Refusal> {
    let items = list(steps, "steps")?;
    fits(items.iter().map(|item| item.to_string().len()).sum())?;
    let mut changed = BTreeSet::new();
    let parse = |item: Value| {
        let Value::Object(mut kwargs) = item else {
            return Err(Refusal::invalid("a step must be an object"));
        };
        let op = Key::read(kwargs.remove("op").as_ref(), "op")?;
        let procedure = match op.as_str() {
            "put" | "delete" | "refresh" => format!("kv.{op}"),
            "check" => "kv.delete".to_owned(),
            _ => return Err(Refusal::invalid("op must be put, delete, refresh or check")),
        };
        let call = Call { procedure, kwargs, ..Call::default() };
        call.refuse(&["store", "namespace", "lock", "durable"], "in a step")?;
        let mut step = step(&call, call.read()?)?;
        if op == "check" {
            step.action = Action::Check;
        } else if !changed.insert(step.key.clone()) {
            return Err(Refusal::invalid(format!("two steps change the key {:?}", step.key)));
        }
        Ok(step)
    };
    items.into_iter().map(parse).collect()
}

fn step(call: &Call, write: P) -> Result<Step, Refusal> {
    let (key, action, if_version, if_value) = match write {
        P::KvPut(it, _) => {
            (it.key, Action::Put { value: stored(&it.value)?, ttl_ms: it.ttl_ms }, it.if_version, it.if_value)
        }
        P::KvRefresh(it, _) => (it.key, Action::Refresh { ttl_ms: it.ttl_ms }, it.if_version, it.if_value),
        P::KvDelete(it, _) => (it.key, Action::Delete, it.if_version, it.if_value),
        _ => return Err(Refusal::no_procedure(call)),
    };
    Ok(Step { key, action, if_version, if_value: if_value.as_ref().map(stored).transpose()? })
}

fn guard(call: &Call) -> Result<Option<(LockId, u64)>, Refusal> {
    let Some(lock) = call.kwargs.get("lock") else { return Ok(None) };
    let token =
        lock["token"].as_u64().ok_or_else(|| Refusal::invalid("lock must have a name and a token"))?;
    let name = Key::read(lock.get("name"), "the name of the lock")?;
    Ok(Some((LockId { realm: call.realm.clone(), name }, token)))
}

pub fn stored(value: &Value) -> Result<String, Refusal> {
    let mut value = value.clone();
    value.sort_all_objects();
    let text = value.to_string();
    if text.len() > VALUE_BYTES_MAX || !is_within(&value, VALUE_DEPTH_MAX) {
        let text = format!("a value may have {VALUE_BYTES_MAX} bytes as JSON and {VALUE_DEPTH_MAX} levels");
        return Err(Refusal::invalid(text));
    }
    Ok(text)
}

fn is_within(value: &Value, depth: usize) -> bool {
    match value {
        Value::Array(items) => depth > 0 && items.iter().all(|item| is_within(item, depth - 1)),
        Value::Object(fields) => depth > 0 && fields.values().all(|field| is_within(field, depth - 1)),
        _ => true,
    }
}

fn list(value: Option<Value>, name: &str) -> Result<Vec<Value>, Refusal> {
    match value {
        Some(Value::Array(items)) if items.len() <= KEYS_MAX => Ok(items),
        _ => Err(Refusal::invalid(format!("{name} must be a list of at most {KEYS_MAX} items"))),
    }
}

fn fits(bytes: usize) -> Result<(), Refusal> {
    let refusal = || Refusal::invalid(format!("one call may carry {RESULT_BYTES_MAX} bytes: use fewer keys"));
    (bytes <= RESULT_BYTES_MAX).then_some(()).ok_or_else(refusal)
}

const KEYS_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 64 << 10;
/// A value must still fit a message when a list or a watch wraps it.
const VALUE_DEPTH_MAX: usize = 64;
