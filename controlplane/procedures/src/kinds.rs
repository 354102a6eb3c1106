//! The kinds of arguments: each has a Rust type, a schema and a check.

use crate::json::SchemaOf;
use crate::rejection::Rejection;
use Scalar::{Flag, Integer, Text};
use schemars::SchemaGenerator;
use serde_json::Value;
use std::marker::PhantomData;

pub trait Kind {
    type Value: Clone + Default;
    const SCALAR: Option<Scalar> = Some(Scalar::Text);
    const SCHEMA: SchemaOf = SchemaGenerator::subschema_for::<String>;
    const IS_REQUIRED: bool = true;

    /// `value` is none if the argument was left out.
    fn read(value: Option<&Value>, name: &str) -> Result<Self::Value, Rejection>;
    fn write(value: Self::Value) -> Option<Value>;
}

/// The JSON type of an argument, as far as a query or a path can carry it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scalar {
    Text,
    Integer,
    Flag,
}

/// Each row: the kind, its Rust type, its JSON type, the end of "NAME must be", and its reader.
macro_rules! kinds {
    ($($kind:ty: $value:ty, $scalar:expr, $expected:literal, $read:expr;)*) => {
        $(impl Kind for $kind {
            type Value = $value;
            const SCALAR: Option<Scalar> = $scalar;
            const SCHEMA: SchemaOf = SchemaGenerator::subschema_for::<$value>;

            fn read(value: Option<&Value>, name: &str) -> Result<$value, Rejection> {
                let value = value.ok_or_else(|| Rejection::invalid(format!("{name} is missing")))?;
                let read: fn(&Value) -> Option<$value> = $read;
                read(value).ok_or_else(|| Rejection::invalid(format!("{name} must be {}", $expected)))
            }

            fn write(value: $value) -> Option<Value> {
                Some(serde_json::json!(value))
            }
        })*
    };
}

pub struct Milliseconds;
/// The limit of a list that is sorted by name.
pub struct Limit;
/// The limit of a list of keys, locks, names or groups.
pub struct KeyLimit;
/// A text that is compared in lower case.
pub struct Search;

kinds! {
    Value: Value, None, "a value", |value| Some(value.clone());
    String: String, Some(Text), "a text", |value| value.as_str().map(str::to_owned);
    bool: bool, Some(Flag), "true or false", Value::as_bool;
    u64: u64, Some(Integer), "a whole number from 0", Value::as_u64;
    i64: i64, Some(Integer), "a whole number",
        |value| value.as_i64().or(value.is_u64().then_some(i64::MAX));
    Search: String, Some(Text), "a text", |value| value.as_str().map(str::to_lowercase);
    Milliseconds: u64, Some(Integer), "a whole number of milliseconds, a year at most",
        |value| value.as_u64().filter(|ms| *ms <= 366 * 24 * 3_600 * 1_000);
    Limit: usize, Some(Integer), "a number from 1",
        |value| value.as_u64().filter(|limit| *limit > 0).map(|limit| limit as usize);
    KeyLimit: usize, Some(Integer), "from 1 to 1000",
        |value| value.as_u64().filter(|limit| (1..=1_000).contains(limit)).map(|limit| limit as usize);
}

/// A short text.
pub struct Word<const MAY_BE_EMPTY: bool = true>;
/// The name of a key, lock or group.
pub type Key = Word<false>;

impl<const MAY_BE_EMPTY: bool> Kind for Word<MAY_BE_EMPTY> {
    type Value = String;

    fn read(value: Option<&Value>, name: &str) -> Result<String, Rejection> {
        match <Option<String>>::read(value, name)?.unwrap_or_default() {
            text if text.len() > WORD_BYTES_MAX => {
                Err(Rejection::invalid(format!("{name} is longer than {WORD_BYTES_MAX} bytes")))
            }
            text if MAY_BE_EMPTY || !text.is_empty() => Ok(text),
            _ => Err(Rejection::invalid(format!("{name} is missing or empty"))),
        }
    }

    fn write(value: String) -> Option<Value> {
        Some(value.into())
    }
}

/// The name of a group of users, or a list of such names. Routes take one name only.
pub struct Groups;

impl Kind for Groups {
    type Value = Vec<String>;

    fn read(value: Option<&Value>, _: &str) -> Result<Vec<String>, Rejection> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let names = match value {
            Some(Value::Array(list)) if list.len() <= GROUPS_MAX => list.iter().map(text).collect(),
            value => value.and_then(text).map(|name| vec![name]),
        };
        names.ok_or_else(|| Rejection::invalid(format!("expected a name or at most {GROUPS_MAX} names")))
    }

    fn write(names: Vec<String>) -> Option<Value> {
        Some(names.into())
    }
}

/// Like `Option`, but `null` goes to the inner kind.
pub struct Given<K>(PhantomData<K>);
/// Like `Option`, but refuses `null`: a variable that was never set must not make a write unconditional.
pub struct Condition<K>(PhantomData<K>);

/// Each row: a kind that may be left out, and the value that its inner kind gets for `null`.
macro_rules! optional_kinds {
    ($($kind:ident: $null:expr;)*) => {
        $(impl<K: Kind> Kind for $kind<K> {
            type Value = Option<K::Value>;
            const SCALAR: Option<Scalar> = K::SCALAR;
            const SCHEMA: SchemaOf = K::SCHEMA;
            const IS_REQUIRED: bool = false;

            fn read(value: Option<&Value>, name: &str) -> Result<Self::Value, Rejection> {
                let null: fn(&str) -> Result<Option<&'static Value>, Rejection> = $null;
                let value = if value.is_some_and(Value::is_null) { null(name)? } else { value };
                value.map(|value| K::read(Some(value), name)).transpose()
            }

            fn write(value: Self::Value) -> Option<Value> {
                value.and_then(K::write)
            }
        })*
    };
}

optional_kinds! {
    Option: |_| Ok(None);
    Given: |_| Ok(Some(&Value::Null));
    Condition: |name| {
        Err(Rejection::invalid(format!("{name} is null: omit it to write without this condition")))
    };
}

/// Groups of one user or group.
pub const GROUPS_MAX: usize = 256;
const WORD_BYTES_MAX: usize = 512;
