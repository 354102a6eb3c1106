//! The directory of shared subscriptions: every shard knows each group of a realm and where its members are.
//!
//! A member's shard holds [a route](super::released) for it, from which the others learn of it.
//!
//! Invariant: a group exists while it has a member or a queue.

use crate::env::nodes::NodeSet;
use crate::routes::Routes;
use crate::routes::overlay::Source;
use crate::routes::released::{MEMBER_HEAD, TopicRoute};
use crate::routes::resolve::holders;
use crate::values::RealmIndex;
use base::ids::{Match, RealmId, RouteKind, route_id};
use base::pattern::PatternMap;
use codec::mqtt::Filter;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

#[derive(Debug, Default)]
pub struct Groups {
    by_id: BTreeMap<GroupId, Group>,
    by_pattern: PatternMap<Vec<GroupId>>,
    /// The routes of members on other shards and nodes.
    remote: BTreeSet<Box<str>>,
}

/// A hash of the whole filter, equal on all nodes. The lowest bit is set for `$oshare`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct GroupId(pub u64);

#[derive(Debug, Default)]
pub struct Group {
    /// Sorted by member.
    members: Vec<(Member, Source)>,
    /// The group's name in the inbox, if it has a queue there.
    pub queue: Option<Box<str>>,
    /// The id after that of the member that this shard chose last.
    pub turn: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Member {
    /// The id of its subscription.
    pub id: u64,
    /// Its [`model::inbox::client_key`], if it gets QoS 1 and 2 through a persistent session.
    pub client: Option<u64>,
    /// It has many unacknowledged messages.
    pub is_busy: bool,
}

/// The contents of a member's route.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    pub group: GroupId,
    pub member: Member,
    pub pattern: (Match, &'a str),
}

impl GroupId {
    /// `text` is the filter as clients write it, with `$share` and the name.
    pub fn of(realm: RealmId, text: &str, (policy, pattern): (Match, &str)) -> Self {
        let is_ordered = Filter::parse(text).is_ok_and(|it| it.group.is_some_and(|group| group.ordered));
        let hash = route_id(realm, RouteKind::Topic, policy, &format!("{pattern} {text}"));
        Self(hash << 1 | u64::from(is_ordered))
    }

    pub(crate) fn is_ordered(self) -> bool {
        self.0 & 1 == 1
    }
}

/// The filter in a group's full name.
pub(crate) fn filter_of(name: &str) -> Option<&str> {
    Filter::parse(name).ok().map(|it| it.filter)
}

impl Group {
    pub fn size(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn place_of(&self, id: u64) -> Option<Source> {
        let at = self.members.binary_search_by_key(&id, |(member, _)| member.id).ok()?;
        Some(self.members[at].1)
    }

    /// The members that can be reached, by ascending id from `first` on, and then those before it.
    pub fn ring(&self, first: u64, live: NodeSet) -> impl Iterator<Item = (Member, Source)> {
        let (before, after) = self.members.split_at(self.members.partition_point(|(it, _)| it.id < first));
        after.iter().chain(before).copied().filter(move |(_, place)| match place {
            Source::Shard(_) => true,
            Source::Node(node) => live.contains(*node),
        })
    }
}

impl Groups {
    pub fn get(&mut self, id: GroupId) -> Option<&mut Group> {
        self.by_id.get_mut(&id)
    }

    /// The number of groups with exactly this pattern.
    pub fn count(&self, (policy, pattern): (Match, &str)) -> usize {
        self.by_pattern.get(policy, pattern).map_or(0, Vec::len)
    }

    #[inline]
    pub fn matching(&self, uri: &str) -> Box<[GroupId]> {
        let mut found = Vec::new();
        if !self.by_id.is_empty() {
            self.by_pattern.for_each_match(uri, |_, _, ids| found.extend_from_slice(ids));
        }
        found.into()
    }

    /// Changes a group. Returns whether it began or ended by that.
    fn change(
        &mut self,
        id: GroupId,
        (policy, pattern): (Match, &str),
        change: impl FnOnce(&mut Group),
    ) -> bool {
        let existed = self.by_id.contains_key(&id);
        // A colliding id must not bring a member the messages of another pattern.
        if existed && !self.by_pattern.get(policy, pattern).is_some_and(|ids| ids.contains(&id)) {
            return false;
        }
        let group = self.by_id.entry(id).or_default();
        change(group);
        let exists = !group.members.is_empty() || group.queue.is_some();
        if !exists {
            self.by_id.remove(&id);
        }
        if exists != existed {
            let mut ids = self.by_pattern.remove(policy, pattern).unwrap_or_default();
            ids.retain(|other| *other != id);
            ids.extend(exists.then_some(id));
            if !ids.is_empty() {
                self.by_pattern.insert(policy, pattern, ids);
            }
        }
        exists != existed
    }
}

impl Routes {
    /// Adds or moves a member, or without a place removes it.
    pub(crate) fn place_member(&mut self, realm: RealmIndex, entry: &Entry<'_>, place: Option<Source>) {
        self.change_group(realm, entry.group, entry.pattern, |Group { members, .. }| {
            match (members.binary_search_by_key(&entry.member, |(member, _)| *member), place) {
                (Ok(at), Some(place)) => members[at].1 = place,
                (Ok(at), None) => _ = members.remove(at),
                (Err(at), Some(place)) => members.insert(at, (entry.member, place)),
                (Err(_), None) => {}
            }
        });
    }

    pub(crate) fn change_group(
        &mut self,
        realm: RealmIndex,
        id: GroupId,
        pattern: (Match, &str),
        change: impl FnOnce(&mut Group),
    ) {
        if self.realms[realm].groups.change(id, pattern, change) {
            self.changed(realm, RouteKind::Topic, pattern.0, pattern.1);
        }
    }

    /// Brings the directory up to date with a route of another shard or node, if it is a member's.
    pub(super) fn follow_member(&mut self, index: RealmIndex, route: &str) {
        let Some(TopicRoute::Member(entry)) = TopicRoute::decode(route) else { return };
        let realm = &mut self.realms[index];
        let found = holders(realm, &self.folded, (RouteKind::Topic, Match::Exact, route));
        let shard = found.shards.without(self.me).iter().next().map(Source::Shard);
        let place = shard.or(found.nodes.iter().next().map(Source::Node));
        if place.is_some() {
            realm.groups.remote.insert(route.into());
        } else if !realm.groups.remote.remove(route) {
            return;
        }
        self.place_member(index, &entry, place);
    }

    /// Follows the first route after `last` in directory or snapshot, which may differ without any route
    /// change. Returns false if there is none.
    pub fn sweep_member(&mut self, index: RealmIndex, last: &mut String) -> bool {
        let (realm, after) = (&self.realms[index], MEMBER_HEAD.max(last));
        let known = realm.groups.remote.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).next();
        let listed = self.folded.topic_after(realm.id, after).filter(|route| route.starts_with(MEMBER_HEAD));
        let Some(next) = known.map(|route| &**route).into_iter().chain(listed).min() else { return false };
        next.clone_into(last);
        self.follow_member(index, last);
        true
    }
}
