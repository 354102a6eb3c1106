//! MQTT payloads as WAMP arguments, and back.
//!
//! Invariant: `bytes` undoes `payload` exactly, so MQTT clients get each other's bytes in every format. For
//! that, a payload is wrapped and never rewritten, and one that is not in its format passes as bytes.

use crate::wamp::{OwnedValue, Payload, Serializer, Value, transcode};
use base::labels;

labels! {
    /// How WAMP clients see an MQTT payload.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum Format {
        /// One binary argument.
        Bytes = "bytes",
        /// A JSON value is the one argument.
        Json = "json",
        /// A CBOR value is the one argument.
        Cbor = "cbor",
        /// A JSON list is the positional arguments, a JSON object the keyword arguments.
        Arguments = "arguments",
    }
}

impl Format {
    /// The arguments for an MQTT payload.
    #[inline]
    pub fn payload<'a>(self, bytes: &'a [u8], out: &'a mut Vec<u8>) -> (Serializer, Payload<'a>) {
        match self {
            Self::Bytes => {}
            Self::Json | Self::Cbor => {
                if wrap(self.serializer(), bytes, out) {
                    return (self.serializer(), positional(out));
                }
            }
            Self::Arguments => {
                let keywords = Payload { args: Some(b"[]"), kwargs: Some(bytes) };
                let payload =
                    if bytes.trim_ascii_start().starts_with(b"{") { keywords } else { positional(bytes) };
                if payload.is_well_formed(Serializer::Json) && !has_false_binary(bytes) {
                    return (Serializer::Json, payload);
                }
            }
        }
        out.clear();
        match (bytes.len() as u32).to_be_bytes() {
            [0, 0, 0, d] => out.extend_from_slice(&[MSGPACK_ONE, BIN_8, d]),
            [0, 0, c, d] => out.extend_from_slice(&[MSGPACK_ONE, BIN_16, c, d]),
            [a, b, c, d] => out.extend_from_slice(&[MSGPACK_ONE, BIN_32, a, b, c, d]),
        }
        out.extend_from_slice(bytes);
        (Serializer::MsgPack, positional(out))
    }

    /// The MQTT payload for any arguments; `None` if the format cannot express them.
    #[inline]
    pub fn bytes<'a>(self, from: Serializer, payload: Payload<'a>, out: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        if let Some(bytes) = only_binary(from, payload) {
            return Some(bytes);
        }
        out.clear();
        self.encode(from, payload, out)?;
        Some(out)
    }

    fn encode(self, from: Serializer, payload: Payload<'_>, out: &mut Vec<u8>) -> Option<()> {
        let to = self.serializer();
        let put = |part: Option<&[u8]>, out: &mut Vec<u8>| transcode::value(from, part?, to, out).ok();
        let mut args = payload.positional(from);
        let (first, has_more) = (args.next(), args.next().is_some());
        match (first, payload.has_keywords(from)) {
            (Some(_), true) => {
                let [open, between, close] = if to == Serializer::Json { JSON_BOTH } else { CBOR_BOTH };
                out.extend_from_slice(open);
                put(payload.args, out)?;
                out.extend_from_slice(between);
                put(payload.kwargs, out)?;
                out.extend_from_slice(close);
            }
            (None, true) => put(payload.kwargs, out)?,
            // A payload codec sends a string or bytes in place of the list.
            (None, false) => match payload.args.and_then(|args| OwnedValue::decode(from, args).ok()) {
                Some(OwnedValue::Bin(bytes)) => out.extend(bytes),
                Some(OwnedValue::Str(text)) => out.extend(text.bytes()),
                Some(_) if self == Self::Arguments => put(payload.kwargs.or(payload.args), out)?,
                _ => {}
            },
            _ if has_more || self == Self::Arguments => put(payload.args, out)?,
            (Some(Value::Bin(bytes)), _) => out.extend_from_slice(&bytes),
            (Some(Value::Str(text)), _) if self == Self::Bytes => out.extend_from_slice(text.as_bytes()),
            (Some(only), _) => {
                put(payload.args, out)?;
                match (to, &out[..]) {
                    (Serializer::Json, [b'[', .., b']']) => _ = (out.pop(), out.remove(0)),
                    (Serializer::Cbor, [CBOR_ONE, ..]) => _ = out.remove(0),
                    _ => *out = only.to_owned().to_bytes(to),
                }
            }
        }
        Some(())
    }

    fn serializer(self) -> Serializer {
        if self == Self::Cbor { Serializer::Cbor } else { Serializer::Json }
    }
}

/// The bytes of a payload that is one binary argument in MessagePack. They are the same in every format.
#[inline]
pub fn only_binary(from: Serializer, payload: Payload<'_>) -> Option<&[u8]> {
    let (Serializer::MsgPack, Some([MSGPACK_ONE, only @ ..]), None) = (from, payload.args, payload.kwargs)
    else {
        return None;
    };
    match only {
        [BIN_8, _, bytes @ ..] | [BIN_16, _, _, bytes @ ..] | [BIN_32, _, _, _, _, bytes @ ..] => Some(bytes),
        _ => None,
    }
}

/// Writes a list around `value`. False unless that is one value that every WAMP client can read, and not
/// binary, which stands for raw bytes.
fn wrap(serializer: Serializer, value: &[u8], out: &mut Vec<u8>) -> bool {
    let is_json = serializer == Serializer::Json;
    out.clear();
    out.push(if is_json { b'[' } else { CBOR_ONE });
    out.extend_from_slice(value);
    out.extend(is_json.then_some(b']'));
    let payload = positional(out);
    let mut args = payload.positional(serializer);
    payload.is_well_formed(serializer)
        && args.next().is_some_and(|only| match only {
            Value::Bin(_) => false,
            _ if is_json => !has_false_binary(value),
            _ => !value.contains(&0) || !has_marked_text(&only),
        })
        && args.next().is_none()
}

/// Whether well-formed JSON has a string that begins with U+0000 and goes on with anything but padded Base64.
/// WAMP libraries take it for broken binary data and drop their connection.
fn has_false_binary(json: &[u8]) -> bool {
    const MARK: &[u8] = b"\"\\u0000";
    let is_opening = |at: &usize| json[..*at].iter().rev().take_while(|it| **it == b'\\').count() % 2 == 0;
    let marks = memchr::memchr_iter(b'\\', json).filter_map(|at| at.checked_sub(1));
    marks.filter(|at| json[*at..].starts_with(MARK)).filter(is_opening).any(|at| {
        let rest = &json[at + MARK.len()..];
        match memchr::memchr2(b'"', b'\\', rest) {
            Some(end) if rest[end] == b'"' => !is_base64(&rest[..end]),
            // Some writers escape `/` or `+`.
            _ => !serde_json::Deserializer::from_slice(&json[at..])
                .into_iter::<String>()
                .next()
                .is_some_and(|text| text.is_ok_and(|text| is_base64(&text.as_bytes()[1..]))),
        }
    })
}

fn is_base64(text: &[u8]) -> bool {
    let digits = text.strip_suffix(b"==").or_else(|| text.strip_suffix(b"=")).unwrap_or(text);
    text.len().is_multiple_of(4) && digits.iter().all(|it| it.is_ascii_alphanumeric() || b"+/".contains(it))
}

/// Whether a checked value has a text that begins with U+0000, which WAMP's JSON cannot tell from binary
/// data.
fn has_marked_text(value: &Value<'_>) -> bool {
    match value {
        Value::Str(text) => text.starts_with('\0'),
        Value::List(list) => list.iter().any(|item| has_marked_text(&item)),
        Value::Dict(dict) => dict.iter().any(|(_, item)| has_marked_text(&item)),
        _ => false,
    }
}

fn positional(args: &[u8]) -> Payload<'_> {
    Payload { args: Some(args), kwargs: None }
}

/// Heads of a list of one element.
const MSGPACK_ONE: u8 = 0x91;
const CBOR_ONE: u8 = 0x81;
/// Heads of MessagePack's byte strings.
const BIN_8: u8 = 0xc4;
const BIN_16: u8 = 0xc5;
const BIN_32: u8 = 0xc6;
/// The bytes around and between both kinds of arguments.
const JSON_BOTH: [&[u8]; 3] = [b"{\"args\":", b",\"kwargs\":", b"}"];
const CBOR_BOTH: [&[u8]; 3] = [b"\xa2\x64args", b"\x66kwargs", b""];
