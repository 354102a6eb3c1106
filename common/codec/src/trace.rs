//! W3C Trace Context: the two texts that tie a message to a distributed trace.
//!
//! ```text
//! traceparent = version "-" trace id "-" parent id "-" flags      00-4bf9…4736-00f0…02b7-01
//! tracestate  = key "=" value *( "," key "=" value )
//! ```
//! Invariant: the texts of a [`Context`] are bounded, and printable ASCII but for tabs between members.

use arrayvec::{ArrayString, ArrayVec};
use base::hex;
use std::fmt::Write;

/// The names of the HTTP headers and MQTT user properties.
pub const PARENT: &str = "traceparent";
pub const STATE: &str = "tracestate";
/// The names of the WAMP options and details.
pub const WAMP_PARENT: &str = "_traceparent";
pub const WAMP_STATE: &str = "_tracestate";

/// Later versions may append fields.
pub const PARENT_BYTES_MAX: usize = 256;
/// Twice what the specification asks vendors to pass on.
pub const STATE_BYTES_MAX: usize = 1_024;

/// A checked context.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Context<'a> {
    /// The sender's span.
    pub id: SpanId,
    pub parent: &'a str,
    /// Empty if there is none.
    pub state: &'a str,
}

/// The fields of a `traceparent`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SpanId {
    pub trace: [u8; 16],
    pub span: [u8; 8],
    pub flags: u8,
}

impl<'a> Context<'a> {
    /// `None` if `parent` is invalid. An invalid `state` is left out, and a long one loses its last members.
    pub fn new(parent: &'a str, state: &'a str) -> Option<Self> {
        let parent = parent.trim_matches(BLANKS);
        Some(Self { id: SpanId::read(parent)?, parent, state: checked_state(state).unwrap_or_default() })
    }

    /// Finds the context among user properties. Several `traceparent` are invalid.
    pub fn among(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        let (mut parent, mut state) = (None, None);
        for (name, value) in pairs {
            match name {
                PARENT if parent.is_some() => return None,
                PARENT => parent = Some(value),
                STATE => state = state.or(Some(value)),
                _ => {}
            }
        }
        Self::new(parent?, state.unwrap_or_default())
    }

    /// Its texts under these names, without an empty state.
    pub fn named<N>(&self, names: [N; 2]) -> impl Iterator<Item = (N, &'a str)> + use<'a, N> {
        names.into_iter().zip([self.parent, self.state]).filter(|(_, text)| !text.is_empty())
    }

    /// Whether nothing of the `state` that it was made from is missing.
    pub fn has_whole(&self, state: &str) -> bool {
        self.state == state.trim_matches(SEPARATORS)
    }
}

impl SpanId {
    pub const SAMPLED: u8 = 1;
    /// The trace id is random (level 2 of the specification).
    const RANDOM: u8 = 2;

    fn read(text: &str) -> Option<Self> {
        if text.len() > PARENT_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let mut fields = text.split('-');
        let [version] = lower_hex(fields.next()?)?;
        let (trace, span) = (lower_hex(fields.next()?)?, lower_hex(fields.next()?)?);
        let [flags] = lower_hex(fields.next()?)?;
        let is_whole = version != 0xff && (version != 0 || fields.next().is_none());
        (is_whole && trace != [0; 16] && span != [0; 8]).then_some(Self { trace, span, flags })
    }

    pub const fn is_sampled(&self) -> bool {
        self.flags & Self::SAMPLED != 0
    }

    /// Another span of this trace. Unknown flags are not passed on.
    #[must_use]
    pub const fn child(&self, span: [u8; 8]) -> Self {
        Self { trace: self.trace, span, flags: self.flags & (Self::SAMPLED | Self::RANDOM) }
    }

    /// The `traceparent` of version 00.
    pub fn text(&self) -> ArrayString<PARENT_BYTES> {
        let (mut text, trace, span) =
            (ArrayString::new(), hex::display(&self.trace), hex::display(&self.span));
        write!(text, "00-{trace}-{span}-{:02x}", self.flags).expect("the fields have fixed lengths");
        text
    }
}

fn lower_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    hex::decode_array(text).filter(|_| !text.bytes().any(|byte| byte.is_ascii_uppercase()))
}

fn checked_state(text: &str) -> Option<&str> {
    let mut text = text.trim_matches(SEPARATORS);
    if text.len() > STATE_BYTES_MAX {
        let end = memchr::memrchr(b',', &text.as_bytes()[..=STATE_BYTES_MAX])?;
        text = text[..end].trim_end_matches(SEPARATORS);
    }
    let mut keys = ArrayVec::<&str, MEMBERS_MAX>::new();
    for member in text.split(',').map(|it| it.trim_matches(BLANKS)).filter(|it| !it.is_empty()) {
        let (key, value) = member.split_once('=')?;
        if !is_key(key) || !is_value(value) || keys.contains(&key) {
            return None;
        }
        keys.try_push(key).ok()?;
    }
    Some(text)
}

fn is_key(key: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    key.len() <= FIELD_BYTES_MAX
        && key.bytes().next().is_some_and(is_plain)
        && key.bytes().all(|byte| is_plain(byte) || b"_-*/@".contains(&byte))
}

fn is_value(value: &str) -> bool {
    (1..=FIELD_BYTES_MAX).contains(&value.len())
        && value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'=')
}

const PARENT_BYTES: usize = 55;
const MEMBERS_MAX: usize = 32;
/// Of a member's key, and of its value.
const FIELD_BYTES_MAX: usize = 256;
const BLANKS: [char; 2] = [' ', '\t'];
const SEPARATORS: [char; 3] = [' ', '\t', ','];

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_parent_reads_back() {
        let id = Context::new(&format!(" {GOOD}\t"), "").unwrap().id;
        assert_eq!((id.text().as_str(), id.is_sampled(), id.span[1]), (GOOD, true, 0xf0));
    }

    #[test]
    fn malformed_parents_are_no_context() {
        for bad in [
            String::new(),
            GOOD.to_uppercase(),
            GOOD.replacen("00", "ff", 1),
            GOOD.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            GOOD.replace("00f067aa0ba902b7", &"0".repeat(16)),
            GOOD.replace('b', "\u{e9}"),
            GOOD[..54].to_owned(),
            format!("{GOOD}-more"),
            format!("{GOOD},{GOOD}"),
            format!("01{}.more", &GOOD[2..]),
            format!("01{}-a\r\nb", &GOOD[2..]),
            format!("01{}-{}", &GOOD[2..], "a".repeat(PARENT_BYTES_MAX)),
        ] {
            assert_eq!(Context::new(&bad, "a=b"), None, "{bad}");
        }
        assert_eq!(Context::among([(PARENT, GOOD); 2].into_iter()), None);
    }

    #[test]
    fn a_later_version_is_passed_on_and_its_children_have_ours() {
        let later = format!("cc{}ff-more", &GOOD[2..53]);
        let context = Context::new(&later, "").unwrap();
        assert_eq!(context.parent, later);
        assert_eq!(context.id.child([1; 8]).text().as_str(), format!("{}0101010101010101-03", &GOOD[..36]));
    }

    #[test]
    fn a_bad_state_is_left_out_and_a_long_one_is_cut() {
        let state = |text: &str| Context::new(GOOD, text).unwrap().state.to_owned();
        let members = |count, bytes| (0..count).map(|n| format!("k{n:02}={},", "v".repeat(bytes))).collect();
        let [most, too_many, long]: [String; 3] = [members(32, 1), members(33, 1), members(9, 200)];
        for good in ["a=1", "a=1 ,\t,7t@v/x*_-= b c", most.trim_end_matches(',')] {
            assert_eq!(state(good), good);
        }
        for bad in ["a", "=1", "a=", "A=1", "_a=1", "a=b=c", "a=1,a=2", "a=\u{e9}", "a=1\r\nb=2", &too_many] {
            assert_eq!(state(bad), "", "{bad}");
        }
        assert_eq!(state(&long), long[..5 * 205 - 1]);
        assert!(!Context::new(GOOD, &long).unwrap().has_whole(&long));
        assert!(Context::new(GOOD, &most).unwrap().has_whole(&most));
    }
}
