//! Percent-encoding, and the normal form of paths (RFC 3986, 6.2.2).

use std::borrow::Cow;

/// The one form of a path that routing, expressions and forwarding see: without dot segments, empty segments
/// and needless escapes. `%2F` and a final slash stay.
///
/// `None`: the path climbs above the root, or has a broken escape, a control character or invalid UTF-8.
pub fn normalize(path: &str) -> Option<Cow<'_, str>> {
    let rest = path.strip_prefix('/')?;
    let mut pairs = path.bytes().zip(rest.bytes());
    if pairs.all(|(before, byte)| if matches!(byte, b'/' | b'.') { before != b'/' } else { in_segment(byte) })
    {
        return Some(Cow::Borrowed(path));
    }
    if !rest.split('%').skip(1).all(|after| hex_pair(after.as_bytes()).is_some()) {
        return None;
    }
    let mut normal = String::with_capacity(path.len());
    for segment in rest.split('/') {
        match String::from_utf8(decode(segment.as_bytes())).ok()?.as_str() {
            "" | "." => {}
            ".." => normal.truncate(normal.rfind('/')?),
            text if text.contains(char::is_control) => return None,
            text => {
                normal.push('/');
                normal.push_str(&encode(text, in_segment));
            }
        }
    }
    if normal.is_empty() || path.ends_with('/') {
        normal.push('/');
    }
    Some(Cow::Owned(normal))
}

pub(super) fn decode_text(bytes: &[u8]) -> String {
    String::from_utf8(decode(bytes)).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into())
}

pub(super) fn decode(mut bytes: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(bytes.len());
    while let [first, rest @ ..] = bytes {
        let escaped = if *first == b'%' { hex_pair(rest) } else { None };
        decoded.push(escaped.unwrap_or(*first));
        bytes = if escaped.is_some() { &rest[2..] } else { rest };
    }
    decoded
}

fn hex_pair(bytes: &[u8]) -> Option<u8> {
    let digit = |at: usize| char::from(*bytes.get(at)?).to_digit(16);
    Some((digit(0)? * 16 + digit(1)?) as u8)
}

pub(super) fn encode(text: &str, keep: impl Fn(u8) -> bool) -> String {
    let digit = |nibble: u8| char::from(b"0123456789ABCDEF"[usize::from(nibble)]);
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match keep(byte) {
            true => encoded.push(byte.into()),
            false => encoded.extend(['%', digit(byte >> 4), digit(byte & 15)]),
        }
    }
    encoded
}

pub(super) fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

pub(super) fn in_segment(byte: u8) -> bool {
    is_unreserved(byte) || matches!(byte, b'!' | b'$' | b'&'..=b',' | b':' | b';' | b'=' | b'@')
}
