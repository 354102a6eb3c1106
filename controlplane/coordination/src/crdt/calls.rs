//! The procedures `signalbox.kv.*` with `store = "crdt"`.

use crate::context::Context;
use crate::crdt::Crdt;
use crate::crdt::table::{REALM_BYTES_MAX, value_of};
use crate::kv::procedures::{keys, stored, watched};
use crate::streams::Selection;
use crate::values::{Call, NOT_FOUND, Refusal};
use procedures::table::{CoordinationProcedure as P, KvPut, KvWatch};
use procedures::types::{Items, KeyValue, KeyValues, StoreInfo, Written};
use procedures::{KeyPage, Procedure, RESULT_BYTES_MAX};
use serde_json::json;
use std::ops::Bound::Unbounded;
use store::entry::Entry;
use store::record::KEY_BYTES_MAX;

impl Crdt {
    pub(super) fn serve(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        if let Some(keyword) = RAFT_OPTIONS.iter().find(|keyword| call.kwargs.contains_key(**keyword)) {
            return Err(needs_raft(keyword));
        }
        if call.kwargs.get("consistency").is_some_and(|word| !word.is_null() && word != "local") {
            return Err(needs_raft("a consistency other than local"));
        }
        let wall_ms = self.clock.ms(cx.now);
        match call.read()? {
            P::KvGet(it, to) => {
                let entry = self.table.live().get(&path(call, &it.key)?);
                cx.reply(id, Ok(to.encode(describe(&it.key, entry, wall_ms))));
            }
            P::KvGetMany(it, to) => {
                cx.reply(id, Ok(to.encode(self.get_many(call, &keys(it.keys)?, wall_ms)?)))
            }
            P::KvList(it, to) => cx.reply(id, Ok(to.encode(self.list(call, &it.page, wall_ms)?))),
            P::KvInfo(_, to) => cx.reply(id, Ok(to.encode(self.info(call)?))),
            P::KvWatch(it, _) => self.watch(cx, id, call, it)?,
            P::KvPut(it, _) => {
                let json = Some(stored(&it.value)?.into());
                self.write(cx, id, path(call, &it.key)?, json, it.ttl_ms, it.durable)?;
            }
            P::KvRefresh(it, _) => {
                let path = path(call, &it.key)?;
                it.ttl_ms.ok_or_else(|| Refusal::invalid("ttl_ms is missing"))?;
                let old = self.table.live().get(&path);
                let json = old.ok_or_else(|| Refusal::new(NOT_FOUND, "there is no such key"))?.json.clone();
                self.write(cx, id, path, json, it.ttl_ms, it.durable)?;
            }
            P::KvDelete(it, _) => self.write(cx, id, path(call, &it.key)?, None, None, it.durable)?,
            _ => return Err(needs_raft(&call.procedure)),
        }
        Ok(())
    }

    fn get_many(&self, call: &Call, keys: &[String], wall_ms: u64) -> Result<KeyValues, Refusal> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for key in keys {
            let entry = self.table.live().get(&path(call, key)?);
            bytes += entry.and_then(|entry| entry.json.as_deref()).map_or(0, str::len);
            if bytes > RESULT_BYTES_MAX {
                return Err(Refusal::invalid(format!("the values exceed {RESULT_BYTES_MAX} bytes together")));
            }
            items.push(describe(key, entry, wall_ms));
        }
        Ok(KeyValues { items, revision: None })
    }

    fn list(&self, call: &Call, page: &KeyPage, wall_ms: u64) -> Result<Items<KeyValue>, Refusal> {
        let space = path(call, "")?;
        let rows = self.table.live().range((page.start().map(|key| space.clone() + &key), Unbounded));
        Ok(page.fill(rows.map_while(|(path, entry)| {
            path.strip_prefix(&space).map(|key| (key, describe(key, Some(entry), wall_ms)))
        })))
    }

    fn info(&self, call: &Call) -> Result<StoreInfo, Refusal> {
        let keys = Selection { path: path(call, "")?, is_prefix: true }.of(self.table.live()).count();
        let bytes = self.table.bytes_of(&call.realm);
        Ok(StoreInfo { store: "crdt", keys, bytes, bytes_max: REALM_BYTES_MAX, revision: None })
    }

    fn watch(&mut self, cx: &mut Context, id: u64, call: &Call, watch: KvWatch) -> Result<(), Refusal> {
        let (text, is_prefix) = watched(watch)?;
        self.table.watches.open(cx, id, &call.realm, Selection { path: path(call, &text)?, is_prefix })?;
        cx.progress(id, &json!({ "changes": [] }));
        Ok(())
    }

    /// `json`: none for a deletion.
    fn write(
        &mut self,
        cx: &mut Context,
        id: u64,
        path: String,
        json: Option<Box<str>>,
        ttl_ms: Option<u64>,
        durable: Option<bool>,
    ) -> Result<(), Refusal> {
        let old = self.table.live().get(&path);
        let end_ms = match ttl_ms {
            None => old.and_then(|old| old.end_ms).filter(|_| json.is_some()),
            Some(ttl_ms) => (ttl_ms > 0).then(|| self.clock.ms(cx.now) + ttl_ms),
        };
        let entry = Entry { stamp: self.clock.tick(cx.now, self.table.stamp(&path)), end_ms, json };
        self.table.check_room(&path, &entry)?;
        self.outbox.check_room()?;
        // A key that is absent here is deleted all the same: its put may be on the way.
        let deleted = entry.json.is_none().then_some(old.is_some());
        let result = KvPut::RETURNS.encode(Written { revision: entry.stamp, deleted });
        if durable != Some(false) {
            self.commit(cx.now, path, entry, Some((id, result)));
        } else {
            self.commit(cx.now, path, entry, None);
            cx.reply(id, Ok(result));
        }
        Ok(())
    }
}

fn path(call: &Call, key: &str) -> Result<String, Refusal> {
    let path = format!("{} {} {key}", call.realm, call.namespace()?);
    if path.len() > KEY_BYTES_MAX {
        return Err(Refusal::invalid(format!("realm, namespace and key may have {KEY_BYTES_MAX} bytes")));
    }
    Ok(path)
}

fn describe(key: &str, entry: Option<&Entry>, wall_ms: u64) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        found: entry.is_some(),
        value: entry.and_then(value_of).unwrap_or_default(),
        version: entry.map_or(0, |entry| entry.stamp),
        ttl_ms: entry.and_then(|entry| entry.end_ms).map(|end| end.saturating_sub(wall_ms)),
        revision: None,
    }
}

fn needs_raft(subject: &str) -> Refusal {
    Refusal::invalid(format!("{subject} needs the raft store: the nodes of a crdt store do not agree first"))
}

const RAFT_OPTIONS: &[&str] = &["if_version", "if_value", "lock", "min_revision", "after_revision"];
