//! The types of stored objects, and which of several competing values is used. Pure.
//!
//! Every node computes the same from the same values, so all use one value before any of them has stored it.
//!
//! - *fields*, for realms: each field from the side that changed it last. A change wins over a concurrent
//!   deletion, because a deletion can be repeated and a lost change cannot.
//! - *revoke*, for users and what they may do: a deletion wins over a concurrent change, so a revoked right
//!   stays revoked. Other changes are merged field by field, see [`document`](crate::document).
//! - *latest*, for all else: the value with the greatest stamp, and the greater bytes among equals. A change
//!   wins over a deletion. [Entries](crate::entry) and [retained
//!   events](crate::retained_object) carry the stamp that counts in their bytes.

use crate::document::Document;
use crate::hlc::Hlc;
use crate::realm;
use base::binary::RecordError;
use base::labels;

labels! {
    /// Types of objects; the numbers are stored.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    #[repr(u8)]
    pub enum Kind {
        Realm = "realm" as 1,
        /// The retained events of a topic.
        Retained = "retained" as 2,
        /// The security settings of a realm; it has the realm's name. The keys of those below are
        /// `"{realm} {name}"`.
        Security = "security" as 3,
        User = "user" as 4,
        Group = "group" as 5,
        Source = "source" as 6,
        Grant = "grant" as 7,
        /// A key that signs tickets.
        SigningKey = "signing key" as 8,
        /// An API specification; the key is its id.
        Api = "api" as 9,
        /// A key of the `crdt` store: `"{realm} {namespace} {key}"`.
        Entry = "entry" as 10,
    }
}

/// Ordered by stamp.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Value {
    pub hlc: Hlc,
    /// The canonical bytes of the object's type; none is a deletion.
    pub bytes: Option<Vec<u8>>,
}

labels! {
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    pub enum Rule {
        Fields = "fields",
        Revoke = "revoke",
        Latest = "latest",
    }
}

impl Kind {
    /// The protocol version that brought this kind. It selects the partial sums of a digest.
    pub const fn since(self) -> u16 {
        match self {
            Self::Realm | Self::Retained => 1,
            Self::Security | Self::User | Self::Group | Self::Source | Self::Grant | Self::SigningKey => 2,
            Self::Api | Self::Entry => 3,
        }
    }

    pub fn from_number(number: u8) -> Result<Self, RecordError> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number).ok_or(RecordError::Kind(number))
    }

    /// Whether its values are [`Document`]s.
    pub const fn is_document(self) -> bool {
        !matches!(self, Self::Realm | Self::Retained | Self::Api | Self::Entry)
    }
}

impl Rule {
    /// That of a type of object.
    pub const fn of(kind: Kind) -> Self {
        match kind {
            Kind::Realm => Self::Fields,
            _ if kind.is_document() => Self::Revoke,
            _ => Self::Latest,
        }
    }

    /// Resolves the concurrent values of an object to its bytes, or to `None` for a deletion.
    pub fn settle<'a>(self, values: impl Iterator<Item = &'a Value> + Clone) -> Option<Vec<u8>> {
        if self == Self::Revoke && values.clone().any(|value| value.bytes.is_none()) {
            return None;
        }
        let live = values.filter_map(|value| value.bytes.as_deref().map(|bytes| (value.hlc, bytes)));
        let latest = live.clone().max()?.1.to_vec();
        if live.clone().count() < 2 {
            return Some(latest);
        }
        // Bytes that are no realm or document have no fields.
        let joined = match self {
            Self::Latest => None,
            Self::Fields => {
                let all = live.map(|(stamp, bytes)| realm::Settings::decode(bytes, stamp));
                let all = all.collect::<Result<Vec<_>, _>>().ok();
                all.and_then(|all| all.into_iter().reduce(realm::Settings::join)).map(|all| all.encode())
            }
            Self::Revoke => {
                let all = live.map(|(_, bytes)| Document::decode(bytes)).collect::<Result<Vec<_>, _>>().ok();
                all.and_then(|all| all.into_iter().reduce(Document::join)).map(|all| all.encode())
            }
        };
        Some(joined.unwrap_or(latest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn value(hlc: u64, bytes: Option<&[u8]>) -> Value {
        Value { hlc: Hlc(hlc), bytes: bytes.map(<[u8]>::to_vec) }
    }

    #[test]
    fn each_rule_settles_a_deletion_against_a_change() {
        let values = [value(1, Some(b"old")), value(9, None), value(3, Some(b"new"))];
        assert_eq!(Rule::Latest.settle(values.iter()), Some(b"new".to_vec()));
        assert_eq!(Rule::Fields.settle(values.iter()), Some(b"new".to_vec()), "no realms: the latest");
        assert_eq!(Rule::Revoke.settle(values.iter()), None);
        let gone = [value(1, None), value(2, None)];
        assert!(Rule::ALL.iter().all(|rule| rule.settle(gone.iter()).is_none()));
    }

    #[test]
    fn two_settings_changed_at_once_are_both_kept() {
        let base = realm::stamped(&[1, 0, 0, 0], None, Hlc(1));
        let settings = realm::Settings::decode(&base, Hlc(0)).ok();
        let one = value(5, Some(&realm::stamped(&[1, 1, 0, 0], settings.clone(), Hlc(5))));
        let other = value(6, Some(&realm::stamped(&[1, 0, 0, 2], settings, Hlc(6))));
        let used = Rule::Fields.settle([&one, &other].into_iter()).unwrap();
        let realm = realm::decode("a", &used).unwrap();
        assert_eq!(realm::encode(&realm), [1, 1, 0, 2]);
    }

    proptest! {
        #[test]
        fn the_order_of_values_does_not_matter(
            values in proptest::collection::vec(
                (0u64..5, proptest::option::of((0u8..2, 0u8..2, 0u8..4))), 1..6,
            ),
            turn in 0usize..6,
        ) {
            let mut values: Vec<Value> = values
                .into_iter()
                .map(|(hlc, bytes)| (hlc, bytes.map(|(one, two, three)| [1, one, two, three])))
                .map(|(hlc, bytes)| value(hlc, bytes.as_ref().map(|bytes| &bytes[..])))
                .collect();
            let settled = Rule::ALL.map(|rule| rule.settle(values.iter()));
            let turn = turn % values.len();
            values.rotate_left(turn);
            prop_assert_eq!(Rule::ALL.map(|rule| rule.settle(values.iter())), settled);
        }
    }
}
