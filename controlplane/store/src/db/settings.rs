//! Settings for opening a store.

use model::config::Config;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The key of the hash tree, equal on all nodes of a cluster. After a change the tree is rebuilt.
    pub secret: Vec<u8>,
    /// The interval between scrub steps, and the duration of a full pass.
    pub scrub_timer: Duration,
    pub scrub_ttl: Duration,
    /// How long deletions are remembered while there are few.
    pub grace: Duration,
    /// Tombstones of one kind at which new objects of that kind are refused.
    pub tombstones_max: usize,
}

impl Settings {
    /// The sums are keyed with the env, not with the keys of the cluster: those rotate, and while they do
    /// nodes that have different keys must have comparable sums. The loss is small: to make records whose
    /// sums collide, one would have to choose the stamps and dots in them too, and those are the store's.
    pub fn of(config: &Config) -> Self {
        Self {
            secret: config.cluster.env.clone().into_bytes(),
            scrub_timer: config.aae.hashtree_timer,
            scrub_ttl: config.aae.hashtree_ttl,
            grace: config.aae.tombstone_grace,
            tombstones_max: config.aae.tombstones_max as usize,
        }
    }
}
