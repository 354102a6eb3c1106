//! The functions of expressions. Each takes time linear in its arguments.

use super::url;
use base::labels;
use base64::prelude::{BASE64_STANDARD, Engine};
use codec::wamp::{OwnedValue, Serializer};
use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::RangeInclusive;

type Value<'a> = Cow<'a, OwnedValue>;

labels! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(super) enum Function {
        Integer = "integer",
        Float = "float",
        Boolean = "boolean",
        String = "string",
        Base64Encode = "base64:encode",
        Base64Decode = "base64:decode",
        UrlEncode = "url:encode",
        Abs = "abs",
        Min = "min",
        Max = "max",
        Head = "head",
        Tail = "tail",
        Last = "last",
        Nth = "nth",
        Length = "length",
        Get = "get",
        Put = "put",
        Merge = "merge",
        With = "with",
        Without = "without",
        Size = "size",
    }
}

impl Function {
    /// The number of arguments besides the piped value.
    pub fn arity(self) -> RangeInclusive<usize> {
        match self {
            Self::Get => 1..=2,
            Self::Put => 2..=2,
            Self::Nth | Self::Merge | Self::With | Self::Without => 1..=1,
            _ => 0..=0,
        }
    }

    /// Completes "… needs" in errors.
    pub fn needs(self) -> &'static str {
        match self {
            Self::Integer | Self::Float | Self::Abs => "a number",
            Self::Boolean => "true, false, 1 or 0",
            Self::String | Self::UrlEncode | Self::Base64Encode => "text",
            Self::Base64Decode => "Base64 text",
            Self::Min | Self::Max => "a list of numbers or of texts",
            Self::Head | Self::Tail | Self::Last | Self::Length => "a list",
            Self::Nth => "a list that has this position",
            Self::Get => "an object that has this key",
            Self::Put | Self::Size => "an object",
            Self::Merge => "two objects",
            Self::With | Self::Without => "an object and a list of keys",
        }
    }

    /// The function looks at the top level of its value only, and copies nothing.
    pub fn is_shallow(self) -> bool {
        matches!(self, Self::Head | Self::Last | Self::Nth | Self::Get | Self::Length | Self::Size)
    }

    /// `None`: the values are not what the function [needs](Self::needs).
    pub fn apply<'a>(
        self,
        value: Value<'a>,
        first: Option<Value<'a>>,
        second: Option<Value<'a>>,
    ) -> Option<Value<'a>> {
        // Empty text stands for "nothing", such as the head of an empty list or an absent body.
        if value.as_str() == Some("") {
            return Some(match self {
                Self::Get => second.unwrap_or(value),
                _ => value,
            });
        }
        let index = match self {
            Self::Head | Self::Last if value.as_list()?.is_empty() => return Some(Cow::Owned("".into())),
            Self::Head => 0,
            Self::Last => value.as_list()?.len() - 1,
            Self::Nth => usize::try_from(integer(&*first?)?).ok()?.checked_sub(1)?,
            Self::Get if value.is_null() || value.as_dict().is_some() => {
                return member(value, &text(&*first?)).or(second);
            }
            _ => return self.compute(&value, first.as_deref(), second.as_deref()).map(Cow::Owned),
        };
        match value {
            Cow::Borrowed(list) => list.as_list()?.get(index).map(Cow::Borrowed),
            Cow::Owned(OwnedValue::List(items)) => items.into_iter().nth(index).map(Cow::Owned),
            Cow::Owned(_) => None,
        }
    }

    fn compute(
        self,
        value: &OwnedValue,
        first: Option<&OwnedValue>,
        second: Option<&OwnedValue>,
    ) -> Option<OwnedValue> {
        Some(match self {
            Self::Integer => from_integer(integer(value)?)?,
            Self::Float => float(value)?.into(),
            Self::Boolean => match &*text(value) {
                "true" | "1" => true.into(),
                "false" | "0" => false.into(),
                _ => return None,
            },
            Self::String => text(value).into_owned().into(),
            Self::Base64Encode => {
                BASE64_STANDARD.encode(value.as_bin().or(value.as_str().map(str::as_bytes))?).into()
            }
            Self::Base64Decode => String::from_utf8(BASE64_STANDARD.decode(value.as_str()?).ok()?)
                .map_or_else(|error| error.into_bytes().into(), OwnedValue::Str),
            Self::UrlEncode => url::encode(&text(value), url::is_unreserved).into(),
            Self::Abs => match value {
                OwnedValue::UInt(number) => (*number).into(),
                OwnedValue::Int(number) => number.unsigned_abs().into(),
                _ => value.as_f64()?.abs().into(),
            },
            Self::Min | Self::Max => {
                let items = value.as_list()?;
                let best = items.iter().try_fold(items.first()?, |best, item| {
                    Some(if is_less(item, best)? == (self == Self::Min) { item } else { best })
                });
                best?.clone()
            }
            Self::Tail => OwnedValue::list(value.as_list()?.iter().skip(1).cloned()),
            Self::Length => value.as_list()?.len().into(),
            Self::Size => value.as_dict()?.len().into(),
            Self::Put => merge(value.as_dict()?, &[(text(first?).into_owned(), second?.clone())]),
            Self::Merge => merge(value.as_dict()?, first?.as_dict()?),
            Self::With | Self::Without => {
                let keys: HashSet<_> = first?.as_list()?.iter().map(text).collect();
                let keeps = |key: &str| keys.contains(key) == (self == Self::With);
                OwnedValue::dict(value.as_dict()?.iter().filter(|(key, _)| keeps(key)).cloned())
            }
            Self::Head | Self::Last | Self::Nth | Self::Get => return None,
        })
    }
}

/// The value under a key, without a copy.
pub(super) fn member<'a>(value: Value<'a>, key: &str) -> Option<Value<'a>> {
    match value {
        Cow::Borrowed(value) => value.get(key).map(Cow::Borrowed),
        Cow::Owned(OwnedValue::Dict(entries)) => {
            entries.into_iter().rfind(|(other, _)| other == key).map(|(_, value)| Cow::Owned(value))
        }
        Cow::Owned(_) => None,
    }
}

/// Text as it is, other values as JSON.
pub(super) fn text(value: &OwnedValue) -> Cow<'_, str> {
    match value {
        OwnedValue::Str(text) => Cow::Borrowed(text),
        OwnedValue::Bin(bytes) => String::from_utf8_lossy(bytes),
        _ => Cow::Owned(String::from_utf8(value.to_bytes(Serializer::Json)).unwrap_or_default()),
    }
}

pub(super) fn merge(under: &[(String, OwnedValue)], over: &[(String, OwnedValue)]) -> OwnedValue {
    let replaced: HashSet<_> = over.iter().map(|(key, _)| key).collect();
    OwnedValue::dict(under.iter().filter(|(key, _)| !replaced.contains(key)).chain(over).cloned())
}

pub(super) fn integer(value: &OwnedValue) -> Option<i128> {
    match value {
        OwnedValue::UInt(number) => Some((*number).into()),
        OwnedValue::Int(number) => Some((*number).into()),
        OwnedValue::Float(number) if number.is_finite() => Some(*number as i128),
        _ => value.as_str()?.parse().ok(),
    }
}

fn from_integer(number: i128) -> Option<OwnedValue> {
    u64::try_from(number).map(OwnedValue::UInt).or(i64::try_from(number).map(OwnedValue::Int)).ok()
}

fn float(value: &OwnedValue) -> Option<f64> {
    match value {
        OwnedValue::Float(number) => Some(*number),
        OwnedValue::Str(text) => text.parse().ok().filter(|number: &f64| number.is_finite()),
        _ => Some(integer(value)? as f64),
    }
}

fn is_less(one: &OwnedValue, other: &OwnedValue) -> Option<bool> {
    match (one, other) {
        (OwnedValue::Str(one), OwnedValue::Str(other)) => Some(one < other),
        (OwnedValue::Str(_), _) | (_, OwnedValue::Str(_)) => None,
        (OwnedValue::Float(_), _) | (_, OwnedValue::Float(_)) => Some(float(one)? < float(other)?),
        _ => Some(integer(one)? < integer(other)?),
    }
}
