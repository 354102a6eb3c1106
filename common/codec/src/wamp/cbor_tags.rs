//! Tags that make readers convert a value: times, large numbers and fractions (RFC 8949, 3.4.1 to 3.4.4),
//! identifiers, addresses and others of IANA's registry. Some readers refuse the whole message when they
//! cannot convert a value.

use super::cbor_item::{Item, MAJOR_BYTES, MAJOR_LIST, MAJOR_TAG, MAJOR_TEXT, TAG_NONE};
use super::reader::Cursor;
use super::utf8;
use super::value::Scalar;
use std::ops::RangeInclusive;

/// Whether readers can convert `content`, which begins after the tag, as the tag says. Tags that they ignore
/// suit everything.
#[cold]
pub(super) fn suits(tag: u64, content: &[u8]) -> bool {
    match tag {
        0 => matches!(untagged(content), Some(Scalar::Str(text)) if is_time(text)),
        1 => match untagged(content) {
            Some(Scalar::UInt(seconds)) => TIMES.contains(&(seconds as f64)),
            Some(Scalar::Int(seconds)) => TIMES.contains(&(seconds as f64)),
            Some(Scalar::F32(seconds)) => TIMES.contains(&f64::from(seconds)),
            Some(Scalar::F64(seconds)) => TIMES.contains(&seconds),
            _ => false,
        },
        2 | 3 => is_major(MAJOR_BYTES, content),
        4 | 5 => is_fraction(content),
        _ if refers(tag) => false,
        30 => matches!(pair(LIST_OF_2, content), Some([Scalar::UInt(_) | Scalar::Int(_), Scalar::UInt(1..)])),
        // Every language has regular expressions of its own, and readers refuse those of others.
        35 => false,
        36 => is_major(MAJOR_TEXT, content),
        37 => matches!(untagged(content), Some(Scalar::Bin(bytes)) if bytes.len() == 16),
        52 => is_address(4, content),
        54 => is_address(16, content),
        100 => match untagged(content) {
            Some(Scalar::UInt(days)) => days <= DAYS_MAX,
            Some(Scalar::Int(days)) => days >= DAYS_MIN,
            _ => false,
        },
        258 => is_major(MAJOR_LIST, content),
        260 => matches!(untagged(content), Some(Scalar::Bin(bytes)) if [4, 6, 16].contains(&bytes.len())),
        261 => match pair(DICT_OF_1, content) {
            Some([Scalar::Bin(bytes), Scalar::UInt(bits)]) => {
                [4, 16].contains(&bytes.len()) && bits <= 8 * bytes.len() as u64
            }
            _ => false,
        },
        1004 => {
            matches!(untagged(content), Some(Scalar::Str(date)) if is_time(&format!("{date}T00:00:00Z")))
        }
        43_000 => pair(LIST_OF_2, content).is_some_and(|parts| parts.iter().all(is_number)),
        _ => true,
    }
}

/// Whether a tag refers to another part of the sender's message, which receivers do not get.
pub(super) const fn refers(tag: u64) -> bool {
    matches!(tag, 25 | 29)
}

const LIST_OF_2: u8 = 0x82;
const DICT_OF_1: u8 = 0xa1;
/// The years 1 to 9999, in days since 1970.
const DAYS_MIN: i64 = -719_162;
const DAYS_MAX: u64 = 2_932_896;

fn is_number(item: &Scalar<'_>) -> bool {
    matches!(item, Scalar::UInt(_) | Scalar::Int(_) | Scalar::F32(_) | Scalar::F64(_))
}

/// The address of an interface, `[address, bits]` with its network, or a network, `[bits, address]`.
fn is_address(bytes_max: usize, content: &[u8]) -> bool {
    let bits_max = 8 * bytes_max as u64;
    match pair(LIST_OF_2, content) {
        Some([Scalar::Bin(address), Scalar::UInt(bits)]) => address.len() == bytes_max && bits <= bits_max,
        Some([Scalar::UInt(bits), Scalar::Bin(network)]) => {
            let host = |(at, byte): (usize, &u8)| {
                let own = bits.saturating_sub(8 * at as u64).min(8) as u32;
                byte.checked_shl(own).is_some_and(|host| host > 0)
            };
            network.len() <= bytes_max && bits <= bits_max && !network.iter().enumerate().any(host)
        }
        _ => matches!(untagged(content), Some(Scalar::Bin(address)) if address.len() == bytes_max),
    }
}

/// The years 1 to 9999, in seconds since 1970.
const TIMES: RangeInclusive<f64> = -62_135_596_800.0..=253_402_300_799.0;

fn is_major(major: u8, content: &[u8]) -> bool {
    content.first().is_some_and(|head| head >> 5 == major)
}

/// The item at the beginning of `content`, unless it has a tag of its own: reading never goes from tag to
/// tag.
fn untagged(content: &[u8]) -> Option<Scalar<'_>> {
    plain(&mut Cursor { bytes: content, at: 0 })
}

/// The two items after `head`, unless one has a tag or parts of its own.
fn pair(head: u8, content: &[u8]) -> Option<[Scalar<'_>; 2]> {
    if content.first() != Some(&head) {
        return None;
    }
    let mut cursor = Cursor { bytes: content, at: 1 };
    Some([plain(&mut cursor)?, plain(&mut cursor)?])
}

fn plain<'a>(cursor: &mut Cursor<'a>) -> Option<Scalar<'a>> {
    let head = cursor.byte().ok().filter(|head| !matches!(head >> 5, MAJOR_LIST..=MAJOR_TAG))?;
    match cursor.item(TAG_NONE, head).ok()? {
        Item::Scalar(value) => Some(value),
        Item::Str(text) => utf8::text(text).map(Scalar::Str),
        _ => None,
    }
}

/// An exponent and a mantissa. The exponent is one that readers can raise to a power.
fn is_fraction(content: &[u8]) -> bool {
    let Some((0x82, parts)) = content.split_first().map(|(head, parts)| (*head, parts)) else { return false };
    let exponent_bytes = match parts.first().map(|head| head & 0x1f) {
        Some(0..=23) => 1,
        Some(24) => 2,
        Some(25) => 3,
        _ => return false,
    };
    let Some(mantissa) = parts.get(exponent_bytes..) else { return false };
    let is_integer = |content| is_major(0, content) || is_major(1, content);
    let is_large = matches!(mantissa.first(), Some(0xc2 | 0xc3)) && is_major(MAJOR_BYTES, &mantissa[1..]);
    is_integer(parts) && (is_integer(mantissa) || is_large)
}

/// A date and time as in RFC 3339.
fn is_time(text: &str) -> bool {
    let Some((date_time, rest)) = text.as_bytes().split_first_chunk::<19>() else { return false };
    let shape = date_time.map(|octet| if octet.is_ascii_digit() { b'0' } else { octet });
    let number = |at: usize| 10 * u32::from(date_time[at] & 0xf) + u32::from(date_time[at + 1] & 0xf);
    let (century, year, month, day) = (number(0), number(2), number(5), number(8));
    let is_leap_year = if year == 0 { century % 4 == 0 } else { year % 4 == 0 };
    let days = match month {
        2 => 28 + u32::from(is_leap_year),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    let is_right = century + year > 0
        && (1..=12).contains(&month)
        && (1..=days).contains(&day)
        && number(11) < 24
        && number(14) < 60
        && number(17) < 60;
    let fraction_bytes = match rest {
        [b'.', digits @ ..] => 1 + digits.iter().take_while(|digit| digit.is_ascii_digit()).count(),
        _ => 0,
    };
    shape == *b"0000-00-00T00:00:00" && is_right && fraction_bytes != 1 && is_zone(&rest[fraction_bytes..])
}

fn is_zone(zone: &[u8]) -> bool {
    match *zone {
        [b'Z'] => true,
        [b'+' | b'-', h1, h2, b':', m1, m2] => {
            let is_number = [h1, h2, m1, m2].iter().all(u8::is_ascii_digit);
            is_number && [h1, h2] < *b"24" && m1 < b'6'
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::suits;
    use crate::wamp::tests::hex;

    #[test]
    fn times_numbers_and_fractions_are_told_from_what_is_none() {
        let time = |text: &str| suits(0, &[&[0x78, text.len() as u8], text.as_bytes()].concat());
        for right in
            ["2013-03-21T20:04:00Z", "2000-02-29T23:59:59.5+01:00", "0001-01-01T00:00:00.123456789-23:59"]
        {
            assert!(time(right), "{right}");
        }
        for wrong in [
            "",
            "2013-03-21",
            "2013-03-21 20:04:00Z",
            "2013-03-21T20:04:00",
            "2013-03-21T20:04:00.Z",
            "2013-03-21T20:04:00z",
            "2013-03-21T20:04:60Z",
            "2013-03-21T24:04:00Z",
            "2013-02-29T20:04:00Z",
            "1900-02-29T20:04:00Z",
            "2013-13-01T20:04:00Z",
            "2013-00-01T20:04:00Z",
            "2013-04-31T20:04:00Z",
            "0000-01-01T00:00:00Z",
            "2013-03-21T20:04:00+24:00",
            "2013-03-21T20:04:00+1:00",
            "2013-03-21T20:04:00Z ",
        ] {
            assert!(!time(wrong), "{wrong}");
        }
        let rows: [(u64, &[&str], &[&str]); 19] = [
            (0, &[], &["01", "4161", "c06161", "7f6161ff", ""]),
            (
                1,
                &["00", "3903e7", "1a514b67b0", "f93c00", "fb41d452d9ec200000"],
                &["6161", "f97e00", "f97c00", "1bffffffffffffffff", "c100", "f6", "80", ""],
            ),
            (2, &["40", "4101", "5f4101ff"], &["00", "6161", "c24101", ""]),
            (
                4,
                &["8221196ab3", "820001", "82390100c24101", "821861c34101"],
                &["00", "81", "8100", "820061", "826100", "821a0001000001", "8200c46101", "8200c2", "82", ""],
            ),
            (25, &[], &["00"]),
            (29, &[], &["00"]),
            (30, &["820102", "822003"], &["820100", "8201", "82206101", "00", "820120", "8201c100"]),
            (35, &[], &["6161"]),
            (36, &["6161"], &["4161", ""]),
            (37, &["5000000000000000000000000000000000"], &["4f000000000000000000000000000000", "00", ""]),
            (
                52,
                &["44c0a80001", "821818430a0000", "821818440a000000", "8244c0a800011818", "8217430a0000"],
                &[
                    "43c0a800",
                    "00",
                    "82181844c0a80001",
                    "821843c0a800",
                    "82182143000000",
                    "8244c0a800011821",
                    "821743000001",
                ],
            ),
            (54, &["5000000000000000000000000000000000"], &["44c0a80001"]),
            (100, &["00", "20", "1a002cc0a0", "3a000af939"], &["1a002cc0a1", "3a000af93a", "f93c00", "6161"]),
            (258, &["80", "8101"], &["00", "a0", ""]),
            (260, &["44c0a80001", "46000000000000"], &["450000000000", "00", "60"]),
            (261, &["a144c0a800001818"], &["a144c0a800001821", "a0", "00", "a1411818"]),
            (1_004, &["6a323031332d30332d3231"], &["6a323031332d30332d3332", "6161", "00"]),
            (43_000, &["82f93c00f93c00", "820102"], &["8101", "00", "82f93c006161"]),
            (24, &["00", "", "c100"], &[]),
        ];
        for (tag, right, wrong) in rows {
            assert!(right.iter().all(|content| suits(tag, &hex(content))), "{tag}");
            assert!(wrong.iter().all(|content| !suits(tag, &hex(content))), "{tag}");
        }
    }
}
