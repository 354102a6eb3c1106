//! MessagePack (https://github.com/msgpack/msgpack/blob/master/spec.md).
//!
//! Extension type 0 counts as null: that is how JavaScript clients write `undefined`. Other extensions are
//! accepted in payloads, and become byte strings where they are read. Timestamps must be valid.

use super::json::odd_key;
use super::reader::{Cursor, Fault, Nothing, OPEN_IN_MESSAGE, Reader, Sink, put_text};
use super::serializer::Serializer;
use super::utf8;
use super::value::{Scalar, Text, Value};
use super::writer::Format;
use arrayvec::ArrayVec;
use base::limits::DEPTH_MAX;
use std::borrow::Cow;

#[derive(Clone)]
pub(super) struct MsgPackReader<'a> {
    cursor: Cursor<'a>,
    /// Elements or entries of the open container still to come.
    left: usize,
}

const EMPTY_DICT: u8 = 0x80;
/// Extension type -1.
const TIMESTAMP: u8 = 0xff;

/// One value without its children.
enum Item<'a> {
    Scalar(Scalar<'a>),
    Str(&'a [u8]),
    /// An extension that claims to be a timestamp.
    NoTime(&'a [u8]),
    /// Elements.
    List(usize),
    /// Entries.
    Dict(usize),
}

impl<'a> MsgPackReader<'a> {
    #[inline(always)]
    fn len8(&mut self) -> Result<usize, Fault> {
        self.cursor.byte().map(usize::from)
    }

    #[inline(always)]
    fn len16(&mut self) -> Result<usize, Fault> {
        self.cursor.array().map(|bytes| usize::from(u16::from_be_bytes(bytes)))
    }

    #[inline(always)]
    fn len32(&mut self) -> Result<usize, Fault> {
        self.cursor.array().map(|bytes| u32::from_be_bytes(bytes) as usize)
    }

    /// The bytes after their length.
    #[inline(always)]
    fn take(&mut self, len: impl Fn(&mut Self) -> Result<usize, Fault>) -> Result<&'a [u8], Fault> {
        let len = len(self)?;
        self.cursor.take(len)
    }

    /// Takes the header of a list if it has one byte, and returns the number of elements.
    #[inline(always)]
    fn short_list(&mut self) -> Option<usize> {
        let count = usize::from(self.cursor.bytes.get(self.cursor.at)?.wrapping_sub(0x90));
        let is_short = count < 16 && count < self.cursor.bytes.len() - self.cursor.at;
        self.cursor.at += usize::from(is_short);
        is_short.then_some(count)
    }

    fn ext(&mut self, len: usize) -> Result<Item<'a>, Fault> {
        let kind = self.cursor.byte()?;
        let data = self.cursor.take(len)?;
        Ok(match kind {
            0 => Item::Scalar(Scalar::Null),
            TIMESTAMP if !is_time(data) => Item::NoTime(data),
            _ => Item::Scalar(Scalar::Bin(data)),
        })
    }

    #[inline(always)]
    fn list_of(&self, count: usize) -> Result<Item<'a>, Fault> {
        self.cursor.claim(count, 1).map(Item::List)
    }

    #[inline(always)]
    fn dict_of(&self, count: usize) -> Result<Item<'a>, Fault> {
        self.cursor.claim(count, 2).map(Item::Dict)
    }

    #[inline(always)]
    fn item(&mut self) -> Result<Item<'a>, Fault> {
        let marker = self.cursor.byte()?;
        Ok(match marker {
            0x00..=0x7f => Item::Scalar(Scalar::UInt(u64::from(marker))),
            0x80..=0x8f => self.dict_of(usize::from(marker & 0x0f))?,
            0x90..=0x9f => self.list_of(usize::from(marker & 0x0f))?,
            0xa0..=0xbf => self.cursor.take(usize::from(marker & 0x1f)).map(Item::Str)?,
            0xc0 => Item::Scalar(Scalar::Null),
            0xc1 => return Err(Fault::Reserved),
            0xc2 => Item::Scalar(Scalar::Bool(false)),
            0xc3 => Item::Scalar(Scalar::Bool(true)),
            0xc4 => Item::Scalar(Scalar::Bin(self.take(Self::len8)?)),
            0xc5 => Item::Scalar(Scalar::Bin(self.take(Self::len16)?)),
            0xc6 => Item::Scalar(Scalar::Bin(self.take(Self::len32)?)),
            0xc7 => self.len8().and_then(|len| self.ext(len))?,
            0xc8 => self.len16().and_then(|len| self.ext(len))?,
            0xc9 => self.len32().and_then(|len| self.ext(len))?,
            0xca => Item::Scalar(Scalar::F32(f32::from_be_bytes(self.cursor.array()?))),
            0xcb => Item::Scalar(Scalar::F64(f64::from_be_bytes(self.cursor.array()?))),
            0xcc => Item::Scalar(Scalar::UInt(u64::from(self.cursor.byte()?))),
            0xcd => Item::Scalar(Scalar::UInt(u64::from(u16::from_be_bytes(self.cursor.array()?)))),
            0xce => Item::Scalar(Scalar::UInt(u64::from(u32::from_be_bytes(self.cursor.array()?)))),
            0xcf => Item::Scalar(Scalar::UInt(u64::from_be_bytes(self.cursor.array()?))),
            0xd0 => Item::Scalar(signed(i64::from(i8::from_be_bytes(self.cursor.array()?)))),
            0xd1 => Item::Scalar(signed(i64::from(i16::from_be_bytes(self.cursor.array()?)))),
            0xd2 => Item::Scalar(signed(i64::from(i32::from_be_bytes(self.cursor.array()?)))),
            0xd3 => Item::Scalar(signed(i64::from_be_bytes(self.cursor.array()?))),
            // One byte, two, four, eight or sixteen.
            0xd4..=0xd8 => self.ext(1 << (marker - 0xd4))?,
            0xd9 => self.take(Self::len8).map(Item::Str)?,
            0xda => self.take(Self::len16).map(Item::Str)?,
            0xdb => self.take(Self::len32).map(Item::Str)?,
            0xdc => self.len16().and_then(|count| self.list_of(count))?,
            0xdd => self.len32().and_then(|count| self.list_of(count))?,
            0xde => self.len16().and_then(|count| self.dict_of(count))?,
            0xdf => self.len32().and_then(|count| self.dict_of(count))?,
            0xe0..=0xff => Item::Scalar(Scalar::Int(i64::from(marker as i8))),
        })
    }

    /// Takes a rare step with a copy of the reader, so that the reader itself can stay in registers.
    #[inline(always)]
    fn aside<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let mut copy = self.clone();
        let result = step(&mut copy);
        self.cursor.at = copy.cursor.at;
        result
    }

    /// As [`Reader::container`], whatever its header is.
    #[inline(never)]
    fn any_container(&mut self, dict: bool, open: usize) -> Result<Option<&'a [u8]>, Fault> {
        let start = self.cursor.at;
        match (self.item()?, dict) {
            (Item::Scalar(Scalar::Null), _) => return Ok(None),
            (Item::List(count), false) => {
                for _ in 0..count {
                    self.skip(open)?;
                }
            }
            (Item::Dict(count), true) => self.entries(count, open)?,
            _ => return Err(Fault::Kind),
        }
        Ok(Some(&self.cursor.bytes[start..self.cursor.at]))
    }

    /// Checks the entries of a dictionary whose header was read.
    #[inline]
    fn entries(&mut self, count: usize, open: usize) -> Result<(), Fault> {
        for _ in 0..count {
            self.walk_key(&mut Nothing)?;
            self.skip(open)?;
        }
        Ok(())
    }

    /// Feeds the key of an entry to `sink`.
    #[inline(always)]
    fn walk_key<S: Sink>(&mut self, sink: &mut S) -> Result<(), Fault> {
        let Some(marker @ 0xa0..=0xbf) = self.cursor.bytes.get(self.cursor.at) else {
            return self.other_key(sink);
        };
        self.cursor.at += 1;
        let key = self.cursor.take(usize::from(marker & 0x1f))?;
        sink.scalar(Scalar::Str(utf8::text(key).ok_or(Fault::Utf8)?))
    }

    #[cold]
    fn other_key<S: Sink>(&mut self, sink: &mut S) -> Result<(), Fault> {
        let start = self.cursor.at;
        match self.item()? {
            Item::Str(key) => sink.scalar(Scalar::Str(utf8::text(key).ok_or(Fault::Utf8)?)),
            Item::Scalar(key) if S::READS => {
                sink.odd(start..self.cursor.at);
                odd_key(key, sink)
            }
            _ => Err(Fault::Key),
        }
    }

    /// Checks one value inside the arguments, options or details of a message.
    #[inline(always)]
    fn skip(&mut self, open: usize) -> Result<(), Fault> {
        // The walk has a stack to set up, which the scalars that most arguments are do not need.
        let len = match self.cursor.bytes.get(self.cursor.at) {
            Some(0x00..=0x7f | 0xe0..=0xff | 0xc0 | 0xc2 | 0xc3) => {
                self.cursor.at += 1;
                return Ok(());
            }
            Some(marker @ 0xa0..=0xbf) => {
                self.cursor.at += 1;
                usize::from(marker & 0x1f)
            }
            Some(0xd9) => {
                self.cursor.at += 1;
                self.len8()?
            }
            Some(marker @ (0xc4 | 0xc5)) => {
                self.cursor.at += 1;
                let len = if *marker == 0xc4 { self.len8()? } else { self.len16()? };
                return self.cursor.take(len).map(drop);
            }
            // Floats and integers; the last two bits tell their length.
            Some(marker @ 0xca..=0xd3) => return self.cursor.take(1 + (1 << (marker & 3))).map(drop),
            _ => return self.aside(|reader| reader.walk(&mut Nothing, open + 1)),
        };
        let bytes = self.cursor.take(len)?;
        if utf8::text(bytes).is_some() { Ok(()) } else { Err(Fault::Utf8) }
    }

    /// A dictionary with string keys, or null; no bytes when it has no entry.
    fn other_options(&mut self, open: usize) -> Result<&'a [u8], Fault> {
        let start = self.cursor.at;
        match self.item()? {
            Item::Scalar(Scalar::Null) | Item::Dict(0) => return Ok(&[]),
            Item::Dict(count) => self.entries(count, open)?,
            _ => return Err(Fault::Kind),
        }
        Ok(&self.cursor.bytes[start..self.cursor.at])
    }

    /// The rarer encodings of an unsigned integer, whose marker was just read.
    #[cold]
    fn other_uint(&mut self) -> Result<u64, Fault> {
        self.cursor.at -= 1;
        if let Item::Scalar(Scalar::UInt(value)) = self.item()? { Ok(value) } else { Err(Fault::Kind) }
    }

    /// The rarer encodings of a string, whose marker was just read.
    #[cold]
    fn other_text(&mut self) -> Result<&'a [u8], Fault> {
        self.cursor.at -= 1;
        if let Item::Str(bytes) = self.item()? { Ok(bytes) } else { Err(Fault::Kind) }
    }
}

/// Seconds in 32 bits; nanoseconds in 30 and seconds in 34; nanoseconds in 32 and seconds in 64.
fn is_time(data: &[u8]) -> bool {
    let nanoseconds = match (data.len(), data.first_chunk()) {
        (4, Some(_)) => 0,
        (8, Some(bytes)) => u32::from_be_bytes(*bytes) >> 2,
        (12, Some(bytes)) => u32::from_be_bytes(*bytes),
        _ => return false,
    };
    nanoseconds < 1_000_000_000
}

#[inline(always)]
fn signed(value: i64) -> Scalar<'static> {
    if value < 0 { Scalar::Int(value) } else { Scalar::UInt(value as u64) }
}

impl<'a> Reader<'a> for MsgPackReader<'a> {
    const SERIALIZER: Serializer = Serializer::MsgPack;

    #[inline]
    fn new(bytes: &'a [u8]) -> Result<Self, Fault> {
        Ok(Self { cursor: Cursor { bytes, at: 0 }, left: 0 })
    }

    #[inline]
    fn position(&self) -> usize {
        self.cursor.at
    }

    #[inline(always)]
    fn open(&mut self, dict: bool) -> Result<(), Fault> {
        if !dict && let Some(count) = self.short_list() {
            self.left = count;
            return Ok(());
        }
        self.left = match (self.aside(Self::item)?, dict) {
            (Item::List(count), false) | (Item::Dict(count), true) => count,
            _ => return Err(Fault::Kind),
        };
        Ok(())
    }

    #[inline(always)]
    fn more(&mut self) -> Result<bool, Fault> {
        if self.left == 0 {
            return Ok(false);
        }
        self.left -= 1;
        Ok(true)
    }

    #[inline]
    fn finish(&mut self) -> Result<(), Fault> {
        if self.cursor.at == self.cursor.bytes.len() { Ok(()) } else { Err(Fault::Trailing) }
    }

    #[inline(always)]
    fn uint(&mut self) -> Result<u64, Fault> {
        match self.cursor.byte()? {
            small @ 0x00..=0x7f => Ok(u64::from(small)),
            0xcd => Ok(u64::from(u16::from_be_bytes(self.cursor.array()?))),
            0xce => Ok(u64::from(u32::from_be_bytes(self.cursor.array()?))),
            0xcf => Ok(u64::from_be_bytes(self.cursor.array()?)),
            _ => self.aside(Self::other_uint),
        }
    }

    #[inline(always)]
    fn text(&mut self) -> Result<Text<'a>, Fault> {
        let bytes = match self.cursor.byte()? {
            marker @ 0xa0..=0xbf => self.cursor.take(usize::from(marker & 0x1f))?,
            0xd9 => self.take(Self::len8)?,
            _ => self.aside(Self::other_text)?,
        };
        utf8::text(bytes).map(Cow::Borrowed).ok_or(Fault::Utf8)
    }

    #[inline(always)]
    fn container(&mut self, dict: bool, open: usize) -> Result<Option<&'a [u8]>, Fault> {
        let start = self.cursor.at;
        if !dict && let Some(count) = self.short_list() {
            for _ in 0..count {
                self.skip(open)?;
            }
            return Ok(Some(&self.cursor.bytes[start..self.cursor.at]));
        }
        self.aside(|reader| reader.any_container(dict, open))
    }

    #[inline(always)]
    fn options(&mut self, open: usize) -> Result<&'a [u8], Fault> {
        let start = self.cursor.at;
        if self.cursor.bytes.get(start) == Some(&EMPTY_DICT) {
            self.cursor.at += 1;
            return Ok(&[]);
        }
        self.aside(|reader| reader.other_options(open))
    }

    fn opaque(&mut self) -> Result<&'a [u8], Fault> {
        let start = self.cursor.at;
        match self.item()? {
            Item::Str(text) if utf8::text(text).is_none() => Err(Fault::Utf8),
            Item::Str(_) | Item::Scalar(Scalar::Bin(_)) => Ok(&self.cursor.bytes[start..self.cursor.at]),
            _ => Err(Fault::Kind),
        }
    }

    #[inline(always)]
    fn over(&self, bytes: &'a [u8]) -> Result<Self, Fault> {
        Ok(Self { cursor: Cursor { bytes, at: 0 }, ..*self })
    }

    #[inline(always)]
    fn seek(&mut self, position: usize) {
        self.cursor.at = position;
    }

    fn value(&mut self) -> Result<Value<'a>, Fault> {
        let start = self.cursor.at;
        let (count, is_dict) = match self.item()? {
            Item::Scalar(value) => return Ok(value.into()),
            Item::Str(bytes) => {
                return utf8::text(bytes).map(|text| Value::Str(text.into())).ok_or(Fault::Utf8);
            }
            Item::NoTime(bytes) => return Ok(Value::Bin(bytes.into())),
            Item::List(count) => (count, false),
            Item::Dict(count) => (count, true),
        };
        self.cursor.at = start;
        self.walk(&mut Nothing, OPEN_IN_MESSAGE)?;
        let bytes = if count == 0 { &[] } else { &self.cursor.bytes[start..self.cursor.at] };
        Ok(Value::container(Serializer::MsgPack, is_dict, bytes))
    }

    #[inline]
    fn walk<S: Sink>(&mut self, sink: &mut S, open: usize) -> Result<(), Fault> {
        let mut parents = ArrayVec::<usize, DEPTH_MAX>::new();
        // Twice the items or entries to come at this level, and one more in a dictionary. Those of the levels
        // above wait in `parents`.
        let mut left = 2;
        loop {
            if left & 1 == 1 {
                self.walk_key(sink)?;
            }
            left -= 2;
            let start = self.cursor.at;
            let children = match self.item()? {
                Item::Scalar(value) => {
                    sink.scalar(value)?;
                    None
                }
                Item::Str(bytes) => {
                    put_text(bytes, start..self.cursor.at, sink)?;
                    None
                }
                Item::NoTime(_) if !S::READS => return Err(Fault::Timestamp),
                Item::NoTime(bytes) => {
                    sink.odd(start..self.cursor.at);
                    sink.scalar(Scalar::Bin(bytes))?;
                    None
                }
                Item::List(count) => Some((false, count)),
                Item::Dict(count) => Some((true, count)),
            };
            if let Some((dict, count)) = children {
                sink.begin(dict, Some(count))?;
                if open + parents.len() >= DEPTH_MAX {
                    return Err(Fault::Depth);
                }
                parents.push(left);
                left = 2 * count + usize::from(dict);
            }
            while left < 2 {
                let Some(parent) = parents.pop() else { return Ok(()) };
                sink.end()?;
                left = parent;
            }
        }
    }
}

/// Writes MessagePack, every number in its shortest form.
pub(super) struct MsgPack;

impl Format for MsgPack {
    const SMALL_COUNT_MAX: Option<usize> = Some(15);

    #[inline(always)]
    fn scalar(out: &mut Vec<u8>, value: Scalar<'_>) {
        match value {
            Scalar::Null => out.push(0xc0),
            Scalar::Bool(value) => out.push(0xc2 + u8::from(value)),
            Scalar::UInt(value) => Self::uint(out, value),
            Scalar::Int(value) => match value {
                0.. => Self::uint(out, value as u64),
                -0x20..=-1 => out.push(value as u8),
                -0x80..=-0x21 => out.extend_from_slice(&[0xd0, value as u8]),
                -0x8000..=-0x81 => put(out, 0xd1, (value as i16).to_be_bytes()),
                -0x8000_0000..=-0x8001 => put(out, 0xd2, (value as i32).to_be_bytes()),
                _ => put(out, 0xd3, value.to_be_bytes()),
            },
            Scalar::F32(value) => put(out, 0xca, value.to_be_bytes()),
            Scalar::F64(value) => put(out, 0xcb, value.to_be_bytes()),
            Scalar::Str(value) => Self::str(out, value),
            Scalar::Bin(value) => {
                put_len(out, 0xc4, value.len());
                out.extend_from_slice(value);
            }
        }
    }

    #[inline(always)]
    fn uint(out: &mut Vec<u8>, value: u64) {
        match value {
            0..=0x7f => out.push(value as u8),
            0x80..=0xff => out.extend_from_slice(&[0xcc, value as u8]),
            0x100..=0xffff => put(out, 0xcd, (value as u16).to_be_bytes()),
            0x1_0000..=0xffff_ffff => put(out, 0xce, (value as u32).to_be_bytes()),
            _ => put(out, 0xcf, value.to_be_bytes()),
        }
    }

    #[inline]
    fn str(out: &mut Vec<u8>, value: &str) {
        match value.len() {
            len @ 0..=0x1f => out.push(0xa0 | len as u8),
            len => put_len(out, 0xd9, len),
        }
        out.extend_from_slice(value.as_bytes());
    }

    #[inline(always)]
    fn begin(out: &mut Vec<u8>, dict: bool, count: usize) {
        match count {
            0..=0x0f => out.push((0x90 - 0x10 * u8::from(dict)) | count as u8),
            0x10..=0xffff => put(out, 0xdc + 2 * u8::from(dict), (count as u16).to_be_bytes()),
            _ => put(out, 0xdd + 2 * u8::from(dict), len32(count).to_be_bytes()),
        }
    }
}

/// The header of a string or byte string; `marker` is the one before a length of one byte.
#[inline]
fn put_len(out: &mut Vec<u8>, marker: u8, len: usize) {
    match len {
        0..=0xff => out.extend_from_slice(&[marker, len as u8]),
        0x100..=0xffff => put(out, marker + 1, (len as u16).to_be_bytes()),
        _ => put(out, marker + 2, len32(len).to_be_bytes()),
    }
}

/// A marker and what follows it. They are written one after the other: put together first, they would be read
/// back in wider pieces than they were written in, which makes the processor wait.
#[inline(always)]
pub(super) fn put<const N: usize>(out: &mut Vec<u8>, marker: u8, bytes: [u8; N]) {
    out.push(marker);
    out.extend_from_slice(&bytes);
}

fn len32(len: usize) -> u32 {
    u32::try_from(len).expect("messages are far smaller than 4 GiB")
}
