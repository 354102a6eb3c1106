//! The fields that packets are made of (1.5). `name` is what an error calls the field.

use super::reason::{Error, Reason};

/// The unread rest of a packet.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline(always)]
    pub fn take(&mut self, count: usize, name: &str) -> Result<&'a [u8], Error> {
        let Some((taken, rest)) = self.0.split_at_checked(count) else { return Err(cut_short(name)) };
        self.0 = rest;
        Ok(taken)
    }

    #[inline(always)]
    pub fn array<const N: usize>(&mut self, name: &str) -> Result<[u8; N], Error> {
        let Some((taken, rest)) = self.0.split_first_chunk() else { return Err(cut_short(name)) };
        self.0 = rest;
        Ok(*taken)
    }

    #[inline(always)]
    pub fn u8(&mut self, name: &str) -> Result<u8, Error> {
        self.array(name).map(u8::from_be_bytes)
    }

    #[inline(always)]
    pub fn u16(&mut self, name: &str) -> Result<u16, Error> {
        self.array(name).map(u16::from_be_bytes)
    }

    #[inline(always)]
    pub fn packet_id(&mut self) -> Result<u16, Error> {
        match self.u16("packet identifier")? {
            0 => Err(Error::protocol("the packet identifier is 0; use 1 to 65535")),
            id => Ok(id),
        }
    }

    #[inline(always)]
    pub fn varint(&mut self, name: &str) -> Result<usize, Error> {
        let (value, bytes) = match *self.0 {
            [byte @ ..0x80, ..] => (usize::from(byte), 1),
            _ => shortest_varint(self.0, name)?,
        };
        self.take(bytes, name)?;
        Ok(value)
    }

    #[inline(always)]
    pub fn binary(&mut self, name: &str) -> Result<&'a [u8], Error> {
        let bytes = self.u16(name)?;
        self.take(bytes.into(), name)
    }

    pub fn text(&mut self, name: &str) -> Result<&'a str, Error> {
        text(self.binary(name)?, name)
    }

    /// The encoded properties, unchecked.
    #[inline(always)]
    pub fn properties(&mut self) -> Result<&'a [u8], Error> {
        let bytes = self.varint("property length")?;
        self.take(bytes, "list of properties")
    }

    pub fn end(self, packet: &str) -> Result<(), Error> {
        match self.0.len() {
            0 => Ok(()),
            left => Err(Error::malformed(format!(
                "{packet} has {left} byte(s) after its last field; check its length and the protocol version"
            ))),
        }
    }
}

pub(super) fn text<'a>(bytes: &'a [u8], name: &str) -> Result<&'a str, Error> {
    match str::from_utf8(bytes) {
        Ok(_) if bytes.contains(&0) => Err(Error::malformed(format!("the {name} contains a NUL character"))),
        Ok(text) => Ok(text),
        Err(error) => {
            Err(Error::malformed(format!("the {name} is not UTF-8 at byte {}", error.valid_up_to())))
        }
    }
}

/// A variable byte integer and its size, or `None` if the input ends inside it.
pub(super) fn varint(input: &[u8], name: &str) -> Result<Option<(usize, usize)>, Error> {
    let mut value = 0;
    for index in 0..4 {
        let Some(&byte) = input.get(index) else { return Ok(None) };
        value |= usize::from(byte & 0x7F) << (7 * index);
        if byte < 0x80 {
            return Ok(Some((value, index + 1)));
        }
    }
    Err(Error::malformed(format!("the {name} takes more than 4 bytes")))
}

fn shortest_varint(input: &[u8], name: &str) -> Result<(usize, usize), Error> {
    let (value, bytes) = varint(input, name)?.ok_or_else(|| cut_short(name))?;
    if bytes != varint_size(value) {
        return Err(Error::malformed(format!("the {name} is not encoded in the fewest bytes")));
    }
    Ok((value, bytes))
}

#[cold]
fn cut_short(name: &str) -> Error {
    Error::malformed(format!("the {name} is missing or cut short; check the lengths in the packet"))
}

#[inline]
pub(super) fn varint_size(value: usize) -> usize {
    match value {
        ..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 4,
    }
}

#[inline]
pub(super) fn put_varint(mut value: usize, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn put_binary(bytes: &[u8], name: &str, out: &mut Vec<u8>) -> Result<(), Error> {
    out.extend_from_slice(&length(bytes, name)?.to_be_bytes());
    out.extend_from_slice(bytes);
    Ok(())
}

/// The length prefix of a string or of binary data.
pub(super) fn length(bytes: &[u8], name: &str) -> Result<u16, Error> {
    let too_long = |_| Error::new(Reason::PACKET_TOO_LARGE, format!("the {name} exceeds 65535 bytes"));
    bytes.len().try_into().map_err(too_long)
}
