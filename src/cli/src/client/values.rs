//! The arguments of messages: read from the command line, and written for people or as JSON.

use super::link::SERIALIZER;
use codec::topics::Format;
use codec::wamp::{OwnedValue, Payload, Serializer};
use std::fmt::Write;

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Arguments {
    pub args: Vec<OwnedValue>,
    pub kwargs: Vec<(String, OwnedValue)>,
}

/// How the bytes of an argument are interpreted. Bytes that are not UTF-8 always stay bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reading {
    JsonOrText,
    Text,
    Binary,
}

impl Reading {
    pub fn value(self, bytes: &[u8]) -> OwnedValue {
        // WAMP's JSON takes text that begins with U+0000 for binary data.
        let text = str::from_utf8(bytes).ok().filter(|text| self != Self::Binary && !text.starts_with('\0'));
        let Some(text) = text else { return bytes.into() };
        // The codec alone would also take NaN and other words that some WAMP libraries write.
        let is_json = self == Self::JsonOrText && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        let value = is_json.then(|| OwnedValue::decode(Serializer::Json, bytes).ok()).flatten();
        // A long serial number must not lose digits.
        let is_whole = text.trim().trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
        let is_lossy = |value: &OwnedValue| value.as_f64().is_some_and(|it| is_whole || !it.is_finite());
        value.filter(|value| !is_lossy(value)).unwrap_or_else(|| text.into())
    }
}

impl Arguments {
    pub fn one(value: impl Into<OwnedValue>) -> Self {
        Self { args: vec![value.into()], kwargs: Vec::new() }
    }

    /// A part that has no JSON form becomes one argument, with its encoded bytes.
    pub fn of(serializer: Serializer, payload: Payload<'_>) -> Self {
        let decode = |bytes: &[u8]| OwnedValue::decode(serializer, bytes).unwrap_or_else(|_| bytes.into());
        let mut arguments = match payload.args.map(decode) {
            None => Self::default(),
            Some(OwnedValue::List(args)) => Self { args, kwargs: Vec::new() },
            Some(other) => Self::one(other),
        };
        match payload.kwargs.map(decode) {
            None | Some(OwnedValue::Null) => {}
            Some(OwnedValue::Dict(kwargs)) => arguments.kwargs = kwargs,
            Some(other) => arguments.args.push(other),
        }
        arguments
    }

    /// The last elements of a WAMP message.
    pub fn elements(self) -> impl Iterator<Item = OwnedValue> {
        let count = if self.kwargs.is_empty() { usize::from(!self.args.is_empty()) } else { 2 };
        [self.args.into(), self.kwargs.into()].into_iter().take(count)
    }

    /// The payload that an MQTT client would get.
    pub fn payload(&self, format: Format) -> Vec<u8> {
        let mut parts = self.clone().elements().map(|part| part.to_bytes(SERIALIZER));
        let (args, kwargs) = (parts.next(), parts.next());
        let payload = Payload { args: args.as_deref(), kwargs: kwargs.as_deref() };
        format
            .bytes(SERIALIZER, payload, &mut Vec::new())
            .map_or_else(|| self.text(false).into_bytes(), <[u8]>::to_vec)
    }

    /// `ARG… KEY=VALUE…`, fit for a terminal.
    pub fn text(&self, keeps_lines: bool) -> String {
        let show = |value: &OwnedValue| escaped(&plain(value), keeps_lines);
        let keyword =
            |(key, value): &(String, _)| format!("{}={}", escaped(key.as_bytes(), false), show(value));
        self.args.iter().map(show).chain(self.kwargs.iter().map(keyword)).collect::<Vec<_>>().join(" ")
    }

    /// The fields of a line of JSON.
    pub fn fields(self) -> [(&'static str, OwnedValue); 2] {
        [("args", self.args.into()), ("kwargs", self.kwargs.into())]
    }
}

/// Text and bytes as they are, and other values as JSON.
pub fn plain(value: &OwnedValue) -> Vec<u8> {
    match value {
        OwnedValue::Str(text) => text.clone().into_bytes(),
        OwnedValue::Bin(bytes) => bytes.clone(),
        value => json(value).into_bytes(),
    }
}

/// JSON that cannot steer a terminal.
pub fn json(value: &OwnedValue) -> String {
    let mut out = String::new();
    for char in String::from_utf8_lossy(&value.to_bytes(Serializer::Json)).chars() {
        if is_unsafe(char) { _ = write!(out, "\\u{:04x}", u32::from(char)) } else { out.push(char) }
    }
    out
}

/// Bytes as text that cannot steer a terminal. `keeps_lines`: newlines and tabs stay.
pub fn escaped(bytes: &[u8], keeps_lines: bool) -> String {
    let mut out = String::new();
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '\n' | '\t' if keeps_lines => out.push(char),
                _ if !is_unsafe(char) => out.push(char),
                _ if char.is_ascii() => _ = write!(out, "{}", (char as u8).escape_ascii()),
                _ => out.extend(char.escape_unicode()),
            }
        }
        _ = write!(out, "{}", chunk.invalid().escape_ascii());
    }
    out
}

/// Control characters, and those that break lines or reverse the direction of text.
fn is_unsafe(char: char) -> bool {
    char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grammar::messaging::pattern;
    use base::ids::Match;

    #[test]
    fn an_argument_is_json_then_text_then_bytes() {
        let read = |bytes: &[u8]| Reading::JsonOrText.value(bytes);
        assert_eq!(read(b"[1] \n"), OwnedValue::list([1]));
        for text in ["", "007", "NaN", "{a}", "1 2", "1e999", "89014103211118510720"] {
            assert_eq!(read(text.as_bytes()), text.into());
        }
        for bytes in [&b"\xff"[..], b"\0a"] {
            assert_eq!(read(bytes), bytes.into());
        }
        assert_eq!(Reading::Text.value(b"1"), "1".into());
    }

    #[test]
    fn nothing_steers_a_terminal() {
        let text = "é\x1b[2J\n\u{9b}\u{202e}\x7f";
        assert_eq!(escaped(&[text.as_bytes(), b"\xff"].concat(), false), r"é\x1b[2J\n\u{9b}\u{202e}\x7f\xff");
        let line = json(&text.into());
        assert!(!line.contains(is_unsafe));
        assert_eq!(serde_json::from_str::<String>(&line).unwrap(), text);
    }

    #[test]
    fn patterns_are_spelt_as_in_wamp_or_nats() {
        for (text, policy, uri) in [
            ("a.b", Match::Exact, "a.b"),
            ("a.b*", Match::Exact, "a.b*"),
            ("a.", Match::Prefix, "a."),
            ("a.>", Match::Prefix, "a."),
            (">", Match::Prefix, ""),
            ("a.*", Match::Wildcard, "a."),
            ("a..", Match::Wildcard, "a.."),
            ("a..c", Match::Wildcard, "a..c"),
        ] {
            assert_eq!(pattern(text, None), (policy, uri.to_owned()), "{text}");
        }
    }
}
