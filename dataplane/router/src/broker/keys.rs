//! Sharded subscriptions (WAMP, advanced profile, "Sharded Subscriptions"): of the subscribers with a node
//! key, only those of one key get an event with a resource key, always the same ones while they are there.
//!
//! Each shard chooses that node key itself, so it must know all keys of a subscription in the cluster. They
//! spread as [routes](crate::routes::released), which the shards of their subscribers hold.
//!
//! Each node key gets a score, a hash of it and the resource key, and the greatest wins (rendezvous hashing,
//! Thaler and Ravishankar 1998). All shards agree, and a key that comes or goes moves only its own events.

use crate::broker::{Broker, routing};
use crate::context::{Clients, Context};
use crate::routes::Routes;
use crate::routes::released::TopicRoute;
use identity::Slot;
use std::collections::BTreeMap;

/// Limit on the node keys of one subscription on one shard: each is a route, and scored for each event.
pub(crate) const NODE_KEYS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Keys {
    /// Node key of each local subscriber, by slot.
    local: BTreeMap<Slot, u64>,
    /// Number of local subscribers of each key.
    counts: BTreeMap<u64, u32>,
    /// All keys in the cluster, and the version of the realm's routes that they were read from.
    all: (u64, Vec<u64>),
}

impl Keys {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.local.is_empty()
    }

    pub fn has(&self, slot: Slot) -> bool {
        self.local.contains_key(&slot)
    }

    /// Whether a subscriber with this key would exceed the limit.
    pub fn is_full_for(&self, key: u64) -> bool {
        self.counts.len() >= NODE_KEYS_MAX && !self.counts.contains_key(&key)
    }

    /// The node key whose subscribers get an event; `None` if no local subscriber has a key.
    pub fn chosen(&self, resource_key: u64) -> Option<u64> {
        let keys = self.all.1.iter().copied();
        let winner = || keys.max_by_key(|key| (score(resource_key, *key), *key));
        (!self.is_empty()).then(winner).flatten()
    }

    /// Whether the subscriber in a slot gets an event for the chosen key.
    pub fn admits(&self, slot: Slot, chosen: u64) -> bool {
        self.local.get(&slot).is_none_or(|key| *key == chosen)
    }

    /// The keys of local subscribers, which this shard announces.
    pub fn announced(&self) -> impl Iterator<Item = u64> {
        self.counts.keys().copied()
    }

    /// Changes a subscriber's key. Returns the key without local subscribers now, and the one that is new.
    fn set(&mut self, slot: Slot, key: Option<u64>) -> [Option<u64>; 2] {
        let old = match key {
            Some(key) => self.local.insert(slot, key),
            None => self.local.remove(&slot),
        };
        if old == key {
            return [None; 2];
        }
        let begun = key.filter(|key| {
            let count = self.counts.entry(*key).or_default();
            *count += 1;
            *count == 1
        });
        let ended =
            old.filter(|old| *self.counts.entry(*old).and_modify(|count| *count -= 1).or_default() == 0);
        ended.iter().for_each(|key| _ = self.counts.remove(key));
        [ended, begun]
    }
}

/// The score of a node key for a resource key (the finalizer of MurmurHash3, twice).
pub(super) fn score(resource_key: u64, node_key: u64) -> u64 {
    let mix = |mut hash: u64| {
        hash = (hash ^ hash >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
        hash = (hash ^ hash >> 33).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        hash ^ hash >> 33
    };
    mix(mix(resource_key).wrapping_add(node_key))
}

impl Broker {
    /// Sets or removes the node key of a subscriber and updates the routes of the keys.
    pub(super) fn set_node_key(
        &mut self,
        cx: &mut Context<impl Clients>,
        topic: u32,
        slot: Slot,
        key: Option<u64>,
    ) {
        let state = &mut self.table.topics[topic as usize];
        let (realm, subscription) = (state.realm, state.id);
        let [ended, begun] = state.keys.set(slot, key);
        // No need to wait for acknowledgements: the session's later messages follow on the same path.
        if let Some(key) = begun {
            let token = cx.env.token();
            routing::announce(cx, realm, TopicRoute::NodeKey(subscription, key), token);
        }
        if let Some(key) = ended {
            routing::withdraw(cx, realm, TopicRoute::NodeKey(subscription, key));
        }
        if begun.is_some() || ended.is_some() {
            cx.routes.changing(realm);
        }
    }

    /// Updates the list of all keys in the cluster, before an event with a resource key is delivered.
    #[cold]
    pub(super) fn refresh_keys(&mut self, routes: &Routes, topic: u32) {
        let topic = &mut self.table.topics[topic as usize];
        let version = routes.version(topic.realm);
        if topic.keys.is_empty() || topic.keys.all.0 == version {
            return;
        }
        let mut all = routes.node_keys(topic.realm, topic.id);
        all.extend(topic.keys.announced());
        all.sort_unstable();
        all.dedup();
        topic.keys.all = (version, all);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::options::key_number;
    use model::share::routing_key;

    #[test]
    fn a_key_begins_with_its_first_subscriber_and_ends_with_its_last() {
        let mut keys = Keys::default();
        assert_eq!(keys.set(Slot(1), Some(10)), [None, Some(10)]);
        assert_eq!(keys.set(Slot(2), Some(10)), [None, None]);
        assert_eq!(keys.set(Slot(1), Some(11)), [None, Some(11)]);
        assert_eq!(keys.set(Slot(2), Some(11)), [Some(10), None]);
        assert_eq!(keys.set(Slot(2), Some(11)), [None, None]);
        assert_eq!((keys.set(Slot(1), None), keys.set(Slot(3), None)), ([None, None], [None, None]));
        assert_eq!(keys.set(Slot(2), None), [Some(11), None]);
        assert!(keys.is_empty() && keys.counts.is_empty());
        (0..NODE_KEYS_MAX).for_each(|n| _ = keys.set(Slot(n as u32), Some(n as u64)));
        assert!(keys.is_full_for(NODE_KEYS_MAX as u64) && !keys.is_full_for(7));
    }

    #[test]
    fn resource_keys_spread_evenly_and_move_only_with_their_node_key() {
        let of = |all: Vec<u64>| Keys {
            local: BTreeMap::from([(Slot(0), all[0])]),
            all: (1, all),
            ..Keys::default()
        };
        let nodes: Vec<u64> = (0..10).map(|n| key_number(format!("node{n}").as_bytes())).collect();
        let (ten, nine) = (of(nodes.clone()), of(nodes[..9].to_vec()));
        let mut counts = BTreeMap::<u64, u32>::new();
        for n in 0..10_000 {
            let resource = routing_key(format!("sn{n}").as_bytes());
            let winner = ten.chosen(resource).expect("there are keys");
            *counts.entry(winner).or_default() += 1;
            if winner != nodes[9] {
                assert_eq!(nine.chosen(resource), Some(winner));
            }
        }
        assert!(
            counts.len() == 10 && counts.values().all(|count| (850..1_150).contains(count)),
            "{counts:?}"
        );
        assert_eq!(Keys::default().chosen(5), None);
    }
}
