//! The members on this shard. Each has a subscription of its own, so permissions, limits and the meta API
//! apply as usual. That subscription is in no routing table: publishers find the member in the directory.

use crate::broker::shared::Shared;
use crate::broker::subscribe::Subscribe;
use crate::broker::{Broker, Table, Topic, routing};
use crate::context::{Clients, Context, Request};
use crate::error::RouterError;
use crate::routes::groups::{Entry, GroupId, Member};
use crate::routes::overlay::Source;
use crate::routes::released::{PATTERN_BYTES_MAX, TopicRoute};
use crate::values::RealmIndex;
use base::ids::{Match, RealmId, RouteKind, route_id};
use identity::Slot;
use model::metrics::Counter;

/// Members of a group in the cluster; `$oshare` ranks all of them for each message.
const MEMBERS_MAX: usize = 10_000;
/// Groups with one filter; the publisher's shard sends each its own copy.
const GROUPS_MAX: usize = 1_000;
/// A group's name is stored with each of its messages.
const TEXT_BYTES_MAX: usize = 1_024;

/// The part of a SUBSCRIBE that makes it shared.
#[derive(Clone, Copy, Debug)]
pub struct Joining<'a> {
    /// The whole filter.
    pub text: &'a str,
    pub member: Member,
}

#[derive(Debug)]
pub(super) struct Membership {
    group: GroupId,
    slot: Slot,
    pub(super) member: Member,
    /// Of the copies that this shard keeps for it.
    pub(super) unacknowledged_bytes: usize,
    /// These copies are many.
    pub(super) has_many_copies: bool,
    /// Many messages wait in its persistent session.
    has_long_backlog: bool,
}

/// The subscription id of a session's shared filter.
pub fn member_id(realm: RealmId, session: u64, text: &str) -> u64 {
    route_id(realm, RouteKind::Topic, Match::Exact, &format!("{session} {text}"))
}

impl Shared {
    /// The entry in the directory of the member whose subscription is at `index`, if it is a member's.
    pub fn entry<'a>(&self, index: u32, topic: &'a Topic) -> Option<Entry<'a>> {
        let Membership { group, member, .. } = *self.members.get(&index)?;
        Some(Entry { group, member, pattern: (topic.policy, &topic.uri) })
    }

    /// Removes the member of a subscription that has ended. Returns false if it was no member's.
    pub fn remove_member(&mut self, cx: &mut Context<impl Clients>, index: u32, topic: &Topic) -> bool {
        let Some((entry, own)) = self.entry(index, topic).zip(self.members.remove(&index)) else {
            return false;
        };
        let pattern = route_id(cx.routes.realms[topic.realm].id, RouteKind::Topic, topic.policy, &topic.uri);
        self.by_slot.remove(&(own.slot, pattern, index));
        remove(cx, topic.realm, entry);
        self.release_group(&mut cx.env, entry.group);
        true
    }

    /// Replaces a member's entry. The new one comes first, so the member is never missing.
    fn change_member(
        &mut self,
        cx: &mut Context<impl Clients>,
        (index, topic): (u32, &Topic),
        change: impl FnOnce(&mut Member),
    ) {
        let Some((old, own)) = self.entry(index, topic).zip(self.members.get_mut(&index)) else { return };
        change(&mut own.member);
        if own.member != old.member {
            let token = cx.env.token();
            enter(cx, topic.realm, Entry { member: own.member, ..old }, token);
            remove(cx, topic.realm, old);
        }
    }

    /// Tells all shards if a member has become busy, or has caught up.
    pub(super) fn update_busy(&mut self, cx: &mut Context<impl Clients>, table: &Table, index: u32) {
        let is_busy = self.members.get(&index).is_some_and(|it| it.has_many_copies || it.has_long_backlog);
        self.change_member(cx, (index, &table.topics[index as usize]), |member| member.is_busy = is_busy);
    }

    /// The indexes of a session's memberships.
    fn memberships(&self, slot: Slot) -> impl Iterator<Item = u32> {
        self.by_slot.range((slot, 0, 0)..=(slot, u64::MAX, u32::MAX)).map(|&(.., index)| index)
    }

    /// Stops choosing a client whose connection ends. Its subscriptions may end turns later.
    pub(super) fn retire_members(&self, cx: &mut Context<impl Clients>, table: &Table, slot: Slot) {
        for index in self.memberships(slot) {
            let topic = &table.topics[index as usize];
            self.entry(index, topic)
                .iter()
                .for_each(|entry| cx.routes.place_member(topic.realm, entry, None));
        }
    }
}

impl Broker {
    /// The topic of a member, which is `known` if it subscribes again. `None`: the request was refused.
    pub(crate) fn add_member(
        &mut self,
        cx: &mut Context<impl Clients>,
        (slot, request): (Slot, u64),
        &Subscribe { realm, policy, uri, .. }: &Subscribe<'_>,
        Joining { text, member }: Joining<'_>,
        known: Option<u32>,
    ) -> Option<u32> {
        if let Some(index) = known {
            self.shared.change_member(cx, (index, &self.table.topics[index as usize]), |own| {
                own.client = member.client
            });
            return known;
        }
        let state = &mut cx.routes.realms[realm];
        let (realm_id, pattern) = (state.id, (policy, uri));
        let group = GroupId::of(realm_id, text, pattern);
        let limit = match state.groups.get(group).map(|group| group.size()) {
            _ if uri.len() > PATTERN_BYTES_MAX || text.len() > TEXT_BYTES_MAX => Some(format!(
                "a shared filter may have {PATTERN_BYTES_MAX} bytes, {TEXT_BYTES_MAX} with its group"
            )),
            Some(MEMBERS_MAX..) => Some(format!("a group may have {MEMBERS_MAX} members")),
            None if state.groups.count(pattern) >= GROUPS_MAX => {
                Some(format!("a filter may have {GROUPS_MAX} groups"))
            }
            _ => None,
        };
        if let Some(text) = limit {
            cx.env.metrics.count(Counter::LimitReached);
            cx.refuse(slot, Request::Subscribe, request, RouterError::Unavailable, &text);
            return None;
        }
        let index = self.add_topic(cx, realm, member.id, pattern);
        let (token, entry) =
            (self.table.topics[index as usize].route_acks.token, Entry { group, member, pattern });
        let (unacknowledged_bytes, has_many_copies, has_long_backlog) = Default::default();
        let own = Membership { group, slot, member, unacknowledged_bytes, has_many_copies, has_long_backlog };
        self.shared.members.insert(index, own);
        self.shared.by_slot.insert((slot, route_id(realm_id, RouteKind::Topic, policy, uri), index));
        enter(cx, realm, entry, token);
        if self.shared.keep_group(&mut cx.env, realm_id, &entry, text, token) {
            let route_acks = &mut self.table.topics[index as usize].route_acks;
            route_acks.missing = route_acks.missing.with(cx.env.me);
            self.awaited.insert(token, index);
        }
        Some(index)
    }

    /// Takes the inbox's report on a persistent session. A long backlog makes it busy in all its groups.
    pub fn set_backlog(&mut self, cx: &mut Context<impl Clients>, slot: Slot, is_long: bool) {
        for index in self.shared.memberships(slot).collect::<Vec<_>>() {
            self.shared.members.entry(index).and_modify(|it| it.has_long_backlog = is_long);
            self.shared.update_busy(cx, &self.table, index);
        }
    }

    /// Whether a session is in a group whose pattern has this route id.
    pub fn is_in_group(&self, slot: Slot, pattern: u64) -> bool {
        self.shared.by_slot.range((slot, pattern, 0)..=(slot, pattern, u32::MAX)).next().is_some()
    }
}

fn enter(cx: &mut Context<impl Clients>, realm: RealmIndex, entry: Entry<'_>, token: u64) {
    cx.routes.place_member(realm, &entry, Some(Source::Shard(cx.env.me)));
    routing::announce(cx, realm, TopicRoute::Member(entry), token);
}

fn remove(cx: &mut Context<impl Clients>, realm: RealmIndex, entry: Entry<'_>) {
    cx.routes.place_member(realm, &entry, None);
    routing::withdraw(cx, realm, TopicRoute::Member(entry));
}
