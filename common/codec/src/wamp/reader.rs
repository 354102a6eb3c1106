//! The interface shared by the three formats: a cursor over a message's head, and a walk over one whole
//! value.
//!
//! ```text
//! decode ─▶ Reader (head: ids, text, slices) ─▶ walk ─▶ Sink: Nothing (check), a writer (transcode), a tree
//! ```
//! A walk is a loop with a stack of at most [`DEPTH_MAX`](base::limits::DEPTH_MAX) levels. Length fields are
//! not trusted: one that claims more elements than the input has bytes is refused where it is read.

use super::error::WireError;
use super::serializer::Serializer;
use super::utf8;
use super::value::{Scalar, Text, Value};
use base::limits::{DEPTH_MAX, REQUEST_DEPTH_MAX};
use std::ops::Range;

/// Why reading stopped. One byte, so that results fit in a register; [`Fault::error`] adds the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(super) enum Fault {
    /// The input ends inside a value.
    End,
    /// A value of another kind than wanted; it may or may not be well formed.
    Kind,
    Depth,
    /// A dictionary key that is no string.
    Key,
    /// JSON: NaN or an infinity.
    NotFinite,
    Utf8,
    /// A length field claims more than the input holds.
    Claim,
    /// A type byte the format reserves.
    Reserved,
    /// CBOR: a break outside of an indefinite-length item, or after half an entry.
    Break,
    /// CBOR: a chunk of an indefinite-length string that is not a definite string of the same kind.
    Chunk,
    /// MessagePack: an extension that claims to be a timestamp.
    Timestamp,
    /// CBOR: a tag that does not suit its value.
    Tag,
    /// CBOR: a tag that refers to another part of the message, which the router may change.
    Reference,
    /// JSON: an integer with more digits than some parsers take.
    Digits,
    /// Something follows the value.
    Trailing,
    /// JSON: another character was expected.
    Syntax,
    Number,
    Escape,
    Control,
}

impl Fault {
    /// The error for a fault at byte `offset` of a value in `serializer`.
    #[cold]
    pub(super) fn error(self, serializer: Serializer, offset: usize) -> WireError {
        let odd = |what| WireError::Odd { format: serializer.format(), offset, what };
        let what = match self {
            Self::Depth => return WireError::TooDeep { depth_max: DEPTH_MAX },
            Self::Key => return WireError::Key,
            Self::NotFinite => return WireError::NotFinite,
            Self::Utf8 => return odd("text is not UTF-8"),
            Self::Timestamp => return odd("a timestamp that is no time"),
            Self::Tag => return odd("a tag that does not suit its value"),
            Self::Reference => return odd("a reference to another part of the message"),
            Self::Digits => return odd("an integer of more than 4,000 digits"),
            Self::End => "it ends too early",
            Self::Kind => "a value of another kind was expected",
            Self::Claim => "a length is larger than the message",
            Self::Reserved => "a reserved type byte",
            Self::Break => "a break out of place",
            Self::Chunk => "a chunk of another kind than its string",
            Self::Trailing => "something follows the message",
            Self::Syntax => "an unexpected character",
            Self::Number => "not a number",
            Self::Escape => "not an escape sequence",
            Self::Control => "a control character inside a string",
        };
        WireError::Malformed { format: serializer.format(), offset, what }
    }
}

/// Takes the parts of a value in the order in which they are read. Keys of dictionaries come as strings:
/// where values are read, those that are null, booleans or numbers become their text in JSON, and others are
/// [`Fault::Key`]; where values are only checked, all keys must be strings.
pub(super) trait Sink {
    /// False when values are of no interest; then readers only check them.
    const READS: bool = true;
    /// True when `odd` and `senseless` are of interest.
    const MENDS: bool = false;

    #[inline(always)]
    fn scalar(&mut self, _value: Scalar<'_>) -> Result<(), Fault> {
        Ok(())
    }
    /// Begins a dictionary or list of `count` entries or elements, when the format tells. The elements
    /// follow, or a key, a value, a key ..., then `end`.
    #[inline(always)]
    fn begin(&mut self, _dict: bool, _count: Option<usize>) -> Result<(), Fault> {
        Ok(())
    }
    #[inline(always)]
    fn end(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    /// The next key, string or byte string has a form, at this place of the input, that some readers refuse.
    fn odd(&mut self, _place: Range<usize>) {}
    /// Something at this place can be left out, and some readers refuse it.
    fn senseless(&mut self, _place: Range<usize>) {}
}

/// The sink of a check.
pub(super) struct Nothing;

impl Sink for Nothing {
    const READS: bool = false;
}

/// Feeds the text of a binary format at `place` to `sink`.
#[inline(always)]
pub(super) fn put_text<S: Sink>(bytes: &[u8], place: Range<usize>, sink: &mut S) -> Result<(), Fault> {
    match utf8::text(bytes) {
        Some(text) => sink.scalar(Scalar::Str(text)),
        // Libraries without byte strings write them like this.
        None if S::READS => {
            sink.odd(place);
            sink.scalar(Scalar::Bin(bytes))
        }
        None => Err(Fault::Utf8),
    }
}

/// Reads the bytes of a binary format.
#[derive(Clone)]
pub(super) struct Cursor<'a> {
    pub bytes: &'a [u8],
    pub at: usize,
}

impl<'a> Cursor<'a> {
    #[inline(always)]
    pub fn byte(&mut self) -> Result<u8, Fault> {
        let byte = self.peek()?;
        self.at += 1;
        Ok(byte)
    }

    #[inline(always)]
    pub fn peek(&self) -> Result<u8, Fault> {
        self.bytes.get(self.at).copied().ok_or(Fault::End)
    }

    #[inline(always)]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let chunk = self.bytes.get(self.at..).and_then(<[u8]>::first_chunk::<N>).ok_or(Fault::End)?;
        self.at += N;
        Ok(*chunk)
    }

    #[inline(always)]
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], Fault> {
        let rest = self.bytes.get(self.at..).ok_or(Fault::End)?;
        let taken = rest.get(..len).ok_or(Fault::Claim)?;
        self.at += len;
        Ok(taken)
    }

    /// A count of things that take at least `bytes_each` bytes.
    #[inline(always)]
    pub fn claim(&self, count: usize, bytes_each: usize) -> Result<usize, Fault> {
        if count > (self.bytes.len() - self.at) / bytes_each { Err(Fault::Claim) } else { Ok(count) }
    }
}

/// A cursor over one encoded value. Between `open` and the `more` that returns false it stands inside one
/// list or dictionary, whose elements the other methods read whole; containers inside come out as checked
/// slices.
///
/// A method that returns [`Fault::Kind`] may have moved the cursor: the value cannot be read again as another
/// kind.
pub(super) trait Reader<'a>: Clone {
    const SERIALIZER: Serializer;

    fn new(bytes: &'a [u8]) -> Result<Self, Fault>;
    /// Bytes read so far.
    fn position(&self) -> usize;

    fn open(&mut self, dict: bool) -> Result<(), Fault>;
    /// Moves to the next element of the open list or entry of the open dictionary; false at its end, and from
    /// then on.
    fn more(&mut self) -> Result<bool, Fault>;
    /// Proves that nothing follows.
    fn finish(&mut self) -> Result<(), Fault>;

    /// A non-negative integer, in an integer encoding.
    fn uint(&mut self) -> Result<u64, Fault>;
    /// A string.
    fn text(&mut self) -> Result<Text<'a>, Fault>;
    /// A dictionary with string keys, or a list; `None` when it is null. `open` levels count as open around
    /// it, as for `options`.
    fn container(&mut self, dict: bool, open: usize) -> Result<Option<&'a [u8]>, Fault>;
    /// A dictionary with string keys; no bytes when it is null or has no entry.
    fn options(&mut self, open: usize) -> Result<&'a [u8], Fault>;
    /// A string or a byte string, as it is encoded.
    fn opaque(&mut self) -> Result<&'a [u8], Fault>;
    /// Moves to where an element of the open container begins or ends.
    fn seek(&mut self, position: usize);

    /// Creates a reader over other bytes, with the same state of the open container.
    fn over(&self, bytes: &'a [u8]) -> Result<Self, Fault>;

    /// The key of an entry.
    #[inline]
    fn key(&mut self) -> Result<Text<'a>, Fault> {
        self.text()
    }
    /// Any value, with lists and dictionaries as slices.
    fn value(&mut self) -> Result<Value<'a>, Fault>;
    /// Feeds one whole value to `sink`. `open` levels count as open around it.
    fn walk<S: Sink>(&mut self, sink: &mut S, open: usize) -> Result<(), Fault>;
}

/// Feeds the one value that fills `bytes` to `sink`.
pub(super) fn walk_all<'a, R: Reader<'a>, S: Sink>(bytes: &'a [u8], sink: &mut S) -> Result<(), WireError> {
    let mut reader = R::new(bytes).map_err(|fault| fault.error(R::SERIALIZER, 0))?;
    reader
        .walk(sink, 0)
        .and_then(|()| reader.finish())
        .map_err(|fault| fault.error(R::SERIALIZER, reader.position()))
}

/// Levels open around the values of a message: its list.
pub(super) const OPEN_IN_MESSAGE: usize = 1;
/// The same of CALL and PUBLISH, which may be nested less deeply than others.
pub(super) const OPEN_IN_REQUEST: usize = OPEN_IN_MESSAGE + DEPTH_MAX - REQUEST_DEPTH_MAX;
