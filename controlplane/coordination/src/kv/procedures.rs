//! Turns the calls of `signalbox.kv.*` for the store `raft` into transactions, queries and watches.

use crate::arguments::{PAGE_OPTIONS, Page, READ_OPTIONS, RESULT_BYTES_MAX, required_text};
use crate::kv::table::{Action, Entry, KeyTable, REALM_BYTES_MAX, Step, Transaction};
use crate::kv::watches::Watch;
use crate::values::{Call, LockId, Outcome, Refusal, Space};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Bound;

pub enum Procedure {
    Write(Transaction),
    Read(Space, Query),
    Watch { watch: Watch, after: Option<u64> },
}

pub enum Query {
    Get(String),
    GetMany(Vec<String>),
    List(Page),
    Info,
}

impl Procedure {
    pub fn parse(call: &Call) -> Result<Self, Refusal> {
        if call.word("store")?.is_some_and(|store| store != "raft") {
            return Err(Refusal::invalid("store must be raft or crdt"));
        }
        let space = Space { realm: call.realm.clone(), namespace: call.namespace()?.to_owned() };
        let steps = match call.procedure.strip_prefix("kv.").unwrap_or_default() {
            verb @ ("put" | "delete" | "refresh") => vec![step(call, verb, WRITE_OPTIONS)?],
            "transact" => steps(call)?,
            "watch" => {
                return Ok(Self::Watch { watch: watch(call, space)?, after: call.number("after_revision")? });
            }
            verb => return Ok(Self::Read(space, Query::parse(call, verb)?)),
        };
        Ok(Self::Write(Transaction { space, guard: guard(call)?, steps }))
    }
}

impl Query {
    fn parse(call: &Call, verb: &str) -> Result<Self, Refusal> {
        let takes =
            |leading: &[&str], more: &[&str]| call.takes(leading, &[SPACE_OPTIONS, READ_OPTIONS, more]);
        match verb {
            "get" => takes(&["key"], &[]).and(call.text(0, "key")).map(|key| Self::Get(key.to_owned())),
            "get_many" => {
                takes(&["keys"], &[])?;
                let keys =
                    list(call, "keys")?.iter().map(|key| required_text(Some(key), "key").map(str::to_owned));
                keys.collect::<Result<_, _>>().map(Self::GetMany)
            }
            "list" => takes(&["prefix"], PAGE_OPTIONS).and(call.page()).map(Self::List),
            "info" => takes(&[], &[]).map(|()| Self::Info),
            _ => Err(Refusal::no_procedure(call)),
        }
    }

    pub fn answer(&self, table: &KeyTable, space: &Space, revision: u64) -> Outcome {
        let entries = table.keys(space);
        let mut result = match self {
            Self::Get(key) => describe(key, entries.get(key)),
            Self::GetMany(keys) => {
                fits(keys.iter().filter_map(|key| entries.get(key)).map(|entry| entry.value.len()).sum())?;
                json!({ "items": keys.iter().map(|key| describe(key, entries.get(key))).collect::<Value>() })
            }
            Self::List(page) => {
                let entries = entries.range((page.start(), Bound::Unbounded));
                page.fill(entries.map(|(key, entry)| (key.as_str(), describe(key, Some(entry)))))
            }
            Self::Info => json!({
                "store": "raft",
                "keys": entries.len(),
                "bytes": table.bytes_of(&space.realm),
                "bytes_max": REALM_BYTES_MAX,
            }),
        };
        result["revision"] = revision.into();
        Ok(result)
    }
}

fn describe(key: &str, entry: Option<&Entry>) -> Value {
    json!({
        "key": key,
        "found": entry.is_some(),
        "value": entry.and_then(|entry| entry.value.parse::<Value>().ok()),
        "version": entry.map_or(0, |entry| entry.version),
        "ttl_ms": entry.and_then(|entry| entry.ttl_ms),
    })
}

fn watch(call: &Call, space: Space) -> Result<Watch, Refusal> {
    call.takes(&["prefix"], &[SPACE_OPTIONS, &["key", "after_revision"]])?;
    match (call.word("key")?, call.prefix()?) {
        (None, prefix) => Ok(Watch { space, key: prefix.to_owned(), is_prefix: true }),
        (Some(key), "") => Ok(Watch { space, key: key.to_owned(), is_prefix: false }),
        _ => Err(Refusal::invalid("key and prefix exclude each other")),
    }
}

fn steps(call: &Call) -> Result<Vec<Step>, Refusal> {
    call.takes(&["steps"], &[WRITE_OPTIONS])?;
    let items = list(call, "steps")?;
    fits(items.iter().map(|item| item.to_string().len()).sum())?;
    let mut changed = BTreeSet::new();
    let parse = |item: &Value| {
        let kwargs = item.as_object().ok_or_else(|| Refusal::invalid("a step must be an object"))?.clone();
        let fields = Call { procedure: "the step".to_owned(), kwargs, ..Call::default() };
        let step = step(&fields, fields.text(0, "op")?, &["op"])?;
        if step.action != Action::Check && !changed.insert(step.key.clone()) {
            return Err(Refusal::invalid(format!("two steps change the key {:?}", step.key)));
        }
        Ok(step)
    };
    items.iter().map(parse).collect()
}

fn step(call: &Call, verb: &str, options: &[&str]) -> Result<Step, Refusal> {
    let ttl_ms = call.ttl_ms()?;
    let (action, leading, more): (_, &[&str], &[&str]) = match verb {
        "put" => {
            let value = call.value(1, "value").ok_or_else(|| Refusal::invalid("value is missing"))?;
            (Action::Put { value: stored(value)?, ttl_ms }, &["key", "value"], &["ttl_ms"])
        }
        "refresh" => (Action::Refresh { ttl_ms }, &["key"], &["ttl_ms"]),
        "delete" => (Action::Delete, &["key"], &[]),
        "check" => (Action::Check, &["key"], &[]),
        _ => return Err(Refusal::invalid("op must be put, delete, refresh or check")),
    };
    call.takes(leading, &[options, more, &["if_version", "if_value"]])?;
    let if_value = call.kwargs.get("if_value").map(stored).transpose()?;
    Ok(Step {
        key: call.text(0, "key")?.to_owned(),
        action,
        if_version: call.condition("if_version").and(call.number("if_version"))?,
        if_value,
    })
}

fn guard(call: &Call) -> Result<Option<(LockId, u64)>, Refusal> {
    let Some(lock) = call.condition("lock")? else { return Ok(None) };
    let token =
        lock["token"].as_u64().ok_or_else(|| Refusal::invalid("lock must have a name and a token"))?;
    let name = required_text(lock.get("name"), "the name of the lock")?.to_owned();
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

fn list<'a>(call: &'a Call, name: &str) -> Result<&'a Vec<Value>, Refusal> {
    let items = call.value(0, name).and_then(Value::as_array).filter(|items| items.len() <= KEYS_MAX);
    items.ok_or_else(|| Refusal::invalid(format!("{name} must be a list of at most {KEYS_MAX} items")))
}

fn fits(bytes: usize) -> Result<(), Refusal> {
    let refusal = || Refusal::invalid(format!("one call may carry {RESULT_BYTES_MAX} bytes: use fewer keys"));
    (bytes <= RESULT_BYTES_MAX).then_some(()).ok_or_else(refusal)
}

const SPACE_OPTIONS: &[&str] = &["store", "namespace"];
const WRITE_OPTIONS: &[&str] = &["store", "namespace", "lock"];

pub const KEYS_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 64 << 10;
/// A value must still fit a message when a list or a watch wraps it.
const VALUE_DEPTH_MAX: usize = 64;
