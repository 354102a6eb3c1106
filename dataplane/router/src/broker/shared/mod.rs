//! Shared subscriptions, or queue groups: one member of each matching group gets a message.
//!
//! ```text
//! publisher's shard ─ chooses ─┬─▶ member's shard ─▶ client     gone or not allowed: the next member
//!                              ├─▶ inbox ─▶ persistent session  QoS 1 and 2
//!                              └─▶ inbox ─▶ the group's queue   QoS 1 and 2, while no member is connected
//! ```
//! Invariants: a group's copy of a message is in one place at a time. No shard chooses for another's
//! publishers, so a group has no busiest shard.

mod choice;
pub mod members;
mod queue;
mod unacknowledged;

use crate::broker::publish::Publish;
use crate::broker::{Broker, Table};
use crate::context::{Clients, Context};
use crate::env::ShardEnv;
use crate::env::nodes::NodeSet;
use crate::mesh::{Address, Item};
use crate::routes::groups::{GroupId, Member};
use crate::routes::overlay::Source;
use crate::routes::released::{MEMBER_HEAD, write_copy};
use crate::values::delivery::{Message, Qos, Receiver};
use crate::values::extra::Extra;
use crate::values::{Publication, Published, RealmIndex};
use codec::wamp::{Payload, Serializer};
use identity::Slot;
use members::Membership;
use model::inbox::Share;
use model::metrics::Counter;
use queue::Keepers;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use unacknowledged::Unacknowledged;

/// Estimated cost of choosing and trying a member.
const TRY_NS: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The local members, by the index of their subscription.
    members: BTreeMap<u32, Membership>,
    /// Slot, route id of the pattern, and index of each.
    by_slot: BTreeSet<(Slot, u64, u32)>,
    unacknowledged: Unacknowledged,
    keepers: Keepers,
    /// The groups that get the current publication through the inbox.
    deposits: Vec<Share>,
    /// The nodes that took a copy of the current publication, and one because of which a copy was lost.
    relayed: (NodeSet, Option<u16>),
    /// Kept for its memory.
    topic: String,
}

/// A group's copy of a publication.
struct Offer<'a> {
    realm: RealmIndex,
    /// The publisher's, which selects the lane.
    slot: Slot,
    address: Address,
    published: &'a Published<'a>,
}

enum Outcome {
    Sent,
    /// The caller must hand it to the inbox.
    Deposit(Share),
    Dropped,
}

impl Shared {
    /// The number of entries in all tables.
    pub fn entries(&self) -> usize {
        self.members.len() + self.by_slot.len() + self.unacknowledged.count() + self.keepers.len()
    }

    /// Whether the subscription with this index is a member of a group.
    pub fn is_member(&self, index: u32) -> bool {
        self.members.contains_key(&index)
    }

    /// Takes the groups that get the current publication through the inbox.
    pub fn take_deposits(&mut self) -> Vec<Share> {
        std::mem::take(&mut self.deposits)
    }

    /// Adds the nodes of the chosen members to those whose acknowledgement a publisher awaits. A lane keeps
    /// its order, so one acknowledgement, of an event for nobody if need be, covers all copies before it.
    #[inline(never)]
    pub fn await_members(
        &self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        publication: u64,
        (taken, refused): (NodeSet, Option<u16>),
    ) -> (NodeSet, Option<u16>) {
        let (nodes, refused) = (self.relayed.0.minus(taken), refused.or(self.relayed.1));
        if nodes.is_empty() {
            return (taken, refused);
        }
        let published =
            &Published::new(MEMBER_HEAD, publication, &[], Serializer::MsgPack, Payload::default());
        let realm = cx.routes.realms[publish.realm].id;
        let event = Publication { realm, subscription: 0, published, wants_ack: true };
        let sent = cx.relay.publish(&mut cx.env, publish.publisher, nodes, &event);
        (taken.union(sent.0), refused.or(sent.1))
    }

    /// Sends a publication to the groups of its route, or lists them for its deposit.
    #[inline(never)]
    pub fn share(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &Table,
        publish: &Publish<'_>,
        published: Published<'_>,
    ) {
        let (Publish { publisher: slot, realm, topic, route, .. }, published) = (*publish, &published);
        self.relayed = Default::default();
        for place in 0..cx.routes.cache.at(route).groups.len() {
            let address = first_address(&cx.env, cx.routes.cache.at(route).groups[place], slot, topic);
            if let Outcome::Deposit(share) = self.offer(cx, table, Offer { realm, slot, address, published })
            {
                self.deposits.push(share);
            }
        }
    }

    /// Tries the members after that of the address until one takes the copy.
    fn offer(&mut self, cx: &mut Context<impl Clients>, table: &Table, mut offer: Offer<'_>) -> Outcome {
        let (id, published, mut refused) = (GroupId(offer.address.group), offer.published, None);
        let prefers_local = cx.routes.realms[offer.realm].rules.traffic().prefer_local;
        while let Some(group) = cx.routes.realms[offer.realm].groups.get(id) {
            cx.env.budget.spend(TRY_NS);
            // A connection that is back in a moment must not move the streams of `$oshare`.
            let (relay, slot) = (&cx.relay, offer.slot);
            let is_lost = |node| {
                relay.is_unreachable(node, slot.0) || !id.is_ordered() && relay.is_reconnecting(node, slot.0)
            };
            let among = (cx.routes.folded.live, prefers_local);
            let chosen = choice::next(group, &mut offer.address, among, is_lost, &mut cx.env);
            let queue = group.queue.as_deref().filter(|_| published.delivery().qos != Qos::Zero);
            // Only a member's shard can tell whether it is in a restricted audience.
            let is_for_all = || Extra::parse(published.extra).is_some_and(|extra| !extra.is_restricted());
            let deposit = |name: &str, member| Outcome::Deposit(Share { group: name.into(), member });
            match (chosen, queue) {
                (Some((Member { client: client @ Some(_), .. }, _)), Some(name)) if is_for_all() => {
                    return deposit(name, client);
                }
                // A denied message would come back from the queue for ever.
                (None, Some(name)) if !offer.address.was_denied => return deposit(name, None),
                (Some((_, Source::Node(node))), Some(name))
                    if is_lost(node) && !offer.address.was_denied && is_for_all() =>
                {
                    return deposit(name, None);
                }
                (None, _) => break,
                (Some((_, place)), _) => {
                    if self.send_to_member(cx, table, &mut offer, place) {
                        return Outcome::Sent;
                    } else if let Source::Node(node) = place {
                        refused = Some(node);
                    }
                }
            }
        }
        self.relayed.1 = self.relayed.1.or(refused);
        cx.env.metrics.count(Counter::DroppedNoMember);
        Outcome::Dropped
    }

    /// Returns false if the copy needs another member.
    fn send_to_member(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &Table,
        offer: &mut Offer<'_>,
        place: Source,
    ) -> bool {
        let (realm, address) = (cx.routes.realms[offer.realm].id, offer.address);
        match place {
            Source::Shard(shard) if shard == cx.env.me => self.deliver_to_member(cx, table, offer).is_some(),
            Source::Shard(shard) => {
                let batch = cx.env.mesh(shard);
                let published = offer.published.put(batch);
                batch.push(Item::Shared { realm, address, published });
                true
            }
            Source::Node(node) => {
                let (mut extra, mut nodes) = (cx.env.pool.buffer(), NodeSet::EMPTY);
                nodes.insert(node);
                let published = &write_copy(&address, offer.published, &mut extra);
                let event = Publication { realm, subscription: 0, published, wants_ack: false };
                let (taken, _) = cx.relay.publish(&mut cx.env, offer.slot, nodes, &event);
                cx.env.pool.put_back(extra);
                self.relayed.0 = self.relayed.0.union(taken);
                !taken.is_empty()
            }
        }
    }

    fn deliver_to_member(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &Table,
        offer: &mut Offer<'_>,
    ) -> Option<()> {
        let (index, published) = (table.index_of(offer.realm, offer.address.member)?, offer.published);
        let slot = *table.topics[index as usize].subscribers.first()?;
        let (wanted, subscriber) = (table.wanted(slot, index)?, table.subscribers.get(slot)?);
        let admits = |extra: Extra<'_>| {
            extra.admits(subscriber.session, subscriber.who.name(), &subscriber.who.authrole)
        };
        let is_admitted = published.extra.is_empty() || Extra::parse(published.extra).is_some_and(admits);
        if !is_admitted || !table.may_get(cx, slot, index, published.topic) {
            offer.address.was_denied = true;
            return None;
        }
        let (space, delivery) = (cx.routes.realms[offer.realm].rules.space(), published.delivery());
        let (mut name, mut bytes) = (std::mem::take(&mut self.topic), cx.env.pool.buffer());
        let payload = space.format(published.topic).bytes(published.from, published.payload, &mut bytes);
        if let Some((topic, payload)) = space.topic(published.topic, &mut name).zip(payload) {
            let token = self.keep_copy(cx, table, (slot, index), offer, wanted.qos.min(delivery.qos));
            cx.clients.shared_message(
                &mut cx.env,
                &Message { topic, delivery, payload },
                Receiver { slot, wanted },
                token,
            );
        } else {
            cx.env.metrics.count(Counter::DroppedTranscode);
        }
        self.topic = name;
        cx.env.pool.put_back(bytes);
        Some(())
    }
}

impl Broker {
    /// Takes a copy from another shard or node.
    #[inline(never)]
    pub(crate) fn receive_shared(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        address: Address,
        published: &Published<'_>,
    ) {
        let mut offer = Offer { realm, slot: Slot::NONE, address, published };
        let group = cx.routes.realms[realm].groups.get(GroupId(address.group));
        match group.and_then(|group| group.place_of(address.member)) {
            Some(place @ Source::Shard(_))
                if self.shared.send_to_member(cx, &self.table, &mut offer, place) => {}
            _ => self.shared.pass_on(cx, &self.table, offer),
        }
    }
}

fn first_address(env: &ShardEnv, group: GroupId, slot: Slot, topic: &str) -> Address {
    let key = if group.is_ordered() { env.hasher.hash_one((slot, topic)) } else { 0 };
    Address { group: group.0, key, ..Address::default() }
}
