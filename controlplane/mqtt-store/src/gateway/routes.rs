//! Which partitions have which interests. A node knows no more of the sessions that it has no replica of.

use crate::event::Holding;
use base::ids::RealmId;
use base::pattern::PatternMap;
use foldhash::HashMap;
use model::inbox::{Deposit, Interest, Share};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// A partition's index in the gateway's tables.
pub type Place = u16;
pub type Places = SmallVec<[Place; 8]>;

/// Each with the number of the partition's list that named the interest last.
type Marks = SmallVec<[(Place, u16); 4]>;

#[derive(Default)]
pub struct Routes {
    clients: HashMap<u64, Marks>,
    filters: BTreeMap<RealmId, PatternMap<Marks>>,
    groups: BTreeMap<Interest, Marks>,
    /// The same groups, by realm and name.
    group_names: BTreeSet<(RealmId, String)>,
    /// The holdings that are no interests.
    others: BTreeMap<Holding, Marks>,
    /// Interests that have appeared or vanished since the last look.
    pub news: Vec<(Interest, bool)>,
    /// The keys of clients that have a session in several partitions.
    pub twins: BTreeSet<u64>,
}

impl Routes {
    /// `list`: none if the holding has vanished.
    pub fn set(&mut self, holding: Holding, place: Place, list: Option<u16>) {
        let change = |marks: &mut Marks| {
            let existed = !marks.is_empty();
            marks.retain(|(marked, _)| *marked != place);
            marks.extend(list.map(|list| (place, list)));
            (existed, marks.len())
        };
        let Holding::Interest(interest) = holding else {
            if change(self.others.entry(holding.clone()).or_default()).1 == 0 {
                self.others.remove(&holding);
            }
            return;
        };
        let (existed, count) = match &interest {
            Interest::Client(key) => {
                let (existed, count) = change(self.clients.entry(*key).or_default());
                if count == 0 {
                    self.clients.remove(key);
                }
                let _ = if count > 1 { self.twins.insert(*key) } else { self.twins.remove(key) };
                (existed, count)
            }
            Interest::Filter { realm, policy, pattern, group: None } => {
                let patterns = self.filters.entry(*realm).or_default();
                let mut marks = patterns.remove(*policy, pattern).unwrap_or_default();
                let changed = change(&mut marks);
                if !marks.is_empty() {
                    patterns.insert(*policy, pattern, marks);
                } else if patterns.is_empty() {
                    self.filters.remove(realm);
                }
                changed
            }
            Interest::Filter { .. } | Interest::Everything => {
                let mut marks = self.groups.remove(&interest).unwrap_or_default();
                let changed = change(&mut marks);
                self.groups.extend((!marks.is_empty()).then(|| (interest.clone(), marks)));
                changed
            }
        };
        if existed != (count > 0) {
            if let Interest::Filter { realm, group: Some(name), .. } = &interest {
                let (names, name) = (&mut self.group_names, (*realm, name.clone()));
                let _ = if count > 0 { names.insert(name) } else { names.remove(&name) };
            }
            self.news.push((interest, count > 0));
        }
    }

    /// Drops the holdings of a partition that this list has not named.
    pub fn end_list(&mut self, place: Place, list: u16) {
        let is_stale = |marks: &Marks| marks.iter().any(|it| it.0 == place && it.1 != list);
        let others = self.others.iter().filter(|(_, marks)| is_stale(marks)).map(|(it, _)| it.clone());
        let stale: Vec<_> = self.select(is_stale).into_iter().map(Holding::Interest).chain(others).collect();
        stale.into_iter().for_each(|holding| self.set(holding, place, None));
    }

    pub fn all(&self) -> Vec<Interest> {
        self.select(|_| true)
    }

    fn select(&self, is_wanted: impl Fn(&Marks) -> bool) -> Vec<Interest> {
        let clients = self.clients.iter().filter(|(_, marks)| is_wanted(marks));
        let mut found: Vec<_> = clients.map(|(key, _)| Interest::Client(*key)).collect();
        for (&realm, patterns) in &self.filters {
            let wanted = patterns.iter().filter(|(.., marks)| is_wanted(marks));
            let interest = |(policy, it, _): (_, &str, _)| Interest::Filter {
                realm,
                policy,
                pattern: it.into(),
                group: None,
            };
            found.extend(wanted.map(interest));
        }
        found.extend(self.groups.iter().filter(|(_, marks)| is_wanted(marks)).map(|(it, _)| it.clone()));
        found
    }

    pub fn client_count(&self) -> usize {
        self.clients.len()
    }

    pub fn places_of(&self, key: u64) -> impl Iterator<Item = Place> {
        self.clients.get(&key).into_iter().flatten().map(|(place, _)| *place)
    }

    /// The partitions that have a queue of the group with this key.
    pub fn queues_of(&self, key: u64) -> impl Iterator<Item = Place> {
        self.others.get(&Holding::Queue(key)).into_iter().flatten().map(|(place, _)| *place)
    }

    /// Each realm with each partition that has anything of it.
    pub fn realms(&self) -> impl Iterator<Item = (RealmId, Place)> {
        let realms = self.others.iter().map_while(|(holding, marks)| match holding {
            Holding::Realm(realm) => Some((*realm, marks)),
            Holding::Interest(_) | Holding::Queue(_) => None,
        });
        realms.flat_map(|(realm, marks)| marks.iter().map(move |(place, _)| (realm, *place)))
    }

    /// It may name a place twice.
    pub fn matching(&self, realm: RealmId, uri: &str, places: &mut Places) {
        if let Some(patterns) = self.filters.get(&realm) {
            patterns.for_each_match(uri, |_, _, marks| places.extend(marks.iter().map(|(place, _)| *place)));
        }
    }

    /// Has the queues of the matching groups get a deposit, where it names no member.
    pub fn add_groups(&self, deposit: &mut Deposit) {
        for interest in self.groups.keys() {
            if let Interest::Filter { realm, policy, pattern, group: Some(group) } = interest
                && (*realm == deposit.realm && deposit.qos > 0)
                && deposit.uri.as_ref().is_some_and(|uri| base::uri::matches(pattern, *policy, uri))
                && deposit.shares.iter().all(|share| share.group != *group)
            {
                deposit.shares.push(Share { group: group.clone(), member: None });
            }
        }
    }

    pub fn has_group(&self, realm: RealmId, name: String) -> bool {
        self.group_names.contains(&(realm, name))
    }
}
