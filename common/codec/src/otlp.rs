//! The messages of OTLP that export spans, in Protocol Buffers.
//!
//! ```text
//! ExportTraceServiceRequest ─ ResourceSpans ┬ Resource
//!                                           └ ScopeSpans ┬ InstrumentationScope
//!                                                        └ Span ...
//! ```
//! A repeated field is the concatenation of its elements. So [`Span::put`] appends to a buffer, and
//! [`request`] wraps that buffer without reading it. Field numbers are those of `opentelemetry-proto` 1.

use crate::trace::SpanId;

pub const MEDIA_TYPE: &str = "application/x-protobuf";

#[derive(Clone, Copy, Debug)]
pub struct Span<'a> {
    pub id: SpanId,
    /// A span of another process; `None` for the root of a trace.
    pub parent: Option<[u8; 8]>,
    pub state: &'a str,
    pub name: &'a str,
    pub kind: Kind,
    /// Nanoseconds since 1970-01-01 UTC.
    pub start_ns: u64,
    pub end_ns: u64,
    pub attributes: &'a [Attribute<'a>],
    pub has_failed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Server = 2,
    Producer = 4,
    Consumer = 5,
}

pub type Attribute<'a> = (&'static str, Value<'a>);

#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// An attribute with an empty text is left out.
    Text(&'a str),
    /// Below 2^63.
    Number(u64),
}

impl Span<'_> {
    /// Appends an element of `ScopeSpans.spans`.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_message(out, 2, |out| {
            put_bytes(out, 1, &self.id.trace);
            put_bytes(out, 2, &self.id.span);
            put_bytes(out, 3, self.state.as_bytes());
            put_bytes(out, 4, self.parent.as_slice().as_flattened());
            put_bytes(out, 5, self.name.as_bytes());
            put_number(out, 6, self.kind as u64);
            for (field, ns) in [(7, self.start_ns), (8, self.end_ns)] {
                put_varint(out, field << 3 | FIXED_64);
                out.extend_from_slice(&ns.to_le_bytes());
            }
            put_attributes(out, 9, self.attributes);
            if self.has_failed {
                put_message(out, 15, |out| put_number(out, 3, STATUS_ERROR));
            }
            let remote = if self.parent.is_some() { PARENT_IS_REMOTE } else { 0 };
            put_varint(out, 16 << 3 | FIXED_32);
            out.extend_from_slice(&(u32::from(self.id.flags) | TELLS_IF_REMOTE | remote).to_le_bytes());
        });
    }
}

/// The body of a request. `scope` is a name and a version; `spans` is the output of [`Span::put`].
pub fn request(resource: &[Attribute<'_>], scope: [&str; 2], spans: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_message(&mut out, 1, |out| {
        put_message(out, 1, |out| put_attributes(out, 1, resource));
        put_message(out, 2, |out| {
            put_message(out, 1, |out| {
                put_bytes(out, 1, scope[0].as_bytes());
                put_bytes(out, 2, scope[1].as_bytes());
            });
            out.extend_from_slice(spans);
        });
    });
    out
}

/// `partial_success.rejected_spans` of a response; 0 if it does not begin with that field.
pub fn rejected_spans(mut response: &[u8]) -> u64 {
    let mut next = || take_varint(&mut response);
    match [next(), next(), next(), next()] {
        [Some(outer), Some(1..), Some(inner), Some(count)] if (outer, inner) == (1 << 3 | BYTES, 1 << 3) => {
            count
        }
        _ => 0,
    }
}

fn put_attributes(out: &mut Vec<u8>, field: u64, attributes: &[Attribute<'_>]) {
    for (key, value) in attributes.iter().filter(|(_, value)| !matches!(value, Value::Text(""))) {
        put_message(out, field, |out| {
            put_bytes(out, 1, key.as_bytes());
            put_message(out, 2, |out| match value {
                Value::Text(text) => put_bytes(out, 1, text.as_bytes()),
                Value::Number(number) => put_number(out, 3, *number),
            });
        });
    }
}

fn put_message(out: &mut Vec<u8>, field: u64, put_fields: impl FnOnce(&mut Vec<u8>)) {
    put_varint(out, field << 3 | BYTES);
    let start = out.len();
    put_fields(out);
    let end = out.len();
    put_varint(out, (end - start) as u64);
    let length_bytes = out.len() - end;
    out[start..].rotate_right(length_bytes);
}

fn put_bytes(out: &mut Vec<u8>, field: u64, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_varint(out, field << 3 | BYTES);
        put_varint(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

fn put_number(out: &mut Vec<u8>, field: u64, number: u64) {
    put_varint(out, field << 3);
    put_varint(out, number);
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(VARINT_BYTES_MAX).position(|byte| *byte < 0x80)?;
    let digits = bytes.split_off(..=last)?;
    Some(digits.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

// Wire types.
const FIXED_64: u64 = 1;
const BYTES: u64 = 2;
const FIXED_32: u64 = 5;
const VARINT_BYTES_MAX: usize = 10;
const STATUS_ERROR: u64 = 2;
// `SpanFlags`, above those of the trace.
const TELLS_IF_REMOTE: u32 = 0x100;
const PARENT_IS_REMOTE: u32 = 0x200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_precedes_its_message() {
        let mut out = vec![9];
        put_message(&mut out, 1, |out| put_bytes(out, 2, &[7; 200]));
        assert_eq!((&out[..8], out.len()), (&[9, 0x0a, 203, 1, 0x12, 200, 1, 7][..], 207));
    }

    #[test]
    fn only_a_partial_success_rejects_spans() {
        assert_eq!(rejected_spans(b"\x0a\x06\x08\xac\x02\x12\x01x"), 300);
        for whole in [&b""[..], b"\x0a\x00", b"\x0a\x03\x12\x01x", b"{}", &[0xff; 40]] {
            assert_eq!(rejected_spans(whole), 0);
        }
    }
}
