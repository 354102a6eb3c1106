//! Shortcuts for a wildcard search among sorted topics.

use crate::values::RealmIndex;
use base::uri::{OPEN_END, split_end};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Counts the topics that have a component at a depth. So `devices..alarm` needs no look at a million devices
/// while none has an alarm, which a tree of levels would. A collision of hashes only costs that search.
#[derive(Debug, Default)]
pub(super) struct Levels(BTreeMap<u32, u32>);

impl Levels {
    pub fn add(&mut self, realm: RealmIndex, topic: &str) {
        hashes(realm, topic).for_each(|hash| *self.0.entry(hash).or_default() += 1);
    }

    pub fn remove(&mut self, realm: RealmIndex, topic: &str) {
        for hash in hashes(realm, topic) {
            match self.0.entry(hash) {
                Entry::Occupied(entry) if *entry.get() == 1 => _ = entry.remove(),
                entry => _ = entry.and_modify(|count| *count -= 1),
            }
        }
    }

    /// False if no topic matches a wildcard pattern.
    pub fn may_match(&self, realm: RealmIndex, pattern: &str) -> bool {
        hashes(realm, pattern).all(|hash| self.0.contains_key(&hash))
    }
}

/// One for each of the first literal components, and one for the place where a topic must end.
fn hashes(realm: RealmIndex, pattern: &str) -> impl Iterator<Item = u32> {
    let (body, end) = split_end(pattern);
    let components = body.split('.').chain((end != Some(OPEN_END)).then_some("."));
    let literals = components.zip(0..DEPTH_MAX).filter(|(component, _)| !component.is_empty());
    literals.map(move |level| BuildHasherDefault::<DefaultHasher>::new().hash_one((realm, level)) as u32)
}

/// A text after `topic` such that nothing between them matches a wildcard pattern.
pub(super) fn skip_to(pattern: &str, topic: &str) -> Option<String> {
    // A slash is the character after the dot.
    let past = |parent: &str| parent.strip_suffix('.').map(|parent| format!("{parent}/"));
    let (body, end) = split_end(pattern);
    let mut at = 0;
    for expected in body.split('.') {
        let (parent, rest) = topic.split_at_checked(at)?;
        let component = rest.split('.').next()?;
        if !expected.is_empty() && component != expected {
            return match rest < expected {
                true => Some(format!("{parent}{expected}")),
                false => past(parent).filter(|_| !rest.starts_with(expected)),
            };
        }
        at += component.len() + 1;
    }
    past(topic.get(..at).filter(|_| end != Some(OPEN_END))?)
}

/// Deeper components are not counted, which bounds the memory of a topic.
const DEPTH_MAX: u8 = 10;
