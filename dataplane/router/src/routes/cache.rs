//! A cache of resolved URIs. Only valid URIs are cached.

use crate::routes::resolve::Resolved;
use crate::values::RealmIndex;
use base::ids::RouteKind;
use base::uri::is_same;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

#[derive(Debug)]
struct Entry {
    realm: RealmIndex,
    kind: RouteKind,
    version: u64,
    uri: Box<str>,
    /// Some of the [`Rights`](crate::rights::Rights) that allow to publish or call, by number.
    users: [u64; USERS_MAX],
    resolved: Resolved,
}

const USERS_MAX: usize = 2;

impl Entry {
    #[inline(always)]
    fn is_for(&self, realm: RealmIndex, kind: RouteKind, uri: &str) -> bool {
        self.realm == realm && self.kind == kind && is_same(self.uri.as_bytes(), uri.as_bytes())
    }
}

/// Resolved URIs by (realm, kind, URI), each valid for one version of its realm's routes.
#[derive(Debug)]
pub struct Cache {
    index: HashTable<u32>,
    entries: Vec<Entry>,
    hasher: RandomState,
    /// Counts how often it was emptied, from 1. Until then each index stands for one URI.
    pub filling: u32,
    /// The cache is emptied when it reaches this size.
    entries_max: usize,
}

/// A version that no realm has.
const NEVER: u64 = 0;

/// Entries beyond one for each route.
const SPARE_ENTRIES: usize = 65_536;
const ENTRIES_MAX: usize = 4 * SPARE_ENTRIES;

impl Cache {
    pub fn new(hasher: RandomState) -> Self {
        Self { index: HashTable::new(), entries: Vec::new(), hasher, filling: 1, entries_max: SPARE_ENTRIES }
    }

    /// Allows an entry for each route, so that a fleet with a topic for each device stays cached.
    #[inline]
    pub fn fit(&mut self, routes: usize) {
        self.entries_max = ENTRIES_MAX.min(routes + SPARE_ENTRIES);
    }

    #[inline]
    fn hash(hasher: &RandomState, realm: RealmIndex, kind: RouteKind, uri: &str) -> u64 {
        hasher.hash_one((u64::from(realm.0) << 1 | kind as u64, uri.as_bytes()))
    }

    /// The index of a URI's entry, whatever its version.
    #[inline(always)]
    fn place(&self, hash: u64, realm: RealmIndex, kind: RouteKind, uri: &str) -> Option<usize> {
        for &at in self.index.iter_hash(hash) {
            // In a closure this comparison would be a call.
            if self.entries[at as usize].is_for(realm, kind, uri) {
                return Some(at as usize);
            }
        }
        None
    }

    /// The index of a URI's entry, if there is one for `version`.
    #[inline(always)]
    pub fn find(&self, realm: RealmIndex, kind: RouteKind, uri: &str, version: u64) -> Option<usize> {
        let at = self.place(Self::hash(&self.hasher, realm, kind, uri), realm, kind, uri)?;
        (self.entries[at].version == version).then_some(at)
    }

    /// Whether the entry at `at`, a guess, is for this URI and `version`.
    #[inline]
    pub(crate) fn is_at(&self, at: u32, realm: RealmIndex, kind: RouteKind, uri: &str, version: u64) -> bool {
        let entry = self.entries.get(at as usize);
        entry.is_some_and(|entry| entry.version == version && entry.is_for(realm, kind, uri))
    }

    /// Whether the entry at `at`, a guess, is for this URI, in any version.
    #[inline]
    pub fn names(&self, at: u32, realm: RealmIndex, kind: RouteKind, uri: &str) -> bool {
        self.entries.get(at as usize).is_some_and(|entry| entry.is_for(realm, kind, uri))
    }

    /// The index of a URI's entry in any version, if these rights are known to allow its use.
    #[inline]
    pub fn find_allowed(&self, realm: RealmIndex, kind: RouteKind, uri: &str, rights: u64) -> Option<u32> {
        let at = self.place(Self::hash(&self.hasher, realm, kind, uri), realm, kind, uri)?;
        self.is_allowed(at, rights).then_some(at as u32)
    }

    #[inline]
    pub(crate) fn is_allowed(&self, at: usize, rights: u64) -> bool {
        self.entries[at].users[rights as usize % USERS_MAX] == rights
    }

    #[inline]
    pub(crate) fn uri(&self, at: usize) -> &str {
        &self.entries[at].uri
    }

    #[inline]
    pub fn allow(&mut self, at: u32, rights: u64) {
        self.entries[at as usize].users[rights as usize % USERS_MAX] = rights;
    }

    #[inline]
    pub fn forget(&mut self, realm: RealmIndex, kind: RouteKind, uri: &str) {
        if let Some(at) = self.place(Self::hash(&self.hasher, realm, kind, uri), realm, kind, uri) {
            self.entries[at].version = NEVER;
        }
    }

    #[inline]
    pub fn get(&mut self, at: usize) -> &mut Resolved {
        &mut self.entries[at].resolved
    }

    #[inline]
    pub fn at(&self, at: usize) -> &Resolved {
        &self.entries[at].resolved
    }

    pub fn put(
        &mut self,
        realm: RealmIndex,
        kind: RouteKind,
        uri: &str,
        version: u64,
        resolved: Resolved,
    ) -> usize {
        if self.entries.len() >= self.entries_max {
            self.entries = Vec::new();
            self.index = HashTable::new();
            self.filling = self.filling.checked_add(1).unwrap_or(1);
        }
        let hash = Self::hash(&self.hasher, realm, kind, uri);
        if let Some(at) = self.place(hash, realm, kind, uri) {
            self.entries[at].version = version;
            self.entries[at].resolved = resolved;
            return at;
        }
        let at = self.entries.len();
        self.entries.push(Entry { realm, kind, version, uri: uri.into(), users: [0; USERS_MAX], resolved });
        let (entries, hasher) = (&self.entries, &self.hasher);
        self.index.insert_unique(hash, at as u32, |at| {
            let entry = &entries[*at as usize];
            Self::hash(hasher, entry.realm, entry.kind, &entry.uri)
        });
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_valid_for_one_version_and_limited() {
        let mut cache = Cache::new(RandomState::default());
        let resolved = || Resolved { topics: vec![1], ..Resolved::default() };
        let at = cache.put(RealmIndex(0), RouteKind::Topic, "a", 1, resolved());
        assert_eq!(cache.find(RealmIndex(0), RouteKind::Topic, "a", 1), Some(at));
        assert_eq!(cache.find(RealmIndex(0), RouteKind::Procedure, "a", 1), None);
        assert_eq!(cache.find(RealmIndex(0), RouteKind::Topic, "a", 2), None);
        cache.forget(RealmIndex(0), RouteKind::Topic, "a");
        cache.forget(RealmIndex(0), RouteKind::Topic, "never");
        assert_eq!(cache.find(RealmIndex(0), RouteKind::Topic, "a", 1), None);
        assert_eq!(
            cache.put(RealmIndex(0), RouteKind::Topic, "a", 2, resolved()),
            at,
            "an outdated entry is replaced"
        );
        cache.fit(20);
        for n in 0..SPARE_ENTRIES + 10 {
            cache.put(RealmIndex(0), RouteKind::Topic, &format!("u{n}"), 2, resolved());
        }
        assert_eq!(cache.filling, 1);
        cache.fit(0);
        cache.put(RealmIndex(0), RouteKind::Topic, "b", 2, resolved());
        assert_eq!(cache.entries.len(), 1);
    }
}
