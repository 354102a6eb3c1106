//! One level of a topic as one component of a URI, and back.
//!
//! A character that only one side allows is escaped on the other. Text that already looks like such an escape
//! moves one step along, so every name has exactly one counterpart and any other `%` stays as it is.
//! ```text
//! level      .     %2E     %252E      %2F   %252F     (empty)   %     wamp    %wamp
//! component  %2E   %252E   %25252E    /     %2F       %         %%    %wamp   %%wamp
//! ```

use base::uri::is_forbidden_char;
use std::fmt::Write;

/// `is_first`: the level begins the URI, where `wamp` is reserved.
pub(super) fn push_component(level: &str, is_first: bool, out: &mut String) {
    if is_padded(level, is_first) {
        out.push('%');
    }
    translate(level, is_only_in_levels, is_only_in_components, out);
}

pub(super) fn push_level(component: &str, is_first: bool, out: &mut String) {
    let unpadded = component.strip_prefix('%').filter(|rest| is_padded(rest, is_first));
    translate(unpadded.unwrap_or(component), is_only_in_components, is_only_in_levels, out);
}

/// Appends a whole name with `TO` for each separator `FROM`. False, with nothing done, if it may need more.
#[inline]
pub(super) fn push_plain<const FROM: u8, const TO: u8>(name: &str, out: &mut String) -> bool {
    const { assert!(FROM.is_ascii() && TO.is_ascii()) };
    let bytes = name.as_bytes();
    let is_inner = |byte: Option<&u8>| byte.is_some_and(|byte| *byte != FROM && is_plain::<FROM>(*byte, 0));
    if name.starts_with("wamp") || !is_inner(bytes.first()) || !is_inner(bytes.last()) {
        return false;
    }
    // Blocks of a fixed length become vector instructions. The last one may overlap the one before it.
    let blocks = |length: usize| (0..length).step_by(BLOCK).map(move |at| at.min(length - BLOCK));
    let are_plain = |before: &[u8], bytes: &[u8]| {
        bytes.iter().zip(before).fold(true, |all, (byte, before)| all & is_plain::<FROM>(*byte, *before))
    };
    let is_whole_plain = match bytes.len() {
        ..=BLOCK => are_plain(bytes, &bytes[1..]),
        length => blocks(length - 1).all(|at| are_plain(&bytes[at..][..BLOCK], &bytes[at + 1..][..BLOCK])),
    };
    if is_whole_plain {
        let start = out.len();
        out.push_str(name);
        // SAFETY: only ASCII bytes are replaced, by ASCII bytes.
        let pushed = unsafe { &mut out.as_bytes_mut()[start..] };
        let replace =
            |bytes: &mut [u8]| bytes.iter_mut().for_each(|it| *it = if *it == FROM { TO } else { *it });
        match pushed.len() {
            ..BLOCK => replace(pushed),
            length => blocks(length).for_each(|at| replace(&mut pushed[at..][..BLOCK])),
        }
    }
    is_whole_plain
}

/// Whether a byte stands for itself on both sides, or is a separator `FROM` that ends no empty level.
#[inline(always)]
fn is_plain<const FROM: u8>(byte: u8, before: u8) -> bool {
    let is_special = (byte == b'.') | (byte == b'/') | (byte == b'+') | (byte == b'#') | (byte == b'%');
    (byte.wrapping_sub(b'!') <= b'~' - b'!') & !is_special | (byte == FROM) & (before != FROM)
}

fn is_padded(level: &str, is_first: bool) -> bool {
    let rest = level.trim_start_matches('%');
    rest.is_empty() || is_first && rest == "wamp"
}

fn is_only_in_levels(char: char) -> bool {
    char == '.' || char != '\0' && is_forbidden_char(char)
}

fn is_only_in_components(char: char) -> bool {
    matches!(char, '/' | '+')
}

fn translate(text: &str, escapes: fn(char) -> bool, unescapes: fn(char) -> bool, out: &mut String) {
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        let rest = chars.as_str();
        match (char == '%').then(|| escaped(rest.trim_start_matches(STEP))).flatten() {
            Some(meant) if escapes(meant) => out.extend(["%", STEP]),
            Some(meant) if unescapes(meant) => {
                let code_bytes = if meant.is_ascii() { 2 } else { 5 };
                let (char, used) =
                    if rest.starts_with(STEP) { ('%', STEP.len()) } else { (meant, code_bytes) };
                out.push(char);
                chars = rest[used..].chars();
            }
            _ if !escapes(char) => out.push(char),
            _ if char.is_ascii() => _ = write!(out, "%{:02X}", u32::from(char)),
            _ => _ = write!(out, "%u{:04X}", u32::from(char)),
        }
    }
}

/// The character whose code begins `text`: two capital hex digits for ASCII, else `u` and four.
fn escaped(text: &str) -> Option<char> {
    let is_ascii = !text.starts_with('u');
    let digits = text.get(if is_ascii { 0..2 } else { 1..5 })?;
    let is_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F'));
    let char = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
    (is_hex && char.is_ascii() == is_ascii).then_some(char)
}

/// The code of `%` itself.
const STEP: &str = "25";

const BLOCK: usize = 16;
