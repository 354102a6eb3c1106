//! Parts of HTTP requests that upgrades to WebSocket and the HTTP transports read alike.

/// The path of a request target in origin or absolute form (RFC 9112, 3.2), without its query.
pub(crate) fn path_of(target: &str) -> Option<&str> {
    let target = match authority_at(target.as_bytes()) {
        Some(at) => {
            let rest = &target[at..];
            &rest[rest.find(['/', '?']).unwrap_or(rest.len())..]
        }
        None => target.starts_with('/').then_some(target)?,
    };
    let path = target.split('?').next()?;
    // "If the path is empty, it is sent as /" (RFC 9110, 4.2.3).
    Some(if path.is_empty() { "/" } else { path })
}

pub(crate) const SCHEMES: [&[u8]; 4] = [b"http://", b"https://", b"ws://", b"wss://"];

/// Where the host begins in a target in absolute form.
pub(crate) fn authority_at(target: &[u8]) -> Option<usize> {
    let is =
        |scheme: &&[u8]| target.get(..scheme.len()).is_some_and(|begins| begins.eq_ignore_ascii_case(scheme));
    SCHEMES.iter().find(|scheme| is(scheme)).map(|scheme| scheme.len())
}

/// A host and port hold no delimiter of another part of a URI, and no list (RFC 9110, 7.2).
pub(crate) fn is_host(value: &[u8]) -> bool {
    value.iter().all(|octet| octet.is_ascii_graphic() && !b"/?#@,\\".contains(octet))
}

/// The elements of a comma-separated header value, without those that are not UTF-8.
pub(crate) fn tokens(value: &[u8]) -> impl Iterator<Item = &str> {
    value.split(|&octet| octet == b',').filter_map(|token| str::from_utf8(token.trim_ascii()).ok())
}

pub(crate) fn has_token(value: &[u8], expected: &str) -> bool {
    tokens(value).any(|token| token.eq_ignore_ascii_case(expected))
}
