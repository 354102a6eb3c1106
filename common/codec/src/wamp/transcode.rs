//! Turning an encoded value of one serializer into another's, without recursion and without building a tree.
//!
//! These values change, because the target format cannot represent them:
//!
//! | from | to | |
//! | --- | --- | --- |
//! | byte string | JSON | string of U+0000 and base64, and back (WAMP, "Binary conversion of JSON Strings") |
//! | NaN, infinities | JSON | null |
//! | keys that are null, booleans or numbers | any | their text in JSON; others are [`WireError::Key`] |
//! | half a surrogate pair | MessagePack, CBOR | U+FFFD |
//! | text that is not UTF-8 | any | a byte string |
//! | integers beyond 64 bits (JSON numbers, CBOR bignums, CBOR below -2^63) | any | the nearest float |
//! | MessagePack extensions | any | null for type 0, else a byte string of the data |
//! | CBOR tags | any | dropped, except on bignums |
//! | CBOR undefined and unassigned simple values | any | null |
//! | half floats | MessagePack | single floats |
//!
//! [`mended`] does some of these where a message stays in its serializer.
//!
//! All other values keep their value and their kind. Text may grow: at most six times, for control characters
//! in JSON.

use super::cbor::{Cbor, CborReader};
use super::error::WireError;
use super::json::{Json, JsonReader};
use super::json_text;
use super::msgpack::{MsgPack, MsgPackReader};
use super::reader::{Sink, walk_all};
use super::serializer::Serializer;
use super::value::Payload;
use super::writer::{Format, Mender, Writer};

/// Appends the one value that fills `bytes`, encoded for `to`. The input must have been checked; what is
/// malformed or too deep is an error and may leave a partial value in `out`.
pub fn value(from: Serializer, bytes: &[u8], to: Serializer, out: &mut Vec<u8>) -> Result<(), WireError> {
    if from == to {
        out.extend_from_slice(bytes);
        return Ok(());
    }
    out.reserve(bytes.len() + bytes.len() / 8);
    match to {
        Serializer::Json => write::<Json>(from, bytes, out),
        Serializer::MsgPack => write::<MsgPack>(from, bytes, out),
        Serializer::Cbor => write::<Cbor>(from, bytes, out),
    }
}

fn write<F: Format>(from: Serializer, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), WireError> {
    let mut writer = Writer::<F>::new(out);
    feed(from, bytes, &mut writer)?;
    writer.finish();
    Ok(())
}

/// A message that [`decode`](super::decode) refused with a [mendable](WireError::is_mendable) error, in a
/// form that all libraries read: null for NaN and infinities in JSON; in the other formats text for keys that
/// are null, booleans or numbers, byte strings for text that is not UTF-8 and for timestamps of MessagePack
/// that are none, and CBOR values without the tags that do not suit them. The rest stays as it is.
///
/// # Errors
/// It is not well formed, or a key has no text.
#[cold]
pub fn mended(serializer: Serializer, message: &[u8]) -> Result<Vec<u8>, WireError> {
    match serializer {
        Serializer::Json => Ok(json_text::with_null(message)),
        Serializer::MsgPack => mend::<MsgPack>(serializer, message),
        Serializer::Cbor => mend::<Cbor>(serializer, message),
    }
}

fn mend<F: Format>(serializer: Serializer, message: &[u8]) -> Result<Vec<u8>, WireError> {
    let mut mender = Mender::<F>::new(message);
    feed(serializer, message, &mut mender)?;
    Ok(mender.finish())
}

/// Appends the parts of `payload` to `out`, encoded for `to`, and returns where they are. On an error `out`
/// is as before.
pub fn payload<'o>(
    from: Serializer,
    payload: Payload<'_>,
    to: Serializer,
    out: &'o mut Vec<u8>,
) -> Result<Payload<'o>, WireError> {
    let start = out.len();
    let mut put = |part: Option<&[u8]>| {
        part.map_or(Ok(()), |part| value(from, part, to, out)).inspect_err(|_| out.truncate(start))?;
        Ok(out.len())
    };
    let middle = put(payload.args)?;
    put(payload.kwargs)?;
    let (args, kwargs) = out[start..].split_at(middle - start);
    Ok(Payload { args: payload.args.map(|_| args), kwargs: payload.kwargs.map(|_| kwargs) })
}

/// Feeds the one value that fills `bytes` to `sink`.
pub(super) fn feed<S: Sink>(from: Serializer, bytes: &[u8], sink: &mut S) -> Result<(), WireError> {
    match from {
        Serializer::Json => walk_all::<JsonReader<'_>, S>(bytes, sink),
        Serializer::MsgPack => walk_all::<MsgPackReader<'_>, S>(bytes, sink),
        Serializer::Cbor => walk_all::<CborReader<'_>, S>(bytes, sink),
    }
}
