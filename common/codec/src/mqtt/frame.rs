//! The fixed header (2.1), which splits a stream into packets.

use super::field::{Reader, put_varint, varint};
use super::kind::{Kind, Version};
use super::reason::{Error, Reason};

/// The largest packet that the fixed header can describe.
pub const PACKET_BYTES_MAX: usize = HEADER_BYTES_MAX + (1 << 28) - 1;
const HEADER_BYTES_MAX: usize = 5;
pub(super) const DUP: u8 = 0b1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Packet type and flags.
    pub first: u8,
    pub header_bytes: usize,
    /// Includes the header.
    pub packet_bytes: usize,
}

impl Header {
    /// `None` until the header is complete. A padded length passes, since only MQTT 5 forbids sending one.
    #[inline(always)]
    pub fn read(input: &[u8], bytes_max: usize) -> Result<Option<Self>, Error> {
        let (first, body_bytes, header_bytes) = match *input {
            [] => return Ok(None),
            [..0x10, ..] => return Err(Error::malformed("packet type 0 is reserved")),
            [first, low @ ..0x80, ..] => (first, usize::from(low), 2),
            [first, low, high @ ..0x80, ..] => (first, usize::from(low & 0x7F) | usize::from(high) << 7, 3),
            [first, ref rest @ ..] => match varint(rest, "remaining length")? {
                Some((value, bytes)) => (first, value, 1 + bytes),
                None => return Ok(None),
            },
        };
        let packet_bytes = header_bytes + body_bytes;
        if packet_bytes > bytes_max {
            return Err(too_large(first, packet_bytes, bytes_max));
        }
        Ok(Some(Self { first, header_bytes, packet_bytes }))
    }
}

/// One whole packet, not yet parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Packet type and flags.
    pub first: u8,
    pub body: &'a [u8],
}

impl<'a> Frame<'a> {
    /// The first packet and its size, or `None` until it is complete. Its header alone fails `bytes_max`.
    #[inline(always)]
    pub fn read(input: &'a [u8], bytes_max: usize) -> Result<Option<(Self, usize)>, Error> {
        let Some(header) = Header::read(input, bytes_max)? else { return Ok(None) };
        let body = input.get(header.header_bytes..header.packet_bytes);
        Ok(body.map(|body| (Self { first: header.first, body }, header.packet_bytes)))
    }

    #[inline]
    pub fn kind(&self) -> Kind {
        Kind::of(self.first)
    }

    /// Checks the flags of any packet but PUBLISH.
    pub(super) fn open(self, version: Version) -> Result<Reader<'a>, Error> {
        let (flags, expected) = (self.first & 0xF, self.kind().first() & 0xF);
        // MQTT 3.1 reserves no flags, and sets DUP on a repeated PUBREL, SUBSCRIBE or UNSUBSCRIBE.
        if flags == expected || version == Version::V31 && (expected == 0 || flags & !DUP == expected) {
            return Ok(Reader(self.body));
        }
        let name = self.kind().name();
        Err(Error::malformed(format!("the header flags of {name} must be {expected:04b}, not {flags:04b}")))
    }

    pub fn write(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        check_size(self.first, HEADER_BYTES_MAX + self.body.len())?;
        out.push(self.first);
        put_varint(self.body.len(), out);
        out.extend_from_slice(self.body);
        Ok(())
    }
}

pub(super) fn check_size(first: u8, bytes: usize) -> Result<(), Error> {
    if bytes > PACKET_BYTES_MAX { Err(too_large(first, bytes, PACKET_BYTES_MAX)) } else { Ok(()) }
}

#[cold]
fn too_large(first: u8, bytes: usize, bytes_max: usize) -> Error {
    let name = Kind::of(first).name();
    Error::new(Reason::PACKET_TOO_LARGE, format!("{name} has {bytes} bytes; the limit is {bytes_max}"))
}
