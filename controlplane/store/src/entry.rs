//! The stored form of a key of the `crdt` store. Pure.
//!
//! ```text
//! stamp u64, big-endian │ end u64 │ JSON, or nothing for a deletion
//! ```
//! Of two entries the one with the greater bytes wins, so the later stamp does. The stamp is part of the
//! value because readers see a write before the store has it. A client's deletion is an entry too, and
//! competes by its stamp. Only a *purge* deletes the object, and it yields to every entry it has not seen.

use base::binary::Reader;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// A hybrid clock: microseconds since 1970, and later than every stamp that the writer had seen.
    pub stamp: u64,
    /// The end of its time to live, milliseconds since 1970.
    pub end_ms: Option<u64>,
    /// None: the key is deleted.
    pub json: Option<Box<str>>,
}

impl Entry {
    pub fn encode(&self) -> Vec<u8> {
        let json = self.json.as_deref().unwrap_or_default().as_bytes();
        [&self.stamp.to_be_bytes(), &self.end_ms.unwrap_or(0).to_le_bytes(), json].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let (stamp, end_ms) = (u64::from_be_bytes(reader.array().ok()?), reader.u64().ok()?);
        let json = std::str::from_utf8(reader.0).ok()?;
        Some(Self {
            stamp,
            end_ms: (end_ms > 0).then_some(end_ms),
            json: (!json.is_empty()).then(|| json.into()),
        })
    }

    /// The bytes to put in order to purge this entry.
    pub fn purge(&self) -> Vec<u8> {
        self.stamp.to_be_bytes().to_vec()
    }
}

/// The result of putting an entry or a purge. A later entry may have reached the store first, and stays.
pub fn after_put(put: &[u8], before: Option<Vec<u8>>) -> Option<Vec<u8>> {
    if put.len() == size_of::<u64>() {
        return before.filter(|before| before.get(..put.len()) > Some(put));
    }
    before.max(Some(put.to_vec()))
}
