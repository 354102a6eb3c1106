//! The items that CBOR is made of (RFC 8949, 3), one by one and without their tags.

use super::reader::{Cursor, Fault};
use super::value::Scalar;

/// One value without its children.
pub(super) enum Item<'a> {
    Scalar(Scalar<'a>),
    Str(&'a [u8]),
    /// An unsigned big-endian number n, or -1 - n.
    Big {
        bytes: &'a [u8],
        negative: bool,
    },
    /// The chunks of a string follow, to be read with `chunks`.
    StrChunks,
    BinChunks,
    /// Elements; `None` when a break ends them.
    List(Option<usize>),
    /// Entries; `None` when a break ends them.
    Dict(Option<usize>),
}

pub(super) const MAJOR_BYTES: u8 = 2;
pub(super) const MAJOR_TEXT: u8 = 3;
pub(super) const MAJOR_LIST: u8 = 4;
pub(super) const MAJOR_TAG: u8 = 6;
const TAG_BIG_UINT: u64 = 2;
const TAG_BIG_INT: u64 = 3;
/// A tag number RFC 8949 sets aside as never valid.
pub(super) const TAG_NONE: u64 = u64::MAX;

impl<'a> Cursor<'a> {
    /// The argument of a head whose additional information is `info`; not for 31.
    #[inline(always)]
    pub(super) fn argument(&mut self, info: u8) -> Result<u64, Fault> {
        Ok(match info {
            0..=23 => u64::from(info),
            24 => u64::from(self.byte()?),
            25 => u64::from(u16::from_be_bytes(self.array()?)),
            26 => u64::from(u32::from_be_bytes(self.array()?)),
            27 => u64::from_be_bytes(self.array()?),
            _ => return Err(Fault::Reserved),
        })
    }

    /// The bytes of a string whose length is the argument.
    #[inline(always)]
    pub(super) fn string(&mut self, info: u8) -> Result<&'a [u8], Fault> {
        let len = usize::try_from(self.argument(info)?).map_err(|_| Fault::Claim)?;
        self.take(len)
    }

    /// A count of things that take at least `bytes_each` bytes; `None` when a break ends them.
    #[inline(always)]
    fn count(&mut self, info: u8, bytes_each: usize) -> Result<Option<usize>, Fault> {
        if info == 31 {
            return Ok(None);
        }
        let count = usize::try_from(self.argument(info)?).map_err(|_| Fault::Claim)?;
        self.claim(count, bytes_each).map(Some)
    }

    /// The item whose `head` was read, and behind it the innermost `tag`.
    #[inline(always)]
    pub(super) fn item(&mut self, tag: u64, head: u8) -> Result<Item<'a>, Fault> {
        let info = head & 0x1f;
        Ok(match head >> 5 {
            0 => Item::Scalar(Scalar::UInt(self.argument(info)?)),
            1 => Item::Scalar(below_zero(self.argument(info)?)),
            MAJOR_BYTES if info == 31 => Item::BinChunks,
            MAJOR_BYTES => {
                let bytes = self.string(info)?;
                match tag {
                    TAG_BIG_UINT | TAG_BIG_INT => Item::Big { bytes, negative: tag == TAG_BIG_INT },
                    _ => Item::Scalar(Scalar::Bin(bytes)),
                }
            }
            MAJOR_TEXT if info == 31 => Item::StrChunks,
            MAJOR_TEXT => Item::Str(self.string(info)?),
            4 => Item::List(self.count(info, 1)?),
            5 => Item::Dict(self.count(info, 2)?),
            _ => Item::Scalar(self.simple(info)?),
        })
    }

    #[inline]
    fn simple(&mut self, info: u8) -> Result<Scalar<'a>, Fault> {
        Ok(match info {
            20 => Scalar::Bool(false),
            21 => Scalar::Bool(true),
            0..=23 => Scalar::Null,
            24 if self.byte()? < 32 => return Err(Fault::Reserved),
            24 => Scalar::Null,
            25 => Scalar::F32(half(u16::from_be_bytes(self.array()?))),
            26 => Scalar::F32(f32::from_be_bytes(self.array()?)),
            27 => Scalar::F64(f64::from_be_bytes(self.array()?)),
            31 => return Err(Fault::Break),
            _ => return Err(Fault::Reserved),
        })
    }
}

/// A half-precision float, widened without loss (RFC 8949, appendix D).
fn half(bits: u16) -> f32 {
    let sign = u32::from(bits >> 15) << 31;
    let exponent = u32::from(bits >> 10 & 0x1f);
    let mantissa = u32::from(bits & 0x3ff);
    let magnitude = match exponent {
        // 2^-24 a step.
        0 => return f32::from_bits(sign | (mantissa as f32 / 16_777_216.0).to_bits()),
        31 => 0xff << 23 | mantissa << 13,
        _ => (exponent + 127 - 15) << 23 | mantissa << 13,
    };
    f32::from_bits(sign | magnitude)
}

/// -1 - n, or the float nearest to it.
#[inline(always)]
pub(super) fn below_zero(n: u64) -> Scalar<'static> {
    i64::try_from(n).map_or(Scalar::F64(-((u128::from(n) + 1) as f64)), |n| Scalar::Int(!n))
}
