//! Borrowed parts of a message. Nothing below the first level of a value is decoded.

use super::serializer::Serializer;
use base::ids::ID_MAX;
use std::borrow::Cow;

/// Text borrowed from the message, owned where JSON escapes had to be resolved.
pub type Text<'a> = Cow<'a, str>;

/// The application payload of a message: still encoded, each part checked to be one well-formed value of its
/// kind (a list, a dictionary with string keys) in the message's serializer. Clients with a payload codec
/// send one string or byte string instead of both, and set `enc_algo`: it is in `args` then.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Payload<'a> {
    pub args: Option<&'a [u8]>,
    pub kwargs: Option<&'a [u8]>,
}

impl Payload<'_> {
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.args.is_none() && self.kwargs.is_none()
    }

    #[inline]
    pub fn bytes_len(&self) -> usize {
        self.args.map_or(0, <[u8]>::len) + self.kwargs.map_or(0, <[u8]>::len)
    }
}

/// An encoded dictionary with string keys, checked to be well formed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Dict<'a> {
    pub(super) serializer: Serializer,
    /// The whole encoded value; empty when the dictionary has no entry at all.
    pub(super) bytes: &'a [u8],
}

/// A copy of a [`Dict`] that owns its bytes.
#[derive(Debug)]
pub struct DictBuf(Serializer, Vec<u8>);

impl DictBuf {
    pub fn of(dict: &Dict<'_>) -> Self {
        Self(dict.serializer, dict.bytes.to_vec())
    }

    pub fn dict(&self) -> Dict<'_> {
        Dict { serializer: self.0, bytes: &self.1 }
    }
}

/// An encoded list, checked to be well formed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct List<'a> {
    pub(super) serializer: Serializer,
    /// The whole encoded value; may be empty when the list has no element at all.
    pub(super) bytes: &'a [u8],
}

/// One value, not decoded below its first level. Undefined counts as null.
#[derive(Clone, PartialEq, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    /// Every non-negative integer up to 2^64 - 1.
    UInt(u64),
    /// Only negative integers.
    Int(i64),
    Float(f64),
    Str(Text<'a>),
    Bin(Cow<'a, [u8]>),
    List(List<'a>),
    Dict(Dict<'a>),
}

impl<'a> Dict<'a> {
    /// A dictionary without entries.
    #[inline]
    pub const fn empty(serializer: Serializer) -> Self {
        Self { serializer, bytes: &[] }
    }

    #[inline]
    pub(super) const fn checked(serializer: Serializer, bytes: &'a [u8]) -> Self {
        Self { serializer, bytes }
    }

    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    #[inline]
    pub const fn serializer(&self) -> Serializer {
        self.serializer
    }

    /// The whole encoded value; no bytes when the dictionary has no entry.
    #[inline]
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }
}

/// The integer up to 2^53 that a float stands for.
pub(super) fn whole(value: f64) -> Option<u64> {
    let is_whole = value.fract() == 0.0 && (0.0..=ID_MAX as f64).contains(&value);
    is_whole.then_some(value as u64)
}

/// A value that holds no others.
#[derive(Clone, Copy)]
pub(super) enum Scalar<'a> {
    Null,
    Bool(bool),
    UInt(u64),
    /// Only negative integers.
    Int(i64),
    F32(f32),
    F64(f64),
    Str(&'a str),
    Bin(&'a [u8]),
}

impl<'a> From<Scalar<'a>> for Value<'a> {
    fn from(value: Scalar<'a>) -> Self {
        match value {
            Scalar::Null => Self::Null,
            Scalar::Bool(value) => Self::Bool(value),
            Scalar::UInt(value) => Self::UInt(value),
            Scalar::Int(value) => Self::Int(value),
            Scalar::F32(value) => Self::Float(value.into()),
            Scalar::F64(value) => Self::Float(value),
            Scalar::Str(value) => Self::Str(value.into()),
            Scalar::Bin(value) => Self::Bin(value.into()),
        }
    }
}

impl<'a> Value<'a> {
    /// A checked dictionary or list; `bytes` may be empty when it is.
    pub(super) const fn container(serializer: Serializer, is_dict: bool, bytes: &'a [u8]) -> Self {
        if is_dict { Self::Dict(Dict { serializer, bytes }) } else { Self::List(List { serializer, bytes }) }
    }

    #[inline]
    pub const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    #[inline]
    pub const fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    #[inline]
    pub const fn as_u64(&self) -> Option<u64> {
        if let Self::UInt(value) = self { Some(*value) } else { None }
    }

    /// As [`Value::as_u64`], or a float without a fraction: clients in languages with one kind of number
    /// write ids beyond 32 bits so in MessagePack and CBOR.
    pub fn as_whole(&self) -> Option<u64> {
        if let Self::Float(value) = self { whole(*value) } else { self.as_u64() }
    }

    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::Str(value) = self { Some(value) } else { None }
    }

    #[inline]
    pub const fn as_list(&self) -> Option<List<'a>> {
        if let Self::List(value) = self { Some(*value) } else { None }
    }

    #[inline]
    pub const fn as_dict(&self) -> Option<Dict<'a>> {
        if let Self::Dict(value) = self { Some(*value) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::super::OwnedValue;
    use super::*;

    #[test]
    fn a_float_is_an_integer_when_it_has_no_fraction_and_loses_none() {
        for (float, expected) in [
            (0.0, Some(0)),
            (7_656_119_800_000_001.0, Some(7_656_119_800_000_001)),
            (ID_MAX as f64, Some(ID_MAX)),
            (ID_MAX as f64 + 2.0, None),
            (1.5, None),
            (-1.0, None),
            (f64::NAN, None),
            (f64::INFINITY, None),
        ] {
            assert_eq!(Value::Float(float).as_whole(), expected, "{float}");
            assert_eq!(OwnedValue::Float(float).as_whole(), expected, "{float}");
        }
        assert_eq!(Value::UInt(5).as_whole(), Some(5));
        assert_eq!(Value::Str("5".into()).as_whole(), None);
    }
}
