//! The topic aliases of one connection (MQTT 5, 3.3.2.3.4).

use std::collections::BTreeMap;

/// Most aliases that a client is given, and the lengths of topics that get one.
const GIVEN_MAX: u16 = 64;
const TOPIC_BYTES: std::ops::RangeInclusive<usize> = 4..=256;

#[derive(Debug, Default)]
pub(crate) struct Aliases {
    /// Set by the client; at most `mqtt.topic_aliases_max`.
    taken: BTreeMap<u16, String>,
    /// Given to the first topics that the client gets, for good.
    given: BTreeMap<Box<str>, u16>,
}

impl Aliases {
    pub(super) fn is_empty(&self) -> bool {
        self.taken.is_empty() && self.given.is_empty()
    }

    pub fn set(&mut self, alias: u16, topic: &str) {
        topic.clone_into(self.taken.entry(alias).or_default());
    }

    pub fn topic(&self, alias: u16) -> Option<&str> {
        self.taken.get(&alias).map(String::as_str)
    }

    pub(super) fn given(&self, topic: &str) -> Option<u16> {
        self.given.get(topic).copied()
    }

    pub(super) fn topic_given(&self, alias: u16) -> Option<&str> {
        self.given.iter().find(|(_, given)| **given == alias).map(|(topic, _)| &**topic)
    }

    /// Gives a topic an alias if one of the client's `alias_max` is left.
    pub(super) fn give(&mut self, topic: &str, alias_max: u16) -> Option<u16> {
        let alias = self.given.len() as u16 + 1;
        (alias <= alias_max.min(GIVEN_MAX) && TOPIC_BYTES.contains(&topic.len())).then(|| {
            self.given.insert(topic.into(), alias);
            alias
        })
    }
}
