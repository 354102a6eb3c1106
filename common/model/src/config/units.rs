//! Sizes and times with units.

use std::fmt;
use std::time::Duration;

/// Units of sizes, smallest first.
const SIZE_UNITS: &[(&str, u64)] =
    &[("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40)];

/// Units of times, smallest first.
const TIME_UNITS: &[(&str, Duration)] = &[
    ("us", Duration::from_micros(1)),
    ("ms", Duration::from_millis(1)),
    ("s", Duration::from_secs(1)),
    ("m", Duration::from_secs(60)),
    ("h", Duration::from_secs(60 * 60)),
    ("d", Duration::from_secs(24 * 60 * 60)),
    ("w", Duration::from_secs(7 * 24 * 60 * 60)),
];

/// Bytes of `4MiB`.
pub(super) fn size(text: &str) -> Option<u64> {
    let (number, unit) = split(text)?;
    number.checked_mul(unit_of(SIZE_UNITS, unit)?)
}

/// The time of `250ms`.
pub fn time(text: &str) -> Option<Duration> {
    let (number, unit) = split(text)?;
    unit_of(TIME_UNITS, unit)?.checked_mul(u32::try_from(number).ok()?)
}

/// A decimal number and what follows it; a space between them is allowed.
fn split(text: &str) -> Option<(u64, &str)> {
    let text = text.trim();
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    Some((number.parse().ok()?, unit.trim_start()))
}

fn unit_of<T: Copy>(units: &[(&str, T)], name: &str) -> Option<T> {
    units.iter().find(|(unit, _)| *unit == name).map(|(_, value)| *value)
}

/// Bytes with the largest unit that divides them; 0 has none.
pub(super) struct Bytes(pub u64);

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let divides = |(_, bytes): &&(&str, u64)| self.0 != 0 && self.0.is_multiple_of(*bytes);
        let unit = SIZE_UNITS.iter().rev().find(divides);
        let (value, unit) = unit.map_or((self.0, ""), |(unit, bytes)| (self.0 / bytes, unit));
        write!(f, "{value}{unit}")
    }
}

/// A time with the largest unit that divides it.
pub(super) struct Time(pub Duration);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        let divides = |(_, time): &&(&str, Duration)| nanos != 0 && nanos.is_multiple_of(time.as_nanos());
        let unit = TIME_UNITS.iter().rev().find(divides);
        let (value, unit) = unit.map_or((0, "s"), |(unit, time)| (nanos / time.as_nanos(), unit));
        write!(f, "{value}{unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sizes_have_binary_units_or_none() {
        assert_eq!(size("4MiB"), Some(4 << 20));
        assert_eq!(size("64 KiB"), Some(64 << 10));
        assert_eq!(size("16TiB"), Some(16 << 40));
        for wrong in ["", "MiB", "4", "4MB", "4mib", "-1KiB", "1.5KiB", "+1KiB", "99999999999999TiB"] {
            assert_eq!(size(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn times_need_a_unit() {
        assert_eq!(time("10s"), Some(Duration::from_secs(10)));
        assert_eq!(time("250ms"), Some(Duration::from_millis(250)));
        assert_eq!(time("2h"), Some(Duration::from_secs(7_200)));
        assert_eq!(time("1w"), Some(Duration::from_secs(604_800)));
        for wrong in ["", "10", "s", "10S", "10 sec", "-1s", "1e3s", "18446744073709551616s"] {
            assert_eq!(time(wrong), None, "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in ".{0,40}") {
            let _ = (size(&text), time(&text));
        }
    }
}
