//! The members on this shard. Each has a [`Topic`] of its own with the group's pattern, so permissions,
//! limits and the meta API treat it as any subscription. Its route is its entry in the directory of groups.

use crate::broker::subscribe::Subscribe;
use crate::broker::{Broker, Topic};
use crate::context::RouterError;
use crate::context::{Clients, Context, Request};
use crate::routes::groups::{Entry, GroupId, Member, PATTERN_BYTES_MAX};
use crate::routes::overlay::Source;
use crate::routes::spread::{announce, withdraw};
use crate::values::RealmIndex;
use base::ids::{Match, RealmId, RouteKind, route_id};
use identity::Slot;
use model::metrics::Counter;
use model::uplink::Claim;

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
pub(crate) struct Membership {
    group: GroupId,
    slot: Slot,
    pub(super) member: Member,
    pub(super) unacknowledged_bytes: usize,
}

/// The subscription id of a session's shared filter.
pub fn member_id(realm: RealmId, session: u64, text: &str) -> u64 {
    route_id(realm, RouteKind::Topic, Match::Exact, &format!("{session} {text}"))
}

impl Topic {
    /// Its entry in the directory, if it is a member's.
    pub fn entry(&self) -> Option<Entry<'_>> {
        let Membership { group, member, .. } = **self.membership.as_ref()?;
        Some(Entry { group, member, pattern: (self.policy, &self.uri) })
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
            self.change_member(cx, index, |own| own.client = member.client);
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
        let (topic, entry) = (&mut self.topics[index as usize], Entry { group, member, pattern });
        topic.membership = Some(Box::new(Membership { group, slot, member, unacknowledged_bytes: 0 }));
        let token = topic.route_acks.token;
        self.shared.members.insert((slot, route_id(realm_id, RouteKind::Topic, policy, uri), index));
        enter(cx, realm, &entry, token);
        if self.keep_group(&mut cx.env, realm_id, &entry, text, token) {
            let route_acks = &mut self.topics[index as usize].route_acks;
            route_acks.missing = route_acks.missing.with(cx.env.me);
            self.awaited.insert(token, index);
        }
        Some(index)
    }

    /// Ends the membership of a topic that was removed.
    pub(crate) fn remove_member(&mut self, cx: &mut Context<impl Clients>, index: u32, topic: &Topic) {
        let Some((membership, entry)) = topic.membership.as_ref().zip(topic.entry()) else { return };
        let pattern = route_id(cx.routes.realms[topic.realm].id, RouteKind::Topic, topic.policy, &topic.uri);
        self.shared.members.remove(&(membership.slot, pattern, index));
        remove(cx, topic.realm, &entry);
        self.release_group(&mut cx.env, entry.group);
    }

    /// Stops choosing a client whose connection ends. Its subscriptions may end turns later.
    pub(super) fn retire_members(&self, cx: &mut Context<impl Clients>, slot: Slot) {
        for &(.., index) in self.shared.members.range((slot, 0, 0)..=(slot, u64::MAX, u32::MAX)) {
            let topic = &self.topics[index as usize];
            topic.entry().iter().for_each(|entry| cx.routes.place_member(topic.realm, entry, None));
        }
    }

    /// Whether a session is in a group whose pattern has this route id.
    pub fn is_in_group(&self, slot: Slot, pattern: u64) -> bool {
        self.shared.members.range((slot, pattern, 0)..=(slot, pattern, u32::MAX)).next().is_some()
    }

    /// Replaces a member's entry. The new one comes first, so the member is never missing.
    pub(super) fn change_member(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        change: impl FnOnce(&mut Member),
    ) {
        let topic = &mut self.topics[index as usize];
        let Some(membership) = &mut topic.membership else { return };
        let member = membership.member;
        change(&mut membership.member);
        if let Some(entry) = topic.entry().filter(|entry| entry.member != member) {
            let token = cx.env.token();
            enter(cx, topic.realm, &entry, token);
            remove(cx, topic.realm, &Entry { member, ..entry });
        }
    }
}

fn enter(cx: &mut Context<impl Clients>, index: RealmIndex, entry: &Entry<'_>, token: u64) {
    cx.routes.place_member(index, entry, Some(Source::Shard(cx.env.me)));
    let (realm, kind, policy, uri) =
        (cx.routes.realms[index].id, RouteKind::Topic, Match::Exact, entry.route());
    announce(
        &mut cx.env,
        &mut cx.relay,
        Claim::Routed { realm, kind, policy, uri: uri.clone() },
        (realm, kind, policy, &uri),
        token,
    );
}

fn remove(cx: &mut Context<impl Clients>, realm: RealmIndex, entry: &Entry<'_>) {
    cx.routes.place_member(realm, entry, None);
    withdraw(
        &mut cx.env,
        &mut cx.relay,
        cx.routes.realms[realm].id,
        RouteKind::Topic,
        Match::Exact,
        &entry.route(),
    );
}
