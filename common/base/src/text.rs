//! The text of files that people write, as their editors save it.
//!
//! UTF-8 with or without a byte order mark, and UTF-16 as editors of Windows write it, are read. A legacy
//! code page is refused with its line: which one it is cannot be known, and a wrong guess would change names
//! silently.

use std::borrow::Cow;

/// The file is not text in a known encoding.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: found {found}, allowed: {TEXT_ALLOWED}")]
pub struct TextError {
    /// From 1.
    pub line: usize,
    pub found: String,
}

/// The accepted encoding, as error messages state it.
pub const TEXT_ALLOWED: &str = "text in UTF-8 (save the file as UTF-8)";

/// The text without its byte order mark.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err(TextError { line: 1, found: "UTF-32".to_owned() })
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // Without a mark: text begins with ASCII, and a NUL is never part of it.
        [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

/// The lines of a PEM file, trimmed of white space. Other bytes stay as they are, and their reader
/// reports them.
pub fn pem(bytes: &[u8]) -> Cow<'_, [u8]> {
    let Ok(text) = decode(bytes) else { return Cow::Borrowed(bytes) };
    let mut lines = String::with_capacity(text.len());
    for line in text.lines() {
        lines.push_str(line.trim());
        lines.push('\n');
    }
    Cow::Owned(lines.into_bytes())
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
        let (before, rest) = bytes.split_at(error.valid_up_to());
        let byte = rest.first().copied().unwrap_or_default();
        let found = format!("the byte 0x{byte:02X}, which is not UTF-8 (an old code page, such as Latin-1)");
        TextError { line: 1 + before.iter().filter(|byte| **byte == b'\n').count(), found }
    })
}

fn utf16<'a>(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'a, str>, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let characters = || char::decode_utf16(pairs.iter().map(|pair| unit(*pair)));
    characters().collect::<Result<_, _>>().ok().filter(|_| rest.is_empty()).map(Cow::Owned).ok_or_else(|| {
        let line = 1 + characters().map_while(Result::ok).filter(|character| *character == '\n').count();
        TextError { line, found: "broken UTF-16".to_owned() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn what_editors_save_is_the_same_text() {
        let text = "a = \"é\"\r\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16_of(&marked, u16::to_le_bytes),
            utf16_of(&marked, u16::to_be_bytes),
            utf16_of(text, u16::to_le_bytes),
            utf16_of(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let refused = |bytes: &[u8]| decode(bytes).expect_err("no text").to_string();
        assert_eq!(
            refused(b"a\nb\n\xe9"),
            "line 3: found the byte 0xE9, which is not UTF-8 (an old code page, such as Latin-1), allowed: \
             text in UTF-8 (save the file as UTF-8)"
        );
        assert!(refused(b"a\n\xc3").starts_with("line 2: found the byte 0xC3"));
        assert!(refused(b"\xff\xfea\0\n\0b").starts_with("line 2: found broken UTF-16"));
        assert!(refused(b"\xff\xfea\0\x00\xd8b\0").starts_with("line 1: found broken UTF-16"));
        assert!(refused(b"\xff\xfe\0\0a\0\0\0").starts_with("line 1: found UTF-32"));
    }

    #[test]
    fn pem_files_lose_what_stands_around_their_lines() {
        assert_eq!(&*pem(b"\xef\xbb\xbf-----BEGIN A-----\t\r\n AA== \r\n"), b"-----BEGIN A-----\nAA==\n");
        assert_eq!(&*pem(b"\x30\x82\xff"), b"\x30\x82\xff", "the reader says that it is no PEM file");
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = (decode(&bytes), pem(&bytes));
        }
    }
}
