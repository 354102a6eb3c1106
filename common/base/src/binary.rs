//! Reads integers and slices from untrusted bytes. Integers are little-endian.

/// Why bytes are not a record. They must not be served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    #[error("the checksum does not match")]
    Checksum,
    #[error("not a record, or one of a later version")]
    Version,
    #[error("unknown kind {0}")]
    Kind(u8),
    #[error("not in the one form a record has: {0}")]
    Form(&'static str),
}

/// A cursor over untrusted bytes.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], RecordError> {
        let (head, rest) = self.0.split_at_checked(length).ok_or(RecordError::Form("cut short"))?;
        self.0 = rest;
        Ok(head)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let (head, rest) = self.0.split_first_chunk().ok_or(RecordError::Form("cut short"))?;
        self.0 = rest;
        Ok(*head)
    }

    pub fn byte(&mut self) -> Result<u8, RecordError> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub fn u16(&mut self) -> Result<u16, RecordError> {
        self.array().map(u16::from_le_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, RecordError> {
        self.array().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, RecordError> {
        self.array().map(u64::from_le_bytes)
    }

    pub fn flag(&mut self) -> Result<bool, RecordError> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(RecordError::Form("a flag")),
        }
    }

    /// A text of at most `bytes_max`, with a u16 length in front.
    pub fn text(&mut self, bytes_max: usize) -> Result<&'a str, RecordError> {
        let length = usize::from(self.u16()?);
        require(length <= bytes_max, "too long a text")?;
        std::str::from_utf8(self.take(length)?).map_err(|_| RecordError::Form("text that is not UTF-8"))
    }

    /// A list of at most `max` items, with a u16 count in front.
    pub fn list<T>(
        &mut self,
        max: usize,
        mut item: impl FnMut(&mut Self) -> Result<T, RecordError>,
    ) -> Result<Vec<T>, RecordError> {
        let count = usize::from(self.u16()?);
        require(count <= max, "too long a list")?;
        (0..count).map(|_| item(self)).collect()
    }
}

pub fn require(holds: bool, what: &'static str) -> Result<(), RecordError> {
    if holds { Ok(()) } else { Err(RecordError::Form(what)) }
}

/// The counterpart of [`Reader::text`].
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(&(text.len() as u16).to_le_bytes());
    out.extend_from_slice(text.as_bytes());
}

/// Appends a checksum of `bytes`.
pub fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let sum = checksum(&bytes);
    bytes.extend_from_slice(&sum);
    bytes
}

/// Returns the bytes between `magic` and the checksum that [`sealed`] appends.
pub fn unsealed(bytes: &[u8], magic: [u8; 4]) -> Result<Reader<'_>, RecordError> {
    let (body, sum) = bytes.split_last_chunk().ok_or(RecordError::Checksum)?;
    if checksum(body) != *sum {
        return Err(RecordError::Checksum);
    }
    let mut reader = Reader(body);
    if reader.array()? != magic {
        return Err(RecordError::Version);
    }
    Ok(reader)
}

/// The checksum of records and of everything else the store keeps.
pub fn checksum(bytes: &[u8]) -> [u8; SUM_BYTES] {
    let mut sum = [0; SUM_BYTES];
    blake3::Hasher::new_derive_key("signalbox 2026 record checksum")
        .update(bytes)
        .finalize_xof()
        .fill(&mut sum);
    sum
}

pub const SUM_BYTES: usize = 16;
