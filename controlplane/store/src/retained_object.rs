//! The stored form of a topic's retained events, and which of two values is the later one. Pure.
//!
//! Values are ordered by the time of their publication. A node may store its value long after another node
//! has stored a later one, so the stamps of the store say nothing about that order.

use crate::value::Value;
use base::binary::{Reader, RecordError, put_text, require};
use base::ids::{NodeId, RealmId};
use base::limits::{RETAINED_BYTES_MAX, URI_BYTES_MAX};

/// The retained events of one topic, as stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RetainedObject {
    pub realm: RealmId,
    pub topic: String,
    /// The node that has put it.
    pub node: NodeId,
    /// When its last event was published, milliseconds since 1970. Not before any value that its node had
    /// seen.
    pub put_ms: u64,
    /// 0: never.
    pub expires_ms: u64,
    /// Events, packed by a shard.
    pub events: Vec<u8>,
}

/// `version u8 = 1 │ realm u64 │ node [16] │ put_ms u64 │ expires_ms u64 │ topic length u16 │ topic
/// │ events`, little-endian.
const VERSION: u8 = 1;

impl RetainedObject {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.extend_from_slice(&self.realm.0.to_le_bytes());
        out.extend_from_slice(&self.node.0);
        out.extend_from_slice(&self.put_ms.to_le_bytes());
        out.extend_from_slice(&self.expires_ms.to_le_bytes());
        put_text(&mut out, &self.topic);
        out.extend_from_slice(&self.events);
        out
    }

    /// # Errors
    /// The bytes are of another version or malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        if reader.byte()? != VERSION {
            return Err(RecordError::Version);
        }
        let (realm, node) = (RealmId(reader.u64()?), NodeId(reader.array()?));
        let (put_ms, expires_ms) = (reader.u64()?, reader.u64()?);
        let topic = reader.text(URI_BYTES_MAX)?;
        require(reader.0.len() <= RETAINED_BYTES_MAX, "length of what is retained")?;
        Ok(Self { realm, topic: topic.to_owned(), node, put_ms, expires_ms, events: reader.0.to_vec() })
    }
}

/// The bytes to use of values that compete. A value wins over a deletion.
pub fn latest<'a>(values: impl Iterator<Item = &'a Value>) -> Option<Vec<u8>> {
    let live = values.filter_map(|value| Some((value.hlc, value.bytes.as_ref()?)));
    live.max_by_key(|(hlc, bytes)| (origin(bytes).map(|(_, put_ms)| put_ms), *hlc, *bytes))
        .map(|(_, bytes)| bytes.clone())
}

/// Whether a put must leave the stored value: another node has published that later.
pub fn yields_to(put: &[u8], stored: &[u8]) -> bool {
    origin(put).zip(origin(stored)).is_some_and(|(put, stored)| put.0 != stored.0 && put.1 < stored.1)
}

/// The node and the time of an encoded object.
fn origin(bytes: &[u8]) -> Option<(NodeId, u64)> {
    let mut reader = Reader(bytes.strip_prefix(&[VERSION])?);
    let _realm = reader.u64().ok()?;
    Some((NodeId(reader.array().ok()?), reader.u64().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hlc::Hlc;

    fn published(node: u8, put_ms: u64) -> Vec<u8> {
        let (realm, node) = (RealmId(1), NodeId([node; 16]));
        RetainedObject { realm, topic: "a".into(), node, put_ms, expires_ms: 0, events: vec![1] }.encode()
    }

    #[test]
    fn the_later_publication_wins_whenever_it_was_stored() {
        let (offline, online) = (published(1, 255), published(2, 256));
        let stored = |at_ms, bytes: Option<&Vec<u8>>| Value { hlc: Hlc::at(at_ms), bytes: bytes.cloned() };
        let values = [stored(900, Some(&offline)), stored(300, Some(&online)), stored(999, None)];
        assert_eq!(latest(values.iter()), Some(online.clone()));
        assert!(yields_to(&offline, &online) && !yields_to(&online, &offline));
        assert!(!yields_to(&published(2, 100), &online), "a node's own puts are in order");
    }
}
