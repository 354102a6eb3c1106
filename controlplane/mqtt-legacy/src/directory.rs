//! The entries of all mailboxes of the cluster, and the index that finds a topic's sessions.
//!
//! Of two entries with one id the later term wins, then the later version, so nodes may merge in any order. A
//! session is *current* while it is open and its client has no younger entry, not even a tombstone. Only
//! current sessions are in the index.

use crate::record::{Entry, Group, Id, Kind, Stage, encode};
use base::ids::{NodeId, RealmId};
use base::pattern::PatternMap;
use model::inbox::{Filter, Interest, client_key};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

#[derive(Default)]
pub struct Directory {
    rows: BTreeMap<Id, Row>,
    /// The XOR of the hashes in each range of ids. Zeros are left out.
    sums: Sums,
    /// All sessions by client key and birth.
    births: BTreeSet<(u64, u64, Id)>,
    current: BTreeMap<(RealmId, String), Id>,
    /// Sessions with the position of their filter.
    patterns: BTreeMap<RealmId, PatternMap<BTreeSet<(Id, usize)>>>,
    interests: BTreeMap<Interest, usize>,
    news: Vec<(Interest, bool)>,
    groups: BTreeMap<Group, usize>,
    nodes: BTreeMap<NodeId, usize>,
    tombstones: BTreeSet<(u64, Id)>,
    bytes: u64,
}

pub type Sums = BTreeMap<u16, u64>;

struct Row {
    entry: Arc<Entry>,
    hash: u64,
    is_current: bool,
}

impl Directory {
    pub fn get(&self, id: Id) -> Option<&Arc<Entry>> {
        self.rows.get(&id).map(|row| &row.entry)
    }

    pub fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.rows.values().map(|row| &row.entry)
    }

    /// Compares `entry` with the one that is known.
    pub fn rank(&self, entry: &Entry) -> Ordering {
        let order = |entry: &Entry| (entry.placement.since.term, entry.version);
        match self.rows.get(&entry.id) {
            None => Ordering::Greater,
            Some(row) if *row.entry == *entry => Ordering::Equal,
            Some(row) => order(entry).cmp(&order(&row.entry)).then_with(|| hash(entry).cmp(&row.hash)),
        }
    }

    /// Puts an entry. Returns the session that stops being current by that.
    pub fn put(&mut self, entry: Entry) -> Option<Id> {
        if self.get(entry.id).is_some_and(|old| key(old) != key(&entry)) {
            self.forget(entry.id);
        }
        let row = Row { hash: hash(&entry), entry: Arc::new(entry), is_current: false };
        self.replace(row.entry.id, key(&row.entry), Some(row))
    }

    pub fn forget(&mut self, id: Id) {
        self.replace(id, self.get(id).and_then(|entry| key(entry)), None);
    }

    fn replace(&mut self, id: Id, key: Option<u64>, row: Option<Row>) -> Option<Id> {
        let before = key.and_then(|key| self.session(key)).cloned();
        if let Some(old) = self.rows.remove(&id) {
            self.account(&old, key, false);
        }
        if let Some(row) = row {
            self.account(&row, key, true);
            self.rows.insert(id, row);
        }
        let key = key?;
        let after = self.session(key).cloned();
        let unchanged = match (&before, &after) {
            (Some(old), Some(new)) if old.id == new.id => {
                old.filters.iter().zip(&new.filters).take_while(|(old, new)| old == new).count()
            }
            _ => 0,
        };
        // New interests count first, so that those which stay never vanish in between.
        after.iter().for_each(|entry| self.count_interests(entry, key, unchanged, true));
        before.iter().for_each(|entry| self.count_interests(entry, key, unchanged, false));
        before.iter().for_each(|entry| self.index(entry, unchanged, false));
        after.iter().for_each(|entry| self.index(entry, unchanged, true));
        before.map(|entry| entry.id).filter(|&id| !self.receives(id))
    }

    fn account(&mut self, row: &Row, key: Option<u64>, is_added: bool) {
        let entry = &row.entry;
        let range = (entry.id.0 >> RANGE_SHIFT) as u16;
        let sum = self.sums.remove(&range).unwrap_or(0) ^ row.hash;
        if sum != 0 {
            self.sums.insert(range, sum);
        }
        if let Some(key) = key {
            set(&mut self.births, (key, entry.born_ms, entry.id), is_added);
        }
        if entry.stage == Stage::Open {
            let bytes =
                ENTRY_BYTES + 2 * (entry.name.len() + entry.user.len()) as u64 + weight(&entry.filters);
            self.bytes = if is_added { self.bytes + bytes } else { self.bytes - bytes };
        }
        match entry.stage {
            Stage::Gone(since) => set(&mut self.tombstones, (since, entry.id), is_added),
            _ => entry.placement.nodes().for_each(|node| _ = count(&mut self.nodes, &node, is_added)),
        }
    }

    fn count_interests(&mut self, entry: &Entry, key: u64, skipped: usize, is_added: bool) {
        let filters = entry.filters[skipped..].iter().filter(|filter| filter.qos > 0);
        let interests = filters.map(|filter| Interest::Filter {
            realm: entry.realm,
            policy: filter.policy,
            pattern: filter.pattern.clone(),
            group: filter.is_shared.then(|| filter.text.clone()),
        });
        for interest in interests.chain([Interest::Client(key)]) {
            if count(&mut self.interests, &interest, is_added) {
                self.news.push((interest, is_added));
            }
        }
    }

    fn index(&mut self, entry: &Entry, skipped: usize, is_added: bool) {
        if let Some(row) = self.rows.get_mut(&entry.id) {
            row.is_current = is_added;
        }
        let name = (entry.realm, entry.name.clone());
        if is_added {
            self.current.insert(name, entry.id);
        } else {
            self.current.remove(&name);
        }
        // A filter of QoS 0 queues nothing, but adds its options to a message that another filter queues.
        let adds_options = |it: &Filter| !it.is_shared && (it.identifier > 0 || it.retain_as_published);
        let filters = entry.filters.iter().enumerate().skip(skipped);
        for (at, filter) in filters.filter(|(_, it)| it.qos > 0 || adds_options(it)) {
            if filter.is_shared {
                count(&mut self.groups, &Group { realm: entry.realm, name: filter.text.clone() }, is_added);
                continue;
            }
            let patterns = self.patterns.entry(entry.realm).or_default();
            let mut sessions = patterns.remove(filter.policy, &filter.pattern).unwrap_or_default();
            set(&mut sessions, (entry.id, at), is_added);
            if !sessions.is_empty() {
                patterns.insert(filter.policy, &filter.pattern, sessions);
            } else if patterns.is_empty() {
                self.patterns.remove(&entry.realm);
            }
        }
    }

    /// The youngest entry of a client, in any stage.
    pub fn youngest(&self, key: u64) -> Option<&Arc<Entry>> {
        self.get(self.births.range((key, 0, Id(0))..=(key, u64::MAX, Id::LAST)).next_back()?.2)
    }

    /// The current session of a client.
    pub fn session(&self, key: u64) -> Option<&Arc<Entry>> {
        self.youngest(key).filter(|entry| entry.stage == Stage::Open)
    }

    pub fn sessions(&self, after: Option<(RealmId, String)>) -> impl Iterator<Item = &Arc<Entry>> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.current.range(range).filter_map(|(_, &id)| self.get(id))
    }

    /// An estimate of the memory that open entries take.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn session_count(&self) -> usize {
        self.current.len()
    }

    /// Whether the mailbox is known, open and not replaced.
    pub fn receives(&self, id: Id) -> bool {
        self.rows.get(&id).is_some_and(|row| {
            row.is_current || (row.entry.kind != Kind::Session && row.entry.stage == Stage::Open)
        })
    }

    pub fn for_each_match(&self, realm: RealmId, uri: &str, mut found: impl FnMut(Id, &Filter)) {
        let Some(patterns) = self.patterns.get(&realm) else { return };
        patterns.for_each_match(uri, |_, _, sessions| {
            sessions.iter().for_each(|&(id, at)| found(id, &self.rows[&id].entry.filters[at]));
        });
    }

    pub fn has_members(&self, group: &Group) -> bool {
        self.groups.contains_key(group)
    }

    pub fn interests(&self) -> impl Iterator<Item = &Interest> {
        self.interests.keys()
    }

    /// Interests that have appeared or vanished since the last call.
    pub fn take_news(&mut self) -> Vec<(Interest, bool)> {
        std::mem::take(&mut self.news)
    }

    /// The nodes that have a mailbox or a copy.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    pub fn tombstones(&self) -> &BTreeSet<(u64, Id)> {
        &self.tombstones
    }

    pub fn sums(&self) -> &Sums {
        &self.sums
    }

    /// The entries of each range in which another node differs.
    pub fn differences(&self, theirs: &Sums) -> impl Iterator<Item = Vec<Entry>> {
        self.sums.iter().filter(|(range, sum)| theirs.get(range) != Some(sum)).map(|(&range, _)| {
            let first = u64::from(range) << RANGE_SHIFT;
            let rows = self.rows.range(Id(first)..=Id(first | ((1 << RANGE_SHIFT) - 1)));
            rows.map(|(_, row)| Entry::clone(&row.entry)).collect()
        })
    }
}

/// The share of these filters in [`Directory::bytes`].
pub fn weight(filters: &[Filter]) -> u64 {
    filters.iter().map(|filter| FILTER_BYTES + (filter.text.len() + 3 * filter.pattern.len()) as u64).sum()
}

fn key(entry: &Entry) -> Option<u64> {
    (entry.kind == Kind::Session).then(|| client_key(entry.realm, &entry.name))
}

fn hash(entry: &Entry) -> u64 {
    let hash = blake3::hash(&encode(entry));
    u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

fn set<T: Ord>(set: &mut BTreeSet<T>, value: T, is_added: bool) {
    if is_added {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

/// Counts `key` up or down. True if it has appeared or vanished.
fn count<T: Ord + Clone>(counts: &mut BTreeMap<T, usize>, key: &T, is_added: bool) -> bool {
    match (counts.get_mut(key), is_added) {
        (None, true) => return counts.insert(key.clone(), 1).is_none(),
        (None | Some(1), false) => return counts.remove(key).is_some(),
        (Some(count), true) => *count += 1,
        (Some(count), false) => *count -= 1,
    }
    false
}

const ENTRY_BYTES: u64 = 512;
const FILTER_BYTES: u64 = 384;
/// Divides the ids into 4,096 ranges.
const RANGE_SHIFT: u32 = 52;
