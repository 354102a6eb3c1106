//! Finds the sessions of a topic in one partition, and counts the interests that gateways must know.

use crate::command::Options;
use crate::event::Holding;
use base::ids::RealmId;
use base::pattern::PatternMap;
use foldhash::fast::FixedState;
use model::inbox::{Filter, Interest};
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Bound;

#[derive(Default)]
pub struct Index {
    patterns: BTreeMap<RealmId, PatternMap<Sessions>>,
    holdings: BTreeMap<Holding, u32>,
    /// Holdings that have appeared or vanished since the last look.
    pub news: Vec<(Holding, bool)>,
    /// An estimate of the memory that sessions, filters and wills take.
    pub table_bytes: u64,
}

/// By the key of the session and a hash of the filter's text.
type Sessions = BTreeMap<(u64, u64), Wanted>;

#[derive(Clone, Copy)]
struct Wanted {
    qos: u8,
    no_local: bool,
    retain_as_published: bool,
    identifier: u32,
}

impl Index {
    pub fn count(&mut self, holding: Holding, is_added: bool) {
        match (self.holdings.get_mut(&holding), is_added) {
            (Some(count), true) => return *count += 1,
            (Some(count @ 2..), false) => return *count -= 1,
            (None, false) => return,
            (None, true) => _ = self.holdings.insert(holding.clone(), 1),
            (Some(_), false) => _ = self.holdings.remove(&holding),
        }
        self.news.push((holding, is_added));
    }

    /// Replaces a session's filter by another with the same text. An interest that stays never vanishes.
    pub fn replace(&mut self, (realm, key): (RealmId, u64), old: Option<&Filter>, new: Option<&Filter>) {
        for (filter, is_added) in [(new, true), (old, false)] {
            if let Some(filter @ Filter { qos: 1.., policy, .. }) = filter {
                let (pattern, group) =
                    (filter.pattern.clone(), filter.is_shared.then(|| filter.text.clone()));
                let interest = Interest::Filter { realm, policy: *policy, pattern, group };
                self.count(Holding::Interest(interest), is_added);
            }
        }
        self.replace_silently((realm, key), old, new);
    }

    /// As [`Self::replace`], for a session whose filters are no interests.
    pub fn replace_silently(
        &mut self,
        (realm, key): (RealmId, u64),
        old: Option<&Filter>,
        new: Option<&Filter>,
    ) {
        self.table_bytes = self.table_bytes + new.map_or(0, weight) - old.map_or(0, weight);
        let place = |filter: &Filter| (key, FixedState::default().hash_one(&filter.text));
        if let Some((old, patterns)) = old.zip(self.patterns.get_mut(&realm))
            && let Some(sessions) = patterns.get_mut(old.policy, &old.pattern)
            && sessions.remove(&place(old)).is_some_and(|_| sessions.is_empty())
        {
            patterns.remove(old.policy, &old.pattern);
            if patterns.is_empty() {
                self.patterns.remove(&realm);
            }
        }
        // A filter of QoS 0 queues nothing, but adds its options to a message that another filter queues.
        let counts =
            |it: &&Filter| !it.is_shared && (it.qos > 0 || it.identifier > 0 || it.retain_as_published);
        if let Some(new @ &Filter { qos, no_local, retain_as_published, identifier, .. }) = new.filter(counts)
        {
            let (patterns, wanted) = (
                self.patterns.entry(realm).or_default(),
                Wanted { qos, no_local, retain_as_published, identifier },
            );
            match patterns.get_mut(new.policy, &new.pattern) {
                Some(sessions) => _ = sessions.insert(place(new), wanted),
                None => _ = patterns.insert(new.policy, &new.pattern, [(place(new), wanted)].into()),
            }
        }
    }

    /// Appends the sessions that want a message, by key. Each has the options of all its matching filters.
    pub fn matching(
        &self,
        (realm, uri): (RealmId, &str),
        publisher: Option<u64>,
        published: &Options,
        found: &mut Vec<(u64, Options)>,
    ) {
        let Some(patterns) = self.patterns.get(&realm) else { return };
        patterns.for_each_match(uri, |_, _, sessions| {
            let wanting = sessions.iter().filter(|((key, _), it)| !(it.no_local && Some(*key) == publisher));
            found.extend(wanting.map(|(&(key, _), wanted)| {
                let retain = published.retain && wanted.retain_as_published;
                let identifiers = Vec::from_iter((wanted.identifier > 0).then_some(wanted.identifier));
                (key, Options { qos: wanted.qos, retain, expires_ms: published.expires_ms, identifiers })
            }));
        });
        found.sort_unstable_by(|(one, its), (other, theirs)| {
            (one, &its.identifiers).cmp(&(other, &theirs.identifiers))
        });
        found.dedup_by(|(key, later), (first_key, first)| {
            if key == first_key {
                (first.qos, first.retain) = (first.qos.max(later.qos), first.retain || later.retain);
                first.identifiers.append(&mut later.identifiers);
            }
            key == first_key
        });
        found.retain(|(_, options)| options.qos > 0);
        found.iter_mut().for_each(|(_, options)| options.qos = options.qos.min(published.qos));
    }

    pub fn holdings(&self, after: Option<&Holding>) -> impl Iterator<Item = &Holding> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.holdings.range::<Holding, _>(range).map(|(holding, _)| holding)
    }
}

/// The share of a filter in [`Index::table_bytes`].
pub fn weight(filter: &Filter) -> u64 {
    FILTER_BYTES + (filter.text.len() + 3 * filter.pattern.len()) as u64
}

const FILTER_BYTES: u64 = 384;
