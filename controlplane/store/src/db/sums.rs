//! The stored form of the hash tree, and its comparison with the records.
//!
//! Rows: `bucket u16 big-endian` to its digest, and `"key"` to the fingerprint of the key the sums were made
//! with. A bucket without a row is empty. Rows are written in the transactions of the records they sum up.

use crate::db::engine::{Engine, EngineError, Place, Write};
use crate::db::tombstones::Tombstones;
use crate::record::{Object, place};
use crate::replica::announcement::Stamps;
use crate::replica::hashtree::{Digest, FINGERPRINT_BYTES, HashTree, TreeKey, bucket_of, shard_of};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Reads the stored hash tree. None: it has no rows, or rows of another key: they are rewritten, which is not
/// a sign of damage. A row that cannot be read counts as empty and so shows up as a difference.
pub fn load(engine: &dyn Engine, key: &TreeKey) -> Result<Option<HashTree>, EngineError> {
    let mut tree = HashTree::default();
    let mut known = false;
    engine.sums(&mut |row, bytes| {
        if row == KEY_ROW {
            known = bytes == key.fingerprint();
        } else if let (Ok(bucket), Some(digest)) = (row.try_into(), Digest::decode(bytes)) {
            tree.set(u16::from_be_bytes(bucket), digest);
        }
    })?;
    Ok(known.then_some(tree))
}

/// Updates the stored rows to `tree`. Returns how many unexpectedly differed.
pub fn settle(engine: &mut dyn Engine, key: &TreeKey, tree: &HashTree) -> Result<usize, EngineError> {
    let stored = load(engine, key)?;
    let known = stored.is_some();
    let mut buckets: Vec<_> = tree.differences(&stored.unwrap_or_default()).collect();
    let differences = if known { buckets.len() } else { 0 };
    if !known {
        // Rows of another key may be anywhere.
        engine.sums(&mut |row, _| buckets.extend(row.try_into().map(u16::from_be_bytes)))?;
    }
    if buckets.is_empty() && known {
        return Ok(0);
    }
    let mut writes = vec![key_row(key)];
    writes.extend(buckets.into_iter().map(|bucket| row(bucket, tree.bucket(bucket))));
    engine.commit(&writes)?;
    Ok(differences)
}

/// The row with the fingerprint of the key.
pub fn key_row(key: &TreeKey) -> Write {
    Write::Sum { row: KEY_ROW.to_vec(), bytes: key.fingerprint().to_vec() }
}

pub fn row(bucket: u16, digest: Digest) -> Write {
    Write::Sum { row: bucket.to_be_bytes().to_vec(), bytes: digest.encode() }
}

/// Adds up the records of the buckets `first` to `last` for which `counts` is true; a bucket that is not in
/// the answer is empty. Damaged ones do not count: their sums then differ from those of the other nodes,
/// which is how they come back.
pub fn recompute(
    engine: &dyn Engine,
    key: &TreeKey,
    (first, last): (u16, u16),
    mut counts: impl FnMut(&Place, &Object) -> bool,
) -> Result<BTreeMap<u16, Digest>, EngineError> {
    let mut digests = BTreeMap::<u16, Digest>::new();
    engine.walk(&first.to_be_bytes(), &mut |at, record| {
        if at.get(..2).is_none_or(|bucket| *bucket > last.to_be_bytes()[..]) {
            return ControlFlow::Break(());
        }
        if let Some((at, _)) = sound(at, record).filter(|(at, object)| counts(at, object)) {
            digests.entry(bucket_of(&at)).or_default().add(key.hash(&at, record));
        }
        ControlFlow::Continue(())
    })?;
    Ok(digests)
}

/// Decodes a record; none: it is damaged or in the wrong place.
pub fn sound(at: &[u8], record: &[u8]) -> Option<(Place, Object)> {
    let object = Object::decode(record).ok()?;
    let place = place(object.kind, &object.key);
    (place == at).then_some((place, object))
}

/// Whether the tree counts an object: not if it is a deletion below the horizon of its shard.
pub fn counts(horizons: &Stamps, place: &Place, object: &Object) -> bool {
    Tombstones::stamp(object).is_none_or(|stamp| stamp >= horizons[shard_of(bucket_of(place))])
}

const KEY_ROW: &[u8] = b"key";

const _: () = assert!(KEY_ROW.len() != 2 && FINGERPRINT_BYTES > 0);
