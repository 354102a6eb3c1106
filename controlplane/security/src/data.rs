//! Reads the fields of an object that a client has sent as JSON, and names the one that is wrong.

use crate::refusal::Refusal;
use serde_json::{Map, Value};
use std::ops::RangeInclusive;

pub struct Data {
    /// The kind of object, for errors.
    what: &'static str,
    fields: Map<String, Value>,
}

impl Data {
    pub fn new(what: &'static str, value: Value) -> Result<Self, Refusal> {
        match value {
            Value::Object(fields) => Ok(Self { what, fields }),
            _ => Err(Refusal::invalid_data(format!("a {what} is described by an object"))),
        }
    }

    pub fn take(&mut self, name: &str) -> Option<Value> {
        self.fields.remove(name)
    }

    /// A text of at most `bytes_max`; null is the empty text.
    pub fn text(&mut self, name: &str, bytes_max: usize) -> Result<Option<String>, Refusal> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(String::new())),
            Some(Value::String(text)) if text.len() <= bytes_max => Ok(Some(text)),
            Some(Value::String(text)) => Err(Refusal::property_range_limit(format!(
                "{name} has {} bytes, allowed are {bytes_max}",
                text.len()
            ))),
            Some(_) => Err(self.expected(name, "a text")),
        }
    }

    pub fn required(&mut self, name: &str, bytes_max: usize) -> Result<String, Refusal> {
        let missing = || Refusal::missing_required_value(format!("a {} needs {name}", self.what));
        if self.fields.get(name).is_none_or(|value| value.is_null() || *value == "") {
            return Err(missing());
        }
        self.text(name, bytes_max).map(Option::unwrap_or_default)
    }

    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, Refusal> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(flag)),
            Some(_) => Err(self.expected(name, "true or false")),
        }
    }

    /// As [`Data::flag`], for a value that may be taken back with null.
    pub fn setting(&mut self, name: &str) -> Result<Option<Option<bool>>, Refusal> {
        let is_given = self.fields.contains_key(name);
        Ok(self.flag(name)?.map(Some).or(is_given.then_some(None)))
    }

    pub fn number(&mut self, name: &str) -> Result<Option<u64>, Refusal> {
        match self.take(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => value.as_u64().map(Some).ok_or_else(|| self.expected(name, "a whole number")),
        }
    }

    /// A whole number within `range`.
    pub fn bounded(&mut self, name: &str, range: RangeInclusive<u32>) -> Result<Option<u32>, Refusal> {
        let Some(number) = self.number(name)? else { return Ok(None) };
        let number = u32::try_from(number).ok().filter(|number| range.contains(number));
        let text = || format!("{name} is {} to {}", range.start(), range.end());
        number.map(Some).ok_or_else(|| Refusal::property_range_limit(text()))
    }

    /// Replaces `setting` if the field is there; null removes it.
    pub fn replace<T>(
        &mut self,
        name: &str,
        setting: &mut Option<T>,
        parse: impl FnOnce(Value) -> Result<T, Refusal>,
    ) -> Result<(), Refusal> {
        if let Some(value) = self.take(name) {
            *setting = (!value.is_null()).then(|| parse(value)).transpose()?;
        }
        Ok(())
    }

    pub fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    /// Whether it has fields, and each is one of `names`, or one of `removed` with null.
    pub fn sets_only(&self, names: &[&str], removed: &[&str]) -> bool {
        let fits = |(field, value): (&String, &Value)| {
            names.contains(&field.as_str()) || value.is_null() && removed.contains(&field.as_str())
        };
        !self.fields.is_empty() && self.fields.iter().all(fits)
    }

    /// A list of texts without duplicates; null is the empty list.
    pub fn texts(&mut self, name: &str, count_max: usize) -> Result<Option<Vec<String>>, Refusal> {
        let Some(list) = self.list(name, count_max)? else { return Ok(None) };
        let mut texts = Vec::with_capacity(list.len());
        for item in list {
            match item {
                Value::String(text) if texts.contains(&text) => {}
                Value::String(text) => texts.push(text),
                _ => return Err(self.expected(name, "a list of texts")),
            }
        }
        Ok(Some(texts))
    }

    pub fn list(&mut self, name: &str, count_max: usize) -> Result<Option<Vec<Value>>, Refusal> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(Vec::new())),
            Some(Value::Array(list)) if list.len() <= count_max => Ok(Some(list)),
            Some(Value::Array(list)) => Err(Refusal::property_range_limit(format!(
                "{name} has {} entries, allowed are {count_max}",
                list.len()
            ))),
            Some(_) => Err(self.expected(name, "a list")),
        }
    }

    /// Fails if there are fields that nobody has read.
    pub fn end(self) -> Result<(), Refusal> {
        match self.fields.keys().next() {
            None => Ok(()),
            Some(name) => {
                let name: String = name.chars().take(NAME_SHOWN_CHARS_MAX).collect();
                Err(Refusal::invalid_data(format!("a {} has no field {name:?}", self.what)))
            }
        }
    }

    fn expected(&self, name: &str, what: &str) -> Refusal {
        Refusal::invalid_value(format!("{name} of a {} must be {what}", self.what))
    }
}

/// How much of an unknown field's name an error shows.
const NAME_SHOWN_CHARS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn errors_name_the_field() {
        let data = |value| Data::new("user", value).unwrap();
        let text = |error: Refusal| error.text;
        assert!(Data::new("user", json!([])).is_err());
        assert!(text(data(json!({"a": 1})).text("a", 5).unwrap_err()).contains("a of a user must be a text"));
        assert!(text(data(json!({"a": "123456"})).text("a", 5).unwrap_err()).contains("6 bytes"));
        assert!(text(data(json!({"a": [1]})).texts("a", 5).unwrap_err()).contains("a list of texts"));
        assert!(text(data(json!({"a": null})).required("a", 5).unwrap_err()).contains("needs a"));
        assert!(text(data(json!({"shoe": 1})).end().unwrap_err()).contains("\"shoe\""));
        assert_eq!(data(json!({"a": ["b", "b"]})).texts("a", 5), Ok(Some(vec!["b".to_owned()])));
        assert_eq!(data(json!({"a": null})).setting("a"), Ok(Some(None)));
        assert_eq!(data(json!({})).setting("a"), Ok(None));
    }
}
