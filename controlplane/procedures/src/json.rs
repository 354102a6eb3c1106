//! The macro that declares the types of results and documents, and the wrappers around them.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};
use std::marker::PhantomData;

pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// Turns the result of a handler into JSON. Only the declaration of a procedure makes one, so a handler that
/// returns another type than the declared one does not compile.
pub struct Returns<T>(pub(crate) PhantomData<fn(T)>);

impl<T: Serialize> Returns<T> {
    pub fn encode(self, result: T) -> Value {
        serde_json::to_value(result).expect("all keys of results are texts")
    }
}

/// JSON that a user or another process wrote, and that is passed on as it is. `T` only describes it.
#[derive(JsonSchema)]
#[schemars(inline, schema_with = "SchemaGenerator::subschema_for::<T>")]
#[schemars(bound = "T: JsonSchema", description = "")]
pub struct Raw<T>(pub Value, PhantomData<fn(T)>);

/// An object with any keys.
pub type Object = Raw<Map<String, Value>>;

impl<T> From<Value> for Raw<T> {
    fn from(json: Value) -> Self {
        Self(json, PhantomData)
    }
}

impl<T> Serialize for Raw<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

/// Public structs and enums that derive `JsonSchema`. The structs also get the attributes in the brackets.
///
/// - `struct User: Component` has its own entry in the OpenAPI document. Other types are written in place.
/// - `note?: String` is an `Option` whose `None` leaves the key out. That of a plain `Option` is `null`.
/// - An enum is the name of its variant in lower case. The first variant is the default.
macro_rules! json_types {
    ($shared:tt $($(#[$meta:meta])* $kind:ident $name:ident $(: $component:ident)? { $($body:tt)* })*) => {
        $(json_type!($($component)? $kind $name $shared [$($meta),*] { $($body)* });)*
    };
}

macro_rules! json_type {
    (Component struct $name:ident [$($shared:meta),*] [$($meta:meta),*] {
        $($(#[$about:meta])* $field:ident $(?: $optional:ty)? $(: $type:ty)?),* $(,)?
    }) => {
        #[derive(schemars::JsonSchema)]
        $(#[$shared])* $(#[$meta])*
        pub struct $name {$(
            $(#[$about])*
            $(#[serde(skip_serializing_if = "Option::is_none")] #[schemars(required)]
            pub $field: Option<$optional>)?
            $(pub $field: $type)?,
        )*}
    };
    (Component enum $name:ident $shared:tt [$($meta:meta),*] { $first:ident $(, $variant:ident)* }) => {
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(rename_all = "lowercase")]
        $(#[$meta])*
        pub enum $name { #[default] $first $(, $variant)* }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                serde::Serialize::serialize(self, formatter)
            }
        }
    };
    ($kind:ident $name:ident $shared:tt [$($meta:meta),*] $body:tt) => {
        json_type!(Component $kind $name $shared [$($meta,)* schemars(inline)] $body);
    };
}
