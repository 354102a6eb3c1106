//! Forms and query strings (`application/x-www-form-urlencoded`).

use codec::wamp::OwnedValue;
use percent_encoding::percent_decode;
use std::collections::BTreeMap;

/// A form whose size and text have been checked.
#[derive(Debug)]
pub struct Form(Vec<(String, OwnedValue)>);

/// The encoding of the text in a form.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Charset {
    Utf8,
    /// Also stands for ISO 8859-1 and US-ASCII, as in browsers.
    Windows1252,
    /// Only the ASCII in it can be read.
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormError {
    #[error("has more than {0} fields, the limit of gateway.form_fields_max")]
    TooMany(usize),
    #[error("is not UTF-8")]
    Utf8,
    #[error("has a charset other than UTF-8, ISO-8859-1 and windows-1252")]
    Charset,
}

impl Form {
    /// Counts the fields before it decodes any.
    pub fn read(bytes: &[u8], charset: Charset, fields_max: usize) -> Result<Self, FormError> {
        if memchr::memchr_iter(b'&', bytes).count() >= fields_max {
            return Err(FormError::TooMany(fields_max));
        }
        fields(bytes, |bytes| charset.decode(bytes)).map(Self)
    }

    pub const fn field_count(&self) -> usize {
        self.0.len()
    }

    /// A dictionary in which the last of repeated names counts. A name without `=` is `true`.
    pub fn last_values(self) -> OwnedValue {
        OwnedValue::dict(self.0.into_iter().collect::<BTreeMap<_, _>>())
    }

    /// Like [`Form::last_values`], but the values of a repeated name become a list.
    pub fn with_lists(self) -> OwnedValue {
        let mut all = BTreeMap::new();
        for (name, value) in self.0 {
            match all.entry(name).or_insert(OwnedValue::Null) {
                place @ OwnedValue::Null => *place = value,
                OwnedValue::List(values) => values.push(value),
                first => *first = OwnedValue::List(vec![first.clone(), value]),
            }
        }
        OwnedValue::dict(all)
    }

    /// Replaces invalid UTF-8. The caller bounds the size.
    pub(super) fn lossy(bytes: &[u8]) -> Self {
        Self(fields(bytes, |bytes| Ok(String::from_utf8_lossy(&bytes).into_owned())).unwrap_or_default())
    }
}

impl Charset {
    /// The one that a `Content-Type` names; by default UTF-8.
    pub fn of(content_type: &str) -> Self {
        let mut parameters = content_type.split(';').skip(1).filter_map(|it| it.split_once('='));
        let named = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"));
        match named.map(|(_, value)| value.trim().trim_matches('"').to_ascii_lowercase()).as_deref() {
            None | Some("utf-8" | "utf8") => Self::Utf8,
            Some(
                "iso-8859-1" | "iso8859-1" | "iso_8859-1" | "latin1" | "windows-1252" | "cp1252" | "us-ascii",
            ) => Self::Windows1252,
            Some(_) => Self::Other,
        }
    }

    fn decode(self, bytes: Vec<u8>) -> Result<String, FormError> {
        let letter = |byte: u8| match byte {
            0x80..0xa0 => WINDOWS_1252[usize::from(byte - 0x80)],
            _ => char::from(byte),
        };
        match self {
            Self::Windows1252 => Ok(bytes.into_iter().map(letter).collect()),
            Self::Other if !bytes.is_ascii() => Err(FormError::Charset),
            Self::Utf8 | Self::Other => String::from_utf8(bytes).map_err(|_| FormError::Utf8),
        }
    }
}

/// Reads a short form or a query string as [`Form::last_values`] does, replacing invalid UTF-8.
pub fn parse_form(bytes: &[u8]) -> OwnedValue {
    Form::lossy(bytes).last_values()
}

fn fields(
    bytes: &[u8],
    text: impl Fn(Vec<u8>) -> Result<String, FormError>,
) -> Result<Vec<(String, OwnedValue)>, FormError> {
    let spaced: Vec<u8> = bytes.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    let text = |escaped: &[u8]| text(percent_decode(escaped).collect());
    let read = |field: &[u8]| {
        Ok(match memchr::memchr(b'=', field) {
            Some(at) => (text(&field[..at])?, OwnedValue::Str(text(&field[at + 1..])?)),
            None => (text(field)?, OwnedValue::Bool(true)),
        })
    };
    spaced.split(|byte| *byte == b'&').filter(|field| !field.is_empty()).map(read).collect()
}

/// The bytes from 0x80 to 0x9f.
const WINDOWS_1252: [char; 32] = [
    '\u{20ac}', '\u{81}', '\u{201a}', '\u{192}', '\u{201e}', '\u{2026}', '\u{2020}', '\u{2021}', '\u{2c6}',
    '\u{2030}', '\u{160}', '\u{2039}', '\u{152}', '\u{8d}', '\u{17d}', '\u{8f}', '\u{90}', '\u{2018}',
    '\u{2019}', '\u{201c}', '\u{201d}', '\u{2022}', '\u{2013}', '\u{2014}', '\u{2dc}', '\u{2122}', '\u{161}',
    '\u{203a}', '\u{153}', '\u{9d}', '\u{17e}', '\u{178}',
];
