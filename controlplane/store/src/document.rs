//! The value of a security object: named fields that merge one by one. The elements of a set are fields too.
//! Pure.
//!
//! ```text
//! version u8 = 1 │ count u16 │ count × ( name │ removals u8 │ removals × stamp u64 │ flag u8 [ │ value ] )
//! value = stamp u64 │ length u32 │ bytes
//! ```
//! A [`Patch`] is put; the store makes a document of it and of the one before:
//! ```text
//! version u8 = 0 (change) or 2 (new) │ count u16 │ count × ( name │ flag u8 [ │ length u32 │ bytes ] )
//! ```
//! Of two values that were written without knowledge of each other the later one is used. A removal is
//! stronger: it also wins over a later value whose writer had not seen it. So what is taken from a user on
//! one side of a network split stays taken. To decide this, each field remembers the latest removals that it
//! has seen.
//!
//! A patch with 4 added to its version is *initial*: it holds the defaults that a node creates itself,
//! perhaps before it knows its cluster. Initial values yield to all others, and of two initial values the
//! earlier one is used.
//!
//! Invariants: fields are sorted by name and unique; [`Document::join`] is commutative, associative and
//! idempotent.

use crate::hlc::Hlc;
use base::binary::{Reader, RecordError, put_text, require};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Document(BTreeMap<String, Field>);

#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Field {
    /// When it was removed, ascending: the last [`REMOVALS_MAX`] times. The value was written after all of
    /// them.
    removals: Vec<Hlc>,
    value: Option<(Hlc, Vec<u8>)>,
}

/// Changes of a document.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Patch {
    /// Creates the document if there is none. Otherwise it must be there.
    pub is_new: bool,
    /// Its values yield to those that other nodes have.
    pub is_initial: bool,
    fields: Fields,
}

/// By name. No bytes: the field is removed, and stays so against values written without knowledge of that.
pub type Fields = BTreeMap<String, Option<Vec<u8>>>;

impl Document {
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        let (_, bytes) = self.0.get(name)?.value.as_ref()?;
        Some(bytes)
    }

    /// As text; without the field it is empty.
    pub fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.get(name).unwrap_or_default()).into_owned()
    }

    /// As a little-endian number; without the field it is 0.
    pub fn number(&self, name: &str) -> u64 {
        self.get(name).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The fields whose names begin with `prefix`, without it.
    pub fn elements<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let fields = self.0.range(prefix.to_owned()..).map_while(move |(name, field)| {
            let name = name.strip_prefix(prefix)?;
            Some((name, field.value.as_ref()))
        });
        fields.filter_map(|(name, value)| Some((name, value?.1.as_slice())))
    }

    /// The removals that each field remembers.
    pub fn removals(&self) -> impl Iterator<Item = (&str, &[Hlc])> {
        self.0.iter().map(|(name, field)| (name.as_str(), field.removals.as_slice()))
    }

    /// Whether all of its fields come from initial patches.
    pub fn is_initial(&self) -> bool {
        let is_initial = |field: &Field| {
            field.removals.iter().all(|removed| *removed == INITIAL)
                && field.value.as_ref().is_none_or(|(stamp, _)| INITIAL_STAMPS.contains(&stamp.0))
        };
        self.0.values().all(is_initial)
    }

    /// Its values without the times at which they were written, for comparisons.
    pub fn content(mut self) -> Vec<u8> {
        self.0.remove(TICKETS_SINCE);
        self.0.retain(|name, _| !name.starts_with(CHAINS) && !name.starts_with(WITHDRAWN));
        let fields = self.0.into_iter().filter_map(|(name, field)| Some((name, Some(field.value?.1))));
        Patch { fields: fields.collect(), ..Patch::new() }.encode()
    }

    /// The fields of both.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        for (name, theirs) in other.0 {
            let ours = self.0.remove(&name).unwrap_or_default();
            self.0.insert(name, ours.join(theirs));
        }
        self
    }

    /// Changes it at `stamp`, which is later than all it has. Forgets fields that were removed before
    /// `forgotten`.
    pub fn apply(&mut self, patch: Patch, stamp: Hlc, forgotten: Hlc) {
        self.not_after(stamp);
        let is_kept = |removed: &Hlc| *removed >= forgotten || *removed == INITIAL;
        self.0.retain(|_, field| field.value.is_some() || field.removals.last().is_some_and(is_kept));
        let (stamp, removed) = match patch.is_initial {
            true => (Hlc(INITIAL_STAMPS.end().saturating_sub(stamp.wall_ms())), INITIAL),
            false => (stamp, stamp),
        };
        for (name, bytes) in patch.fields {
            let field = self.0.entry(name).or_default();
            match bytes {
                Some(bytes) if field.value.as_ref().is_some_and(|(_, before)| *before == bytes) => {}
                Some(bytes) => field.value = Some((stamp, bytes)),
                None => {
                    field.value = None;
                    field.removals = latest(std::mem::take(&mut field.removals), vec![removed]);
                }
            }
        }
    }

    /// A clock that was ahead may have given later stamps. Those of removals are only names, and stay.
    fn not_after(&mut self, stamp: Hlc) {
        for (written, _) in self.0.values_mut().filter_map(|field| field.value.as_mut()) {
            *written = stamp.min(*written);
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![DOCUMENT];
        out.extend_from_slice(&(self.0.len() as u16).to_le_bytes());
        for (name, field) in &self.0 {
            put_text(&mut out, name);
            out.push(field.removals.len() as u8);
            field.removals.iter().for_each(|stamp| out.extend_from_slice(&stamp.0.to_le_bytes()));
            out.push(field.value.is_some().into());
            if let Some((stamp, bytes)) = &field.value {
                out.extend_from_slice(&stamp.0.to_le_bytes());
                put_bytes(&mut out, bytes);
            }
        }
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        require(reader.byte()? == DOCUMENT, "version of a document")?;
        let fields = read_fields(&mut reader, |reader| {
            let count = usize::from(reader.byte()?);
            require(count <= REMOVALS_MAX, "too many removals")?;
            let removals: Vec<_> = (0..count).map(|_| reader.u64().map(Hlc)).collect::<Result<_, _>>()?;
            require(removals.is_sorted_by(|one, other| one < other), "order of removals")?;
            let value = match reader.flag()? {
                true => Some((Hlc(reader.u64()?), read_bytes(reader)?)),
                false => None,
            };
            require(value.is_some() || !removals.is_empty(), "a field that says nothing")?;
            Ok(Field { removals, value })
        })?;
        Ok(Self(fields))
    }
}

impl Field {
    fn join(self, other: Self) -> Self {
        let removals = latest(self.removals.clone(), other.removals.clone());
        let has_seen_all = |field: Self| field.value.filter(|_| field.removals == removals);
        let value = has_seen_all(self).max(has_seen_all(other));
        Self { removals, value }
    }
}

impl Patch {
    /// For a new document.
    pub fn new() -> Self {
        Self { is_new: true, ..Self::default() }
    }

    /// The patch from `before` to `after`. `before` is `None` for a new document.
    pub fn between(before: Option<&Fields>, after: Fields) -> Self {
        let Some(before) = before else { return Self { fields: after, ..Self::new() } };
        let mut fields: Fields = before.keys().map(|name| (name.clone(), None)).collect();
        fields.extend(after);
        fields.retain(|name, bytes| before.get(name) != Some(bytes));
        Self { fields, ..Self::default() }
    }

    #[must_use]
    pub fn with(mut self, name: impl Into<String>, bytes: impl Into<Vec<u8>>) -> Self {
        self.set(name, Some(bytes.into()));
        self
    }

    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// The elements of a set that it adds (true) or removes.
    pub fn elements<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, bool)> {
        self.fields
            .iter()
            .filter_map(move |(name, bytes)| Some((name.strip_prefix(prefix)?, bytes.is_some())))
    }

    pub fn set(&mut self, name: impl Into<String>, bytes: Option<Vec<u8>>) {
        self.fields.insert(name.into(), bytes);
    }

    pub fn encode(&self) -> Vec<u8> {
        let version = if self.is_new { PATCH_NEW } else { PATCH };
        let mut out = vec![if self.is_initial { version | PATCH_INITIAL } else { version }];
        out.extend_from_slice(&(self.fields.len() as u16).to_le_bytes());
        for (name, bytes) in &self.fields {
            put_text(&mut out, name);
            out.push(bytes.is_some().into());
            bytes.iter().for_each(|bytes| put_bytes(&mut out, bytes));
        }
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let version = reader.byte()?;
        let (version, is_initial) = (version & !PATCH_INITIAL, version & PATCH_INITIAL != 0);
        require(matches!(version, PATCH | PATCH_NEW), "version of a patch")?;
        let field = |reader: &mut Reader<'_>| match reader.flag()? {
            true => read_bytes(reader).map(Some),
            false => Ok(None),
        };
        Ok(Self { is_new: version == PATCH_NEW, is_initial, fields: read_fields(&mut reader, field)? })
    }
}

/// The bytes to store for those that are put at `stamp` over `before`. Bytes that are no patch stay as they
/// are.
pub fn stamped(put: &[u8], before: Option<&[u8]>, stamp: Hlc, forgotten: Hlc) -> Vec<u8> {
    let Ok(patch) = Patch::decode(put) else { return put.to_vec() };
    let mut document = before.and_then(|bytes| Document::decode(bytes).ok()).unwrap_or_default();
    if patch.is_new && patch.is_initial {
        // Another node's document may have arrived since the patch was planned.
        let mut own = Document::default();
        own.apply(patch, stamp, forgotten);
        return document.join(own).encode();
    }
    document.apply(patch, stamp, forgotten);
    document.encode()
}

/// Whether these bytes change a document that must be there.
pub fn is_change(put: &[u8]) -> bool {
    put.first().is_some_and(|version| version & !PATCH_INITIAL == PATCH)
}

/// Stored bytes, in which no field was written after `stamp`.
pub fn not_after(bytes: Vec<u8>, stamp: Hlc) -> Vec<u8> {
    let Ok(mut document) = Document::decode(&bytes) else { return bytes };
    document.not_after(stamp);
    document.encode()
}

/// The last [`REMOVALS_MAX`] of both.
fn latest(mut one: Vec<Hlc>, other: Vec<Hlc>) -> Vec<Hlc> {
    one.extend(other);
    one.sort_unstable();
    one.dedup();
    one.split_off(one.len().saturating_sub(REMOVALS_MAX))
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

fn read_bytes(reader: &mut Reader<'_>) -> Result<Vec<u8>, RecordError> {
    let length = reader.u32()? as usize;
    reader.take(length).map(<[u8]>::to_vec)
}

fn read_fields<T>(
    reader: &mut Reader<'_>,
    mut field: impl FnMut(&mut Reader<'_>) -> Result<T, RecordError>,
) -> Result<BTreeMap<String, T>, RecordError> {
    let (mut fields, count) = (BTreeMap::new(), reader.u16()?);
    for _ in 0..count {
        let name = reader.text(usize::MAX)?.to_owned();
        require(fields.last_key_value().is_none_or(|(last, _)| *last < name), "order of fields")?;
        fields.insert(name, field(reader)?);
    }
    require(reader.0.is_empty(), "bytes after the end")?;
    Ok(fields)
}

const PATCH: u8 = 0;
const DOCUMENT: u8 = 1;
const PATCH_NEW: u8 = 2;
const PATCH_INITIAL: u8 = 4;
/// Initial values count down from the end of this range, which lies in January 1970.
const INITIAL_STAMPS: RangeInclusive<u64> = 1 << 46..=1 << 47;
/// A stamp before all others, the same on each node.
pub const INITIAL: Hlc = Hlc(1);
/// The field of a user that holds the writer's clock, so two nodes that make the same change differ in it.
pub const TICKETS_SINCE: &str = "tickets_since";
/// Prefixes of the fields that logins and logouts write, on any node at any time. They are no conflicts.
pub const CHAINS: &str = "refresh/";
pub const WITHDRAWN: &str = "withdrawn/";
/// Removals that a field remembers.
pub const REMOVALS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn document(changes: &[(&str, Option<&[u8]>, u64)]) -> Document {
        changes.iter().fold(Document::default(), |before, change| changed(before, *change))
    }

    fn changed(mut document: Document, (name, bytes, stamp): (&str, Option<&[u8]>, u64)) -> Document {
        let mut patch = Patch::default();
        patch.set(name, bytes.map(<[u8]>::to_vec));
        document.apply(patch, Hlc(stamp), Hlc(0));
        document
    }

    #[test]
    fn the_forms_are_frozen() {
        let patch = Patch::new().with("a", *b"1");
        assert_eq!(patch.encode(), b"\x02\x01\0\x01\0a\x01\x01\0\0\x001");
        let stored = stamped(&patch.encode(), None, Hlc(5), Hlc(0));
        assert_eq!(stored, b"\x01\x01\0\x01\0a\x00\x01\x05\0\0\0\0\0\0\0\x01\0\0\x001");
        let mut removal = Patch::default();
        removal.set("a", None);
        assert!(is_change(&removal.encode()) && !is_change(&patch.encode()));
        let stored = stamped(&removal.encode(), Some(&stored), Hlc(6), Hlc(0));
        assert_eq!(stored, b"\x01\x01\0\x01\0a\x01\x06\0\0\0\0\0\0\0\0");
        assert_eq!(stamped(&stored, None, Hlc(7), Hlc(0)), stored, "what is stored already stays");
    }

    #[test]
    fn a_removal_wins_over_a_later_value_that_has_not_seen_it() {
        let base = document(&[("a", Some(b"1"), 1), ("b", Some(b"1"), 1)]);
        let removed = changed(base.clone(), ("a", None, 5));
        // Removed and written again elsewhere: that was another removal.
        let later =
            changed(changed(changed(base, ("a", None, 6)), ("a", Some(b"2"), 7)), ("b", Some(b"2"), 8));
        let both = removed.clone().join(later);
        assert_eq!((both.get("a"), both.get("b")), (None, Some(&b"2"[..])));
        let again = changed(both.clone(), ("a", Some(b"3"), 9));
        assert_eq!(again.clone().join(removed).get("a"), Some(&b"3"[..]), "this one has seen it");
        assert_eq!(again.join(both).get("a"), Some(&b"3"[..]));
    }

    #[test]
    fn initial_values_yield_to_earlier_ones_and_to_all_changes() {
        let at = |ms: u64| Hlc::at(1_800_000_000_000 + ms);
        let initial = |value: &[u8], ms| {
            let mut patch = Patch { is_initial: true, ..Patch::new() }.with("a", value);
            patch.set("b", None);
            Document::decode(&stamped(&patch.encode(), None, at(ms), at(0))).unwrap()
        };
        let (early, late) = (initial(b"1", 1), initial(b"2", 9));
        assert!(early.is_initial());
        let over = Patch { is_initial: true, ..Patch::new() }.with("a", *b"3").encode();
        assert_eq!(stamped(&over, Some(&early.encode()), at(5), at(0)), early.encode());
        assert_eq!(late.clone().join(early.clone()), early);
        for (name, value) in [("a", Some(&b"0"[..])), ("a", None), ("b", Some(b"0"))] {
            let changed = changed(early.clone(), (name, value, at(2).0));
            assert!(!changed.is_initial());
            assert_eq!(late.clone().join(changed.clone()), changed);
        }
    }

    #[test]
    fn elements_are_those_of_one_set() {
        let document = document(&[
            ("group/a", Some(b""), 1),
            ("group/b", Some(b""), 2),
            ("group/b", None, 3),
            ("group", Some(b""), 4),
            ("groups", Some(b""), 4),
        ]);
        assert_eq!(document.elements("group/").collect::<Vec<_>>(), [("a", &b""[..])]);
    }

    #[test]
    fn what_was_removed_long_ago_is_forgotten() {
        let mut document = document(&[("a", Some(b""), 1), ("a", None, 2), ("b", Some(b""), 3)]);
        document.apply(Patch::default(), Hlc(9), Hlc(3));
        assert_eq!(document.0.keys().collect::<Vec<_>>(), ["b"]);
    }

    /// Three nodes' independent edits of one document.
    fn documents() -> impl Strategy<Value = [Document; 3]> {
        let change = (0..3usize, 0..2usize, proptest::option::of(0u8..2));
        proptest::collection::vec(change, 0..24).prop_map(|changes| {
            let mut all = [const { Document(BTreeMap::new()) }; 3];
            for (at, (node, name, value)) in changes.into_iter().enumerate() {
                let value = value.map(|value| [value]);
                let change = (["a", "b"][name], value.as_ref().map(|value| &value[..]), at as u64 + 1);
                // Some changes are made by a node that has just heard of another's.
                if at % 5 == 4 {
                    all[node] = all[node].clone().join(all[(node + 1) % 3].clone());
                }
                all[node] = changed(std::mem::take(&mut all[node]), change);
            }
            all
        })
    }

    proptest! {
        #[test]
        fn join_is_a_join([one, two, three] in documents()) {
            let join = |one: &Document, two: &Document| one.clone().join(two.clone());
            prop_assert_eq!(join(&one, &two), join(&two, &one));
            prop_assert_eq!(join(&join(&one, &two), &three), join(&one, &join(&two, &three)));
            prop_assert_eq!(join(&one, &one), one.clone());
            prop_assert_eq!(Document::decode(&one.encode()), Ok(one));
        }

        #[test]
        fn a_document_has_one_form(bytes in proptest::collection::vec(0u8..3, 0..60)) {
            if let Ok(document) = Document::decode(&bytes) {
                prop_assert_eq!(document.encode(), bytes.clone());
            }
            if let Ok(patch) = Patch::decode(&bytes) {
                prop_assert_eq!(patch.encode(), bytes);
            }
        }
    }
}
