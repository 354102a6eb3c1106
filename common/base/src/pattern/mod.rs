//! A mutable map from (matching policy, URI pattern) to values that finds the patterns matching a URI.
//!
//! | policy | structure | cost of a look-up |
//! | --- | --- | --- |
//! | exact | hash table | one hash |
//! | prefix | hash table and the distinct lengths | one pass over the URI, a probe for each length in use |
//! | wildcard | trie by components | the trie nodes whose literals agree with the URI |
//!
//! URIs are compared as bytes. A pattern of more than [`crate::limits::URI_BYTES_MAX`] bytes (prefix) or
//! [`crate::limits::URI_COMPONENTS_MAX`] components (wildcard) may be stored, but matches nothing.

pub mod hash;
mod overlap;
pub mod prefix;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod walk;
mod wildcard;

use crate::ids::Match;
use crate::uri::{OPEN_END, split_end};
use hash::UriHash;
pub use overlap::{literal_head, overlap};
use prefix::Prefixes;
use std::hash::BuildHasher;
use table::Table;
use wildcard::Wildcards;

/// A map keyed by (policy, pattern). Look-ups by URI allocate nothing. Hashing is keyed at random, so a peer
/// cannot choose URIs that collide.
#[derive(Clone, Debug)]
pub struct PatternMap<V> {
    exact: Table<V>,
    prefixes: Prefixes<V>,
    wildcards: Wildcards<V>,
}

impl<V> Default for PatternMap<V> {
    /// An empty map whose hashes are keyed at random.
    fn default() -> Self {
        Self::with_seed(std::collections::hash_map::RandomState::new().hash_one(0))
    }
}

impl<V> PatternMap<V> {
    /// An empty map whose hashes are keyed by `seed`, which peers must not be able to guess. Equal seeds and
    /// operations give equal orders of [`iter`](Self::iter) and [`retain`](Self::retain).
    pub fn with_seed(seed: u64) -> Self {
        let hash = UriHash::new(seed);
        Self { exact: Table::new(hash), prefixes: Prefixes::new(hash), wildcards: Wildcards::new(hash) }
    }

    pub fn len(&self) -> usize {
        self.exact.len() + self.prefixes.table.len() + self.wildcards.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn get(&self, policy: Match, pattern: &str) -> Option<&V> {
        match policy {
            Match::Exact => self.exact.get(pattern),
            Match::Prefix => self.prefixes.table.get(pattern),
            Match::Wildcard => self.wildcards.get(pattern),
        }
    }

    #[inline]
    pub fn get_mut(&mut self, policy: Match, pattern: &str) -> Option<&mut V> {
        match policy {
            Match::Exact => self.exact.get_mut(pattern),
            Match::Prefix => self.prefixes.table.get_mut(pattern),
            Match::Wildcard => self.wildcards.get_mut(pattern),
        }
    }

    /// Puts a value and returns the one it replaced.
    pub fn insert(&mut self, policy: Match, pattern: &str, value: V) -> Option<V> {
        match policy {
            Match::Exact => self.exact.insert(pattern, value),
            Match::Prefix => self.prefixes.insert(pattern, value),
            Match::Wildcard => self.wildcards.insert(pattern, value),
        }
    }

    pub fn remove(&mut self, policy: Match, pattern: &str) -> Option<V> {
        match policy {
            Match::Exact => self.exact.remove(pattern),
            Match::Prefix => self.prefixes.remove(pattern),
            Match::Wildcard => self.wildcards.remove(pattern),
        }
    }

    /// Calls `found` for every pattern that matches `uri`: the exact one, then prefixes from the longest to
    /// the shortest, then wildcards, those first whose literal runs, compared from the left, are longest. The
    /// dealer must choose the first one (WAMP, advanced profile, "Pattern-based Registrations").
    #[inline]
    pub fn for_each_match<'a>(&'a self, uri: &str, mut found: impl FnMut(Match, &'a str, &'a V)) {
        if let Some((pattern, value)) = self.exact.find(uri) {
            found(Match::Exact, pattern, value);
        }
        self.prefixes.for_each_match(uri, |pattern, value| found(Match::Prefix, pattern, value));
        self.wildcards.for_each_match(uri, |pattern, value| found(Match::Wildcard, pattern, value));
    }

    /// Calls `found` for the entries whose URIs include all that `pattern` matches. Of patterns, an entry
    /// with an end covers only itself.
    pub fn for_each_cover<'a>(&'a self, policy: Match, pattern: &str, mut found: impl FnMut(&'a V)) {
        let (body, end) = if policy == Match::Wildcard { split_end(pattern) } else { (pattern, None) };
        let is_exact = end.is_none()
            && match policy {
                Match::Exact => true,
                Match::Prefix => false,
                Match::Wildcard => pattern.split('.').all(|component| !component.is_empty()),
            };
        if is_exact {
            return self.for_each_match(pattern, |_, _, value| found(value));
        }
        self.prefixes.for_each_match(literal_head(policy, pattern), |_, value| found(value));
        if end.is_some() {
            self.wildcards.get(pattern).into_iter().for_each(&mut found);
        }
        if policy == Match::Wildcard && end != Some(OPEN_END) {
            // An empty component is matched by an empty one only.
            self.wildcards.for_each_match(body, |other, value| {
                if split_end(other).1.is_none() {
                    found(value);
                }
            });
        }
    }

    /// Every entry, in an unspecified order.
    pub fn iter(&self) -> impl Iterator<Item = (Match, &str, &V)> {
        let exact = self.exact.iter().map(|(pattern, value)| (Match::Exact, pattern, value));
        let prefixes = self.prefixes.table.iter().map(|(pattern, value)| (Match::Prefix, pattern, value));
        let wildcards = self.wildcards.iter().map(|(pattern, value)| (Match::Wildcard, pattern, value));
        exact.chain(prefixes).chain(wildcards)
    }

    /// Keeps the entries for which `keep` returns true.
    pub fn retain(&mut self, keep: impl FnMut(Match, &str, &mut V) -> bool) {
        self.sweep(&mut SweepCursor::default(), usize::MAX, keep);
    }

    /// As [`retain`](Self::retain), in slices: looks at no more than `budget` places from `cursor` on, moves
    /// it, and returns how many it looked at. When the map changes between two slices, an entry may be seen
    /// twice or not at all.
    pub fn sweep(
        &mut self,
        cursor: &mut SweepCursor,
        budget: usize,
        mut keep: impl FnMut(Match, &str, &mut V) -> bool,
    ) -> usize {
        let mut left = budget;
        while left > 0
            && let Some(policy) = cursor.policy
        {
            let places = match policy {
                Match::Exact => self.exact.places(),
                Match::Prefix => self.prefixes.table.places(),
                Match::Wildcard => self.wildcards.places(),
            };
            let (at, end) = (cursor.at, places.min(cursor.at.saturating_add(left)));
            let keep = |pattern: &str, value: &mut V| keep(policy, pattern, value);
            match policy {
                Match::Exact => self.exact.sweep(at, end, keep),
                Match::Prefix => self.prefixes.sweep(at, end, keep),
                Match::Wildcard => self.wildcards.sweep(at, end, keep),
            }
            left -= end.saturating_sub(at).clamp(1, left);
            cursor.at = end;
            if end >= places {
                let next = match policy {
                    Match::Exact => Some(Match::Prefix),
                    Match::Prefix => Some(Match::Wildcard),
                    Match::Wildcard => None,
                };
                *cursor = SweepCursor { policy: next, at: 0 };
            }
        }
        budget - left
    }
}

/// How far a [`PatternMap::sweep`] is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SweepCursor {
    /// None: at the end.
    policy: Option<Match>,
    at: usize,
}

impl Default for SweepCursor {
    /// At the beginning.
    fn default() -> Self {
        Self { policy: Some(Match::Exact), at: 0 }
    }
}

impl SweepCursor {
    /// True when every place was looked at.
    pub fn is_done(&self) -> bool {
        self.policy.is_none()
    }
}

#[cfg(test)]
mod tests;
