//! The syntax of security files: TOML with a `[[realm]]` for each realm, or a list of realms in JSON, as
//! Bondy has it. Both become the objects that `signalbox.realm.load` takes. Errors quote no value.

use super::json;
use base::text::{self, TextError};
use serde_json::Value;
use toml::de::{DeTable, DeValue};

#[derive(Debug, thiserror::Error)]
pub enum SyntaxError {
    #[error(transparent)]
    Text(#[from] TextError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("line {line}: {reason}")]
    Toml { line: usize, reason: String },
    #[error("it has no realm; expected {expected}")]
    Empty { expected: &'static str },
}

/// The realms of a file in JSON.
///
/// # Errors
/// It is no list with at least one entry, or an object has a key twice.
pub fn from_json(bytes: &[u8]) -> Result<Vec<Value>, SyntaxError> {
    let mut realms = realms(json::parse(text::decode(bytes)?.as_bytes())?, "a list of objects")?;
    realms.iter_mut().for_each(from_bondy);
    Ok(realms)
}

/// The realms of a file in TOML.
///
/// # Errors
/// It has no `[[realm]]`, or something else.
pub fn from_toml(bytes: &[u8]) -> Result<Vec<Value>, SyntaxError> {
    let text = text::decode(bytes)?;
    let error = |offset: usize, reason: &str| {
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        SyntaxError::Toml { line, reason: reason.to_owned() }
    };
    let root = DeTable::parse(&text)
        .map_err(|found| error(found.span().unwrap_or_default().start, found.message()))?;
    let mut list = Value::Null;
    for (key, value) in root.get_ref() {
        if key.get_ref() != "realm" {
            return Err(error(key.span().start, "expected [[realm]]"));
        }
        list = to_json(value).map_err(|offset| error(offset, "the number is out of range"))?;
    }
    realms(list, "[[realm]]")
}

fn realms(list: Value, expected: &'static str) -> Result<Vec<Value>, SyntaxError> {
    match list {
        Value::Array(realms) if !realms.is_empty() => Ok(realms),
        _ => Err(SyntaxError::Empty { expected }),
    }
}

/// The parser has bounded the depth. The error is the offset of a number that JSON cannot hold.
fn to_json(value: &toml::Spanned<DeValue<'_>>) -> Result<Value, usize> {
    let offset = value.span().start;
    Ok(match value.get_ref() {
        DeValue::String(text) => text.as_ref().into(),
        DeValue::Integer(number) => {
            i64::from_str_radix(number.as_str(), number.radix()).map_err(|_| offset)?.into()
        }
        DeValue::Float(number) => {
            number.as_str().parse().ok().and_then(serde_json::Number::from_f64).ok_or(offset)?.into()
        }
        DeValue::Boolean(flag) => (*flag).into(),
        DeValue::Datetime(time) => time.to_string().into(),
        DeValue::Array(list) => list.iter().map(to_json).collect::<Result<_, _>>()?,
        DeValue::Table(table) => {
            let fields = table.iter().map(|(key, value)| Ok((key.get_ref().to_string(), to_json(value)?)));
            Value::Object(fields.collect::<Result<_, usize>>()?)
        }
    })
}

/// Drops comments, descriptions of entries and OAuth2 clients. Bondy's methods for tokens become `jwt`:
/// dropping a source instead would free its users from all sources.
fn from_bondy(realm: &mut Value) {
    let rename = |method: &mut Value| {
        if matches!(method.as_str(), Some("oauth2" | "oidc" | "oidcrp")) {
            *method = "jwt".into();
        }
    };
    let Some(realm) = realm.as_object_mut() else { return };
    realm.retain(|name, _| name != "comment" && name != "oauth2");
    for (name, list) in realm {
        for entry in list.as_array_mut().into_iter().flatten() {
            if let Some(fields) = entry.as_object_mut() {
                fields.retain(|name, _| name != "comment" && name != "description");
                fields.get_mut("authmethod").into_iter().for_each(rename);
            } else if name == "authmethods" {
                rename(entry);
            }
        }
    }
}
