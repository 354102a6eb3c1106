//! The latest conflicts: objects whose values were written without knowledge of each other. Pure.

use crate::document::Document;
use crate::dvvset::Actor;
use crate::hlc::Hlc;
use crate::realm;
use crate::record::Object;
use crate::value::{Kind, Rule, Value};
use std::collections::{BTreeSet, VecDeque};

/// Values of one object that were written without knowledge of each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Conflict {
    pub kind: Kind,
    pub key: String,
    /// When this node noticed it, milliseconds since 1970.
    pub at_ms: u64,
    pub siblings: Vec<Sibling>,
    /// The value in use; none: a deletion. Not longer than [`SHOWN_BYTES_MAX`].
    pub used: Option<Vec<u8>>,
    pub rule: Rule,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sibling {
    pub actor: Actor,
    pub stamp: Hlc,
    /// None: a deletion. Not longer than [`SHOWN_BYTES_MAX`].
    pub bytes: Option<Vec<u8>>,
}

/// The last conflicts.
#[derive(Clone, Default, Debug)]
pub struct Conflicts(VecDeque<Conflict>);

impl Conflicts {
    /// Records a conflict if the values of `object` compete and did not in `before`.
    pub fn note(&mut self, before: &Object, object: &Object, at_ms: u64) -> Option<Rule> {
        // Applications expect their keys to compete, and the values are not for the list's readers.
        if object.kind == Kind::Entry {
            return None;
        }
        let after = distinct(object);
        if after.len() < 2 || after == distinct(before) {
            return None;
        }
        let rule = Rule::of(object.kind);
        if self.0.len() >= CONFLICTS_MAX {
            self.0.pop_front();
        }
        let used = object.resolved().and_then(|value| shown(value.bytes.as_ref()));
        let entries = object.clock.entries().iter();
        let siblings = entries.flat_map(|entry| {
            entry.values.iter().map(|value| Sibling {
                actor: entry.actor,
                stamp: value.hlc,
                bytes: shown(value.bytes.as_ref()),
            })
        });
        let (kind, key, siblings) = (object.kind, object.key.clone(), siblings.collect());
        self.0.push_back(Conflict { kind, key, at_ms, siblings, used, rule });
        Some(rule)
    }

    /// The oldest first.
    pub fn list(&self) -> Vec<Conflict> {
        self.0.iter().cloned().collect()
    }
}

/// Whether an object has values that differ, or is deleted and has a value too. Entries are never settled:
/// written anew, a value would outlive a deletion that had seen it.
pub fn competes(object: &Object) -> bool {
    let has_deletion = object.values().any(|value| value.bytes.is_none());
    object.kind != Kind::Entry && (has_deletion && !object.is_tombstone() || distinct(object).len() > 1)
}

/// The contents of competing values. Stamps make no difference, and initial values do not compete.
fn distinct(object: &Object) -> BTreeSet<Option<Vec<u8>>> {
    if object.values().nth(1).is_none() {
        return BTreeSet::new();
    }
    let content = |value: &Value| {
        let Some(bytes) = &value.bytes else { return Some(None) };
        let content = match object.kind {
            kind if Rule::of(kind) == Rule::Latest => None,
            Kind::Realm if realm::is_initial(bytes) => return None,
            Kind::Realm => realm::decode(&object.key, bytes).ok().map(|config| realm::encode(&config)),
            _ => match Document::decode(bytes) {
                Ok(document) if document.is_initial() => return None,
                document => document.ok().map(Document::content),
            },
        };
        Some(content.or_else(|| Some(bytes.clone())))
    };
    object.values().filter_map(content).collect()
}

fn shown(bytes: Option<&Vec<u8>>) -> Option<Vec<u8>> {
    bytes.map(|bytes| bytes[..bytes.len().min(SHOWN_BYTES_MAX)].to_vec())
}

/// Conflicts that are remembered.
pub const CONFLICTS_MAX: usize = 256;
/// How much of a value is kept.
pub const SHOWN_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Patch, stamped};

    fn value(hlc: u64, bytes: Option<&[u8]>) -> Value {
        Value { hlc: Hlc(hlc), bytes: bytes.map(<[u8]>::to_vec) }
    }

    fn actor(node: u8) -> Actor {
        Actor { node: [node; 16], epoch: 1 }
    }

    #[test]
    fn equal_content_written_at_different_times_is_no_conflict() {
        let written = |kind, node: u8, content: u8| {
            let stamp = Hlc::at(node.into());
            let bytes = match kind {
                Kind::Realm => realm::stamped(&[1, 0, 0, content], None, stamp),
                _ => stamped(&Patch::new().with("a", [content]).encode(), None, stamp, Hlc(0)),
            };
            let mut object = Object::new(kind, "a");
            object.put(actor(node), 0, value(stamp.0, Some(&bytes))).unwrap();
            object
        };
        for (kind, content) in [(Kind::Realm, 1), (Kind::Realm, 2), (Kind::User, 1), (Kind::User, 2)] {
            let (before, mut both) = (written(kind, 1, 1), written(kind, 2, content));
            both.merge(&before).unwrap();
            let is_noted = Conflicts::default().note(&before, &both, 0).is_some();
            assert_eq!([is_noted, competes(&both)], [content != 1; 2], "{kind:?}");
        }
    }

    #[test]
    fn a_conflict_is_noted_once_and_the_list_is_bounded() {
        let mut conflicts = Conflicts::default();
        let mut one = Object::new(Kind::Realm, "a");
        one.put(actor(1), 0, value(1, Some(b"1"))).unwrap();
        let mut other = Object::new(Kind::Realm, "a");
        other.put(actor(2), 0, value(2, Some(b"2"))).unwrap();
        let before = one.clone();
        one.merge(&other).unwrap();
        assert_eq!(conflicts.note(&before, &one, 7), Some(Rule::Fields));
        assert_eq!(conflicts.note(&one, &one, 8), None);
        let found = &conflicts.list()[0];
        assert_eq!((found.at_ms, found.siblings.len(), found.used.as_deref()), (7, 2, Some(&b"2"[..])));
        for _ in 0..CONFLICTS_MAX {
            conflicts.note(&before, &one, 9);
        }
        assert_eq!((conflicts.list().len(), conflicts.list()[0].at_ms), (CONFLICTS_MAX, 9));
        // Two nodes that wrote the same do not compete.
        let mut same = Object::new(Kind::Realm, "a");
        same.put(actor(3), 0, value(9, Some(b"1"))).unwrap();
        same.merge(&before).unwrap();
        assert!(!competes(&same) && competes(&one));
        assert_eq!(conflicts.note(&before, &same, 10), None);
    }
}
