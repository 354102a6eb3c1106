//! Collects the store's changes of [entries](crate::entry) until the `crdt` store takes them. Pure.

use crate::db::StoreError;
use crate::db::task::Token;
use crate::entry::Entry;
use crate::record::Object;
use std::collections::{BTreeMap, BTreeSet};

/// To be applied in the order of the fields.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct EntryNews {
    /// The store was emptied.
    pub is_reset: bool,
    /// The latest state of each changed object; none: it is purged.
    pub stored: BTreeMap<String, Option<Entry>>,
    /// The result of the batch of puts that was under way.
    pub saved: Option<Result<(), StoreError>>,
    /// Realms that this node has removed.
    pub removed_realms: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct Entries {
    news: EntryNews,
    puts: BTreeSet<Token>,
    failure: Option<StoreError>,
}

impl Entries {
    pub fn follow(&mut self, object: &Object) {
        let entry = object.resolved().and_then(|value| Entry::decode(&value.bytes?));
        self.news.stored.insert(object.key.clone(), entry);
    }

    pub fn reset(&mut self) {
        self.news.is_reset = true;
        self.news.stored.clear();
    }

    pub fn remove_realm(&mut self, name: &str) {
        self.news.removed_realms.insert(name.to_owned());
    }

    pub fn began(&mut self, token: Token) {
        self.puts.insert(token);
    }

    /// Takes the result of a put; false if it was not that of an entry.
    pub fn ended(&mut self, token: Token, result: &Result<(), StoreError>) -> bool {
        if !self.puts.remove(&token) {
            return false;
        }
        self.failure = self.failure.take().or_else(|| result.clone().err());
        if self.puts.is_empty() {
            self.news.saved = Some(self.failure.take().map_or(Ok(()), Err));
        }
        true
    }

    pub fn has_news(&self) -> bool {
        self.news != EntryNews::default()
    }

    pub fn take(&mut self) -> EntryNews {
        std::mem::take(&mut self.news)
    }
}

/// Puts of one batch. Only one batch is under way at a time.
pub const PUTS_MAX: usize = 256;
