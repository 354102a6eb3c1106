//! WAMP messages in JSON, MessagePack and CBOR.
//!
//! A message is a list whose head (type, ids, options, URI) is parsed and whose tail (`args`, `kwargs`) is
//! checked to be well formed and kept as slices of the input. Nothing here knows a session.

mod burst;
mod cbor;
mod cbor_item;
mod cbor_tags;
pub mod encode;
mod entries;
mod error;
mod head;
mod json;
mod json_text;
pub mod message;
mod msgpack;
mod owned;
mod reader;
mod serializer;
mod traffic;
pub mod transcode;
pub mod utf8;
pub mod value;
mod writer;

pub use burst::Burst;
pub use error::WireError;
pub use head::Head;
pub use message::{Message, decode};
pub use owned::OwnedValue;
pub use serializer::Serializer;
pub use traffic::{BURST_MAX, Plain, Traffic, take_traffic};
pub use value::{Dict, DictBuf, List, Payload, Text, Value};

#[cfg(test)]
mod tests;
