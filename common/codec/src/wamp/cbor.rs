//! CBOR (RFC 8949), definite and indefinite lengths.
//!
//! Tags are accepted where they suit their value ([`cbor_tags`]) and ignored, except on bignums (tags 2 and
//! 3), which are numbers. Simple values without a meaning count as null, as does `undefined`.

use super::cbor_item::{Item, MAJOR_BYTES, MAJOR_LIST, MAJOR_TAG, MAJOR_TEXT, TAG_NONE, below_zero};
use super::json::odd_key;
use super::msgpack::put;
use super::reader::{Cursor, Fault, Nothing, OPEN_IN_MESSAGE, Reader, Sink, put_text};
use super::serializer::Serializer;
use super::value::{Scalar, Text, Value};
use super::writer::Format;
use super::{cbor_tags, utf8};
use arrayvec::ArrayVec;
use base::limits::DEPTH_MAX;
use std::borrow::Cow;

#[derive(Clone)]
pub(super) struct CborReader<'a> {
    cursor: Cursor<'a>,
    /// Elements or entries of the open container still to come; [`UNTIL_BREAK`] when its length is
    /// indefinite.
    left: usize,
    /// Tags are ignored whether they suit their value or not.
    is_lenient: bool,
}

const BREAK: u8 = 0xff;
const EMPTY_DICT: u8 = 0xa0;
/// Most tags of one value.
const TAGS_MAX: usize = 4;

/// Stand-in for the number of items left where a break ends them. No claim is as large, because a claim is at
/// most the length of the input.
const UNTIL_BREAK: usize = usize::MAX;
/// The same in [`Reader::walk`], which doubles numbers, of a list and of a dictionary.
const ENDLESS_LIST: usize = usize::MAX - 1;
const ENDLESS_DICT: usize = usize::MAX;

impl<'a> CborReader<'a> {
    #[inline(always)]
    fn item(&mut self) -> Result<Item<'a>, Fault> {
        let mut head = self.cursor.byte()?;
        let mut tag = TAG_NONE;
        if head >> 5 == MAJOR_TAG {
            (tag, head) = self.tags(head)?;
        }
        self.cursor.item(tag, head)
    }

    /// Reads past tags: the innermost one and the head that follows it. A tag costs us nothing, but a
    /// receiver that gets these bytes as they are may nest with each, so they are bounded.
    #[cold]
    fn tags(&mut self, mut head: u8) -> Result<(u64, u8), Fault> {
        let mut tag = TAG_NONE;
        let mut tags = 0;
        while head >> 5 == MAJOR_TAG {
            tags += 1;
            if tags > TAGS_MAX {
                return Err(Fault::Depth);
            }
            tag = self.cursor.argument(head & 0x1f)?;
            head = self.cursor.byte()?;
            if !self.is_lenient && !cbor_tags::suits(tag, &self.cursor.bytes[self.cursor.at - 1..]) {
                return Err(Fault::Tag);
            }
        }
        Ok((tag, head))
    }

    /// Reports the tags of the next value that do not suit it.
    #[cold]
    fn senseless_tags<S: Sink>(&mut self, sink: &mut S) -> Result<(), Fault> {
        let start = self.cursor.at;
        while self.cursor.peek()? >> 5 == MAJOR_TAG {
            let tag_at = self.cursor.at;
            let head = self.cursor.byte()?;
            let tag = self.cursor.argument(head & 0x1f)?;
            if !cbor_tags::suits(tag, &self.cursor.bytes[self.cursor.at..]) {
                if cbor_tags::refers(tag) {
                    return Err(Fault::Reference);
                }
                sink.senseless(tag_at..self.cursor.at);
            }
        }
        self.cursor.at = start;
        Ok(())
    }

    /// Moves to the head of the next value, past its tags.
    #[inline(always)]
    fn skip_tags(&mut self) -> Result<(), Fault> {
        let head = self.cursor.peek()?;
        if head >> 5 == MAJOR_TAG {
            self.cursor.at += 1;
            self.tags(head)?;
            self.cursor.at -= 1;
        }
        Ok(())
    }

    /// Reads the chunks of a string of `major` type up to their break (RFC 8949, 3.2.3), each with `take`.
    fn chunks(&mut self, major: u8, mut take: impl FnMut(&'a [u8])) -> Result<(), Fault> {
        loop {
            let head = self.cursor.byte()?;
            if head == BREAK {
                return Ok(());
            }
            if head >> 5 != major || head & 0x1f == 31 {
                return Err(Fault::Chunk);
            }
            let chunk = self.cursor.string(head & 0x1f)?;
            if major == MAJOR_TEXT && utf8::text(chunk).is_none() {
                return Err(Fault::Utf8);
            }
            take(chunk);
        }
    }

    #[cold]
    fn long_text(&mut self) -> Result<String, Fault> {
        let mut whole = Vec::new();
        self.chunks(MAJOR_TEXT, |chunk| whole.extend_from_slice(chunk))?;
        String::from_utf8(whole).map_err(|_| Fault::Utf8)
    }

    #[cold]
    fn long_bin(&mut self) -> Result<Vec<u8>, Fault> {
        let mut whole = Vec::new();
        self.chunks(MAJOR_BYTES, |chunk| whole.extend_from_slice(chunk))?;
        Ok(whole)
    }

    /// Checks the entries of a dictionary whose head was read.
    fn entries(&mut self, count: Option<usize>, open: usize) -> Result<(), Fault> {
        self.left = count.unwrap_or(UNTIL_BREAK);
        while self.more()? {
            self.walk_key(&mut Nothing)?;
            self.walk(&mut Nothing, open + 1)?;
        }
        Ok(())
    }

    /// Feeds the key of an entry to `sink`.
    #[inline(always)]
    fn walk_key<S: Sink>(&mut self, sink: &mut S) -> Result<(), Fault> {
        if S::MENDS {
            self.senseless_tags(sink)?;
        }
        let start = self.cursor.at;
        match self.item()? {
            Item::Str(key) => sink.scalar(Scalar::Str(utf8::text(key).ok_or(Fault::Utf8)?)),
            other => self.other_key(other, start, sink),
        }
    }

    #[cold]
    fn other_key<S: Sink>(&mut self, key: Item<'a>, start: usize, sink: &mut S) -> Result<(), Fault> {
        match key {
            Item::StrChunks if !S::READS => self.chunks(MAJOR_TEXT, |_| {}),
            Item::StrChunks => sink.scalar(Scalar::Str(&self.long_text()?)),
            Item::Scalar(key) if S::READS => {
                sink.odd(start..self.cursor.at);
                odd_key(key, sink)
            }
            Item::Big { bytes, negative } if S::READS => {
                sink.odd(start..self.cursor.at);
                odd_key(number(bytes, negative), sink)
            }
            _ => Err(Fault::Key),
        }
    }
}

/// True for an encoded, checked dictionary without entries.
fn is_empty_dict(bytes: &[u8]) -> bool {
    let mut reader = CborReader { cursor: Cursor { bytes, at: 0 }, left: 0, is_lenient: false };
    reader.open(true).and_then(|()| reader.more()) == Ok(false)
}

/// The number of a bignum (RFC 8949, 3.4.3): exact in 64 bits, else the nearest float.
fn number(bytes: &[u8], negative: bool) -> Scalar<'static> {
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    let digits = &bytes[zeros..];
    let (head, tail) = digits.split_at(digits.len().min(8));
    let head = head.iter().fold(0, |value: u64, byte| value << 8 | u64::from(*byte));
    if tail.is_empty() {
        return if negative { below_zero(head) } else { Scalar::UInt(head) };
    }
    // The 64 leading bits decide the float, with the lowest of them set when anything but zeros follows,
    // which is what rounding to the 53 bits of a float needs to know.
    let shift = head.leading_zeros();
    let below = u8::MAX >> shift;
    let leading = (u128::from(head) << 8 | u128::from(tail[0])) >> (8 - shift);
    let follows = |byte: u8| tail[0] & below == byte & below && tail[1..].iter().all(|tail| *tail == byte);
    let leading = match negative {
        // One more than n carries through a tail of ones, and leaves some bit set in any other.
        true if follows(u8::MAX) => leading + 1,
        true => leading | 1,
        false => leading | u128::from(!follows(0)),
    };
    let exponent = i32::try_from(8 * tail.len()).map_or(i32::MAX, |bits| bits - shift as i32);
    let magnitude = if exponent > 1_023 { f64::INFINITY } else { leading as f64 * 2f64.powi(exponent) };
    Scalar::F64(if negative { -magnitude } else { magnitude })
}

impl<'a> Reader<'a> for CborReader<'a> {
    const SERIALIZER: Serializer = Serializer::Cbor;

    #[inline]
    fn new(bytes: &'a [u8]) -> Result<Self, Fault> {
        Ok(Self { cursor: Cursor { bytes, at: 0 }, left: 0, is_lenient: false })
    }

    #[inline]
    fn position(&self) -> usize {
        self.cursor.at
    }

    #[inline]
    fn open(&mut self, dict: bool) -> Result<(), Fault> {
        let count = match (self.item()?, dict) {
            (Item::List(count), false) | (Item::Dict(count), true) => count,
            _ => return Err(Fault::Kind),
        };
        self.left = count.unwrap_or(UNTIL_BREAK);
        Ok(())
    }

    #[inline(always)]
    fn more(&mut self) -> Result<bool, Fault> {
        if self.left == UNTIL_BREAK {
            let more = self.cursor.peek()? != BREAK;
            if !more {
                self.cursor.at += 1;
                self.left = 0;
            }
            return Ok(more);
        }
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
        match self.item()? {
            Item::Scalar(Scalar::UInt(value)) => Ok(value),
            _ => Err(Fault::Kind),
        }
    }

    #[inline(always)]
    fn text(&mut self) -> Result<Text<'a>, Fault> {
        match self.item()? {
            Item::Str(bytes) => utf8::text(bytes).map(Cow::Borrowed).ok_or(Fault::Utf8),
            Item::StrChunks => Ok(Cow::Owned(self.long_text()?)),
            _ => Err(Fault::Kind),
        }
    }

    #[inline(always)]
    fn container(&mut self, dict: bool, open: usize) -> Result<Option<&'a [u8]>, Fault> {
        self.skip_tags()?;
        let start = self.cursor.at;
        // `entries` counts in `left`, which belongs to the message here.
        let left = self.left;
        match (self.item()?, dict) {
            (Item::Scalar(Scalar::Null), _) => return Ok(None),
            (Item::List(_), false) => {
                self.cursor.at = start;
                self.walk(&mut Nothing, open)?;
            }
            (Item::Dict(count), true) => self.entries(count, open)?,
            _ => return Err(Fault::Kind),
        }
        self.left = left;
        Ok(Some(&self.cursor.bytes[start..self.cursor.at]))
    }

    #[inline(always)]
    fn options(&mut self, open: usize) -> Result<&'a [u8], Fault> {
        if self.cursor.peek()? == EMPTY_DICT {
            self.cursor.at += 1;
            return Ok(&[]);
        }
        let bytes = self.container(true, open)?.unwrap_or_default();
        Ok(if is_empty_dict(bytes) { &[] } else { bytes })
    }

    fn opaque(&mut self) -> Result<&'a [u8], Fault> {
        self.skip_tags()?;
        let start = self.cursor.at;
        match self.item()? {
            Item::Str(text) if utf8::text(text).is_none() => return Err(Fault::Utf8),
            Item::Str(_) | Item::Scalar(Scalar::Bin(_)) => {}
            Item::StrChunks => self.chunks(MAJOR_TEXT, |_| {})?,
            Item::BinChunks => self.chunks(MAJOR_BYTES, |_| {})?,
            _ => return Err(Fault::Kind),
        }
        Ok(&self.cursor.bytes[start..self.cursor.at])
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
        Ok(match self.item()? {
            Item::Scalar(value) => value.into(),
            Item::Str(bytes) => Value::Str(utf8::text(bytes).ok_or(Fault::Utf8)?.into()),
            Item::Big { bytes, negative } => number(bytes, negative).into(),
            Item::StrChunks => Value::Str(self.long_text()?.into()),
            Item::BinChunks => Value::Bin(self.long_bin()?.into()),
            item @ (Item::List(_) | Item::Dict(_)) => {
                self.cursor.at = start;
                self.walk(&mut Nothing, OPEN_IN_MESSAGE)?;
                let is_dict = matches!(item, Item::Dict(_));
                let bytes = &self.cursor.bytes[start..self.cursor.at];
                let bytes = if is_dict && is_empty_dict(bytes) { &[] } else { bytes };
                Value::container(Serializer::Cbor, is_dict, bytes)
            }
        })
    }

    #[inline]
    fn walk<S: Sink>(&mut self, sink: &mut S, open: usize) -> Result<(), Fault> {
        self.is_lenient = S::READS;
        let mut parents = ArrayVec::<usize, DEPTH_MAX>::new();
        // Twice the items or entries to come at this level, and one more in a dictionary; or a stand-in.
        // Those of the levels above wait in `parents`.
        let mut left = 2;
        loop {
            let mut ended = false;
            if left < ENDLESS_LIST {
                left -= 2;
            } else if self.cursor.peek()? == BREAK {
                self.cursor.at += 1;
                ended = true;
            }
            if !ended {
                if left & 1 == 1 {
                    self.walk_key(sink)?;
                }
                if let Some(children) = self.step(sink)? {
                    if open + parents.len() >= DEPTH_MAX {
                        return Err(Fault::Depth);
                    }
                    parents.push(left);
                    left = children;
                }
            }
            while ended || left < 2 {
                let Some(parent) = parents.pop() else { return Ok(()) };
                sink.end()?;
                left = parent;
                ended = false;
            }
        }
    }
}

impl<'a> CborReader<'a> {
    /// Feeds one item to `sink`; of a container only its beginning, with how many items it holds.
    #[inline(always)]
    fn step<S: Sink>(&mut self, sink: &mut S) -> Result<Option<usize>, Fault> {
        if S::MENDS {
            self.senseless_tags(sink)?;
        }
        let start = self.cursor.at;
        match self.item()? {
            Item::Scalar(value) => sink.scalar(value)?,
            Item::Str(bytes) => put_text(bytes, start..self.cursor.at, sink)?,
            Item::StrChunks if !S::READS => self.chunks(MAJOR_TEXT, |_| {})?,
            Item::BinChunks if !S::READS => self.chunks(MAJOR_BYTES, |_| {})?,
            Item::Big { .. } if !S::READS => {}
            Item::Big { bytes, negative } => sink.scalar(number(bytes, negative))?,
            Item::StrChunks => sink.scalar(Scalar::Str(&self.long_text()?))?,
            Item::BinChunks => sink.scalar(Scalar::Bin(&self.long_bin()?))?,
            Item::List(count) => {
                sink.begin(false, count)?;
                return Ok(Some(count.map_or(ENDLESS_LIST, |items| 2 * items)));
            }
            Item::Dict(count) => {
                sink.begin(true, count)?;
                return Ok(Some(count.map_or(ENDLESS_DICT, |entries| 2 * entries + 1)));
            }
        }
        Ok(None)
    }
}

/// Writes CBOR, every integer in its shortest form, every length definite.
pub(super) struct Cbor;

impl Format for Cbor {
    const SMALL_COUNT_MAX: Option<usize> = Some(23);

    #[inline(always)]
    fn scalar(out: &mut Vec<u8>, value: Scalar<'_>) {
        match value {
            Scalar::Null => out.push(0xf6),
            Scalar::Bool(value) => out.push(0xf4 + u8::from(value)),
            Scalar::UInt(value) => head(out, 0, value),
            Scalar::Int(value @ 0..) => head(out, 0, value as u64),
            Scalar::Int(value) => head(out, 1, !value as u64),
            Scalar::F32(value) => put(out, 0xfa, value.to_be_bytes()),
            Scalar::F64(value) => put(out, 0xfb, value.to_be_bytes()),
            Scalar::Str(value) => Self::str(out, value),
            Scalar::Bin(value) => {
                head(out, MAJOR_BYTES, value.len() as u64);
                out.extend_from_slice(value);
            }
        }
    }

    #[inline]
    fn uint(out: &mut Vec<u8>, value: u64) {
        head(out, 0, value);
    }

    #[inline]
    fn str(out: &mut Vec<u8>, value: &str) {
        head(out, MAJOR_TEXT, value.len() as u64);
        out.extend_from_slice(value.as_bytes());
    }

    #[inline]
    fn begin(out: &mut Vec<u8>, dict: bool, count: usize) {
        head(out, MAJOR_LIST + u8::from(dict), count as u64);
    }
}

#[inline]
fn head(out: &mut Vec<u8>, major: u8, argument: u64) {
    let major = major << 5;
    match argument {
        0..=23 => out.push(major | argument as u8),
        24..=0xff => out.extend_from_slice(&[major | 24, argument as u8]),
        0x100..=0xffff => put(out, major | 25, (argument as u16).to_be_bytes()),
        0x1_0000..=0xffff_ffff => put(out, major | 26, (argument as u32).to_be_bytes()),
        _ => put(out, major | 27, argument.to_be_bytes()),
    }
}
