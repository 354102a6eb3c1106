//! The watches of this node's callers. Each gets every matching change once and in order, or an error.

use crate::context::Context;
use crate::kv::history::Change;
use crate::values::{BUSY, Refusal, Space, TOO_OLD};
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Watches {
    /// By realm and call. Each has been told all up to its revision or `told`, whichever is later.
    realms: BTreeMap<String, BTreeMap<u64, (Watch, u64)>>,
    told: u64,
}

pub struct Watch {
    pub space: Space,
    pub key: String,
    pub is_prefix: bool,
}

impl Watches {
    pub fn is_empty(&self) -> bool {
        self.realms.is_empty()
    }

    pub fn add(&mut self, cx: &mut Context, id: u64, watch: Watch, after: u64) -> Result<(), Refusal> {
        if self.realms.get(&watch.space.realm).is_some_and(|watches| watches.len() >= REALM_WATCHES_MAX) {
            let text = format!("the realm has {REALM_WATCHES_MAX} watches on this node");
            return Err(Refusal::new(BUSY, text));
        }
        // The state is current, so a later revision is one of a core that was lost.
        if after > cx.state.index() {
            let text =
                format!("revision {after} is from before the consensus core began anew: read the keys again");
            return Err(Refusal::new(TOO_OLD, text));
        }
        let missed = cx.state.kv.history().after(after)?;
        cx.progress(id, &json!({ "revision": after, "changes": [] }));
        watch.tell(cx, id, missed);
        if self.is_empty() {
            self.told = cx.state.index();
        }
        self.realms.entry(watch.space.realm.clone()).or_default().insert(id, (watch, cx.state.index()));
        Ok(())
    }

    pub fn remove(&mut self, id: u64) {
        self.realms.retain(|_, watches| watches.remove(&id).is_none() || !watches.is_empty());
    }

    pub fn tell(&mut self, cx: &mut Context) {
        if self.is_empty() || self.told >= cx.state.index() {
            return;
        }
        let mut news = BTreeMap::<&str, Vec<&Change>>::new();
        match cx.state.kv.history().after(self.told) {
            Ok(changes) => {
                changes.for_each(|change| news.entry(&change.space.realm).or_default().push(change))
            }
            Err(refusal) => self.end_all(cx, &refusal),
        }
        for (realm, changes) in news {
            for (id, (watch, after)) in self.realms.get(realm).into_iter().flatten() {
                watch.tell(cx, *id, changes.iter().copied().filter(|change| change.revision > *after));
            }
        }
        self.told = cx.state.index();
    }

    pub fn end_realm(&mut self, cx: &mut Context, realm: &str) {
        for id in self.realms.remove(realm).unwrap_or_default().into_keys() {
            cx.reply(id, Err(Refusal::new(TOO_OLD, "the realm was removed, and its keys with it")));
        }
    }

    pub fn end_all(&mut self, cx: &mut Context, refusal: &Refusal) {
        for id in std::mem::take(&mut self.realms).into_values().flat_map(BTreeMap::into_keys) {
            cx.reply(id, Err(refusal.clone()));
        }
    }
}

impl Watch {
    /// The changes of one revision stay together, so a watch can go on after any result.
    fn tell<'a>(&self, cx: &mut Context, id: u64, changes: impl Iterator<Item = &'a Change>) {
        let mut changes = changes.filter(|change| self.matches(change)).peekable();
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(change) = changes.next() {
            batch.push(change.describe());
            bytes += change.bytes();
            if changes.peek().is_none_or(|next| bytes >= BATCH_BYTES && next.revision != change.revision) {
                cx.progress(id, &json!({ "revision": change.revision, "changes": batch }));
                (batch, bytes) = (Vec::new(), 0);
            }
        }
    }

    fn matches(&self, change: &Change) -> bool {
        let rest = change.key.strip_prefix(&self.key);
        rest.is_some_and(|rest| self.is_prefix || rest.is_empty()) && change.space == self.space
    }
}

const REALM_WATCHES_MAX: usize = 8_192;
const BATCH_BYTES: usize = 32 << 10;
