//! The query of `/call`, `/publish` and `/subscribe`.

use crate::conn::http_side::LEVELS_PARAMETER;
use crate::gateway::outcome::{Failure, Fallible};
use crate::session::request::Verb;
use base::ids::Match;
use codec::http::unescaped;
use codec::wamp::OwnedValue;
use router::values::properties;
use std::borrow::Cow;
use std::num::NonZeroU64;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Query<'h> {
    pub realm: Option<Cow<'h, str>>,
    pub timeout: Option<Duration>,
    /// The body is a dictionary of `args` and `kwargs`.
    pub envelope: bool,
    /// Payloads are bytes, as MQTT clients send and get them.
    pub raw: bool,
    /// The path names an MQTT topic or filter.
    pub has_levels: Option<bool>,
    pub retain: bool,
    pub retained: Option<bool>,
    pub policy: Option<Match>,
    /// The stream ends after so many events.
    pub count: Option<NonZeroU64>,
    pub access_token: Option<Cow<'h, str>>,
    /// Further options of PUBLISH or CALL.
    pub options: Entries,
    /// Those of them that belong into `_mqtt`, until the query is read.
    properties: Entries,
}

type Entries = Vec<(String, OwnedValue)>;

impl<'h> Query<'h> {
    pub fn read(verb: Verb, query: &'h str) -> Fallible<Self> {
        let known = match verb {
            Verb::Call => OF_CALL,
            Verb::Publish => OF_PUBLISH,
            _ => OF_SUBSCRIBE,
        };
        let mut this = Self::default();
        for (name, value) in query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "true"))) {
            // Release 0.1.0 ignores `retain` in a call.
            if known.contains(&name) || (verb, name) == (Verb::Call, "retain") {
                unescaped(value).and_then(|value| this.set(name, value)).ok_or_else(|| malformed(name))?;
            } else if !name.is_empty() {
                return Err(invalid(format!("the query takes {}, not {name:.64}", known.join(", "))));
            }
        }
        if !this.properties.is_empty() {
            this.options.push((properties::KEY.to_owned(), std::mem::take(&mut this.properties).into()));
        }
        Ok(this)
    }

    fn set(&mut self, name: &str, value: Cow<'h, str>) -> Option<()> {
        let (flag, number) = (value.parse::<bool>().ok(), value.parse::<u64>().ok());
        match name {
            "realm" if self.realm.is_some() => return None,
            "realm" => self.realm = Some(value),
            "access_token" if self.access_token.is_some() => return None,
            "access_token" => self.access_token = Some(value),
            "timeout" => self.timeout = Some(Duration::from_millis(number?)),
            "envelope" => self.envelope = flag?,
            "raw" => self.raw = flag?,
            LEVELS_PARAMETER => self.has_levels = Some(flag?),
            "retain" => self.retain = flag?,
            "retained" => self.retained = Some(flag?),
            "match" => self.policy = Some(Match::from_name(&value)?),
            "count" => self.count = Some(NonZeroU64::new(number?)?),
            "disclose_me" => *entry(&mut self.options, name) = flag?.into(),
            "rkey" => *entry(&mut self.options, name) = (*value).into(),
            "exclude" | "eligible" => append(&mut self.options, name, number?.into()),
            "qos" | "expiry" => *entry(&mut self.properties, name) = number?.into(),
            "content_type" | "response_topic" | "correlation_data" => {
                *entry(&mut self.properties, name) = (*value).into();
            }
            "property" => {
                let (key, text) = value.split_once(':')?;
                append(&mut self.properties, "user_properties", OwnedValue::list([key, text]));
            }
            _ => append(&mut self.options, name, (*value).into()),
        }
        Some(())
    }
}

/// The value under a key; a new one is an empty list.
fn entry<'e>(entries: &'e mut Entries, key: &str) -> &'e mut OwnedValue {
    let at = entries.iter().position(|(known, _)| known == key).unwrap_or(entries.len());
    if at == entries.len() {
        entries.push((key.to_owned(), OwnedValue::List(Vec::new())));
    }
    &mut entries[at].1
}

fn append(entries: &mut Entries, key: &str, value: OwnedValue) {
    if let OwnedValue::List(list) = entry(entries, key) {
        list.push(value);
    }
}

pub(super) fn malformed(part: &str) -> Failure {
    invalid(format!("{part} is malformed"))
}

pub(super) fn invalid(message: impl Into<Cow<'static, str>>) -> Failure {
    Failure::new(400, "invalid_request", message)
}

const OF_CALL: &[&str] = &["realm", "envelope", "timeout", "raw", LEVELS_PARAMETER, "disclose_me", "rkey"];
const OF_SUBSCRIBE: &[&str] =
    &["realm", "match", LEVELS_PARAMETER, "retained", "raw", "count", "access_token"];
const OF_PUBLISH: &[&str] = &[
    "realm",
    "envelope",
    "timeout",
    "raw",
    LEVELS_PARAMETER,
    "retain",
    "disclose_me",
    "rkey",
    "exclude",
    "exclude_authid",
    "exclude_authrole",
    "eligible",
    "eligible_authid",
    "eligible_authrole",
    "qos",
    "expiry",
    "content_type",
    "response_topic",
    "correlation_data",
    "property",
];
