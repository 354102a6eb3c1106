//! Times as text.

use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

/// The Gregorian calendar repeats after 400 years.
const CYCLE_MS: u64 = 146_097 * 86_400_000;

/// Formats a time as ISO 8601 in UTC: `2026-11-21T13:40:00.000Z`.
pub fn iso_8601(unix_ms: u64) -> String {
    // `time` ends with the year 9999, but a token may expire later.
    let at = OffsetDateTime::UNIX_EPOCH + Duration::milliseconds((unix_ms % CYCLE_MS).cast_signed());
    let ((year, month, day), (hour, minute, second, ms)) = (at.to_calendar_date(), at.to_hms_milli());
    let (year, month) = (year as u64 + unix_ms / CYCLE_MS * 400, u8::from(month));
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

/// Parses an RFC 3339 time such as `2026-11-21T14:40:00.25+01:00`. Returns milliseconds since 1970-01-01 UTC,
/// rounded down, and whether that is exact. A leap second counts as the first second of the next minute.
pub fn rfc_3339(text: &str) -> Option<(i64, bool)> {
    // `time` accepts any separator, and drops the fraction of a leap second and digits beyond nanoseconds.
    text.get(10..11).filter(|separator| matches!(*separator, "T" | "t" | " "))?;
    let (second, rest) = (text.get(17..19)?, &text[19..]);
    if second == "60" {
        return rfc_3339(&format!("{}59{rest}", &text[..17])).map(|(ms, is_exact)| (ms + 1_000, is_exact));
    }
    let at = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    let fraction = rest.strip_prefix('.').unwrap_or_default().bytes().take_while(u8::is_ascii_digit);
    let is_exact = fraction.skip(3).all(|digit| digit == b'0');
    Some((at.unix_timestamp() * 1_000 + i64::from(at.millisecond()), is_exact))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399, "2000-02-28T23:59:59.000Z"),
            (951_782_400, "2000-02-29T00:00:00.000Z"),
            (951_868_800, "2000-03-01T00:00:00.000Z"),
            (1_709_164_800, "2024-02-29T00:00:00.000Z"),
            (1_735_689_599, "2024-12-31T23:59:59.000Z"),
            (1_795_268_400, "2026-11-21T13:40:00.000Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000Z"),
            (4_107_456_000, "2100-02-28T00:00:00.000Z"),
            (253_402_300_800, "10000-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(iso_8601(seconds * 1_000), text);
        }
        assert_eq!(iso_8601(1_001), "1970-01-01T00:00:01.001Z");
    }

    #[test]
    fn rfc_3339_times_are_parsed() {
        for (text, ms, is_whole) in [
            ("1970-01-01T00:00:00Z", 0, true),
            ("1969-12-31t23:59:59.999z", -1, true),
            ("2026-11-21T14:40:00.25+01:00", 1_795_268_400_250, true),
            ("2026-11-21 13:40:00.2504-00:00", 1_795_268_400_250, false),
            ("2000-02-29T00:00:00.0000000000000001Z", 951_782_400_000, false),
            ("2016-12-31T23:59:60Z", 1_483_228_800_000, true),
            ("1970-01-01T00:00:60.5Z", 60_500, true),
            ("9999-12-31T23:59:59-23:59", 253_402_387_139_000, true),
            ("0000-01-01T00:00:00Z", -62_167_219_200_000, true),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000, true),
        ] {
            assert_eq!(rfc_3339(text), Some((ms, is_whole)), "{text}");
        }
        for bad in [
            "",
            "2026-11-21",
            "2026-11-21T13:40:00",
            "2026-11-21T13:40Z",
            "2026-11-21_13:40:00Z",
            "2026-11-21T13:40:61Z",
            "2026-11-21T13:40:00+01:60",
            "2026-13-01T00:00:00Z",
            "2025-02-29T00:00:00Z",
            "2026-11-21T24:00:00Z",
            "2026-11-21T13:60:00Z",
            "2026-11-21T13:40:00.Z",
            "2026-11-21T13:40:00+1:00",
            "2026-11-21T13:40:00+24:00",
            "2026-11-21T13:40:00Z ",
            "2026-11-21T13:4\u{e9}:00Z",
            "+026-11-21T13:40:00Z",
        ] {
            assert_eq!(rfc_3339(bad), None, "{bad}");
        }
    }

    #[test]
    fn formatted_times_read_back() {
        for ms in (0..253_402_300_800_000_u64).step_by(25_340_230_081) {
            assert_eq!(rfc_3339(&iso_8601(ms)), Some((ms as i64, true)));
        }
    }
}
