//! Turns the typed messages of the uplink into the released frames, and back.
//!
//! ```text
//! Request::Order, Answer::Order, orders to the data plane, their replies ─ MessagePack, in parts
//! Request::Store, Answer::Stored ───────────────────────────────────────── one frame
//! all other requests and answers of a shard ────────────────────────────── a MessagePack list, in parts
//! ```
//! Only this module cuts long messages and joins them. Invariants: the parts of a message are sent in order;
//! those of different messages may alternate, unless both are batches of one shard or changes of security.

use super::frames::{Down, LinkError, RetainedTopic, Up};
use super::messages::{
    Answer, BATCH_BYTES, ErrorMessage, MESSAGE_BYTES_MAX, ORDER_ARGUMENTS_BYTES_MAX, Request, ToControl,
    ToData,
};
use crate::security::order::Reply;
use base::ids::ShardId;
use base::limits::LINK_FRAME_BYTES_MAX;
use base::uri::wamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, VecDeque};

impl ToControl {
    /// Appends the packets of this message, for a control plane that speaks `protocol`.
    pub fn encode(self, protocol: u32, packets: &mut VecDeque<Vec<u8>>) {
        let out = &mut |frame| push_frame(frame, packets);
        match self {
            Self::Frame(frame) => out(frame),
            Self::Reply { id, reply } => {
                split(&pack_reply(&reply), out, |bytes, more| Up::Reply { id, bytes, more })
            }
            Self::Requests { shard, requests } => {
                let batch = requests.into_iter().filter_map(|it| it.encode_alone(shard, protocol, out));
                let batch: Vec<_> = batch.collect();
                if !batch.is_empty() {
                    split(&pack_batch(&batch), out, |bytes, more| Up::Batch { shard, bytes, more });
                }
            }
        }
    }
}

impl Request {
    /// Encodes a request that has frames of its own. Returns any other, for the batch.
    fn encode_alone(self, shard: ShardId, protocol: u32, out: &mut impl FnMut(Up)) -> Option<Self> {
        match self {
            Self::Order { id, order } => {
                split(&pack(&order), out, |bytes, more| Up::Order { shard, id, bytes, more })
            }
            Self::Store { id, topic, published_ms, ttl_ms } => out(match published_ms {
                Some(published_ms) if protocol >= 9 => Up::StoreAt { shard, id, published_ms, ttl_ms, topic },
                _ if id == 0 => Up::Retain { topic: *topic, ttl_ms },
                _ => Up::Store { shard, id, ttl_ms, topic },
            }),
            batched => return Some(batched),
        }
        None
    }
}

impl ToData {
    /// Appends the frames of this message.
    pub fn encode(self, frames: &mut VecDeque<Down>) {
        let out = &mut |frame| frames.push_back(frame);
        match self {
            Self::Frame(frame) => out(frame),
            Self::Order { id, order } => {
                split(&pack(&order), out, |bytes, more| Down::Order { id, bytes, more })
            }
            Self::Security(change) => {
                split(&pack(&change), out, |bytes, more| Down::Security { bytes, more })
            }
            Self::Answers { shard, answers } => {
                let batched: Vec<_> =
                    answers.into_iter().filter_map(|it| it.encode_alone(shard, out)).collect();
                let mut rest = batched.as_slice();
                while !rest.is_empty() {
                    let batch;
                    (batch, rest) = rest.split_at(batch_len(rest.iter().map(Answer::bytes)));
                    split(&pack_batch(batch), out, |bytes, more| Down::Batch { shard, bytes, more });
                }
            }
        }
    }
}

impl Answer {
    /// Encodes an answer that has frames of its own. Returns any other, for a batch.
    fn encode_alone(self, shard: ShardId, out: &mut impl FnMut(Down)) -> Option<Self> {
        match self {
            Self::Order { id, reply } => {
                split(&pack_reply(&reply), out, |bytes, more| Down::Reply { shard, id, bytes, more });
            }
            Self::Stored { ids, refusal } => out(Down::Stored { shard, numbers: ids, refusal }),
            batched => return Some(batched),
        }
        None
    }
}

/// Reads the frames of one connection. Incomplete messages end with it.
#[derive(Debug, Default)]
pub struct Decoder {
    incomplete: BTreeMap<Key, Vec<u8>>,
}

/// Identifies a message whose parts are arriving.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Key {
    Order(Option<ShardId>, u64),
    Reply(Option<ShardId>, u64),
    Batch(ShardId),
    Security,
}

impl Decoder {
    /// Takes a frame of the data plane. Returns the message if the frame completes one.
    ///
    /// # Errors
    /// The message is malformed or exceeds a bound. Close the connection.
    pub fn up(&mut self, frame: Up) -> Result<Option<ToControl>, LinkError> {
        let one = |shard, request| ToControl::Requests { shard, requests: vec![request] };
        let store = |shard, id, topic: Box<RetainedTopic>, published_ms, ttl_ms| {
            Some(one(shard, Request::Store { id, topic, published_ms, ttl_ms }))
        };
        Ok(match frame {
            Up::Order { shard, id, bytes, more } => self
                .join(Key::Order(Some(shard), id), bytes, more)?
                .map(|order| one(shard, Request::Order { id, order })),
            Up::Reply { id, bytes, more } => {
                self.join(Key::Reply(None, id), bytes, more)?.map(|reply| ToControl::Reply { id, reply })
            }
            Up::Batch { shard, bytes, more } => self
                .join(Key::Batch(shard), bytes, more)?
                .map(|requests| ToControl::Requests { shard, requests }),
            // It names no shard, and needs none because it gets no answer.
            Up::Retain { topic, ttl_ms } => store(ShardId(0), 0, Box::new(topic), None, ttl_ms),
            Up::Store { shard, id, ttl_ms, topic } => store(shard, id, topic, None, ttl_ms),
            Up::StoreAt { shard, id, published_ms, ttl_ms, topic } => {
                store(shard, id, topic, Some(published_ms), ttl_ms)
            }
            frame => Some(ToControl::Frame(frame)),
        })
    }

    /// Takes a frame of the control plane. Returns the message if the frame completes one.
    ///
    /// # Errors
    /// The message is malformed or exceeds a bound. Close the connection.
    pub fn down(&mut self, frame: Down) -> Result<Option<ToData>, LinkError> {
        let one = |shard, answer| ToData::Answers { shard, answers: vec![answer] };
        Ok(match frame {
            Down::Order { id, bytes, more } => {
                self.join(Key::Order(None, id), bytes, more)?.map(|order| ToData::Order { id, order })
            }
            Down::Reply { shard, id, bytes, more } => self
                .join(Key::Reply(Some(shard), id), bytes, more)?
                .map(|reply| one(shard, Answer::Order { id, reply })),
            Down::Batch { shard, bytes, more } => {
                self.join(Key::Batch(shard), bytes, more)?.map(|answers| ToData::Answers { shard, answers })
            }
            Down::Security { bytes, more } => self.join(Key::Security, bytes, more)?.map(ToData::Security),
            Down::Stored { shard, numbers, refusal } => {
                Some(one(shard, Answer::Stored { ids: numbers, refusal }))
            }
            frame => Some(ToData::Frame(frame)),
        })
    }

    fn join<T: DeserializeOwned>(
        &mut self,
        key: Key,
        part: Vec<u8>,
        more: bool,
    ) -> Result<Option<T>, LinkError> {
        let (what, bytes_max) = match key {
            Key::Order(..) => ("an order", ORDER_BYTES_MAX),
            Key::Reply(..) => ("a reply", REPLY_BYTES_MAX),
            Key::Batch(_) => ("a batch", BATCH_BYTES_MAX),
            Key::Security => ("a change of users", SECURITY_BYTES_MAX),
        };
        let message = match self.incomplete.remove(&key) {
            Some(mut begun) => {
                begun.extend_from_slice(&part);
                begun
            }
            None => part,
        };
        if message.len() > bytes_max {
            return Err(LinkError(format!("{what} is longer than {bytes_max} bytes")));
        }
        if !more {
            // The decoder's error is left out: it may quote a secret.
            return rmp_serde::from_slice(&message)
                .map(Some)
                .map_err(|_| LinkError(format!("{what} is malformed")));
        }
        if self.incomplete.len() >= INCOMPLETE_MAX {
            return Err(LinkError(format!("more than {INCOMPLETE_MAX} messages are incomplete")));
        }
        self.incomplete.insert(key, message);
        Ok(None)
    }
}

/// The released form is one string: the text, then a NUL and the details if there are any.
impl Serialize for ErrorMessage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.details {
            None if !self.text.contains('\0') => serializer.serialize_str(&self.text),
            None => serializer.serialize_str(&self.text.replace('\0', " ")),
            Some(details) => serializer.serialize_str(&(self.text.replace('\0', " ") + "\0" + details)),
        }
    }
}

impl<'de> Deserialize<'de> for ErrorMessage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut text = String::deserialize(deserializer)?;
        let is_object = |json: &str| serde_json::from_str::<serde_json::Map<_, _>>(json).is_ok();
        let details = text.rfind('\0').filter(|at| is_object(&text[at + 1..])).map(|at| {
            let details = text.split_off(at + 1);
            text.pop();
            details
        });
        Ok(Self { text, details })
    }
}

/// How many messages of these sizes form the next batch.
pub(super) fn batch_len(sizes: impl Iterator<Item = usize>) -> usize {
    let mut bytes = 0;
    let has_room = |size: &usize| {
        let before = bytes;
        bytes += size;
        before < BATCH_BYTES
    };
    sizes.take_while(has_room).count()
}

/// Halves a list of claims until it fits a frame. A single claim always fits, because its URI is bounded.
fn push_frame(mut frame: Up, packets: &mut VecDeque<Vec<u8>>) {
    let packet = frame.encode();
    let is_long = packet.len() > LINK_FRAME_BYTES_MAX;
    let second_half = match &mut frame {
        Up::Claims { shard, first_seq, claims } if is_long && claims.len() > 1 => {
            let half = claims.len() / 2;
            Up::Claims { shard: *shard, first_seq: *first_seq + half as u64, claims: claims.split_off(half) }
        }
        Up::ClaimsPart { shard, claims } if is_long && claims.len() > 1 => {
            Up::ClaimsPart { shard: *shard, claims: claims.split_off(claims.len() / 2) }
        }
        _ => return packets.push_back(packet),
    };
    push_frame(frame, packets);
    push_frame(second_half, packets);
}

/// Sends a message in parts. `frame` gets a part, and whether more follow. MessagePack is never empty.
fn split<F>(message: &[u8], out: &mut impl FnMut(F), frame: impl Fn(Vec<u8>, bool) -> F) {
    let mut parts = message.chunks(PART_BYTES_MAX);
    while let Some(part) = parts.next() {
        out(frame(part.to_vec(), parts.len() > 0));
    }
}

/// With the names of fields, so that a later release may add some.
fn pack(message: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(message).expect("plain values can be written")
}

fn pack_reply(reply: &Reply) -> Vec<u8> {
    let too_long =
        || pack(&Reply::failed(wamp::PAYLOAD_SIZE_EXCEEDED, "the answer is too long; ask for less"));
    Some(pack(reply)).filter(|bytes| bytes.len() <= REPLY_BYTES_MAX).unwrap_or_else(too_long)
}

fn pack_batch(batch: &[impl Serialize]) -> Vec<u8> {
    rmp_serde::to_vec(batch).expect("messages with frames of their own were taken out")
}

pub(super) const PART_BYTES_MAX: usize = 32 << 10;
pub(super) const ORDER_BYTES_MAX: usize = ORDER_ARGUMENTS_BYTES_MAX + (64 << 10);
pub(super) const REPLY_BYTES_MAX: usize = 4 << 20;
const BATCH_BYTES_MAX: usize = 2 * BATCH_BYTES + MESSAGE_BYTES_MAX;
/// A realm with a million grants.
const SECURITY_BYTES_MAX: usize = 256 << 20;
/// Messages whose parts arrive at the same time: two of each shard, and one for each call of the meta API.
pub(super) const INCOMPLETE_MAX: usize = 2 * base::ids::SHARDS_MAX + 256;
