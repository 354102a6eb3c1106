//! Bytes as hexadecimal digits: written in lower case, read in either case.

use data_encoding::{Encoding, HEXLOWER, HEXLOWER_PERMISSIVE};
use std::fmt;

pub fn encode(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// As [`encode`], without allocating.
pub fn display(bytes: &[u8]) -> impl fmt::Display {
    static ENCODING: Encoding = HEXLOWER;
    ENCODING.encode_display(bytes)
}

pub fn decode(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

/// Reads exactly `N` bytes, without allocating.
pub fn decode_array<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    // `decode_mut` panics on any other length.
    (text.len() == 2 * N && HEXLOWER_PERMISSIVE.decode_mut(text.as_bytes(), &mut bytes).is_ok())
        .then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pairs_of_digits_are_read() {
        assert_eq!([encode(&[0, 0xab]), display(&[0, 0xab]).to_string()], ["00ab"; 2]);
        assert_eq!((decode("00aB"), decode_array("00aB")), (Some(vec![0, 0xab]), Some([0, 0xab])));
        for bad in ["0", "00a", "+1ab", "0x00", "00 a", "00\u{e9}"] {
            assert_eq!((decode(bad), decode_array::<2>(bad)), (None, None), "{bad}");
        }
        assert_eq!([decode_array::<2>("00"), decode_array("000000")], [None; 2]);
    }
}
