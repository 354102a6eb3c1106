//! JSON (RFC 8259), read strictly: all that its grammar allows but for endless integers, and a byte order
//! mark in front.
//!
//! Byte strings are strings that begin with U+0000, followed by base64 (WAMP, basic profile, "Binary
//! conversion of JSON Strings"); what follows U+0000 without being base64 makes an ordinary string. Numbers
//! without fraction and exponent are integers where 64 bits hold them; all others are floats.

use super::json_text::{self, Scanned};
use super::reader::{Fault, Nothing, OPEN_IN_MESSAGE, Reader, Sink};
use super::serializer::Serializer;
use super::value::{Scalar, Text, Value};
use super::writer::Format;
use base::limits::DEPTH_MAX;

#[derive(Clone)]
pub(super) struct JsonReader<'a> {
    text: &'a str,
    at: usize,
    /// True until the first element of the open container was reached.
    first: bool,
    /// The bracket that ends the open container, or [`CLOSED`].
    close: u8,
}

const CLOSED: u8 = 0;

/// Longest integer. Python's parser refuses one of more than 4,300 digits, and its client loses the session.
const INTEGER_BYTES_MAX: usize = 4_000;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

impl<'a> JsonReader<'a> {
    #[inline(always)]
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// Skips white space (RFC 8259, 2) and returns the next byte without consuming it.
    #[inline(always)]
    fn peek_token(&mut self) -> Result<u8, Fault> {
        loop {
            match self.peek() {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.at += 1,
                Some(byte) => return Ok(byte),
                None => return Err(Fault::End),
            }
        }
    }

    #[inline(always)]
    fn expect(&mut self, byte: u8) -> Result<(), Fault> {
        if self.peek_token()? != byte {
            return Err(Fault::Syntax);
        }
        self.at += 1;
        Ok(())
    }

    /// Reads the string whose quote is next.
    #[inline(always)]
    fn string(&mut self) -> Result<Scanned<'a>, Fault> {
        self.expect(b'"')?;
        let rest = &self.text.as_bytes()[self.at..];
        let plain = json_text::plain_len(rest);
        if rest.get(plain) == Some(&b'"') {
            let raw = self.slice(self.at, self.at + plain);
            self.at += plain + 1;
            return Ok(Scanned { raw, escaped: false });
        }
        let (len, fault) = json_text::scan(rest, plain);
        if let Some(fault) = fault {
            self.at += len;
            return Err(fault);
        }
        let raw = self.slice(self.at, self.at + len);
        self.at += len + 1;
        Ok(Scanned { raw, escaped: true })
    }

    #[inline(always)]
    fn slice(&self, start: usize, end: usize) -> &'a str {
        self.text.get(start..end).expect("tokens begin and end at ASCII characters")
    }

    /// Reads a literal name (RFC 8259, 3).
    #[inline(always)]
    fn literal(&mut self, name: &str) -> Result<(), Fault> {
        let rest = &self.text.as_bytes()[self.at..];
        if !rest.starts_with(name.as_bytes()) {
            return Err(if name.as_bytes().starts_with(rest) { Fault::End } else { Fault::Syntax });
        }
        self.at += name.len();
        Ok(())
    }

    /// Reads a number (RFC 8259, 6): its text, and whether it has neither fraction nor exponent.
    #[inline(always)]
    fn number(&mut self) -> Result<(&'a str, bool), Fault> {
        let start = self.at;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        match self.peek() {
            Some(b'0') => self.at += 1,
            Some(b'1'..=b'9') => self.digits()?,
            Some(_) => return Err(self.no_value(Fault::Number)),
            None => return Err(Fault::End),
        }
        let mut integer = true;
        match self.peek() {
            Some(b'.') => {
                integer = false;
                self.at += 1;
                self.digits()?;
            }
            Some(b'0'..=b'9') => return Err(Fault::Number),
            _ => {}
        }
        if let Some(b'e' | b'E') = self.peek() {
            integer = false;
            self.at += 1;
            if let Some(b'+' | b'-') = self.peek() {
                self.at += 1;
            }
            self.digits()?;
        }
        if integer && self.at - start > INTEGER_BYTES_MAX {
            return Err(Fault::Digits);
        }
        Ok((self.slice(start, self.at), integer))
    }

    /// Reads at least one digit.
    #[inline(always)]
    fn digits(&mut self) -> Result<(), Fault> {
        let start = self.at;
        while let Some(b'0'..=b'9') = self.peek() {
            self.at += 1;
        }
        match self.peek() {
            _ if self.at > start => Ok(()),
            Some(_) => Err(Fault::Number),
            None => Err(Fault::End),
        }
    }

    /// The fault where no value begins: some libraries write names of numbers that JSON does not have.
    #[cold]
    fn no_value(&self, fault: Fault) -> Fault {
        let rest = &self.text.as_bytes()[self.at..];
        let is_named = json_text::NOT_FINITE.iter().any(|name| rest.starts_with(name));
        if is_named { Fault::NotFinite } else { fault }
    }

    /// The fault when the next token is not of the wanted kind.
    #[cold]
    fn unwanted(&mut self) -> Fault {
        match self.peek_token() {
            Ok(b'"' | b'{' | b'[' | b't' | b'f' | b'n' | b'-' | b'0'..=b'9') => Fault::Kind,
            Ok(_) => Fault::Syntax,
            Err(fault) => fault,
        }
    }
}

fn number_value(text: &str, integer: bool) -> Scalar<'static> {
    if integer {
        if let Ok(value) = text.parse() {
            return Scalar::UInt(value);
        }
        match text.parse() {
            Ok(value @ ..0) => return Scalar::Int(value),
            Ok(_) => return Scalar::UInt(0),
            Err(_) => {}
        }
    }
    Scalar::F64(text.parse().expect("the grammar of JSON numbers is part of Rust's"))
}

/// True for a container without elements.
fn is_empty_container(bytes: &[u8]) -> bool {
    bytes
        .iter()
        .skip(1)
        .find(|byte| !matches!(byte, b' ' | b'\t' | b'\n' | b'\r'))
        .is_none_or(|byte| matches!(byte, b'}' | b']'))
}

impl<'a> Reader<'a> for JsonReader<'a> {
    const SERIALIZER: Serializer = Serializer::Json;

    #[inline]
    fn new(bytes: &'a [u8]) -> Result<Self, Fault> {
        let text = super::utf8::text(bytes).ok_or(Fault::Utf8)?;
        // Parsers may ignore a byte order mark (RFC 8259, 8.1).
        let at = if bytes.first() == Some(&BYTE_ORDER_MARK[0]) && bytes.starts_with(BYTE_ORDER_MARK) {
            BYTE_ORDER_MARK.len()
        } else {
            0
        };
        Ok(Self { text, at, first: true, close: CLOSED })
    }

    #[inline]
    fn position(&self) -> usize {
        self.at
    }

    #[inline]
    fn open(&mut self, dict: bool) -> Result<(), Fault> {
        let (bracket, close) = if dict { (b'{', b'}') } else { (b'[', b']') };
        if self.peek_token()? != bracket {
            return Err(self.unwanted());
        }
        self.at += 1;
        self.first = true;
        self.close = close;
        Ok(())
    }

    #[inline(always)]
    fn more(&mut self) -> Result<bool, Fault> {
        if self.close == CLOSED {
            return Ok(false);
        }
        let next = self.peek_token()?;
        if next == self.close {
            self.at += 1;
            self.close = CLOSED;
            return Ok(false);
        }
        if std::mem::replace(&mut self.first, false) {
            return Ok(true);
        }
        if next != b',' {
            return Err(Fault::Syntax);
        }
        self.at += 1;
        Ok(true)
    }

    #[inline]
    fn finish(&mut self) -> Result<(), Fault> {
        match self.peek_token() {
            Ok(_) => Err(Fault::Trailing),
            Err(_) => Ok(()),
        }
    }

    #[inline(always)]
    fn uint(&mut self) -> Result<u64, Fault> {
        let first = self.peek_token()?;
        if !first.is_ascii_digit() {
            return Err(self.unwanted());
        }
        let mut value = u64::from(first - b'0');
        let start = self.at;
        self.at += 1;
        while let Some(digit @ b'0'..=b'9') = self.peek() {
            if value == 0 {
                return Err(Fault::Number);
            }
            let next = value.checked_mul(10).and_then(|tens| tens.checked_add(u64::from(digit - b'0')));
            let Some(next) = next else { return Err(Fault::Kind) };
            value = next;
            self.at += 1;
        }
        match self.peek() {
            // In a list something follows every number; without it, this may be half of one.
            None => Err(Fault::End),
            Some(b'.' | b'e' | b'E') => {
                self.at = start;
                self.number()?;
                Err(Fault::Kind)
            }
            Some(_) => Ok(value),
        }
    }

    #[inline(always)]
    fn text(&mut self) -> Result<Text<'a>, Fault> {
        if self.peek_token()? != b'"' {
            return Err(self.unwanted());
        }
        Ok(self.string()?.text())
    }

    #[inline(always)]
    fn container(&mut self, dict: bool, open: usize) -> Result<Option<&'a [u8]>, Fault> {
        let next = self.peek_token()?;
        let start = self.at;
        if next == if dict { b'{' } else { b'[' } {
            self.walk(&mut Nothing, open)?;
            return Ok(Some(&self.text.as_bytes()[start..self.at]));
        }
        if next == b'n' {
            return self.literal("null").map(|()| None);
        }
        Err(self.unwanted())
    }

    #[inline(always)]
    fn options(&mut self, open: usize) -> Result<&'a [u8], Fault> {
        self.peek_token()?;
        if self.text.as_bytes()[self.at..].starts_with(b"{}") {
            self.at += 2;
            return Ok(&[]);
        }
        let bytes = self.container(true, open)?.unwrap_or_default();
        Ok(if is_empty_container(bytes) { &[] } else { bytes })
    }

    fn opaque(&mut self) -> Result<&'a [u8], Fault> {
        if self.peek_token()? != b'"' {
            return Err(Fault::Kind);
        }
        let start = self.at;
        self.string()?;
        Ok(&self.text.as_bytes()[start..self.at])
    }

    #[inline(always)]
    fn over(&self, bytes: &'a [u8]) -> Result<Self, Fault> {
        Ok(Self { text: super::utf8::text(bytes).ok_or(Fault::Utf8)?, at: 0, ..*self })
    }

    #[inline(always)]
    fn seek(&mut self, position: usize) {
        self.at = position;
    }

    fn key(&mut self) -> Result<Text<'a>, Fault> {
        let key = self.string()?.text();
        self.expect(b':')?;
        Ok(key)
    }

    fn value(&mut self) -> Result<Value<'a>, Fault> {
        let next = self.peek_token()?;
        let start = self.at;
        Ok(match next {
            b'"' => self.string()?.value(),
            b'[' | b'{' => {
                self.walk(&mut Nothing, OPEN_IN_MESSAGE)?;
                let bytes = &self.text.as_bytes()[start..self.at];
                let bytes = if is_empty_container(bytes) { &[] } else { bytes };
                Value::container(Serializer::Json, next == b'{', bytes)
            }
            b't' => self.literal("true").map(|()| Value::Bool(true))?,
            b'f' => self.literal("false").map(|()| Value::Bool(false))?,
            b'n' => self.literal("null").map(|()| Value::Null)?,
            b'-' | b'0'..=b'9' => {
                let (text, integer) = self.number()?;
                number_value(text, integer).into()
            }
            _ => return Err(Fault::Syntax),
        })
    }

    #[inline]
    fn walk<S: Sink>(&mut self, sink: &mut S, open: usize) -> Result<(), Fault> {
        // One bit a level, the innermost lowest: whether it is a dictionary.
        let mut dicts = 0u128;
        let mut depth = 0;
        loop {
            match self.peek_token()? {
                b'"' => {
                    let scanned = self.string()?;
                    if S::READS {
                        match scanned.value() {
                            Value::Bin(bytes) => sink.scalar(Scalar::Bin(&bytes))?,
                            text => sink.scalar(Scalar::Str(text.as_str().unwrap_or_default()))?,
                        }
                    }
                }
                bracket @ (b'{' | b'[') => {
                    self.at += 1;
                    if open + depth >= DEPTH_MAX {
                        return Err(Fault::Depth);
                    }
                    depth += 1;
                    let dict = bracket == b'{';
                    dicts = dicts << 1 | u128::from(dict);
                    sink.begin(dict, None)?;
                    let next = self.peek_token()?;
                    // Brackets of a kind are two apart in ASCII.
                    if next != bracket + 2 {
                        if dict {
                            self.entry(sink)?;
                        }
                        continue;
                    }
                }
                b't' => {
                    self.literal("true")?;
                    sink.scalar(Scalar::Bool(true))?;
                }
                b'f' => {
                    self.literal("false")?;
                    sink.scalar(Scalar::Bool(false))?;
                }
                b'n' => {
                    self.literal("null")?;
                    sink.scalar(Scalar::Null)?;
                }
                b'-' | b'0'..=b'9' => {
                    let (text, integer) = self.number()?;
                    if S::READS {
                        sink.scalar(number_value(text, integer))?;
                    }
                }
                _ => return Err(self.no_value(Fault::Syntax)),
            }
            // After a value: the ends of the containers that it completes, then perhaps a comma.
            loop {
                if depth == 0 {
                    return Ok(());
                }
                let dict = dicts & 1 == 1;
                let next = self.peek_token()?;
                self.at += 1;
                if next == b',' {
                    if dict {
                        self.entry(sink)?;
                    }
                    break;
                }
                if next != if dict { b'}' } else { b']' } {
                    return Err(Fault::Syntax);
                }
                sink.end()?;
                depth -= 1;
                dicts >>= 1;
            }
        }
    }
}

impl JsonReader<'_> {
    /// Reads the key of an entry and its colon.
    #[inline(always)]
    fn entry<S: Sink>(&mut self, sink: &mut S) -> Result<(), Fault> {
        let key = self.string()?;
        if S::READS {
            sink.scalar(Scalar::Str(&key.text()))?;
        }
        self.expect(b':')
    }
}

/// Writes JSON. Byte strings become U+0000 and base64, and floats that are not finite become null.
pub(super) struct Json;

impl Format for Json {
    const SMALL_COUNT_MAX: Option<usize> = None;

    #[inline(always)]
    fn scalar(out: &mut Vec<u8>, value: Scalar<'_>) {
        match value {
            Scalar::Null => out.extend_from_slice(b"null"),
            Scalar::Bool(value) => out.extend_from_slice(if value { b"true" } else { b"false" }),
            Scalar::UInt(value) => Self::uint(out, value),
            Scalar::Int(value) => out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes()),
            Scalar::F32(value) => Self::scalar(out, Scalar::F64(value.into())),
            // The shortest text that reads back as the same float, with a fraction or an exponent so that it
            // stays one.
            Scalar::F64(value) if value.is_finite() => {
                out.extend_from_slice(ryu::Buffer::new().format_finite(value).as_bytes());
            }
            Scalar::F64(_) => out.extend_from_slice(b"null"),
            Scalar::Str(value) => Self::str(out, value),
            Scalar::Bin(value) => json_text::put_bin(out, value),
        }
    }

    #[inline]
    fn uint(out: &mut Vec<u8>, value: u64) {
        out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
    }

    #[inline]
    fn str(out: &mut Vec<u8>, value: &str) {
        json_text::put_str(out, value);
    }

    #[inline]
    fn begin(out: &mut Vec<u8>, dict: bool, _: usize) {
        out.push(if dict { b'{' } else { b'[' });
    }

    #[inline(always)]
    fn separate(out: &mut Vec<u8>, dict: bool, items: usize) {
        if dict && items % 2 == 1 {
            out.push(b':');
        } else if items > 0 {
            out.push(b',');
        }
    }

    #[inline(always)]
    fn end(out: &mut Vec<u8>, dict: bool) {
        out.push(if dict { b'}' } else { b']' });
    }
}

/// Feeds a key that is no string to `sink`.
#[cold]
pub(super) fn odd_key<S: Sink>(key: Scalar<'_>, sink: &mut S) -> Result<(), Fault> {
    if matches!(key, Scalar::Bin(_)) {
        return Err(Fault::Key);
    }
    let mut text = Vec::new();
    Json::scalar(&mut text, key);
    sink.scalar(Scalar::Str(&String::from_utf8_lossy(&text)))
}
