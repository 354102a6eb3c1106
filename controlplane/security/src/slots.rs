//! A set in a document whose elements come and go often.
//!
//! A document remembers each removed field, so elements share 256 field names and it cannot grow without end.
//! Places are drawn at random: two nodes that add at the same time seldom take the same one.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use store::document::{Document, Fields};

pub type Slots<T> = BTreeMap<u8, T>;

pub fn read<T: DeserializeOwned>(document: &Document, prefix: &str) -> Slots<T> {
    let element = |(at, bytes): (&str, &[u8])| Some((at.parse().ok()?, rmp_serde::from_slice(bytes).ok()?));
    document.elements(prefix).filter_map(element).collect()
}

pub fn fields<T: Serialize>(slots: &Slots<T>, prefix: &str) -> Fields {
    slots
        .iter()
        .map(|(at, element)| (format!("{prefix}{at}"), rmp_serde::to_vec_named(element).ok()))
        .collect()
}

/// The first free place from a random one on.
pub fn free<T>(slots: &Slots<T>, random: u8) -> Option<u8> {
    (random..=u8::MAX).chain(0..random).find(|at| !slots.contains_key(at))
}
