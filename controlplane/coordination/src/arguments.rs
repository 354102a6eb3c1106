//! Reads the arguments of a call. Leading arguments come by position or keyword, options by keyword.
//! An option that is `null` counts as omitted, unless it is a condition.

use crate::values::{Call, Refusal};
use serde_json::{Value, json};
use std::ops::Bound;

impl Call {
    pub fn value(&self, at: usize, name: &str) -> Option<&Value> {
        self.args.get(at).or_else(|| self.kwargs.get(name))
    }

    /// A required name or key.
    pub fn text(&self, at: usize, name: &str) -> Result<&str, Refusal> {
        required_text(self.value(at, name), name)
    }

    pub fn option(&self, name: &str) -> Option<&Value> {
        self.kwargs.get(name).filter(|value| !value.is_null())
    }

    /// Refuses `null`: a variable that was never set must not make a write unconditional.
    pub fn condition(&self, name: &str) -> Result<Option<&Value>, Refusal> {
        match self.kwargs.get(name) {
            Some(Value::Null) => {
                Err(Refusal::invalid(format!("{name} is null: omit it to write without this condition")))
            }
            value => Ok(value),
        }
    }

    pub fn number(&self, name: &str) -> Result<Option<u64>, Refusal> {
        typed(self.option(name), name, "a whole number from 0", Value::as_u64)
    }

    pub fn flag(&self, name: &str) -> Result<bool, Refusal> {
        Ok(typed(self.option(name), name, "true or false", Value::as_bool)?.unwrap_or(false))
    }

    pub fn word(&self, name: &str) -> Result<Option<&str>, Refusal> {
        optional_text(self.option(name), name)
    }

    /// The fencing token, which follows the name of a lock.
    pub fn token(&self) -> Result<Option<u64>, Refusal> {
        typed(self.value(1, "token"), "token", "a whole number from 0", Value::as_u64)
    }

    pub fn milliseconds(&self, name: &str) -> Result<Option<u64>, Refusal> {
        let read = |value: &Value| value.as_u64().filter(|ms| *ms <= TIME_MS_MAX);
        typed(self.option(name), name, "a whole number of milliseconds, a year at most", read)
    }

    pub fn ttl_ms(&self) -> Result<Option<u64>, Refusal> {
        self.milliseconds("ttl_ms")
    }

    pub fn prefix(&self) -> Result<&str, Refusal> {
        Ok(optional_text(self.value(0, "prefix"), "prefix")?.unwrap_or_default())
    }

    pub fn namespace(&self) -> Result<&str, Refusal> {
        let namespace = self.word("namespace")?.unwrap_or("default");
        let is_valid = namespace.len() <= NAMESPACE_BYTES_MAX
            && namespace.starts_with(|first: char| first.is_ascii_lowercase())
            && namespace.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-'));
        is_valid.then_some(namespace).ok_or_else(|| {
            Refusal::invalid(format!(
                "namespace must match [a-z][a-z0-9._-]* in at most {NAMESPACE_BYTES_MAX} bytes"
            ))
        })
    }

    /// Refuses other keywords: a misspelt condition must not turn into an unconditional write.
    pub fn only(&self, keywords: &[&str]) -> Result<(), Refusal> {
        let Some(other) = self.kwargs.keys().find(|key| !keywords.contains(&key.as_str())) else {
            return Ok(());
        };
        Err(Refusal::invalid(format!("{} takes {}, not {other:.64}", self.procedure, keywords.join(", "))))
    }

    /// Refuses all but the `leading` arguments, each given once, and the `options`.
    pub fn takes(&self, leading: &[&str], options: &[&[&str]]) -> Result<(), Refusal> {
        let by_keyword = leading.get(self.args.len()..).ok_or_else(|| {
            Refusal::invalid(format!("{} takes only ({}) by position", self.procedure, leading.join(", ")))
        })?;
        self.only(&[by_keyword, &options.concat()].concat())
    }

    pub fn freshness(&self) -> Result<Freshness, Refusal> {
        let is_local = match self.word("consistency")? {
            None | Some("linearizable") => false,
            Some("local") => true,
            Some(_) => return Err(Refusal::invalid("consistency must be linearizable or local")),
        };
        Ok(Freshness { is_local, revision_min: self.number("min_revision")?.unwrap_or(0) })
    }

    pub fn limit(&self) -> Result<usize, Refusal> {
        let limit = self.option("limit").map_or(Some(PAGE_ITEMS), Value::as_u64);
        let Some(limit @ 1..=PAGE_ITEMS_MAX) = limit else {
            return Err(Refusal::invalid(format!("limit must be from 1 to {PAGE_ITEMS_MAX}")));
        };
        Ok(limit as usize)
    }

    pub fn page(&self) -> Result<Page, Refusal> {
        let after = self.word("after")?.map(str::to_owned);
        Ok(Page { prefix: self.prefix()?.to_owned(), after, limit: self.limit()? })
    }
}

/// How current the state must be for a read. The default is linearizable.
#[derive(Clone, Copy, Default)]
pub struct Freshness {
    pub is_local: bool,
    pub revision_min: u64,
}

/// The requested part of a list in key order.
pub struct Page {
    prefix: String,
    after: Option<String>,
    limit: usize,
}

impl Page {
    pub fn start(&self) -> Bound<String> {
        match &self.after {
            Some(after) if *after >= self.prefix => Bound::Excluded(after.clone()),
            _ => Bound::Included(self.prefix.clone()),
        }
    }

    /// The result of a list call, from the keys and items that begin at [`Self::start`].
    pub fn fill<'a>(&self, rows: impl Iterator<Item = (&'a str, Value)>) -> Value {
        let (mut items, mut bytes, mut last) = (Vec::new(), 0, "");
        for (key, item) in rows.take_while(|(key, _)| key.starts_with(&self.prefix)) {
            bytes += item.to_string().len();
            if items.len() == self.limit || bytes > RESULT_BYTES_MAX {
                return json!({ "items": items, "next": last });
            }
            items.push(item);
            last = key;
        }
        json!({ "items": items, "next": null })
    }
}

pub fn required_text<'a>(value: Option<&'a Value>, name: &str) -> Result<&'a str, Refusal> {
    let text = optional_text(value, name)?.filter(|text| !text.is_empty());
    text.ok_or_else(|| Refusal::invalid(format!("{name} is missing or empty")))
}

fn optional_text<'a>(value: Option<&'a Value>, name: &str) -> Result<Option<&'a str>, Refusal> {
    match typed(value, name, "a string", Value::as_str)? {
        Some(text) if text.len() > TEXT_BYTES_MAX => {
            Err(Refusal::invalid(format!("{name} is longer than {TEXT_BYTES_MAX} bytes")))
        }
        text => Ok(text),
    }
}

fn typed<'a, T>(
    value: Option<&'a Value>,
    name: &str,
    expected: &str,
    read: impl FnOnce(&'a Value) -> Option<T>,
) -> Result<Option<T>, Refusal> {
    let refusal = || Refusal::invalid(format!("{name} must be {expected}"));
    value.filter(|value| !value.is_null()).map(|value| read(value).ok_or_else(refusal)).transpose()
}

/// The options behind [`Freshness`].
pub const READ_OPTIONS: &[&str] = &["consistency", "min_revision"];
/// The options behind [`Page`].
pub const PAGE_OPTIONS: &[&str] = &["after", "limit"];

pub const TEXT_BYTES_MAX: usize = 512;
/// Most JSON in the items of one result.
pub const RESULT_BYTES_MAX: usize = 256 << 10;
const NAMESPACE_BYTES_MAX: usize = 64;
const TIME_MS_MAX: u64 = 366 * 24 * 3_600 * 1_000;
const PAGE_ITEMS: u64 = 100;
const PAGE_ITEMS_MAX: u64 = 1_000;
