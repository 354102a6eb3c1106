//! Percent-encoding, and the normal form of paths (RFC 3986, 6.2.2).

use codec::http::unescaped;
use percent_encoding::{percent_decode, percent_encode_byte};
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
    let mut normal = String::with_capacity(path.len());
    for segment in rest.split('/') {
        match &*unescaped(segment)? {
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
    percent_decode(bytes).decode_utf8_lossy().into_owned()
}

pub(super) fn encode(text: &str, keep: impl Fn(u8) -> bool) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match keep(byte) {
            true => encoded.push(byte.into()),
            false => encoded.push_str(percent_encode_byte(byte)),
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
