//! A value of the configuration with the path of keys that leads to it.

use crate::plan::{Error, Plan};
use serde_json::Value;

#[derive(Clone)]
pub struct Place<'a> {
    pub value: &'a Value,
    /// Such as `config.json: workers[0].realms[1]`.
    pub path: String,
}

impl<'a> Place<'a> {
    pub fn root(file: &str, value: &'a Value) -> Self {
        Self { value, path: format!("{file}: ") }
    }

    /// Null if there is no such key.
    pub fn at(&self, key: &str) -> Self {
        let dot = if self.path.ends_with(": ") { "" } else { "." };
        let shown: String = key.chars().take(KEY_CHARS_MAX).flat_map(char::escape_debug).collect();
        Self { value: &self.value[key], path: format!("{}{dot}{shown}", self.path) }
    }

    pub fn is_there(&self) -> bool {
        !self.value.is_null()
    }

    pub fn error(&self, text: impl Into<String>) -> Error {
        Error::new(&self.path, text)
    }

    pub fn list(&self) -> Result<Vec<Self>, Error> {
        let item = |(at, value)| Self { value, path: format!("{}[{at}]", self.path) };
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Array(list) => Ok(list.iter().enumerate().map(item).collect()),
            _ => Err(self.error("expected a list")),
        }
    }

    pub fn entries(&self) -> Result<Vec<(&'a str, Self)>, Error> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Object(map) => Ok(map.keys().map(|key| (key.as_str(), self.at(key))).collect()),
            _ => Err(self.error("expected keys with values")),
        }
    }

    pub fn text(&self) -> Result<Option<&'a str>, Error> {
        match self.value {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text)),
            _ => Err(self.error("expected a text in quotes")),
        }
    }

    pub fn required(&self) -> Result<&'a str, Error> {
        self.text()?.ok_or_else(|| self.error("it is missing"))
    }

    pub fn flag(&self) -> Result<bool, Error> {
        match self.value {
            Value::Null => Ok(false),
            Value::Bool(flag) => Ok(*flag),
            _ => Err(self.error("expected true or false")),
        }
    }

    pub fn number(&self, default: u64) -> Result<u64, Error> {
        let number = if self.is_there() { self.value.as_u64() } else { Some(default) };
        number.ok_or_else(|| self.error("expected a whole number"))
    }

    /// Notes the keys besides the `known` ones.
    pub fn skip_others(&self, known: &[&str], plan: &mut Plan) -> Result<(), Error> {
        for (_, other) in self.entries()?.into_iter().filter(|(key, _)| !known.contains(key)) {
            plan.skip(other.path, "this setting is not imported");
        }
        Ok(())
    }
}

const KEY_CHARS_MAX: usize = 100;
