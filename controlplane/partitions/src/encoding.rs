//! The encoding of commands, events, snapshots and messages: postcard. Fields and variants count by position.

use serde::{Deserialize, Serialize};

pub fn append(bytes: &mut Vec<u8>, value: &impl Serialize) {
    *bytes = postcard::to_extend(value, std::mem::take(bytes)).expect("plain values can be written");
}

/// Takes a value from the front of `bytes`. If there is none, it takes all of them.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(std::mem::take(bytes)).ok()?;
    *bytes = rest;
    Some(value)
}
