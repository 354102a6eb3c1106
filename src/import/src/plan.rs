//! The result of reading another broker's files.

use base::text;
use model::security::Method;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy)]
pub struct File<'a> {
    pub name: &'a str,
    pub bytes: &'a [u8],
}

/// Why nothing can be imported.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {text}")]
pub struct Error {
    pub place: String,
    pub text: String,
}

#[derive(Default)]
pub struct Plan {
    pub realms: Vec<Realm>,
    /// What is not carried over.
    pub skipped: Vec<Note>,
    /// What is carried over, but works differently or needs a further step.
    pub remarks: Vec<Note>,
}

#[derive(Debug)]
pub struct Note {
    /// The file, and the line or the path of keys.
    pub place: String,
    pub text: String,
}

#[derive(Default)]
pub struct Realm {
    pub name: String,
    pub methods: BTreeSet<Method>,
    /// The source admits anonymous clients from any address.
    pub is_public: bool,
    /// Further fields of its security settings.
    pub(crate) settings: Map<String, Value>,
    pub(crate) groups: Vec<String>,
    /// Those of groups and of anonymous sessions.
    pub(crate) access: Access,
    /// By folded name.
    pub(crate) users: BTreeMap<String, User>,
}

#[derive(Default)]
pub(crate) struct User {
    pub fields: Map<String, Value>,
    pub access: Access,
}

/// Entries of a security file.
#[derive(Default)]
pub(crate) struct Access {
    pub sources: Vec<Value>,
    pub grants: Vec<Value>,
}

impl<'a> File<'a> {
    pub(crate) fn text(self) -> Result<Cow<'a, str>, Error> {
        text::decode(self.bytes).map_err(|error| Error::new(self.name, error.to_string()))
    }

    pub(crate) fn line(self, number: usize) -> String {
        format!("{}:{number}", self.name)
    }
}

impl Error {
    pub(crate) fn new(place: impl Into<String>, text: impl Into<String>) -> Self {
        Self { place: place.into(), text: text.into() }
    }
}

impl Plan {
    pub(crate) fn skip(&mut self, place: impl Into<String>, text: impl Into<String>) {
        self.skipped.push(Note { place: place.into(), text: text.into() });
    }

    pub fn remark(&mut self, place: impl Into<String>, text: impl Into<String>) {
        self.remarks.push(Note { place: place.into(), text: text.into() });
    }
}

impl Realm {
    pub fn user_count(&self) -> usize {
        self.users.len()
    }

    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Grants and denials.
    pub fn grant_count(&self) -> usize {
        self.access.grants.len() + self.users.values().map(|user| user.access.grants.len()).sum::<usize>()
    }

    /// The realm as security files that fit a request each, to be loaded in this order. The first has the
    /// grants of the groups. A user comes with its own grants and sources, so it is never there without them.
    pub fn into_parts(self) -> Vec<Value> {
        let mut head = self.settings;
        let shortest_name = self.users.keys().map(String::len).min();
        let passwords = self.users.values().filter_map(|user| user.fields.get("password")?.as_str());
        let shortest = [
            ("username_bytes_min", shortest_name, 3),
            ("password_bytes_min", passwords.map(str::len).min(), 6),
        ];
        let lower = |(key, bytes, default): (&str, Option<usize>, usize)| {
            bytes.filter(|bytes| *bytes < default).map(|bytes| (key.to_owned(), json!(bytes)))
        };
        let methods = self.methods.iter().map(|method| method.name());
        head.extend([
            ("uri".to_owned(), self.name.into()),
            ("security_enabled".to_owned(), true.into()),
            // No methods would mean the default ones, with `anonymous`.
            ("authmethods".to_owned(), methods.chain(self.methods.is_empty().then_some("ticket")).collect()),
            ("groups".to_owned(), self.groups.iter().map(|name| json!({ "name": name })).collect()),
            ("limits".to_owned(), Value::Object(shortest.into_iter().filter_map(lower).collect())),
        ]);
        let (mut parts, mut part) = (Vec::new(), (Vec::new(), self.access));
        for User { fields, access } in self.users.into_values() {
            let (users, Access { sources, grants }) = &part;
            if users.len() + sources.len() + grants.len() >= PART_ENTRIES {
                parts.push(std::mem::take(&mut part));
            }
            part.0.push(Value::Object(fields));
            part.1.sources.extend(access.sources);
            part.1.grants.extend(access.grants);
        }
        let file = |(users, Access { sources, mut grants }): (Vec<Value>, Access)| {
            grants.sort_by_key(|grant| grant["deny"] != true);
            let lists = [("users", users), ("sources", sources), ("grants", grants)];
            let lists = lists.map(|(key, list)| (key.to_owned(), Value::Array(list)));
            Value::Object(head.clone().into_iter().chain(lists).collect())
        };
        parts.into_iter().chain([part]).map(file).collect()
    }
}

/// A name from a file, for a note.
pub(crate) fn quoted(name: &str) -> String {
    let short: String = name.chars().take(QUOTED_CHARS_MAX).collect();
    format!("{short:?}{}", if short.len() < name.len() { "…" } else { "" })
}

const QUOTED_CHARS_MAX: usize = 100;
/// Users, sources and grants after which the next request begins.
const PART_ENTRIES: usize = 5_000;
