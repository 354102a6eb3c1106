//! The procedures `signalbox.kv.*` with `store = "crdt"`.

use crate::arguments::{PAGE_OPTIONS, RESULT_BYTES_MAX, required_text};
use crate::context::Context;
use crate::crdt::Crdt;
use crate::crdt::table::{REALM_BYTES_MAX, value_of};
use crate::kv::procedures::{KEYS_MAX, stored};
use crate::streams::Selection;
use crate::values::{Call, NOT_FOUND, Outcome, Refusal};
use serde_json::{Value, json};
use std::ops::Bound::Unbounded;
use store::entry::Entry;
use store::record::KEY_BYTES_MAX;

impl Crdt {
    pub(super) fn serve(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        if let Some(keyword) = RAFT_OPTIONS.iter().find(|keyword| call.kwargs.contains_key(**keyword)) {
            return Err(needs_raft(keyword));
        }
        if call.word("consistency")?.is_some_and(|word| word != "local") {
            return Err(needs_raft("a consistency other than local"));
        }
        let wall_ms = self.clock.ms(cx.now);
        match call.procedure.as_str() {
            "kv.get" => cx.reply(id, self.get(call, wall_ms)),
            "kv.get_many" => cx.reply(id, self.get_many(call, wall_ms)),
            "kv.list" => cx.reply(id, self.list(call, wall_ms)),
            "kv.info" => cx.reply(id, self.info(call)),
            "kv.watch" => self.watch(cx, id, call)?,
            "kv.put" | "kv.refresh" | "kv.delete" => self.write(cx, id, call)?,
            other => return Err(needs_raft(other)),
        }
        Ok(())
    }

    fn get(&self, call: &Call, wall_ms: u64) -> Outcome {
        call.takes(&["key"], &[READS])?;
        let key = call.text(0, "key")?;
        Ok(describe(key, self.table.live().get(&path(call, key)?), wall_ms))
    }

    fn get_many(&self, call: &Call, wall_ms: u64) -> Outcome {
        call.takes(&["keys"], &[READS])?;
        let keys = call.value(0, "keys").and_then(Value::as_array).filter(|keys| keys.len() <= KEYS_MAX);
        let keys =
            keys.ok_or_else(|| Refusal::invalid(format!("keys must be a list of up to {KEYS_MAX}")))?;
        let (mut items, mut bytes) = (Vec::new(), 0);
        for key in keys {
            let key = required_text(Some(key), "a key")?;
            let entry = self.table.live().get(&path(call, key)?);
            bytes += entry.and_then(|entry| entry.json.as_deref()).map_or(0, str::len);
            if bytes > RESULT_BYTES_MAX {
                return Err(Refusal::invalid(format!("the values exceed {RESULT_BYTES_MAX} bytes together")));
            }
            items.push(describe(key, entry, wall_ms));
        }
        Ok(json!({ "items": items }))
    }

    fn list(&self, call: &Call, wall_ms: u64) -> Outcome {
        call.takes(&["prefix"], &[READS, PAGE_OPTIONS])?;
        let (space, page) = (path(call, "")?, call.page()?);
        let rows = self.table.live().range((page.start().map(|key| space.clone() + &key), Unbounded));
        Ok(page.fill(rows.map_while(|(path, entry)| {
            path.strip_prefix(&space).map(|key| (key, describe(key, Some(entry), wall_ms)))
        })))
    }

    fn info(&self, call: &Call) -> Outcome {
        call.takes(&[], &[READS])?;
        let keys = Selection { path: path(call, "")?, is_prefix: true }.of(self.table.live()).count();
        let bytes = self.table.bytes_of(&call.realm);
        Ok(json!({ "store": "crdt", "keys": keys, "bytes": bytes, "bytes_max": REALM_BYTES_MAX }))
    }

    fn watch(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        call.takes(&["prefix"], &[READS, &["key"]])?;
        let (text, is_prefix) = match (call.word("key")?, call.prefix()?) {
            (None, prefix) => (prefix, true),
            (Some(key), "") => (key, false),
            _ => return Err(Refusal::invalid("give a key or a prefix, not both")),
        };
        self.table.watches.open(cx, id, &call.realm, Selection { path: path(call, text)?, is_prefix })?;
        cx.progress(id, &json!({ "changes": [] }));
        Ok(())
    }

    fn write(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        let path = path(call, call.text(0, "key")?)?;
        let is_durable = call.option("durable").is_none() || call.flag("durable")?;
        let old = self.table.live().get(&path);
        let json = new_value(call, old)?;
        let end_ms = match call.ttl_ms()? {
            None => old.and_then(|old| old.end_ms).filter(|_| json.is_some()),
            Some(ttl_ms) => (ttl_ms > 0).then(|| self.clock.ms(cx.now) + ttl_ms),
        };
        let entry = Entry { stamp: self.clock.tick(cx.now, self.table.stamp(&path)), end_ms, json };
        self.table.check_room(&path, &entry)?;
        self.outbox.check_room()?;
        let mut result = json!({ "revision": entry.stamp });
        // A key that is absent here is deleted all the same: its put may be on the way.
        if entry.json.is_none() {
            result["deleted"] = old.is_some().into();
        }
        if is_durable {
            self.commit(cx.now, path, entry, Some((id, result)));
        } else {
            self.commit(cx.now, path, entry, None);
            cx.reply(id, Ok(result));
        }
        Ok(())
    }
}

/// The JSON that a write leaves; none for a deletion.
fn new_value(call: &Call, old: Option<&Entry>) -> Result<Option<Box<str>>, Refusal> {
    match call.procedure.as_str() {
        "kv.put" => {
            call.takes(&["key", "value"], &[WRITES, &["ttl_ms"]])?;
            let value = call.value(1, "value").ok_or_else(|| Refusal::invalid("value is missing"))?;
            Ok(Some(stored(value)?.into()))
        }
        "kv.refresh" => {
            call.takes(&["key"], &[WRITES, &["ttl_ms"]])?;
            call.ttl_ms()?.ok_or_else(|| Refusal::invalid("ttl_ms is missing"))?;
            old.map(|old| old.json.clone()).ok_or_else(|| Refusal::new(NOT_FOUND, "there is no such key"))
        }
        _ => call.takes(&["key"], &[WRITES]).map(|()| None),
    }
}

fn path(call: &Call, key: &str) -> Result<String, Refusal> {
    let path = format!("{} {} {key}", call.realm, call.namespace()?);
    if path.len() > KEY_BYTES_MAX {
        return Err(Refusal::invalid(format!("realm, namespace and key may have {KEY_BYTES_MAX} bytes")));
    }
    Ok(path)
}

fn describe(key: &str, entry: Option<&Entry>, wall_ms: u64) -> Value {
    json!({
        "key": key,
        "found": entry.is_some(),
        "value": entry.and_then(value_of),
        "version": entry.map_or(0, |entry| entry.stamp),
        "ttl_ms": entry.and_then(|entry| entry.end_ms).map(|end| end.saturating_sub(wall_ms)),
    })
}

fn needs_raft(subject: &str) -> Refusal {
    Refusal::invalid(format!("{subject} needs the raft store: the nodes of a crdt store do not agree first"))
}

const READS: &[&str] = &["store", "namespace", "consistency"];
const WRITES: &[&str] = &["store", "namespace", "durable"];
const RAFT_OPTIONS: &[&str] = &["if_version", "if_value", "lock", "min_revision", "after_revision"];
