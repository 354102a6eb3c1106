//! A value as a tree.

use super::cbor::Cbor;
use super::error::WireError;
use super::json::Json;
use super::msgpack::MsgPack;
use super::reader::{Fault, Sink};
use super::serializer::Serializer;
use super::transcode;
use super::value::{Scalar, Value};
use super::writer::Format;

/// A value as a tree, for details we write ourselves, for tests and for the load generator.
#[derive(Clone, PartialEq, Debug)]
pub enum OwnedValue {
    Null,
    Bool(bool),
    /// Every non-negative integer.
    UInt(u64),
    /// Negative integers. Others are written like `UInt`, and read as `UInt`.
    Int(i64),
    Float(f64),
    Str(String),
    Bin(Vec<u8>),
    List(Vec<OwnedValue>),
    Dict(Vec<(String, OwnedValue)>),
}

impl OwnedValue {
    /// A dictionary of the given entries.
    pub fn dict<K: Into<String>, V: Into<Self>>(entries: impl IntoIterator<Item = (K, V)>) -> Self {
        Self::Dict(entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }

    /// A list of the given elements.
    pub fn list<V: Into<Self>>(elements: impl IntoIterator<Item = V>) -> Self {
        Self::List(elements.into_iter().map(Into::into).collect())
    }

    /// Appends the encoded value. Byte strings follow the JSON convention of WAMP (`\0` + base64) in JSON.
    pub fn encode(&self, serializer: Serializer, out: &mut Vec<u8>) {
        match serializer {
            Serializer::Json => self.put::<Json>(out),
            Serializer::MsgPack => self.put::<MsgPack>(out),
            Serializer::Cbor => self.put::<Cbor>(out),
        }
    }

    /// The encoded value.
    pub fn to_bytes(&self, serializer: Serializer) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(serializer, &mut out);
        out
    }

    /// Decodes exactly one value that fills `bytes`. Keys that are null, booleans or numbers become their
    /// text; other keys that are no strings are [`WireError::Key`].
    pub fn decode(serializer: Serializer, bytes: &[u8]) -> Result<Self, WireError> {
        let mut builder = Builder::default();
        transcode::feed(serializer, bytes, &mut builder)?;
        Ok(builder.whole.unwrap_or(Self::Null))
    }

    pub(super) fn put<F: Format>(&self, out: &mut Vec<u8>) {
        let scalar = match self {
            Self::Null => Scalar::Null,
            Self::Bool(value) => Scalar::Bool(*value),
            Self::UInt(value) => Scalar::UInt(*value),
            Self::Int(value) => Scalar::Int(*value),
            Self::Float(value) => Scalar::F64(*value),
            Self::Str(value) => Scalar::Str(value),
            Self::Bin(value) => Scalar::Bin(value),
            Self::List(elements) => return F::list(out, elements, |out, element| element.put::<F>(out)),
            Self::Dict(entries) => return F::dict(out, entries, |out, value| value.put::<F>(out)),
        };
        F::scalar(out, scalar);
    }

    /// The last value under `key` of a dictionary.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_dict()?.iter().rev().find(|(candidate, _)| candidate == key).map(|(_, value)| value)
    }

    pub const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub const fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    pub const fn as_u64(&self) -> Option<u64> {
        match self {
            Self::UInt(value) => Some(*value),
            Self::Int(value) if *value >= 0 => Some(*value as u64),
            _ => None,
        }
    }

    /// As [`Value::as_whole`](super::Value::as_whole).
    pub fn as_whole(&self) -> Option<u64> {
        if let Self::Float(value) = self { super::value::whole(*value) } else { self.as_u64() }
    }

    pub const fn as_f64(&self) -> Option<f64> {
        if let Self::Float(value) = self { Some(*value) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::Str(value) = self { Some(value) } else { None }
    }

    pub fn as_bin(&self) -> Option<&[u8]> {
        if let Self::Bin(value) = self { Some(value) } else { None }
    }

    pub fn as_list(&self) -> Option<&[Self]> {
        if let Self::List(value) = self { Some(value) } else { None }
    }

    pub fn as_dict(&self) -> Option<&[(String, Self)]> {
        if let Self::Dict(value) = self { Some(value) } else { None }
    }
}

macro_rules! from {
    ($($from:ty => |$value:ident| $to:expr;)*) => {
        $(impl From<$from> for OwnedValue {
            fn from($value: $from) -> Self {
                $to
            }
        })*
    };
}

from! {
    bool => |value| Self::Bool(value);
    u8 => |value| Self::UInt(value.into());
    u16 => |value| Self::UInt(value.into());
    u32 => |value| Self::UInt(value.into());
    u64 => |value| Self::UInt(value);
    usize => |value| Self::UInt(value as u64);
    i32 => |value| Self::from(i64::from(value));
    i64 => |value| u64::try_from(value).map_or(Self::Int(value), Self::UInt);
    f64 => |value| Self::Float(value);
    &str => |value| Self::Str(value.to_owned());
    String => |value| Self::Str(value);
    &[u8] => |value| Self::Bin(value.to_vec());
    Vec<u8> => |value| Self::Bin(value);
    Vec<OwnedValue> => |value| Self::List(value);
    Vec<(String, OwnedValue)> => |value| Self::Dict(value);
}

/// Builds a tree. Counts are not trusted: nothing is reserved for them.
#[derive(Default)]
struct Builder {
    open: Vec<Branch>,
    whole: Option<OwnedValue>,
}

enum Branch {
    List(Vec<OwnedValue>),
    Dict { entries: Vec<(String, OwnedValue)>, key: Option<String> },
}

impl Builder {
    fn put(&mut self, value: OwnedValue) -> Result<(), Fault> {
        match self.open.last_mut() {
            None => self.whole = Some(value),
            Some(Branch::List(elements)) => elements.push(value),
            Some(Branch::Dict { entries, key }) => match key.take() {
                Some(key) => entries.push((key, value)),
                None => match value {
                    OwnedValue::Str(text) => *key = Some(text),
                    _ => return Err(Fault::Key),
                },
            },
        }
        Ok(())
    }
}

impl Sink for Builder {
    fn scalar(&mut self, value: Scalar<'_>) -> Result<(), Fault> {
        self.put(Value::from(value).to_owned())
    }

    fn begin(&mut self, dict: bool, _: Option<usize>) -> Result<(), Fault> {
        self.open.push(match dict {
            true => Branch::Dict { entries: Vec::new(), key: None },
            false => Branch::List(Vec::new()),
        });
        Ok(())
    }

    fn end(&mut self) -> Result<(), Fault> {
        match self.open.pop().expect("every end follows its beginning") {
            Branch::List(elements) => self.put(OwnedValue::List(elements)),
            Branch::Dict { entries, .. } => self.put(OwnedValue::Dict(entries)),
        }
    }
}
