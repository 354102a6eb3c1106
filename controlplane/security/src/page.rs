//! The part of a list that a caller wants: the keywords `limit`, `after` and `search`.

use crate::refusal::Refusal;
use serde_json::{Map, Value};
use std::ops::Bound;

#[derive(Clone, Debug)]
pub struct Page {
    pub limit: usize,
    /// The last name of the previous page.
    pub after: String,
    /// In lower case.
    search: String,
}

impl Page {
    /// A page of at most [`PAGE_MAX`] entries.
    pub fn of(keywords: &Map<String, Value>) -> Result<Self, Refusal> {
        Self::or_all(keywords).map(|page| Self { limit: page.limit.min(PAGE_MAX), ..page })
    }

    /// For short lists, which are complete unless the caller gives a limit.
    pub fn or_all(keywords: &Map<String, Value>) -> Result<Self, Refusal> {
        let given = |key: &str| keywords.get(key).filter(|value| !value.is_null());
        let name = |key: &str| {
            let text = given(key).map_or(Some(""), Value::as_str);
            text.ok_or_else(|| Refusal::invalid_argument(format!("{key} must be a name")))
        };
        let limit = given("limit").map_or(Some(u64::MAX), Value::as_u64).filter(|limit| *limit > 0);
        let limit = limit.ok_or_else(|| Refusal::invalid_argument("limit must be a number from 1"))? as usize;
        Ok(Self { limit, after: name("after")?.to_owned(), search: name("search")?.to_lowercase() })
    }

    /// The keys of a sorted map from this page on.
    pub fn range(&self) -> (Bound<&str>, Bound<&str>) {
        (Bound::Excluded(&self.after), Bound::Unbounded)
    }

    /// Whether a text contains `search`, in any case.
    pub fn finds(&self, text: &str) -> bool {
        self.search.is_empty() || text.to_lowercase().contains(&self.search)
    }

    /// Selects the page from entries that are sorted by name.
    pub fn select<N: AsRef<str>, T>(&self, entries: impl Iterator<Item = (N, T)>) -> impl Iterator<Item = T> {
        let wanted = entries.filter(|(name, _)| *name.as_ref() > *self.after && self.finds(name.as_ref()));
        wanted.take(self.limit).map(|(_, entry)| entry)
    }
}

/// Entries of a list in one answer.
pub const PAGE_MAX: usize = 1_000;
