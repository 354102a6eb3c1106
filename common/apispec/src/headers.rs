//! Headers made from values. They can neither split a message nor change its framing.

use super::function::text;
use codec::wamp::OwnedValue;

/// Lower-case names with their values.
pub type Headers = Vec<(String, String)>;

/// Reads an object. A list repeats its header, and null leaves it out.
pub(super) fn from_value(value: &OwnedValue) -> Option<Headers> {
    let mut headers = Vec::new();
    for (name, values) in value.as_dict()? {
        let name = token(name)?;
        if HOP_BY_HOP.contains(&name.as_str()) {
            continue;
        }
        for value in values.as_list().unwrap_or(std::slice::from_ref(values)) {
            let line = text(value);
            if headers.len() == HEADERS_MAX || line.contains(|c: char| c.is_ascii_control() && c != '\t') {
                return None;
            }
            if !value.is_null() {
                headers.push((name.clone(), line.into_owned()));
            }
        }
    }
    Some(headers)
}

/// A valid header name (RFC 9110, 5.6.2), in lower case.
pub(super) fn token(name: &str) -> Option<String> {
    let is_valid =
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte));
    (is_valid && (1..=NAME_BYTES_MAX).contains(&name.len())).then(|| name.to_ascii_lowercase())
}

pub(super) const EXPECTED: &str = "an object of at most 256 valid headers";
const HEADERS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 256;
/// Headers that belong to one connection (RFC 9110, 7.6.1) or frame its messages.
pub const HOP_BY_HOP: [&str; 12] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
