//! Groups of sessions: joins, and broadcasts to the members.
//!
//! Each join is a [mark](model::mark), from which control planes list the members. A broadcast is an event
//! of `wamp.group.NAME` that only members get. A shard with members also claims a route for the group, so
//! that broadcasts go to no node without members, and never to one of a release without groups.

use crate::broker::Broker;
use crate::broker::marks::{claim, release};
use crate::broker::publish::Remote;
use crate::context::{Clients, Context};
use crate::env::ShardEnv;
use crate::env::nodes::NodeSet;
use crate::routes::released::TopicRoute;
use crate::values::Published;
use crate::values::extra::FOR_MEMBERS;
use base::ids::RealmId;
use codec::wamp::{Payload, Serializer};
use identity::Slot;
use model::mark;
use model::metrics::Counter;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

#[derive(Debug, Default)]
pub struct Memberships {
    /// By slot and group: how often the session has joined.
    joins: BTreeMap<Slot, BTreeMap<Box<str>, u32>>,
    /// The number of this shard's members of each group.
    sizes: BTreeMap<(RealmId, Box<str>), u32>,
    /// The sum of `joins`.
    total: usize,
}

impl Memberships {
    pub fn has_room(&self, slot: Slot, more: usize) -> bool {
        let held: u32 = self.joins.get(&slot).map_or(0, |groups| groups.values().sum());
        held as usize + more <= JOINS_OF_SESSION_MAX && self.total + more <= JOINS_OF_SHARD_MAX
    }

    /// Whether the session in a slot is a member of the group whose topic this is.
    pub(super) fn admits(&self, slot: Slot, topic: &str) -> bool {
        let both = self.joins.get(&slot).zip(topic.strip_prefix(TOPICS));
        both.is_some_and(|(groups, group)| groups.contains_key(group))
    }

    pub(super) fn routes_of(&self, slot: Slot) -> impl Iterator<Item = String> {
        self.joins.get(&slot).into_iter().flatten().map(|(group, _)| route(group))
    }

    /// Ends all memberships of a session.
    pub(super) fn end(&mut self, env: &mut ShardEnv, realm: RealmId, slot: Slot) {
        for (group, joins) in self.joins.remove(&slot).unwrap_or_default() {
            self.total -= joins as usize;
            self.shrink(env, realm, group);
        }
    }

    fn shrink(&mut self, env: &mut ShardEnv, realm: RealmId, group: Box<str>) {
        let Entry::Occupied(mut size) = self.sizes.entry((realm, group)) else { return };
        *size.get_mut() -= 1;
        if *size.get() == 0 {
            let ((_, group), _) = size.remove_entry();
            release(env, realm, route(&group));
        }
    }
}

impl Broker {
    /// Returns how often the session has joined the group now. Ask [`Memberships::has_room`] first.
    pub fn join_group(&mut self, cx: &mut Context<impl Clients>, slot: Slot, group: &str) -> u32 {
        let realm = self.realm_of(cx, slot);
        let Memberships { joins, sizes, total } = &mut self.memberships;
        let joins = joins.entry(slot).or_default().entry(group.into()).or_default();
        *joins += 1;
        *total += 1;
        let nth = *joins;
        if nth == 1 {
            let size = sizes.entry((realm, group.into())).or_default();
            *size += 1;
            if *size == 1 {
                claim(&mut cx.env, realm, route(group));
            }
        }
        self.mark(cx, slot, &mark::join(group, nth));
        nth
    }

    /// Takes one join back and returns how many remain. `None`: the session is no member.
    pub fn leave_group(&mut self, cx: &mut Context<impl Clients>, slot: Slot, group: &str) -> Option<u32> {
        let realm = self.realm_of(cx, slot);
        let groups = self.memberships.joins.get_mut(&slot)?;
        let joins = groups.get_mut(group)?;
        *joins -= 1;
        let remaining = *joins;
        if remaining == 0 {
            groups.remove(group);
            self.memberships.shrink(&mut cx.env, realm, group.into());
        }
        self.memberships.total -= 1;
        self.unmark(cx, slot, &mark::join(group, remaining + 1));
        Some(remaining)
    }

    /// Sends a session's payload to all members, or to this node's. Returns the id of the publication.
    pub fn broadcast(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        group: &str,
        is_local: bool,
        (from, payload): (Serializer, Payload<'_>),
    ) -> u64 {
        let (realm, topic, publication) =
            (self.table.subscriber(slot).realm, &topic(group), cx.env.global_id());
        cx.env.metrics.count(Counter::Publishes);
        if let Some(at) = cx.routes.subscribed_router_topic(realm, topic) {
            let nodes = if is_local { NodeSet::EMPTY } else { cx.routes.nodes_of_group(realm, group) };
            let mut remote = Remote::of(realm, cx.routes.cache.at(at));
            remote.nodes = remote.nodes.intersection(nodes);
            let published = Published::new(topic, publication, &FOR_MEMBERS, from, payload);
            self.deliver(cx, at, &published, Slot::NONE);
            remote.forward(cx, slot, &published, false);
        }
        publication
    }
}

/// The topic of a group's broadcasts.
pub fn topic(group: &str) -> String {
    [TOPICS, group].concat()
}

fn route(group: &str) -> String {
    TopicRoute::Group(group).encode().1
}

const TOPICS: &str = "wamp.group.";
pub const NAME_BYTES_MAX: usize = 512;
pub const JOINS_OF_SESSION_MAX: usize = 1_024;
pub const JOINS_OF_SHARD_MAX: usize = 1 << 17;

const _: () = assert!(NAME_BYTES_MAX + 32 <= mark::TEXT_BYTES_MAX);
