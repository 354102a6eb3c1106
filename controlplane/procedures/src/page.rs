//! The keywords that select a page of a list.

use crate::kinds::{KeyLimit, Limit, Search, Word};
use crate::listing::PAGE_MAX;
use crate::types::Items;
use serde::Serialize;
use std::ops::Bound;

arguments! {
    /// Of a list that is sorted by name.
    Page {
        limit: Option<Limit> = "Most entries in the answer",
        after: Option<String> = "The last name or id of the previous page",
        search: Option<Search> = "A part of the name, in any case",
    }
}

arguments! {
    /// Of a list that is sorted by id.
    IdPage {
        limit: Option<u64> = "Most entries in the answer",
        after: Option<u64> = "The `after` of the previous answer, as long as `more` is true",
    }
}

arguments! {
    /// Of keys, locks, names or groups.
    KeyPage {
        #[either] prefix: Option<Word> = "Only entries that begin like this",
        after: Option<Word> = "The last entry of the previous page",
        limit: Option<KeyLimit> = "Most entries in the answer",
    }
}

arguments! {
    /// Of a list of the console.
    RowPage {
        search: Option<String> = "Text to look for",
        after: Option<String> = "`next` of the page before",
        limit: Option<u64> = "Most rows, up to 50",
    }
}

impl Page {
    pub fn limit(&self) -> usize {
        self.limit.unwrap_or(PAGE_MAX).min(PAGE_MAX)
    }

    pub fn after(&self) -> &str {
        self.after.as_deref().unwrap_or_default()
    }

    /// The keys of a sorted map from this page on.
    pub fn range(&self) -> (Bound<&str>, Bound<&str>) {
        (Bound::Excluded(self.after()), Bound::Unbounded)
    }

    /// Whether a text contains `search`, in any case.
    pub fn finds(&self, text: &str) -> bool {
        self.search.as_ref().is_none_or(|search| text.to_lowercase().contains(search))
    }

    /// Selects the page from entries that are sorted by name.
    pub fn select<N: AsRef<str>, T>(&self, entries: impl Iterator<Item = (N, T)>) -> impl Iterator<Item = T> {
        self.select_all(entries).take(PAGE_MAX)
    }

    /// For short lists, which are complete unless the caller gives a limit.
    pub fn select_all<N: AsRef<str>, T>(&self, all: impl Iterator<Item = (N, T)>) -> impl Iterator<Item = T> {
        let wanted = all.filter(|(name, _)| name.as_ref() > self.after() && self.finds(name.as_ref()));
        wanted.take(self.limit.unwrap_or(usize::MAX)).map(|(_, entry)| entry)
    }
}

impl IdPage {
    /// The limit and the id after which the page begins.
    pub fn within(&self, limit_max: u64) -> (u64, u64) {
        (self.limit.unwrap_or(limit_max).clamp(1, limit_max), self.after.unwrap_or(0))
    }
}

impl KeyPage {
    pub const LIMIT_DEFAULT: usize = 100;

    pub fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }

    pub fn start(&self) -> Bound<String> {
        match &self.after {
            Some(after) if after.as_str() >= self.prefix() => Bound::Excluded(after.clone()),
            _ => Bound::Included(self.prefix().to_owned()),
        }
    }

    /// The result of a list call, from the keys and items that begin at [`Self::start`].
    pub fn fill<'a, T: Serialize>(&self, all: impl Iterator<Item = (&'a str, T)>) -> Items<T> {
        let (mut items, mut bytes, mut last) = (Vec::new(), 0, "");
        for (key, item) in all.take_while(|(key, _)| key.starts_with(self.prefix())) {
            bytes += serde_json::to_vec(&item).map_or(0, |json| json.len());
            if items.len() == self.limit.unwrap_or(Self::LIMIT_DEFAULT) || bytes > RESULT_BYTES_MAX {
                return Items { items, next: Some(last.to_owned()), revision: None };
            }
            items.push(item);
            last = key;
        }
        Items { items, next: None, revision: None }
    }
}

/// Most JSON in the items of one result.
pub const RESULT_BYTES_MAX: usize = 256 << 10;
