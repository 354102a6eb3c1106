//! HTTP headers from the configuration and from calls.

use crate::secrets;
use apispec::HOP_BY_HOP;
use codec::trace::{Context, PARENT, STATE, WAMP_PARENT, WAMP_STATE};
use codec::wamp::OwnedValue;
use http::header::{CONNECTION, HeaderMap, HeaderName, HeaderValue};

pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Reads lines `Name: value` and their secrets.
pub fn configured(lines: &[String]) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in lines.iter().filter_map(|line| line.split_once(':')) {
        let (name, value) = checked(name, &secrets::expand(value.trim())?)?;
        headers.append(name, value);
    }
    Ok(headers)
}

/// Reads a dictionary of strings.
pub fn given(value: Option<&OwnedValue>) -> Result<HeaderMap, String> {
    let wrong = || format!("headers must be a dictionary of at most {HEADERS_MAX} strings");
    let mut headers = HeaderMap::new();
    let Some(value) = value else { return Ok(headers) };
    for (name, value) in value.as_dict().filter(|all| all.len() <= HEADERS_MAX).ok_or_else(wrong)? {
        let (name, value) = checked(name, value.as_str().ok_or_else(wrong)?)?;
        headers.append(name, value);
    }
    remove_hop_by_hop(&mut headers);
    Ok(headers)
}

/// The headers for the trace context in the details of an EVENT or INVOCATION.
pub fn of_context(details: &OwnedValue) -> Vec<(String, String)> {
    let text = |key| details.get(key).and_then(OwnedValue::as_str).unwrap_or_default();
    let context = Context::new(text(WAMP_PARENT), text(WAMP_STATE));
    let texts = context.iter().flat_map(|context| context.named([PARENT, STATE]));
    texts.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

/// Adds the result of [`of_context`], unless there is a context already.
pub fn add_context(headers: &mut HeaderMap, context: &[(String, String)]) {
    if !headers.contains_key(PARENT) {
        headers.extend(context.iter().filter_map(|(name, text)| checked(name, text).ok()));
    }
}

pub fn checked(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    let name = HeaderName::try_from(name).map_err(|_| "a header has an invalid name")?;
    let value =
        HeaderValue::try_from(value).map_err(|_| format!("the header {name} has an invalid value"))?;
    Ok((name, value))
}

/// Removes the headers that belong to one connection (RFC 9110, 7.6.1) or frame its messages.
pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let lists = headers.get_all(CONNECTION).iter().filter_map(|list| list.to_str().ok());
    let named: Vec<_> = lists.flat_map(|list| list.split(',')).map(|name| name.trim().to_owned()).collect();
    for name in named.iter().map(String::as_str).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
}

const HEADERS_MAX: usize = 128;
