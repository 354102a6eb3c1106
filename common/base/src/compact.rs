//! A short encoding that is quick to read: postcard. Fields and variants count by position.

use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize};

/// # Panics
/// If the value has a sequence of unknown length.
#[inline]
pub fn append(bytes: &mut Vec<u8>, value: &impl Serialize) {
    postcard::serialize_with_flavor(value, End(bytes)).expect("plain values can be written");
}

struct End<'a>(&'a mut Vec<u8>);

impl Flavor for End<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    /// Most pieces are numbers of a byte or two, for which `memcpy` is slow.
    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        match *bytes {
            [only] => self.0.push(only),
            [first, second] => self.0.extend([first, second]),
            [first, second, third] => self.0.extend([first, second, third]),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Takes a value from the front of `bytes`. If there is none, it takes all of them.
#[inline]
pub fn decode<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(std::mem::take(bytes)).ok()?;
    *bytes = rest;
    Some(value)
}
