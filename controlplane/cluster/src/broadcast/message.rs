//! Messages of the broadcast protocol and their wire format. Pure.
//!
//! ```text
//! type u8 │ 1 Gossip: round u8, id [16], payload up to the end
//!         │ 2 Ihave:  count u16 × (id [16], round u8)     3 Ack: count u16 × id [16]
//!         │ 4 Graft:  count u16 × id [16]; none: only the edge      5 Prune: id [16]
//! ```
//! Little-endian. Counts are checked before allocating; trailing bytes are an error.

use base::binary::{Reader, RecordError, require};
use std::fmt;
use store::record::RECORD_BYTES_MAX;

/// The id of a payload: its keyed hash, equal on all nodes of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub [u8; ID_BYTES]);

/// The key of the payload hashes of one cluster.
#[derive(Clone)]
pub struct IdKey([u8; 32]);

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message<'a> {
    /// A payload and its hop count.
    Gossip { round: u8, id: Id, payload: &'a [u8] },
    /// Payloads the sender has, with their hop counts.
    Ihave(Vec<(Id, u8)>),
    /// Payloads the sender has received.
    Ack(Vec<Id>),
    /// Makes the edge eager and requests payloads.
    Graft(Vec<Id>),
    /// Makes the edge lazy: the payload was a duplicate.
    Prune(Id),
}

impl IdKey {
    pub fn of(secret: &[u8]) -> Self {
        Self(blake3::derive_key("signalbox 2026 broadcast ids", secret))
    }

    pub fn id(&self, payload: &[u8]) -> Id {
        let mut id = [0; ID_BYTES];
        blake3::Hasher::new_keyed(&self.0).update(payload).finalize_xof().fill(&mut id);
        Id(id)
    }
}

impl<'a> Message<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let id = |id: &Id| id.0;
        match self {
            Self::Gossip { round, id, payload } => [&[1, *round][..], &id.0, payload].concat(),
            Self::Ihave(ids) => list(2, ids, |&(id, round)| id.0.into_iter().chain([round])),
            Self::Ack(ids) => list(3, ids, id),
            Self::Graft(ids) => list(4, ids, id),
            Self::Prune(id) => [&[5][..], &id.0].concat(),
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let message = match reader.byte()? {
            1 => {
                let (round, id) = (reader.byte()?, Id(reader.array()?));
                let payload = reader.take(reader.0.len())?;
                require((1..=PAYLOAD_BYTES_MAX).contains(&payload.len()), "length of a payload")?;
                Self::Gossip { round, id, payload }
            }
            2 => Self::Ihave(reader.list(BATCH_MAX, |reader| Ok((Id(reader.array()?), reader.byte()?)))?),
            3 => Self::Ack(reader.list(BATCH_MAX, |reader| Ok(Id(reader.array()?)))?),
            4 => Self::Graft(reader.list(BATCH_MAX, |reader| Ok(Id(reader.array()?)))?),
            5 => Self::Prune(Id(reader.array()?)),
            _ => return Err(RecordError::Form("type of message")),
        };
        require(reader.0.is_empty(), "bytes after the end")?;
        Ok(message)
    }
}

/// A message of this type with a list.
fn list<T, B: IntoIterator<Item = u8>>(kind: u8, items: &[T], bytes: impl Fn(&T) -> B) -> Vec<u8> {
    debug_assert!(items.len() <= BATCH_MAX);
    [kind].into_iter().chain((items.len() as u16).to_le_bytes()).chain(items.iter().flat_map(bytes)).collect()
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

pub const ID_BYTES: usize = 16;
/// Longest payload: a record.
pub const PAYLOAD_BYTES_MAX: usize = RECORD_BYTES_MAX;
const GOSSIP_HEAD_BYTES: usize = 2 + ID_BYTES;
/// Longest message.
pub const MESSAGE_BYTES_MAX: usize = GOSSIP_HEAD_BYTES + PAYLOAD_BYTES_MAX;

const _: () = assert!(BATCH_MAX <= u16::MAX as usize);
const _: () = assert!(3 + BATCH_MAX * (ID_BYTES + 1) <= MESSAGE_BYTES_MAX);
/// Ids of one message.
pub const BATCH_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn what_is_encoded_is_decoded() {
        let id = |byte| Id([byte; 16]);
        for message in [
            Message::Gossip { round: 3, id: id(1), payload: b"payload" },
            Message::Ihave(vec![(id(1), 0), (id(2), 255)]),
            Message::Ack(vec![id(7); BATCH_MAX]),
            Message::Graft(vec![]),
            Message::Prune(id(9)),
        ] {
            let bytes = message.encode();
            assert_eq!(Message::decode(&bytes).as_ref(), Ok(&message));
            if !matches!(message, Message::Gossip { .. }) {
                (0..bytes.len()).for_each(|length| assert!(Message::decode(&bytes[..length]).is_err()));
            }
        }
    }

    #[test]
    fn messages_beyond_their_bounds_are_refused() {
        let refused = |message: Message<'_>| Message::decode(&message.encode()).is_err();
        assert!(refused(Message::Gossip { round: 0, id: Id([0; 16]), payload: b"" }));
        let long = vec![0; PAYLOAD_BYTES_MAX + 1];
        assert!(refused(Message::Gossip { round: 0, id: Id([0; 16]), payload: &long }));
        let mut many = vec![3];
        many.extend_from_slice(&(BATCH_MAX as u16 + 1).to_le_bytes());
        many.extend_from_slice(&[0; (BATCH_MAX + 1) * ID_BYTES]);
        assert!(Message::decode(&many).is_err());
    }

    #[test]
    fn ids_depend_on_the_payload_and_the_key() {
        let (one, other) = (IdKey::of(b"one"), IdKey::of(b"other"));
        assert_eq!(one.id(b"a"), IdKey::of(b"one").id(b"a"));
        assert_ne!(one.id(b"a"), one.id(b"b"));
        assert_ne!(one.id(b"a"), other.id(b"a"));
    }

    proptest! {
        #[test]
        fn bytes_of_any_origin_are_answered(
            number in 0u8..7,
            count in 0u16..8,
            rest in proptest::collection::vec(any::<u8>(), 0..160),
        ) {
            let bytes = [vec![number], count.to_le_bytes().to_vec(), rest].concat();
            if let Ok(message) = Message::decode(&bytes) {
                prop_assert_eq!(message.encode(), bytes);
            }
        }
    }
}
