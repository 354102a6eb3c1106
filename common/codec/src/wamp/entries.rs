//! The entries of encoded dictionaries and lists.

use super::cbor::CborReader;
use super::json::JsonReader;
use super::msgpack::MsgPackReader;
use super::owned::OwnedValue;
use super::reader::{OPEN_IN_REQUEST, Reader};
use super::serializer::Serializer;
use super::value::{Dict, List, Payload, Text, Value};

impl<'a> Dict<'a> {
    /// Checks options that came in no WAMP message as those of a CALL or PUBLISH are checked. No bytes stand
    /// for no entries, as in [`Dict::bytes`].
    pub fn check(serializer: Serializer, bytes: &'a [u8]) -> Option<Self> {
        let bytes = if bytes.is_empty() { None } else { container(serializer, bytes, true)? };
        Some(Self::checked(serializer, bytes.unwrap_or_default()))
    }

    /// The same with `key` set to true, written to `out`.
    pub fn with_flag<'b>(&self, key: &str, out: &'b mut Vec<u8>) -> Dict<'b> {
        let others = self.iter().filter(|(name, _)| **name != *key);
        let entries = others.map(|(name, value)| (name.to_string(), value.to_owned()));
        *out = OwnedValue::dict(entries.chain([(key.to_owned(), true.into())])).to_bytes(self.serializer());
        Dict::checked(self.serializer(), out)
    }

    /// The entries in wire order. A key that appears twice is yielded twice.
    pub fn iter(&self) -> impl Iterator<Item = (Text<'a>, Value<'a>)> + use<'a> {
        Entries::open(self.serializer, self.bytes, true)
    }

    /// The last value under `key`; null counts as absent.
    pub fn get(&self, key: &str) -> Option<Value<'a>> {
        if self.bytes.is_empty() {
            return None;
        }
        let (_, value) = self.iter().filter(|(candidate, _)| candidate == key).last()?;
        if value == Value::Null { None } else { Some(value) }
    }

    pub fn to_owned(&self) -> OwnedValue {
        // No bytes cannot be decoded, and stand for no entries.
        OwnedValue::decode(self.serializer, self.bytes).unwrap_or(OwnedValue::Dict(Vec::new()))
    }
}

impl<'a> List<'a> {
    pub fn iter(&self) -> impl Iterator<Item = Value<'a>> + use<'a> {
        Entries::open(self.serializer, self.bytes, false).map(|(_, element)| element)
    }

    pub fn to_owned(&self) -> OwnedValue {
        OwnedValue::decode(self.serializer, self.bytes).unwrap_or(OwnedValue::List(Vec::new()))
    }
}

impl<'a> Payload<'a> {
    /// The first positional argument; the others are not read.
    pub fn first(&self, serializer: Serializer) -> Option<Value<'a>> {
        self.positional(serializer).next()
    }

    pub fn positional(&self, serializer: Serializer) -> impl Iterator<Item = Value<'a>> + use<'a> {
        List { serializer, bytes: self.args.unwrap_or_default() }.iter()
    }

    pub fn has_keywords(&self, serializer: Serializer) -> bool {
        Dict::checked(serializer, self.kwargs.unwrap_or_default()).iter().next().is_some()
    }

    /// Checks parts that came in no WAMP message as those of a CALL or PUBLISH are checked. Returns them as
    /// [`decode`](super::decode) would: a part that is null is absent.
    pub fn check(&self, serializer: Serializer) -> Option<Self> {
        let part =
            |bytes: Option<&'a [u8]>, dict| bytes.map_or(Some(None), |it| container(serializer, it, dict));
        Some(Self { args: part(self.args, false)?, kwargs: part(self.kwargs, true)? })
    }

    /// Whether the parts pass [`Payload::check`] and none is null.
    pub fn is_well_formed(&self, serializer: Serializer) -> bool {
        let present = |payload: &Self| (payload.args.is_some(), payload.kwargs.is_some());
        self.check(serializer).is_some_and(|checked| present(&checked) == present(self))
    }
}

/// The list or dictionary that fills `bytes`; `Some(None)` for null, `None` for anything else.
fn container<'a>(serializer: Serializer, bytes: &'a [u8], dict: bool) -> Option<Option<&'a [u8]>> {
    fn read<'a, R: Reader<'a>>(bytes: &'a [u8], dict: bool) -> Option<Option<&'a [u8]>> {
        let mut reader = R::new(bytes).ok()?;
        reader.container(dict, OPEN_IN_REQUEST).ok().filter(|_| reader.finish().is_ok())
    }
    match serializer {
        Serializer::Json => read::<JsonReader<'a>>(bytes, dict),
        Serializer::MsgPack => read::<MsgPackReader<'a>>(bytes, dict),
        Serializer::Cbor => read::<CborReader<'a>>(bytes, dict),
    }
}

impl Value<'_> {
    pub fn to_owned(&self) -> OwnedValue {
        match self {
            Self::Null => OwnedValue::Null,
            Self::Bool(value) => OwnedValue::Bool(*value),
            Self::UInt(value) => OwnedValue::UInt(*value),
            Self::Int(value) => OwnedValue::Int(*value),
            Self::Float(value) => OwnedValue::Float(*value),
            Self::Str(value) => OwnedValue::Str(value.to_string()),
            Self::Bin(value) => OwnedValue::Bin(value.to_vec()),
            Self::List(value) => value.to_owned(),
            Self::Dict(value) => value.to_owned(),
        }
    }
}

/// A reader inside a container. A read error ends the iteration; checked bytes never cause one.
enum Items<'a> {
    Json(JsonReader<'a>),
    MsgPack(MsgPackReader<'a>),
    Cbor(CborReader<'a>),
    Done,
}

/// The entries of a dictionary, or the elements of a list with empty keys.
struct Entries<'a> {
    items: Items<'a>,
    dict: bool,
}

impl<'a> Entries<'a> {
    fn open(serializer: Serializer, bytes: &'a [u8], dict: bool) -> Self {
        fn inside<'a, R: Reader<'a>>(bytes: &'a [u8], dict: bool) -> Option<R> {
            let mut reader = R::new(bytes).ok()?;
            reader.open(dict).ok()?;
            Some(reader)
        }
        let items = match serializer {
            _ if bytes.is_empty() => None,
            Serializer::Json => inside(bytes, dict).map(Items::Json),
            Serializer::MsgPack => inside(bytes, dict).map(Items::MsgPack),
            Serializer::Cbor => inside(bytes, dict).map(Items::Cbor),
        };
        Self { items: items.unwrap_or(Items::Done), dict }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = (Text<'a>, Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        fn read<'a, R: Reader<'a>>(reader: &mut R, dict: bool) -> Option<(Text<'a>, Value<'a>)> {
            if !reader.more().ok()? {
                return None;
            }
            let key = if dict { reader.key().ok()? } else { Text::default() };
            Some((key, reader.value().ok()?))
        }
        let next = match &mut self.items {
            Items::Json(reader) => read(reader, self.dict),
            Items::MsgPack(reader) => read(reader, self.dict),
            Items::Cbor(reader) => read(reader, self.dict),
            Items::Done => None,
        };
        if next.is_none() {
            self.items = Items::Done;
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::super::{decode, encode};
    use super::*;
    use base::limits::REQUEST_DEPTH_MAX;

    #[test]
    fn a_payload_is_checked_as_inside_a_call() {
        let nested = |depth| (1..depth).fold(OwnedValue::list([1_u64]), |inner, _| OwnedValue::list([inner]));
        let mut values = vec![OwnedValue::Null, "text".into(), OwnedValue::dict([("a", true)])];
        values.extend((REQUEST_DEPTH_MAX - 2..=REQUEST_DEPTH_MAX + 1).map(nested));
        for serializer in Serializer::ALL {
            let empty = OwnedValue::List(Vec::new()).to_bytes(serializer);
            for whole in values.iter().map(|value| value.to_bytes(serializer)) {
                for bytes in [&whole[..], &whole[..whole.len() - 1], &[&whole[..], b"1"].concat()] {
                    for (args, kwargs) in [(Some(bytes), None), (Some(&empty[..]), Some(bytes))] {
                        let (payload, mut call) = (Payload { args, kwargs }, Vec::new());
                        encode::call(serializer, &mut call, 1, &[], "a.b", payload);
                        let decoded = decode(serializer, &call).ok().map(|message| message.payload());
                        assert_eq!(payload.check(serializer), decoded, "{serializer:?} {bytes:?}");
                    }
                }
            }
        }
    }
}
