//! The JSON of a specification as it was written, with the place of each value.

use super::error::SpecError;
use codec::wamp::{OwnedValue, Serializer};
use serde_json::Value;
use std::collections::HashSet;

pub const SPEC_BYTES_MAX: usize = 1 << 20;
const KEY_BYTES_MAX: usize = 512;

pub(super) fn read(bytes: &[u8]) -> Result<Value, SpecError> {
    if bytes.len() > SPEC_BYTES_MAX {
        return Err(SpecError::new("", format!("larger than {SPEC_BYTES_MAX} bytes")));
    }
    let text = base::text::decode(bytes).map_err(|error| {
        let message = format!("found {}, allowed: {}", error.found, base::text::TEXT_ALLOWED);
        SpecError::new(&format!("line {}", error.line), message)
    })?;
    let value = serde_json::from_str(&text).map_err(|error| {
        let place = format!("line {}, column {}", error.line(), error.column());
        let cause = error.to_string();
        SpecError::new(&place, format!("invalid JSON: {}", cause.split(" at line ").next().unwrap_or(&cause)))
    })?;
    // serde_json silently drops all but the last of repeated keys.
    let with_all_keys = OwnedValue::decode(Serializer::Json, text.trim().as_bytes());
    check_keys(&with_all_keys.map_err(|error| SpecError::new("", error.to_string()))?, &mut Vec::new())?;
    Ok(value)
}

fn check_keys<'a>(value: &'a OwnedValue, path: &mut Vec<&'a str>) -> Result<(), SpecError> {
    let mut seen = HashSet::new();
    for (key, value) in value.as_dict().unwrap_or_default() {
        path.push(key);
        let place = || path.iter().fold(String::new(), |pointer, key| below(&pointer, key));
        if key.len() > KEY_BYTES_MAX {
            return Err(SpecError::new(&place(), format!("the key is longer than {KEY_BYTES_MAX} bytes")));
        }
        if !seen.insert(key) {
            return Err(SpecError::new(&place(), "the key appears twice"));
        }
        check_keys(value, path)?;
        path.pop();
    }
    Ok(())
}

#[derive(Clone)]
pub(super) struct Source<'a> {
    pub value: &'a Value,
    pub pointer: String,
}

impl<'a> Source<'a> {
    pub fn error(&self, message: impl AsRef<str>) -> SpecError {
        SpecError::new(&self.pointer, message)
    }

    pub fn child(&self, key: &str, value: &'a Value) -> Self {
        Self { value, pointer: below(&self.pointer, key) }
    }

    pub fn get(&self, key: &str) -> Option<Self> {
        self.value.get(key).map(|value| self.child(key, value))
    }

    pub fn require(&self, key: &str) -> Result<Self, SpecError> {
        self.get(key).ok_or_else(|| self.error(format!("{key:?} is missing")))
    }

    pub fn entries(&self) -> Result<impl Iterator<Item = (&'a str, Self)>, SpecError> {
        let object = self.value.as_object().ok_or_else(|| self.error("must be an object"))?;
        Ok(object.iter().map(|(key, value)| (key.as_str(), self.child(key, value))))
    }

    pub fn text(&self) -> Result<&'a str, SpecError> {
        self.value.as_str().ok_or_else(|| self.error("must be text"))
    }

    /// A text for people, here or under `info`. It is never evaluated, so it cannot publish a variable.
    pub fn prose(&self, key: &str) -> Option<&'a str> {
        let info = &self.value["info"];
        let plain_info = info.as_str().filter(|_| key == "description");
        self.value[key].as_str().or(info[key].as_str()).or(plain_info).filter(|text| !text.is_empty())
    }

    pub fn allow_keys(&self, known: &[&[&str]]) -> Result<(), SpecError> {
        self.entries()?.try_for_each(|(key, _)| allow_key(&self.pointer, key, known))
    }
}

/// Unknown keys are refused: a misspelt `security` would leave a path open.
pub(super) fn allow_key(pointer: &str, key: &str, known: &[&[&str]]) -> Result<(), SpecError> {
    let is_note = key.starts_with("x-") || matches!(key, "summary" | "description" | "info" | "meta");
    if is_note || known.iter().any(|keys| keys.contains(&key)) {
        return Ok(());
    }
    Err(SpecError::new(&below(pointer, key), format!("unknown key, {}", hint(key, &known.concat()))))
}

pub(super) fn hint(found: &str, known: &[&str]) -> String {
    match similar(found, known) {
        Some(name) => format!("did you mean {name:?}?"),
        None => format!("allowed: {}", known.join(", ")),
    }
}

pub(super) fn similar<'a>(found: &str, known: &[&'a str]) -> Option<&'a str> {
    let found = found.to_ascii_lowercase();
    let near = known.iter().filter(|name| name.len().abs_diff(found.len()) <= 2);
    let (distance, name) = near.map(|name| (strsim::osa_distance(&found, name), *name)).min()?;
    (distance <= 2).then_some(name)
}

pub(super) fn below(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}
